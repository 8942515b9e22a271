//! Tests the MLS delivery service on shards in memory. The MLS data is opaque to it, so none is real.

mod rare_paths;

use bytes::Bytes;
use chat_proto::{
    error::Code,
    frame::{self, Body, MlsDevice, Role, group_change::Kind as Change},
    ids::GroupId,
    limits::KEY_PACKAGES,
};

use crate::runtime::fixtures::world::{Person, World, group_state, member, person, refused, sent};
use crate::schema::command::accounts::{Account, AccountChange, RevokeDevice};
use crate::schema::command::groups::GroupOp;
use crate::schema::command::messages::Send;
use crate::schema::command::mls::{ClaimKeyPackages, MlsOp, PutKeyPackages};
use crate::schema::command::queues::PushChange;
use crate::schema::rows::family;
use crate::shard::effects::{Answer, Effects};

fn leaf(who: &Person, device: u64) -> MlsDevice {
    MlsDevice {
        user: who.user().0,
        device,
    }
}

fn change(world: &mut World, who: &Person, change: AccountChange) -> Effects {
    let account = Account {
        app: who.app.into(),
        user: who.user().0,
        name: String::new(),
        change: Some(change),
    };
    world.apply(world.home(who.user().key()), account, &Bytes::new())
}

fn packages(device: u64, count: usize, digest: u64) -> PutKeyPackages {
    PutKeyPackages {
        device,
        key_id: 1,
        packages: (0..count).map(|n| format!("{n}").into()).collect(),
        digest,
        ..PutKeyPackages::default()
    }
}

fn enrol(world: &mut World, who: &Person, device: u64, key_id: u64) {
    world.attach(who, device, None);
    let put = PutKeyPackages {
        key_id,
        ..packages(device, 2, key_id)
    };
    let stored = change(world, who, AccountChange::PutKeyPackages(put));
    assert!(matches!(stored.answer, Some(Answer::Account(_))));
}

fn revoke(world: &mut World, who: &Person, device: u64) {
    let revoke = RevokeDevice {
        device,
        even_unknown: false,
        ..RevokeDevice::default()
    };
    change(world, who, AccountChange::RevokeDevice(revoke));
}

/// The package of the user's only device, or the error.
fn claim(world: &mut World, who: &Person, digest: u64) -> Result<Bytes, Code> {
    let claim = ClaimKeyPackages {
        digest,
        ..ClaimKeyPackages::default()
    };
    let effects = change(world, who, AccountChange::ClaimKeyPackages(claim));
    match &effects.answer {
        Some(Answer::Account(body)) => match &**body {
            Body::KeyPackagesClaimed(claimed) => Ok(claimed.packages[0].data.clone()),
            other => panic!("{other:?}"),
        },
        _ => Err(refused(&effects)),
    }
}

/// An encrypted group of Ann, its owner, and Bob, each with device 1.
struct Pair {
    world: World,
    group: GroupId,
    ann: Person,
    bob: Person,
}

impl Pair {
    fn new() -> Self {
        let (mut world, ann, bob) = (World::new(4), person("ann"), person("bob"));
        enrol(&mut world, &ann, 1, 1);
        enrol(&mut world, &bob, 1, 1);
        let id = world.id();
        let group = GroupId::of(ann.user(), id);
        let op = GroupOp {
            name: "secret".into(),
            members: vec![member(&bob, Role::Member)],
            mls: Some(MlsOp {
                device: 1,
                added: vec![leaf(&bob, 1)],
                ..MlsOp::default()
            }),
            ..world.op_command(&ann, group, id, Change::Created)
        };
        assert_eq!(group_state(world.commit_op(&op)).epoch, 1);
        world.settle();
        Self {
            world,
            group,
            ann,
            bob,
        }
    }

    fn op(&mut self, who: &Person, mls: MlsOp) -> GroupOp {
        let id = self.world.id();
        GroupOp {
            mls: Some(mls),
            ..(self.world).op_command(who, self.group, id, Change::Unspecified)
        }
    }

