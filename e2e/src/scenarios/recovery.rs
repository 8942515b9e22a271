//! Loses two of three volumes, and runs the forced recovery of the documentation as it is written.

use std::fs;

use anyhow::{Result, ensure};
use chat_tests::node::workspace;

use crate::{
    chat::Chat,
    harness::{Harness, three_pods},
    kube::{TIMEOUT, eventually, output},
};

const PAGE: &str = "docs/kubernetes/recovery.md";
const MESSAGE: &str = "written-before-the-loss";

pub(super) fn run(harness: &mut Harness) -> Result<()> {
    harness.ensure_operator()?;
    let chat = Chat::new(&harness.namespace()?, "chat");
    chat.release(&three_pods(), "--wait")?;
    let kube = &chat.kube;
    chat.as_user("alice", &format!("send bob {MESSAGE}"))?;
    harness.clients(&chat)?.finish()?;
    // The survivor has caught up once the cluster is healthy.
    chat.wait_healthy()?;
    let cluster_id = chat.get()?["status"]["clusterId"].take();

    kube.delete_protected("pvc data-chat-0 data-chat-2", "--wait=false")?;
    kube.kubectl("delete pod chat-0 chat-2 --grace-period=1 --ignore-not-found")?;
    chat.wait_for("Ready", false, "")?;

    let page = fs::read_to_string(workspace().join(PAGE))?;
    let blocks = page.split("```").filter_map(|it| it.strip_prefix("sh\n"));
    let timeout = format!("--timeout={}s", TIMEOUT.as_secs());
    let commands = blocks
        .collect::<String>()
        .replace("--timeout=24h", &timeout);
    let printed = output(&mut kube.shell(&commands), "")?;
    printed.lines().for_each(|line| println!("  {line}"));
    for words in ["nothing was changed", "Done."] {
        ensure!(printed.contains(words), "chatd did not say `{words}`");
    }
    let status = chat.get()?["status"].take();
    ensure!(
        cluster_id.is_string()
            && status["clusterId"] == cluster_id
            && status["replicationFactor"] == 3,
        "{status}"
    );

    let pods = chat.wait_healthy()?;
    chat.wait_for("RetentionPaused", false, "")?;
    let clients = harness.clients(&chat)?;
    chat.kill_and_recover(&pods[1])?;
    clients.finish()?;
    eventually("the message from before the loss", || {
        let history = chat.as_user("bob", "history alice")?;
        ensure!(history.contains(MESSAGE), "{history}");
        Ok(())
    })
}
