use bytes::Bytes;
use chat_proto::{
    frame::{Role, group_change::Kind},
    ids::{GroupId, MsgId},
};

use super::*;
use crate::replication::store::memory::MemoryStore;
use crate::replication::topology::change::TopologyChange;
use crate::replication::topology::split::{SplitProgress, Stage};
use crate::replication::topology::tests::bootstrapped;
use crate::runtime::fixtures::world::{
    World, group_state, member, one_per_shard, person, refused, sent,
};
use crate::schema::command::erasure::{Erase, EraseStep, RoundReport};
use crate::schema::rows::channel::{MembersSeq, load_members_sent, members_applied_key};
use crate::schema::rows::erasure::load_ledger;
use crate::schema::rows::group::member_shards;
use crate::shard::outbox;

const PARENT: ShardId = ShardId(1);

#[test]
fn a_seal_needs_empty_outboxes_and_only_a_later_order_ends_it() {
    let (mut world, [ann, bob]) = (World::new(1), one_per_shard());
    let order = |world: &mut World, epoch, attempt, round, phase: Phase| {
        world.apply(
            PARENT,
            SplitOrder {
                epoch,
                attempt,
                round,
                phase: phase.into(),
            },
            &Bytes::new(),
        )
    };
    world.send(&ann, &bob, "first");
    assert_eq!(
        refused(&order(&mut world, 1, 2, 2, Phase::Seal)),
        Code::Conflict
    );
    world.settle();
    order(&mut world, 1, 2, 2, Phase::Seal);
    for (epoch, attempt, round) in [(1, 1, 9), (1, 2, 2), (2, 3, 0)] {
        order(&mut world, epoch, attempt, round, Phase::Serve);
        assert_eq!(refused(&world.attach(&bob, 1, None)), Code::Unavailable);
    }
    order(&mut world, 1, 3, 0, Phase::Serve);
    order(&mut world, 1, 2, 3, Phase::Seal);
    world.send(&ann, &bob, "second");
    assert_eq!(world.texts(&bob), ["first", "second"]);
}

#[test]
fn a_split_without_a_seal_discards_what_the_old_map_has_addressed() {
    let (mut world, [ann, bob]) = (World::new(1), one_per_shard());
    world.send(&bob, &ann, "its copy is lost");
    world.split();
    assert!(world.waiting(PARENT, PARENT).is_empty());
    assert_eq!(outbox::outboxes(&world.stores[&ShardId(2)]), Ok(Vec::new()));
    world.send(&bob, &ann, "later");
    world.settle();
    assert_eq!(world.texts(&bob), ["later"]);
}

#[test]
fn a_child_repeats_the_answers_of_its_parent_and_assigns_higher_ids() {
    let (mut world, [ann, bob]) = (World::new(1), one_per_shard());
    world.attach(&bob, 1, None);
    let id = world.id();
    let send = world.send_command(&ann, bob.user().0, id);
    let first = sent(world.commit_send(&send, "once")).msg_id;
    world.double();
    assert_eq!(sent(world.commit_send(&send, "once")).msg_id, first);
    let next = world.send(&ann, &bob, "next").msg_id;
    assert!(next > first && MsgId(next).shard() == ShardId(2));
}

#[test]
fn a_group_reaches_exactly_the_shards_of_its_members_after_two_doublings() {
    let (mut world, [ann, ..]) = (World::new(1), one_per_shard::<4>());
    let map = world.settings.map().doubled().doubled();
    let mut far = (0..1_000)
        .map(|n| person(&format!("far{n}")))
        .filter(|it| map.shard_of(it.user().key()) == ShardId(4));
    let (bob, cat) = (far.next().unwrap(), far.next().unwrap());
    let group = world.create(&ann, &[&bob, &cat]);
    world.double();
    world.double();
    let shards = |world: &World| {
        member_shards(&world.stores[&world.home(group.key())], &map, group)
            .unwrap()
            .len()
    };
    assert_eq!(shards(&world), 4);
    assert_eq!(world.send_group(&ann, group, "hello").outbox.len(), 2);
    for (who, left) in [(&bob, 2), (&cat, 1)] {
        let state = group_state(world.op(&ann, group, Kind::Removed, &[who]));
        assert_eq!((state.members as usize, shards(&world)), (left, left));
    }
    world.settle();
    for who in [&ann, &bob, &cat] {
        assert_eq!(
            world.texts(who).iter().filter(|it| *it == "hello").count(),
            1
        );
    }
    let rows = world.stores.values().flat_map(MemoryStore::rows);
    assert_eq!(
        rows.filter(|(key, _)| key.family == family::DIRECTORY)
            .count(),
        4
    );
}

#[test]
fn every_shard_agrees_with_a_channels_home_on_its_last_membership_change() {
    let (mut world, [ann, bob, cat, dan]) = (World::new(1), one_per_shard());
    let id = world.id();
    let group = GroupId::of(ann.user(), id);
    let mut create = world.op_command(&ann, group, id, Kind::Created);
    (create.name, create.channel) = ("news".into(), true);
    create.members = vec![member(&bob, Role::Member)];
    group_state(world.commit_op(&create));
    let check = |world: &World| {
        let (home, map) = (
            &world.stores[&world.home(group.key())],
            world.settings.map(),
        );
        for (shard, store) in &world.stores {
            let seq = load_members_sent(home, &map, group, *shard).unwrap();
            assert_eq!(
                store.load::<MembersSeq>(&members_applied_key(group)),
                Ok(Some(MembersSeq {
                    seq,
                    has_diverged: false
                }))
            );
        }
    };
    for who in [&cat, &dan] {
        world.double();
        check(&world);
        group_state(world.op(&ann, group, Kind::Added, &[who]));
        world.settle();
        check(&world);
    }
}

#[test]
fn a_purge_round_that_spans_a_doubling_is_replaced() {
    let (mut world, none) = (World::new(1), Bytes::new());
    let erase = |step| Erase { step: Some(step) };
    world.apply(
        PARENT,
        TopologyChange::initialize(bootstrapped(&[""; 3], 3, 3)),
        &none,
    );
    world.apply(PARENT, erase(EraseStep::BeginRound(1)), &none);
    let mut split = SplitProgress::default();
    for stage in [Stage::Preparing, Stage::Splitting] {
        let revision = topology::revision(&world.stores[&PARENT]).unwrap();
        split = split.next(stage);
        let next = split.clone();
        world.apply(PARENT, SplitStep { revision, next }, &none);
    }
    for (round, ended) in [(1, 0), (2, 2)] {
        let report = RoundReport {
            round,
            waiting: Vec::new(),
        };
        world.apply(PARENT, erase(EraseStep::Report(report)), &none);
        assert_eq!(
            load_ledger(&world.stores[&PARENT]).unwrap().ended_round,
            ended
        );
    }
}
