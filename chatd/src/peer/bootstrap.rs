//! Forms a cluster: nodes discover each other, reserve themselves for one bootstrap, and store the
//! initial cluster configuration. Further nodes join by admission.

pub(super) mod admission;
pub(super) mod coordinator;
mod growth;
pub(super) mod local_cluster;
