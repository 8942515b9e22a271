//! Tests presence across real nodes when the leader of a watched user's shard goes down or restarts.

use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use chat_tests::{
    cluster, frames,
    node::{Node, Options},
    socket::Socket,
};
use chat_wire::{
    frame::{Body, PresenceState, PresenceSubscribe},
    ids::{MsgId, UserId},
};

/// Who leads the shard of the one who is written to.
fn writes(nodes: &[Node], from: &mut Socket, req: u32, to: &str) -> anyhow::Result<usize> {
    match from.ask(req, frames::text(req, to, "hi").body.context("a SEND")?) {
        Body::Sent(sent) => cluster::leads(nodes, MsgId(sent.msg_id).shard().0),
        other => bail!("{other:?}"),
    }
}

fn sees(socket: &mut Socket, state: PresenceState) {
    while !matches!(socket.next().body, Some(Body::Presence(it)) if it.state() == state) {}
}

/// The periodic refresh alone would reach one session per second, and take twenty seconds.
#[test]
fn subscribers_soon_see_a_user_go_offline_with_a_dead_leader() -> anyhow::Result<()> {
    let mut nodes = cluster::three(&Options::default().with_fixed_leaders())?;
    let mut scout = Socket::device(&nodes[0], "scout", 1).0;
    let stays = writes(&nodes, &mut scout, 2, "ann")?;
    let (mut req, mut name, mut ends) = (2, String::new(), stays);
    while ends == stays {
        req += 1;
        name = format!("person-{req}");
        ends = writes(&nodes, &mut scout, req, &name)?;
    }
    let mut watched = Socket::device(&nodes[ends], &name, 1).0;
    writes(&nodes, &mut watched, 2, "ann")?;
    let mut anns: Vec<_> = (1..=20)
        .map(|it| Socket::device(&nodes[stays], "ann", it).0)
        .collect();
    for ann in &mut anns {
        let users = vec![UserId::of("default", &name).0];
        ann.queue(&chat_wire::frame::Frame::new(
            2,
            Body::PresenceSubscribe(PresenceSubscribe { users }),
        ));
        ann.flush();
        sees(ann, PresenceState::Online);
    }
    nodes[ends].kill();
    let began = Instant::now();
    for ann in &mut anns {
        sees(ann, PresenceState::Offline);
        ensure!(
            began.elapsed() < Duration::from_secs(12),
            "only the refresh tells them"
        );
    }
    Ok(())
}

/// Closes the connection when the server says GOAWAY.
fn leaves_on_goaway(mut socket: Socket) {
    while !matches!(socket.next().body, Some(Body::Goaway(_))) {}
}

#[test]
fn a_user_who_is_online_at_a_graceful_restart_was_last_seen_then() -> anyhow::Result<()> {
    let mut node = Node::start()?;
    let mut bob = Socket::device(&node, "bob", 1).0;
    let hello = frames::text(2, "ann", "hi").body.context("a SEND")?;
    let Body::Sent(sent) = bob.ask(2, hello) else {
        bail!("the message was refused");
    };
    // The time of the connect must differ from that of the restart.
    std::thread::sleep(Duration::from_millis(300));
    let bob = std::thread::spawn(move || leaves_on_goaway(bob));
    node.terminate()?;
    ensure!(bob.join().is_ok(), "no GOAWAY");
    node.restart()?;
    let mut ann = Socket::device(&node, "ann", 1).0;
    let users = vec![UserId::of("default", "bob").0];
    let subscribe = Body::PresenceSubscribe(PresenceSubscribe { users });
    ann.queue(&chat_wire::frame::Frame::new(2, subscribe));
    ann.flush();
    loop {
        if let Some(Body::Presence(presence)) = ann.next().body {
            ensure!(presence.last_seen_ms >= sent.ts_ms + 250, "{presence:?}");
            return Ok(());
        }
    }
}
