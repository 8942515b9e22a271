//! Connects the devices that use a channel and accounts, and checks them at rest. A third of the
//! seeds have them, among them all that end with retention.

use chatd_core::replication::router;
use chatd_core::rpc::session::Origin;
use chatd_core::schema::command::accounts::{Account, AccountChange};
use chatd_core::session::Input;

use super::{rest::SETTLES_MS, *};
use crate::subscriber::{Connection, Subscriber, TWO_DEVICES, USERS, record::Record, user_id};

/// A device acts once in so many ms …
const ACTS_MS: u64 = 16;
/// … and so many of a thousand times it may begin a request.
const BEGINS: u64 = 100;
/// Of a thousand times that a device acts, it loses its connection.
const DISCONNECTS: u64 = 4;
/// The mean time between two revocations of a user's tokens.
const CUTOFF_MS: u64 = 2_000;
/// The request number of the cutoff `n` is this plus `n`, which no session uses.
const CUTOFF_REQ: u32 = 1 << 30;

/// Longer than the interval at which shards poll the heads of channels.
const HEAD_POLL_MS: u64 = 5_500;

/// The devices and their record.
pub(super) struct Subscribers {
    /// It is separate, so that the other users draw the same numbers without these devices.
    chance: Chance,
    devices: Vec<Subscriber>,
    pub(super) record: Record,
}

impl Subscribers {
    /// No device acts before [`Self::start`].
    pub(super) fn new(seed: u64) -> Self {
        Self {
            chance: Chance::new(seed.rotate_left(16)),
            devices: Vec::new(),
            record: Record::default(),
        }
    }

    pub(super) fn start(&mut self, scenario: &Scenario) {
        if scenario.seed % 3 == 1 {
            self.devices = (0..USERS.len()).map(Subscriber::new).collect();
        }
    }

    pub(super) fn connections(&self) -> impl Iterator<Item = &Connection> {
        self.devices.iter().filter_map(|it| it.connection.as_ref())
    }

    pub(super) fn connected_to(&self, node: NodeId) -> Vec<usize> {
        let is_here = |at: &usize| {
            self.devices[*at]
                .connection
                .as_ref()
                .is_some_and(|it| it.id.node == node)
        };
        (0..self.devices.len()).filter(is_here).collect()
    }

    /// A node has ended, and with it its sessions.
    pub(super) fn forgotten(&mut self, node: NodeId) {
        for device in &mut self.devices {
            device.connection.take_if(|it| it.id.node == node);
        }
    }

    fn unsettled(&self) -> Option<String> {
        let devices = self
            .devices
            .iter()
            .zip(USERS)
            .filter(|_| self.record.has_channel());
        devices
            .map(|(device, user)| (device, &self.devices[user as usize]))
            .find_map(|(device, first)| device.unsettled(first, &self.record))
    }
}

impl World {
    pub(super) fn tend_subscribers(&mut self, chat: bool) {
        for at in 0..self.subscribers.devices.len() {
            if self.subscribers.chance.below(ACTS_MS) == 0 {
                self.subscriber_acts(at, chat);
            }
        }
        if chat
            && self.subscribers.record.has_channel()
            && self.subscribers.chance.below(CUTOFF_MS) == 0
        {
            self.revoke_tokens();
        }
    }

    fn subscriber_acts(&mut self, at: usize, chat: bool) {
        let Subscribers {
            chance,
            devices,
            record,
        } = &mut self.subscribers;
        let Some(node) = devices[at].connection.as_ref().map(|it| index(it.id.node)) else {
            return self.connect_subscriber(at, chat);
        };
        let (begins, leaves) = (chance.permille(BEGINS), chance.permille(DISCONNECTS));
        // A session from before the finalization has no channels.
        let is_outdated = devices[at].is_offered() == Some(false) && record.has_channel();
        if self.is_paused(node) {
            return;
        }
        let now = self.now_at(node);
        if (chat && leaves) || is_outdated {
            return self.subscriber_input(at, Input::Lost);
        }
        if self.subscribers.devices[at].is_due(now) {
            self.subscriber_input(at, Input::Tick);
        }
        let Subscribers {
            chance,
            devices,
            record,
        } = &mut self.subscribers;
        if let Some(frame) = devices[at].produce(now, chance, chat && begins, record) {
            self.subscriber_input(at, Input::Frame(frame));
        }
    }

