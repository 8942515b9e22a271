//! Tests what the Rust client still writes when it closes.

use std::{
    sync::Arc,
    task::{Context, Wake, Waker},
};

use anyhow::{Context as _, Result};
use chat_client::{Client, Config, Content, Incoming, Target, Token, ids::ConversationId};
use chat_tests::node::Node;
use futures_util::FutureExt as _;

use crate::messages::next;

/// A waker that calls a function inside the task that wakes it.
struct OnWake<F>(F);

impl<F: Fn()> Wake for OnWake<F> {
    fn wake(self: Arc<Self>) {
        self.0();
    }
}

/// The connection's task reports SENT after it has collected marks and before it writes. The test
/// closes at that moment, as another thread can.
#[tokio::test]
async fn a_mark_and_an_ack_right_before_the_close_arrive() -> Result<()> {
    let node = Node::start()?;
    let (alice, mut alice_events) = node.connect("alice").await?;
    let mut config = Config::new(node.websocket().parse()?, Token::dev("bob"), 1);
    config.auto_ack = false;
    let (bob, mut bob_events) = Client::connect(config).await?;
    let mut receive = async || {
        alice
            .send(Target::name("bob"), Content::text("hi"))
            .await?
            .await?;
        next(&mut bob_events, variant!(Incoming::Event)).await
    };
    let seen = receive().await?;
    let delivered = receive().await?;

    // The runtime has one thread, so SENT cannot arrive before the waker is registered.
    let mut pending = bob.send(Target::name("carol"), Content::text("hi")).await?;
    let conversation = ConversationId(alice.user().0);
    let reader = bob.clone();
    let waker = Waker::from(Arc::new(OnWake(move || {
        reader.mark(conversation, seen.msg_id);
        reader.ack(delivered.inbox_seq);
        reader.close().now_or_never();
    })));
    let mut context = Context::from_waker(&waker);
    assert!(pending.poll_unpin(&mut context).is_pending());

    let closed = next(&mut bob_events, |incoming| {
        matches!(incoming, Incoming::Closed { .. }).then_some(())
    });
    closed.await.context("the client does not close")?;
    let expected = (bob.user().0, seen.msg_id, delivered.msg_id);
    let receipt = next(&mut alice_events, |incoming| match incoming {
        Incoming::Receipt(it) => {
            ((it.user, it.seen_up_to, it.delivered_up_to) == expected).then_some(())
        }
        _ => None,
    });
    receipt.await.context("the mark or the ACK is lost")
}
