//! Scenarios that measure. They report a figure beside its target and do not fail on it.

use std::{process::Command, thread::sleep, time::Duration};

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};

use super::needs_local;
use crate::{
    clients::{Clients, edge_settings_for_one_address},
    harness::{Harness, three_pods},
    kube::{output, text},
};

pub(super) fn quiet(harness: &mut Harness) -> Result<()> {
    needs_local(harness, "reads the audit log of the API server")?;
    harness.with_clients(|harness, chat, _| {
        let before = chat.kube.control("audit-log")?.matches('\n').count();
        ensure!(before > 0, "the audit log does not record the operator");
        sleep(Duration::from_secs(60));
        let (mut writes, mut renewals) = (0, 0);
        for line in chat.kube.control("audit-log")?.lines().skip(before) {
            let event: Value = serde_json::from_str(line)?;
            let object = &event["objectRef"];
            if object["resource"] == "leases" {
                renewals += 1;
            } else if object["namespace"] == chat.kube.namespace.as_str() {
                println!("  {} {}", text(&event["verb"]), text(&event["requestURI"]));
                writes += 1;
            }
        }
        let measured = format!("{writes}, besides {renewals} Lease renewals");
        harness.figure("API writes in a minute for a quiet cluster", &measured, "0");
        Ok(())
    })
}

pub(super) fn roll_under_load(harness: &mut Harness) -> Result<()> {
    let mut spec = three_pods();
    spec["settings"] = json!({"edge": edge_settings_for_one_address()});
    let chat = harness.cluster(&spec)?;
    let image = harness.images.reference("chat-e2e");
    let clients = Clients::start(&chat, &image, 1_000, Duration::from_secs(3))?;
    let (pods, baseline) = (chat.pods()?, clients.progress()?);
    chat.rollout_restart()?;
    chat.wait_rolled(&pods)?;
    let roll = clients.finish()?;
    for (transport, longest, before) in [
        (
            "WebSocket",
            roll.longest_wait_websocket,
            baseline.longest_wait_websocket,
        ),
        ("QUIC", roll.longest_wait_quic, baseline.longest_wait_quic),
    ] {
        let (longest, before) = (longest.as_secs_f32(), before.as_secs_f32());
        harness.figure(
            &format!("Longest wait for SENT in a roll with 1,000 clients, {transport}"),
            &format!("{longest:.2} s, against {before:.2} s before the roll"),
            "1 s",
        );
    }
    Ok(())
}

pub(super) fn operator_memory(harness: &mut Harness) -> Result<()> {
    let this = std::env::current_exe()?;
    let mut measure = Command::new(this.with_file_name("../debug/examples/memory"));
    let printed = output(measure.arg(this.with_file_name("chat-operator")), "")?;
    let last = printed.lines().last().unwrap_or_default();
    let mib: f32 = last
        .parse()
        .with_context(|| format!("`{last}` is no number"))?;
    let what = "Operator memory with 200 ChatClusters on a fake API server";
    harness.figure(what, &format!("{mib:.0} MiB"), "100 MiB");
    Ok(())
}
