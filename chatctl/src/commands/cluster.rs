//! `chatctl cluster`: founds a cluster, and shows all its nodes and shards through any one of them.

use clap::Subcommand;
use serde_json::{Value, json};

use super::status::{admin, plain};
use crate::{
    failure::{FAILED, FOUND, Failure},
    options::{Format, Global},
    output,
};

const LEFT_OUT: &str = "Others are a cluster without this node: ask one of them with --admin. If this node was a member, \
                        put back the data directory that it had; none can be added or replaced yet";

#[derive(Debug, Subcommand)]
pub(crate) enum Options {
    /// Make one cluster of nodes that wait for it. Said to any of them, once.
    Bootstrap {
        /// All of them: by the first name in their certificates, by address or by number. `chatctl
        /// cluster nodes` lists who is there.
        #[arg(required = true, value_name = "NODE")]
        nodes: Vec<String>,
    },
    /// Whether all is well. Exit code 0 if so, 5 if it serves with something missing, 1 if a shard has no
    /// leader.
    Status,
    /// The nodes, and whether the one that is asked reaches them.
    Nodes,
    /// Who leads which shard, and how far its followers are behind.
    Shards,
}

pub(crate) async fn run(global: &Global, options: Options) -> Result<(), Failure> {
    let admin = admin(global).await?;
    match options {
        Options::Bootstrap { nodes } => {
            let record = admin.found(&nodes).await?;
            match global.output {
                Format::Json => output::json(&record),
                Format::Table => output::say(&format!(
                    "founded cluster {} of {} nodes; `chatctl cluster nodes` shows them",
                    record.get("name").map(plain).unwrap_or_default(),
                    nodes.len()
                )),
            }
            Ok(())
        }
        Options::Status => status(global, &admin.cluster().await?),
        Options::Nodes => nodes(global, &admin.cluster().await?),
        Options::Shards => shards(global, &admin.cluster().await?),
    }
}

pub(super) fn list<'a>(cluster: &'a Value, name: &str) -> &'a [Value] {
    cluster
        .get(name)
        .and_then(Value::as_array)
        .map_or(&[], Vec::as_slice)
}

fn cells(of: &Value, titles: &[&str]) -> Vec<String> {
    let cell = |title: &&str| plain(of.get(*title).unwrap_or(&Value::Null));
    titles.iter().map(cell).collect()
}

fn nodes(global: &Global, cluster: &Value) -> Result<(), Failure> {
    let is_joining = is_joining(cluster);
    let all = list(cluster, if is_joining { "seen" } else { "nodes" });
    if all.is_empty() {
        return Err(Failure::new(FAILED, "this node is alone")
            .hint("docs/operations.md says how several nodes become one cluster"));
    }
    if global.output == Format::Json {
        output::json(&Value::from(all.to_vec()));
        return Ok(());
    }
    let titles: &[&str] = if is_joining {
        &["node", "name", "address", "zone", "version", "cluster"]
    } else {
        &[
            "node", "name", "address", "zone", "version", "linked", "replicas", "leads", "trouble",
        ]
    };
    output::table(titles, all.iter().map(|node| cells(node, titles)).collect());
    if is_joining {
        let troubles = cluster.get("troubles").and_then(Value::as_object);
        for (address, why) in troubles.into_iter().flatten() {
            output::remark(&format!("Nobody is reached at {address}: {}", plain(why)));
        }
        output::remark(if is_left_out(cluster) {
            LEFT_OUT
        } else {
            "They wait to be one cluster: chatctl cluster bootstrap NODE..."
        });
    }
    Ok(())
}

fn is_joining(cluster: &Value) -> bool {
    cluster["joining"] == true
}

/// Whether a node that waits sees others that do not.
fn is_left_out(cluster: &Value) -> bool {
    list(cluster, "seen")
        .iter()
        .any(|it| it["cluster"].is_string())
}

fn groups(cluster: &Value) -> Result<&[Value], Failure> {
    match list(cluster, "groups") {
        [] if is_left_out(cluster) => {
            Err(Failure::new(FAILED, "this node is in no cluster").hint(LEFT_OUT))
        }
        [] if is_joining(cluster) => Err(Failure::new(FAILED, "there is no cluster yet")
            .hint("`chatctl cluster nodes` lists who waits for `chatctl cluster bootstrap`")),
        [] => Err(
            Failure::new(FAILED, "this node is too old to tell of its cluster")
                .hint("`chatctl status --shards` shows its own shards"),
        ),
        groups => Ok(groups),
    }
}

