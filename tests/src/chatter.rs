//! A background workload for fault tests and benchmarks. Users chat continuously through all nodes, and a
//! final check verifies that their devices have every acknowledged message.

mod device;

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use chat_client::{Backoff, Client, Config, Endpoint, Events, Start, Token, ids::GroupId};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use tokio::{
    sync::watch,
    task::JoinHandle,
    time::{Instant, timeout},
};

use self::device::{Device, fresh_device};
use crate::{
    checker::{Attempt, Change, Checker, Place, Report, View, World},
    node::Node,
};

/// Two for each way between three nodes, so that each shard is written to from all of them.
const USERS: u32 = 12;
/// The default time between two messages of one person.
const PACE: Duration = Duration::from_millis(50);
const GROUP_MEMBERS: u32 = 8;
/// Devices that connect at once.
const CONNECT_AT_ONCE: usize = 32;
/// Whoever waits longer, waits for ever.
const WITHIN: Duration = Duration::from_secs(120);

/// The users who take part, and how they connect.
pub struct Participants {
    /// An even number of people.
    pub people: u32,
    /// The time between two messages of one person.
    pub pace: Duration,
    /// The start of every user name. These users must have empty inboxes.
    pub prefix: String,
    /// Configures a device.
    pub config: Box<Configure>,
    /// Whether the pace holds however many messages are unanswered, as a benchmark needs.
    pub is_open_loop: bool,
    /// Whether the people also write to groups of eight.
    pub has_groups: bool,
    /// Makes the text of a message, which must begin with its number and a space.
    pub text: fn(u32) -> String,
}

/// Makes a client configuration from the number of a person, the user name and the device.
pub type Configure = dyn Fn(u32, &str, u64) -> Config + Send + Sync;

impl Participants {
    /// Twelve people, whose devices the function configures.
    #[must_use]
    pub fn with(config: Box<Configure>) -> Self {
        Self {
            people: USERS,
            pace: PACE,
            prefix: "person".to_owned(),
            config,
            is_open_loop: false,
            has_groups: false,
            text: |number| format!("{number} is the number of this message"),
        }
    }

    /// Twelve people, who are spread over these nodes.
    ///
    /// # Errors
    /// If a node's address is not an endpoint.
    pub fn on(nodes: &[Node]) -> Result<Self> {
        let endpoints = nodes.iter().map(|node| node.websocket().parse());
        let endpoints: Vec<Endpoint> = endpoints.collect::<Result<_, _>>()?;
        Ok(Self::with(Box::new(move |person, name, device| {
            config(&endpoints, person, name, device)
        })))
    }

    fn name(&self, person: u32) -> String {
        format!("{} {person}", self.prefix)
    }

    fn places(&self, person: u32) -> Places {
        Places {
            pair: person / 2,
            group: self.people / 2 + person / GROUP_MEMBERS,
        }
    }

    /// Returns the id and the creation of each group.
    async fn create_groups(&self, clients: &[(Client, Events)]) -> Result<Vec<(GroupId, Change)>> {
        let mut groups = Vec::new();
        let owners = (0..self.people).step_by(GROUP_MEMBERS as usize);
        for owner in owners.filter(|_| self.has_groups) {
            let joined = Vec::from_iter(owner..self.people.min(owner + GROUP_MEMBERS));
            let others = Vec::from_iter(joined[1..].iter().map(|it| self.name(*it)));
            let (client, _) = &clients[owner as usize];
            let state = client.group_create("chatter", others).await?;
            let creation = Change {
                place: self.places(owner).group,
                group_seq: state.group_seq,
                joined,
                left: Vec::new(),
            };
            groups.push((GroupId(state.group), creation));
        }
        Ok(groups)
    }

    fn device(&self, person: u32, device: u64) -> Config {
        Config {
            start: Start::From(0),
            connect_timeout: WITHIN,
            ..(self.config)(person, &self.name(person), device)
        }
    }
}

/// The checker's numbers of one person's conversations.
#[derive(Clone, Copy)]
struct Places {
    pair: u32,
    group: u32,
}

/// The disruption that one person has seen.
#[derive(Clone, Copy, Debug, Default)]
pub struct Disruption {
    /// The longest time from a SEND to its answer.
    pub longest_wait: Duration,
    /// How often a connection was lost.
    pub disconnects: u32,
}

/// When a message was sent, and how long something took from then on.
pub type Timing = (std::time::Instant, Duration);

/// The latencies of all messages.
#[derive(Default)]
pub struct Timings {
    /// The waits for SENT.
    pub waits: Vec<Timing>,
    /// The same from the time at which each send was due, which includes a stall of the sender.
    pub waits_from_due: Vec<Timing>,
    /// The times until another person had the message.
    pub deliveries: Vec<Timing>,
}

/// The record of everything that the users have sent.
#[derive(Default)]
struct Sends {
    attempts: Vec<Attempt>,
    creations: Vec<Change>,
    /// When each attempt began.
    began: Vec<Instant>,
    timings: Timings,
    /// What was said after what.
    orders: Vec<Vec<u32>>,
    /// What the server said no to.
    refusals: Vec<String>,
    /// Whether the nodes' clocks may differ so much that a reply is ordered before the message that it
    /// answers.
    clocks_differ: bool,
    /// By person, since the last call of [`Chatter::take_disruptions`].
    disruptions: Vec<Disruption>,
}

