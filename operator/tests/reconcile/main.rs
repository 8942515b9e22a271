//! The operator's reconciliation against a fake Kubernetes.

mod apps;
mod backups;
mod bad_input;
mod crash_points;
mod failover;
mod fake;
mod generated;
mod lifecycle;
mod mishaps;
mod retention;
mod rig;
mod rolls;
mod scaling;
mod upgrades;
