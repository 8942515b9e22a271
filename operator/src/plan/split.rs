//! Starts the split that `spec.shards.count` calls for, and reports any running one. The cluster
//! carries it out by itself, and the operator never cancels it.

use chat_admin::{Phase, SplitStage, SplitStatus};
use k8s_openapi::jiff::SignedDuration;

use super::{
    action::{Action, Operation, Step},
    bootstrap,
    budget::is_stable,
    roll::wait_for,
    scale::WAITING_FOR_POD,
};
use crate::{cluster::Cluster, nodes::MembershipChange, observed::Observed, shards};

const SPLITTING: &str = "SplittingShards";
const WAITING: &str = "WaitingToSplit";
const REFUSED: &str = "SplitRefused";
const LACKS_SPACE: &str = "InsufficientSpace";
const GAVE_UP: &str = "SplitGaveUp";
/// Each attempt pauses the writes, so one that gave up is not repeated at once.
const RETRY_AFTER: SignedDuration = SignedDuration::from_mins(10);

/// The next step, or `None` if no split runs or is due.
pub(super) fn plan(cluster: &Cluster, observed: &Observed) -> Option<Step> {
    let runs = observed.members.iter().any(|it| it.is_in(Phase::Running));
    if !runs || bootstrap::restoring(cluster, observed).is_some() {
        return None;
    }
    let step = if let Some(split) = observed.running_split() {
        progress(split)
    } else if let Some(request) = shards::due_split(cluster, observed, false) {
        start(cluster, observed, request)
    } else if cluster.status.shard_count? < shards::current(cluster, observed)? {
        // The next reconciliation finds on the claims that a rebalance is due.
        Step::working(SPLITTING, "The shards have doubled.")
    } else {
        return None;
    };
    Some(step.during(Operation::Splitting))
}

fn progress(split: &SplitStatus) -> Step {
    let reason = match split.stage {
        SplitStage::Preparing => "PreparingSplit",
        SplitStage::Trimming => "TrimmingShards",
        _ => SPLITTING,
    };
    let done = match split.total {
        0 => String::new(),
        total => format!(" {} of {total} have finished this stage.", split.done),
    };
    Step::working(reason, format!("chatd reports that {split}.{done}"))
}

fn start(cluster: &Cluster, observed: &Observed, request: MembershipChange) -> Step {
    // This comes first, so that an unhealthy moment does not restart the delay.
    if let Some(split) = &observed.split
        && split.stage == SplitStage::GaveUp
        && is_delayed(cluster, observed)
    {
        let minutes = RETRY_AFTER.as_mins();
        let message = format!(
            "chatd reports that {split}. Writes go on, and the operator tries again after {minutes} minutes."
        );
        return Step::blocked(GAVE_UP, message);
    }
    if let Some(member) = observed.members.iter().find(|it| !it.is_healthy()) {
        return wait_for(member, observed, WAITING_FOR_POD);
    }
    let waiting = || {
        let message = "The split waits until the cluster reports that all replicas are healthy and no node is drained.";
        Step::working(WAITING, message)
    };
    match (&observed.split_refusal, &observed.split) {
        _ if !is_stable(cluster, observed) => waiting(),
        (Some(refusal), _) => {
            let message = format!("chatd refuses to split the shards: {}.", refusal.text);
            if refusal.lacks_space {
                Step::blocked(LACKS_SPACE, format!("{message} Raise spec.storage.size."))
            } else {
                Step::blocked(REFUSED, message)
            }
        }
        (None, None) => waiting(),
        (None, Some(_)) => Step::working("StartingSplit", "The operator is starting a split.")
            .with([Action::ChangeMembership(request)]),
    }
}

/// The delay counts from the time at which the status began to show that the split gave up. The steps
/// that follow the delay do not begin another one.
fn is_delayed(cluster: &Cluster, observed: &Observed) -> bool {
    match Operation::Splitting
        .recorded(cluster)
        .map(|it| it.step.as_str())
    {
        Some(GAVE_UP) => cluster.status.conditions.iter().any(|it| {
            it.type_ == "ScalingBlocked" && observed.now < it.last_transition_time.0 + RETRY_AFTER
        }),
        Some(WAITING | WAITING_FOR_POD | REFUSED | LACKS_SPACE | "PodFailed") => false,
        _ => true,
    }
}
