//! Tests the badge count, and which notifications name their recipient's app.

use chat_proto::{
    frame::{self, Body},
    ids::UserId,
};

use crate::access::notification::find_app;
use crate::rpc::service::{Call, Query, Reply};
use crate::runtime::fixtures::simulated::team::Team;
use crate::runtime::fixtures::simulated::users::Op;
use crate::runtime::fixtures::world::{World, person};
use crate::schema::rows::queue::PushTarget;
use crate::schema::settings::Settings;

#[test]
fn a_badge_counts_unread_messages_unless_they_are_muted_or_deleted() {
    let team = &mut Team::new(false);
    let (ann, bob, cid) = (team.ann, team.bob, team.cid);
    let badge = |team: &mut Team| {
        let query = Query::Badge {
            user: UserId(bob.id),
        };
        team.node
            .call(team.node.shard_of("bob"), Call::Peek(query))
            .unwrap()
    };
    let [read, deleted, _] = ["a", "b", "c"].map(|text| ann.say(&mut team.node, bob.id, text));
    cid.say(&mut team.node, bob.id, "d");
    for who in [ann, bob] {
        team.say(who, "e").unwrap();
    }
    assert_eq!(badge(team), Reply::Count(5));
    ann.operate(&mut team.node, bob.id, deleted, Op::Delete)
        .unwrap();
    team.node.frame(
        bob.session,
        0,
        Body::Mark(frame::Mark {
            conversation: ann.id,
            seen_up_to: read,
        }),
    );
    let mute = frame::AccountDataSet {
        conversation: cid.id,
        key: "muted".into(),
        value: "1".into(),
    };
    bob.ask(&mut team.node, Body::AccountDataSet(mute)).unwrap();
    team.node.run(1_500);
    assert_eq!(badge(team), Reply::Count(2));
    ann.reply(&mut team.node, (team.group, 0), "f", &[bob])
        .unwrap();
    for (key, count) in [("muted", 2), ("mute_mentions", 1)] {
        let set = frame::AccountDataSet {
            conversation: team.group,
            key: key.into(),
            value: "1".into(),
        };
        bob.ask(&mut team.node, Body::AccountDataSet(set)).unwrap();
        assert_eq!(badge(team), Reply::Count(count));
    }
}

#[test]
fn only_a_native_token_at_feature_level_4_selects_the_credentials_of_an_app() {
    let (bob, mut phone) = (person("bob"), PushTarget::default());
    phone.subscription.to = Some(frame::push_subscribe::To::Native(
        frame::NativePush::default(),
    ));
    for (level, target, app) in [
        (3, phone.clone(), ""),
        (4, PushTarget::default(), ""),
        (4, phone, "default"),
        (5, PushTarget::default(), "default"),
    ] {
        let mut world = World::with(Settings {
            level,
            ..World::new(1).settings
        });
        world.attach(&bob, 1, None);
        let found = find_app(world.store_of(bob.user()), bob.user(), &[target]);
        assert_eq!(found.unwrap(), app);
    }
}
