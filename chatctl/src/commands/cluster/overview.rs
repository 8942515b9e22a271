//! `chatctl cluster status`, `nodes` and `shards`: the whole cluster as one node sees it.

use chat_admin::{
    ClusterNode, DiscoveredNode, Health, Overview, RaftGroup, Replica, ReplicaState, SplitStage,
};
use chat_client::admin::Admin;
use serde::Serialize;
use serde_json::json;

use crate::{
    commands::{
        doctor::causes::{self, LEFT_OUT, is_left_out},
        status::{cell, rows},
    },
    failure::{CHECK_FAILED, FAILED, Failure},
    options::{Format, Global},
    output,
};

/// A row of `chatctl cluster nodes`.
#[derive(Serialize)]
struct Listed {
    #[serde(flatten)]
    node: ClusterNode,
    /// Whether the node is being decommissioned.
    leaving: bool,
}

pub(super) async fn nodes(global: &Global, admin: &Admin) -> Result<(), Failure> {
    let cluster = &admin.overview().await?;
    if cluster.joining {
        return discovered(global, cluster);
    }
    if cluster.nodes.is_empty() {
        return Err(Failure::new(FAILED, "this node is standalone")
            .hint("docs/operations/running.md explains how to bootstrap a cluster"));
    }
    // A version without this route cannot decommission nodes.
    let placement = admin.placement().await.unwrap_or_default();
    let listed = |node: ClusterNode| Listed {
        leaving: placement.member(&node.node).is_some_and(|it| it.leaving),
        node,
    };
    if global.output == Format::Json {
        let nodes: Vec<_> = cluster.nodes.iter().cloned().map(listed).collect();
        output::json(&output::value(&nodes)?);
        return Ok(());
    }
    let told_apart = |node: &ClusterNode| {
        let namesakes = cluster.nodes.iter().filter(|it| it.name == node.name);
        let name = node.name.as_ref();
        ClusterNode {
            name: name.map(|name| shown_name(name, namesakes.count(), &node.address)),
            ..node.clone()
        }
    };
    let titles = [
        "node", "name", "address", "zone", "version", "linked", "draining", "leaving", "replicas",
        "leads", "trouble",
    ];
    output::table(
        &titles,
        rows(&titles, cluster.nodes.iter().map(told_apart).map(listed))?,
    );
    Ok(())
}

fn discovered(global: &Global, cluster: &Overview) -> Result<(), Failure> {
    if global.output == Format::Json {
        output::json(&output::value(&cluster.seen)?);
        return Ok(());
    }
    let told_apart = |node: &DiscoveredNode| {
        let namesakes = cluster.seen.iter().filter(|it| it.name == node.name);
        DiscoveredNode {
            name: shown_name(&node.name, namesakes.count(), &node.address),
            ..node.clone()
        }
    };
    let titles = ["node", "name", "address", "zone", "version", "cluster"];
    output::table(&titles, rows(&titles, cluster.seen.iter().map(told_apart))?);
    for (address, why) in &cluster.troubles {
        output::remark(&format!(
            "No node is reachable at {}: {}",
            cell(address),
            cell(why)
        ));
    }
    output::remark(if is_left_out(cluster) {
        LEFT_OUT
    } else {
        "These nodes await bootstrap: chatctl cluster bootstrap NODE..."
    });
    Ok(())
}

/// Nodes that share a certificate share its name, so they are shown by the host of their address.
fn shown_name(name: &str, namesakes: usize, address: &str) -> String {
    match address.rsplit_once(':') {
        Some((host, _)) if namesakes > 1 => host.to_owned(),
        _ => name.to_owned(),
    }
}

fn groups(cluster: &Overview) -> Result<&[RaftGroup], Failure> {
    match &cluster.groups[..] {
        [] if is_left_out(cluster) => {
            Err(Failure::new(FAILED, "this node is in no cluster").hint(LEFT_OUT))
        }
        [] if cluster.joining => Err(Failure::new(FAILED, "there is no cluster yet").hint(
            "`chatctl cluster nodes` lists the nodes that await `chatctl cluster bootstrap`",
        )),
        [] => Err(
            Failure::new(FAILED, "this node's version cannot report on its cluster")
                .hint("`chatctl status --shards` shows its own shards"),
        ),
        groups => Ok(groups),
    }
}

/// A node by its address, because several may have one name.
fn called(cluster: &Overview, node: &str) -> String {
    cell(cluster.member(node).map_or(node, |member| &member.address))
}

