//! Runs the Kubernetes quick start of the README.

use anyhow::{Context as _, Result, ensure};
use chat_tests::node::workspace;

use crate::{
    chat::Chat,
    harness::Harness,
    kube::{eventually, output},
};

pub(super) fn run(harness: &mut Harness) -> Result<()> {
    let readme = std::fs::read_to_string(workspace().join("README.md"))?;
    // Helm takes its default namespace from the environment, so the commands stay as they are.
    let kube = harness.namespace()?;
    for command in commands(&readme)? {
        let mut command = command.to_owned();
        if command.contains("charts/chat-operator") && !harness.images.are_default() {
            command = format!("{command} {}", harness.operator.image_flags);
        }
        println!("  $ {command}");
        let printed = output(kube.command("sh").args(["-c", &command]), "");
        let printed = printed.with_context(|| command.clone())?;
        if command.starts_with("helm test") {
            ensure!(printed.contains("Succeeded"), "no test ran:\n{printed}");
        }
    }
    let chat = Chat::new(&kube, "chat");
    chat.wait_healthy()?;
    for objects in [
        "pvc --all".to_owned(),
        format!("namespace {}", kube.namespace),
    ] {
        eventually("the deletion of the data to be refused", || {
            let answer = kube.kubectl(&format!("delete {objects} --dry-run=server"));
            let answer = answer.unwrap_or_else(|error| format!("{error:#}"));
            ensure!(answer.contains("chat.dev/allow-deletion=true"), "{answer}");
            Ok(())
        })?;
    }
    harness.clients(&chat)?.finish().map(drop)
}

/// The lines of the first code block that installs a chart.
fn commands(readme: &str) -> Result<Vec<&str>> {
    let mut blocks = readme.split("```").skip(1).step_by(2);
    let block = blocks.find(|block| block.contains("helm install"));
    let block = block.context("README.md has no code block with `helm install`")?;
    let lines = block.lines().skip(1).map(str::trim);
    Ok(lines.filter(|line| !line.is_empty()).collect())
}
