//! Shows the node's diagnosis of its cluster, for `doctor` and for `cluster status`.

use chat_admin::{Cause, Finding, Overview};
use chat_client::admin::Admin;
use serde::Serialize;

use super::{Report, Verdict, backups, clock_jumps};

/// The advice for a node that waits beside a running cluster.
pub(crate) const LEFT_OUT: &str = "Other nodes have formed a cluster without this node: query one of them with --admin. If \
 this node was a member, mount its original volume, or run `chatctl cluster replace` there. `chatctl cluster add` admits a new node";

/// Whether a node that awaits bootstrap sees others that are a cluster already.
pub(crate) fn is_left_out(cluster: &Overview) -> bool {
    cluster.seen.iter().any(|node| node.cluster.is_some())
}

/// A fault or a risk, and its remedy.
#[derive(Serialize)]
pub(crate) struct WithFix {
    pub(crate) found: String,
    pub(crate) advice: String,
}

/// Everything that is wrong with the cluster, its backups or the clock of the node.
pub(crate) async fn with_fixes(admin: &Admin, cluster: &Overview) -> Vec<WithFix> {
    let mut report = Report::default();
    look(admin, cluster, |_| true, &mut report).await;
    let faults = report.checks.into_iter();
    let faults = faults.filter(|check| check.verdict != Verdict::Good);
    let with_fix = faults.map(|check| WithFix {
        found: check.found,
        advice: check.advice,
    });
    with_fix.collect()
}

/// Adds the findings that `is_wanted` accepts. A node of an older version reports none.
pub(super) async fn look(
    admin: &Admin,
    cluster: &Overview,
    is_wanted: impl Fn(&Finding) -> bool,
    report: &mut Report,
) {
    let findings = admin.diagnosis().await.unwrap_or_default().findings;
    for finding in findings.into_iter().filter(is_wanted) {
        // The checks of the nodes and shards decide whether the cluster still serves.
        report.add(
            name(finding.cause),
            Verdict::Odd,
            finding.found,
            &finding.advice,
        );
    }
    clock_jumps::look(&cluster.local, report);
    backups::look(admin, cluster, report).await;
}

const fn name(cause: Cause) -> &'static str {
    match cause {
        Cause::LostQuorum => "lost quorum",
        Cause::NodeDown => "node down",
        Cause::NoLink => "network partition",
        Cause::LookupFailed => "DNS",
        Cause::Fenced => "fenced node",
        Cause::PushFails => "native push",
        Cause::LostData => "lost data",
        Cause::AddressChanged => "peer address",
        Cause::DiskFull => "disk full",
        Cause::CorruptSegment => "corrupt segment",
        Cause::ReplicaDown => "replica down",
        Cause::QuorumInOneZone | Cause::QuorumOnOneHost => "failure domains",
        Cause::SplitWaits | Cause::SplitGaveUp => "split",
        Cause::TooFewShards => "shard count",
        Cause::RetentionExceedsVolume => "retention",
        Cause::Throttled => "load",
        Cause::MemoryShort => "memory",
        _ => "cluster",
    }
}
