//! Reports the data outside the nodes that erasures cannot reach, and tells the nodes of the claims among it. It does no I/O.

use chat_admin::RemovedDisks;
use kube::ResourceExt as _;

use crate::{
    cluster::Cluster,
    finding::{Finding, Verdict},
    observed::Observed,
};

/// The claims of removed nodes, and of those that are leaving. Their logs keep messages after their shards have moved.
fn claims(cluster: &Cluster, observed: &Observed) -> Vec<String> {
    let is_left = |name: &String| {
        let pod = cluster.claim_ordinal(name).map(|it| cluster.pod_name(it));
        pod.is_some_and(|pod| {
            observed.holds_removed_node(&pod) || observed.node_at(&pod).is_some_and(|it| it.leaving)
        })
    };
    let names = observed.claims.iter().map(|it| it.name_any());
    names.filter(is_left).collect()
}

/// The list that the nodes should have, if they have another.
pub(crate) fn due(cluster: &Cluster, observed: &Observed) -> Option<RemovedDisks> {
    observed.placement.as_ref()?;
    let known = observed.backups.as_ref()?.removed_disks.as_ref()?;
    let mut wanted = RemovedDisks::default();
    wanted.disks = claims(cluster, observed);
    (wanted.disks != *known).then_some(wanted)
}

/// The condition `DataLeftBehind`, or `None` while that is unknown or a scale-in runs.
pub(crate) fn verdict(
    cluster: &Cluster,
    observed: &Observed,
    is_scaling_in: bool,
) -> Option<Verdict> {
    let report = observed.backups.as_ref()?;
    let claims = claims(cluster, observed);
    // The claim of a node that is still leaving must not be deleted.
    let is_leaving = observed
        .placement
        .as_ref()?
        .nodes
        .iter()
        .any(|it| it.leaving);
    if is_leaving || is_scaling_in || (claims.is_empty() && due(cluster, observed).is_some()) {
        return None;
    }
    let mut places = report.data_left_behind.clone();
    if !claims.is_empty() {
        let remedy = format!(
            "Messages of removed nodes remain in {}. Delete each such claim, or set spec.storage.reclaim.onScaleIn to Delete.",
            claims.join(", ")
        );
        // The nodes' own sentence lacks this remedy.
        places.retain(|it| !it.contains(&claims[0]));
        places.insert(0, remedy);
    }
    let finding = if places.is_empty() {
        Finding::new(
            "NothingLeft",
            "The cluster knows of no data that its erasures cannot reach.",
        )
    } else {
        Finding::new("ErasuresWait", places.join(" "))
    };
    Some((Some(!places.is_empty()), finding))
}
