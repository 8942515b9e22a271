//! Computes the status of a cluster from what was observed and planned. It does no I/O.

mod membership;
mod problem;
mod release;
mod spread;

use chat_admin::{Health, Phase};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};

use crate::{
    backup,
    cluster::Cluster,
    crd::{ChatClusterStatus, ShardCounts},
    finding::{Finding, Verdict, shorten},
    irreversible::{self, DOWNGRADE_REFUSED},
    member::Member,
    object::REVISION,
    observed::{Observed, requested_size},
    plan::{Budget, Operation, Progress, Step, is_accepted, spec_problem},
    quantity, restore, retention, tls, validate,
};

/// `outcome` is the progress of the `step`, unless a failure stopped it. `progress` also reflects
/// a refusal that let the step go on.
pub(crate) fn status(
    cluster: &Cluster,
    observed: &Observed,
    step: &Step,
    outcome: &Progress,
    progress: &Progress,
) -> ChatClusterStatus {
    let shards = observed.overview.as_ref().map(|overview| ShardCounts {
        total: count(overview.groups.iter()),
        under_replicated: count(
            overview
                .groups
                .iter()
                .filter(|it| it.health != Health::Healthy),
        ),
        leaderless: count(
            overview
                .groups
                .iter()
                .filter(|it| it.health == Health::Unavailable),
        ),
        moving: membership::moving_shards(observed),
    });
    let revision = crate::build::pods::revision(cluster);
    let is_updated = |it: &&Member| {
        it.annotation(REVISION) == Some(&revision) && !observed.is_outdated(cluster, it)
    };
    let sizes = observed.claims.iter().filter_map(requested_size);
    let is_complete = *progress == Progress::Complete;
    let version = Some(cluster.version().to_owned());
    let conditions = conditions(cluster, observed, step, outcome, progress, shards);
    let is_accepted = is_accepted(cluster, observed);
    ChatClusterStatus {
        observed_generation: cluster.generation,
        accepted_generation: if is_accepted {
            cluster.generation
        } else {
            cluster.status.accepted_generation
        },
        accepted_backup: backup::accepted::record(cluster, observed, is_accepted),
        problem: problem::worst(&conditions),
        // A claim's mark is not copied, so deleting unwanted retained claims allows a new bootstrap.
        cluster_id: observed
            .members
            .iter()
            .find_map(|it| it.status.as_ref()?.cluster.clone())
            .or_else(|| cluster.status.cluster_id.clone()),
        replicas: Some(count(
            observed
                .members
                .iter()
                .chain(&observed.departing)
                .filter(|it| it.pod.is_some()),
        )),
        selector: Some(cluster.pod_selector()),
        shard_count: crate::shards::current(cluster, observed),
        replication_factor: observed
            .placement
            .as_ref()
            .map_or(cluster.status.replication_factor, |_| {
                Some(observed.replication_factor(cluster))
            }),
        operation: membership::operation(cluster, observed, step, outcome),
        ready_replicas: Some(count(
            observed.members.iter().filter(|it| it.accepts_clients()),
        )),
        updated_replicas: Some(count(observed.members.iter().filter(is_updated))),
        current_version: if is_complete {
            version.clone()
        } else {
            cluster.status.current_version.clone()
        },
        target_version: version,
        completed_rollout: completed_rollout(cluster, observed, step),
        feature_level: observed.feature_level(cluster),
        default_image: Some(cluster.default_image.clone()),
        refused_image: match &step.progress {
            Progress::Working(it) if it.reason == DOWNGRADE_REFUSED => Some(cluster.image()),
            _ => observed.overrides.refused_image.clone(),
        },
        storage_size: sizes
            .max_by_key(|size| quantity::bytes(size))
            .map(str::to_owned),
        shards,
        members: observed
            .members
            .iter()
            .map(|it| membership::member(cluster, observed, it))
            .collect(),
        backup: backup::status(&backup::accepted::cluster(cluster, is_accepted), observed),
        restore: restore::status(cluster, observed),
        conditions,
    }
}

