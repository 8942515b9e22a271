//! The routes that describe the whole cluster: its overview, diagnosis, member list and segment digests.

use std::sync::Arc;

use axum::{
    Json,
    extract::{Path, State},
    http::StatusCode,
};
use chat_admin::{
    BootstrapParameters, ClusterNode, Diagnosis, DiscoveredNode, ErrorCode, Health, Overview,
    PlannedReplica, RaftGroup, RegisteredNode, Registry, ShardSegments,
};
use chat_proto::ids::{NodeId, ShardId};
use chatd_core::replication::topology::{self, ShardPlacement};

use crate::http::admin::diagnosis::diagnose;
use crate::http::admin::error::ApiError;
use crate::http::admin::overview::groups;
use crate::http::admin::placement::id;
use crate::http::admin::retention;
use crate::http::admin::state::Admin;
use crate::peer::membership::cluster_config::Member;
use crate::peer::{self, NodeInfo};

/// Returns the whole cluster as this node sees it.
#[utoipa::path(get, path = "/v1/cluster", responses(
    (status = OK, description = "The cluster, or the discovered nodes before bootstrap.", body = Overview),
    (status = SERVICE_UNAVAILABLE, description = "The node is starting.", body = String),
))]
pub(super) async fn overview(State(admin): State<Arc<Admin>>) -> Result<Json<Overview>, ApiError> {
    if let Some(membership) = admin.joining() {
        let seen = membership.seen().await;
        return Ok(Json(Overview {
            joining: true,
            seen: seen.into_iter().map(discovered).collect(),
            troubles: membership.discovery().troubles(),
            local: admin.details(None),
            ..Overview::default()
        }));
    }
    let shards = admin.shards()?;
    let (status, mut peer_statuses) = tokio::join!(admin.status(), admin.peer_statuses());
    let status = status.ok_or_else(|| admin.not_running())?;
    peer_statuses.insert(status.node.clone(), Ok(shards.summary(&status)));
    let record = admin.membership().and_then(|it| it.record());
    let members = record.as_ref().map(|it| it.members()).unwrap_or_default();
    let is_cut = peer::note_partitions(&mut peer_statuses, &members);
    let at_best = is_cut.then_some(Health::Degraded);
    let topology = record.as_ref().map(|it| it.topology());
    let map = shards.map();
    let groups = groups(topology.as_deref(), &status.node, &map, &peer_statuses);
    let linked = shards.peers().linked();
    let member = |(node, member): &(NodeId, Member)| {
        let reported = peer_statuses.get(&member.node);
        let summary = reported.and_then(|reported| reported.as_ref().ok());
        let holds = |group: &&RaftGroup| group.replicas.iter().any(|it| it.node == member.node);
        let leads = |group: &&RaftGroup| group.leader.as_ref() == Some(&member.node);
        ClusterNode {
            node: member.node.clone(),
            name: member.name.clone(),
            address: member.address.clone(),
            zone: member.zone.clone(),
            linked: linked.contains(node),
            answers: summary.is_some(),
            trouble: reported.and_then(|reported| reported.as_ref().err().cloned()),
            replicas: groups.iter().filter(holds).count(),
            leads: groups.iter().filter(leads).count(),
            version: summary.map(|it| it.version.clone()),
            level: summary.map(|it| it.level),
            supported_level: summary.map(|it| it.supported_level),
            problems: summary.map(|it| it.problems.clone()),
            clock_ahead_ms: summary.map(|it| it.clock_ahead_ms),
            messages_lost: summary.map(|it| it.messages_lost),
            draining: summary.map(|it| it.draining),
        }
    };
    let nodes = members.iter().map(member).collect();
    Ok(Json(Overview {
        cluster: record.as_ref().map(|record| record.number()),
        name: record.as_ref().map(|record| record.name.clone()),
        health: groups.iter().map(|group| group.health).chain(at_best).max(),
        nodes,
        groups,
        local: admin.details(Some(&status)),
        ..Overview::default()
    }))
}

