//! Reads the state of one cluster from the API server and from its nodes.
//!
//! Every read is uncached, so a pod is never deleted on the word of a stale cache, and the
//! operator holds no Secret longer than one reconciliation.

use std::collections::{BTreeMap, BTreeSet};

use chat_admin::{Overview, Phase};
use futures_util::future::{join_all, join5, try_join_all};
use k8s_openapi::{
    api::core::v1::{Event, Node, Pod},
    jiff::{SignedDuration, Timestamp},
};
use kube::{Api, Client, ResourceExt as _, api::ListParams};

use crate::{
    admission, backup,
    build::{apps, pods},
    cluster::{CONFIG_CHECK, Cluster, claim_name},
    crd::ChatBackup,
    irreversible,
    member::{Member, is_being_created},
    membership::is_emptied,
    nodes::{MembershipChange, Nodes, Refusal, Target},
    object::{self, Kind},
    observed::{Observed, is_bound, is_too_small},
    plan::is_accepted,
    restore, retention, shards,
};

/// A failure of the media bucket counts for this long, as it does for `chatctl doctor`.
const RECENT_MEDIA_ERROR_MS: u64 = 15 * 60 * 1000;
/// A warning about a younger pod is often transient, as when its volume is still attached elsewhere.
const WARNING_DELAY: SignedDuration = SignedDuration::from_secs(30);

/// The cluster also gets its number of shards here, and its spec gets the values that cannot go back.
/// A resource without a status gets its default image from the objects that it adopts.
pub(crate) async fn observe(
    client: &Client,
    nodes: &dyn Nodes,
    cluster: &mut Cluster,
    now: Timestamp,
) -> kube::Result<Observed> {
    let mut observed = Observed {
        now,
        ..Observed::default()
    };
    read_objects(client, cluster, &mut observed).await?;
    // A restore from manifests drops the status. The operator's current default must not replace the
    // image then, because that would upgrade the cluster unasked.
    if cluster.status.default_image.is_none()
        && let Some(image) = observed.running_image(cluster)
    {
        cluster.default_image = image;
    }
    cluster.shards = shards::setting(cluster, &observed);
    cluster.has_earlier_template = has_earlier_template(cluster, &observed);
    observed.overrides = irreversible::keep(cluster, &observed);
    let cluster = &*cluster;
    admission::observe(client, cluster, &mut observed).await?;
    read_hosts(client, cluster, &mut observed.members).await?;
    for member in &mut observed.members {
        if let Some(pod) = &member.pod {
            member.warning = read_warning(client, pod, now).await;
        }
    }
    for pod in &observed.check_pods {
        if let Some(warning) = read_warning(client, pod, now).await {
            observed.check_warnings.insert(pod.name_any(), warning);
        }
    }
    let needs_class = |pod: String| {
        let claim = observed.claim(&claim_name(&pod));
        claim.is_none_or(|claim| !is_bound(claim) || is_too_small(claim, cluster))
    };
    if cluster.pod_names().any(needs_class) {
        let classes = Api::all(client.clone())
            .list(&ListParams::default())
            .await?;
        observed.storage_classes = classes.items;
    }
    ask_nodes(nodes, cluster, &mut observed).await;
    observed.backup_resources = read_backup_resources(client, cluster).await?;
    let backed_up = backup::accepted::cluster(cluster, is_accepted(cluster, &observed));
    if backup::resources::needs_listing(&backed_up, &observed)
        && let Some(target) = target(cluster, &observed, &observed.members[observed.contact])
    {
        observed.listing = Some(nodes.backups(&target).await);
    }
    ask_who_can_stop(nodes, cluster, &mut observed).await;
    if restore::may_miss_backups(cluster)
        && observed.cluster_id(cluster).is_none()
        && (observed.members.iter()).all(|it| it.is_in(Phase::AwaitingBootstrap))
        && let Some(target) = target(cluster, &observed, &observed.members[0])
    {
        observed.earlier_backups = Some(nodes.backups(&target).await);
    }
    if let Some(change) = observed.due_change(cluster, true) {
        observed.refusal = dry_run(nodes, cluster, &observed, &change).await;
    }
    if let Some(split) = shards::due_split(cluster, &observed, true)
        && observed.members.iter().all(Member::is_healthy)
    {
        observed.split_refusal = dry_run(nodes, cluster, &observed, &split).await;
    }
    for member in observed.members.iter_mut().filter(|it| !it.is_healthy()) {
        let recorded = cluster
            .status
            .members
            .iter()
            .find(|it| it.name == member.name);
        let recorded = recorded.and_then(|it| Some(it.unhealthy_since.as_ref()?.0));
        // The status keeps whole seconds.
        member.unhealthy_since = recorded.or(Timestamp::from_second(now.as_second()).ok());
    }
    Ok(observed)
}

