//! Tests the counts of mentions through sessions.

use chat_proto::{
    frame::{self, Body},
    ids::{ConversationId, UserId},
};

use crate::access::notification::passes_mute;
use crate::runtime::fixtures::simulated::Node;
use crate::runtime::fixtures::simulated::team::Team;
use crate::runtime::fixtures::simulated::users::{Op, User};

fn count(node: &mut Node, who: User, conversation: u64) -> u32 {
    let mut all = who.conversations(node).into_iter();
    all.find(|it| it.conversation == conversation)
        .unwrap()
        .mentions
}

#[test]
fn a_conversation_counts_the_unread_messages_that_mention_the_user_now() {
    for (channel, is_direct) in [(false, true), (false, false), (true, false)] {
        let Team {
            mut node,
            group,
            ann,
            bob,
            cid,
            ..
        } = Team::new(channel);
        let node = &mut node;
        let (to, from) = if is_direct {
            (bob.id, ann.id)
        } else {
            (group, group)
        };
        let ids = [(); 6].map(|()| ann.reply(node, (to, 0), "hey", &[bob, bob, ann]).unwrap());
        let other = ann.reply(node, (to, 0), "hey", &[cid]).unwrap();
        assert_eq!((count(node, bob, from), count(node, ann, to)), (6, 0));
        let edit = |node: &mut Node, id, mentions: &[User]| {
            let Body::Edit(edit) = Op::Edit("new").frame(node, to, id) else {
                unreachable!()
            };
            let mentions = mentions.iter().map(|it| it.id).collect();
            ann.write(node, Body::Edit(frame::Edit { mentions, ..edit }))
                .unwrap();
            count(node, bob, from)
        };
        assert_eq!(edit(node, other, &[bob]), 7);
        assert_eq!(edit(node, ids[5], &[bob]), 7);
        assert_eq!(edit(node, ids[4], &[]), 6);
        ann.operate(node, to, ids[3], Op::Delete).unwrap();
        bob.operate(node, from, ids[2], Op::Hide).unwrap();
        assert_eq!(count(node, bob, from), 4);
        let mark = frame::Mark {
            conversation: from,
            seen_up_to: ids[0],
        };
        node.frame(bob.session, 0, Body::Mark(mark));
        node.run(1_000);
        assert_eq!(count(node, bob, from), 3);
        assert_eq!(edit(node, ids[0], &[bob]), 3);
    }
}

#[test]
fn a_mention_passes_the_mute_of_a_group_unless_the_account_says_otherwise() {
    let Team {
        mut node,
        group,
        ann,
        bob,
        ..
    } = Team::new(false);
    let passes = |node: &Node| {
        let store = node.host.store(node.shard_of("bob")).unwrap();
        [group, ann.id].map(|it| passes_mute(store, UserId(bob.id), ConversationId(it)).unwrap())
    };
    assert_eq!(passes(&node), [true, false]);
    let set = frame::AccountDataSet {
        conversation: 0,
        key: "mute_mentions".into(),
        value: "1".into(),
    };
    bob.ask(&mut node, Body::AccountDataSet(set)).unwrap();
    assert_eq!(passes(&node), [false, false]);
}