    /// A commit of device 1 in the current epoch.
    fn commit(&mut self, who: &Person, mls: MlsOp) -> Effects {
        let (device, epoch) = (1, self.page().epoch);
        let op = self.op(
            who,
            MlsOp {
                device,
                epoch,
                ..mls
            },
        );
        self.world.commit_op(&op)
    }

    fn send(&mut self, epoch: Option<u64>) -> Effects {
        let id = self.world.id();
        let send = Send {
            epoch,
            ..self.world.send_command(&self.ann, self.group.0, id)
        };
        self.world.commit_send(&send, "ciphertext")
    }

    fn page(&self) -> frame::MlsDevicesPage {
        self.world
            .read_group(&self.ann, self.group, super::read::devices)
            .unwrap()
    }
}

fn removes(device: MlsDevice) -> MlsOp {
    MlsOp {
        removed: vec![device],
        ..MlsOp::default()
    }
}

fn adds(device: MlsDevice) -> MlsOp {
    MlsOp {
        added: vec![device],
        ..MlsOp::default()
    }
}

#[test]
fn a_key_package_is_handed_out_once_and_the_last_resort_covers_exhaustion() {
    let (mut world, bob) = (World::new(2), person("bob"));
    assert_eq!(claim(&mut world, &bob, 1), Err(Code::NoKeyPackage));
    enrol(&mut world, &bob, 1, 1);
    // The retry of the request stores nothing more.
    enrol(&mut world, &bob, 1, 1);
    for (digest, package) in [(1, "0"), (2, "1"), (1, "0")] {
        assert_eq!(claim(&mut world, &bob, digest), Ok(package.into()));
    }
    assert_eq!(claim(&mut world, &bob, 3), Err(Code::NoKeyPackage));
    let put = PutKeyPackages {
        last_resort: "last".into(),
        ..packages(1, 0, 2)
    };
    change(&mut world, &bob, AccountChange::PutKeyPackages(put));
    for digest in [3, 4] {
        assert_eq!(claim(&mut world, &bob, digest), Ok("last".into()));
    }
}

#[test]
fn key_packages_are_bounded_and_leave_with_their_device() {
    let (mut world, bob) = (World::new(1), person("bob"));
    let rows = |world: &World| {
        let rows = world.store_of(bob.user()).rows();
        rows.filter(|(key, _)| key.family == family::KEY_PACKAGE)
            .count()
    };
    world.attach(&bob, 1, None);
    let put = |count, digest| AccountChange::PutKeyPackages(packages(1, count, digest));
    change(&mut world, &bob, put(KEY_PACKAGES, 1));
    let more = change(&mut world, &bob, put(1, 2));
    assert_eq!(refused(&more), Code::LimitExceeded);
    for n in 0..KEY_PACKAGES {
        assert_eq!(claim(&mut world, &bob, n as u64), Ok(format!("{n}").into()));
    }
    assert_eq!(rows(&world), 33, "the head and the remembered claims");
    revoke(&mut world, &bob, 1);
    assert_eq!(rows(&world), 0);
}

#[test]
fn only_one_commit_ends_an_epoch_and_its_retry_gets_the_first_answer() {
    let mut pair = Pair::new();
    let mls = MlsOp {
        device: 1,
        epoch: 1,
        ..MlsOp::default()
    };
    let (ann, bob) = (pair.ann.clone(), pair.bob.clone());
    let (first, second) = (pair.op(&bob, mls.clone()), pair.op(&ann, mls));
    assert_eq!(group_state(pair.world.commit_op(&first)).epoch, 2);
    assert_eq!(refused(&pair.world.commit_op(&second)), Code::StaleEpoch);
    let retry = group_state(pair.world.commit_op(&first));
    assert_eq!((retry.epoch, retry.duplicate), (2, true));
    for epoch in [1, 3] {
        assert_eq!(refused(&pair.send(Some(epoch))), Code::StaleEpoch);
    }
    assert_eq!(refused(&pair.send(None)), Code::NotAllowed);
    assert_eq!(sent(pair.send(Some(2))).seq, 3);
}

