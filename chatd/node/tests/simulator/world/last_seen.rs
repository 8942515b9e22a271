//! Checks that a new leader shows the last-seen times that its predecessor has stored.

use chat_proto::{
    frame::{self, Body, PresenceState, target::To},
    ids::UserId,
};
use chatd_core::rpc::session::Identity;

use super::{
    devices::{Device, DeviceKey},
    driven::{Driven, sleep},
    erasure::send_secret,
    *,
};

const ANN: DeviceKey = (0, 1);
const BOB: DeviceKey = (1, 1);

async fn leave_and_fail_over(cluster: &Driven<'_>) {
    let bob = UserId::of("default", "bob");
    send_secret(cluster, "bob", To::Name("ann".into())).await;
    cluster.connect(BOB).await.unwrap();
    sleep(3_000).await;
    let left_ms = cluster.world().now.unix_ms;
    cluster.disconnect(BOB);
    sleep(1_000).await;

    let home = cluster.map().shard_of(bob.key());
    let leader = || (0..3).find(|at| cluster.world().nodes[*at].leads(home));
    let old = leader().unwrap();
    cluster.world().stop(old, SimulatedDisk::kill);
    cluster.world().ailments[old].down_until_ms = u64::MAX;
    cluster
        .until(10, async || leader().ok_or_else(|| "no leader".into()))
        .await;

    let subscribe = frame::PresenceSubscribe { users: vec![bob.0] };
    cluster
        .ask(ANN, Body::PresenceSubscribe(subscribe))
        .await
        .unwrap();
    let shown = async || {
        let mut world = cluster.world();
        let shown = world
            .devices
            .get(ANN)
            .received
            .iter()
            .find_map(|body| match body {
                Body::Presence(presence) => Some(*presence),
                _ => None,
            });
        shown.ok_or_else(|| "no presence is shown".into())
    };
    let shown = cluster.until(10, shown).await;
    assert_ne!(leader(), Some(old));
    assert_eq!(shown.state(), PresenceState::Offline);
    // The end of the session takes a moment to reach the leader.
    assert!(
        (left_ms..left_ms + 500).contains(&shown.last_seen_ms),
        "{shown:?}, {left_ms}"
    );
}

#[test]
fn a_last_seen_time_survives_a_leader_change() {
    let mut world = World::new(Scenario::by_hand(1, 3, &[]), None);
    for (key, name) in [(ANN, "ann"), (BOB, "bob")] {
        let device = Device::new(Identity::of("default", name), "phone".into());
        world.devices.0.insert(key, device);
    }
    let cluster = Driven::new(&mut world);
    cluster.run(0, leave_and_fail_over(&cluster));
}
