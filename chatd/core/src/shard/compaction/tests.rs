//! The Merge and Expire commands, and what other commands and reads do at the retention floor.

use bytes::Bytes;
use chat_proto::ids::ShardId;

use super::*;
use crate::replication::store::{Run, Write};
use crate::runtime::compaction::{Layout, Retention};
use crate::runtime::fixtures::world::{START_MS, World, conversation, person, refused, sent};
use crate::schema::command::Command;
use crate::schema::command::compaction::Flush;
use crate::shard::conversation::receipts;
use crate::shard::effects::{Answer, Effects};

const SHARD: ShardId = ShardId(1);
const HOUR_MS: u64 = 3_600_000;

fn apply(world: &mut World, command: impl Into<Command>) -> Effects {
    world.apply(SHARD, command, &Bytes::new())
}

fn progress_of(world: &World) -> Progress {
    progress(&world.stores[&SHARD]).unwrap()
}

/// Sends a message and flushes it. Returns the run that a real store would write.
fn flush_at(world: &mut World, unix_ms: u64) -> RunId {
    world.send(&person("ann"), &person("bob"), "x");
    let position = world.stores[&SHARD].applied();
    let now_ms = std::mem::replace(&mut world.ts_ms, unix_ms);
    apply(world, Flush {});
    world.ts_ms = now_ms;
    RunId { position, level: 0 }
}

fn plan(number: u64, inputs: &[RunId]) -> Merge {
    let inputs = inputs.iter().copied().map(RunName::from).collect();
    Merge {
        number,
        inputs,
        rewrite_through: 0,
        trims: false,
    }
}

/// Expires everything so far. The in-memory store has no runs, so the hidden rows are deleted.
fn expire_all(world: &mut World, ids_before_ms: u64) {
    let expire = Expire {
        number: progress_of(world).number + 1,
        through: world.stores[&SHARD].applied(),
        ids_before_ms,
    };
    assert!(apply(world, expire).answer.is_none());
    let stored = world.stores[&SHARD].rows().map(|(key, _)| *key);
    let hidden =
        stored.filter(|it| matches!(it.family, family::EVENT | family::INCOMING | family::OWN));
    let deletions = hidden.map(|key| Write { key, value: None }).collect();
    world.write(SHARD, deletions);
}

/// Bob's events 1 to 3 have expired, and 4 and 5 remain.
fn with_a_gap() -> World {
    let mut world = World::new(1);
    for number in 1..=5 {
        world.send(&person("ann"), &person("bob"), "x");
        if number == 3 {
            expire_all(&mut world, 0);
        }
    }
    world
}

#[test]
fn a_stale_plan_and_a_plan_across_the_retention_limit_are_refused() {
    let mut world = World::new(1);
    let runs = [(); 3].map(|()| flush_at(&mut world, START_MS));
    let expire = Expire {
        number: 1,
        through: runs[0].position,
        ids_before_ms: 0,
    };
    apply(&mut world, expire);
    for merge in [plan(1, &runs[1..]), plan(2, &runs)] {
        assert_eq!(refused(&apply(&mut world, merge)), Code::InvalidArgument);
    }
    apply(&mut world, plan(2, &runs[1..]));
    assert_eq!(progress_of(&world).number, 2);
}

#[test]
fn a_merge_with_a_run_that_a_slow_clock_dated_does_not_expire_young_messages() {
    let mut world = World::new(1);
    let ids = [0, 100].map(|behind| flush_at(&mut world, START_MS - behind * HOUR_MS));
    apply(&mut world, plan(1, &ids));
    let runs = ids.map(|id| Run {
        id,
        bytes: 1,
        segments: 1,
        highest_ms: None,
    });
    let layout = Layout::read(&world.stores[&SHARD], runs.to_vec(), ids[1].position).unwrap();
    let retention = Retention::new(10 * HOUR_MS, 0, 1);
    let expiring = |hours| layout.expiring_bytes(retention, START_MS + hours * HOUR_MS);
    assert_eq!([9, 10].map(expiring), [0, 2]);
}

#[test]
fn the_newest_expired_id_stays_too_old_when_a_later_expire_names_an_earlier_time() {
    let mut world = World::new(1);
    let (ann, bob) = (person("ann"), person("bob"));
    world.attach(&bob, 1, None);
    let ids = [world.id_at(START_MS), world.id_at(START_MS + 1)];
    let [old, kept] = ids.map(|id| world.send_command(&ann, bob.user().0, id));
    for send in [&old, &kept] {
        sent(world.commit_send(send, "x"));
    }
    world.ts_ms += HOUR_MS;
    for ids_before_ms in [START_MS + 1, 0] {
        expire_all(&mut world, ids_before_ms);
        assert_eq!(refused(&world.commit_send(&old, "x")), Code::TooOld);
        assert!(sent(world.commit_send(&kept, "x")).duplicate);
    }
}

/// Replicas drop the row at different times, so the answer must not depend on it.
#[test]
fn an_expired_answer_below_a_low_water_mark_in_the_future_is_ignored() {
    let mut world = World::new(1);
    let (ann, bob) = (person("ann"), person("bob"));
    world.attach(&bob, 1, None);
    let id = world.id();
    let send = world.send_command(&ann, bob.user().0, id);
    for _ in 0..2 {
        expire_all(&mut world, START_MS + HOUR_MS);
        for duplicate in [false, true] {
            assert_eq!(sent(world.commit_send(&send, "x")).duplicate, duplicate);
        }
    }
}

