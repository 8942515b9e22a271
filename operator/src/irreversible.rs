//! Replaces the values of a spec that a cluster cannot go back to by those that it has. It does no I/O.
//!
//! The API server accepts every earlier revision of a spec, because the refusal of one field would
//! fail a whole rollback. All later stages of a reconciliation see only the adjusted spec.

use crate::{
    build::pods,
    cluster::{Cluster, split_image},
    crd::{Bootstrap, LATEST, RestoreMode},
    object::{CHECKED, CLUSTER_ID, REMOVED, annotation},
    observed::{Observed, Overrides, requested_size},
    quantity, restore,
    validate::{Finding, Verdict},
};

/// The reason of a step whose image is too old for the data.
pub(crate) const DOWNGRADE_REFUSED: &str = "DowngradeRefused";

/// Adjusts `cluster.spec`. The nodes have not been asked yet, so the status and the claims decide.
pub(crate) fn keep(cluster: &mut Cluster, observed: &Observed) -> Overrides {
    let refused_image = (cluster.status.refused_image.clone()).filter(|it| *it == cluster.image());
    let declared_mode = cluster.spec.bootstrap.as_ref().map(|it| it.mode);
    let notes = [
        shard_count(cluster),
        promotion(cluster),
        keep_replication(cluster, observed),
        keep_volume_size(cluster, observed),
        (refused_image.as_ref()).and_then(|it| keep_image(cluster, observed, it)),
        // This compares the whole spec with that of the pods, so it comes last.
        keep_data(cluster, observed),
    ];
    Overrides {
        notes: notes.into_iter().flatten().collect(),
        refused_image,
        declared_mode,
    }
}

/// The condition `FieldsIgnored`.
pub(crate) fn verdict(observed: &Observed) -> Verdict {
    let notes = &observed.overrides.notes;
    let finding = if notes.is_empty() {
        Finding::new(
            "NothingIgnored",
            "The spec takes back no irreversible change.",
        )
    } else {
        Finding::new("Irreversible", notes.join(" "))
    };
    (Some(!notes.is_empty()), finding)
}

fn shard_count(cluster: &Cluster) -> Option<String> {
    let count = cluster.shards;
    let wanted = cluster.spec.shards.count.filter(|it| *it < count)?;
    Some(format!(
        "spec.shards.count is {wanted}, but the cluster keeps its {count} shards, because shards never merge."
    ))
}

fn promotion(cluster: &Cluster) -> Option<String> {
    let role = &cluster.status.restore.as_ref()?.role;
    (cluster.spec.bootstrap.as_ref()?.mode == RestoreMode::Copy && role != "Copy").then(|| {
        format!("spec.bootstrap.mode is Copy, but the cluster keeps the role {role}, because only a restore makes a copy.")
    })
}

fn keep_replication(cluster: &mut Cluster, observed: &Observed) -> Option<String> {
    let factor = observed.replication_factor(cluster);
    // A spec that deletes its volumes has not left these behind, so it adopts none of another shape.
    let is_foreign = cluster.status.cluster_id.is_none() && cluster.owns_data();
    let spec = &mut cluster.spec;
    if factor <= spec.replication_factor() || is_foreign {
        return None;
    }
    let ignored = if spec.replicas < factor {
        format!("spec.replicas is {}", spec.replicas)
    } else {
        format!(
            "spec.shards.replicationFactor is {}",
            spec.replication_factor()
        )
    };
    spec.shards.replication_factor = Some(factor);
    spec.replicas = spec.replicas.max(factor);
    Some(format!(
        "{ignored}, but each shard keeps its {factor} replicas on separate pods, because the replication factor cannot decrease."
    ))
}

/// New pods get the kept size too. The smallest claim counts, so that one which a person has
/// enlarged makes no other grow.
fn keep_volume_size(cluster: &mut Cluster, observed: &Observed) -> Option<String> {
    let used = observed.claims.iter().filter(|it| {
        annotation(&it.metadata, CLUSTER_ID).is_some()
            && annotation(&it.metadata, REMOVED).is_none()
    });
    let size = used
        .filter_map(requested_size)
        .min_by_key(|it| quantity::bytes(it))?;
    (quantity::bytes(size)? > cluster.volume_bytes()).then(|| {
        let wanted = std::mem::replace(&mut cluster.spec.storage.size, size.to_owned());
        format!("spec.storage.size is {wanted}, but the volumes keep {size}, because they cannot shrink.")
    })
}

fn keep_image(cluster: &mut Cluster, observed: &Observed, refused: &str) -> Option<String> {
    let image = observed.running_image(cluster)?;
    let (repository, tag) = split_image(&image)?;
    cluster.spec.version = Some(tag.to_owned());
    if cluster.image() != image {
        cluster.spec.image.repository = Some(repository.to_owned());
    }
    Some(format!(
        "The image {refused} is too old for the finalized data, so the pods keep {image}. Correct spec.version, because a reinstall or a restore needs the newer image."
    ))
}

/// Takes `bootstrap` out of the spec of a cluster that has its data, over which chatd would refuse
/// to start. Pods that have it already keep it until their settings change, which saves a restart.
fn keep_data(cluster: &mut Cluster, observed: &Observed) -> Option<String> {
    let bootstrap = cluster
        .spec
        .bootstrap
        .clone()
        .filter(|_| restore::has_data(cluster, observed))?;
    // The mode matters to a pod only when a restore starts, so a promotion restarts none.
    let members = observed.members.iter().map(|it| it.annotation(CHECKED));
    let keys = [observed.template_annotation(cluster, CHECKED)]
        .into_iter()
        .chain(members);
    for key in keys.flatten() {
        for mode in [
            RestoreMode::Auto,
            RestoreMode::Copy,
            RestoreMode::Replacement,
        ] {
            cluster.spec.bootstrap = Some(Bootstrap {
                mode,
                ..bootstrap.clone()
            });
            if pods::check_key(cluster) == key {
                return None;
            }
        }
    }
    cluster.spec.bootstrap = None;
    let backup = &bootstrap.backup;
    let is_satisfied = match &cluster.status.restore {
        Some(restored) => backup == LATEST || *backup == restored.backup,
        None => backup == LATEST && bootstrap.optional,
    };
    (!is_satisfied).then(|| {
        format!("spec.bootstrap names the backup {backup}, but the cluster keeps the data on its volumes. To restore a backup, use another name or namespace.")
    })
}
