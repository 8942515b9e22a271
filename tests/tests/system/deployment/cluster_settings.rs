//! Tests the `cluster.*` settings of a node that starts again.

use anyhow::{Result, ensure};
use chat_tests::{
    node::{Node, binary},
    programs::{exits, output},
    wait::TIMEOUT,
};

use super::with_settings;

fn restart(node: &mut Node, settings: &[&str]) -> Result<serde_json::Value> {
    node.kill();
    node.launch_with(settings)?;
    node.wait_ready(TIMEOUT)?;
    node.json("/v1/settings")
}

#[test]
fn a_changed_limit_is_applied_and_an_unchanged_one_undoes_no_command() -> Result<()> {
    let mut node = Node::start_with(with_settings(&["cluster.shards=2"]).with_admin_token())?;
    let changed = ["cluster.known_users_only=true", "cluster.devices=7"];
    let settings = restart(&mut node, &changed)?;
    ensure!(settings["known_users_only"] == true && settings["devices"] == 7);

    let mut chatctl = node.chatctl()?;
    chat_tests::programs::stdout(chatctl.args(["cluster", "settings", "devices=9"]))?;
    ensure!(restart(&mut node, &changed)?["devices"] == 9);
    node.wait_for_log("chatctl cluster settings devices=7")?;

    let mut check = std::process::Command::new(binary("chatd")?);
    check.args([
        "--check-config",
        "--dev",
        "--set=cluster.shards=8",
        "--data",
    ]);
    exits(
        output(check.arg(node.data()))?,
        2,
        &["chatctl cluster split"],
    )?;
    ensure!(restart(&mut node, &["cluster.shards=8"]).is_err());
    ensure_contains!(node.log(), "chatctl cluster split");
    Ok(())
}
