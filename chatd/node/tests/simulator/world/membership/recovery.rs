//! Recovers a busy cluster from one disk, and grows it to three members again.
//!
//! Before the loss, the survivor stops hearing one member, so that only some of its replicas are behind.
//! The simulated users expect every acknowledged message and leave at the loss. The checks read rows instead.

use std::collections::BTreeMap;

use chat_node::{
    recovery::{RecoveryError, Survivor},
    worker::Worker,
};
use chat_proto::{
    event::Header,
    frame::target::To,
    ids::{MsgId, UserId},
};
use chatd_core::base::level::Feature;
use chatd_core::features::erasure::procedure::{self, Cluster as _};
use chatd_core::replication::store::Key;
use chatd_core::runtime::recovery::Recovery;
use chatd_core::schema::command::Command;
use chatd_core::schema::command::backup::BackupJob;
use chatd_core::schema::command::erasure::{Erase, EraseStep, Erasure, Rewrite};
use chatd_core::schema::rows::family;
use chatd_core::schema::rows::settings::current;
use chatd_core::schema::settings::{RETENTION_PAUSED, Settings, SettingsChange};
use chatd_core::shard::backup;

use super::{
    super::{
        driven::{self, Driven},
        erasure::{SECRET, send_secret},
        rest::SETTLES_MS,
        subscribers::Subscribers,
    },
    *,
};
use crate::{run::in_parallel, scenario::LEVEL_3};

mod doubling;

/// The retention limit. The cluster stays down for longer.
const AGE_MS: u64 = 60_000;
/// How long the survivor does not hear one member. It is shorter than an election timeout.
const BEHIND_MS: u64 = 900;
/// The node that is admitted shortly before the loss, and those that are admitted after it.
const LATE: usize = 3;
const NEW: [usize; 2] = [4, 5];

type Events = BTreeMap<Key, Header>;

impl Process {
    fn events(&self) -> Events {
        let rows = (1..=self.config.shards).flat_map(|shard| self.rows(ShardId(shard)));
        let events = rows.filter(|(key, _)| key.family == family::EVENT);
        events
            .map(|(key, row)| (key, Header::decode(&row.header).unwrap()))
            .collect()
    }

    fn settings(&self) -> Vec<Settings> {
        let of = |shard| current(self.worker(shard)?.host().store(shard)?).ok()?;
        let shards = (0..=self.config.shards).map(ShardId);
        shards.map(|it| of(it).unwrap_or_default()).collect()
    }
}

impl World {
    fn idle_for(&mut self, ms: u64) {
        (0..ms).for_each(|_| self.turn(false, false));
    }

    fn leader_of(&self, shard: ShardId) -> Option<usize> {
        self.nodes.iter().position(|it| it.leads(shard))
    }

    fn at_leader<T>(
        &mut self,
        shard: ShardId,
        act: impl FnOnce(&mut Worker, Now) -> T,
    ) -> Option<T> {
        let at = self.leader_of(shard)?;
        let workers = &mut self.nodes[at].running.as_mut()?.node.workers;
        Some(act(&mut workers[worker_of(shard, WORKERS)], self.now))
    }

    fn propose_at_leader(&mut self, shard: u16, command: impl Into<Command>) {
        let shard = ShardId(shard);
        let is_proposed = self.at_leader(shard, |worker, now| {
            worker.host_mut().propose(now, shard, command.into())
        });
        assert_eq!(is_proposed, Some(true));
    }

    fn await_leaders(&mut self, chat: bool) {
        self.until(SETTLES_MS, chat, |world| {
            let mut shards = (0..=world.map.count()).map(ShardId);
            let shard = shards.find(|it| world.leader_of(*it).is_none())?;
            Some(format!("recovery: shard {shard} has no leader"))
        });
    }

