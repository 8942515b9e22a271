//! The command that stores an app's ranking model. It needs feature level 3.

/// What the cluster does with an app's ranking model.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, prost::Enumeration)]
#[repr(i32)]
pub enum RankingMode {
    /// The model is kept, but neither trained nor used.
    Off = 0,
    /// The model is trained and evaluated, and every page stays in the order of recency.
    Shadow = 1,
    /// The model also orders the pages of clients that ask for it.
    On = 2,
}

/// An app's ranking model with its evaluation, as shard 0 stores it. It names no user.
#[derive(Clone, PartialEq, prost::Message)]
pub struct RankingModel {
    /// The app whose sends train it.
    #[prost(string, tag = "1")]
    pub app: String,
    /// Rises with every change, and is never 0 in a stored model.
    #[prost(uint64, tag = "2")]
    pub version: u64,
    /// Whether the model is trained and used.
    #[prost(enumeration = "RankingMode", tag = "3")]
    pub mode: i32,
    /// A send counts if its user has sent nothing for this long.
    #[prost(uint64, tag = "4")]
    pub pause_ms: u64,
    /// One weight for each feature.
    #[prost(double, repeated, tag = "5")]
    pub weights: Vec<f64>,
    /// For each feature, the decaying sum of its squared gradients.
    #[prost(double, repeated, tag = "6")]
    pub squared_gradients: Vec<f64>,
    /// The number of sends on which the model has been trained.
    #[prost(uint64, tag = "7")]
    pub sends: u64,
    /// The evaluation, for each bucket of users.
    #[prost(message, repeated, tag = "8")]
    pub buckets: Vec<RankSums>,
    /// The random ids of the latest changes, by which a writer recognizes its own after a retry.
    #[prost(fixed64, repeated, tag = "9")]
    pub changes: Vec<u64>,
}

/// The sums of reciprocal ranks over some sends.
#[derive(Clone, Copy, PartialEq, prost::Message)]
pub struct RankSums {
    /// The number of sends. Old sends count as fractions.
    #[prost(double, tag = "1")]
    pub sends: f64,
    /// The sum in the model's order.
    #[prost(double, tag = "2")]
    pub model: f64,
    /// The sum in the order of recency.
    #[prost(double, tag = "3")]
    pub recency: f64,
}

/// The command that replaces or deletes a model in shard 0, by compare-and-swap. The proposer does the
/// arithmetic, because floating-point functions can differ between the machines of replicas.
#[derive(Clone, PartialEq, prost::Message)]
pub struct RankingChange {
    /// The new model. A deletion needs only its app.
    #[prost(message, required, tag = "1")]
    pub model: RankingModel,
    /// The version that is replaced, or 0 if the app has no model. With any other, nothing changes.
    #[prost(uint64, tag = "2")]
    pub replaces: u64,
    /// Whether the model is deleted.
    #[prost(bool, tag = "3")]
    pub delete: bool,
}
