//! Tests what the Rust client still writes when it closes.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};
use chat_client::{Content, Incoming, Target, ids::ConversationId};
use chat_tests::{node::Node, wait::TIMEOUT};
use futures_util::future::try_join_all;
use tokio::time::timeout;

/// A mark wakes the connection's task, and each reader closes at another moment of that task's pass.
#[tokio::test(flavor = "multi_thread")]
async fn a_mark_right_before_the_close_arrives() -> Result<()> {
    let node = Node::start()?;
    let (alice, mut events) = node.connect("alice").await?;
    let readers = try_join_all((0..60).map(async |number| {
        let name = format!("reader-{number}");
        let reader = node.connect(&name).await?;
        let sent = alice.send(Target::name(&name), Content::text("hi")).await?;
        anyhow::Ok((reader, sent.await?.msg_id))
    }));
    let mut unseen = BTreeSet::new();
    for (number, ((reader, _events), message)) in (0..).zip(readers.await?) {
        unseen.insert(reader.user().0);
        reader.mark(ConversationId(alice.user().0), message);
        let close_at = Instant::now() + Duration::from_micros(3 * number);
        while Instant::now() < close_at {}
        reader.close().await;
    }
    while !unseen.is_empty() {
        let incoming = timeout(TIMEOUT, events.recv()).await.ok().flatten();
        let incoming = incoming.with_context(|| format!("{} marks are lost", unseen.len()))?;
        if let Incoming::Receipt(receipt) = incoming
            && receipt.seen_up_to > 0
        {
            unseen.remove(&receipt.user);
        }
    }
    Ok(())
}