#[test]
fn an_attach_reports_a_gap_exactly_if_the_next_event_has_expired() {
    let mut world = with_a_gap();
    for resume_seq in 0..=5 {
        let answer = world.attach(&person("bob"), 1, Some(resume_seq)).answer;
        let Some(Answer::Attached { oldest, .. }) = answer else {
            panic!("{answer:?}");
        };
        assert_eq!(oldest > resume_seq + 1, resume_seq < 3, "{resume_seq}");
    }
}

#[test]
fn an_ack_from_below_the_low_water_mark_marks_nothing_as_delivered() {
    let world = with_a_gap();
    let marked = |cursor| {
        let found =
            receipts::marks_between(&world.stores[&SHARD], person("bob").user(), cursor, 5, 9);
        found.map(|(marks, reached)| (marks.len(), reached))
    };
    assert_eq!([2, 3].map(marked), [Ok((0, 5)), Ok((1, 5))]);
}

#[test]
fn a_new_id_is_above_the_read_mark_of_an_expired_message_from_the_future() {
    let mut world = World::new(1);
    let (ann, bob) = (person("ann"), person("bob"));
    world.ts_ms += HOUR_MS;
    let seen = world.send(&ann, &bob, "from the future").msg_id;
    world.ts_ms = START_MS;
    world.ack(&bob, 0, 1, &[(conversation(&ann), seen, seen)]);
    expire_all(&mut world, 0);
    assert!(world.send(&ann, &bob, "unread").msg_id > seen);
}

#[test]
fn the_layout_takes_few_reads_for_many_pending_and_executed_plans() {
    use std::cell::Cell;

    use crate::replication::store::memory::MemoryStore;
    use crate::replication::store::{GroupHead, Row};

    struct Counted(MemoryStore, Cell<usize>);
    impl ReadRows for Counted {
        fn get(&self, key: &Key) -> Result<Option<Row>, Unreadable> {
            self.0.get(key)
        }
        fn range(&self, range: &Range) -> Result<Vec<(Key, Row)>, Unreadable> {
            let rows = self.0.range(range)?;
            // A read visits each of the 1,000 segments.
            self.1.set(self.1.get() + 1_000 + rows.len());
            Ok(rows)
        }
        fn count(&self, from: &Key, to: &Key) -> Result<u64, Unreadable> {
            self.0.count(from, to)
        }
        fn groups(
            &self,
            _: InboxKey,
            _: &[u8],
            _: Option<(u64, u64)>,
            _: usize,
        ) -> Result<Vec<GroupHead>, Unreadable> {
            unreachable!("a layout lists no conversations")
        }
    }
    let id = |position, level| RunId { position, level };
    let runs = Vec::from_iter((1..=1_000).map(|at| Run {
        id: id(at * 100_000, 1),
        bytes: 1,
        segments: 1,
        highest_ms: None,
    }));
    let executed = (100_001..150_000).map(|position| vec![id(position, 0)]);
    let pairs = runs.chunks(2).map(|it| vec![it[0].id, it[1].id]);
    let rewrites = runs.chunks(2).map(|it| vec![id(it[1].id.position, 2)]);
    let mut store = MemoryStore::new(chat_proto::ids::ReplicaId(1));
    store.overwrite(executed.chain(pairs).chain(rewrites).map(|inputs| {
        let plan = StoredPlan {
            inputs: inputs.iter().map(|run| (*run).into()).collect(),
            ..StoredPlan::default()
        };
        let (header, body) = (plan.encode_to_vec().into(), None);
        (run_key(PLAN, inputs[0]), Row { header, body })
    }));
    let store = Counted(store, Cell::new(0));
    let layout = Layout::read(&store, runs, u64::MAX).unwrap();
    let limits = crate::runtime::compaction::Limits {
        max_run_bytes: 0,
        ..Default::default()
    };
    assert_eq!(layout.backlog_bytes(limits), 2_000);
    assert!(store.1.get() < 10_000, "{}", store.1.get());
}

#[test]
fn a_plan_has_large_parts_from_level_5() {
    use crate::base::rules::Rules;
    for (rules, is_large) in [(Rules::Four, false), (Rules::Five, true)] {
        let mut world = World::new(1);
        world.rules = rules;
        let ids = [(); 2].map(|()| flush_at(&mut world, START_MS));
        apply(&mut world, plan(1, &ids));
        let runs = ids.map(|id| Run {
            id,
            bytes: 1,
            segments: 1,
            highest_ms: None,
        });
        let layout = Layout::read(&world.stores[&SHARD], runs.to_vec(), ids[1].position).unwrap();
        assert_eq!(layout.next_merge().unwrap().has_large_parts, is_large);
    }
}

#[test]
fn an_id_without_a_time_is_remembered_until_its_message_expires() {
    let mut world = World::new(1);
    world.send(&person("alice"), &person("bob"), "earlier");
    let (through, id) = (world.stores[&SHARD].applied(), world.id_at(0));
    let send = world.send_command(&person("alice"), person("bob").user().0, id);
    assert!(!sent(world.commit_send(&send, "once")).duplicate);
    apply(
        &mut world,
        Expire {
            number: 1,
            through,
            ids_before_ms: 1,
        },
    );
    assert!(sent(world.commit_send(&send, "once")).duplicate);
}
