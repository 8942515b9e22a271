//! What a user of the realistic workload does between connecting and leaving.

use std::{
    io,
    sync::atomic::Ordering::Relaxed,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail};
use bytes::Bytes;
use chat_wire::{
    frame::{
        Ack, Body, Content, ConversationsGet, Delete, Edit, Frame, HistoryGet, React, Sent,
        content::Kind, event::What, history_get::From, target::To,
    },
    ids::mix64,
};
use prost::Message as _;
use tokio::time::{sleep_until, timeout, timeout_at};

use super::{GROUP_MEMBERS, Pace, Population, name, skewed};
use crate::{
    link::Link,
    loads::{pairs::WITHIN, text::pick},
    message,
    service::{Chat, PAGE},
};

/// A visit has 1 to this many requests after its first screen.
const MAX_REQUESTS: usize = 40;
const CONTACTS: usize = 16;
/// Acknowledgements wait for the next request, unless about ten have queued up.
const MAX_QUEUED_BYTES: usize = 64;

/// Keeps one user online at a time, until it fails. No two slots have a user in common.
pub(super) async fn repeat(users: &Population, chat: &Chat, slot: usize, pace: Pace) -> Result<()> {
    let mean_pause = users.mean_pause(pace);
    let pause = || mean_pause.mul_f64(pick(users.random(), 2_001) as f64 / 1e3);
    let mut due = Instant::now() + pause();
    sleep_until(due.into()).await;
    let own_users = (users.cursors.len() - slot).div_ceil(users.online);
    loop {
        let user = slot + users.online * skewed(users.random(), own_users);
        let started = Instant::now();
        let mut visit = Visit::connect(users, chat, user).await?;
        let conversations = visit.conversations().await?;
        users.latencies().first_screen.record(micros(started))?;
        for _ in 0..=pick(users.random(), MAX_REQUESTS) {
            due += pause();
            while let Ok(frame) = timeout_at(due.into(), visit.link.frame()).await {
                visit.receive(frame?).await?;
            }
            visit.act(&conversations).await?;
        }
    }
}

/// The session of one user.
pub(super) struct Visit<'a> {
    users: &'a Population,
    link: Link,
    user: usize,
    id: u64,
    /// The stamp of the connect. Earlier messages have waited for the user.
    since: u64,
    req: u32,
    /// The newest message of this visit, unless it was deleted.
    last: Option<Sent>,
}

impl<'a> Visit<'a> {
    pub(super) async fn connect(users: &'a Population, chat: &Chat, user: usize) -> Result<Self> {
        let target = &chat.targets[pick(users.random(), chat.targets.len())];
        let (name, cursor) = (name(user), users.cursors[user].load(Relaxed));
        let is_busy = |error: &io::Error| error.kind() == io::ErrorKind::ResourceBusy;
        let opened = async {
            loop {
                match Link::open(target, chat.transport, &name, 1, Some(cursor)).await {
                    // A node that sheds load refuses connections for a moment.
                    Err(error) if error.downcast_ref().is_some_and(is_busy) => {
                        tokio::time::sleep(Duration::from_secs(1)).await
                    }
                    other => return other,
                }
            }
        };
        let (link, welcome) = timeout(WITHIN, opened).await.context("no WELCOME")??;
        Ok(Self {
            users,
            link,
            user,
            id: welcome.user,
            since: message::stamp(users.origin),
            req: 0,
            last: None,
        })
    }

    async fn conversations(&mut self) -> Result<Vec<u64>> {
        let get = Body::Conversations(ConversationsGet::default());
        let Body::ConversationsPage(page) = self.ask(get).await? else {
            bail!("expected a conversation list");
        };
        Ok(page
            .conversations
            .iter()
            .map(|it| it.conversation)
            .collect())
    }

