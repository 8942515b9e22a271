//! Serves one WebSocket. Requests are handled sequentially, which preserves a sender's order. The sends
//! that have queued up share one transaction, and all queued output is written together.

use std::{
    hash::{DefaultHasher, Hasher as _},
    time::UNIX_EPOCH,
};

use anyhow::{Context as _, Result, bail};
use bytes::Bytes;
use futures_util::{
    FutureExt as _, SinkExt as _, StreamExt as _,
    stream::{SplitSink, SplitStream},
};
use prost::Message as _;
use tokio::{net::TcpStream, sync::mpsc};
use tokio_websockets::{Message, ServerBuilder, WebSocketStream};

use crate::{
    database::{BATCH, Database},
    frames::{
        Body, Event, EventBatch, Frame, GroupState, HistoryPage, Payload, Send, Sent, Welcome,
        encode,
    },
    online::Online,
};

/// When so many wait, requests are not read and deliveries are missed.
const OUTBOX_FRAMES: usize = 4096;

type Socket = WebSocketStream<TcpStream>;

pub async fn serve(stream: TcpStream, database: &Database, online: &Online) -> Result<()> {
    stream.set_nodelay(true)?;
    let (_, socket) = Box::pin(ServerBuilder::new().accept(stream)).await?;
    let (sink, mut source) = socket.split();
    let Some(Body::Hello(hello)) = read(&mut source).await?.body else {
        bail!("the first frame is not HELLO");
    };
    let (user, device) = (
        user_id(hello.token.trim_start_matches("dev:")),
        hello.device,
    );
    let cursor = match hello.resume {
        Some(resume) => Some(resume.inbox_seq),
        None => database.cursor(user, device).await?,
    };
    let (outbox, queued) = mpsc::channel(OUTBOX_FRAMES);
    tokio::spawn(write(queued, sink));
    outbox
        .send(encode(0, Body::Welcome(Welcome { user })))
        .await?;
    online.attach(user, outbox.clone());
    let session = Session {
        database,
        online,
        user,
        device,
        outbox,
    };
    let ended = session.run(cursor, source).await;
    online.detach(user, &session.outbox);
    ended
}

struct Session<'a> {
    database: &'a Database,
    online: &'a Online,
    user: i64,
    device: i64,
    outbox: mpsc::Sender<Bytes>,
}

impl Session<'_> {
    async fn run(&self, mut cursor: Option<i64>, mut source: SplitStream<Socket>) -> Result<()> {
        while let Some(after) = cursor {
            let events = self.database.pending(self.user, after).await?;
            cursor = events.get(BATCH - 1).map(|last| last.inbox_seq);
            self.outbox.send(batch(events)).await?;
        }
        let mut sends = Vec::new();
        loop {
            let arrived = (sends.len() < BATCH).then(|| read(&mut source).now_or_never());
            let frame = match arrived.flatten() {
                Some(frame) => frame?,
                None => {
                    self.send_all(std::mem::take(&mut sends)).await?;
                    read(&mut source).await?
                }
            };
            // One statement cannot store a send and its retry, and no other request may overtake a send.
            let is_repeated = |send: &Send| {
                sends
                    .iter()
                    .any(|(_, it): &(_, Send)| it.client_msg_id == send.client_msg_id)
            };
            if !matches!(&frame.body, Some(Body::Send(send)) if !is_repeated(send)) {
                self.send_all(std::mem::take(&mut sends)).await?;
            }
            let answer = match frame.body {
                Some(Body::Send(send)) => {
                    sends.push((frame.req, send));
                    continue;
                }
                Some(Body::GroupCreate(create)) => self.create_group(&create.members).await?,
                Some(Body::HistoryGet(get)) => {
                    let events = self
                        .database
                        .page(self.user, get.conversation, get.limit.into())
                        .await?;
                    Body::HistoryPage(HistoryPage { events })
                }
                Some(Body::Ack(ack)) => {
                    self.database
                        .move_cursor(self.user, self.device, ack.inbox_seq)
                        .await?;
                    continue;
                }
                _ => continue,
            };
            self.outbox.send(encode(frame.req, answer)).await?;
        }
    }

    async fn send_all(&self, sends: Vec<(u32, Send)>) -> Result<()> {
        if sends.is_empty() {
            return Ok(());
        }
        let (mut requests, mut inboxes, mut messages) = (Vec::new(), Vec::new(), Vec::new());
        for (req, send) in sends {
            let to = send.to.context("a SEND to nobody")?;
            let (inbox, conversation) = match to.group {
                0 => (user_id(&to.name), self.user),
                group => (group, group),
            };
            requests.push((req, inbox, conversation));
            inboxes.push(inbox);
            messages.push(Payload {
                content: send.content,
                client_msg_id: send.client_msg_id,
            });
        }
        let ts_ms = UNIX_EPOCH.elapsed()?.as_millis().try_into()?;
        let ids = self.database.insert(&inboxes, self.user, ts_ms, &messages);
        let stored = ids.await?.into_iter().zip(messages);
        for ((req, inbox, conversation), ((msg_id, copy), message)) in
            requests.into_iter().zip(stored)
        {
            let sent = Sent {
                client_msg_id: message.client_msg_id.clone(),
                msg_id,
            };
            let event = Event {
                inbox_seq: msg_id,
                conversation,
                ts_ms,
                sender: self.user,
                message: Some(message),
            };
            if let Some(inbox_seq) = copy {
                let copy = Event {
                    inbox_seq,
                    conversation: inbox,
                    ..event.clone()
                };
                self.online.deliver(self.user, &batch(vec![copy]));
            }
            self.online.deliver(inbox, &batch(vec![event]));
            self.outbox.send(encode(req, Body::Sent(sent))).await?;
        }
        Ok(())
    }

    async fn create_group(&self, others: &[String]) -> Result<Body> {
        let members: Vec<_> = others
            .iter()
            .map(|name| user_id(name))
            .chain([self.user])
            .collect();
        let group = self.database.create_group(&members).await?;
        self.online.add_group(group, members);
        let created = Event {
            conversation: group,
            ..Event::default()
        };
        self.online.deliver(group, &batch(vec![created]));
        Ok(Body::GroupState(GroupState { group }))
    }
}

async fn read(source: &mut SplitStream<Socket>) -> Result<Frame> {
    let message = source.next().await.context("the client has left")??;
    Ok(Frame::decode(&message.as_payload()[..])?)
}

async fn write(
    mut queued: mpsc::Receiver<Bytes>,
    mut sink: SplitSink<Socket, Message>,
) -> Result<()> {
    while let Some(frame) = queued.recv().await {
        sink.feed(Message::binary(frame)).await?;
        if queued.is_empty() {
            sink.flush().await?;
        }
    }
    Ok(())
}

fn batch(events: Vec<Event>) -> Bytes {
    encode(0, Body::EventBatch(EventBatch { events }))
}

/// In place of a table of users.
fn user_id(name: &str) -> i64 {
    let mut hasher = DefaultHasher::new();
    hasher.write(name.as_bytes());
    hasher.finish().cast_signed()
}
