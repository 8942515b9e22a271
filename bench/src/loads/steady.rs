//! An open-loop load of direct and group messages from real clients, whose waits can be read while it
//! runs. A message's number decides its sender and its receivers, so each device checks its own inbox.

use std::{
    collections::{HashMap, HashSet},
    ops::Range,
    sync::{
        Arc, Mutex, MutexGuard, OnceLock, PoisonError,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use anyhow::{Context as _, Result, bail, ensure};
use chat_client::{
    Client, Config, Content, Events, Incoming, Start, Target, Token,
    frame::{Event, content::Kind, event::What},
    ids::{GroupId, mix64},
};
use chat_wire::frame::{Body, Frame, target::To};
use prost::Message as _;
use tokio::{
    task::JoinSet,
    time::{Instant, interval, sleep, timeout},
};

use super::text::Text;
use crate::{
    link::{self, Link, Seen, Transport},
    message,
    node::Node,
    service::{TEXT_BYTES, names},
};

const USERS: usize = 128;
const GROUP_MEMBERS: usize = 8;
/// One message in this many goes to the sender's group, and the others to the sender's partner.
const GROUP_EVERY: usize = 5;
/// Raw sessions, which see the ERROR frames that a real client answers with a silent retry.
const PROBES: usize = 12;
const PROBE_INTERVAL: Duration = Duration::from_millis(200);
/// An answer or a message that takes longer never comes.
const WITHIN: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// What must not happen. A message counts once for each device.
#[derive(Clone, Copy, Default)]
pub(crate) struct Faults {
    pub(crate) lost: usize,
    pub(crate) doubled: usize,
    pub(crate) reordered: usize,
    pub(crate) misdelivered: usize,
    pub(crate) refused: usize,
    pub(crate) error_frames: usize,
    pub(crate) disconnects: usize,
}

#[derive(Default)]
struct Record {
    /// When each message was due, and how long its answer took from then on.
    sends: Vec<(Instant, Option<Duration>)>,
    faults: Faults,
}

/// The state that the tasks of the load share.
#[derive(Default)]
pub(crate) struct Steady {
    record: Mutex<Record>,
    is_ending: AtomicBool,
    /// The number of messages, once all are answered.
    total: OnceLock<usize>,
}

impl Steady {
    /// Sends `rate` messages a second while `work` runs. Then checks each inbox as it was delivered and as
    /// a new device reads it.
    ///
    /// # Errors
    /// If `work` fails, a client ends, or a send is never answered.
    pub(crate) async fn during(
        nodes: &[Node],
        rate: u32,
        work: impl AsyncFnOnce(&Self) -> Result<()>,
    ) -> Result<Faults> {
        let (load, users) = (Arc::new(Self::default()), names("steady", USERS));
        let mut devices = JoinSet::new();
        let clients = load.connect(nodes, &users, 1, &mut devices).await?;
        let mut groups = Vec::new();
        for (members, owner) in users
            .chunks(GROUP_MEMBERS)
            .zip(clients.iter().step_by(GROUP_MEMBERS))
        {
            let created = owner.group_create("steady", members[1..].to_vec()).await?;
            groups.push(GroupId(created.group));
        }
        for (name, node) in names("probe", PROBES).iter().zip(nodes.iter().cycle()) {
            let target = link::Target::trusting(node.address(), None)?;
            let (link, _) = Link::open(&target, Transport::WebSocket, name, 1, None).await?;
            devices.spawn(Arc::clone(&load).probe(link, To::Name(format!("{name}-partner"))));
        }
        let work = async {
            work(&load).await?;
            load.is_ending.store(true, Relaxed);
            anyhow::Ok(())
        };
        tokio::try_join!(work, load.send(&clients, &users, &groups, rate))?;
        let _readers = load.connect(nodes, &users, 2, &mut devices).await?;
        while let Some(checked) = devices.join_next().await {
            checked??;
        }
        Ok(load.record().faults)
    }

    /// The start and the wait of each send that was due in a period, once all of them are answered.
    ///
    /// # Errors
    /// If one is never answered.
    pub(crate) async fn waits(&self, period: &Range<Instant>) -> Result<Vec<(Instant, Duration)>> {
        let answered = || -> Option<Vec<_>> {
            let record = self.record();
            record.sends.last().filter(|(due, _)| *due >= period.end)?;
            let sends = record.sends.iter().filter(|(due, _)| period.contains(due));
            sends.map(|&(due, wait)| Some((due, wait?))).collect()
        };
        loop {
            if let Some(waits) = answered() {
                return Ok(waits);
            }
            ensure!(period.end.elapsed() < WITHIN, "a send gets no answer");
            sleep(POLL_INTERVAL).await;
        }
    }

    fn record(&self) -> MutexGuard<'_, Record> {
        self.record.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn connect(
        self: &Arc<Self>,
        nodes: &[Node],
        users: &[String],
        device: u64,
        devices: &mut JoinSet<Result<()>>,
    ) -> Result<Vec<Client>> {
        let mut clients = Vec::new();
        for (user, name) in users.iter().enumerate() {
            let endpoint = nodes[user % nodes.len()].websocket().parse()?;
            let config = Config {
                start: Start::From(0),
                ..Config::new(endpoint, Token::dev(name.as_str()), device)
            };
            let (client, events) = Client::connect(config).await?;
            devices.spawn(Arc::clone(self).receive(user, events));
            clients.push(client);
        }
        Ok(clients)
    }

    async fn send(
        self: &Arc<Self>,
        clients: &[Client],
        users: &[String],
        groups: &[GroupId],
        rate: u32,
    ) -> Result<()> {
        let (mut pace, mut answers) = (interval(Duration::from_secs(1) / rate), JoinSet::new());
        let mut number: usize = 0;
        while !self.is_ending.load(Relaxed) {
            let due = pace.tick().await;
            self.record().sends.push((due, None));
            let (sender, to) = match stream_of(number) {
                (sender, true) => (sender, Target::Group(groups[sender / GROUP_MEMBERS])),
                (sender, false) => (sender, Target::name(&users[sender ^ 1])),
            };
            let mut text = format!("{number} {}", Text::Words.sample(mix64(number as u64)));
            text.truncate(TEXT_BYTES);
            let pending = clients[sender].send(to, Content::text(text)).await?;
            let load = Arc::clone(self);
            answers.spawn(async move {
                let answer = pending.await;
                load.record().sends[number].1 = Some(due.elapsed());
                if let Err(error) = answer {
                    eprintln!("message {number} was refused: {error}");
                    load.record().faults.refused += 1;
                }
            });
            while answers.try_join_next().is_some() {}
            number += 1;
        }
        timeout(WITHIN, answers.join_all())
            .await
            .context("a send gets no answer")?;
        self.total.get_or_init(|| number);
        Ok(())
    }

    async fn probe(self: Arc<Self>, mut link: Link, to: To) -> Result<()> {
        let mut req: u32 = 0;
        while !self.is_ending.load(Relaxed) {
            req += 1;
            link.queue(&message::send(req, &to, TEXT_BYTES, req.into()));
            link.flush().await?;
            let answer = loop {
                let seen = timeout(WITHIN, link.seen()).await;
                if let Seen::Answer(bytes) = seen.context("a probe gets no answer")?? {
                    break Frame::decode(bytes)?;
                }
            };
            if !matches!(answer.body, Some(Body::Sent(_))) {
                eprintln!("a probe was refused: {answer:?}");
                self.record().faults.error_frames += 1;
            }
            sleep(PROBE_INTERVAL).await;
        }
        Ok(())
    }

    async fn receive(self: Arc<Self>, user: usize, mut events: Events) -> Result<()> {
        let (mut inbox, mut heard) = (
            Inbox {
                user,
                ..Inbox::default()
            },
            Instant::now(),
        );
        loop {
            let Ok(incoming) = timeout(POLL_INTERVAL, events.recv()).await else {
                if let Some(lost) = self.total.get().map(|total| inbox.missing(*total))
                    && (lost == 0 || heard.elapsed() > WITHIN)
                {
                    self.record().faults.lost += lost;
                    return Ok(());
                }
                continue;
            };
            match incoming.context("a client has ended")? {
                Incoming::Event(event) => {
                    heard = Instant::now();
                    if let Some(number) = number_of(&event) {
                        inbox.add(number, &mut self.record().faults);
                    }
                }
                Incoming::Disconnected { .. } => self.record().faults.disconnects += 1,
                Incoming::Gap { oldest, head } => bail!("a gap: {oldest} of {head}"),
                Incoming::Closed(error) => return Err(error.into()),
                _ => {}
            }
        }
    }
}

/// The sender of a message, and whether it goes to the group. Each such stream keeps its order.
const fn stream_of(number: usize) -> (usize, bool) {
    (number % USERS, number.is_multiple_of(GROUP_EVERY))
}

fn number_of(event: &Event) -> Option<usize> {
    let Some(What::Message(message)) = &event.what else {
        return None;
    };
    match message.content.as_ref()?.kind.as_ref()? {
        Kind::Text(text) => text.split(' ').next()?.parse().ok(),
        _ => None,
    }
}

/// The messages that one device has received, with its user's own.
#[derive(Default)]
struct Inbox {
    user: usize,
    seen: HashSet<usize>,
    last: HashMap<(usize, bool), usize>,
}

impl Inbox {
    const fn expects(&self, number: usize) -> bool {
        let (sender, is_group) = stream_of(number);
        let members = if is_group { GROUP_MEMBERS } else { 2 };
        sender / members == self.user / members
    }

    fn add(&mut self, number: usize, faults: &mut Faults) {
        if !self.expects(number) {
            faults.misdelivered += 1;
        } else if !self.seen.insert(number) {
            faults.doubled += 1;
        } else if self.last.insert(stream_of(number), number) > Some(number) {
            faults.reordered += 1;
        }
    }

    fn missing(&self, total: usize) -> usize {
        (0..total)
            .filter(|it| self.expects(*it) && !self.seen.contains(it))
            .count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_inbox_finds_each_kind_of_fault() {
        let (mut inbox, mut faults) = (Inbox::default(), Faults::default());
        for number in [0, 0, 2, USERS, USERS + 1, 1] {
            inbox.add(number, &mut faults);
        }
        assert_eq!(
            [faults.doubled, faults.misdelivered, faults.reordered],
            [1; 3]
        );
        assert_eq!(inbox.missing(USERS + 2), 1, "the group's message 5");
    }
}