pub(super) async fn status(global: &Global, admin: &Admin) -> Result<(), Failure> {
    let cluster = &admin.overview().await?;
    let (groups, nodes) = (groups(cluster)?, &cluster.nodes);
    let causes = causes::with_fixes(admin, cluster).await;
    let [healthy, degraded, unavailable] = [Health::Healthy, Health::Degraded, Health::Unavailable]
        .map(|health| cluster.count_shards(health));
    let replicas = || groups.iter().flat_map(|group| &group.replicas);
    let entries = replicas().filter_map(|replica| replica.lag_entries).max();
    let bytes = replicas().filter_map(|replica| replica.lag_bytes).max();
    // A standalone node lists no members.
    let all = nodes.len().max(1);
    let answer = all - nodes.iter().filter(|node| !node.answers).count();
    let mut problems = Vec::new();
    for node in nodes {
        let reported = node.problems.iter().flatten().chain(&node.trouble);
        problems.extend(reported.map(|it| format!("{}: {}", cell(&node.address), cell(it))));
    }
    if nodes.is_empty() && !cluster.local.ready {
        problems.push("this node is not ready".to_owned());
    }
    let draining = nodes.iter().filter(|node| node.draining == Some(true));
    let draining: Vec<_> = draining.map(|node| cell(&node.address)).collect();
    // A standalone node and an older version report no split.
    let split = admin
        .split_status()
        .await
        .ok()
        .filter(|it| it.stage != SplitStage::Idle);
    if global.output == Format::Json {
        output::json(&json!({
            "cluster": cluster.cluster,
            "name": cluster.name,
            "health": cluster.health,
            "level": cluster.local.level,
            "nodes": {"all": all, "answer": answer},
            "shards": {"healthy": healthy, "degraded": degraded, "unavailable": unavailable},
            "largest_lag": {"entries": entries, "bytes": bytes},
            "problems": problems,
            "draining": draining,
            "causes": causes,
            "split": split,
        }));
    } else {
        let line = |name: &str, text: String| output::say(&format!("{name:<13}{text}"));
        line(
            "cluster",
            format!("{} {}", cell(&cluster.name), cell(&cluster.cluster)),
        );
        line("health", cell(&cluster.health));
        let (level, supported) = (cluster.local.level, cluster.local.supported_level);
        let state = if level == 0 || level < supported {
            "not finalized"
        } else {
            "finalized"
        };
        line("level", format!("{level} ({state})"));
        line("seen from", called(cluster, &cluster.local.node));
        line("nodes", format!("{answer} of {all} answer"));
        line(
            "shards",
            format!("{healthy} healthy, {degraded} degraded, {unavailable} unavailable"),
        );
        if let Some((entries, bytes)) = entries.zip(bytes) {
            line(
                "largest lag",
                format!("{entries} entries, {}", output::bytes(bytes)),
            );
        }
        if let Some(split) = &split {
            line("split", output::clean(&split.to_string()));
        }
        for address in draining {
            line("draining", address);
        }
        for problem in &problems {
            line("problem", problem.clone());
        }
        for cause in &causes {
            line("cause", output::clean(&cause.found));
            line("fix", output::clean(&cause.advice));
        }
    }
    let failure = if unavailable > 0 {
        Failure::new(FAILED, format!("{unavailable} shards have no leader"))
    } else if degraded > 0 || !problems.is_empty() {
        Failure::new(CHECK_FAILED, "the cluster is serving, but degraded")
    } else {
        return Ok(());
    };
    Err(failure.hint("`chatctl doctor` checks more, such as the client port"))
}

pub(super) fn shards(global: &Global, cluster: &Overview) -> Result<(), Failure> {
    let groups = groups(cluster)?;
    if global.output == Format::Json {
        output::json(&output::value(&groups)?);
        return Ok(());
    }
    let follower = |replica: &Replica| {
        let mut words = vec![called(cluster, &replica.node)];
        if replica.state != ReplicaState::Follower {
            words.push(cell(&replica.state));
        }
        if let Some(entries @ 1..) = replica.lag_entries {
            let bytes = output::bytes(replica.lag_bytes.unwrap_or_default());
            words.push(format!("(lacks {entries} entries, {bytes})"));
        }
        words.join(" ")
    };
    let row = |group: &RaftGroup| {
        let others = group
            .replicas
            .iter()
            .filter(|it| it.state != ReplicaState::Leader);
        vec![
            cell(&group.shard),
            cell(&group.health),
            cell(&group.term),
            cell(&group.committed),
            cell(&group.leader.as_ref().map(|node| called(cluster, node))),
            others.map(follower).collect::<Vec<_>>().join(", "),
        ]
    };
    let titles = [
        "shard",
        "health",
        "term",
        "committed",
        "leader",
        "followers",
    ];
    output::table(&titles, groups.iter().map(row).collect());
    Ok(())
}
