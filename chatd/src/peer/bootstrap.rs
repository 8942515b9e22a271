//! The ways to become a member: the bootstrap of a new cluster, the admission of a further node, and the growth of a
//! standalone one.

pub(super) mod admission;
pub(super) mod coordinator;
mod growth;
pub(super) mod local_cluster;
