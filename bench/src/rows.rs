//! The rows of docs/internals/benchmarks.md, one file each.

pub(crate) mod app_move;
pub(crate) mod backup;
pub(crate) mod backup_schedule;
pub(crate) mod connections;
pub(crate) mod corpus;
pub(crate) mod directory;
pub(crate) mod import;
pub(crate) mod membership;
pub(crate) mod memory;
pub(crate) mod mixed;
pub(crate) mod moderation;
pub(crate) mod networks;
pub(crate) mod offline;
pub(crate) mod phones;
pub(crate) mod preview;
pub(crate) mod rewrites;
pub(crate) mod search;
pub(crate) mod split;
pub(crate) mod tenants;

use anyhow::Result;

use crate::{link::Target, node::Node};

/// A target for a running node.
///
/// # Errors
/// If its certificate cannot be read.
pub(crate) fn target(node: &Node) -> Result<Target> {
    Target::new(node.address(), &node.certificate())
}
