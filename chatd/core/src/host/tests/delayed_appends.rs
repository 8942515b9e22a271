//! Tests which followers get a leader's entries at once.

use std::sync::Arc;

use bytes::Bytes;
use chat_proto::ids::{NodeId, ReplicaId, ShardId};

use crate::{
    host::{Effect, HostSettings, multi_raft::shard::Shard, shared::Shared},
    placement::map::ShardMap,
    replica::Replica,
    store::memory::MemoryStore,
};

/// Replicas that apply nothing, of which the first leads. Messages and syncs take no time.
struct Replicas {
    all: Vec<(Shard<MemoryStore>, Shared)>,
    /// The replica that gets no messages.
    stalled: Option<usize>,
}

impl Replicas {
    fn new(count: u64, replication_delay_ms: u64) -> Self {
        let voters: Vec<_> = (1..=count).map(ReplicaId).collect();
        let start = |id: &ReplicaId| {
            let store = MemoryStore::with_voters(&voters);
            let replica = Replica::new(ShardId(1), *id, store, 7).unwrap();
            let mut shared = Shared::new(HostSettings {
                replication_delay_ms,
                ..HostSettings::new(NodeId(id.0), 1, Arc::new(ShardMap::even(1)))
            });
            shared.apply_bytes = 0;
            (Shard::new(ShardId(1), replica), shared)
        };
        let mut replicas = Self {
            all: voters.iter().map(start).collect(),
            stalled: None,
        };
        replicas.all[0].0.state.replica.campaign().unwrap();
        replicas.run(0);
        replicas.run(100);
        replicas
    }

    fn run(&mut self, ms: u64) {
        for (_, shared) in &mut self.all {
            shared.now.mono_ms += ms;
        }
        for at in (0..self.all.len()).cycle().take(100) {
            let (shard, shared) = &mut self.all[at];
            shard.advance(shared);
            for effect in std::mem::take(&mut shared.effects) {
                match effect {
                    Effect::Persist(_, written) => {
                        let replica = &mut self.all[at].0.state.replica;
                        let store = replica.store_mut();
                        store.persist(&written.entries, written.hard_state);
                        replica.persisted(written.ready);
                    }
                    Effect::ToPeer { message, .. } => {
                        let to = usize::try_from(message.to().0).unwrap() - 1;
                        if self.stalled != Some(to) {
                            self.all[to].0.hear(*message);
                        }
                    }
                    _ => {}
                }
            }
        }
    }

    fn propose(&mut self) {
        let leader = &mut self.all[0].0.state.replica;
        leader.propose(Bytes::from_static(b"entry")).unwrap();
        self.run(0);
    }

    /// The followers that have the leader's last entry, and whether it is committed.
    fn progress(&self) -> (Vec<usize>, bool) {
        let positions = |at: usize| self.all[at].0.state.replica.positions();
        let (last, committed) = positions(0);
        let followers = (1..self.all.len()).filter(|at| positions(*at).0 == last);
        (followers.collect(), committed == last)
    }
}

#[test]
fn a_quorum_commits_at_once_and_the_others_follow_in_a_batch() {
    for (count, delay_ms, at_once) in [(3, 10, 1), (5, 10, 2), (2, 10, 1), (3, 0, 2)] {
        let mut replicas = Replicas::new(count, delay_ms);
        (0..3).for_each(|_| replicas.propose());
        let (followers, is_committed) = replicas.progress();
        assert_eq!((followers.len(), is_committed), (at_once, true));
        let (leader, shared) = &replicas.all[0];
        let waits = at_once + 1 < replicas.all.len();
        assert_eq!(leader.due_ms(&shared.settings), waits.then_some(110));
        replicas.run(10);
        assert_eq!(replicas.progress().0.len() + 1, replicas.all.len());
    }
}

#[test]
fn a_stalled_follower_delays_commits_only_until_the_next_batch() {
    let mut replicas = Replicas::new(3, 10);
    replicas.propose();
    replicas.stalled = replicas.progress().0.pop();
    replicas.propose();
    assert_eq!(replicas.progress(), (vec![], false));
    replicas.run(10);
    assert!(replicas.progress().1);
    replicas.propose();
    assert!(replicas.progress().1);
}

#[test]
fn a_follower_that_is_reported_down_delays_no_commit() {
    let mut replicas = Replicas::new(3, 10);
    replicas.propose();
    let down = replicas.progress().0[0];
    replicas.run(10);
    replicas.stalled = Some(down);
    let down = replicas.all[down].0.state.replica.id();
    replicas.all[0].0.state.replica.voter_is_gone(down);
    replicas.propose();
    assert!(replicas.progress().1);
}

#[test]
fn the_follower_that_campaigns_first_has_the_whole_log() {
    let mut replicas = Replicas::new(3, 10);
    replicas.propose();
    let complete = replicas.progress().0[0];
    replicas.stalled = Some(0);
    for (follower, _) in &mut replicas.all[1..] {
        follower.state.replica.voter_is_gone(ReplicaId(1));
        follower.state.replica.tick();
    }
    replicas.run(0);
    assert!(replicas.all[complete].0.state.replica.is_leader());
}
