//! Checks rule 10, liveness, as TigerBeetle does. A quorum of each shard is healed while all other nodes
//! stay broken, and every shard and user must still be served. If everything were healed, a returning node
//! could hide a stall of the others.

use std::collections::{BTreeMap, BTreeSet};

use chat_node::peers::{Forwarded, InFlightRequests};
use chat_proto::{body, ids::UserId};
use chatd_core::replication::router;
use chatd_core::rpc::session::Origin;
use chatd_core::schema::command::messages::Send;

use super::*;
use crate::sending::{self, uuid};

/// A majority serves after so long at most, whatever happened before.
const ALIVE_WITHIN_MS: u64 = 10_000;
/// What is served before that does not count: a full disk or a silent link is not noticed at once.
const BITES_MS: u64 = 1_500;
/// Between two probes of a shard.
const PROBE_MS: u64 = 500;
/// The number of the session that probes: those of people count from 1.
const PROBER: u32 = 0;
const FOR_EVER: u64 = u64::MAX;

/// How a node stays broken.
#[derive(Clone, Copy, Debug)]
pub(super) enum Broken {
    Down,
    Paused,
    /// It is heard, and hears nobody.
    Deaf,
    /// It hears, and is not heard.
    Mute,
    /// One other node does not hear it.
    HalfCut,
    SlowDisk,
    HungDisk,
    FullDisk,
}

/// A probe message for every shard, including those without simulated users.
#[derive(Default)]
pub(super) struct Probes {
    /// Shards that have acknowledged none, each with the name of a user of it.
    open: BTreeMap<ShardId, String>,
    due_ms: u64,
}

impl Probes {
    pub(super) fn told(&mut self, session: SessionId, message: &ToSession) {
        if let (PROBER, ToSession::Sent { req, .. }) = (session.number, message) {
            self.open.remove(&ShardId(*req as u16));
        }
    }
}

impl World {
    pub(super) fn live_with_a_majority(&mut self) {
        use Broken::{Deaf, Down, FullDisk, HalfCut, HungDisk, Mute, Paused, SlowDisk};
        trace::heading("a majority is healthy from here on");
        self.heal();
        let minority = self.minority();
        // With two half cuts there may be no copy that all nodes reach, and nodes do not relay.
        let last = if minority.len() == 1 { HalfCut } else { Down };
        let ways = [Down, Paused, Deaf, Mute, SlowDisk, HungDisk, FullDisk, last];
        let broken: Vec<_> = minority
            .into_iter()
            .map(|at| (at, self.chance.pick(&ways)))
            .collect();
        self.serve_beside(&broken);
    }

    pub(super) fn serve_beside(&mut self, broken: &[(usize, Broken)]) {
        for (at, how) in broken {
            self.break_for_ever(*at, *how);
        }
        self.chat(BITES_MS);
        let map = &self.map;
        let mut names = (0..).map(|number| format!("probe{number}"));
        while self.probes.open.len() < map.len() {
            let name = names.next().unwrap();
            self.probes
                .open
                .insert(router::of_user(map, UserId::of("default", &name)), name);
        }
        // More than were under way.
        let enough = |person: &Person| person.acknowledged + sending::MOST as u64 + 1;
        let enough: Vec<_> = self.people.iter().map(enough).collect();
        self.until(ALIVE_WITHIN_MS - BITES_MS, true, |world| {
            world.probe();
            let mut shards: Vec<_> = world.probes.open.keys().map(|shard| shard.0).collect();
            let leads = |at: &usize| !world.is_paused(*at) && world.nodes[*at].leads(ShardId(0));
            shards.extend((!world.placed[0].iter().any(leads)).then_some(0));
            let waits = |who: &usize| world.people[*who].acknowledged < enough[*who];
            let people: Vec<_> = (0..enough.len()).filter(waits).collect();
            (!shards.is_empty() || !people.is_empty()).then(|| {
                format!("rule 10: a healthy majority does not serve shards {shards:?} and people {people:?}, beside {broken:?}")
            })
        });
    }

    /// As many nodes as all shards can do without; one whose disk rots is among them.
    fn minority(&mut self) -> BTreeSet<usize> {
        let mut order: Vec<_> = (0..self.nodes.len()).collect();
        order.sort_by_cached_key(|at| (!self.nodes[*at].rots, self.chance.next()));
        let mut minority = BTreeSet::new();
        for at in order {
            minority.insert(at);
            let broken =
                |voters: &Vec<usize>| voters.iter().filter(|at| minority.contains(*at)).count();
            if self
                .placed
                .iter()
                .any(|voters| 2 * broken(voters) >= voters.len())
            {
                minority.remove(&at);
            }
        }
        minority
    }

    pub(super) fn break_for_ever(&mut self, at: usize, how: Broken) {
        trace::note(at, || format!("FAULT stays {how:?}"));
        self.happened.once(Event::StaysBroken);
        let (all, ailments) = (0..self.nodes.len(), &mut self.ailments[at]);
        ailments.is_avoided = true;
        match how {
            Broken::Down => {
                ailments.down_until_ms = FOR_EVER;
                self.stop(at, SimulatedDisk::kill);
            }
            Broken::Paused => ailments.paused_until_ms = FOR_EVER,
            Broken::Deaf => all.for_each(|other| self.between.cut(other, at, FOR_EVER)),
            Broken::Mute => all.for_each(|other| self.between.cut(at, other, FOR_EVER)),
            Broken::HalfCut => self.begin(Fault::OneWayCut, at, FOR_EVER),
            Broken::SlowDisk => (ailments.slow_until_ms, ailments.slow_sync_ms) = (FOR_EVER, 200),
            Broken::HungDisk => {
                (ailments.slow_until_ms, ailments.slow_sync_ms) = (FOR_EVER, FOR_EVER)
            }
            Broken::FullDisk => self.begin(Fault::FullDisk, at, FOR_EVER),
        }
        for who in 0..self.people.len() {
            if self.people[who].node() == Some(at) {
                self.disconnect(who);
            }
        }
    }

    /// A healthy node asks each shard that has not answered to take a user's note to itself.
    fn probe(&mut self) {
        let at = self.chance.index(self.nodes.len());
        let is_avoided = self.ailments[at].is_avoided || self.is_absent(at);
        if self.now.mono_ms < self.probes.due_ms || is_avoided {
            return;
        }
        self.probes.due_ms = self.now.mono_ms + PROBE_MS;
        let process = &mut self.nodes[at];
        let session = SessionId {
            node: node(at),
            start: process.start,
            number: PROBER,
        };
        for (&shard, name) in &self.probes.open {
            let user = UserId::of("default", name).0;
            let send = Send {
                app: "default".into(),
                sender: user,
                sender_name: name.clone(),
                client_id: uuid(self.now, &mut self.chance),
                to: user,
                to_name: Some(name.clone()),
                ..Default::default()
            };
            let request = Request::Send {
                origin: Origin {
                    session,
                    req: shard.0.into(),
                },
                send: Box::new(send),
                body: body::seal(body::SCHEME_MESSAGE, [1; 16], &[]),
            };
            if let Forwarded::Local(to) = process.peers.forward(
                &InFlightRequests::default(),
                ToShard::new(&self.map, shard, request),
            ) {
                process.tell_worker(shard, ToWorker::Host(ToHost::Session(to)));
            }
        }
    }
}