#[test]
fn a_group_refuses_messages_until_a_departed_or_revoked_device_is_removed() {
    let departures: [fn(&mut Pair, &Person, &Person); 4] = [
        |pair, _, bob| drop(pair.world.op(bob, pair.group, Change::Left, &[bob])),
        |pair, ann, bob| drop(pair.world.op(ann, pair.group, Change::Removed, &[bob])),
        |pair, _, bob| revoke(&mut pair.world, bob, 1),
        |pair, _, bob| pair.world.evict_first_device(bob),
    ];
    for depart in departures {
        let mut pair = Pair::new();
        let (ann, bob) = (pair.ann.clone(), pair.bob.clone());
        let early = pair.commit(&ann, removes(leaf(&bob, 1)));
        assert_eq!(refused(&early), Code::NotAllowed);
        depart(&mut pair, &ann, &bob);
        pair.world.settle();
        assert_eq!(pair.page().to_remove, [leaf(&bob, 1)]);
        assert_eq!(refused(&pair.send(Some(1))), Code::CommitNeeded);
        let own = refused(&pair.commit(&bob, MlsOp::default()));
        assert!([Code::NotAllowed, Code::NotMember].contains(&own));
        group_state(pair.commit(&ann, MlsOp::default()));
        assert_eq!(refused(&pair.send(Some(2))), Code::CommitNeeded);
        group_state(pair.commit(&ann, removes(leaf(&bob, 1))));
        sent(pair.send(Some(3)));
        assert_eq!(pair.page().devices, [leaf(&ann, 1)]);
    }
}

#[test]
fn a_device_that_is_revoked_after_its_package_was_claimed_must_be_removed_again() {
    let mut pair = Pair::new();
    let (ann, bob) = (pair.ann.clone(), pair.bob.clone());
    enrol(&mut pair.world, &bob, 2, 1);
    revoke(&mut pair.world, &bob, 2);
    pair.world.settle();
    group_state(pair.commit(&ann, adds(leaf(&bob, 2))));
    assert_eq!(refused(&pair.send(Some(2))), Code::CommitNeeded);
    assert_eq!(pair.page().to_remove, [leaf(&bob, 2)]);
}

#[test]
fn a_new_device_or_key_is_added_or_skipped_before_the_next_message() {
    let mut pair = Pair::new();
    let (ann, bob) = (pair.ann.clone(), pair.bob.clone());
    enrol(&mut pair.world, &bob, 1, 2);
    enrol(&mut pair.world, &bob, 2, 1);
    pair.world.settle();
    let page = pair.page();
    assert_eq!(page.to_remove, [leaf(&bob, 1)]);
    assert_eq!(page.to_add, [leaf(&bob, 1), leaf(&bob, 2)]);
    let stranger = pair.commit(&ann, adds(leaf(&person("eve"), 1)));
    assert_eq!(refused(&stranger), Code::NotFound);
    let first = MlsOp {
        skipped: vec![leaf(&bob, 2)],
        ..removes(leaf(&bob, 1))
    };
    group_state(pair.commit(&ann, first));
    assert_eq!(refused(&pair.send(Some(2))), Code::CommitNeeded);
    group_state(pair.commit(&ann, adds(leaf(&bob, 1))));
    sent(pair.send(Some(3)));
}

#[test]
fn a_request_to_join_counts_only_if_the_device_was_not_added_since() {
    let mut pair = Pair::new();
    let bob = pair.bob.clone();
    for (epoch, counts) in [(0, false), (1, true)] {
        let join = MlsOp {
            device: 1,
            epoch,
            is_join: true,
            ..MlsOp::default()
        };
        let op = pair.op(&bob, join);
        let state = group_state(pair.world.commit_op(&op));
        assert_eq!((state.epoch, state.msg_id != 0), (1, counts));
        assert_eq!(pair.page().commit_needed, counts);
    }
}

