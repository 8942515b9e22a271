//! What one node's admin port says of its whole cluster: nodes, shards, clocks, versions, lost messages.

use std::collections::BTreeSet;

use serde_json::Value;

use super::{Report, Verdict};
use crate::commands::{
    cluster::{list, shards_that_are},
    status::plain,
};

/// From here on a node leaves leading to the others.
const CLOCK_ODD_MS: u64 = 500;

pub(super) fn look(cluster: &Value, report: &mut Report) {
    let nodes = list(cluster, "nodes");
    if nodes.is_empty() {
        return;
    }
    presence(nodes, report);
    shards(cluster, report);
    for node in nodes {
        one_node(node, node["node"] == cluster["node"], report);
    }
    let versions: BTreeSet<_> = nodes
        .iter()
        .filter_map(|it| it["version"].as_str())
        .collect();
    if versions.len() > 1 {
        let found = Vec::from_iter(versions).join(", ");
        let advice = "nodes of two versions cannot be mixed yet: stop all, then start all";
        report.bad("versions of the nodes", found, advice);
    }
}

fn presence(nodes: &[Value], report: &mut Report) {
    let missing = nodes.iter().filter(|node| node["answers"] != true);
    let missing = missing.map(|it| format!("{}: {}", plain(&it["address"]), plain(&it["trouble"])));
    let (all, missing) = (nodes.len(), missing.collect::<Vec<_>>());
    if missing.is_empty() {
        return report.good("nodes of the cluster", format!("all {all} are there"));
    }
    let is_kept_out = |why: &String| why.contains("is refused") || why.contains("waits to join");
    let advice = if missing.iter().any(is_kept_out) {
        "one is not let in, though it is reached: do what is said of it, and start any that is missing"
    } else {
        "start what is missing, or see to the network between them"
    };
    // Not each node has each shard: how bad it is, the shards say.
    report.add(
        "nodes of the cluster",
        Verdict::Odd,
        format!(
            "{} of {all} are there. {}",
            all - missing.len(),
            missing.join("; ")
        ),
        advice,
    );
}

fn shards(cluster: &Value, report: &mut Report) {
    const NAME: &str = "shards of the cluster";
    let all = list(cluster, "groups").len();
    match ["unavailable", "degraded"].map(|health| shards_that_are(cluster, health)) {
        [0, 0] => report.good(NAME, format!("all {all} have a leader and all their replicas")),
        [0, degraded] => report.add(
            NAME,
            Verdict::Odd,
            format!("{degraded} of {all} have a replica that is away or behind"),
            "stop no other node now: `chatctl cluster shards` shows which",
        ),
        [without, _] => report.bad(
            NAME,
            format!("{without} of {all} have no leader"),
            "a shard takes no message without a majority of its copies: start the others, or see to the network of \
             this one. It goes on by itself then, and nothing that was acknowledged is lost",
        ),
    }
}

/// The problems of the node that was asked have checks of their own.
fn one_node(node: &Value, was_asked: bool, report: &mut Report) {
    let address = plain(&node["address"]);
    let problems: Vec<_> = list(node, "problems").iter().map(plain).collect();
    if !was_asked && !problems.is_empty() {
        report.bad(
            "another node",
            format!("{address}: {}", problems.join("; ")),
            "`chatctl doctor` at that node's admin port says what to do",
        );
    }
    let off_ms = node["clock_ahead_ms"].as_i64().unwrap_or(0).unsigned_abs();
    if off_ms > CLOCK_ODD_MS {
        let found = format!("{address}: {off_ms} ms from those of the others");
        let advice = "let all machines follow a time server";
        report.add("clock of a node", Verdict::Odd, found, advice);
    }
    if let Some(lost @ 1..) = node["messages_lost"].as_u64() {
        report.bad(
            "lost messages",
            format!("{address} has found {lost} missing"),
            "its log says where: stop it, and run `chatctl inspect --verify` on its data directory",
        );
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// All that is not well in a cluster of a healthy node and this one.
    fn found(other: &Value, health: &str) -> Vec<String> {
        let own = json!({"node": "1", "answers": true, "version": "1"});
        let cluster = json!({"node": "1", "nodes": [own, other], "groups": [{"health": health}]});
        let mut report = Report::default();
        look(&cluster, &mut report);
        let unwell = report
            .checks
            .iter()
            .filter(|it| it.verdict != Verdict::Good);
        unwell
            .map(|it| format!("{} {}", it.verdict.name(), it.found))
            .collect()
    }

    /// It advised to look for damage on a healthy node whose others were gone.
    #[test]
    fn a_majority_that_is_gone_was_taken_for_damage() {
        assert!(found(&json!({"answers": true}), "healthy").is_empty());
        let gone = json!({"address": "n", "answers": false, "trouble": "refused"});
        let expected = [
            "odd 1 of 2 are there. n: refused",
            "BAD 1 of 1 have no leader",
        ];
        assert_eq!(found(&gone, "unavailable"), expected);
    }

    #[test]
    fn all_was_well_whatever_was_wrong_with_a_node_that_had_a_link() {
        let other = json!({
            "address": "n", "answers": true, "version": "2", "problems": ["its disk is full"],
            "clock_ahead_ms": -501, "messages_lost": 3,
        });
        let expected = [
            "odd 1 of 1 have a replica that is away or behind",
            "BAD n: its disk is full",
            "odd n: 501 ms from those of the others",
            "BAD n has found 3 missing",
            "BAD 1, 2",
        ];
        assert_eq!(found(&other, "degraded"), expected);
    }
}