    /// A backup, a purge round and perhaps moves begin, and then all nodes but one are lost.
    fn lose_quorum(&mut self, shard_0_is_behind: bool, has_moves: bool) -> usize {
        self.set_retention(AGE_MS, 0);
        self.subscribers.start(&self.scenario);
        (0..2_000).for_each(|_| self.turn(true, true));
        self.heal();
        self.chat(1_500);
        self.await_leaders(true);
        let leader = self.leader_of(SYSTEM).unwrap();
        let [other, survivor] = [1, 2].map(|it| (leader + it) % REPLICATION);
        let silent = if shard_0_is_behind { leader } else { other };
        self.between.cut(silent, survivor, u64::MAX);
        if has_moves {
            let script = [Operation::Add(LATE), Operation::Decommission(vec![other])];
            self.administrator().script.extend(script);
            // The admission follows the backup's flush, so that it stays in the log.
            self.administrator().next_attempt_ms = self.now.mono_ms + 200;
        }
        let step = |step| Erase { step: Some(step) };
        self.propose_at_leader(0, BackupJob::default());
        self.propose_at_leader(0, step(EraseStep::BeginRound(1)));
        for shard in 1..=self.map.count() {
            let (round, deletions) = (1, 0);
            self.propose_at_leader(
                shard,
                step(EraseStep::Rewrite(Rewrite { round, deletions })),
            );
        }
        let (cached, mut has_tried) = (self.nodes[survivor].topology.clone(), !has_moves);
        for _ in 0..BEHIND_MS {
            self.chat(1);
            has_tried = has_tried || self.refuses_learner();
        }
        for at in (0..=LATE).filter(|at| *at != survivor) {
            self.take_away(at);
        }
        self.administrator().script.clear();
        self.people.clear();
        self.subscribers = Subscribers::new(0);
        self.idle_for(100);
        if !shard_0_is_behind {
            // The cached topology is behind instead, so only the log names the late node.
            self.nodes[survivor].topology = cached;
        }
        survivor
    }

    /// Tries a copy of the late node's disk, and returns false if that has no learner yet.
    fn refuses_learner(&self) -> bool {
        let process = &self.nodes[LATE];
        let is_synced = |shard| process.durable.with(shard, |kept| kept.last() > 0);
        let mut replicas = process.shards().into_iter();
        let Some(learner) = replicas.find(|it| it.learner && is_synced(it.shard)) else {
            return false;
        };
        let copy = Config {
            storage: Arc::new(process.disk.duplicate()),
            ..process.config.clone()
        };
        let refused = Survivor::open(&copy).err();
        assert!(
            matches!(refused, Some(RecoveryError::Missing(it)) if it.contains(&learner.shard.0)),
            "recovery: a learner counts as a voter"
        );
        true
    }

    /// Does what `chatd --force-new-cluster` and the next start do, until the shards serve.
    fn force(&mut self, at: usize) {
        self.stop(at, |disk| disk.crash(1));
        self.now.unix_ms += 2 * AGE_MS;
        let process = &mut self.nodes[at];
        let survivor = Survivor::open(&process.config).unwrap();
        for (shard, end) in (0..).map(ShardId).zip(&survivor.ends) {
            let synced = process.durable.with(shard, |kept| kept.last());
            let kept = if end.awaits_parent { 0 } else { end.position };
            assert_eq!(kept, synced, "recovery: shard {shard} loses entries");
        }
        let old = process.topology.take().unwrap();
        let own = old.member(node(at).0).unwrap();
        let recovery = Recovery::plan(&old, own, &survivor.ends, self.now).unwrap();
        process.topology = Some(Arc::new(recovery.topology.clone()));
        survivor.commit(&recovery).unwrap();
        process.config.host.expiry_needs_revision = self.now.unix_ms;
        self.start(at, false);
        self.ledger.recovers(&self.nodes[at], &recovery.topology);
        self.await_leaders(false);
        self.idle_for(1_500);
    }

    /// An administrator changes the limits before the node has asked for the pause, and again afterwards.
    fn change_paused_limits(&mut self, at: usize) {
        for age_ms in [AGE_MS + 1, AGE_MS] {
            self.until(SETTLES_MS, false, |world| {
                world.propose_retention(age_ms, 0);
                let is_paused = |it: &Settings| it.retention_age_ms == age_ms | RETENTION_PAUSED;
                let are_paused = world.nodes[at].settings().iter().all(is_paused);
                (!are_paused).then(|| "recovery: a change of the limits ends the pause".into())
            });
        }
    }

    /// A user of each shard.
    fn names(&self) -> Vec<String> {
        let map = &self.map;
        let in_shard = |shard| {
            let mut names = (0..).map(|number| format!("new{number}"));
            names.find(|it| map.shard_of(UserId::of("default", it).key()) == shard)
        };
        map.shards().filter_map(in_shard).collect()
    }

