//! `cargo xtask generate`: writes the files that are generated from code, or checks that they are up to
//! date.

use std::process::{ExitCode, Stdio};

use anyhow::{Context as _, bail};

use crate::{
    npm, root,
    steps::{cargo, step},
};

/// A file, the program whose output it is, and that program's argument.
const GENERATED: &[(&str, &str, &str)] = &[
    (
        "docs/reference/configuration.md",
        "chatd",
        "--print-configuration",
    ),
    ("docs/reference/metrics.md", "chatd", "--print-metrics"),
    ("docs/reference/chatctl.md", "chatctl", "reference"),
    ("docs/reference/crd.md", "chat-operator", "crd-reference"),
    ("crds/chatclusters.chat.dev.yaml", "chat-operator", "crd"),
    (
        "charts/chat-operator/files/chatclusters.chat.dev.yaml",
        "chat-operator",
        "crd",
    ),
    (
        "crds/chatbackups.chat.dev.yaml",
        "chat-operator",
        "backup-crd",
    ),
    (
        "charts/chat-operator/files/chatbackups.chat.dev.yaml",
        "chat-operator",
        "backup-crd",
    ),
];

/// A file, and the program and the test that check it or, on request, write it.
const WRITTEN_BY_TESTS: [(&str, &str, &str); 3] = [
    (
        "chatd/node/tests/standalone/costs.txt",
        "--test=standalone",
        "of_a_request_match_the_snapshot",
    ),
    (
        "charts/chat-cluster/values.schema.json",
        "--test=charts",
        "the_schema_of_chat_cluster_follows_the_crd",
    ),
    (
        "docs/internals/rows.md",
        "--lib",
        "the_manual_has_the_table_of_families",
    ),
];

pub(crate) fn run(check: bool) -> anyhow::Result<ExitCode> {
    // The page comes first, because chatd embeds it.
    if let Some(missing) = npm::install()? {
        bail!("cannot generate the web files: {missing}");
    }
    let script = if check { "check:generated" } else { "generate" };
    let outputs = "web/sdk/gen, chatd/page and chatd/console";
    let mut drifted = !step(outputs, &mut npm::script(script))?;
    for (path, program, argument) in GENERATED {
        let output = cargo(&["run", "--quiet", "--locked", "--package", program])
            .args(["--bin", program, "--", argument])
            .stderr(Stdio::inherit())
            .output()
            .with_context(|| format!("cannot start the generator of {path}"))?;
        if !output.status.success() {
            bail!("what writes {path} failed: {}", output.status);
        }
        let file = root().join(path);
        // A file that is not there yet differs from everything.
        let present = std::fs::read(&file).unwrap_or_default();
        if present == output.stdout {
            println!("--- {path}: up to date");
        } else if check {
            drifted = true;
            println!("--- {path}: FAILED, out of date: run `cargo xtask generate`");
        } else {
            std::fs::write(&file, &output.stdout)
                .with_context(|| format!("cannot write {path}"))?;
            println!("--- {path}: written");
        }
    }
    for (path, program, test) in WRITTEN_BY_TESTS {
        let mut command = cargo(&["test", "--quiet", "--locked", "--workspace", program, test]);
        command.envs((!check).then_some(("CHAT_TESTS_WRITE_DOCS", "1")));
        drifted |= !step(path, &mut command)?;
    }
    Ok(if drifted {
        ExitCode::FAILURE
    } else {
        ExitCode::SUCCESS
    })
}
