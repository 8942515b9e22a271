//! Fills a conversation, and reads the newest page of its history.

use std::time::Instant;

use anyhow::{Result, bail};
use chat_wire::{
    frame::{Body, Credit, Frame, HistoryGet, Lane, history_get::From, target::To},
    ids::UserId,
};

use crate::{
    link::{Link, Seen, Target, Transport},
    message,
    service::PAGE,
};

/// Sends `count` texts of `len` bytes, many in flight, and waits for all answers.
///
/// # Errors
/// If the connection fails.
pub(crate) async fn send_texts(
    target: &Target,
    from: &str,
    to: &str,
    count: u64,
    len: usize,
) -> Result<()> {
    let (mut link, _) = Link::open(target, Transport::WebSocket, from, 1, None).await?;
    let to = To::Name(to.to_owned());
    let origin = Instant::now();
    let (mut sent, mut answered, mut req) = (0, 0, 0);
    while answered < count {
        while sent < count && sent - answered < 128 {
            req += 1;
            sent += 1;
            link.queue(&message::send(req, &to, len, message::stamp(origin)));
        }
        link.flush().await?;
        let mut next = Some(link.seen().await?);
        while let Some(seen) = next {
            answered += u64::from(matches!(seen, Seen::Answer(..)));
            next = match link.arrived()? {
                Some(frame) => Some(link.look(frame)?),
                None => None,
            };
        }
    }
    Ok(())
}

/// The newest messages of `reader` from `sender`.
///
/// # Errors
/// If they are fewer than a page.
pub(crate) async fn page(link: &mut Link, req: u32) -> Result<()> {
    page_of(link, UserId::of("default", "sender").0, req).await
}

/// The same of any conversation.
///
/// # Errors
/// If they are fewer than a page.
pub(crate) async fn page_of(link: &mut Link, conversation: u64, req: u32) -> Result<()> {
    let get = HistoryGet {
        conversation,
        from: Some(From::Before(0)),
        limit: PAGE,
    };
    link.queue(&Frame::new(req, Body::History(get)));
    link.queue(
        &Body::Credit(Credit {
            lane: Lane::Bulk.into(),
            n: 1,
        })
        .into(),
    );
    link.flush().await?;
    match link.answer(req).await?.body {
        Some(Body::HistoryPage(page)) if page.events.len() == PAGE as usize => Ok(()),
        other => bail!("not a page of {PAGE}: {other:?}"),
    }
}