    /// Messages pass every outbox while two nodes join under faults. Returns each with its two inboxes.
    fn grow(&mut self) -> Vec<(i64, BTreeSet<u64>)> {
        let script = NEW.map(Operation::Add).into_iter();
        (self.administrator().script).extend(script.chain([Operation::Rebalance]));
        let (names, cluster) = (self.names(), Driven::new(self));
        let send = async |(from, to): (&String, &String)| {
            let id = send_secret(&cluster, from, To::Name(to.clone())).await;
            let inboxes = [from, to].map(|it| UserId::of("default", it).key().0);
            (id, BTreeSet::from(inboxes))
        };
        let sent = cluster.run(1_500, async {
            let mut sent = Vec::new();
            for _ in 0..3 {
                let pairs = names
                    .iter()
                    .flat_map(|from| names.iter().map(move |to| (from, to)));
                sent.extend(driven::all(pairs.map(&send)).await);
                driven::sleep(300).await;
            }
            sent
        });
        self.finish_moves();
        sent
    }

    /// Erases the senders of [`Self::grow`] with one purge round.
    fn erase_new_users(&mut self) {
        let (names, cluster) = (self.names(), Driven::new(self));
        cluster.run(0, async {
            for name in names {
                let new = Erasure {
                    app: "default".into(),
                    user: UserId::of("default", &name).0,
                    messages: true,
                    requested_ms: 1,
                    ..Erasure::default()
                };
                let erasure = procedure::request(&cluster, new).await.unwrap();
                procedure::remove(&cluster, erasure).await.unwrap();
            }
            let mut has_ended = cluster.advance_purge(true).await.is_ok();
            while !has_ended {
                cluster.pause().await;
                has_ended = cluster.advance_purge(false).await.is_ok();
            }
        });
        for at in self.purged_nodes() {
            assert!(!self.holds(at, SECRET), "erasure: node {at} keeps a text");
        }
    }

    /// The simulated links have no addresses, so only the topology shows the change.
    fn change_address(&mut self, at: usize) {
        let moved = RegisteredNode {
            peer_address: "elsewhere:7445".into(),
            client_address: "elsewhere:7443".into(),
            admin_address: "elsewhere:7444".into(),
            ..described(at)
        };
        let change = TopologyChange {
            new_addresses: Some(Box::new(moved.clone())),
            ..TopologyChange::default()
        };
        if !self.scenario.first_level.has(Feature::AddressChange) {
            let outcome = self.at_leader(SYSTEM, |worker, now| {
                worker.host_mut().change_topology(now, &change)
            });
            return assert!(matches!(outcome, Some(TopologyOutcome::NotFinalized)));
        }
        self.until(SETTLES_MS, false, |world| {
            world.commit(|_| change.clone());
            let lacks = |other: &usize| {
                let topology = world.nodes[*other].topology.as_ref().unwrap();
                topology.member(moved.node).unwrap().node != moved
            };
            let other = world.purged_nodes().into_iter().find(lacks)?;
            Some(format!("address: n{other} never stores the new one"))
        });
    }

    fn resume_retention(&mut self, at: usize, old: &Events) {
        let resume = SettingsChange {
            retention_paused: Some(false),
            ..SettingsChange::default()
        };
        self.until(SETTLES_MS, false, |world| {
            world.at_leader(SYSTEM, |worker, now| {
                worker.host_mut().change_settings(now, resume)
            });
            let events = world.nodes[at].events();
            let keeps_all = old.keys().all(|key| events.contains_key(key));
            keeps_all.then(|| "recovery: retention does not resume".into())
        });
    }

    /// The former members return together. They get no link, and stop once a member has told them why.
    fn fence(&mut self, lost: &[usize]) {
        let (members, topology) = (self.purged_nodes(), self.newest_topology().unwrap());
        for at in lost {
            self.attempt(&Operation::Return(*at), true);
        }
        self.idle_for(500);
        for (at, member) in lost
            .iter()
            .flat_map(|at| members.iter().map(move |it| (*at, *it)))
        {
            assert!(
                !self.is_linked(at, member) && !self.is_linked(member, at),
                "recovery: n{at} links with the recovered cluster"
            );
        }
        assert!(self.happened.count(Event::RemovedNodeRefused) > 0);
        self.until(SETTLES_MS, false, |world| {
            let at = *lost.iter().find(|at| !world.is_absent(**at))?;
            world.nodes[at].offer_topology(world.now, Arc::clone(&topology));
            Some(format!("recovery: n{at} never learns of its removal"))
        });
    }
}

