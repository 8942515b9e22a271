//! The reasons for which this node leaves leadership to others or is about to stop.

/// The reasons to decline leadership or to leave. The peer heartbeat and the admin port each set their own fields.
#[derive(Debug, Default)]
pub(super) struct Standby {
    /// The clock is wrong, or the node is partially partitioned.
    pub(super) unfit: bool,
    /// An operator drains the node.
    pub(super) drained: bool,
    /// The node shuts down. It transfers its leaderships after its clients have left.
    pub(super) stopping: bool,
}

impl Standby {
    pub(super) const fn declines_leadership(&self) -> bool {
        self.unfit || self.drained
    }

    /// Whether other nodes must not count on this one for a quorum.
    pub(super) const fn is_leaving(&self) -> bool {
        self.drained || self.stopping
    }
}
