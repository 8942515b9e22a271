//! Order, uniqueness and dates of message ids when clocks jump.

use std::collections::{BTreeMap, BTreeSet};

use chat_proto::frame;
use proptest::prelude::*;

use super::*;
use crate::base::rules::Rules;
use crate::runtime::fixtures::world::{Person, START_MS, World, person, refused, sent};
use crate::schema::command::compaction::Expire;
use crate::shard::effects::{Answer, Effects};

const HOUR_MS: u64 = 3_600_000;
const YEAR_MS: u64 = 365 * 24 * HOUR_MS;

fn world(shards: u16) -> World {
    let mut world = World::new(shards);
    world.rules = Rules::Three;
    world
}

/// Two people whose inboxes are in the given shard.
fn pair_in(world: &World, shard: u16) -> [Person; 2] {
    let all = (0..).map(|n| person(&format!("p{n}")));
    let mut here = all.filter(|who| world.home(who.user().key()) == ShardId(shard));
    [(); 2].map(|()| here.next().unwrap())
}

fn answer(world: &mut World, from: &Person, to: &Person, after: i64, vouched: bool) -> Effects {
    let id = world.id();
    let mut send = world.send_command(from, to.user().0, id);
    send.to_name = Some(to.name.clone());
    (send.after, send.after_is_vouched) = (after, vouched);
    world.commit_send(&send, "x")
}

/// Sends one message while the clock is ahead, and then corrects the clock.
fn send_ahead(world: &mut World, from: &Person, to: &Person, ahead_ms: u64) -> frame::Sent {
    world.ts_ms += ahead_ms;
    let sent = world.send(from, to, "from the future");
    world.ts_ms -= ahead_ms;
    sent
}

#[test]
fn a_conversation_keeps_its_order_without_after_and_others_keep_the_right_time() {
    for ahead_ms in [60_000, 2 * HOUR_MS, 40 * YEAR_MS] {
        let mut world = world(2);
        let ([ann, cem], [bob, dee]) = (pair_in(&world, 1), pair_in(&world, 2));
        let mut last = send_ahead(&mut world, &ann, &bob, ahead_ms).msg_id;
        for (from, to) in [(&bob, &ann), (&ann, &bob), (&ann, &bob), (&bob, &ann)] {
            world.settle();
            world.ts_ms += 100;
            let next = world.send(from, to, "x").msg_id;
            assert!(next > last, "{ahead_ms} ms ahead");
            last = next;
        }
        for (from, to) in [(&cem, &dee), (&dee, &cem), (&dee, &bob), (&cem, &ann)] {
            world.ts_ms += 100;
            assert_eq!(world.send(from, to, "x").ts_ms, world.ts_ms);
        }
    }
}

#[test]
fn an_answer_that_overtakes_the_sent_copy_of_its_question_needs_the_word_of_its_session() {
    let mut world = world(2);
    let ([ann, _], [bob, _]) = (pair_in(&world, 1), pair_in(&world, 2));
    let question = send_ahead(&mut world, &ann, &bob, 2 * HOUR_MS).msg_id;
    let claimed = sent(answer(&mut world, &bob, &ann, question, false));
    assert_eq!(claimed.ts_ms, START_MS);
    assert!(sent(answer(&mut world, &bob, &ann, question, true)).msg_id > question);
}

#[test]
fn a_group_keeps_its_order_and_another_group_keeps_the_right_time() {
    let mut world = world(1);
    let [ann, bob] = pair_in(&world, 1);
    let groups = [(); 2].map(|()| world.create(&ann, &[&bob]));
    world.ts_ms += YEAR_MS;
    let early = sent(world.send_group(&ann, groups[0], "x"));
    world.ts_ms = START_MS + 1_000;
    assert!(sent(world.send_group(&bob, groups[0], "x")).msg_id > early.msg_id);
    let other = sent(world.send_group(&bob, groups[1], "x"));
    assert_eq!(other.ts_ms, world.ts_ms);
}

#[test]
fn clients_that_answer_each_other_faster_than_the_clock_have_to_wait_for_it() {
    let mut world = world(2);
    let ([ann, _], [bob, _]) = (pair_in(&world, 1), pair_in(&world, 2));
    let mut after = send_ahead(&mut world, &ann, &bob, AFTER_KNOWN_AHEAD_MS - 20).msg_id;
    let mut turns = [(&bob, &ann), (&ann, &bob)].into_iter().cycle().take(100);
    let (from, to) = loop {
        let (from, to) = turns.next().expect("nobody had to wait");
        match answer(&mut world, from, to, after, true).answer {
            Some(Answer::Sent(sent)) => after = sent.msg_id,
            _ => break (from, to),
        }
    };
    assert_eq!(MsgId(after).unix_ms(), START_MS + AFTER_KNOWN_AHEAD_MS + 1);
    let early = answer(&mut world, from, to, after, true);
    assert!(refused(&early).retryable());
    world.ts_ms += 1;
    assert!(sent(answer(&mut world, from, to, after, true)).msg_id > after);
}