/// A running workload in which pairs of users chat continuously.
pub struct Chatter {
    sends: Arc<Mutex<Sends>>,
    participants: Participants,
    tasks: Vec<JoinHandle<Result<View>>>,
    /// By person: the number of the newest message that the other one has said.
    received: Vec<watch::Receiver<u32>>,
    stop: watch::Sender<bool>,
}

impl Chatter {
    /// Everybody begins.
    ///
    /// # Errors
    /// If somebody is not let in.
    pub async fn begin(nodes: &[Node]) -> Result<Self> {
        Self::begin_with(Participants::on(nodes)?).await
    }

    /// Like [`Self::begin`], for any server and any number of people.
    ///
    /// # Errors
    /// If somebody cannot connect.
    pub async fn begin_with(participants: Participants) -> Result<Self> {
        let people = participants.people;
        ensure!(
            people.is_multiple_of(2),
            "{people} people cannot form pairs"
        );
        let sends = Sends {
            disruptions: vec![Disruption::default(); people as usize],
            ..Sends::default()
        };
        let mut chatter = Self {
            sends: Arc::new(Mutex::new(sends)),
            participants,
            tasks: Vec::new(),
            received: Vec::new(),
            stop: watch::Sender::new(false),
        };
        let clients = stream::iter(0..people)
            .map(|person| Client::connect(chatter.participants.device(person, 1)))
            .buffered(CONNECT_AT_ONCE);
        let clients: Vec<_> = clients.try_collect().await?;
        let groups = chatter.participants.create_groups(&clients).await?;
        let (groups, creations): (Vec<_>, _) = groups.into_iter().unzip();
        lock(&chatter.sends).creations = creations;
        for (person, (client, events)) in (0..).zip(clients) {
            let (received, receives) = watch::channel(0);
            let group = groups.get((person / GROUP_MEMBERS) as usize).copied();
            let device = Device::new(&chatter, person, group, client, received);
            let stop = chatter.stop.subscribe();
            chatter.tasks.push(tokio::spawn(device.live(events, stop)));
            chatter.received.push(receives);
        }
        Ok(chatter)
    }

    /// An answer may stand before its question from now on: that is promised for clocks that are seconds apart.
    pub fn clocks_differ(&self) {
        lock(&self.sends).clocks_differ = true;
    }

    /// What each person has seen since the last call.
    #[must_use]
    pub fn take_disruptions(&self) -> Vec<Disruption> {
        let mut sends = lock(&self.sends);
        sends.disruptions.iter_mut().map(std::mem::take).collect()
    }

    /// Waits until everybody has heard what was said after this call.
    ///
    /// # Errors
    /// If somebody does not.
    pub async fn await_progress(&mut self) -> Result<()> {
        let next = u32::try_from(lock(&self.sends).attempts.len())?.max(1);
        for (person, received) in self.received.iter_mut().enumerate() {
            let received = timeout(WITHIN, received.wait_for(|received| *received >= next)).await;
            let received =
                received.with_context(|| format!("person {person} hears nothing more"))?;
            drop(received.with_context(|| format!("person {person} has gone"))?);
        }
        Ok(())
    }

    /// Nobody says anything more. When all is answered, each device is compared with what was said, and with one
    /// that was never there before.
    ///
    /// # Errors
    /// If a device cannot be looked at, or something is not as it must be.
    pub async fn finish(self) -> Result<()> {
        let (report, _) = self.check().await?;
        ensure!(report.total() == 0 && report.unknown == 0, "{report}");
        println!("{report}");
        Ok(())
    }

    /// Like [`Self::finish`], but returns the checker's findings instead of failing on them.
    ///
    /// # Errors
    /// If a device cannot be read, or a message was refused.
    pub async fn check(self) -> Result<(Report, Timings)> {
        self.stop.send_replace(true);
        let mut views = Vec::new();
        let participants = &self.participants;
        let mut devices = stream::iter((0..).zip(self.tasks))
            .map(|(person, task)| async move {
                let mut own = task.await??;
                let other = fresh_device(participants, person).await?;
                own.head = other.head;
                anyhow::Ok([own, other])
            })
            .buffered(CONNECT_AT_ONCE);
        while let Some(both) = devices.try_next().await? {
            views.extend(both);
        }
        let sends = std::mem::take(&mut *lock(&self.sends));
        ensure!(sends.refusals.is_empty(), "refused: {:#?}", sends.refusals);
        let world = World {
            users: self.participants.people as usize,
            places: (0..self.participants.people / 2)
                .map(|pair| Place::Pair([pair * 2, pair * 2 + 1]))
                .chain(sends.creations.iter().map(|_| Place::Group))
                .collect(),
            attempts: sends.attempts,
            orders: sends.orders,
            changes: sends.creations,
        };
        let mut checker = Checker::new(&world);
        for view in &views {
            checker.view(view);
        }
        Ok((checker.finish(), sends.timings))
    }
}

/// They begin at different nodes, and go on to the next one.
fn config(endpoints: &[Endpoint], person: u32, name: &str, device: u64) -> Config {
    let turn = usize::try_from(u64::from(person) + device).expect("the numbers are small");
    let first = turn % endpoints.len();
    let mut all = endpoints.iter().cycle().skip(first).cloned();
    let own = all.next().expect("there are nodes");
    Config {
        others: all.take(endpoints.len() - 1).collect(),
        backoff: Backoff {
            longest_ms: 1_000,
            ..Backoff::default()
        },
        ..Config::new(own, Token::dev(name), device)
    }
}

fn lock(sends: &Mutex<Sends>) -> std::sync::MutexGuard<'_, Sends> {
    sends.lock().unwrap_or_else(PoisonError::into_inner)
}
