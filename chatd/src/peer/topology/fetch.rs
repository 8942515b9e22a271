//! Fetches the topology without a link. A node that was down during changes may know none of the
//! current members, and a removed node gets no link at all.

use std::{collections::BTreeSet, net::SocketAddr, pin::pin, sync::Arc};

use chatd_core::replication::topology::Topology;
use futures_util::{Stream, StreamExt as _, stream};
use hyper::Method;

use crate::peer::membership::Membership;
use crate::peer::membership::cluster_config::ClusterConfig;
use crate::peer::transport::http_client::{QUERY_TIMEOUT, call_peer};

/// The maximum number of names that are resolved, and of addresses that are queried, concurrently.
const MAX_CONCURRENT: usize = 16;

/// The first newer topology that a known member or a node in `cluster.join` has.
pub(super) async fn newer(membership: &Membership) -> Option<Arc<Topology>> {
    let members = membership.members().into_iter();
    let others = members.filter(|(node, _)| *node != membership.node());
    let names = others.map(|(_, member)| member.address).collect();
    let answers = at_each(membership, names, |address| ask(membership, address));
    pin!(answers).next().await
}

/// Calls `ask` for every address of these names and of `cluster.join`, and yields its answers.
pub(super) fn at_each<T, F: Future<Output = Option<T>>>(
    membership: &Membership,
    mut names: BTreeSet<String>,
    ask: impl FnMut(SocketAddr) -> F,
) -> impl Stream<Item = T> {
    names.extend(membership.discovery().join().iter().cloned());
    let resolved = stream::iter(names).map(move |name| async move {
        let addresses = membership.discovery().resolve(&name).await;
        stream::iter(addresses.unwrap_or_default())
    });
    let addresses = resolved.buffer_unordered(MAX_CONCURRENT).flatten();
    let answers = addresses.map(ask).buffer_unordered(MAX_CONCURRENT);
    answers.filter_map(std::future::ready)
}

/// Asks one address for its topology. Any node with a certificate of the cluster's CA is trusted, as for a bootstrap.
async fn ask(membership: &Membership, address: SocketAddr) -> Option<Arc<Topology>> {
    let path = format!("/record/{}", membership.topology().revision);
    let tls = membership.certificates().current();
    let answer = call_peer(&tls, address, Method::GET, &path, Vec::new(), QUERY_TIMEOUT).await;
    let theirs = ClusterConfig::parse(&answer.ok()?.body).ok()?;
    let is_own_cluster = membership.record()?.is_same_cluster(&theirs);
    is_own_cluster.then(|| theirs.topology())
}