/// The record outlasts a pause and a refused spec, but no operation.
fn completed_rollout(cluster: &Cluster, observed: &Observed, step: &Step) -> Option<String> {
    let rollout = observed.rollout(cluster);
    let is_unchanged =
        step.operation.is_none() && cluster.status.completed_rollout.as_ref() == Some(&rollout);
    (step.progress == Progress::Complete || is_unchanged).then_some(rollout)
}

fn conditions(
    cluster: &Cluster,
    observed: &Observed,
    step: &Step,
    outcome: &Progress,
    progress: &Progress,
    shards: Option<ShardCounts>,
) -> Vec<Condition> {
    let cluster_id = observed.cluster_id(cluster);
    let problem = spec_problem(cluster, observed, outcome);
    let is_accepted = is_accepted(cluster, observed);
    let backups = backup::health(cluster, observed, problem.is_some(), is_accepted);
    let quorum = quorum(observed, shards, progress);
    let is_rollout = matches!(step.operation, None | Some(Operation::Rolling));
    let is_paused = *progress == Progress::Paused;
    let verdicts = [
        ("Ready", ready(cluster, observed, &quorum)),
        ("Progressing", progressing(progress)),
        (
            "Degraded",
            degraded(
                observed,
                shards,
                cluster_id.is_some(),
                step.operation == Some(Operation::Replacing),
            ),
        ),
        ("QuorumHealthy", quorum),
        ("ShardsBalanced", membership::balanced(cluster, observed)),
        ("ScalingBlocked", membership::scaling_blocked(step, outcome)),
        (
            "ReplacementBlocked",
            membership::replacement_blocked(cluster, observed, step, outcome),
        ),
        (
            "UpgradeBlocked",
            blocked(progress, cluster_id.is_some() && is_rollout),
        ),
        ("FieldsIgnored", irreversible::verdict(observed)),
        ("FinalizePending", finalize_pending(observed)),
        (
            "SpecValid",
            match problem {
                Some(problem) => (Some(false), problem),
                None => (
                    Some(true),
                    Finding::new("Valid", "The operator has found no problem in the spec."),
                ),
            },
        ),
        ("TLSReady", tls::verdict(cluster, observed)),
        ("BackupHealthy", backups),
        (
            "Paused",
            if is_paused {
                progressing(progress).1.holds()
            } else {
                (
                    Some(false),
                    Finding::new(
                        "Active",
                        "The operator keeps the cluster as the spec describes it.",
                    ),
                )
            },
        ),
    ];
    let media = cluster
        .spec
        .media
        .as_ref()
        .map(|_| ("MediaHealthy", media(observed)));
    verdicts
        .into_iter()
        .chain(media)
        .chain(restore::readiness(cluster, observed).map(|it| ("RestoreReady", it)))
        .map(|(name, verdict)| condition(cluster, observed, name, verdict))
        .chain(release::conditions(cluster, observed, progress))
        .chain(lasting_conditions(cluster, observed, step))
        .collect()
}

/// These keep their last verdict while it is unknown, as when a pod restarts or shards move.
fn lasting_conditions(
    cluster: &Cluster,
    observed: &Observed,
    step: &Step,
) -> impl Iterator<Item = Condition> {
    let budget = if step.progress == Progress::Paused {
        Budget::unattended(cluster, observed)
    } else {
        Some(Budget::of(cluster, observed, step))
    };
    let verdicts = [
        ("QuorumSpread", spread::verdict(cluster, observed)),
        ("RetentionPaused", retention::pause(cluster, observed)),
        ("TooFewShards", crate::shards::too_few(cluster, observed)),
        ("EvictionBlocked", budget.map(Budget::verdict)),
        ("Copy", restore::copy(observed)),
        ("BucketsShared", restore::shared(observed)),
        (
            "DataLeftBehind",
            crate::left_behind::verdict(
                cluster,
                observed,
                step.operation == Some(Operation::ScalingIn),
            ),
        ),
    ];
    let foreign =
        (cluster.spec.backup.as_ref()).map(|_| ("ForeignBackups", backup::foreign(observed)));
    verdicts
        .into_iter()
        .chain(foreign)
        .filter_map(move |(name, verdict)| {
            if let Some(verdict) = verdict {
                return Some(condition(cluster, observed, name, verdict));
            }
            let mut previous = cluster.status.conditions.iter();
            Some(Condition {
                observed_generation: cluster.generation,
                ..previous.find(|it| it.type_ == name)?.clone()
            })
        })
}

