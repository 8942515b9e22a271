//! Replaces the values of a spec that a cluster cannot go back to by those that it has. It does no I/O.
//!
//! The API server accepts every earlier revision of a spec, because the refusal of one field would
//! fail a whole rollback. All later stages of a reconciliation see only the adjusted spec.

use crate::{
    build::pods,
    cluster::{Cluster, split_image},
    confirmation,
    crd::{Bootstrap, LATEST, RestoreMode},
    finding::{Finding, Verdict},
    object::{CHECKED, CLUSTER_ID, RESTORE_OPTIONS, RESTORED_BY, annotation},
    observed::{Observed, Overrides, requested_size},
    quantity, restore,
};

/// The reason of a step whose image is too old for the data.
pub(crate) const DOWNGRADE_REFUSED: &str = "DowngradeRefused";

/// Adjusts `cluster.spec`. The nodes have not been asked yet, so the status and the claims decide.
pub(crate) fn keep(cluster: &mut Cluster, observed: &Observed) -> Overrides {
    let refused_image = (cluster.status.refused_image.clone()).filter(|it| *it == cluster.image());
    let bootstrap = cluster.spec.bootstrap.clone();
    let notes = [
        shard_count(cluster),
        declared_copy(cluster, observed),
        keep_replication(cluster, observed),
        keep_volume_size(cluster, observed),
        confirmation::keep_volumes(cluster),
        confirmation::keep_backups(cluster, observed),
        (refused_image.as_ref()).and_then(|it| keep_image(cluster, observed, it)),
        // This compares the whole spec with that of the pods, so it comes last.
        keep_data(cluster, observed),
    ];
    Overrides {
        notes: notes.into_iter().flatten().collect(),
        refused_image,
        bootstrap,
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

fn declared_copy(cluster: &Cluster, observed: &Observed) -> Option<String> {
    if cluster.spec.bootstrap.as_ref()?.mode != RestoreMode::Copy {
        return None;
    }
    let role = restore::recorded_role(observed)?;
    if role != restore::COPY {
        return Some(format!(
            "spec.bootstrap.mode is Copy, but the cluster keeps the role {role}, because only a restore makes a copy."
        ));
    }
    let mut restorers = observed
        .member_claims()
        .filter_map(|it| annotation(&it.metadata, RESTORED_BY));
    let note = "spec.bootstrap has restored nothing, because the claims hold an earlier copy. To rehearse again, uninstall this copy and delete its claims first.";
    restorers
        .any(|it| it != cluster.uid)
        .then(|| note.to_owned())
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
    let used = observed
        .member_claims()
        .filter(|it| annotation(&it.metadata, CLUSTER_ID).is_some());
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

/// Keeps chatd from refusing `bootstrap` over existing data. An owner loses it, and for any other
/// role it becomes optional, because a promotion reads the lease, erasures and files of the source.
fn keep_data(cluster: &mut Cluster, observed: &Observed) -> Option<String> {
    let mut bootstrap = cluster.spec.bootstrap.clone()?;
    // An unconfirmed cluster acts as the owner, so its nodes refuse that mode.
    let is_unconfirmed = restore::recorded_role(observed) == Some(restore::UNCONFIRMED);
    if is_unconfirmed && bootstrap.mode == RestoreMode::Copy {
        bootstrap.mode = RestoreMode::Auto;
    }
    let with = |mode, optional| {
        Some(Bootstrap {
            mode,
            optional,
            ..bootstrap.clone()
        })
    };
    let is_copy = bootstrap.mode == RestoreMode::Copy;
    if !restore::has_data(cluster, observed) {
        // A copy that started without a restore would be an ordinary cluster in the buckets of its source.
        cluster.spec.bootstrap = with(bootstrap.mode, bootstrap.optional && !is_copy);
        return None;
    }
    let needs_source =
        restore::recorded_role(observed) != Some(restore::OWNER) && !cluster.predates_roles();
    // Pods keep what they have until their settings change, so a promotion restarts none.
    let keys = [CHECKED, RESTORE_OPTIONS];
    let template = keys.map(|key| observed.template_annotation(cluster, key));
    let members = observed
        .members
        .iter()
        .map(|it| keys.map(|key| it.annotation(key)));
    for (index, [checked, options]) in [template].into_iter().chain(members).enumerate() {
        let (mode, optional) = options
            .and_then(|it| serde_json::from_str(it).ok())
            .unwrap_or_default();
        // A node alerts until it is told that it is meant to be a copy.
        let must_be_told = needs_source && is_copy && mode != RestoreMode::Copy;
        // A node that has run as the owner without that mode refuses it.
        let is_refused =
            (!needs_source || is_unconfirmed) && mode == RestoreMode::Copy && index > 0;
        cluster.spec.bootstrap = with(mode, optional);
        if !must_be_told && !is_refused && checked == Some(&pods::check_key(cluster)) {
            return ignored_backup(cluster, &bootstrap)
                .filter(|_| cluster.status.restore.is_some());
        }
    }
    cluster.spec.bootstrap = with(bootstrap.mode, true).filter(|_| needs_source);
    ignored_backup(cluster, &bootstrap)
}

fn ignored_backup(cluster: &Cluster, bootstrap: &Bootstrap) -> Option<String> {
    let backup = &bootstrap.backup;
    let is_satisfied = match &cluster.status.restore {
        Some(restored) => backup == LATEST || bootstrap.names_time() || *backup == restored.backup,
        None => backup == LATEST && bootstrap.optional,
    };
    (!is_satisfied).then(|| {
        format!("spec.bootstrap names the backup {backup}, but the cluster keeps the data on its volumes. To restore a backup, use another name or namespace.")
    })
}
