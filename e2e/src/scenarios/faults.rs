//! Failures of pods, nodes and the API server.

use std::{thread::sleep, time::Duration};

use anyhow::{Context as _, Result, ensure};
use serde_json::json;

use super::needs_local;
use crate::{
    chat::Chat,
    harness::{Harness, three_pods},
    kube::{Pod, condition, eventually},
};

const API_OUTAGE: Duration = Duration::from_secs(60);

pub(super) fn killed_pod(harness: &mut Harness) -> Result<()> {
    harness.with_clients(|_, chat, clients| {
        for victim in chat.pods()? {
            chat.kill_and_recover(&victim)?;
            clients.progress()?;
        }
        Ok(())
    })
}

pub(super) fn drain(harness: &mut Harness) -> Result<()> {
    needs_local(harness, "drains nodes")?;
    harness.with_clients(|_, chat, clients| {
        let (kube, pods) = (&chat.kube, chat.pods()?);
        let (first, second) = (&pods[0].node, &pods[1].node);
        kube.kubectl(&format!(
            "drain {first} --delete-emptydir-data --force --timeout=300s"
        ))?;
        clients.progress()?;
        // The evicted pod is bound to its node by its volume, so a second eviction would lose quorum.
        let selector = chat.pod_selector();
        let refusal = kube.kubectl(&format!(
            "drain {second} --pod-selector={selector} --delete-emptydir-data --timeout=8s"
        ));
        let refusal = format!("{:#}", refusal.err().context("a second pod was evicted")?);
        ensure!(refusal.contains("disruption budget"), "{refusal}");
        chat.expect_untouched(&pods[1..])?;
        clients.progress()?;
        kube.kubectl(&format!("uncordon {first} {second}"))
            .map(drop)
    })
}

pub(super) fn safe_evictions(harness: &mut Harness) -> Result<()> {
    needs_local(harness, "drains nodes")?;
    let chat = harness.cluster(&three_pods())?;
    let kube = &chat.kube;
    let selector = chat.pod_selector();
    let drain = |node: &str, flags: &str| {
        kube.kubectl(&format!(
            "drain {node} --pod-selector={selector},scenario=safe-evictions {flags}"
        ))
    };
    // The selector of a drain spans all namespaces, and other clusters have the same name.
    let label_pods = || {
        kube.kubectl(&format!(
            "label pods --selector={selector} scenario=safe-evictions"
        ))
    };
    kube.kubectl("create quota three --hard=pods=3")?;
    chat.scale(5)?;
    chat.wait_for("ScalingBlocked", true, "exceeded quota")?;
    label_pods()?;
    drain(&chat.pods()?[0].node, "--dry-run=server --timeout=60s")?;

    kube.kubectl("delete quota three")?;
    let pods = chat.wait_healthy()?;
    label_pods()?;
    let clients = harness.clients(&chat)?;
    let shares_node = |pod: &&Pod| pods.iter().filter(|it| it.node == pod.node).count() > 1;
    let crowded = &pods
        .iter()
        .find(shares_node)
        .context("no node has two pods")?
        .node;
    let alone = &pods
        .iter()
        .find(|it| !shares_node(it))
        .context("no node has one pod")?
        .node;
    drain(crowded, "--timeout=300s")?;
    ensure!(
        drain(alone, "--timeout=20s").is_err(),
        "a second zone was drained"
    );
    chat.wait_for("EvictionBlocked", true, "no quorum would remain")?;
    clients.progress()?;
    kube.kubectl(&format!("uncordon {alone} {crowded}"))?;
    chat.wait_healthy()?;
    clients.finish().map(drop)
}

pub(super) fn power_cut(harness: &mut Harness) -> Result<()> {
    needs_local(harness, "cuts the power of a node")?;
    lose_node(harness, "power-off", "power-on")
}

pub(super) fn partition(harness: &mut Harness) -> Result<()> {
    needs_local(harness, "takes the network link of a node down")?;
    lose_node(harness, "partition", "heal")
}

fn lose_node(harness: &mut Harness, fault: &str, repair: &str) -> Result<()> {
    harness.with_clients(|harness, chat, clients| {
        let (victim, survivors) = not_on_operator_node(harness, chat)?;
        let wait_for_node = |ready: bool| {
            eventually("the node's Ready condition to change", || {
                let node = chat.kube.get(&format!("node/{}", victim.node))?;
                let condition = condition(&node, "Ready");
                ensure!((condition["status"] == "True") == ready, "{condition}");
                Ok(())
            })
        };
        chat.kube.control(&format!("{fault} {}", victim.node))?;
        clients.progress()?;
        wait_for_node(false)?;
        chat.wait_for("Degraded", true, &victim.name)?;
        chat.expect("Ready", true)?;
        clients.progress()?;
        chat.kube.control(&format!("{repair} {}", victim.node))?;
        wait_for_node(true)?;
        chat.wait_healthy()?;
        chat.expect_untouched(&survivors)
    })
}

/// A pod whose node does not run the operator, which must report the fault, and the other pods.
pub(super) fn not_on_operator_node(harness: &Harness, chat: &Chat) -> Result<(Pod, Vec<Pod>)> {
    let (operator, mut pods) = (harness.operator.leader()?, chat.pods()?);
    let index = pods.iter().position(|pod| pod.node != operator.node);
    let victim = pods.remove(index.context("all pods are on one node")?);
    Ok((victim, pods))
}

pub(super) fn apiserver_outage(harness: &mut Harness) -> Result<()> {
    needs_local(harness, "stops the API server")?;
    harness.with_clients(|_, chat, clients| {
        let pods = chat.pods()?;
        chat.kube.control("stop-apiserver")?;
        sleep(API_OUTAGE);
        chat.kube.control("start-apiserver")?;
        // A change that restarts no pod shows that the operator is back.
        let annotations = json!({"e2e.chat.dev/after": "outage"});
        chat.patch(&json!({"listeners": {"service": {"annotations": annotations}}}))?;
        eventually("the operator to update the Service", || {
            let service = chat.kube.get(&format!("service/{}", chat.name))?;
            let annotations = &service["metadata"]["annotations"];
            ensure!(
                annotations["e2e.chat.dev/after"] == "outage",
                "{annotations}"
            );
            Ok(())
        })?;
        chat.wait_healthy()?;
        let report = clients.progress()?;
        let longest_wait = report.longest_wait_quic.max(report.longest_wait_websocket);
        ensure!(
            longest_wait < API_OUTAGE / 2,
            "the clients waited for the API server: {report:?}"
        );
        chat.expect_untouched(&pods)
    })
}