/// See [`Cluster::has_earlier_template`]. An upgrade of the operator must restart no pod.
fn has_earlier_template(cluster: &Cluster, observed: &Observed) -> bool {
    let set = observed.get(Kind::StatefulSet, &cluster.name);
    if !cluster.backs_itself_up() || set.is_none_or(pods::turns_off_backups) {
        return false;
    }
    let mut earlier = cluster.clone();
    earlier.has_earlier_template = true;
    irreversible::keep(&mut earlier, observed);
    observed.has_current_template(&earlier)
}

async fn dry_run(
    nodes: &dyn Nodes,
    cluster: &Cluster,
    observed: &Observed,
    change: &MembershipChange,
) -> Option<Refusal> {
    let target = target(cluster, observed, &observed.members[observed.contact])?;
    nodes.change_membership(&target, change).await.ok()?.err()
}

/// The objects that are read by name: the cluster's own, and the Secrets that the spec refers to.
fn named_objects(cluster: &Cluster) -> Vec<(Kind, String)> {
    let mut names = vec![
        (Kind::StatefulSet, cluster.name.clone()),
        (Kind::Service, cluster.name.clone()),
        (Kind::Service, cluster.nodes_service()),
        (Kind::Service, cluster.quic_service()),
        (Kind::Service, cluster.api_service()),
        (Kind::PodDisruptionBudget, cluster.name.clone()),
        (Kind::NetworkPolicy, cluster.name.clone()),
        (Kind::Ingress, cluster.name.clone()),
        (Kind::HTTPRoute, cluster.name.clone()),
        (Kind::Certificate, cluster.issued_tls_secret()),
        (Kind::ConfigMap, cluster.jwks_config_map()),
        (Kind::Secret, cluster.ca_secret()),
        (Kind::Secret, cluster.node_tls_secret()),
        (Kind::Secret, cluster.client_tls_secret()),
        (Kind::Secret, cluster.admin_secret()),
        (Kind::Secret, cluster.signing_key_secret()),
    ];
    // The operator deletes its own when the spec names others.
    names.extend(
        (cluster.spec.tls.secret_name.iter()).map(|_| (Kind::Secret, cluster.issued_tls_secret())),
    );
    let own_vapid_key = cluster
        .spec
        .push
        .iter()
        .filter(|it| it.vapid_key_secret_ref.is_some());
    names.extend(own_vapid_key.map(|_| (Kind::Secret, cluster.vapid_key_secret())));
    let jwks = cluster.spec.auth.jwks.iter();
    let references = jwks.flat_map(|it| it.secret_ref.iter().chain(&it.ca_secret_ref));
    names.extend(references.map(|it| (Kind::Secret, it.name.clone())));
    let files = apps::key_files(cluster).into_iter();
    names.extend(files.map(|it| (Kind::Secret, it.entry.name)));
    names
}

