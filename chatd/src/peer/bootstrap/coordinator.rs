//! Carries out the bootstrap of a cluster, which `chat_node::bootstrap` decides.
//!
//! An operator sends the list of waiting nodes to any of them, and the one with the lowest ID
//! coordinates. It obtains a reservation from each node (`reservation`) and writes the initial cluster
//! configuration to its disk, which commits the bootstrap.

use std::{collections::BTreeMap, net::SocketAddr, sync::Arc};

use chat_admin::BootstrapRequest;
use chat_node::bootstrap::{
    Candidate, decide, is_called,
    reservation::{Progress, Step},
};
use chatd_core::base::level::Level;
use chatd_core::replication::placement::desired::plan;
use futures_util::future::{join_all, try_join_all};
use hyper::{Method, StatusCode};
use serde::{Deserialize, Serialize};

use crate::object_storage::backup::download::Download;
use crate::object_storage::backup_format::manifest::Manifest;
use crate::peer::membership::cluster_config::{ClusterConfig, Member};
use crate::peer::membership::discovery::{BootstrapParameters, NodeInfo};
use crate::peer::membership::reservation::Reservation;
use crate::peer::membership::{Membership, Refused, refused};
use crate::peer::transport::http_client::{BOOTSTRAP_TIMEOUT, RESERVATION_TIMEOUT};

/// A bootstrap request on its way to the coordinator, with nodes named by ID.
#[derive(Debug, Deserialize, Serialize)]
#[serde(untagged)]
pub(in crate::peer) enum Forwarded {
    /// The only form that a node without zone overrides understands.
    Nodes(Vec<String>),
    /// A node without zone overrides refuses this form, so the zones are never silently dropped.
    WithZones(BootstrapRequest),
}

impl Forwarded {
    fn new(chosen: &[NodeInfo], zones: BTreeMap<String, String>) -> Self {
        let nodes = chosen
            .iter()
            .map(|node_info| node_info.node.clone())
            .collect();
        if zones.is_empty() {
            return Self::Nodes(nodes);
        }
        Self::WithZones(BootstrapRequest { nodes, zones })
    }
}

impl From<Forwarded> for BootstrapRequest {
    fn from(forwarded: Forwarded) -> Self {
        match forwarded {
            Forwarded::Nodes(nodes) => Self {
                nodes,
                zones: BTreeMap::new(),
            },
            Forwarded::WithZones(request) => request,
        }
    }
}

impl Membership {
    /// Bootstraps a cluster from nodes that are named by ID, name or address. The call is idempotent
    /// for the same nodes, and the bootstrap continues if the caller is cancelled.
    pub async fn bootstrap(
        self: &Arc<Self>,
        request: BootstrapRequest,
    ) -> Result<Arc<ClusterConfig>, Refused> {
        let membership = Arc::clone(self);
        let bootstrap = tokio::spawn(async move { membership.bootstrap_now(&request).await });
        bootstrap.await.unwrap_or_else(|error| {
            Err(refused(
                StatusCode::INTERNAL_SERVER_ERROR,
                error.to_string(),
            ))
        })
    }

    async fn bootstrap_now(
        &self,
        request: &BootstrapRequest,
    ) -> Result<Arc<ClusterConfig>, Refused> {
        let named = &request.nodes;
        if let Some(record) = self.record() {
            let record = same(&self.own.name, record, named)?;
            let members = record.members();
            try_join_all(members.iter().map(|(_, it)| self.is_not_replaced(it))).await?;
            return Ok(record);
        }
        let places = self.discovery().seen().await;
        let others = places
            .values()
            .map(|(_, node_info)| node_info)
            .filter(|node_info| node_info.node != self.own.node);
        let seen: Vec<_> = others.cloned().chain([self.node_info()]).collect();
        let candidates: Vec<_> = seen.iter().map(candidate).collect();
        let decision = decide(&candidates, &candidate(&self.own), named, &request.zones)
            .map_err(|text| refused(StatusCode::BAD_REQUEST, text))?;
        let in_zone = |index: &usize| NodeInfo {
            zone: (decision.zones.get(index).cloned()).or_else(|| seen[*index].zone.clone()),
            ..seen[*index].clone()
        };
        let chosen: Vec<_> = decision.members.iter().map(in_zone).collect();
        let zones = decision.zones.iter();
        let zones = zones.map(|(index, zone)| (seen[*index].node.clone(), zone.clone()));
        let zones: BTreeMap<_, _> = zones.collect();
        let first = &seen[decision.coordinator];
        if let Some((place, _)) = places
            .get(&first.node)
            .filter(|_| first.node != self.own.node)
        {
            let has_zones = !zones.is_empty();
            let body = serde_json::to_vec(&Forwarded::new(&chosen, zones)).expect("texts");
            let request = self.tell(*place, Method::POST, "/founding", body, BOOTSTRAP_TIMEOUT);
            let answered = match request.await {
                Err(error) if has_zones && error.status == StatusCode::UNPROCESSABLE_ENTITY => {
                    let text = format!(
                        "the node at {} coordinates this bootstrap and is too old for `zones`: \
                         upgrade it, or set peer.zone on each node instead",
                        first.address
                    );
                    return Err(refused(StatusCode::BAD_REQUEST, text));
                }
                answered => answered?,
            };
            let record = ClusterConfig::parse(&answered).map_err(|error| {
                let text = format!(
                    "{} returned an invalid cluster configuration: {error}",
                    first.name
                );
                refused(StatusCode::BAD_GATEWAY, text)
            })?;
            return Ok(Arc::new(record));
        }
        let record = self.carry_out(&chosen).await?;
        same(&self.own.name, record, named)
    }

