//! Measures the memory of a process that decrypts one notification in the largest encrypted group.

use std::{process::Command, time::Instant};

use anyhow::{Context as _, Result, ensure};
use chat_app::{Chat, ChatOptions, GroupKind};
use chat_e2ee::{Device, Plaintext};
use chat_tests::{node::binary, programs::stdout};

use crate::{
    node,
    report::{Threshold, print_highest, print_median},
};

/// The command line of `bench preview`.
#[derive(clap::Args)]
pub(crate) struct Plan {
    /// The devices of the group.
    #[arg(long, default_value_t = 250)]
    devices: u32,
    /// The messages that the device has missed, up to that of the notification.
    #[arg(long, default_value_t = 500, value_parser = clap::value_parser!(u32).range(1..))]
    messages: u32,
}

pub(crate) async fn run(plan: &Plan) -> Result<()> {
    let (program, node) = (binary("examples/preview")?, node::start(None, &[]).await?);
    let directory = node.folder().join("reader");
    let reader = Chat::open(
        &directory.to_string_lossy(),
        "reader",
        ChatOptions::new(node.websocket(), "dev:reader".to_owned()),
    )
    .await?;
    // This publishes the device's keys.
    reader
        .create_group("notes", Vec::new(), GroupKind::Encrypted)
        .await?;
    reader.suspend(0).await?;
    let open = async |name: &str| {
        anyhow::Ok(Device::open(node.connect(name).await?.0, node.folder().join(name)).await?)
    };
    let mut members = Vec::from_iter((2..plan.devices).map(|it| format!("member-{it}")));
    for name in &members {
        open(name).await?;
    }
    members.push("reader".to_owned());
    let (mut writer, text) = (open("writer").await?, "x".repeat(300));
    let (group, mut last) = (writer.create_group("all", &members).await?, 0);
    for _ in 0..plan.messages {
        last = writer.send(group, Plaintext::text(&text)).await?.msg_id;
    }
    writer.sync(group).await?;
    let mut command = Command::new(program);
    command
        .arg(node.quic())
        .args([node.certificate(), directory])
        .args(["reader", &group.to_string(), &last.to_string()]);
    let (mut peaks, mut code, mut times) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..5 {
        let (began, output) = (Instant::now(), stdout(&mut command)?);
        times.push(began.elapsed().as_secs_f64());
        ensure!(output.contains(&text), "the preview is wrong: {output}");
        let megabytes = |name: &str| {
            Some(
                output
                    .split_once(name)?
                    .1
                    .split_whitespace()
                    .next()?
                    .parse::<f64>()
                    .ok()?
                    * 1.024e-3,
            )
        };
        peaks.push(megabytes("VmHWM:").context("no peak")?);
        code.push(megabytes("RssFile:").context("no mapped files")?);
    }
    Threshold::at_most("peak resident memory", "MB", (24.0, 24.0)).print_worst(&peaks);
    print_highest("the program's code in that", "MB", &code);
    print_median("time", "s", &times);
    Ok(())
}