async fn read_objects(
    client: &Client,
    cluster: &Cluster,
    observed: &mut Observed,
) -> kube::Result<()> {
    let namespace = &cluster.namespace;
    let reads = named_objects(cluster)
        .into_iter()
        .map(|(kind, name)| async move {
            match kind.api(client, namespace).get(&name).await {
                Ok(object) => Ok(Some(((kind, name), object))),
                // Without cert-manager its whole API group answers 404, with a body that is no Status.
                Err(kube::Error::Api(status)) if status.code == 404 => Ok(None),
                // A role that was written for an earlier operator lacks this kind.
                Err(kube::Error::Api(status)) if status.code == 403 && kind == Kind::HTTPRoute => {
                    Ok(None)
                }
                Err(error) => Err(error),
            }
        });
    observed.objects = try_join_all(reads).await?.into_iter().flatten().collect();

    let own = ListParams::default().labels(&format!(
        "{}={},{}={}",
        object::MANAGED_BY_LABEL,
        object::OPERATOR,
        object::INSTANCE_LABEL,
        cluster.name
    ));
    for map in Kind::ConfigMap.api(client, namespace).list(&own).await? {
        observed
            .objects
            .insert((Kind::ConfigMap, map.name_any()), map);
    }
    observed.claims = Api::namespaced(client.clone(), namespace)
        .list(&own)
        .await?
        .items;
    let pods: Vec<Pod> = Api::namespaced(client.clone(), namespace)
        .list(&own)
        .await?
        .items;
    let is_check =
        |pod: &Pod| object::label(&pod.metadata, object::COMPONENT_LABEL) == Some(CONFIG_CHECK);
    let (checks, pods): (Vec<_>, Vec<_>) = pods.into_iter().partition(is_check);
    observed.check_pods = checks;
    let member = |name: String| Member {
        pod: pods.iter().find(|pod| pod.name_any() == name).cloned(),
        name,
        ..Member::default()
    };
    let size = observed
        .live_size(cluster)
        .or_else(|| observed.size_by_claims(cluster));
    let size = size.unwrap_or_else(|| cluster.replicas()).max(1);
    let names = (0..size).map(|ordinal| cluster.pod_name(ordinal));
    observed.members = names.map(&member).collect();
    let names = pods.iter().map(Pod::name_any);
    let departing = names.filter(|name| cluster.ordinal(name).is_some_and(|it| it >= size));
    observed.departing = departing.map(member).collect();
    Ok(())
}

/// `None` if the CRD is not installed, or if the operator's role lacks this kind.
async fn read_backup_resources(
    client: &Client,
    cluster: &Cluster,
) -> kube::Result<Option<Vec<ChatBackup>>> {
    let api: Api<ChatBackup> = Api::namespaced(client.clone(), &cluster.namespace);
    match api.list(&ListParams::default()).await {
        Ok(all) => Ok(Some(
            all.into_iter()
                .filter(|it| it.spec.cluster == cluster.name)
                .collect(),
        )),
        Err(kube::Error::Api(status)) if matches!(status.code, 403 | 404) => Ok(None),
        Err(error) => Err(error),
    }
}

/// How a node is reached, if its container runs and the credentials exist.
pub(crate) fn target(cluster: &Cluster, observed: &Observed, member: &Member) -> Option<Target> {
    let token = observed.secret(&cluster.admin_secret())?.remove("token")?;
    Some(Target {
        ip: member.address()?.to_owned(),
        server_name: cluster.nodes_service(),
        authorities: observed
            .secret(&cluster.node_tls_secret())?
            .remove("ca.crt")?,
        token: token.trim().to_owned(),
    })
}

async fn ask_nodes(nodes: &dyn Nodes, cluster: &Cluster, observed: &mut Observed) {
    let reach = |member| target(cluster, observed, member);
    let targets: Vec<_> = observed.members.iter().map(reach).collect();
    let mut reachable: Vec<(&mut Member, Target)> = observed
        .members
        .iter_mut()
        .zip(targets)
        .filter_map(|(member, target)| Some((member, target?)))
        .collect();

    let answers = join_all(reachable.iter().map(|(_, target)| nodes.status(target))).await;
    for ((member, _), answer) in reachable.iter_mut().zip(answers) {
        member.admin_error = answer.as_ref().err().cloned();
        member.status = answer.ok();
    }

    reachable.retain(|(member, _)| member.is_in(Phase::Running));
    // A node on the small side of a partition would report every shard as unavailable.
    reachable.sort_by_key(|(member, _)| (!member.is_healthy(), !member.accepts_clients()));
    if let Some((member, target)) = reachable.first() {
        let ordinal = cluster.ordinal(&member.name);
        let ordinal = ordinal.expect("members are named after the pods");
        let retention = retention::observe(nodes, cluster, ordinal, target);
        let (overview, placement, split, backups, retention) = join5(
            nodes.overview(target),
            nodes.placement(target),
            nodes.split_status(target),
            nodes.backup_report(target),
            retention,
        )
        .await;
        observed.split = split.ok();
        (observed.overview, observed.retention) = (overview.ok(), retention);
        (observed.contact, observed.placement) = (ordinal, placement.ok());
        observed.backups = backups.ok();
    }
    for (member, _) in &mut reachable {
        note_full_disk(member, observed.overview.as_ref());
    }

    if observed
        .placement
        .iter()
        .flat_map(|it| &it.nodes)
        .any(is_emptied)
    {
        let answers = join_all(reachable.iter().map(|(_, target)| nodes.placement(target))).await;
        for ((member, _), answer) in reachable.iter_mut().zip(answers) {
            let nodes = answer.into_iter().flat_map(|it| it.nodes);
            member.emptied_nodes = nodes.filter(is_emptied).map(|it| it.node).collect();
        }
    }

    let answers = join_all(reachable.iter().map(|(_, target)| nodes.refusals(target))).await;
    for ((member, _), answer) in reachable.iter_mut().zip(answers) {
        let answer = answer.unwrap_or_default();
        let mut reports = answer.refusals.into_iter();
        let recent =
            reports.find(|it| it.cause == "media_store" && it.last_ago_ms < RECENT_MEDIA_ERROR_MS);
        (member.media_error, member.certificates) =
            (recent.map(|it| it.detail), answer.certificates);
    }
}

