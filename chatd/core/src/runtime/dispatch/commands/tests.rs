use bytes::Bytes;
use chat_proto::{
    error::Code,
    ids::{MSG_ID_EPOCH_MS, MSG_ID_MAX_MS, ShardId},
};

use super::*;
use crate::base::rules::Rules;
use crate::replication::store::Write;
use crate::runtime::fixtures::world::{START_MS, World, message, person};
use crate::runtime::state_machine;
use crate::schema::command::messages::Send;
use crate::schema::command::{self, BATCH_HEADER_BYTES, BatchBuilder};
use crate::schema::rows::keys;
use crate::schema::settings::seal::{Phase, SplitOrder};
use crate::schema::view::Context;
use crate::shard::effects::{Answer, Effects};

fn context(shard: ShardId, body: &Bytes) -> Context<'_> {
    Context {
        shard,
        rules: Rules::NEWEST,
        ts_ms: START_MS,
        epoch: 1,
        position: 1,
        body_offset: 0,
        body,
    }
}

fn stepped(
    world: &World,
    command: &Command,
    body: &Bytes,
    shard: ShardId,
) -> (Effects, Vec<Write>) {
    let store = &world.stores[&shard];
    state_machine::one(&context(shard, body), command, store).unwrap()
}

fn a_send(world: &mut World) -> (Command, ShardId) {
    let (alice, bob) = (person("alice"), person("bob"));
    let id = world.id();
    let send = Send {
        to_name: Some("bob".into()),
        ..world.send_command(&alice, bob.user().0, id)
    };
    (send.into(), world.home(bob.user().key()))
}

#[test]
fn a_command_that_is_refused_half_way_leaves_nothing() {
    let mut world = World::new(1);
    let (Command::Send(mut send), shard) = a_send(&mut world) else {
        unreachable!("it is a SEND");
    };
    // Its turn is looked at when the receiver's inbox is made already.
    send.previous = Bytes::copy_from_slice(&world.id().0);
    let (effects, writes) = stepped(&world, &send.into(), &message("x"), shard);
    assert_eq!(
        crate::runtime::fixtures::world::refused(&effects),
        Code::OutOfOrder
    );
    assert_eq!((writes, effects.reach.inboxes), (vec![], 0));
}

#[test]
fn the_same_command_over_the_same_rows_has_the_same_effects() {
    let mut world = World::new(2);
    world.send(&person("alice"), &person("bob"), "x");
    let (send, shard) = a_send(&mut world);
    let body = message("x");
    let once = stepped(&world, &send, &body, shard);
    assert!(once.1.len() > 5);
    assert_eq!(stepped(&world, &send, &body, shard), once);
}

#[test]
fn a_row_that_holds_no_value_of_its_family_stops_the_shard() {
    let mut world = World::new(1);
    world.send(&person("alice"), &person("bob"), "x");
    let (send, shard) = a_send(&mut world);
    let mut changes = Changes::default();
    changes.put_bytes(
        keys::head(person("bob").user().key()),
        Bytes::from_static(b"\xff\xff\xff"),
        None,
    );
    world.write(shard, changes.writes);
    let store = &world.stores[&shard];
    assert!(state_machine::one(&context(shard, &message("x")), &send, store).is_err());
}

#[test]
fn a_clock_beyond_what_message_ids_can_carry_is_refused() {
    let mut world = World::new(1);
    world.ts_ms = MSG_ID_EPOCH_MS + MSG_ID_MAX_MS + 1;
    let (alice, bob) = (person("alice"), person("bob"));
    world.attach(&bob, 1, None);
    let id = world.id_at(START_MS);
    let send = world.send_command(&alice, bob.user().0, id);
    assert_eq!(
        crate::runtime::fixtures::world::refused(&world.commit_send(&send, "x")),
        Code::Unavailable
    );
    // Before 2025 it counts from the last message.
    world.ts_ms = 5;
    let id = world.id_at(0);
    let send = world.send_command(&alice, bob.user().0, id);
    assert_eq!(
        crate::runtime::fixtures::world::sent(world.commit_send(&send, "x")).ts_ms,
        MSG_ID_EPOCH_MS
    );
}

#[test]
fn ids_that_are_none_are_refused() {
    let mut world = World::new(1);
    let (alice, bob) = (person("alice"), person("bob"));
    let id = world.id();
    let good = world.send_command(&alice, bob.user().0, id);
    let mut wrong = Vec::new();
    for client_id in [&b""[..], &[0; 16], &[7; 15]] {
        wrong.push(Send {
            client_id: Bytes::copy_from_slice(client_id),
            ..good.clone()
        });
    }
    for sender in [0, 1 << 63] {
        wrong.push(Send {
            sender,
            ..good.clone()
        });
    }
    wrong.push(Send {
        to: 0,
        ..good.clone()
    });
    wrong.push(Send {
        previous: Bytes::from_static(b"x"),
        ..good
    });
    for send in wrong {
        let effects = world.apply(ShardId(1), send.clone(), &message("x"));
        let code = crate::runtime::fixtures::world::refused(&effects);
        assert_eq!(code, Code::InvalidArgument, "{send:?}");
    }
}

/// Replicas of two versions would diverge if a command moved between the halves of the table.
#[test]
fn a_sealed_shard_refuses_the_same_kinds_of_commands_in_every_version() {
    let (mut world, none) = (World::new(1), Bytes::new());
    let seal = SplitOrder {
        epoch: 1,
        phase: Phase::Seal.into(),
        ..SplitOrder::default()
    };
    world.apply(ShardId(1), seal, &none);
    let is_refused = |kind: &u8| {
        let mut builder = BatchBuilder::new(START_MS, 1);
        builder.push(&Flush::default().into(), &none);
        let mut payload = builder.finish().to_vec();
        payload[BATCH_HEADER_BYTES] = *kind;
        let Ok(batch) = command::decode(&payload.into()) else {
            return false;
        };
        let command = &batch.items[0].as_ref().unwrap().command;
        let (effects, _) = stepped(&world, command, &none, ShardId(1));
        matches!(effects.answer, Some(Answer::Refused(it)) if it.message.contains("about to split"))
    };
    assert_eq!(
        Vec::from_iter((0..=u8::MAX).filter(is_refused)),
        [
            3, 4, 5, 6, 8, 9, 24, 25, 28, 36, 37, 38, 39, 40, 41, 48, 49, 58, 64, 70, 72, 73, 74,
            75, 76, 77, 78, 79
        ]
    );
}
