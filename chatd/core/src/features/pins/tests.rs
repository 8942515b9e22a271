//! Tests pins through sessions.

use chat_proto::{
    error::Code,
    frame::{self, Allowed, Body, GroupPermissions, event::What, operation::Kind},
    limits::PINS,
};

use super::rows::{MOST_STORED, Pin, Pins};
use crate::runtime::fixtures::simulated::Node;
use crate::runtime::fixtures::simulated::team::Team;
use crate::runtime::fixtures::simulated::users::{Op, User, described};

fn pin(
    node: &mut Node,
    who: User,
    (conversation, msg_id): (u64, i64),
    remove: bool,
) -> Result<(), Code> {
    let op_id = node.op_id();
    who.write(
        node,
        Body::Pin(frame::Pin {
            op_id,
            conversation,
            msg_id,
            remove,
        }),
    )
    .map(drop)
}

fn block(node: &mut Node, who: User, whom: User) {
    let to = Some(frame::target::To::User(whom.id));
    let (user, blocked) = (Some(frame::Target { to }), true);
    who.ask(node, Body::Block(frame::Block { user, blocked }))
        .unwrap();
}

fn pinned(node: &mut Node, who: User, conversation: u64) -> Result<Vec<String>, Code> {
    let (mut texts, mut next) = (Vec::new(), Some(0));
    while let Some(before) = next {
        let Body::PinsPage(page) = who.try_page(
            node,
            Body::Pins(frame::PinsGet {
                conversation,
                before,
            }),
        )?
        else {
            panic!("no page");
        };
        next = page.more.then_some(page.next);
        texts.extend(
            page.pins
                .iter()
                .map(|it| described(it.event.as_ref().unwrap())),
        );
    }
    Ok(texts)
}

#[test]
fn pins_follow_the_permission_and_show_each_member_the_current_messages() {
    for channel in [false, true] {
        let mut team = Team::new(channel);
        let (group, adm, bob, sue) = (team.group, team.adm, team.bob, team.sue);
        let ids = ["a", "b", "c", "d"].map(|it| (group, team.say(bob, it).unwrap()));
        assert_eq!(
            pin(&mut team.node, bob, ids[0], false),
            Err(Code::NotAllowed)
        );
        assert_eq!(
            pin(&mut team.node, sue, ids[0], false),
            Err(Code::NotMember)
        );
        assert_eq!(pinned(&mut team.node, sue, group), Err(Code::NotMember));
        for id in [1, 0, 3, 2, 1] {
            pin(&mut team.node, adm, ids[id], false).unwrap();
        }
        assert_eq!(
            pin(&mut team.node, bob, ids[0], true),
            Err(Code::NotAllowed)
        );
        team.configure(GroupPermissions {
            pin: Allowed::Members.into(),
            ..Default::default()
        });
        team.open(false);
        team.join(sue).unwrap();
        let node = &mut team.node;
        pin(node, bob, ids[3], true).unwrap();
        bob.operate(node, group, ids[0].1, Op::Edit("A")).unwrap();
        bob.operate(node, group, ids[2].1, Op::Delete).unwrap();
        bob.operate(node, group, ids[1].1, Op::Hide).unwrap();
        assert_eq!(pin(node, adm, ids[2], false), Err(Code::MessageDeleted));
        assert_eq!(pin(node, sue, ids[0], true), Err(Code::NotFound));
        assert_eq!(pinned(node, adm, group).unwrap(), ["b", "A (edited)"]);
        assert_eq!(pinned(node, bob, group).unwrap(), ["A (edited)"]);
        assert_eq!(pinned(node, sue, group).unwrap(), [""; 0]);
    }
}

#[test]
fn either_user_of_a_direct_conversation_pins_for_both_and_long_messages_take_several_pages() {
    let Team {
        mut node,
        ann,
        bob,
        cid,
        ..
    } = Team::new(false);
    let node = &mut node;
    let texts = ["c", "b", "a"].map(|it| it.repeat(50_000));
    let ids = [
        ann.say(node, bob.id, &texts[2]),
        bob.say(node, ann.id, &texts[1]),
        bob.say(node, ann.id, &texts[0]),
    ];
    for id in ids {
        pin(node, ann, (bob.id, id), false).unwrap();
    }
    assert!(pinned(node, bob, ann.id).unwrap() == texts);
    assert_eq!(pin(node, cid, (ann.id, ids[1]), true), Err(Code::NotFound));
    pin(node, bob, (ann.id, ids[0]), true).unwrap();
    assert!(pinned(node, ann, bob.id).unwrap() == texts[..2]);
    let last = node.events(ann.session).pop().unwrap().what;
    let unpinned = Some(Kind::Pinned(frame::Pinned { removed: true }));
    assert!(
        matches!(last, Some(What::Operation(it)) if it.kind == unpinned && it.target == ids[0])
    );
}

