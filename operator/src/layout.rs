//! The shape of a cluster's data, as its claims record it for a later adoption.

use std::fmt;

use k8s_openapi::api::core::v1::PersistentVolumeClaim;

use crate::object::{LAYOUT, annotation};

const SHARDS: &str = "shards.count";
const REPLICATION_FACTOR: &str = "shards.replicationFactor";

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Layout {
    pub(crate) shards: i32,
    pub(crate) replication_factor: i32,
}

impl Layout {
    /// Reads the annotation. Other fields in it, which earlier operators wrote, are ignored.
    pub(crate) fn of(claim: &PersistentVolumeClaim) -> Option<Self> {
        let text = annotation(&claim.metadata, LAYOUT)?;
        let field = |name: &str| {
            let mut fields = text.split(' ').filter_map(|it| it.split_once('='));
            fields.find(|(key, _)| *key == name)?.1.parse().ok()
        };
        Some(Self {
            shards: field(SHARDS)?,
            replication_factor: field(REPLICATION_FACTOR)?,
        })
    }
}

impl fmt::Display for Layout {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (shards, factor) = (self.shards, self.replication_factor);
        write!(f, "{SHARDS}={shards} {REPLICATION_FACTOR}={factor}")
    }
}

/// Whether `to` is `from` times a power of two, which may be 1.
pub(crate) fn doubles_to(from: i32, to: i32) -> bool {
    from > 0 && to % from == 0 && (to / from).unsigned_abs().is_power_of_two()
}