/// Returns what is wrong with the cluster, and how to repair it.
#[utoipa::path(get, path = "/v1/diagnosis", responses(
    (status = OK, description = "The findings.", body = Diagnosis),
    (status = SERVICE_UNAVAILABLE, description = "The node is starting, awaits bootstrap or was removed.", body = String),
))]
pub(super) async fn diagnosis(
    State(admin): State<Arc<Admin>>,
) -> Result<Json<Diagnosis>, ApiError> {
    let statuses = admin.all_statuses().await?;
    let mut diagnosis = Diagnosis::default();
    diagnosis.findings = diagnose(admin.membership().map(Arc::as_ref), &statuses).await;
    diagnosis
        .findings
        .extend(retention::finding(&admin, &statuses).await);
    diagnosis
        .findings
        .extend(admin.parts.metrics.push_problems.findings());
    let failures = &admin.parts.metrics.push_failures;
    diagnosis
        .findings
        .extend(failures.findings(crate::base::clock::mono_ms()));
    Ok(Json(diagnosis))
}

fn discovered(node_info: NodeInfo) -> DiscoveredNode {
    DiscoveredNode {
        node: node_info.node,
        name: node_info.name,
        address: node_info.address,
        client_address: node_info.client_address,
        admin_address: node_info.admin_address,
        zone: node_info.zone,
        version: node_info.version,
        cluster: node_info.cluster,
        founds: node_info.founds,
        wishes: BootstrapParameters {
            name: node_info.wishes.name,
            shards: node_info.wishes.shards,
            copies: node_info.wishes.copies,
        },
    }
}

/// Returns the member list and the desired placement from this node's topology.
#[utoipa::path(get, path = "/v1/registry", responses(
    (status = OK, description = "The member list and the placement.", body = Registry),
    (status = SERVICE_UNAVAILABLE, description = "The node is standalone, is starting or awaits bootstrap.", body = String),
))]
pub(super) async fn registry(State(admin): State<Arc<Admin>>) -> Result<Json<Registry>, ApiError> {
    admin.shards()?;
    let Some(record) = admin.membership().and_then(|it| it.record()) else {
        let text = "this node is standalone, so it has no member list";
        return Err(ApiError::unavailable(ErrorCode::Unavailable, text));
    };
    let topology = record.topology();
    let node = |node: &topology::registry::RegisteredNode| RegisteredNode {
        node: id(node.node),
        name: node.name.clone(),
        zone: node.zone.clone(),
        version: node.version.clone(),
        peer_address: node.peer_address.clone(),
        client_address: node.client_address.clone(),
        admin_address: node.admin_address.clone(),
    };
    let planned = |shard: &ShardPlacement| {
        let replica = |node: &u64| {
            let placed = shard.replicas().find(|it| it.node == *node);
            PlannedReplica {
                node: id(*node),
                replica: placed.map(|it| id(it.replica)).unwrap_or_default(),
            }
        };
        shard.desired.iter().map(replica).collect()
    };
    Ok(Json(Registry {
        name: record.name.clone(),
        nodes: topology.members.iter().map(|it| node(&it.node)).collect(),
        plan: topology.shards.iter().map(planned).collect(),
    }))
}

/// Returns the segment digests of every replica of a shard.
#[utoipa::path(get, path = "/v1/shards/{shard}/segments",
    params(("shard" = u16, Path, description = "The number of the shard; 0 is the system shard.")),
    responses(
        (status = OK, description = "The digests.", body = ShardSegments),
        (status = NOT_FOUND, description = "The shard does not exist.", body = String),
        (status = CONFLICT, description = "The node is standalone.", body = String),
        (status = SERVICE_UNAVAILABLE, description = "The node is starting or awaits bootstrap.", body = String),
    ),
)]
pub(super) async fn segments(
    State(admin): State<Arc<Admin>>,
    Path(shard): Path<u16>,
) -> Result<Json<ShardSegments>, ApiError> {
    let shards = admin.shards()?;
    let Some(membership) = admin.membership() else {
        let text = "this node is standalone: its shards have no other replicas";
        return Err(ApiError::new(
            StatusCode::CONFLICT,
            ErrorCode::Standalone,
            text,
        ));
    };
    let count = shards.map().len_with_system();
    if usize::from(shard) >= count {
        let text = format!("there are shards 0 to {}", count - 1);
        return Err(ApiError::new(
            StatusCode::NOT_FOUND,
            ErrorCode::NotFound,
            text,
        ));
    }
    Ok(Json(ShardSegments {
        shard,
        shards: count,
        copies: peer::copies(membership, shards, ShardId(shard)).await,
    }))
}
