//! Tests of the Helm charts, with the real `helm` and `promtool` and without a Kubernetes cluster.
//!
//! The variables `HELM` and `PROMTOOL` name the programs; otherwise they are taken from `PATH`.
//! A test whose program is missing is skipped with a reason.

mod both_charts;
mod cluster_chart;
mod monitoring;
mod operator_chart;
mod test_hook;
mod tools;
mod values_schema;