/// This question follows the others, so that its answer is the freshest when a pod is deleted.
async fn ask_who_can_stop(nodes: &dyn Nodes, cluster: &Cluster, observed: &mut Observed) {
    let may_stop_a_pod = observed.members.iter().any(|it| {
        it.is_host_cordoned
            || observed.is_outdated(cluster, it)
            || observed.is_claim_deleted(&it.name)
    });
    if !may_stop_a_pod {
        return;
    }
    let questions = observed.members.iter().map(|member| {
        let target = target(cluster, observed, member).filter(|_| member.is_in(Phase::Running));
        async move { nodes.can_stop(&target?).await.ok() }
    });
    let answers = join_all(questions).await;
    for (member, answer) in observed.members.iter_mut().zip(answers) {
        member.can_stop = answer;
    }
}

/// A node with a full disk reports itself ready, because it still serves reads. It counts towards
/// no quorum though, and only the overview shows that.
fn note_full_disk(member: &mut Member, overview: Option<&Overview>) {
    if let Some(status) = &mut member.status
        && let Some(seen) = overview.and_then(|it| it.member(&status.node))
        && let Some(problem) = seen
            .problems
            .iter()
            .flatten()
            .find(|it| it.contains("disk is full"))
    {
        status.ready = false;
        status.problems.insert(0, problem.clone());
    }
}

/// Reads the Kubernetes nodes of the pods. One that has been deleted has no zone.
async fn read_hosts(
    client: &Client,
    cluster: &Cluster,
    members: &mut [Member],
) -> kube::Result<()> {
    let nodes: Api<Node> = Api::all(client.clone());
    let hosts: BTreeSet<_> = members.iter().filter_map(Member::host).collect();
    let found = try_join_all(hosts.into_iter().map(|it| nodes.get_opt(it))).await?;
    let found: BTreeMap<_, _> = found
        .into_iter()
        .flatten()
        .map(|it| (it.name_any(), it))
        .collect();
    for member in members {
        let node = member.host().and_then(|host| found.get(host));
        member.is_host_cordoned = node.and_then(|it| it.spec.as_ref()?.unschedulable) == Some(true);
        let zone = node.and_then(|it| object::label(&it.metadata, &cluster.spec.topology.zone_key));
        member.zone = zone.filter(|zone| !zone.is_empty()).map(str::to_owned);
    }
    Ok(())
}

/// The newest event of a pod whose containers have not started, if it is a warning. The status of a
/// pod does not say which volume cannot be mounted. A role without events costs only this detail.
async fn read_warning(client: &Client, pod: &Pod, now: Timestamp) -> Option<String> {
    if !is_being_created(pod) || now < pod.creation_timestamp()?.0 + WARNING_DELAY {
        return None;
    }
    let events: Api<Event> = Api::namespaced(client.clone(), &pod.namespace()?);
    let of_pod = ListParams::default().fields(&format!("involvedObject.uid={}", pod.uid()?));
    let events = events.list(&of_pod).await.ok()?.into_iter();
    let newest = events.max_by_key(|it| it.last_timestamp.as_ref().map(|at| at.0))?;
    (newest.message).filter(|_| newest.type_.as_deref() == Some("Warning"))
}
