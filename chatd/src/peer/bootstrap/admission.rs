//! Finds the waiting node that an operator wants to add, and gathers the facts from which
//! `chat_node::topology::admission` decides. Once the change is committed, the members dial the new
//! node and offer it the cluster configuration.

use std::collections::BTreeMap;

use chat_admin::AddNodeRequest;
use chat_node::{
    bootstrap::{MAX_ZONE_BYTES, is_called},
    topology::admission::{Applicant, Observed, decide},
};
use chat_proto::ids::NodeId;
use chatd_core::base::level::Level;
use chatd_core::replication::topology::change::{Refusal, TopologyChange};
use hyper::StatusCode;

use crate::peer::finalization::named;
use crate::peer::membership::cluster_config::ClusterConfig;
use crate::peer::membership::discovery::NodeInfo;
use crate::peer::membership::{Membership, Refused, refused};
use crate::peer::status::fan_out::PeerStatuses;
use crate::peer::topology::handle::ChangeError;
use crate::shards::Summary;

/// The longest address that is looked up: a DNS name and a port.
const MAX_ADDRESS_BYTES: usize = 253 + 6;

/// The change that admits the node of a request. `statuses` includes this node's own.
pub(crate) async fn plan_admission(
    membership: &Membership,
    level: Level,
    request: &AddNodeRequest,
    statuses: &PeerStatuses,
) -> Result<TopologyChange, ChangeError> {
    let zone = request.zone.as_ref();
    if zone.is_some_and(|zone| zone.is_empty() || zone.len() > MAX_ZONE_BYTES) {
        let text =
            format!("`zone` must have 1 to {MAX_ZONE_BYTES} bytes: omit it to use peer.zone");
        return Err(Refusal::Invalid(text).into());
    }
    if let Some(cause) = membership.unshared_media.get() {
        let text = format!("the only member cannot share its files: {cause}. Then restart it");
        return Err(refused(StatusCode::CONFLICT, text).into());
    }
    let record = membership.joined().await;
    let node_info = locate(membership, request.address.trim()).await?;
    let id = parse_id(&node_info.node);
    let id = id.ok_or_else(|| Refusal::Invalid("the node reports an invalid ID".into()))?;
    check_cluster(&record, &node_info)?;
    membership.verify_address(&node_info).await?;
    let replaces = request.replaces.as_deref();
    let replaces = replaces.map(|name| replaced(&record, name.trim(), id));
    let replaces = replaces.transpose()?.flatten();
    let old = replaces.and_then(|old| record.member(old));
    let mut member = node_info.member();
    let inherited = old.as_ref().and_then(|old| old.zone.clone());
    member.zone = zone.cloned().or(member.zone).or(inherited);
    let answers = statuses.iter().filter_map(|(node, summary)| {
        Some((parse_id(node)?.0, observed(&record, summary.as_ref().ok()?)))
    });
    let mut answering: BTreeMap<_, _> = answers.collect();
    // A fenced or starting member has no links, but it still answers.
    if let Some((old_id, old)) = replaces.zip(old) {
        let there = membership.discovery().at(&old.address).await;
        if let Some((_, it)) = there.into_iter().find(|(_, it)| it.node == old.node) {
            answering.entry(old_id.0).or_default().version = it.version;
        }
    }
    let applicant = Applicant {
        node: member.registered(id),
        supported_level: Level(node_info.supported_level),
        replaces: replaces.map(|old| old.0),
    };
    Ok(decide(&record.topology(), level, applicant, &answering)?)
}

fn parse_id(text: &str) -> Option<NodeId> {
    u64::from_str_radix(text, 16).ok().map(NodeId)
}

/// The one node that answers at an address. Without a port, the port of this node is assumed.
async fn locate(membership: &Membership, address: &str) -> Result<NodeInfo, Refused> {
    if address.is_empty() || address.len() > MAX_ADDRESS_BYTES {
        let text = "`address` must be the peer address of a waiting node, as host or host:port";
        return Err(refused(StatusCode::BAD_REQUEST, text.into()));
    }
    let has_port = |(_, port): (&str, &str)| port.parse::<u16>().is_ok();
    let address = match membership.own.address.rsplit_once(':') {
        Some((_, port)) if !address.rsplit_once(':').is_some_and(has_port) => {
            format!("{address}:{port}")
        }
        _ => address.to_owned(),
    };
    let discovery = membership.discovery();
    let mut there = discovery.at(&address).await;
    there.sort_by(|(_, one), (_, other)| one.node.cmp(&other.node));
    there.dedup_by(|(_, one), (_, other)| one.node == other.node);
    if there.len() > 1 {
        let text = format!("several nodes answer at {address}: give the peer.advertise of one");
        return Err(refused(StatusCode::BAD_REQUEST, text));
    }
    if let Some((_, node_info)) = there.pop() {
        return Ok(node_info);
    }
    let places = discovery.resolve(&address).await.unwrap_or_default();
    let mut names = places
        .iter()
        .map(ToString::to_string)
        .chain([address.clone()]);
    let why = names.find_map(|name| discovery.trouble(&name));
    let text = format!(
        "no node answers at {address} ({}): check the address, or start a new node there with cluster.join and \
         a certificate of the cluster's peer.ca",
        why.as_deref().unwrap_or("the name has no address")
    );
    Err(refused(StatusCode::BAD_GATEWAY, text))
}

fn check_cluster(record: &ClusterConfig, node_info: &NodeInfo) -> Result<(), Refusal> {
    let address = &node_info.address;
    match &node_info.cluster {
        Some(cluster) if *cluster == record.number() => Ok(()),
        Some(cluster) => Err(Refusal::Conflict(format!(
            "the node at {address} belongs to cluster {cluster}: check the address, because only a \
             new node can join. To move this one, decommission it there first"
        ))),
        None if node_info.wishes.name != record.name => Err(Refusal::Conflict(format!(
            "the node at {address} has the cluster.name {:?}, and this cluster is called {:?}: start \
             it with that name",
            node_info.wishes.name, record.name
        ))),
        None => Ok(()),
    }
}

/// The member that `replaces` names. It is `None` for a repeated request, in which the old member's
/// name or address has passed to the applicant.
fn replaced(
    record: &ClusterConfig,
    name: &str,
    applicant: NodeId,
) -> Result<Option<NodeId>, Refusal> {
    let is_known = |id: &NodeId| record.is_removed(*id) || record.member(*id).is_some();
    if let Some(id) = parse_id(name).filter(is_known) {
        return Ok(Some(id));
    }
    let admitted = record.member(applicant);
    if admitted.is_some_and(|it| is_called(name, &it.node, it.name.as_deref(), &it.address)) {
        return Ok(None);
    }
    let found = named(record, name).map_err(|refused| Refusal::UnknownNode(refused.text))?;
    Ok(Some(found))
}

fn observed(record: &ClusterConfig, summary: &Summary) -> Observed {
    let members = record.members().into_iter();
    let linked = members.filter(|(_, it)| !summary.unlinked.contains_key(&it.node));
    let shards = summary.replicas.keys().filter(|_| !summary.cannot_write);
    Observed {
        version: summary.version.clone(),
        shards: shards.copied().collect(),
        linked: linked.map(|(node, _)| node.0).collect(),
    }
}
