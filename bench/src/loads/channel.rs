//! A large channel of which only some members are online, as a [`Service`] for the group load.

use std::time::Duration;

use anyhow::{Result, bail, ensure};
use bytes::Bytes;
use chat_wire::frame::{
    Body, Credit, Event, Frame, GroupAdd, GroupCreate, HistoryGet, Lane, history_get::From,
    target::To,
};
use prost::Message as _;

use crate::{
    link::Link,
    meter,
    node::{self, Node},
    service::{Chat, Device, Received, Service, Session, names, open_all},
};

/// Users that one request adds, below the default of `cluster.group_members`.
const USERS_PER_REQUEST: usize = 1_000;
/// The number of every read of a follower, which no SEND reaches.
const READ_REQ: u32 = u32::MAX;
/// A node is at rest when it has logged nothing for this long, which exceeds its batching delays.
const QUIET: Duration = Duration::from_millis(1_500);

fn op_id() -> Bytes {
    Bytes::copy_from_slice(uuid::Uuid::now_v7().as_bytes())
}

/// Makes a change of a group, and repeats it while the server is busy. Returns the group's id.
async fn change(link: &mut Link, body: Body) -> Result<u64> {
    let request = Frame::new(1, body);
    loop {
        link.queue(&request);
        link.flush().await?;
        match link.answer(1).await?.body {
            Some(Body::GroupState(state)) => return Ok(state.group),
            Some(Body::Error(error)) if error.retryable => {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
            other => bail!("the group was not changed: {other:?}"),
        }
    }
}

/// Creates a channel whose owner is the first of `members`.
///
/// # Errors
/// If a request is refused for good.
pub(crate) async fn create(chat: &Chat, members: &[String]) -> Result<u64> {
    let link = &mut chat.open(&members[0], 0).await?.link;
    let create = GroupCreate {
        op_id: op_id(),
        name: "bench".into(),
        members: Vec::new(),
        channel: true,
    };
    let group = change(link, Body::GroupCreate(create)).await?;
    for members in members[1..].chunks(USERS_PER_REQUEST) {
        let (op_id, members) = (op_id(), members.to_vec());
        change(
            link,
            Body::GroupAdd(GroupAdd {
                op_id,
                group,
                members,
            }),
        )
        .await?;
    }
    Ok(group)
}

/// Waits until a node logs nothing any more, and returns the bytes that it has logged so far.
///
/// # Errors
/// If the node does not answer.
pub(crate) async fn logged_at_rest(node: &Node) -> Result<f64> {
    let mut before = -1.0;
    loop {
        let logged = meter::sum(
            &node::get(node, "/metrics").await?,
            "chatd_log_written_bytes_total",
        );
        ensure!(
            logged.is_finite(),
            "the node does not report the bytes that it has logged"
        );
        if logged <= before {
            return Ok(logged);
        }
        before = logged;
        tokio::time::sleep(QUIET).await;
    }
}

/// Servers on which a group gets offline members until it has `members`.
pub(crate) struct Large<'a> {
    pub(crate) chat: Chat,
    pub(crate) members: usize,
    /// The node that must be at rest before the members connect.
    pub(crate) node: &'a Node,
}

impl Service for Large<'_> {
    type Session = Follower;

    fn processes(&self) -> &[u32] {
        self.chat.processes()
    }

    async fn open(&self, name: &str, place: usize) -> Result<Follower> {
        Ok(Follower {
            device: self.chat.open(name, place).await?,
            cursor: None,
            head: 0,
            is_reading: false,
        })
    }

    async fn group(&self, online: &[String]) -> Result<(To, Vec<Follower>)> {
        let all = [
            online,
            &names("offline", self.members.saturating_sub(online.len())),
        ]
        .concat();
        let group = create(&self.chat, &all).await?;
        logged_at_rest(self.node).await?;
        let mut followers = open_all(self, online, 0).await?;
        for follower in &mut followers {
            while follower.cursor.is_none() {
                follower.next().await?;
            }
        }
        Ok((To::Group(group), followers))
    }
}

/// A device that follows a channel as clients do: it takes the events that come with a head, and
/// reads those that do not.
pub(crate) struct Follower {
    device: Device,
    cursor: Option<u64>,
    head: u64,
    is_reading: bool,
}

impl Follower {
    fn receive(&mut self, frame: Bytes) -> Result<Received> {
        let (conversation, events) = match Frame::decode(frame.clone())?.body {
            Some(Body::GroupHead(head)) => {
                self.head = head.group_seq;
                (head.group, head.events)
            }
            Some(Body::HistoryPage(page)) => {
                let lane = Lane::Bulk.into();
                self.device
                    .link
                    .queue(&Body::Credit(Credit { lane, n: 1 }).into());
                self.is_reading = false;
                (page.conversation, page.events)
            }
            _ => return self.device.receive(frame),
        };
        let before = self.cursor.unwrap_or(self.head);
        let advance = |cursor, event: &Event| cursor + u64::from(event.group_seq == cursor + 1);
        let cursor = *self.cursor.insert(events.iter().fold(before, advance));
        if cursor < self.head && !std::mem::replace(&mut self.is_reading, true) {
            let from = Some(From::AfterSeq(cursor));
            let get = HistoryGet {
                conversation,
                from,
                limit: 0,
            };
            self.device
                .link
                .queue(&Frame::new(READ_REQ, Body::History(get)));
        }
        Ok(match u32::try_from(cursor - before)? {
            0 => Received::Other,
            count => Received::Messages(count, frame),
        })
    }
}

impl Session for Follower {
    fn send(&mut self, to: &To, stamp: u64) {
        self.device.send(to, stamp);
    }

    async fn flush(&mut self) -> Result<()> {
        self.device.flush().await
    }

    async fn next(&mut self) -> Result<Received> {
        let frame = self.device.link.frame().await?;
        self.receive(frame)
    }

    fn arrived(&mut self) -> Result<Option<Received>> {
        let frame = self.device.link.arrived()?;
        frame.map(|frame| self.receive(frame)).transpose()
    }

    fn stamps(_: Bytes) -> Result<Vec<u64>> {
        bail!("the group load counts a follower's messages, and reads no stamps")
    }
}
