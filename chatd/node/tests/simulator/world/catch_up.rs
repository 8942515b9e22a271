//! Scenarios in which a follower catches up from snapshots while its shard is written without a pause.

use std::collections::BTreeSet;

use chat_node::peers::{Forwarded, InFlightRequests};
use chat_proto::{body, ids::UserId};
use chatd_core::base::plant::Plant;
use chatd_core::replication::router;
use chatd_core::replication::topology::MoveLimits;
use chatd_core::rpc::session::Origin;
use chatd_core::runtime::ShardStatus;
use chatd_core::schema::command::messages::Send;

use super::*;
use crate::sending::uuid;

/// The shard that is written.
pub(super) const SHARD: ShardId = ShardId(1);
/// The load is one message of this size in each interval, about 250 KB a second.
const MESSAGE_BYTES: usize = 4_000;
const INTERVAL_MS: u64 = 16;

impl World {
    /// Three idle nodes with a WAL of so many files, and the preferred leader of every shard in office.
    pub(super) fn idle(log_files: u64, bug: Option<Bug>) -> Self {
        let mut scenario = Scenario::by_hand(1, 3, &[]);
        scenario.log_files = log_files;
        let mut world = Self::new(scenario, bug);
        for node in &mut world.nodes {
            node.config.host.compaction.bytes_per_second = 64 << 20;
        }
        world.until(30_000, false, |world| {
            let serves = world.replica(0).is_some_and(|it| it.serves);
            (!serves).then(|| "the preferred leader does not serve".to_owned())
        });
        world
    }

    /// The node of the shard's nth replica. The first is its preferred leader.
    pub(super) fn holder(&self, nth: usize) -> usize {
        self.placed[usize::from(SHARD.0)][nth]
    }

    pub(super) fn replica(&self, nth: usize) -> Option<ShardStatus> {
        let shards = self.nodes[self.holder(nth)].worker(SHARD)?.status();
        shards.into_iter().find(|it| it.shard == SHARD)
    }

    /// The name of the user whose notes to itself load the shard.
    pub(super) fn writer(&self) -> String {
        let map = &self.nodes[0].config.host.map;
        let is_here = |name: &String| router::of_user(map, UserId::of("default", name)) == SHARD;
        let mut names = (0..).map(|number| format!("load{number}"));
        names.find(is_here).unwrap()
    }

    /// A request from a node that belongs to no person, and whose answer is dropped.
    pub(super) fn origin(&self, at: usize, req: u32) -> Origin {
        let session = SessionId {
            node: node(at),
            start: self.nodes[at].start,
            number: u32::MAX,
        };
        Origin { session, req }
    }

    /// Sends one message to the shard through the node of its nth replica.
    pub(super) fn write_one(&mut self, nth: usize) {
        let (at, name) = (self.holder(nth), self.writer());
        let user = UserId::of("default", &name).0;
        let send = Send {
            app: "default".into(),
            sender: user,
            sender_name: name.clone(),
            client_id: uuid(self.now, &mut self.chance),
            to: user,
            to_name: Some(name),
            ..Default::default()
        };
        let request = Request::Send {
            origin: self.origin(at, 1),
            send: Box::new(send),
            body: body::seal(body::SCHEME_MESSAGE, [1; 16], &[7; MESSAGE_BYTES]),
        };
        let to = ToShard::new(&self.map, SHARD, request);
        let process = &mut self.nodes[at];
        if let Forwarded::Local(to) = process.peers.forward(&InFlightRequests::default(), to) {
            process.tell_worker(SHARD, ToWorker::Host(ToHost::Session(to)));
        }
    }

    /// Runs under the load for at least so long.
    pub(super) fn write_for(&mut self, ms: u64) {
        for _ in 0..ms.div_ceil(INTERVAL_MS) {
            self.write_one(0);
            (0..INTERVAL_MS).for_each(|_| self.turn(false, false));
        }
    }

    /// Makes the leader truncate its log as a full WAL would.
    pub(super) fn press_leader(&mut self) {
        let (at, wanted) = (self.holder(0), ToHost::FlushWanted { shard: SHARD });
        self.nodes[at].tell_worker(SHARD, ToWorker::Host(wanted));
    }

    /// Stops the last replica's node for so long under the load. It then needs a snapshot.
    pub(super) fn fall_behind(&mut self, ms: u64) {
        self.begin(Fault::Kill, self.holder(2), u64::MAX);
        self.write_for(ms);
        self.press_leader();
        self.write_for(100);
    }

