//! The policies that the trainer gives to shards, and the samples that it gets back.

/// The model orders this many of the newest conversations.
pub const CANDIDATES: usize = 20;
/// The most apps of a cluster that have a model.
pub const MAX_APPS: usize = 100;
/// The pause of a new model.
pub const DEFAULT_PAUSE_MS: u64 = 600_000;

/// What a shard's leader knows about an app whose ranking is not off.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Policy {
    /// The app.
    #[prost(string, tag = "1")]
    pub app: String,
    /// A send counts if its user has sent nothing for this long.
    #[prost(uint64, tag = "2")]
    pub pause_ms: u64,
    /// The weights that order pages. They are empty in shadow mode.
    #[prost(double, repeated, tag = "3")]
    pub weights: Vec<f64>,
}

/// One send after a pause, with the user's conversations as they were just before it.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Sample {
    /// The user's app.
    #[prost(string, tag = "1")]
    pub app: String,
    /// The bucket of users in which the send is evaluated.
    #[prost(uint32, tag = "2")]
    pub bucket: u32,
    /// The [`Features`] of each candidate, newest candidate first.
    #[prost(double, repeated, tag = "3")]
    pub features: Vec<f64>,
    /// The index of the candidate to which the user wrote.
    #[prost(uint32, tag = "4")]
    pub chosen: u32,
}

impl Sample {
    /// The sample of a user who wrote to `candidates[chosen]`.
    pub(crate) fn new(app: &str, user: u64, candidates: &[Features], chosen: u32) -> Self {
        Self {
            app: app.to_owned(),
            bucket: u32::try_from(user % BUCKETS as u64).expect("a small remainder"),
            features: candidates.as_flattened().to_vec(),
            chosen,
        }
    }

    /// The features of each candidate.
    #[must_use]
    pub fn candidates(&self) -> &[Features] {
        self.features.as_chunks().0
    }
}

/// The names of the features. Stored weights are in this order, so a new feature goes last.
pub const FEATURE_NAMES: [&str; 11] = [
    "position",
    "age",
    "sent_age",
    "received_age",
    "unanswered",
    "never_sent",
    "sent_day",
    "sent_month",
    "received_day",
    "received_month",
    "group",
];

/// The features of one conversation, in the order of [`FEATURE_NAMES`].
pub type Features = [f64; FEATURE_NAMES.len()];

pub(crate) const BUCKETS: usize = 32;
