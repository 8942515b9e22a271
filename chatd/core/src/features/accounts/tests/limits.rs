//! Tests that a user cannot grow the stored state of an account without limit.

use bytes::Bytes;
use chat_proto::{
    error::Code,
    frame::{self, Body},
    limits::{ACCOUNT_DATA_KEYS, CREATED_GROUPS, REVOKED_DEVICES},
};

use crate::features::accounts::read;
use crate::replication::store::ReadRows as _;
use crate::runtime::fixtures::simulated::Node;
use crate::runtime::fixtures::simulated::requests::create_group;
use crate::runtime::fixtures::simulated::users::User;
use crate::runtime::fixtures::world::{World, person};
use crate::schema::command::accounts::{Account, AccountChange, RevokeDevice};
use crate::schema::rows::family;
use crate::schema::rows::keys::{self, Head};

fn change(world: &mut World, change: AccountChange) {
    let ann = person("ann");
    let account = Account {
        app: ann.app.into(),
        user: ann.user().0,
        name: ann.name.clone(),
        change: Some(change),
    };
    world.ts_ms += 1;
    world.apply(world.home(ann.user().key()), account, &Bytes::new());
}

fn set(world: &mut World, key: String, value: &'static str) {
    let (conversation, value) = (0, value.into());
    change(
        world,
        AccountChange::Datum(frame::AccountDataSet {
            conversation,
            key,
            value,
        }),
    );
}

fn stored(world: &World, family: u8) -> Vec<u64> {
    let ann = person("ann").user();
    let rows = world
        .store_of(ann)
        .range(&keys::all(ann.key(), family, &[], usize::MAX));
    rows.unwrap().iter().map(|(key, _)| key.number(0)).collect()
}

#[test]
fn old_deletions_of_account_data_are_forgotten_and_old_values_are_not() {
    let mut world = World::new(1);
    set(&mut world, "old".into(), "value");
    for n in 0..ACCOUNT_DATA_KEYS {
        set(&mut world, n.to_string(), "draft");
        set(&mut world, n.to_string(), "");
    }
    // Half of the last 10,000 changes are deletions.
    assert_eq!(stored(&world, family::DATUM_VERSION).len(), 5_001);
    assert_eq!(stored(&world, family::DATUM).len(), 5_002);
    let ann = person("ann").user();
    let first = read::data(world.store_of(ann), ann, 0, 1).unwrap().entries;
    assert_eq!(first[0].value, "value");
}

fn revoke(world: &mut World, device: u64, is_sign_out: bool) {
    let revoke = RevokeDevice {
        device,
        even_unknown: true,
        is_sign_out,
        ..RevokeDevice::default()
    };
    change(world, AccountChange::RevokeDevice(revoke));
}

#[test]
fn the_oldest_revocation_makes_room_for_a_new_one_but_not_for_a_sign_out() {
    let (mut world, limit) = (World::new(1), REVOKED_DEVICES as u64);
    for device in (1..=limit + 2).rev() {
        revoke(&mut world, device, false);
    }
    revoke(&mut world, 2 * limit, true);
    assert_eq!(
        stored(&world, family::REVOKED_DEVICE),
        Vec::from_iter(1..=limit)
    );
}

#[test]
fn sign_outs_displace_only_each_other() {
    let (mut world, limit) = (World::new(1), REVOKED_DEVICES as u64);
    for (device, is_sign_out) in [(1, false), (2, true), (2, false)] {
        revoke(&mut world, device, is_sign_out);
    }
    for device in 3..=limit + 2 {
        revoke(&mut world, device, true);
    }
    let kept = [1, 2].into_iter().chain(5..=limit + 2);
    assert_eq!(stored(&world, family::REVOKED_DEVICE), Vec::from_iter(kept));
}

#[test]
fn a_user_at_the_limit_creates_no_group_but_can_repeat_the_last_creation() {
    let node = &mut Node::new(1, 5);
    let ann = person("ann").user();
    node.crash_and(|_, store| {
        let mut store = store.restarted();
        let created_groups = CREATED_GROUPS - 1;
        let header = prost::Message::encode_to_vec(&Head {
            created_groups,
            ..Head::default()
        })
        .into();
        store.overwrite([(
            keys::head(ann.key()),
            crate::replication::store::Row { header, body: None },
        )]);
        store
    });
    node.run(500);
    let first = User::attach(node, "ann", 1);
    let [last, another] = [(); 2].map(|()| create_group(node.id(), &[]));
    first.ask(node, last.clone()).unwrap();
    node.run(100);
    for who in [first, User::attach(node, "ann", 2)] {
        assert_eq!(who.ask(node, another.clone()), Err(Code::LimitExceeded));
        assert!(matches!(who.ask(node, last.clone()), Ok(Body::GroupState(it)) if it.duplicate));
    }
}
