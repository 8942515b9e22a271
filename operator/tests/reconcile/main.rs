//! The operator's reconciliation against a fake Kubernetes.

mod admission;
mod adoption;
mod apps;
mod backups;
mod bad_input;
mod crash_points;
mod evictions;
mod exposure;
mod failover;
mod fake;
mod generated;
mod lifecycle;
mod memory;
mod mishaps;
mod pod_template;
mod recovery;
mod releases;
mod reports;
mod restores;
mod retention;
mod rig;
mod rolls;
mod scaling;
mod splits;
mod upgrades;