#[test]
fn an_admin_resets_a_group_and_needs_no_device_in_it() {
    let mut pair = Pair::new();
    let (ann, bob) = (pair.ann.clone(), pair.bob.clone());
    let reset = |added| MlsOp {
        is_reset: true,
        ..adds(added)
    };
    let by_member = pair.commit(&bob, reset(leaf(&ann, 1)));
    assert_eq!(refused(&by_member), Code::NotAllowed);
    enrol(&mut pair.world, &ann, 1, 2);
    pair.world.settle();
    assert_eq!(
        refused(&pair.commit(&ann, MlsOp::default())),
        Code::NotAllowed
    );
    assert_eq!(
        group_state(pair.commit(&ann, reset(leaf(&bob, 1)))).epoch,
        2
    );
    sent(pair.send(Some(2)));
}

#[test]
fn a_plain_group_takes_neither_ciphertext_nor_commits() {
    let mut pair = Pair::new();
    let ann = pair.ann.clone();
    pair.group = pair.world.create(&ann, &[]);
    assert_eq!(refused(&pair.send(Some(0))), Code::Unsupported);
    let op = pair.op(&ann, MlsOp::default());
    assert_eq!(refused(&pair.world.commit_op(&op)), Code::Unsupported);
}

#[test]
fn a_blocked_user_neither_writes_to_the_blocker_nor_claims_all_key_packages() {
    let Pair {
        mut world,
        group,
        ann,
        bob,
    } = Pair::new();
    let block = crate::schema::command::blocks::Block {
        user: ann.user().0,
        other: bob.user().0,
        other_name: String::new(),
        blocked: true,
    };
    world.apply(world.home(ann.user().key()), block, &Bytes::new());
    for who in [&bob, &ann] {
        let id = world.id();
        let send = Send {
            epoch: Some(1),
            ..world.send_command(who, group.0, id)
        };
        sent(world.commit_send(&send, &who.name));
    }
    world.role(&ann, group, &bob, Role::Owner);
    let id = world.id();
    let rename = GroupOp {
        name: "read this".into(),
        ..world.op_command(&bob, group, id, Change::Renamed)
    };
    world.commit_op(&rename);
    world.settle();
    let has_new_name = |who: &Person| {
        let mut rows = world
            .store_of(who.user())
            .rows()
            .filter(|(key, _)| key.inbox == who.user().key().0);
        rows.any(|row| format!("{row:?}").contains("read this"))
    };
    assert_eq!([&ann, &bob].map(has_new_name), [false, true]);
    assert_eq!(world.texts(&ann)[1..2], ["ann"]);
    assert_eq!(world.texts(&bob)[1..3], ["bob", "ann"]);
    let claims = [vec![], vec![1]].map(|devices| {
        let claim = ClaimKeyPackages {
            claimer: bob.user().0,
            devices,
            ..ClaimKeyPackages::default()
        };
        let effects = change(&mut world, &ann, AccountChange::ClaimKeyPackages(claim));
        matches!(effects.answer, Some(Answer::Account(_)))
    });
    assert_eq!(claims, [false, true]);
}

#[test]
fn a_revocation_sends_the_device_list_and_the_release_of_a_token_through_one_outbox() {
    // Some of these tokens hash to the group's home.
    for token in 0..16 {
        let mut pair = Pair::new();
        let (world, bob) = (&mut pair.world, &pair.bob);
        let to = Some(frame::push_subscribe::To::Native(frame::NativePush {
            provider: "fcm".into(),
            token: token.to_string(),
        }));
        let subscribe = PushChange {
            user: bob.user().0,
            device: 1,
            subscription: Some(frame::PushSubscribe { to }),
        };
        world.apply(world.home(bob.user().key()), subscribe, &Bytes::new());
        revoke(world, bob, 1);
        world.settle();
        assert!(pair.page().commit_needed, "{token}");
    }
}
