//! Scaling, splits and the replacement of members, with clients that chat throughout.

use std::{collections::BTreeSet, time::Instant};

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};

use super::{faults::not_on_operator_node, needs_local, replay};
use crate::{
    chat::Chat,
    harness::Harness,
    kube::{condition, eventually, text},
};

/// With this many shards, the moves of a scale-in last long enough to be interrupted.
const MANY_SHARDS: u32 = 64;
/// The replay is stretched to outlast a scale-out and a scale-in.
const REPLAY_SECONDS: u32 = 240;

pub(super) fn scale_under_replay(harness: &mut Harness) -> Result<()> {
    replay::during(harness, REPLAY_SECONDS, |harness, chat, is_playing| {
        let run = Run {
            harness,
            chat,
            kills_operator: false,
        };
        let pods = chat.pods()?;
        run.set_moves_per_node(8)?;
        run.scale(5)?;
        ensure!(is_playing(), "the replay ended before the scale-in began");
        run.scale(3)?;
        chat.expect_untouched(&pods)
    })
}

pub(super) fn split(harness: &mut Harness) -> Result<()> {
    let chat = &harness.cluster(&spec(3, 8))?;
    let (clients, pods) = (harness.clients(chat)?, chat.pods()?);
    let run = Run {
        harness,
        chat,
        kills_operator: false,
    };
    chat.patch(&spec(5, 32))?;
    run.follow(|nodes| nodes.len() == 5)?;
    let count = chat.observed()?["status"]["shardCount"].take();
    ensure!(count == 32, "the cluster has {count} shards");
    chat.expect("TooFewShards", false)?;

    // Without a count in the spec, the API server compares with the status.
    chat.patch(&json!({"shards": null}))?;
    let refusal = chat
        .patch(&spec(5, 48))
        .err()
        .context("a count that no doubling gives was accepted")?;
    let refusal = format!("{refusal:#}");
    ensure!(refusal.contains("power of two"), "{refusal}");
    chat.wait_healthy()?;
    clients.finish()?;
    chat.expect_untouched(&pods)
}

pub(super) fn grow(harness: &mut Harness) -> Result<()> {
    with_clients(harness, 1, false, |run| run.grow())
}

pub(super) fn scale_in_reversed(harness: &mut Harness) -> Result<()> {
    with_clients(harness, 5, false, |run| {
        run.reverse_scale_in()?;
        run.scale_in_and_out()
    })
}

pub(super) fn deleted_claim(harness: &mut Harness) -> Result<()> {
    with_clients(harness, 3, false, |run| run.delete_claim())
}

pub(super) fn lost_node(harness: &mut Harness) -> Result<()> {
    needs_local(harness, "destroys the disk of a node")?;
    with_clients(harness, 3, false, |run| run.lose_node())
}

pub(super) fn operator_killed(harness: &mut Harness) -> Result<()> {
    with_clients(harness, 1, true, |run| {
        run.grow()?;
        run.scale(5)?;
        run.reverse_scale_in()?;
        run.scale(3)?;
        run.delete_claim()?;
        if run.chat.kube.is_local() {
            run.lose_node()?;
        }
        Ok(())
    })
}

fn spec(replicas: usize, shards: u32) -> Value {
    json!({"replicas": replicas, "shards": {"count": shards}, "storage": {"size": "1Gi"}})
}

/// Runs `scenario` on a cluster of its own, and then runs the checker.
fn with_clients(
    harness: &mut Harness,
    replicas: usize,
    kills_operator: bool,
    scenario: impl FnOnce(&Run<'_>) -> Result<()>,
) -> Result<()> {
    let chat = &harness.cluster(&spec(replicas, MANY_SHARDS))?;
    let clients = harness.clients(chat)?;
    scenario(&Run {
        harness,
        chat,
        kills_operator,
    })?;
    clients.finish().map(drop)
}

struct Run<'a> {
    harness: &'a Harness,
    chat: &'a Chat,
    /// Whether the operator is killed once in each step that the status shows.
    kills_operator: bool,
}