#[test]
fn a_device_that_was_last_seen_in_the_future_is_evicted_before_one_in_use() {
    let mut world = world(1);
    let ann = person("ann");
    world.ts_ms += YEAR_MS;
    world.attach(&ann, 1, None);
    world.ts_ms = START_MS;
    let evicted = (2..100).find_map(|device| match world.attach(&ann, device, None).answer {
        Some(Answer::Attached { dropped, .. }) => dropped,
        other => panic!("{other:?}"),
    });
    assert_eq!(evicted.map(|device| device.0), Some(1));
}

#[test]
fn an_id_low_water_mark_that_a_wrong_clock_left_in_the_future_admits_new_ids_once() {
    let mut world = world(1);
    let [ann, bob] = pair_in(&world, 1);
    send_ahead(&mut world, &ann, &bob, YEAR_MS);
    let expire = Expire {
        number: 1,
        through: 1,
        ids_before_ms: START_MS + YEAR_MS,
    };
    world.apply(ShardId(1), expire, &bytes::Bytes::new());
    let ids = [world.id(), world.id(), world.id_at(START_MS - HOUR_MS)];
    let [first, mut second, old] = ids.map(|id| world.send_command(&ann, bob.user().0, id));
    second.previous = first.client_id.clone();
    assert_eq!(refused(&world.commit_send(&second, "x")), Code::OutOfOrder);
    for duplicate in [false, true] {
        assert_eq!(sent(world.commit_send(&first, "x")).duplicate, duplicate);
        assert_eq!(sent(world.commit_send(&second, "x")).duplicate, duplicate);
    }
    assert_eq!(refused(&world.commit_send(&old, "x")), Code::TooOld);
}

fn clock_offsets() -> impl Strategy<Value = i64> {
    let year_ms = YEAR_MS.cast_signed();
    prop_oneof![
        Just(0),
        Just(7_200_000),
        -90_000..90_000_i64,
        -2 * year_ms..30 * year_ms
    ]
}

proptest! {
    /// Every message meets another clock, and sent copies arrive whenever they like.
    #[test]
    fn ids_are_unique_and_in_order_whatever_the_clocks_do(
        steps in proptest::collection::vec(
            (0_usize..4, 0_usize..4, clock_offsets(), 0_u64..3, any::<bool>()),
            1..80,
        ),
    ) {
        let mut world = world(2);
        let people = [pair_in(&world, 1), pair_in(&world, 2)].concat();
        let (mut now_ms, mut used, mut newest) = (START_MS, BTreeSet::new(), BTreeMap::new());
        for (from, to, offset_ms, pause_ms, settles) in steps {
            now_ms += pause_ms;
            world.ts_ms = now_ms.saturating_add_signed(offset_ms);
            let after: &mut i64 = newest.entry((from.min(to), from.max(to))).or_default();
            let mut effects = answer(&mut world, &people[from], &people[to], *after, true);
            if let Some(Answer::Refused(refusal)) = &effects.answer {
                world.ts_ms += u64::from(refusal.retry_after_ms.unwrap());
                effects = answer(&mut world, &people[from], &people[to], *after, true);
            }
            let id = sent(effects).msg_id;
            prop_assert!(id > *after);
            prop_assert!(used.insert(id), "{id} was assigned twice");
            *after = id;
            if settles {
                world.settle();
            }
            let row = world.row(&keys::last(), people[to].user().key()).unwrap();
            let last: Last = keys::decode(&keys::last(), &row).unwrap();
            prop_assert!(last.unused.len() <= unused::MAX_RANGES);
        }
    }
}

#[test]
fn a_new_session_vouches_for_a_message_that_its_user_has_sent_to_another_shard() {
    for (rules, vouches) in [(Rules::Four, false), (Rules::Five, true)] {
        let mut world = world(2);
        world.rules = rules;
        let ([ann, _], [bob, _]) = (pair_in(&world, 1), pair_in(&world, 2));
        world.attach(&ann, 1, None);
        let sent = send_ahead(&mut world, &ann, &bob, HOUR_MS).msg_id;
        world.settle();
        let Some(Answer::Attached { highest_id, .. }) = world.attach(&ann, 1, None).answer else {
            panic!("the device is refused")
        };
        assert_eq!(highest_id.0 >= sent, vouches);
    }
}