    /// Fails if another node answers at a member's address. A repeated bootstrap must not report
    /// success after that member has lost its data directory.
    async fn is_not_replaced(&self, member: &Member) -> Result<(), Refused> {
        let there = self.discovery().at(&member.address).await;
        if there.is_empty()
            || there
                .iter()
                .any(|(_, node_info)| node_info.node == member.node)
        {
            return Ok(());
        }
        let text = format!(
            "the cluster is already bootstrapped, with node {} at {}. A different node answers there \
             now and cannot join by a bootstrap: put back the original data directory, or run \
             `chatctl cluster replace`",
            member.node, member.address
        );
        Err(refused(StatusCode::CONFLICT, text))
    }

    /// Coordinates a bootstrap. Returns this node's configuration, which may be that of a concurrent
    /// call.
    async fn carry_out(&self, chosen: &[NodeInfo]) -> Result<Arc<ClusterConfig>, Refused> {
        let places = try_join_all(
            chosen
                .iter()
                .map(|node_info| self.verify_address(node_info)),
        )
        .await?;
        let backup = self.choose_backup(chosen).await?;
        let record = self.new_record(chosen, backup);
        let _attempt = self.reservations.attempt(record.number()).await;
        if let Some(record) = self.record() {
            return Ok(record);
        }
        let reservation = Reservation::new(
            record.number(),
            self.own.node.clone(),
            self.own.address.clone(),
        );
        let reservation = serde_json::to_vec(&reservation).expect("names and numbers");
        let mut progress = Progress::new(places.len());
        while let Step::Reserve(member) = progress.step() {
            let (place, body) = (places[member], reservation.clone());
            self.tell(place, Method::PUT, "/promise", body, RESERVATION_TIMEOUT)
                .await?;
            progress.granted(member);
        }
        self.take(record)?;
        let record = self.record().expect("it was taken");
        if record.restores.is_some() {
            // This node dials the others only after its download, and they should not wait for that.
            // One that misses this offer gets the next.
            join_all(places.iter().map(|place| self.offer(*place, &record))).await;
        }
        Ok(record)
    }

    /// Reserves this node for a coordinator's bootstrap.
    pub(in crate::peer) async fn reserve(&self, to: &Reservation) -> Result<(), Refused> {
        let given = match self.node_info().cluster {
            Some(cluster) => Err(format!("it already belongs to cluster {cluster}")),
            None => {
                self.reservations
                    .give(&self.folder, self.discovery(), to)
                    .await
            }
        };
        given.map_err(|why| {
            let text = format!(
                "{} cannot take part in this bootstrap: {why}",
                self.own.name
            );
            refused(StatusCode::CONFLICT, text)
        })
    }

    /// Checks that a node answers at its advertised address, which the configuration stores
    /// permanently.
    pub(super) async fn verify_address(&self, node_info: &NodeInfo) -> Result<SocketAddr, Refused> {
        let there = self.discovery().at(&node_info.address).await;
        let found = there.iter().find(|(_, other)| other.node == node_info.node);
        found.map(|(place, _)| *place).ok_or_else(|| {
            let lost = format!(
                "{} advertises the address {}, but does not answer there: correct its peer.advertise",
                node_info.name, node_info.address
            );
            refused(StatusCode::BAD_REQUEST, lost)
        })
    }