impl Run<'_> {
    fn members(&self) -> Result<Vec<Value>> {
        Ok(serde_json::from_value(
            self.chat.observed()?["status"]["members"].take(),
        )?)
    }

    fn node_ids(&self) -> Result<Vec<String>> {
        let members = self.members()?;
        Ok(members
            .iter()
            .map(|it| text(&it["nodeId"]).to_owned())
            .collect())
    }

    fn kill_operator(&self) -> Result<()> {
        let operator = &self.harness.operator;
        if self.kills_operator {
            operator.kill(&operator.leader()?)?;
            operator.leader()?;
        }
        Ok(())
    }

    /// Waits until the cluster is healthy and balanced, and `is_done` holds for its node IDs. The
    /// deadline applies to each step.
    fn follow(&self, is_done: impl Fn(&[String]) -> bool) -> Result<()> {
        let (start, mut seen) = (Instant::now(), BTreeSet::new());
        while let Some(step) = eventually("the next step", || {
            let operation = self.chat.observed()?["status"]["operation"].take();
            let step = format!("{} {}", text(&operation["kind"]), text(&operation["step"]));
            if !operation.is_null() && seen.insert(step.clone()) {
                return Ok(Some(step));
            }
            self.chat.healthy()?;
            ensure!(is_done(&self.node_ids()?), "the members have not changed");
            self.expect_balanced().map(|()| None)
        })? {
            println!("  {:>4} s: {step}", start.elapsed().as_secs());
            self.kill_operator()?;
        }
        println!("  {:>4} s: Complete", start.elapsed().as_secs());
        Ok(())
    }

    /// Every replica runs, and every pod has at least half of an equal share. Zones may rule out more.
    fn expect_balanced(&self) -> Result<()> {
        self.chat.expect("ShardsBalanced", true)?;
        let members = self.members()?;
        let counts = members
            .iter()
            .map(|it| it["replicas"].as_u64().unwrap_or(0));
        let counts: Vec<_> = counts.collect();
        let shards = self.chat.observed()?["status"]["shards"]["total"].as_u64();
        let replicas = 3 * shards.context("no node reports the shards")?;
        let least = replicas / counts.len() as u64 / 2;
        ensure!(
            counts.iter().sum::<u64>() == replicas && counts.iter().all(|it| *it >= least),
            "the pods run {counts:?} shard replicas"
        );
        Ok(())
    }

    /// The volumes of a test cluster often share one disk with other data, however full that is.
    fn ignore_free_space(&self) -> Result<()> {
        self.chat
            .patch(&json!({"scaleIn": {"minFreePercent": 0}}))?;
        self.chat.wait_healthy().map(drop)
    }

    /// A busy cluster may answer too late, and repeating the change does no harm.
    fn set_moves_per_node(&self, moves: u32) -> Result<()> {
        let line = format!("cluster settings moves_per_node={moves}");
        eventually("the setting to change", || self.chat.chatctl(&line)).map(drop)
    }

    /// Scales, and checks that the pods that stay are not restarted.
    fn scale(&self, replicas: usize) -> Result<()> {
        self.ignore_free_space()?;
        let mut staying = self.chat.pods()?;
        staying.truncate(replicas);
        self.chat.scale(replicas)?;
        self.follow(|nodes| nodes.len() == replicas)?;
        let scale = self.chat.kube.get(&format!(
            "chatcluster/{} --subresource=scale",
            self.chat.name
        ))?;
        let selected = self.chat.kube.pods(text(&scale["status"]["selector"]))?;
        ensure!(
            scale["status"]["replicas"] == replicas && selected.len() == replicas,
            "an autoscaler would see {scale}"
        );
        self.chat.expect_untouched(&staying)
    }

    fn grow(&self) -> Result<()> {
        self.scale(3)?;
        let pods = self.chat.pods()?;
        self.chat.scale(1)?;
        self.chat
            .wait_for("FieldsIgnored", true, "replication factor")?;
        self.chat.scale(3)?;
        self.chat.wait_healthy()?;
        self.chat.expect_untouched(&pods)
    }

    fn reverse_scale_in(&self) -> Result<()> {
        let (pods, nodes) = (self.chat.pods()?, self.node_ids()?);
        self.ignore_free_space()?;
        let held = self.members()?[4]["replicas"].as_u64();
        self.set_moves_per_node(1)?;
        self.chat.scale(3)?;
        eventually("the last pod to give up a replica", || {
            let last = self.members()?.get(4).cloned().unwrap_or_default();
            ensure!(
                last["state"] == "Leaving" && last["replicas"].as_u64() < held,
                "{last}"
            );
            Ok(())
        })?;
        self.chat.scale(5)?;
        self.kill_operator()?;
        self.set_moves_per_node(2)?;
        self.follow(|now| now == nodes)?;
        self.chat.expect_untouched(&pods)
    }

    /// The claims of the removed pods are retained, and the next pods must not start on them.
    fn scale_in_and_out(&self) -> Result<()> {
        let before = self.node_ids()?;
        (self.chat).patch(&json!({"storage": {"reclaim": {"onScaleIn": "Retain"}}}))?;
        self.scale(3)?;
        ensure!(self.chat.claims()?.len() == 5, "a claim was not retained");
        // An autoscaler enforces its minimum without any metrics.
        let target = json!({"apiVersion": "chat.dev/v1alpha1", "kind": "ChatCluster", "name": self.chat.name});
        self.chat.kube.apply(&json!({
            "apiVersion": "autoscaling/v2",
            "kind": "HorizontalPodAutoscaler",
            "metadata": {"name": "chat"},
            "spec": {"scaleTargetRef": target, "minReplicas": 4, "maxReplicas": 4},
        }))?;
        self.follow(|nodes| nodes.len() == 4)?;
        ensure!(self.node_ids()?[3] != before[3], "a removed node is back");
        Ok(())
    }

    fn delete_claim(&self) -> Result<()> {
        let (mut survivors, before) = (self.chat.pods()?, self.node_ids()?);
        let victim = survivors.remove(1);
        let claim = format!("pvc data-{}", victim.name);
        self.chat.kube.delete_protected(&claim, "--wait=false")?;
        self.follow(|nodes| replaced(&before, nodes) == 1)?;
        self.chat.expect_untouched(&survivors)
    }

    fn lose_node(&self) -> Result<()> {
        let (kube, before) = (&self.chat.kube, self.node_ids()?);
        let (victim, survivors) = not_on_operator_node(self.harness, self.chat)?;
        ensure!(
            survivors.iter().all(|it| it.node != victim.node),
            "two pods share {}",
            victim.node
        );
        let claim = kube.get(&format!("persistentvolumeclaim/data-{}", victim.name))?;
        self.chat
            .patch(&json!({"failover": {"replaceAfter": "30s"}}))?;
        kube.control(&format!("power-off {}", victim.node))?;
        kube.control(&format!(
            "wipe {} {}",
            victim.node,
            text(&claim["spec"]["volumeName"])
        ))?;
        self.follow(|nodes| replaced(&before, nodes) == 1)?;
        self.chat.expect_untouched(&survivors)?;
        kube.control(&format!("power-on {}", victim.node))?;
        eventually("the node to return", || {
            let node = kube.get(&format!("node/{}", victim.node))?;
            ensure!(
                condition(&node, "Ready")["status"] == "True",
                "it is not ready"
            );
            Ok(())
        })
    }
}

fn replaced(before: &[String], after: &[String]) -> usize {
    before
        .iter()
        .zip(after)
        .filter(|(old, new)| old != new)
        .count()
}
