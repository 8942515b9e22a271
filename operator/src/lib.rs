//! The Kubernetes operator that runs chatd from a `ChatCluster` resource.
//!
//! One reconciliation has five stages. `observe` reads Kubernetes and asks the nodes. `plan`
//! chooses the next safe actions, with the objects that `build` describes; neither does I/O.
//! `apply` carries the actions out, and `status` reports. Nothing that safety depends on is kept in
//! memory between reconciliations, so the operator may stop between any two calls.

mod admission;
mod apply;
mod backup;
mod build;
mod cluster;
mod confirmation;
pub mod controller;
pub mod crd;
mod credentials;
mod events;
mod finding;
mod irreversible;
mod layout;
pub mod leader;
mod left_behind;
mod locations;
mod member;
mod membership;
pub mod metrics;
pub mod nodes;
mod object;
mod observe;
mod observed;
mod plan;
mod quantity;
mod quota;
pub mod reconcile;
mod restore;
mod retention;
mod shards;
mod status;
mod tls;
mod validate;
mod yaml;