/// Each inbox is numbered without gaps, and has each sender's messages to a conversation once and in order.
fn check_order(events: &Events) {
    let (mut heads, mut newest) = (BTreeMap::new(), BTreeMap::new());
    for (key, event) in events {
        let head = heads.insert(key.inbox, key.number(0)).unwrap_or(0);
        assert_eq!(key.number(0), head + 1, "recovery: an inbox has a gap");
        let (id, stream) = (event.msg_id, (key.inbox, event.conversation, event.sender));
        assert!(
            event.is_operation() || newest.insert(stream, id).is_none_or(|it| it < id),
            "recovery: a message is doubled or out of order, {event:?}"
        );
    }
}

/// Grows a recovered cluster. A new member must get the events that were `kept`, and every new message.
fn grow_and_compare(world: &mut World, kept: &Events) {
    let sent = world.grow();
    world.deliver_all_webhooks();
    world.agree_on_every_row();
    let events = world.nodes[NEW[0]].events();
    for (key, event) in kept {
        let id = events.get(key).map(|it| it.msg_id);
        assert_eq!(
            id,
            Some(event.msg_id),
            "recovery: a committed event is lost"
        );
    }
    check_order(&events);
    for (id, inboxes) in sent {
        let holders = events.iter().filter(|(_, it)| it.msg_id.0 == id);
        let holders: BTreeSet<_> = holders.map(|(key, _)| key.inbox).collect();
        assert_eq!(holders, inboxes, "recovery: an outbox drops a new entry");
    }
}

/// Returns the number of committed entries that only the lost nodes had.
fn recover(seed: u64) -> usize {
    use Fault::{Duplication, Kill, Loss, PowerCut, Reordering, SlowFlush};
    let faults = [Loss, Duplication, Reordering, Kill, PowerCut, SlowFlush];
    let mut scenario = Scenario::by_hand(seed, 6, &faults);
    (scenario.changes, scenario.silent_ms) = (Some(Changes::Scale), 5_000);
    if seed.is_multiple_of(4) {
        scenario.first_level = LEVEL_3;
    }
    let mut world = World::new(scenario, None);
    world.upgrade = None;
    world.administrator().script.clear();
    let at = world.lose_quorum(matches!(seed % 4, 1 | 2), seed % 4 >= 2);
    let (kept, old) = (world.nodes[at].events(), world.nodes[at].settings());
    let lost = (0..=world.map.count()).map(ShardId).map(|shard| {
        let last = world.nodes[at].status(shard).unwrap().last;
        world.ledger.applied(shard).saturating_sub(last) as usize
    });
    let lost = lost.sum();

    world.force(at);
    let is_home = |(key, event): &(&Key, &Header)| {
        let map = &world.nodes[at].config.host.map;
        map.shard_of(chat_proto::ids::InboxKey(key.inbox)) == event.msg_id.shard()
    };
    let committed: BTreeSet<_> = kept.iter().filter(is_home).map(|it| it.1.msg_id).collect();
    (world.webhooks).recover(&world.scenario, |id| committed.contains(&MsgId(*id)));
    world.change_paused_limits(at);
    let new = world.nodes[at].settings();
    for (shard, settings) in (0..).map(ShardId).zip(&new) {
        let store = world.nodes[at]
            .worker(shard)
            .unwrap()
            .host()
            .store(shard)
            .unwrap();
        assert!(
            settings.generation == new[0].generation && settings.generation != old[0].generation
        );
        let (cut, jobs) = (
            backup::open_cut(store).unwrap(),
            backup::state(store).unwrap(),
        );
        assert!(
            cut.is_none() && jobs.running().is_none(),
            "recovery: a backup of the old cluster goes on in shard {shard}"
        );
        assert!(settings.webhooks_revision + AGE_MS > world.now.unix_ms);
    }

    grow_and_compare(&mut world, &kept);
    world.erase_new_users();
    world.change_address(at);
    world.resume_retention(at, &kept);
    let others = (0..=LATE).filter(|other| *other != at && world.nodes[*other].start > 0);
    world.fence(&others.collect::<Vec<_>>());
    lost
}

/// `RECOVERY_SEEDS=40` tries more seeds.
#[test]
fn one_disk_of_a_busy_cluster_continues_alone_and_grows_to_three() {
    let seeds = std::env::var("RECOVERY_SEEDS").map_or(4, |it| it.parse().unwrap());
    let lost = in_parallel(1..=seeds, |seed| {
        let _seed = crate::Seed(seed);
        recover(seed)
    });
    assert!(lost.iter().any(|it| *it > 0), "no survivor was behind");
}
