//! Tests the signals of a backend while the messages between shards are lost.

use chat_proto::{
    codec::Encoding,
    frame::{self, Body},
    ids::{GroupId, UserId},
};

use crate::base::level::{Level, NodeLevel};
use crate::rpc::service::Call;
use crate::runtime::fixtures::simulated::requests::group_of;
use crate::runtime::fixtures::simulated::{Faults, Node};

#[test]
fn a_signal_that_overtakes_a_removal_misses_the_removed_member_from_level_7_on() {
    for (level, expected) in [(6, [true, true]), (7, [false, true])] {
        let mut node = Node::with(4, 1, |host, _| host.level = NodeLevel::new(Level(level)));
        let members = ["bob", "cid"].map(|name| {
            let session = node.open(Encoding::Proto);
            let hello = frame::Hello {
                capabilities: vec!["signals".into()],
                ..Node::hello(name, 1, None)
            };
            node.frame(session, 0, Body::Hello(hello));
            session
        });
        let ann = node.attach("ann", 1, None);
        let group = group_of(&mut node, ann, 1, &["bob", "cid"]).group;
        node.run(500);

        node.faults = Faults::ALL_LOST;
        let remove = frame::GroupRemove {
            op_id: node.op_id(),
            group,
            members: vec![UserId::of("default", "bob").0],
        };
        node.frame(ann, 2, Body::GroupRemove(remove));
        node.wait(ann, 2);
        node.run(20);
        node.faults = Faults::NONE;
        let signal = frame::Signal {
            conversation: group,
            user: UserId::of("default", "ann").0,
            r#type: "stream".into(),
            data: "{}".into(),
        };
        let (home, app) = (
            node.settings.map.shard_of(GroupId(group).key()),
            "default".into(),
        );
        node.call(home, Call::Signal { app, signal }).unwrap();
        let has_signal = |session| {
            node.frames(session)
                .any(|it| matches!(it.body, Some(Body::Signal(_))))
        };
        assert_eq!(members.map(has_signal), expected);
    }
}