fn media(observed: &Observed) -> Verdict {
    let mut members = observed.members.iter();
    let Some((pod, error)) = members.find_map(|it| Some((&it.name, it.media_error.as_ref()?)))
    else {
        let message = "No node has reported a failure of the media bucket in the last 15 minutes.";
        return Finding::new("NoRecentFailure", message).holds();
    };
    let message = format!("Pod {pod} could not use spec.media.bucket: {error}");
    (Some(false), Finding::new("BucketFailed", message))
}

impl Finding {
    fn holds(self) -> Verdict {
        (Some(true), self)
    }
}

fn count<T>(items: impl Iterator<Item = T>) -> i32 {
    items.count().try_into().unwrap_or(i32::MAX)
}

fn progressing(progress: &Progress) -> Verdict {
    match progress {
        Progress::Working(finding) => finding.clone().holds(),
        Progress::Blocked(finding) | Progress::Invalid(finding) => (Some(false), finding.clone()),
        Progress::Complete => (
            Some(false),
            Finding::new("Complete", "All pods run the current spec."),
        ),
        Progress::Paused => {
            let message = "The operator changes nothing until spec.reconcile is Active.";
            (Some(false), Finding::new("Paused", message))
        }
    }
}

fn blocked(progress: &Progress, is_upgrade: bool) -> Verdict {
    match progress {
        Progress::Blocked(why) | Progress::Invalid(why) if is_upgrade => why.clone().holds(),
        _ => (
            Some(false),
            Finding::new("NotBlocked", "Nothing blocks a rolling restart."),
        ),
    }
}

fn finalize_pending(observed: &Observed) -> Verdict {
    let Some(level) = observed.pending_level() else {
        let message = "No completed upgrade waits to be finalized.";
        return (Some(false), Finding::new("NothingToFinalize", message));
    };
    let message = format!(
        "All nodes support feature level {level}. The features of that level wait until the upgrade is finalized, which rules out a rollback. With spec.update.finalize Manual, run chatctl cluster finalize in a pod."
    );
    Finding::new("AllNodesUpgraded", message).holds()
}

/// A new pod that has yet to join holds nothing, so it does not count.
fn unhealthy_members(observed: &Observed) -> String {
    let has_joined =
        |it: &Member| observed.placement.is_none() || observed.node_at(&it.name).is_some();
    let unhealthy = observed
        .members
        .iter()
        .filter(|it| !it.is_healthy() && has_joined(it));
    unhealthy
        .map(Member::describe)
        .collect::<Vec<_>>()
        .join(" ")
}

fn quorum(observed: &Observed, shards: Option<ShardCounts>, progress: &Progress) -> Verdict {
    let members = unhealthy_members(observed);
    match (shards, progress) {
        (Some(ShardCounts { leaderless: 0, .. }), _) => Finding::new(
            "AllShardsHaveLeaders",
            "Every shard has a quorum and a leader.",
        )
        .holds(),
        (
            Some(ShardCounts {
                leaderless, total, ..
            }),
            _,
        ) => {
            let message = format!(
                "{leaderless} of {total} shards have no leader and accept no messages. {members}"
            );
            (Some(false), Finding::new("QuorumLost", message))
        }
        (None, _) if observed.members.iter().any(Member::accepts_clients) => {
            let message =
                format!("The operator cannot reach a node, although pods are ready. {members}");
            (None, Finding::new("AdminUnreachable", message))
        }
        (None, Progress::Working(why) | Progress::Blocked(why) | Progress::Invalid(why)) => {
            (Some(false), why.clone())
        }
        (None, _) => (Some(false), Finding::new("NodesDown", members)),
    }
}

