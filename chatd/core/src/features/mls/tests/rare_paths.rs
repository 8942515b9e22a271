//! Tests lists that exceed one outbox entry, and commits that contradict themselves.

use super::*;
use crate::schema::settings::Settings;

#[test]
fn a_revocation_reaches_more_groups_than_one_entry_names() {
    let (mut world, ann) = (World::new(1), person("ann"));
    enrol(&mut world, &ann, 1, 1);
    let create = |_| {
        let id = world.id();
        let group = GroupId::of(ann.user(), id);
        let op = GroupOp {
            name: "secret".into(),
            mls: Some(MlsOp {
                device: 1,
                ..MlsOp::default()
            }),
            ..world.op_command(&ann, group, id, Change::Created)
        };
        group_state(world.commit_op(&op));
        group
    };
    // This also exceeds one page of the user's groups.
    let groups: Vec<_> = (0..1_025).map(create).collect();
    world.settle();
    revoke(&mut world, &ann, 1);
    world.settle();
    for group in groups {
        let page = world.read_group(&ann, group, crate::features::mls::read::devices);
        assert!(page.unwrap().commit_needed);
    }
}

#[test]
fn a_commit_cannot_add_a_device_of_the_member_whom_it_removes() {
    let mut pair = Pair::new();
    let (ann, bob) = (pair.ann.clone(), pair.bob.clone());
    let mls = MlsOp {
        device: 1,
        epoch: 1,
        added: vec![leaf(&bob, 2)],
        ..removes(leaf(&bob, 1))
    };
    let op = GroupOp {
        change: Change::Removed.into(),
        members: vec![member(&bob, Role::Unspecified)],
        ..pair.op(&ann, mls)
    };
    assert_eq!(refused(&pair.world.commit_op(&op)), Code::NotFound);
}

#[test]
fn a_new_key_discards_the_packages_of_the_old_one() {
    let (mut world, bob) = (World::new(1), person("bob"));
    enrol(&mut world, &bob, 1, 1);
    let put = PutKeyPackages {
        key_id: 2,
        packages: vec!["new".into()],
        ..packages(1, 0, 2)
    };
    change(&mut world, &bob, AccountChange::PutKeyPackages(put));
    assert_eq!(claim(&mut world, &bob, 1), Ok("new".into()));
}

#[test]
fn a_restored_cluster_hands_out_no_single_use_package_of_its_backup() {
    let (mut world, bob) = (World::new(1), person("bob"));
    world.attach(&bob, 1, None);
    let put = PutKeyPackages {
        last_resort: "last".into(),
        ..packages(1, 2, 1)
    };
    change(&mut world, &bob, AccountChange::PutKeyPackages(put));
    let restored = Settings {
        version: 2,
        generation: 10,
        ..world.settings.clone()
    };
    world.apply(world.home(bob.user().key()), restored, &Bytes::new());
    assert_eq!(claim(&mut world, &bob, 1), Ok("last".into()));
    let refill = packages(1, 1, 2);
    change(&mut world, &bob, AccountChange::PutKeyPackages(refill));
    assert_eq!(claim(&mut world, &bob, 2), Ok("0".into()));
}
