//! Erases users with the production procedures while people chat and nodes fail. Afterwards no file of
//! any node may hold an erased text, all replicas must have the same segments, and the people must read
//! what they read before the rewrites.

use chat_proto::{
    frame::{self, Body, content, target::To},
    ids::UserId,
};
use chatd_core::features::erasure::procedure::{self, Cluster as _};
use chatd_core::schema::command::erasure::Erasure;

use super::{driven::Driven, *};

/// The faults end after this time, so that the procedures can finish.
const FAULTS_MS: u64 = 8_000;
/// No four bytes repeat in it, so compression leaves its first occurrence in a block as it is.
pub(super) const SECRET: &str = "Zq7-xW3kJ9vB";

impl World {
    pub(super) fn holds(&self, at: usize, text: &str) -> bool {
        let mut files = self.nodes[at].files();
        files.any(|(_, bytes)| String::from_utf8_lossy(&bytes).contains(text))
    }
}

/// Returns the message's id.
pub(super) async fn send_secret(cluster: &Driven<'_>, from: &str, to: To) -> i64 {
    let send = frame::Send {
        client_msg_id: cluster.id(),
        to: Some(frame::Target { to: Some(to) }),
        content: Some(content::Kind::Text(SECRET.into()).into()),
        ..frame::Send::default()
    };
    match cluster.act("default", from, Body::Send(send)).await {
        Ok(Body::Sent(sent)) => sent.msg_id,
        other => panic!("{other:?}"),
    }
}

async fn write_and_erase(cluster: &Driven<'_>) {
    let friends = ["f1", "f2", "f3"].map(String::from);
    for name in ["first", "second"] {
        let others = Vec::from_iter((0..2).map(|at| format!("{name}-{at}")));
        let create = Body::GroupCreate(frame::GroupCreate {
            op_id: cluster.id(),
            name: "friends".into(),
            members: [&others[..], &friends[..2]].concat(),
            channel: name == "second",
            ..Default::default()
        });
        let Ok(Body::GroupState(state)) = cluster.act("default", name, create).await else {
            panic!("the group is not created");
        };
        send_secret(cluster, name, To::Group(state.group)).await;
        for friend in &friends {
            send_secret(cluster, name, To::Name(friend.clone())).await;
        }
        assert!((0..3).any(|at| cluster.world().holds(at, SECRET)));
        for other in &others {
            send_secret(cluster, other, To::Group(state.group)).await;
        }
        let mut open = Vec::new();
        for name in others.iter().map(String::as_str).chain([name]) {
            let new = Erasure {
                app: "default".into(),
                user: UserId::of("default", name).0,
                messages: true,
                requested_ms: 1,
                ..Erasure::default()
            };
            let request = async || procedure::request(cluster, new.clone()).await;
            open.push(cluster.finish(request).await);
        }
        while !open.is_empty() {
            let remove = async || procedure::remove_all(cluster, open.clone()).await;
            let delayed = cluster.finish(remove).await;
            open.retain(|it| delayed.contains_key(&it.id));
        }
        // The second round may begin while replicas still owe rewrites of the first.
        let mut has_ended = cluster.advance_purge(true).await.is_ok();
        while !has_ended && name == "second" {
            cluster.pause().await;
            has_ended = cluster.advance_purge(false).await.is_ok();
        }
    }
}

fn erase_under_faults(seed: u64) {
    use Fault::{ColdPages, Kill, Loss, PowerCut};
    let scenario = Scenario::by_hand(seed, 3, &[Loss, Kill, PowerCut, ColdPages]);
    let mut world = World::new(scenario, None);
    world.chat(1_000);
    let cluster = Driven::new(&mut world);
    cluster.chat.set(true);
    cluster.run(FAULTS_MS, write_and_erase(&cluster));
    world.come_to_rest();
    world.read_on_new_devices();
    world.agree_on_every_row();
    for at in 0..3 {
        assert!(!world.holds(at, SECRET), "erasure: node {at} keeps a text");
        for shard in (1..=world.map.count()).map(ShardId) {
            let digests = |at: usize| {
                let segments = world.nodes[at].store(shard).unwrap().segments();
                segments.map(|it| it.digest).collect::<Vec<_>>()
            };
            assert_eq!(digests(at), digests(0), "erasure: shard {shard} differs");
        }
    }
}

/// `ERASURE_SEEDS=40` tries more seeds.
#[test]
fn erasures_under_faults_leave_no_text_and_equal_replicas() {
    let seeds = std::env::var("ERASURE_SEEDS").map_or(1, |it| it.parse().unwrap());
    // Only odd seeds have no webhook endpoint, whose check expects every body.
    for seed in (1..).step_by(2).take(seeds) {
        println!("seed {seed}");
        erase_under_faults(seed);
    }
}
