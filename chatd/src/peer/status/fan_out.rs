//! Collects the status of all other members for the admin API. Each query has its own connection, so
//! that a node can answer while its link is congested.

use std::{collections::BTreeMap, io, time::Duration};

use chat_proto::ids::NodeId;
use chatd_core::base::level::Feature;
use futures_util::future::join_all;
use hyper::{Method, StatusCode};
use serde::de::DeserializeOwned;
use tokio::time::timeout;

use crate::base::grace;
use crate::peer::membership::Membership;
use crate::peer::membership::cluster_config::Member;
use crate::peer::transport::http_client::{QUERY_TIMEOUT, call_peer};
use crate::shards::{Shards, Summary};

/// The timeout for one node. A node that hangs must not keep an operator from seeing the others.
pub(super) const WITHIN: Duration = Duration::from_secs(1);

const NO_LINK: &str = "there is no link to it";

/// Each peer's status or the reason why it is missing, by node ID in hexadecimal.
pub(crate) type PeerStatuses = BTreeMap<String, Result<Summary, String>>;

/// Queries all other nodes concurrently. A node without a link counts as unreachable, whatever it
/// reports.
pub(crate) async fn peer_statuses(membership: &Membership, shards: &Shards) -> PeerStatuses {
    let linked = &shards.peers().linked();
    let members = membership.members();
    let others = members
        .iter()
        .filter(|(node, _)| *node != membership.node());
    let asked = others.map(|(node, member)| async move {
        let reported = if linked.contains(node) {
            let within = grace::extend(WITHIN);
            let reported = timeout(within, get(membership, member, "/summary")).await;
            reported.unwrap_or_else(|_| Err(format!("it does not answer within {within:?}")))
        } else {
            Err(why_unlinked(membership, member).await)
        };
        (member.node.clone(), reported)
    });
    join_all(asked).await.into_iter().collect()
}

/// This node's answer to a peer's status query.
pub(in crate::peer) async fn summary(
    membership: &Membership,
    shards: &Shards,
) -> Result<Summary, String> {
    let own = shards.clone();
    let asked = tokio::task::spawn_blocking(move || own.status());
    let status = asked.await.map_err(|error| error.to_string())?;
    let summary = shards.summary(&status.with_new_children(membership.first_new_child()));
    Ok(with_links(summary, membership, shards))
}

/// Adds this node's host, address change and limits, and the current and former members to which it has no link, to
/// its summary.
pub(crate) fn with_links(
    mut summary: Summary,
    membership: &Membership,
    shards: &Shards,
) -> Summary {
    summary.host = membership.node_info().host;
    summary.address_change = membership.address_change();
    if shards.peers().level().has(Feature::Doubling) {
        summary.split_limits = membership.split_limits.get().cloned();
    }
    if let Some(limits) = &mut summary.split_limits
        && !shards.peers().level().has(Feature::SplitChecks)
    {
        limits.memory_bytes.clear();
    }
    let linked = shards.peers().linked();
    let members = membership.members().into_iter();
    for (_, member) in members.filter(|(node, _)| !linked.contains(node)) {
        let trouble = membership.discovery().trouble(&member.address);
        summary.unlinked.insert(member.node.clone(), trouble);
    }
    // A reader with an older topology would otherwise count these as linked members.
    for removed in &membership.topology().removed {
        summary.unlinked.insert(format!("{removed:016x}"), None);
    }
    summary
}

/// Why there is no link to a member. If the outbound connection works, the member is asked about the
/// other.
pub(super) async fn why_unlinked(membership: &Membership, member: &Member) -> String {
    if let Some(trouble) = membership.discovery().trouble(&member.address) {
        return trouble;
    }
    let reported = timeout(
        grace::extend(WITHIN),
        get::<Summary>(membership, member, "/summary"),
    )
    .await;
    let reported = reported.ok().and_then(Result::ok);
    let why =
        reported.and_then(|mut reported| reported.unlinked.remove(&membership.node_info().node)?);
    why.map_or_else(
        || NO_LINK.into(),
        |why| format!("it is running, and reports: {why}"),
    )
}

/// Adds each missing link between two responding nodes to their problems. Returns true if there is
/// one.
pub(crate) fn note_partitions(
    peer_statuses: &mut PeerStatuses,
    members: &[(NodeId, Member)],
) -> bool {
    let answers = |member: &&Member| peer_statuses.get(&member.node).is_some_and(Result::is_ok);
    let there: Vec<_> = members.iter().map(|(_, it)| it).filter(answers).collect();
    let mut is_cut = false;
    for summary in peer_statuses.values_mut().flatten() {
        for Member { node, address, .. } in &there {
            if let Some(why) = summary.unlinked.get(node) {
                let why = why.as_deref().unwrap_or("that node does not connect");
                summary
                    .problems
                    .push(format!("it has no link to {address}: {why}"));
                is_cut = true;
            }
        }
    }
    is_cut
}

/// Asks a member, at each address of its name until it answers.
pub(in crate::peer) async fn get<T: DeserializeOwned>(
    membership: &Membership,
    member: &Member,
    path: &str,
) -> Result<T, String> {
    request(membership, member, Method::GET, path, &[]).await
}

/// Sends one request with a JSON body to a member, and decodes its answer.
pub(in crate::peer) async fn request<T: DeserializeOwned>(
    membership: &Membership,
    member: &Member,
    method: Method,
    path: &str,
    body: &[u8],
) -> Result<T, String> {
    let text = |error: io::Error| error.to_string();
    let places = membership.discovery().locate(member).await;
    let mut trouble = "its name has no address".to_owned();
    for place in places.map_err(text)? {
        let tls = membership.certificates().current();
        let asked = call_peer(
            &tls,
            place,
            method.clone(),
            path,
            body.to_vec(),
            QUERY_TIMEOUT,
        )
        .await;
        trouble = match asked {
            Ok(told) if !member.has_shown(&told.by) => "another node answers there".into(),
            Ok(told) if told.status == StatusCode::OK => {
                return serde_json::from_slice(&told.body).map_err(|error| error.to_string());
            }
            Ok(told) if told.status == StatusCode::NOT_FOUND => {
                "its version of chatd does not support this request".into()
            }
            Ok(told) => String::from_utf8_lossy(&told.body).trim().to_owned(),
            Err(error) => error.to_string(),
        };
    }
    Err(trouble)
}
