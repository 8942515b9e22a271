//! Stores what the session delivers. One transaction holds a batch and its cursor, and the ACK follows it.

use std::{
    convert::Infallible,
    time::{Duration, Instant},
};

use chat_client::{DetailedEvent, EventDetails, Events, Extras, Incoming, State};
use chat_wire::frame::{PresenceState, event::What};
use futures_util::FutureExt as _;

use crate::{
    conversation::Presence,
    error::{ChatError, Result},
    link::Link,
    preview::PREVIEWS,
    runtime::lock,
    shared::{Shared, Status},
    store::Db,
};

const BATCH_ITEMS: usize = 256;
/// An indicator ends by itself, because the signal that it has stopped may be lost.
const TYPING_SHOWN: Duration = Duration::from_secs(6);
/// Indicators end, and the cursors of channels begin, without any item.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);

pub(super) async fn run(shared: &Shared, link: &Link, mut events: Events) -> Result<Infallible> {
    let client = &link.client;
    // Only the server needs the last ACK, and the conversations have their own marks.
    let cursor = || State {
        acked: 0,
        marks: [].into(),
        ..client.state()
    };
    let mut stored = cursor();
    client.ack(stored.inbox_seq);
    loop {
        let first = tokio::time::timeout(IDLE_INTERVAL, events.recv_with_extras())
            .await
            .ok()
            .flatten();
        let waiting = std::iter::from_fn(|| events.recv_with_extras().now_or_never().flatten());
        let batch = Vec::from_iter(first.into_iter().chain(waiting).take(BATCH_ITEMS));
        let reached = cursor();
        // A stream ends before its message is stored, so that no update shows both.
        let has_ended_stream = end_streams(shared, &batch);
        if !batch.is_empty() || reached != stored {
            shared.store.write(|db| {
                batch.iter().try_for_each(|(item, details, extras)| {
                    store(db, shared, link, item, *details, extras)
                })?;
                // A new device has no cursor before its first session.
                if reached == stored {
                    Ok(())
                } else {
                    db.store_cursor(&reached)
                }
            })?;
        }
        if batch
            .iter()
            .any(|(item, ..)| matches!(item, Incoming::Event(_)))
        {
            client.ack(reached.inbox_seq);
        }
        stored = reached;
        let has_ended = lock(&shared.signals)
            .typing
            .extract_if(.., |_, end| *end <= Instant::now())
            .count()
            > 0;
        if has_ended || has_ended_stream || !batch.is_empty() {
            batch
                .into_iter()
                .try_for_each(|(item, ..)| signal(shared, item))?;
            shared.store.notify();
        }
        tokio::task::yield_now().await;
    }
}

/// Ends the streams whose messages have come. Returns whether another has ended in silence.
fn end_streams(shared: &Shared, batch: &[(Incoming, EventDetails, Extras)]) -> bool {
    let streams = &mut lock(&shared.signals).streams;
    for (item, _, extras) in batch.iter().filter(|it| !it.2.fields.is_empty()) {
        if let Incoming::Event(it) = item {
            streams.finish(it.conversation, it.sender, &extras.fields);
        }
    }
    streams.expire(Instant::now())
}

fn store(
    db: &Db<'_>,
    shared: &Shared,
    link: &Link,
    item: &Incoming,
    details: EventDetails,
    extras: &Extras,
) -> Result<()> {
    match item {
        Incoming::Event(event) | Incoming::ChannelEvent(event) => {
            db.store_event(DetailedEvent::new(event.clone(), details).with_extras(extras.clone()))
        }
        Incoming::Connected(it) => {
            db.accept_server(&shared.options, it.generation, link.client.server_time_ms())?;
            db.set(PREVIEWS, &link.client.supports(PREVIEWS))
        }
        Incoming::Gap { .. } => db.store_gap(),
        Incoming::ChannelGap { group, .. } => db.store_channel_gap(group.0),
        Incoming::GroupDeleted(group) => db.store_group_deletion(group.0),
        Incoming::Receipt(it) if it.user == db.me || it.user == it.conversation => {
            db.store_receipt(it)
        }
        _ => Ok(()),
    }
}

fn signal(shared: &Shared, item: Incoming) -> Result<()> {
    let mut signals = lock(&shared.signals);
    match item {
        Incoming::Connected(_) => shared.set_status(Status::Online),
        Incoming::Disconnected { reason, .. } => {
            signals.presence.clear();
            shared.set_status(Status::Offline {
                error: ChatError::offline(reason),
            });
        }
        Incoming::Closed(error) => return Err(error.into()),
        Incoming::AccountData(_) | Incoming::Gap { .. } => shared.account_changed.notify_one(),
        Incoming::Receipt(it) => {
            signals.raise_marks(it.conversation, it.user, it.delivered_up_to, it.seen_up_to)
        }
        Incoming::Presence(it) => {
            let presence = Presence {
                is_online: it.state() == PresenceState::Online,
                last_seen_at: Some(it.last_seen_ms).filter(|ms| *ms != 0),
            };
            signals.presence.insert(it.user, presence);
        }
        Incoming::Signal(it) if it.kind == "stream" => {
            signals.streams.add(it.conversation.0, it.user.0, &it.data);
        }
        Incoming::Typing(it) if it.on => drop(
            signals
                .typing
                .insert((it.conversation, it.user), Instant::now() + TYPING_SHOWN),
        ),
        Incoming::Typing(it) => drop(signals.typing.remove(&(it.conversation, it.user))),
        Incoming::Event(it) if matches!(it.what, Some(What::Message(_))) => {
            signals.typing.remove(&(it.conversation, it.sender));
        }
        _ => {}
    }
    Ok(())
}