#[test]
fn one_pin_too_many_is_refused_until_a_pinned_message_is_deleted() {
    let Team {
        mut node,
        group,
        ann,
        bob,
        ..
    } = Team::new(false);
    let node = &mut node;
    for conversation in [group, bob.id] {
        let ids: Vec<_> = (0..=PINS)
            .map(|_| (conversation, ann.say(node, conversation, "x")))
            .collect();
        for id in &ids[1..] {
            pin(node, ann, *id, false).unwrap();
        }
        assert_eq!(pin(node, ann, ids[0], false), Err(Code::LimitExceeded));
        pin(node, ann, ids[1], false).unwrap();
        ann.operate(node, conversation, ids[7].1, Op::Delete)
            .unwrap();
        pin(node, ann, ids[0], false).unwrap();
        assert_eq!(pinned(node, ann, conversation).unwrap().len(), PINS);
    }
}

#[test]
fn a_blocked_user_meets_the_same_limit_and_changes_no_pin_of_the_blocker() {
    for ends_with_blockers in [false, true] {
        let Team {
            mut node, ann, bob, ..
        } = Team::new(false);
        let node = &mut node;
        let kept = ann.say(node, bob.id, "kept");
        pin(node, ann, (bob.id, kept), false).unwrap();
        let mut ids: Vec<_> = (0..=PINS / 2)
            .flat_map(|_| [ann.say(node, bob.id, "x"), bob.say(node, ann.id, "x")])
            .collect();
        block(node, ann, bob);
        ids[1] = bob.say(node, ann.id, "dropped");
        let spare = ids.split_off(PINS);
        let last = spare[usize::from(!ends_with_blockers)];
        for id in &ids {
            pin(node, bob, (ann.id, *id), false).unwrap();
        }
        pin(node, bob, (ann.id, kept), true).unwrap();
        for freed in [ids[0], ids[1]] {
            let last = (ann.id, last);
            assert_eq!(pin(node, bob, last, false), Err(Code::LimitExceeded));
            if freed == ids[0] {
                pin(node, bob, (ann.id, freed), true).unwrap();
            } else {
                bob.operate(node, ann.id, freed, Op::Delete).unwrap();
            }
            pin(node, bob, last, false).unwrap();
            pin(node, bob, last, true).unwrap();
            let new = bob.say(node, ann.id, "dropped");
            pin(node, bob, (ann.id, new), false).unwrap();
        }
        assert_eq!(pinned(node, bob, ann.id).unwrap().len(), PINS);
        assert_eq!(pinned(node, ann, bob.id).unwrap(), ["kept"]);
        for id in spare {
            pin(node, ann, (bob.id, id), false).unwrap();
        }
        assert_eq!(pinned(node, bob, ann.id).unwrap().len(), PINS + 2);
    }
}

#[test]
fn a_blocker_pins_as_many_messages_as_the_blocked_user_has_and_each_list_fits_in_a_row() {
    let Team {
        mut node, ann, bob, ..
    } = Team::new(false);
    let node = &mut node;
    let ids: Vec<_> = (0..2 * PINS).map(|_| bob.say(node, ann.id, "x")).collect();
    for id in [ids[0], ids[PINS]] {
        ann.operate(node, bob.id, id, Op::Hide).unwrap();
    }
    block(node, ann, bob);
    for (who, peer, ids) in [(bob, ann, &ids[..PINS]), (ann, bob, &ids[PINS..])] {
        for id in ids {
            pin(node, who, (peer.id, *id), false).unwrap();
        }
    }
    assert_eq!(pinned(node, ann, bob.id).unwrap().len(), PINS - 1);
    let further = pin(node, ann, (bob.id, ids[1]), false);
    assert_eq!(further, Err(Code::LimitExceeded));
    let largest = Pin {
        msg_id: i64::MAX,
        seq: u64::MAX,
        pinned_by: u64::MAX,
        pinned_ms: 1 << 48,
    };
    let pins = vec![largest; MOST_STORED];
    assert!(prost::Message::encoded_len(&Pins { pins }) <= logstore_types::key::MAX_HEADER);
}

#[test]
fn a_pin_of_a_message_from_an_earlier_membership_is_listed() {
    let mut team = Team::new(false);
    let (group, ann, bob) = (team.group, team.ann, team.bob);
    team.open(false);
    let id = team.say(ann, "old").unwrap();
    team.leave(bob);
    team.join(bob).unwrap();
    pin(&mut team.node, ann, (group, id), false).unwrap();
    assert_eq!(team.history(bob), ["old"]);
    assert_eq!(pinned(&mut team.node, bob, group).unwrap(), ["old"]);
}
