//! Reads of new connections on a grown server, one request at a time.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use chat_wire::frame::{Body, ConversationsGet, Frame, HistoryGet, history_get::From};
use tokio::time::timeout;

use super::figures::Figure;
use crate::{
    link::Link,
    loads::{
        fill::{self, READERS_PER_SENDER},
        pages,
        pairs::WITHIN,
    },
    report::median,
    service::{Chat, PAGE, Service as _, open_all},
    usage::ThreadTimes,
};

pub(crate) const SAMPLED_INBOXES: usize = 256;
/// A series of reads ends early after this long, which bounds the run of a slow binary.
const SERIES_LIMIT: Duration = Duration::from_secs(4);
const CACHED_READS: usize = 4_000;

/// The median latency and the mean server CPU of a series of reads.
struct Series {
    reads: usize,
    ms: f64,
    cpu_us: f64,
}

async fn series(
    chat: &Chat,
    count: usize,
    mut read: impl AsyncFnMut(usize) -> Result<()>,
) -> Result<Series> {
    let (before, origin) = (ThreadTimes::of(chat.processes()), Instant::now());
    let mut times_ms = Vec::new();
    for index in 0..count {
        let started = Instant::now();
        let answered = timeout(WITHIN, read(index)).await;
        answered.context("a read gets no answer")??;
        times_ms.push(started.elapsed().as_secs_f64() * 1e3);
        if origin.elapsed() > SERIES_LIMIT {
            break;
        }
    }
    let cpu_seconds = ThreadTimes::of(chat.processes()).seconds_since(&before)?;
    Ok(Series {
        reads: times_ms.len(),
        ms: median(&times_ms),
        cpu_us: cpu_seconds * 1e6 / times_ms.len() as f64,
    })
}

async fn ask(link: &mut Link, req: u32, body: Body) -> Result<Option<Body>> {
    link.queue(&Frame::new(req, body));
    link.flush().await?;
    Ok(link.answer(req).await?.body)
}

/// The conversation list of ordinary inboxes, and then the history of each one's newest conversation.
pub(super) async fn first_screens(chat: &Chat) -> Result<Vec<(Figure, f64)>> {
    let mut devices = open_all(chat, &fill::inbox_names(SAMPLED_INBOXES), 0).await?;
    let mut newest = Vec::new();
    let lists = series(chat, devices.len(), async |index| {
        let get = Body::Conversations(ConversationsGet::default());
        match ask(&mut devices[index].link, 1, get).await? {
            Some(Body::ConversationsPage(page)) => {
                // Among many inboxes, a few have no message yet.
                newest.extend(
                    page.conversations
                        .first()
                        .map(|it| (index, it.conversation)),
                );
                Ok(())
            }
            other => bail!("expected a conversation list, got {other:?}"),
        }
    })
    .await?;
    ensure!(!newest.is_empty(), "the sampled inboxes are empty");
    let mut events = 0;
    let histories = series(chat, newest.len(), async |nth| {
        let (index, conversation) = newest[nth];
        let get = HistoryGet {
            conversation,
            from: Some(From::Before(0)),
            limit: PAGE,
        };
        match ask(&mut devices[index].link, 2, Body::History(get)).await? {
            Some(Body::HistoryPage(page)) if !page.events.is_empty() => {
                events += page.events.len();
                Ok(())
            }
            other => bail!("expected a history page, got {other:?}"),
        }
    })
    .await?;
    let events = events as f64 / histories.reads as f64;
    Ok(vec![
        (Figure::ListTime, lists.ms),
        (Figure::ListCpu, lists.cpu_us),
        (Figure::HistoryTime, histories.ms),
        (Figure::HistoryCpu, histories.cpu_us),
        (Figure::HistoryEvents, events),
    ])
}

/// The user ids of the senders, which are the conversations of the readers.
pub(crate) async fn sender_ids(chat: &Chat) -> Result<Vec<u64>> {
    let mut senders = Vec::new();
    for name in fill::sender_names() {
        let (_, welcome) = Link::open(&chat.targets[0], chat.transport, &name, 2, None).await?;
        senders.push(welcome.user);
    }
    Ok(senders)
}

/// The full page of each reader of `size`, read once; and then one such page, read repeatedly.
pub(super) async fn full_pages(chat: &Chat, size: u64) -> Result<Vec<(Figure, f64)>> {
    let senders = sender_ids(chat).await?;
    let mut readers = open_all(chat, &fill::reader_names(size), 0).await?;
    let first = series(chat, readers.len(), async |index| {
        let sender = senders[index / READERS_PER_SENDER];
        pages::page_of(&mut readers[index].link, sender, 1).await
    })
    .await?;
    let cached = series(chat, CACHED_READS, async |index| {
        let req = u32::try_from(index)? + 2;
        pages::page_of(&mut readers[0].link, senders[0], req).await
    })
    .await?;
    Ok(vec![
        (Figure::PageTime, first.ms),
        (Figure::PageCpu, first.cpu_us),
        (Figure::CachedPageTime, cached.ms),
        (Figure::CachedPageCpu, cached.cpu_us),
    ])
}
