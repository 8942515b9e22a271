//! Tests that a cluster recognizes a cursor from another history.

use chat_tests::{
    cluster,
    node::{Node, Options, all_ready},
    socket::Socket,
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
