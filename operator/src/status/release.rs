//! The conditions `Reconciling` and `Stalled`, from which Helm and Flux learn how a release is going.
//!
//! Both use kstatus, which waits while `Reconciling` is True, fails if `Stalled` is True, and
//! otherwise follows `Ready`. A failure can start a rollback or an uninstall at once, so `Stalled`
//! is Unknown for a while if the obstacle may go away by itself.

use k8s_openapi::{
    apimachinery::pkg::apis::meta::v1::{Condition, Time},
    jiff::SignedDuration,
};

use super::{condition, progressing};
use crate::{
    cluster::Cluster,
    irreversible::DOWNGRADE_REFUSED,
    observed::Observed,
    plan::{Progress, spec_problem},
    restore,
};

const STALLED: &str = "Stalled";
/// The time for an autoscaler to add a Kubernetes node, or for another controller to create a Secret.
const STALLED_AFTER: SignedDuration = SignedDuration::from_mins(5);
/// The reasons that no waiting removes.
const PERMANENT: [&str; 10] = [
    DOWNGRADE_REFUSED,
    "EncryptionRemoved",
    "InvalidResources",
    "InvalidRetention",
    "InvalidSchedule",
    "InvalidSettings",
    "MediaMoved",
    "RouteWithoutTls",
    "VolumeNotExpandable",
    "VolumesMismatch",
];

pub(super) fn conditions(
    cluster: &Cluster,
    observed: &Observed,
    progress: &Progress,
) -> [Condition; 2] {
    let obstacle = match progress {
        Progress::Blocked(why) | Progress::Invalid(why) => Some(why.clone()),
        // A backup brings its own number of shards, which is no reason to undo its restore.
        Progress::Complete => spec_problem(cluster, observed, progress)
            .filter(|it| it.reason != "InvalidShardCount")
            .or_else(|| restore::missed(cluster, observed)),
        Progress::Working(_) | Progress::Paused => None,
    };
    // Each generation gets the full time, because a rollback begins among the pods that have failed.
    let mut previous = cluster.status.conditions.iter();
    let previous =
        previous.find(|it| it.type_ == STALLED && it.observed_generation == cluster.generation);
    let has_lasted = previous.is_some_and(|it| match it.status.as_str() {
        "Unknown" => observed.now >= it.last_transition_time.0 + STALLED_AFTER,
        status => status == "True",
    });
    let (is_working, step) = progressing(progress);
    let (is_reconciling, is_stalled, finding) = match obstacle {
        Some(why) if has_lasted || PERMANENT.contains(&why.reason) => {
            (Some(false), Some(true), why)
        }
        Some(why) => (Some(true), None, why),
        None => (is_working, Some(false), step),
    };
    let mut stalled = condition(cluster, observed, STALLED, (is_stalled, finding.clone()));
    if is_stalled.is_none() && previous.is_none() {
        stalled.last_transition_time = Time(observed.now);
    }
    [
        condition(cluster, observed, "Reconciling", (is_reconciling, finding)),
        stalled,
    ]
}
