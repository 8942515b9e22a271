//! Compares `spec.retention` with the limits that the cluster has.

use chat_admin::{Retention, RetentionOutcome, RetentionRequest};

use crate::{
    cluster::Cluster,
    finding::{Finding, Verdict},
    nodes::{Nodes, Target},
    object::{CREATED_BY, annotation},
    observed::{Observed, ObservedRetention},
};

/// The request that makes the cluster follow the spec.
pub(crate) fn request(cluster: &Cluster, dry_run: bool) -> RetentionRequest {
    let spec = &cluster.spec.retention;
    let or_off = |limit: &Option<String>| Some(limit.as_deref().unwrap_or("off").to_owned());
    RetentionRequest {
        age: or_off(&spec.age),
        size: or_off(&spec.size),
        dry_run,
        confirm: true,
    }
}

fn desired(cluster: &Cluster) -> Result<Retention, String> {
    let shards = cluster.shards.unsigned_abs().into();
    Retention::default().changed_by(&request(cluster, true), shards)
}

/// Returns `None` if the node does not answer. The next reconciliation asks again.
pub(crate) async fn observe(
    nodes: &dyn Nodes,
    cluster: &Cluster,
    ordinal: usize,
    target: &Target,
) -> Option<ObservedRetention> {
    let status = nodes.retention(target).await.ok()?;
    let mut pending = None;
    if status.finalized && desired(cluster).is_ok_and(|it| it != status.retention) {
        let dry_run = request(cluster, true);
        pending = Some(nodes.set_retention(target, &dry_run).await.ok()?);
    }
    Some(ObservedRetention {
        ordinal,
        status,
        is_paused: nodes.is_retention_paused(target).await.ok(),
        pending,
    })
}

/// Whether this resource has bootstrapped the cluster on empty claims, and its first rollout is still running.
fn is_new(cluster: &Cluster, observed: &Observed) -> bool {
    let mut claims = observed.member_claims();
    cluster.status.current_version.is_none()
        && claims.all(|it| annotation(&it.metadata, CREATED_BY) == Some(&cluster.uid))
}

/// The dry run of a change that could delete messages. A person confirms it by setting the limits with `chatctl`,
/// because a rollback would bring back a confirmation in the spec together with the old limits.
fn unconfirmed<'a>(cluster: &Cluster, observed: &'a Observed) -> Option<&'a RetentionOutcome> {
    let retention = observed.retention.as_ref()?;
    let outcome = retention.pending.as_ref()?;
    let change = outcome.change;
    // The byte counts leave out the newest messages, so they cannot show that a cluster is empty.
    let has_nothing_to_lose =
        is_new(cluster, observed) && outcome.warning.is_none() && change.deleted_bytes == 0;
    // Resuming a paused retention needs a confirmation of its own.
    let is_harmless = has_nothing_to_lose
        || retention.is_paused == Some(true)
        || !change.retention.is_stricter_than(change.previous);
    (!is_harmless).then_some(outcome)
}

/// The member that is to get the limits of the spec, if they differ and need no confirmation.
pub(crate) fn due(cluster: &Cluster, observed: &Observed) -> Option<usize> {
    let retention = observed.retention.as_ref()?;
    (retention.pending.is_some() && unconfirmed(cluster, observed).is_none())
        .then_some(retention.ordinal)
}

pub(crate) fn invalid(cluster: &Cluster) -> Option<Finding> {
    let cause = desired(cluster).err()?;
    let message = format!("The cluster keeps its limits, because {cause}. Correct spec.retention.");
    Some(Finding::new("InvalidRetention", message))
}

/// What a valid `spec.retention` waits for. The rest of the spec applies meanwhile.
pub(crate) fn problem(cluster: &Cluster, observed: &Observed) -> Option<Finding> {
    let desired = desired(cluster).ok()?;
    if let Some(RetentionOutcome { change, .. }) = unconfirmed(cluster, observed) {
        let RetentionRequest { age, size, .. } = request(cluster, true);
        let message = format!(
            "The cluster keeps its limits ({}), because spec.retention ({desired}) would delete messages for good: {} at once. To confirm, run kubectl exec --namespace {} {} -- chatctl cluster retention --age {} --size {} --yes. Otherwise raise spec.retention.",
            change.previous,
            change.deleted_share(),
            cluster.namespace,
            cluster.pod_name(0),
            age?,
            size?
        );
        return Some(Finding::new("RetentionNeedsConfirmation", message));
    }
    let status = observed.retention.as_ref()?.status;
    (!status.finalized && desired != status.retention).then(|| {
        let message = "spec.retention takes effect once every node runs a version with retention \
                       and the upgrade is finalized. See spec.version and spec.update.finalize.";
        Finding::new("RetentionNeedsFinalize", message)
    })
}

/// The condition `RetentionPaused`, or `None` if no node has answered.
pub(crate) fn pause(cluster: &Cluster, observed: &Observed) -> Option<Verdict> {
    let is_paused = observed.retention.as_ref()?.is_paused?;
    let finding = if is_paused {
        let message = format!(
            "A restore has paused retention, so spec.retention deletes nothing and the volumes can fill up. Run kubectl exec {} -- chatctl cluster retention --resume --dry-run to see what it would delete, and then with --yes instead of --dry-run.",
            cluster.pod_name(0)
        );
        Finding::new("PausedByRestore", message)
    } else {
        Finding::new("NotPaused", "Retention is not paused.")
    };
    Some((Some(is_paused), finding))
}
