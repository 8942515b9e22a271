//! What shard 0 records of the places that hold data beside the nodes and the backups.

/// A folder or a prefix in a bucket for media files.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct MediaPlace {
    /// A digest of the URL and the service's address. It is 0 if the cluster has had no storage.
    #[prost(fixed64, tag = "1")]
    pub digest: u64,
    /// The URL, for messages.
    #[prost(string, tag = "2")]
    pub url: String,
}

/// A node has found that its storage is the one for the cluster's files.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct MediaFound {
    /// The storage.
    #[prost(message, required, tag = "1")]
    pub place: MediaPlace,
    /// The generation of the cluster's newest restore, or 0.
    #[prost(uint32, tag = "2")]
    pub generation: u32,
    /// Whether a shard has the row of a file.
    #[prost(bool, tag = "3")]
    pub has_files: bool,
    /// Whether the storage that was recorded before may still hold files.
    #[prost(bool, tag = "4")]
    pub leaves_files: bool,
    /// The digest of the storage that the node has found recorded, or 0. The step has no effect if that has changed.
    #[prost(fixed64, optional, tag = "5")]
    pub replaces: Option<u64>,
    /// The new [`Places::probe`].
    #[prost(fixed64, tag = "6")]
    pub probe: u64,
    /// Whether a node must still search the storage for every file.
    #[prost(bool, tag = "7")]
    pub needs_search: bool,
}

/// A node whose storage was the recorded one has found the probe of the next one there, so both are the same.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct SameMedia {
    /// The [`Places::probe`].
    #[prost(fixed64, tag = "1")]
    pub probe: u64,
    /// The digest of the node's name for the storage.
    #[prost(fixed64, tag = "2")]
    pub digest: u64,
}

/// A node has searched the recorded storage for every file.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct MediaSearched {
    /// The digest of [`Places::media`].
    #[prost(fixed64, tag = "1")]
    pub digest: u64,
    /// Whether a file is missing, and so may be in a storage that was never recorded.
    #[prost(bool, tag = "2")]
    pub lacks_files: bool,
}

/// The names of the disks of removed nodes.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct DiskNames {
    /// The names.
    #[prost(string, repeated, tag = "1")]
    pub names: Vec<String>,
}

/// The places that a node has checked before it asks shard 0 to forget them.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct SeenPlaces {
    /// The digest of the last backup job's destination, or 0.
    #[prost(fixed64, tag = "1")]
    pub destination: u64,
    /// The digests of [`Places::earlier_media`].
    #[prost(fixed64, repeated, tag = "2")]
    pub earlier_media: Vec<u64>,
    /// The names of the removed disks.
    #[prost(string, repeated, tag = "3")]
    pub disks: Vec<String>,
}

/// The row of the places.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Places {
    /// The storage of the media files. It is absent until a node has recorded it.
    #[prost(message, optional, tag = "1")]
    pub media: Option<MediaPlace>,
    /// The [`MediaFound::generation`] of that record.
    #[prost(uint32, tag = "2")]
    pub generation: u32,
    /// Whether the cluster has ever had a file. It is set before the first upload begins.
    #[prost(bool, tag = "3")]
    pub has_files: bool,
    /// The last few places in which the cluster has left files.
    #[prost(message, repeated, tag = "4")]
    pub earlier_media: Vec<MediaPlace>,
    /// When the cluster left the first of those, in ms since 1970, or 0.
    #[prost(uint64, tag = "5")]
    pub media_left_ms: u64,
    /// The number of removed disks. Each has a row with its name.
    #[prost(uint32, tag = "6")]
    pub disk_count: u32,
    /// The random name of an object that a node wrote to the storage just before it recorded the move, or 0.
    #[prost(fixed64, tag = "7")]
    pub probe: u64,
    /// The digests of the other URLs and endpoints by which nodes reach the storage.
    #[prost(fixed64, repeated, tag = "8")]
    pub other_names: Vec<u64>,
    /// The digests of all names of the storage that was recorded before.
    #[prost(fixed64, repeated, tag = "9")]
    pub previous_names: Vec<u64>,
    /// Whether a node must still search the storage for every file.
    #[prost(bool, tag = "10")]
    pub needs_search: bool,
    /// Whether the storage has ever replaced another one. A copy can have files that no row names.
    #[prost(bool, tag = "11")]
    pub has_moved: bool,
}

impl Places {
    /// Whether this is the digest of a name of the recorded storage.
    #[must_use]
    pub fn is_media(&self, digest: u64) -> bool {
        self.media.as_ref().is_some_and(|it| it.digest == digest)
            || self.other_names.contains(&digest)
    }

    /// Whether an earlier storage may hold the files that an erasure has deleted at this time.
    #[must_use]
    pub fn earlier_media_may_hold(&self, removed_ms: u64) -> bool {
        (1..=removed_ms).contains(&self.media_left_ms)
    }
}
