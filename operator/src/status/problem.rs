//! Chooses the one problem that `kubectl get chatcluster` shows.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;

/// The conditions that can need attention, the worst first, each with the status that needs none.
const NORMAL: [(&str, &str); 18] = [
    ("Ready", "True"),
    ("TLSReady", "True"),
    ("ReplacementBlocked", "False"),
    ("SpecValid", "True"),
    ("UpgradeBlocked", "False"),
    ("Degraded", "False"),
    ("BucketsShared", "False"),
    ("MediaHealthy", "True"),
    ("ForeignBackups", "False"),
    ("ScalingBlocked", "False"),
    ("Copy", "False"),
    ("BackupHealthy", "True"),
    ("RestoreReady", "True"),
    ("DataLeftBehind", "False"),
    ("QuorumSpread", "True"),
    ("RetentionPaused", "False"),
    ("FieldsIgnored", "False"),
    ("Paused", "False"),
];

/// The reason of the worst condition.
pub(super) fn worst(conditions: &[Condition]) -> Option<String> {
    NORMAL.iter().find_map(|(name, normal)| {
        let abnormal = conditions
            .iter()
            .find(|it| it.type_ == *name && it.status != *normal);
        Some(abnormal?.reason.clone())
    })
}