    /// The backup that the nodes are to restore. All must name the same one, and it must be complete.
    async fn choose_backup(&self, chosen: &[NodeInfo]) -> Result<Option<Manifest>, Refused> {
        if let Some(other) = chosen.iter().find(|it| it.restores != self.own.restores) {
            let [theirs, own] =
                [other, &self.own].map(|it| it.restores.as_deref().unwrap_or("nothing"));
            let text = format!(
                "{} would restore {theirs}, and {} would restore {own}: start all nodes with the \
                 same restore.url and restore.backup",
                other.name, self.own.name
            );
            return Err(refused(StatusCode::BAD_REQUEST, text));
        }
        let Some(source) = &self.source else {
            return Ok(None);
        };
        let chosen = Download::choose(source).await.map_err(|error| {
            let text = format!("the backup cannot be restored: {error:#}");
            refused(StatusCode::BAD_REQUEST, text)
        })?;
        Ok(chosen.map(|it| it.manifest))
    }

    fn new_record(&self, chosen: &[NodeInfo], backup: Option<Manifest>) -> ClusterConfig {
        let BootstrapParameters {
            name,
            shards,
            copies,
        } = self.own.wishes.clone();
        let shards = backup.as_ref().map_or(shards, Manifest::shard_count);
        let zones: Vec<_> = chosen
            .iter()
            .map(|node_info| node_info.zone.as_deref().unwrap_or_default())
            .collect();
        let placement = plan(&zones, usize::from(shards) + 1, copies.into());
        let nodes = chosen.iter().map(NodeInfo::member).collect();
        let mut record = ClusterConfig::new(name, shards, nodes, placement);
        record.doublings = backup.as_ref().and_then(|it| it.doublings.try_into().ok());
        record.restores = backup.map(|manifest| manifest.id);
        // A cluster that includes a node of an older release is finalized after its upgrade.
        let levels = chosen.iter().map(|it| Level(it.supported_level));
        record.at_level(levels.fold(Level::SUPPORTED, Level::min))
    }
}

fn candidate(node_info: &NodeInfo) -> Candidate<'_> {
    Candidate {
        id: &node_info.node,
        name: &node_info.name,
        address: &node_info.address,
        is_member: node_info.cluster.is_some(),
        cluster_name: &node_info.wishes.name,
        shards: node_info.wishes.shards,
        replicas: node_info.wishes.copies,
    }
}

/// Succeeds if the existing cluster consists of exactly the named nodes, or did so at bootstrap.
fn same(
    own: &str,
    record: Arc<ClusterConfig>,
    named: &[String],
) -> Result<Arc<ClusterConfig>, Refused> {
    let is_named = |node: &Member| {
        let mut named = named.iter();
        named.any(|named| is_called(named, &node.node, node.name.as_deref(), &node.address))
    };
    let current: Vec<_> = record.members().into_iter().map(|(_, it)| it).collect();
    let are_named = |nodes: &[Member]| named.len() == nodes.len() && nodes.iter().all(is_named);
    if are_named(&record.nodes) || are_named(&current) {
        return Ok(record);
    }
    let others = format!(
        "{own} already belongs to cluster {}, which has {} nodes",
        record.number(),
        current.len()
    );
    Err(refused(StatusCode::CONFLICT, others))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peer::membership::tests::{member, node_info, of};

    #[test]
    fn a_new_cluster_is_finalized_unless_it_includes_a_node_of_the_previous_release() {
        let folder = tempfile::tempdir().unwrap();
        let membership = of(folder.path(), "a");
        let mut node_infos = [
            node_info("01", "a"),
            node_info("02", "b"),
            node_info("03", "c"),
        ];
        assert_eq!(
            membership.new_record(&node_infos, None).version,
            Level::SUPPORTED.0
        );
        node_infos[2].supported_level = 0;
        assert_eq!(membership.new_record(&node_infos, None).version, 2);
    }

    #[test]
    fn a_forwarded_bootstrap_without_zones_is_a_plain_list() {
        let forwarded = Forwarded::new(
            &[node_info("01", "a"), node_info("02", "b")],
            BTreeMap::new(),
        );
        assert_eq!(serde_json::to_string(&forwarded).unwrap(), r#"["01","02"]"#);
    }

    #[test]
    fn a_cluster_that_is_there_is_bootstrapped_again_only_with_the_same_nodes() {
        let nodes = vec![member(1, "a"), member(2, "b")];
        let record = Arc::new(ClusterConfig::new("x".into(), 1, nodes, Vec::new()));
        let again = |names: &[&str]| {
            let names: Vec<_> = names.iter().map(ToString::to_string).collect();
            same("a", Arc::clone(&record), &names).map_err(|refused| refused.status)
        };
        assert!(again(&["b", "0000000000000001"]).is_ok());
        assert_eq!(again(&["a"]), Err(StatusCode::CONFLICT));
        assert_eq!(again(&["a", "a"]), Err(StatusCode::CONFLICT));
        assert_eq!(again(&["a", "c"]), Err(StatusCode::CONFLICT));
    }
}