    fn connect_subscriber(&mut self, at: usize, chat: bool) {
        let node = self.subscribers.chance.index(self.nodes.len());
        let Some((id, session)) = self.open_session(node) else {
            return;
        };
        let Subscribers {
            chance,
            devices,
            record,
        } = &mut self.subscribers;
        let hello = devices[at].hello(id, session, chat && chance.permille(600), record);
        self.subscriber_input(at, Input::Frame(hello));
    }

    /// Raises a user's token cutoff as the server API would. The answer may be lost.
    fn revoke_tokens(&mut self) {
        let Some(session) = self.subscribers.devices[0]
            .connection
            .as_ref()
            .map(|it| it.id)
        else {
            return;
        };
        let record = &mut self.subscribers.record;
        record.cutoff_asked = record.cutoff_asked.max(1) + 1;
        let (user, req) = (
            user_id(TWO_DEVICES),
            CUTOFF_REQ + record.cutoff_asked as u32,
        );
        let request = Request::Account {
            origin: Origin { session, req },
            account: Box::new(Account {
                app: "default".into(),
                user: user.0,
                name: String::new(),
                change: Some(AccountChange::TokensNotBefore(record.cutoff_asked)),
            }),
        };
        let map = &self.nodes[index(session.node)].config.host.map;
        let to = ToShard::new(map, router::of_user(map, user), request);
        self.subscriber_submits(0, to);
    }

    pub(super) fn subscriber_input(&mut self, at: usize, input: Input) {
        let Some(connection) = &self.subscribers.devices[at].connection else {
            return;
        };
        let now = self.now_at(index(connection.id.node));
        let Subscribers {
            devices, record, ..
        } = &mut self.subscribers;
        let submitted = devices[at].input(now, input, record);
        let refused = submitted
            .into_iter()
            .filter_map(|to| self.subscriber_submits(at, to));
        for to in refused.collect::<Vec<_>>() {
            self.subscriber_input(at, Input::Overloaded(to));
        }
        self.subscribers.devices[at].forget_ended();
    }

    /// Routes a request. It comes back if a queue is full.
    fn subscriber_submits(&mut self, at: usize, to: ToShard) -> Option<ToShard> {
        let connection = self.subscribers.devices[at].connection.as_ref()?;
        self.webhooks.asked(&to.request);
        self.nodes[index(connection.id.node)].forward(&connection.asked, to)
    }

    /// Passes a message to its session, if that is a subscriber's.
    pub(super) fn tell_subscriber(&mut self, from: NodeId, session: SessionId, message: ToSession) {
        let Subscribers {
            devices, record, ..
        } = &mut self.subscribers;
        if let ToSession::Answer { req, .. } = message
            && req > CUTOFF_REQ
        {
            record.cutoff = record.cutoff.max(u64::from(req - CUTOFF_REQ));
        }
        let found = devices.iter().enumerate().find_map(|(at, device)| {
            Some((
                at,
                device.connection.as_ref().filter(|it| it.id == session)?,
            ))
        });
        if let Some((at, connection)) = found {
            let peers = &self.nodes[index(session.node)].peers;
            let message = peers.told(&connection.asked, from, message);
            self.subscriber_input(at, Input::Host(message));
        }
    }

    /// Waits until every member has the whole channel and every revoked session has ended, and then
    /// checks who has read what.
    pub(super) fn agree_on_the_channel(&mut self) {
        self.until(SETTLES_MS, false, |world| world.subscribers.unsettled());
        let record = &self.subscribers.record;
        if !record.has_channel() || record.may_expire {
            return;
        }
        // A request whose answer nobody awaits any more may still commit, and its head may be lost.
        (0..HEAD_POLL_MS).for_each(|_| self.turn(false, false));
        self.until(SETTLES_MS, false, |world| world.subscribers.unsettled());
        self.subscribers.record.counts_unread = true;
        self.until(SETTLES_MS, false, |world| world.subscribers.unsettled());
        let Subscribers {
            devices, record, ..
        } = &mut self.subscribers;
        record.counts_unread = false;
        record.compare();
        devices
            .iter()
            .for_each(|device| device.check_unread(record));
        self.happened.times(Event::InChannel, record.entries());
        self.happened.times(Event::Revoked, record.refused);
    }
}
