//! Tests that retention is paused from a restore until an operator resumes it.

use anyhow::{Result, ensure};
use chat_tests::{
    members::{Members, admin, eventually},
    node::Node,
};

use super::manual::Manual;

const PAUSED: &str = "\nchatd_retention_paused 1\n";
const RESUMED: &str = "\nchatd_retention_paused 0\n";

#[tokio::test(flavor = "multi_thread")]
async fn retention_stays_paused_through_changes_and_restarts_until_it_is_resumed() -> Result<()> {
    let members = Members::new(1, 1)?;
    let manual = Manual::new(&members);
    let old = Node::start_with(manual.backing_up(&members))?;
    let script = "chatctl cluster retention --age 30d --yes; chatctl backup create";
    manual.run(&old, script)?;
    ensure!(!admin(&old).retention_pause().await?.paused);

    let mut node = Node::start_with(manual.restoring(&members))?;
    let output = manual.run(&node, "chatctl cluster retention")?;
    ensure_contains!(output, "age 30d", "is paused");
    // The Kubernetes operator names both limits in this way.
    manual.run(&node, "chatctl cluster retention --age 1d --size 1Gi --yes")?;
    node.kill();
    node.restart()?;
    manual.fails(&node, "chatctl cluster retention --resume", 2, "--yes")?;
    let status = "chatctl cluster status";
    ensure_contains!(manual.run(&node, status)?, "retention is paused");
    ensure_contains!(admin(&node).metrics().await?.text, PAUSED);

    let output = manual.run(&node, &manual.commands("Resume retention"))?;
    ensure_contains!(output, "would delete", "(age 1d, size 1.0 GiB) is resumed");
    ensure!(!manual.run(&node, status)?.contains("paused"));
    // The command returns when shard 0 has committed, and the gauge falls when every shard has.
    eventually(&node, "the end of the pause", async |admin| {
        Ok(admin.metrics().await?.text.contains(RESUMED).then_some(()))
    })
    .await?;

    node.kill();
    node.mark_restored()?;
    node.restart()?;
    // The node pauses by itself, and no request of an administrator is needed.
    eventually(&node, "the pause after a disk snapshot", async |admin| {
        Ok(admin.metrics().await?.text.contains(PAUSED).then_some(()))
    })
    .await?;
    Ok(())
}
