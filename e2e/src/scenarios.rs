//! The list of scenarios, in the order in which they run.

mod apps;
mod backup;
mod bad_input;
mod faults;
mod figures;
mod left_behind;
mod lifecycle;
mod membership;
mod namespaces;
mod previous_release;
mod quick_start;
mod recovery;
mod releases;
mod replay;
mod rolls;

use anyhow::{Result, ensure};

use crate::{harness::Harness, skip::Skip};

pub(crate) struct Scenario {
    pub(crate) name: &'static str,
    pub(crate) summary: &'static str,
    pub(crate) run: fn(&mut Harness) -> Result<()>,
}

const fn scenario(
    name: &'static str,
    run: fn(&mut Harness) -> Result<()>,
    summary: &'static str,
) -> Scenario {
    Scenario { name, summary, run }
}

/// The quick start comes first, because it installs the operator on an empty cluster.
#[rustfmt::skip]
pub(crate) const ALL: &[Scenario] = &[
    scenario("quick-start", quick_start::run, "The commands of the README work as written."),
    scenario("quiet", figures::quiet, "Counts the operator's API writes in a minute without changes."),
    scenario("validation", bad_input::validation, "Every CEL rule rejects its case, and every example is accepted."),
    scenario("missing-references", bad_input::missing_references, "A condition names a missing Secret or storage class."),
    scenario("small-volume", bad_input::small_volume, "A volume below the minimum is refused."),
    scenario("small-memory", bad_input::small_memory, "A memory limit that is too small touches no pod, and the small example runs."),
    scenario("bad-setting", rolls::bad_setting, "A bad setting is a condition and restarts no pod."),
    scenario("bad-image", rolls::bad_image, "A bad image stops at the first pod and reverts with the spec."),
    scenario("rollout-restart", rolls::rollout_restart, "kubectl rollout restart replaces one pod at a time."),
    scenario("pending-pod", rolls::pending_pod, "A roll waits while one pod is Pending."),
    scenario("operator-killed", rolls::operator_killed, "A second operator finishes the roll of a killed one."),
    scenario("operator-upgrade", rolls::operator_upgrade, "An operator with another default image restarts no pod."),
    scenario("killed-pod", faults::killed_pod, "A pod is killed with SIGKILL."),
    scenario("drain", faults::drain, "kubectl drain evicts one pod, and the budget protects the others."),
    scenario("safe-evictions", faults::safe_evictions, "A refused scale-out blocks no eviction, and a node with two of five pods is drained."),
    scenario("power-cut", faults::power_cut, "A node loses power and comes back."),
    scenario("partition", faults::partition, "A node is partitioned from the network."),
    scenario("apiserver-outage", faults::apiserver_outage, "The API server is down for a minute."),
    scenario("volume-growth", lifecycle::volume_growth, "A larger storage size expands every claim."),
    scenario("two-clusters", lifecycle::two_clusters, "A single-pod cluster runs beside another in one namespace."),
    scenario("deleted-objects", bad_input::deleted_objects, "A deleted Service, Secret or StatefulSet is restored."),
    scenario("delete-and-adopt", lifecycle::delete_and_adopt, "A new resource adopts the volumes, keys and CA of a deleted one."),
    scenario("strict-namespace", namespaces::strict, "A cluster runs under a quota, a limit range and a range of user IDs, and loses no pod to them."),
    scenario("restored-namespace", namespaces::restored, "Objects that were restored from manifests are adopted, and a shared node is reported."),
    scenario("certificate-rotation", lifecycle::certificate_rotation, "Certificates are renewed without dropping a connection."),
    scenario("server-api", apps::run, "The nodes start with the server API, Web Push and the web chat."),
    scenario("grow", membership::grow, "One pod becomes three, and cannot become one again."),
    scenario("split", membership::split, "Three pods with 8 shards become five with 32, and no pod restarts."),
    scenario("scale-in-reversed", membership::scale_in_reversed, "A scale-in is reversed half-way, then completed, and an autoscaler adds a pod."),
    scenario("deleted-claim", membership::deleted_claim, "The member whose claim was deleted by hand is replaced."),
    scenario("lost-node", membership::lost_node, "A node is lost with its disk, and its member is replaced."),
    scenario("forced-recovery", recovery::run, "Two of three volumes are lost, and the documented recovery restores three pods."),
    scenario("scale-operator-killed", membership::operator_killed, "The operator is killed in each step of scaling and replacement."),
    scenario("scale-under-replay", membership::scale_under_replay, "Three pods become five and three again during the replay."),
    scenario("roll-under-load", figures::roll_under_load, "Measures the longest wait of 1,000 clients in a roll."),
    scenario("replay", replay::run, "Real conversations are replayed while pods are rolled and killed."),
    scenario("backup-restore", backup::run, "Encrypted backups to S3 during and after the replay are restored after the namespace is deleted."),
    scenario("rollback", releases::rollback, "Helm sees releases fail, and rolls back past a split and larger volumes."),
    scenario("refused-release", releases::refused, "A release that fails its check changes neither retention nor the exposure."),
    scenario("scale-in-erasure", left_behind::scale_in, "An erasure waits for the claim of a removed node, which is deleted by default."),
    scenario("leaked-key", left_behind::leaked_key, "After the documented remedy, the leaked signing key works on no path."),
    scenario("moved-destination", releases::moved_destination, "A new destination is green only with a backup, which can be restored by its time."),
    scenario("rehearsal", releases::rehearsal, "A restored copy adds no backup to those of its source until it is promoted."),
    scenario("lost-namespace", releases::lost_namespace, "One set of values serves the first install, kept volumes and a lost namespace."),
    scenario("previous-release", previous_release::run, "The operator and then a cluster of the previous release are upgraded while clients chat."),
    scenario("operator-memory", figures::operator_memory, "Measures the operator's memory with 200 ChatClusters."),
];

/// Skips the scenario on any cluster but the local one.
fn needs_local(harness: &Harness, because: &str) -> Result<()> {
    ensure!(
        harness.kube.is_local(),
        Skip(format!("it needs the local cluster, because it {because}"))
    );
    Ok(())
}