/// How many have this health.
pub(super) fn shards_that_are(cluster: &Value, health: &str) -> usize {
    let groups = list(cluster, "groups").iter();
    groups.filter(|group| group["health"] == health).count()
}

/// A node by its address: several may have one name.
fn called(cluster: &Value, number: &Value) -> String {
    let node = list(cluster, "nodes")
        .iter()
        .find(|it| it["node"] == *number);
    plain(node.map_or(number, |node| &node["address"]))
}

/// The largest lag among the replicas of some groups.
fn largest(groups: &[Value], lag: &str) -> Option<u64> {
    let replicas = groups.iter().flat_map(|group| list(group, "replicas"));
    replicas.filter_map(|replica| replica[lag].as_u64()).max()
}

fn status(global: &Global, cluster: &Value) -> Result<(), Failure> {
    let (groups, nodes) = (groups(cluster)?, list(cluster, "nodes"));
    let [healthy, degraded, unavailable] =
        ["healthy", "degraded", "unavailable"].map(|health| shards_that_are(cluster, health));
    let [entries, bytes] = ["lag_entries", "lag_bytes"].map(|lag| largest(groups, lag));
    // A node that is alone lists nobody.
    let all = nodes.len().max(1);
    let answer = all - nodes.iter().filter(|it| it["answers"] != true).count();
    let mut problems = Vec::new();
    for node in nodes {
        let told = list(node, "problems").iter().chain([&node["trouble"]]);
        let told = told.filter(|problem| !problem.is_null());
        problems.extend(told.map(|it| format!("{}: {}", plain(&node["address"]), plain(it))));
    }
    if global.output == Format::Json {
        output::json(&json!({
            "cluster": cluster["cluster"],
            "name": cluster["name"],
            "health": cluster["health"],
            "nodes": {"all": all, "answer": answer},
            "shards": {"healthy": healthy, "degraded": degraded, "unavailable": unavailable},
            "largest_lag": {"entries": entries, "bytes": bytes},
            "problems": problems,
        }));
    } else {
        let line = |name: &str, text: String| output::say(&format!("{name:<13}{text}"));
        line("cluster", cells(cluster, &["name", "cluster"]).join(" "));
        line("health", plain(&cluster["health"]));
        line("seen from", called(cluster, &cluster["node"]));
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
        for problem in &problems {
            line("problem", problem.clone());
        }
    }
    let failure = if unavailable > 0 {
        Failure::new(FAILED, format!("{unavailable} shards have no leader"))
    } else if degraded > 0 || !problems.is_empty() {
        Failure::new(FOUND, "the cluster serves, and not all of it is well")
    } else {
        return Ok(());
    };
    Err(failure.hint("`chatctl doctor` says what to do"))
}

fn shards(global: &Global, cluster: &Value) -> Result<(), Failure> {
    let groups = groups(cluster)?;
    if global.output == Format::Json {
        output::json(&Value::from(groups.to_vec()));
        return Ok(());
    }
    let follower = |replica: &Value| {
        let mut words = vec![called(cluster, &replica["node"])];
        if replica["state"] != "follower" {
            words.push(plain(&replica["state"]));
        }
        if let Some(entries @ 1..) = replica["lag_entries"].as_u64() {
            let bytes = output::bytes(replica["lag_bytes"].as_u64().unwrap_or_default());
            words.push(format!("(lacks {entries} entries, {bytes})"));
        }
        words.join(" ")
    };
    let titles = ["shard", "health", "term", "committed"];
    let row = |group: &Value| {
        let others = list(group, "replicas")
            .iter()
            .filter(|it| it["state"] != "leader");
        let mut row = cells(group, &titles);
        row.push(called(cluster, &group["leader"]));
        row.push(others.map(follower).collect::<Vec<_>>().join(", "));
        row
    };
    let rows = groups.iter().map(row).collect();
    output::table(&[&titles[..], &["leader", "followers"]].concat(), rows);
    Ok(())
}
