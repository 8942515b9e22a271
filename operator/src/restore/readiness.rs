//! Compares `spec.bootstrap` with `spec.backup` and with what its destination holds, because no node tries it before a disaster.

use super::{OWNER, recorded_role};
use crate::{
    backup::{destination_in_use, destination_verdict},
    cluster::Cluster,
    crd::{Backup, Bootstrap, Bucket, LATEST, RestoreMode},
    finding::{Finding, Verdict},
    observed::Observed,
};

/// The condition `RestoreReady`, which exists for an owner that has both fields.
pub(crate) fn verdict(cluster: &Cluster, observed: &Observed) -> Option<Verdict> {
    let bootstrap = observed.overrides.bootstrap.as_ref()?;
    let backup = cluster.spec.backup.as_ref()?;
    if recorded_role(observed)? != OWNER {
        return None;
    }
    let problem = mismatch(bootstrap, backup).or_else(|| obstacle(cluster, observed, bootstrap));
    let Some(problem) = problem else {
        let stored = destination_verdict(cluster, observed);
        if stored.0 == Some(true) && has_other_access(&bootstrap.source, &backup.destination) {
            let message = "No node has tried the credentials or the CA of spec.bootstrap.source. Remove them to use those of spec.backup.destination.";
            return Some((None, Finding::new("NotChecked", message)));
        }
        return Some(stored);
    };
    let message = format!(
        "After a disaster, this spec may not bring the cluster back from its newest backup: {problem}."
    );
    Some((Some(false), Finding::new("BootstrapMismatch", message)))
}

/// Reports that an optional restore from another location has started an empty cluster beside the real backups.
pub(crate) fn missed(cluster: &Cluster, observed: &Observed) -> Option<Finding> {
    let bootstrap = observed.overrides.bootstrap.as_ref()?;
    let backup = cluster.spec.backup.as_ref()?;
    destination_in_use(observed).filter(|_| reads_elsewhere(bootstrap, backup))
}

/// Whether a new cluster could start empty although `spec.backup.destination` holds backups.
pub(crate) fn may_miss_backups(cluster: &Cluster) -> bool {
    let mut sources = cluster.spec.bootstrap.iter();
    (cluster.spec.backup.as_ref())
        .is_some_and(|backup| sources.all(|it| it.optional && reads_elsewhere(it, backup)))
}

fn reads_elsewhere(bootstrap: &Bootstrap, backup: &Backup) -> bool {
    let (source, destination) = (&bootstrap.source, &backup.destination);
    source.url.trim_end_matches('/') != destination.url.trim_end_matches('/')
        || source.storage_account != destination.storage_account
        || (source.endpoint.is_some() && source.endpoint != destination.endpoint)
}

fn has_other_access(source: &Bucket, destination: &Bucket) -> bool {
    fn differs<T: PartialEq>(own: Option<&T>, default: Option<&T>) -> bool {
        own.is_some() && own != default
    }
    differs(
        source.credentials_secret_ref.as_ref(),
        destination.credentials_secret_ref.as_ref(),
    ) || differs(
        source.key_secret_ref.as_ref(),
        destination.key_secret_ref.as_ref(),
    ) || differs(
        source.ca_secret_ref.as_ref(),
        destination.ca_secret_ref.as_ref(),
    )
}

fn mismatch(bootstrap: &Bootstrap, backup: &Backup) -> Option<&'static str> {
    let keys = bootstrap
        .encryption_keys_secret_ref
        .as_ref()
        .zip(backup.encryption_keys_secret_ref.as_ref());
    if reads_elsewhere(bootstrap, backup) {
        Some("spec.bootstrap.source is not the location of spec.backup.destination")
    } else if bootstrap.backup != LATEST {
        Some("spec.bootstrap.backup is an ID or a time instead of latest")
    } else if bootstrap.mode == RestoreMode::Copy {
        Some("spec.bootstrap.mode is Copy")
    } else if keys.is_some_and(|(read, written)| read != written) {
        Some("spec.bootstrap.encryptionKeysSecretRef differs from that of spec.backup")
    } else {
        None
    }
}

fn obstacle(cluster: &Cluster, observed: &Observed, bootstrap: &Bootstrap) -> Option<&'static str> {
    let mut declared = cluster.clone();
    declared.spec.bootstrap = Some(bootstrap.clone());
    let needs_roles = bootstrap.optional
        || bootstrap.mode != RestoreMode::Auto
        || bootstrap.accept_loss.is_some();
    if needs_roles && cluster.predates_roles() {
        Some("optional, mode and acceptLoss in spec.bootstrap need chatd 0.1.6")
    } else if crate::validate::missing_secret(&declared, observed).is_some() {
        Some("a Secret or an entry that the spec names is missing")
    } else if observed
        .backups
        .iter()
        .any(|it| !it.other_clusters.is_empty())
    {
        Some("latest is ambiguous, because other clusters have backups in the same location")
    } else {
        None
    }
}