fn ready(cluster: &Cluster, observed: &Observed, quorum: &Verdict) -> Verdict {
    if quorum.0 != Some(true) {
        quorum.clone()
    } else if let Some(problem) = tls::refuses_all_clients(cluster, observed) {
        (Some(false), problem)
    } else if observed.members.iter().any(Member::accepts_clients) {
        Finding::new(
            "Serving",
            "The cluster accepts clients, and every shard accepts messages.",
        )
        .holds()
    } else {
        (
            Some(false),
            Finding::new("NoReadyPods", unhealthy_members(observed)),
        )
    }
}

fn degraded(
    observed: &Observed,
    shards: Option<ShardCounts>,
    is_bootstrapped: bool,
    is_replacing: bool,
) -> Verdict {
    if !is_bootstrapped {
        return (
            Some(false),
            Finding::new("NotBootstrapped", "The cluster holds no data yet."),
        );
    }
    if let Some(mut claim) = validate::terminating_claim(observed) {
        if is_replacing {
            claim.message = "A claim was deleted, and the operator is replacing its member.".into();
        }
        return claim.holds();
    }
    // A node that has just been named in a bootstrap is empty for a moment, but the others know it.
    let is_stranger = |member: &&Member| {
        let known = observed.overview.as_ref().zip(member.status.as_ref());
        member.is_in(Phase::AwaitingBootstrap)
            && (observed.placement.is_none() || observed.node_at(&member.name).is_some())
            && known.is_some_and(|(view, own)| view.member(&own.node).is_none())
    };
    if let Some(member) = observed.members.iter().find(is_stranger) {
        let message = format!(
            "Pod {} has an empty volume, so its shards lack a replica until it is replaced or its volume is restored. Do not delete another claim.",
            member.name
        );
        return Finding::new("VolumeLost", message).holds();
    }
    if let Some(member) = observed
        .members
        .iter()
        .find(|it| it.is_draining() && it.drain_started().is_none() && !it.is_terminating())
    {
        let message = format!(
            "Pod {} was drained by hand. Run chatctl cluster undrain in it when the maintenance is over.",
            member.name
        );
        return Finding::new("NodeDrained", message).holds();
    }
    let members = unhealthy_members(observed);
    match shards {
        _ if !members.is_empty() => Finding::new("NodesUnhealthy", members).holds(),
        Some(ShardCounts {
            under_replicated: behind @ 1..,
            ..
        }) => {
            let message = format!(
                "{behind} shards have a replica that is down or behind. Run chatctl doctor in a pod."
            );
            Finding::new("ShardsUnderReplicated", message).holds()
        }
        _ if observed
            .overview
            .as_ref()
            .is_some_and(|it| it.health == Some(Health::Degraded)) =>
        {
            let message = "Two nodes cannot reach each other. Run chatctl cluster status in a pod.";
            Finding::new("PartialPartition", message).holds()
        }
        _ => (
            Some(false),
            Finding::new(
                "Healthy",
                "All nodes are ready, and all replicas have caught up.",
            ),
        ),
    }
}

fn condition(
    cluster: &Cluster,
    observed: &Observed,
    name: &str,
    (holds, finding): Verdict,
) -> Condition {
    let status = holds.map_or("Unknown", |holds| if holds { "True" } else { "False" });
    let mut previous = cluster.status.conditions.iter();
    let unchanged = previous.find(|it| it.type_ == name && it.status == status);
    Condition {
        type_: name.into(),
        status: status.into(),
        reason: finding.reason.into(),
        message: shorten(&finding.message),
        observed_generation: cluster.generation,
        last_transition_time: unchanged
            .map_or(Time(observed.now), |it| it.last_transition_time.clone()),
    }
}
