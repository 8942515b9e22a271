//! The example in the documentation of chat-client, run against a real node.

use std::{
    io::{BufRead as _, BufReader},
    process::{Command, Stdio},
    sync::mpsc,
};

use anyhow::Context as _;
use chat_client::{Content, Target};
use chat_tests::{
    node::{Node, Options, binary},
    scratch,
    wait::TIMEOUT,
};

#[test]
fn the_example_of_the_client_library_runs() -> anyhow::Result<()> {
    let node = Node::start()?;
    let mut example = Command::new(binary("examples/hello")?)
        .arg(format!("ws://{}", node.address()))
        .stdout(Stdio::piped())
        .spawn()?;
    let stdout = example.stdout.take().context("the example's output")?;
    let (sender, lines) = mpsc::sync_channel(64);
    std::thread::spawn(move || {
        for line in BufReader::new(stdout).lines().map_while(Result::ok) {
            if sender.send(line).is_err() {
                return;
            }
        }
    });
    let mut output = Vec::new();
    // Its own message comes back as an event: the last thing that it waits for.
    while !output
        .iter()
        .any(|line: &String| line.starts_with("alice: "))
    {
        let Ok(line) = lines.recv_timeout(TIMEOUT) else {
            break;
        };
        output.push(line);
    }
    example.kill()?;
    example.wait()?;
    let text = output.join("\n");
    assert_contains!(text, "connected as alice");
    assert_contains!(text, "is committed");
    assert_contains!(text, "alice: ", "hello");
    Ok(())
}

/// A client that had been sent away by a GOAWAY left each later connection at once, too.
#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_was_sent_away_stays_where_it_comes_next() -> anyhow::Result<()> {
    let mut node = Node::start_with(Options::default().set(&["edge.reconnect_within_ms=0"]))?;
    let (client, mut events) = node.connect("alice").await?;
    tokio::spawn(async move { while events.recv().await.is_some() {} });
    node.terminate()?;
    node.restart()?;
    let here = client.send(Target::name("bob"), Content::text("here again"));
    tokio::time::timeout(TIMEOUT, here.await?)
        .await
        .context("it does not come back")??;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_bot_of_the_rust_guide_replies_and_resumes_after_a_kill() -> anyhow::Result<()> {
    use chat_client::Incoming;
    use tokio::{io::AsyncBufReadExt as _, time::timeout};

    let read = |path| std::fs::read_to_string(chat_tests::node::workspace().join(path));
    let source = read("client/examples/echo.rs")?;
    let guide = read("docs/apps/rust-client.md")?;
    assert!(guide.contains(&source), "copy the example into the guide");

    let (node, folder) = (Node::start()?, scratch::folder()?);
    let (alice, mut events) = node.connect("alice").await?;
    for text in ["one", "two"] {
        alice
            .send(Target::name("echo"), Content::text(text))
            .await?
            .await?;
        let mut bot = tokio::process::Command::new(binary("examples/echo")?)
            .arg(node.websocket())
            .current_dir(&folder)
            .stdout(Stdio::piped())
            .kill_on_drop(true)
            .spawn()?;
        let mut lines = tokio::io::BufReader::new(bot.stdout.take().context("stdout")?).lines();
        let first = timeout(TIMEOUT, lines.next_line()).await??;
        assert_eq!(first, Some(format!("alice wrote {text:?}")));
        loop {
            let incoming = timeout(TIMEOUT, events.recv()).await?.context("closed")?;
            if matches!(incoming, Incoming::Event(event) if event.sender_name == "echo") {
                break;
            }
        }
        bot.kill().await?;
    }
    Ok(())
}
