//! Tests that a cluster recognizes a cursor from another history.

use chat_client::{Client, Config, Events, Incoming, Start, Token};
use chat_tests::{
    cluster,
    node::{Node, Options, all_ready},
    programs::copy_directory,
    socket::Socket,
    wait::TIMEOUT,
};
use chat_wire::codec::Encoding;
use serde_json::{Value, json};

use super::json_client::User;

#[test]
fn a_cursor_from_after_the_snapshots_of_all_disks_gets_gap() -> anyhow::Result<()> {
    let mut nodes = cluster::three(&Options::default())?;
    User::connect(&nodes[0], "bob", 1);
    // For the cluster, this is a start from snapshots after which the device has got event 1.
    nodes.iter_mut().for_each(Node::kill);
    nodes.iter_mut().try_for_each(Node::launch)?;
    all_ready(&mut nodes)?;
    let text = json!({"content": {"text": "another event 1"}});
    User::connect(&nodes[0], "ann", 1).send(&json!("bob"), text);

    let mut socket = Socket::connect(&nodes[1], Encoding::Json);
    let hello = json!({"hello": {"minVersion": 1, "maxVersion": 1, "token": "dev:bob", "device": "1",
        "resume": {"inboxSeq": "1"}}});
    socket.queue_payload(hello.to_string().as_bytes());
    socket.flush();
    let [_welcome, placed] = [(); 2].map(|()| socket.next_payload());
    let placed: Value = serde_json::from_slice(&placed)?;
    assert_eq!(placed["gap"]["head"], "1", "{placed}");
    Ok(())
}

async fn resume(node: &Node, device: u64, start: Start) -> anyhow::Result<(Client, Events)> {
    let mut config = Config::new(node.websocket().parse()?, Token::dev("bob"), device);
    config.start = start;
    Ok(Client::connect(config).await?)
}

/// Takes the next item that moves the cursor, and returns whether it is a gap.
async fn is_gap_next(events: &mut Events) -> anyhow::Result<bool> {
    loop {
        match tokio::time::timeout(TIMEOUT, events.recv()).await? {
            Some(Incoming::Event(_)) => return Ok(false),
            Some(Incoming::Gap { .. }) => return Ok(true),
            Some(_) => {}
            None => anyhow::bail!("the client has ended"),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_device_that_a_snapshot_does_not_know_gets_gap_after_any_number_of_elections()
-> anyhow::Result<()> {
    let (mut node, folder) = (Node::start()?, tempfile::tempdir()?);
    let send = |node: &Node, device| {
        User::connect(node, "ann", device).say(&json!("bob"), "hello");
    };
    let snapshot = folder.path().join("snapshot");
    node.kill();
    copy_directory(node.data(), &snapshot)?;
    node.restart()?;
    // The first device receives the lost event, and the second begins after it.
    let (first, mut events) = resume(&node, 1, Start::Fresh).await?;
    send(&node, 1);
    assert!(!is_gap_next(&mut events).await?);
    let (second, mut events) = resume(&node, 2, Start::Fresh).await?;
    assert!(matches!(events.recv().await, Some(Incoming::Connected(_))));
    let saved = [first, second].map(|it| it.state());

    // A device whose history goes on gets the next event.
    node.kill();
    node.restart()?;
    send(&node, 2);
    let (third, mut events) = resume(&node, 3, Start::Saved(saved[0].clone())).await?;
    assert!(!is_gap_next(&mut events).await?);
    drop(third);

    node.kill();
    std::fs::remove_dir_all(node.data())?;
    copy_directory(&snapshot, node.data())?;
    node.restart()?;
    [3, 4].into_iter().for_each(|id| send(&node, id));
    node.kill();
    node.restart()?;
    for (device, state) in (1..).zip(saved) {
        assert_eq!(state.inbox_seq, 1);
        let (_client, mut events) = resume(&node, device, Start::Saved(state)).await?;
        assert!(is_gap_next(&mut events).await?, "device {device}");
    }
    Ok(())
}
