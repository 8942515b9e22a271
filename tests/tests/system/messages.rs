//! Sends and awaits messages with the client library.

use anyhow::{Context as _, Result};
use chat_client::{Client, Content, Events, Incoming, Target, frame::Sent};
use chat_tests::wait::TIMEOUT;
use tokio::time::timeout;

/// Sends a text to a user, and waits for SENT.
pub(crate) async fn send_text(from: &Client, to: &str, text: &str) -> Result<Sent> {
    let pending = from.send(Target::name(to), Content::text(text)).await?;
    Ok(timeout(TIMEOUT, pending).await??)
}

/// Waits for an event that contains this text.
pub(crate) async fn receive_text(events: &mut Events, text: &str) -> Result<()> {
    let has_text =
        |it| matches!(it, Incoming::Event(it) if format!("{:?}", it.what).contains(text));
    next(events, |incoming| has_text(incoming).then_some(())).await
}

/// Waits for the first item that `find` accepts.
pub(crate) async fn next<T>(
    events: &mut Events,
    mut find: impl FnMut(Incoming) -> Option<T>,
) -> Result<T> {
    let found = timeout(TIMEOUT, async {
        loop {
            if let Some(found) = find(events.recv().await?) {
                return Some(found);
            }
        }
    });
    found.await?.context("the client has ended")
}