    /// Lets the last replica catch up under the load, which must take less than a minute.
    fn catch_up(&mut self, bytes_per_second: u64, mut observe: impl FnMut(&mut Self)) {
        self.heal();
        let (at, until_ms) = (self.holder(2), self.now.mono_ms + 60_000);
        loop {
            self.write_for(INTERVAL_MS);
            if let Some(worker) = self.nodes[at].worker(SHARD) {
                worker.set_move_limits(MoveLimits {
                    bytes_per_second,
                    ..MoveLimits::DEFAULT
                });
            }
            observe(self);
            let leader = self.replica(0).unwrap();
            if (leader.lags.iter()).any(|(of, lag)| *of == node(at) && *lag <= 2) {
                return;
            }
            assert!(
                self.now.mono_ms < until_ms,
                "catch-up: a follower does not converge under load\n{}",
                self.replicas()
            );
        }
    }

    fn installed(&self) -> u64 {
        self.nodes[self.holder(2)].happened.count(Event::Installed)
    }

    fn end_and_compare(&mut self) {
        self.come_to_rest();
        self.agree_on_every_row();
    }
}

/// The WAL asks for the leader's oldest entries all the time, and the transfer takes seconds.
fn catch_up_in_one_round(bug: Option<Bug>) {
    const BYTES_PER_SECOND: u64 = 512 << 10;
    let mut world = World::idle(40, bug);
    world.fall_behind(8_000);
    let (mut transfer_ms, mut bytes) = (0, 0);
    world.catch_up(BYTES_PER_SECOND, |world| {
        let transfer = world.replica(2).and_then(|it| it.transfer);
        if let Some(transfer) = transfer {
            assert!(
                world.installed() == 0,
                "catch-up: the log was truncated during the last round"
            );
            transfer_ms += INTERVAL_MS;
            bytes = transfer.total_bytes;
            if transfer_ms % (16 * INTERVAL_MS) == 0 {
                world.press_leader();
            }
        }
    });
    assert_eq!(world.installed(), 1);
    let percent = transfer_ms * BYTES_PER_SECOND / bytes / 10;
    assert!((70..=130).contains(&percent), "{percent} % of the time");
    world.end_and_compare();
}

#[test]
fn a_paced_snapshot_is_followed_by_the_pinned_log() {
    catch_up_in_one_round(None);
}

#[test]
#[should_panic(expected = "catch-up: the log was truncated during the last round")]
fn a_log_that_is_truncated_during_the_last_round_is_found() {
    catch_up_in_one_round(Some(Bug::Core(Plant::TruncatesPinnedLog)));
}

#[test]
fn a_shard_that_grows_faster_than_its_snapshots_is_throttled_until_the_follower_has_caught_up() {
    let mut world = World::idle(6, None);
    world.fall_behind(3_000);
    // Only a snapshot changes what the follower has flushed.
    let (mut flushed, mut is_throttled) = (BTreeSet::new(), false);
    world.catch_up(220_000, |world| {
        let throttle = world.replica(0).unwrap().throttled_bytes_per_second;
        is_throttled |= throttle.is_some();
        let follower = world.replica(2).filter(|_| !is_throttled);
        flushed.extend(follower.map(|it| it.flushed));
    });
    assert!(is_throttled && flushed.len() > 3, "{flushed:?}");
    world.write_for(1_000);
    assert_eq!(world.replica(0).unwrap().throttled_bytes_per_second, None);
    world.end_and_compare();
}

#[test]
fn a_follower_without_space_for_a_snapshot_says_so_and_catches_up_when_it_has_some() {
    let mut world = World::idle(6, None);
    world.fall_behind(8_000);
    world.heal();
    world.write_for(1);
    let disk = world.nodes[world.holder(2)].disk.clone();
    disk.set_capacity(Some(disk.used() + (1 << 20)));
    world.write_for(4_000);
    let follower = world.replica(2).unwrap();
    let transfer = follower.transfer.unwrap();
    assert!(transfer.error.unwrap().contains("the disk is too full"));
    assert_eq!((transfer.received_bytes, follower.flushed), (0, 0));
    let mut files = disk.files().into_iter();
    assert_eq!(files.find(|it| it.starts_with("segments/0001-")), None);
    world.catch_up(64 << 20, |_| {});
    world.end_and_compare();
}