    async fn act(&mut self, conversations: &[u64]) -> Result<()> {
        let percent = pick(self.users.random(), 100);
        if percent < 10 && !conversations.is_empty() {
            let get = HistoryGet {
                conversation: conversations[skewed(self.users.random(), conversations.len())],
                from: Some(From::Before(0)),
                limit: PAGE,
            };
            let started = Instant::now();
            self.ask(Body::History(get)).await?;
            return Ok(self.users.latencies().history.record(micros(started))?);
        }
        let (op_id, last) = (unique_id(), self.last.as_ref());
        let operation = match (percent, last.map(|it| (it.conversation, it.msg_id))) {
            (10..14, Some((conversation, msg_id))) => Body::React(React {
                op_id,
                conversation,
                msg_id,
                emoji: "👍".into(),
                remove: false,
            }),
            (14, Some((conversation, msg_id))) => Body::Edit(Edit {
                op_id,
                conversation,
                msg_id,
                content: Some(Content {
                    kind: Some(Kind::Text(self.users.text())),
                }),
                mentions: Vec::new(),
            }),
            (15, Some((conversation, msg_id))) => {
                self.last = None;
                Body::Delete(Delete {
                    op_id,
                    conversation,
                    msg_id,
                    for_everyone: true,
                })
            }
            _ => return self.send().await,
        };
        self.ask(operation).await.map(drop)
    }

    async fn send(&mut self) -> Result<()> {
        let users = self.users;
        let to_group = pick(users.random(), 5) == 0;
        let to = if to_group {
            To::Group(users.groups[self.user / GROUP_MEMBERS])
        } else {
            let nth = self.user * CONTACTS + skewed(users.random(), CONTACTS);
            let contact = skewed(mix64(nth as u64 + 1), users.cursors.len() - 1);
            To::Name(name(contact + usize::from(contact >= self.user)))
        };
        let frame = message::send_text(0, to, users.text(), message::stamp(users.origin));
        let Body::Sent(sent) = self.ask(frame.body.context("a SEND")?).await? else {
            bail!("expected SENT");
        };
        self.last = Some(sent);
        users.to_groups.fetch_add(to_group.into(), Relaxed);
        users.messages.fetch_add(1, Relaxed);
        Ok(())
    }

    /// Makes a request, and repeats it while it is refused with a retryable error.
    pub(super) async fn ask(&mut self, body: Body) -> Result<Body> {
        self.req += 1;
        let request = Frame::new(self.req, body);
        let answer = async {
            self.link.queue(&request);
            loop {
                self.link.flush().await?;
                let frame = self.link.frame().await?;
                match self.receive(frame).await? {
                    Some(Body::Error(error)) if error.retryable => {
                        let pause = Duration::from_millis(error.retry_after_ms.max(10).into());
                        tokio::time::sleep(pause).await;
                        self.link.queue(&request);
                    }
                    Some(Body::Error(error)) => bail!("{request:?} was refused: {error:?}"),
                    Some(answer) => return Ok(answer),
                    None => {}
                }
            }
        };
        let answer = timeout(WITHIN, answer).await;
        answer.with_context(|| format!("no answer to {request:?}"))?
    }

    /// Acknowledges events and grants credits. Returns the frame if it answers the current request.
    async fn receive(&mut self, bytes: Bytes) -> Result<Option<Body>> {
        self.link.look(bytes.clone())?;
        let frame = Frame::decode(bytes)?;
        match &frame.body {
            Some(Body::Event(batch)) => {
                let (now, mut inbox_seq) = (message::stamp(self.users.origin), 0);
                for event in &batch.events {
                    inbox_seq = inbox_seq.max(event.inbox_seq);
                    if let Some(What::Message(it)) = &event.what
                        && let Some(sent) = message::stamp_of(&it.client_msg_id)
                        && sent >= self.since
                        && event.sender != self.id
                    {
                        self.users
                            .latencies()
                            .delivery
                            .record((now - sent) / 1_000)?;
                    }
                }
                self.users.cursors[self.user].fetch_max(inbox_seq, Relaxed);
                self.link.queue(&Body::Ack(Ack { inbox_seq }).into());
            }
            Some(Body::HistoryPage(_) | Body::ConversationsPage(_)) => self.link.grant_page(),
            _ => {}
        }
        if self.link.queued_bytes() > MAX_QUEUED_BYTES {
            self.link.flush().await?;
        }
        Ok(frame.body.filter(|_| frame.req == self.req))
    }
}

pub(super) fn unique_id() -> Bytes {
    Bytes::copy_from_slice(uuid::Uuid::now_v7().as_bytes())
}

fn micros(since: Instant) -> u64 {
    message::stamp(since) / 1_000
}
