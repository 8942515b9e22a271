//! Tests push-to-talk through sessions: the floor, its timers, who hears, and the limits.

use std::sync::Arc;

use bytes::Bytes;
use chat_proto::{
    error::Code,
    frame::{self, Body, Floor, floor::End, target::To},
    ids::{ConversationId, SessionId, UserId},
    limits::{FLOOR_MS, FLOOR_SILENCE_MS, VOICE_CONVERSATIONS, VOICE_PACKET_BYTES},
};

use crate::replication::router;
use crate::rpc::request::{Request, ToShard};
use crate::rpc::session::ToSession;
use crate::rpc::voice::{Audio, Packet};
use crate::runtime::fixtures::simulated::Node;
use crate::runtime::fixtures::simulated::requests::group_of;
use crate::runtime::fixtures::simulated::users::User;
use crate::runtime::interface::ToHost;
use crate::session::Input;

/// A frame of each kind, for the table of who may send it.
pub(super) fn frame_of(kind: &str, conversation: u64) -> Body {
    let floor = Floor {
        conversation,
        ..Floor::default()
    };
    match kind {
        "voice_listen" => listening(conversation, false),
        "floor_request" => Body::FloorRequest(frame::FloorRequest {
            conversation,
            ..frame::FloorRequest::default()
        }),
        "floor_release" => releasing(&floor),
        "voice" => Body::Voice(packet(&floor, 0)),
        _ => Body::Floor(floor),
    }
}

fn listening(conversation: u64, stop: bool) -> Body {
    Body::VoiceListen(frame::VoiceListen { conversation, stop })
}

fn releasing(floor: &Floor) -> Body {
    Body::FloorRelease(frame::FloorRelease {
        conversation: floor.conversation,
        term: floor.term,
        grant: floor.grant,
    })
}

fn packet(floor: &Floor, seq: u32) -> frame::Voice {
    frame::Voice {
        conversation: floor.conversation,
        term: floor.term,
        grant: floor.grant,
        seq,
        data: Bytes::from_static(&[7; 60]),
    }
}

fn listen(node: &mut Node, who: User, conversation: u64) {
    who.ask(node, listening(conversation, false)).unwrap();
}

fn request(node: &mut Node, who: User, conversation: u64) -> Floor {
    match who.ask(node, frame_of("floor_request", conversation)) {
        Ok(Body::Floor(floor)) => floor,
        other => panic!("{other:?}"),
    }
}

fn speak(node: &mut Node, who: User, floor: &Floor, seq: u32) {
    node.frame(who.session, 0, Body::Voice(packet(floor, seq)));
    node.run(20);
}

/// The conversation and the number of each packet that a session has received.
fn heard(node: &Node, who: User) -> Vec<(u64, u32)> {
    let frames = node.frames(who.session);
    let heard = frames.filter_map(|frame| match &frame.body {
        Some(Body::Voice(voice)) => Some((voice.conversation, voice.seq)),
        _ => None,
    });
    heard.collect()
}

fn notices(node: &Node, who: User) -> Vec<Floor> {
    let frames = node.frames(who.session).filter(|frame| frame.req == 0);
    let floors = frames.filter_map(|frame| match &frame.body {
        Some(Body::Floor(floor)) => Some(floor.clone()),
        _ => None,
    });
    floors.collect()
}

fn ends(node: &Node, who: User) -> Vec<End> {
    let ends = notices(node, who).into_iter().map(|floor| floor.end());
    ends.filter(|end| *end != End::None).collect()
}

/// Ann's group, to which Bob and Cid listen.
fn three() -> (Node, [User; 3], u64) {
    let mut node = Node::new(8, 5);
    let users = ["ann", "bob", "cid"].map(|name| User::attach(&mut node, name, 1));
    let group = group_of(&mut node, users[0].session, 1, &["bob", "cid"]).group;
    listen(&mut node, users[1], group);
    listen(&mut node, users[2], group);
    (node, users, group)
}

fn is_forgotten(node: &Node) -> bool {
    node.host
        .leaders()
        .all(|leader| leader.features.voice.is_empty())
}

#[test]
fn one_speaker_holds_the_floor_and_only_listeners_hear() {
    let (mut node, [ann, bob, cid], group) = three();
    let node = &mut node;
    let floor = request(node, ann, group);
    let busy = request(node, bob, group);
    assert!(floor.mine && !busy.mine && busy.speaker_name == "ann");
    speak(node, ann, &floor, 0);
    speak(node, bob, &busy, 9);
    assert_eq!(ends(node, bob), [End::NotHeld]);
    cid.ask(node, listening(group, true)).unwrap();
    speak(node, ann, &floor, 1);
    ann.ask(node, releasing(&floor)).unwrap();
    assert_eq!(heard(node, bob), [(group, 0), (group, 1)]);
    assert_eq!(
        (heard(node, cid), heard(node, ann)),
        (vec![(group, 0)], vec![])
    );
    let last = notices(node, bob).pop().unwrap();
    assert_eq!((last.end(), last.packets), (End::Released, 2));
    let next = request(node, bob, group);
    assert!(next.mine && next.grant > floor.grant);
    node.lose(bob.session);
    node.run(20);
    assert!(is_forgotten(node));
}

#[test]
fn a_grant_ends_after_silence_and_at_its_time_limit() {
    let (mut node, [ann, bob, _], group) = three();
    let node = &mut node;
    request(node, ann, group);
    node.run(FLOOR_SILENCE_MS - 100);
    assert_eq!(ends(node, bob), []);
    node.run(200);
    assert_eq!(ends(node, bob), [End::Silent]);
    let floor = request(node, ann, group);
    for seq in 0..u32::try_from(FLOOR_MS / 1_000).unwrap() {
        assert_eq!(ends(node, ann), [End::Silent]);
        speak(node, ann, &floor, seq);
        node.run(981);
    }
    for who in [ann, bob] {
        assert_eq!(ends(node, who), [End::Silent, End::TimeLimit]);
    }
}

#[test]
fn a_removed_member_neither_hears_nor_speaks() {
    let (mut node, [ann, bob, cid], group) = three();
    let node = &mut node;
    let remove = |node: &mut Node, who: User| {
        let remove = frame::GroupRemove {
            op_id: Bytes::copy_from_slice(&node.id().0),
            group,
            members: vec![who.id],
        };
        ann.ask(node, Body::GroupRemove(remove)).unwrap();
    };
    listen(node, ann, group);
    let floor = request(node, bob, group);
    speak(node, bob, &floor, 0);
    remove(node, cid);
    speak(node, bob, &floor, 1);
    remove(node, bob);
    speak(node, bob, &floor, 2);
    assert_eq!(heard(node, cid), [(group, 0)]);
    assert!(notices(node, cid).pop().unwrap().removed);
    assert_eq!(heard(node, ann), [(group, 0), (group, 1)]);
    assert_eq!(ends(node, ann), [End::Lost]);
}

#[test]
fn two_users_share_a_floor_unless_a_block_or_an_app_separates_them() {
    // Either user's inbox may be the home.
    for names in [["ann", "bob"], ["bob", "ann"]] {
        let node = &mut Node::new(16, 5);
        let [one, two] = names.map(|name| User::attach(node, name, 1));
        let [third, foreign] = ["cid", "other/oda"].map(|name| User::attach(node, name, 1));
        for who in [two, third, foreign] {
            listen(node, who, one.id);
        }
        listen(node, one, foreign.id);
        let burst = |node: &mut Node, who: User, to: User, seq| {
            let floor = request(node, who, to.id);
            assert!(floor.mine);
            speak(node, who, &floor, seq);
            floor
        };
        let block = |node: &mut Node, blocked| {
            let to = Some(To::User(one.id));
            let user = Some(frame::Target { to });
            two.ask(node, Body::Block(frame::Block { user, blocked }))
                .unwrap();
            node.run(200);
        };
        burst(node, foreign, one, 9);
        burst(node, one, two, 0);
        assert!(!request(node, two, one.id).mine);
        block(node, true);
        burst(node, one, two, 1);
        block(node, false);
        burst(node, one, two, 2);
        assert_eq!(heard(node, two), [(one.id, 0), (one.id, 2)]);
        for who in [one, third, foreign] {
            assert_eq!(heard(node, who), []);
        }
    }
}

#[test]
fn audio_and_listening_have_limits() {
    let (mut node, [ann, bob, _], group) = three();
    let node = &mut node;
    let floor = request(node, ann, group);
    let long = frame::Voice {
        data: vec![0; VOICE_PACKET_BYTES + 1].into(),
        ..packet(&floor, 0)
    };
    assert_eq!(ann.ask(node, Body::Voice(long)), Err(Code::ContentTooLarge));
    let second = ann.ask(node, frame_of("floor_request", bob.id));
    assert_eq!(second, Err(Code::LimitExceeded));
    for seq in 0..300 {
        node.frame(ann.session, 1_000 + seq, Body::Voice(packet(&floor, seq)));
    }
    assert_eq!(node.wait_error(ann.session, 1_299), Code::RateLimited);
    node.run(20);
    assert_eq!(heard(node, bob).len(), 200);
    for peer in 1..VOICE_CONVERSATIONS {
        listen(node, bob, UserId::of("default", &format!("peer{peer}")).0);
    }
    let more = bob.ask(node, listening(ann.id, false));
    assert_eq!(more, Err(Code::LimitExceeded));
}

fn inject(node: &mut Node, to: SessionId, voice: frame::Voice, received_ms: u64) {
    let packet = Arc::new(Packet {
        speaker: UserId(1),
        received_ms,
        voice,
    });
    let others = Vec::new();
    node.input(to, Input::Host(ToSession::Audio(Audio { packet, others })));
}

#[test]
fn stale_and_late_audio_is_dropped_whatever_the_clock_of_the_speakers_node() {
    let (mut node, [ann, bob, _], group) = three();
    let node = &mut node;
    let floor = request(node, ann, group);
    let stale = Floor {
        term: floor.term - 1,
        grant: floor.grant + 5,
        ..floor.clone()
    };
    let far_ms = node.now.mono_ms + 1_000_000;
    inject(node, bob.session, packet(&stale, 0), far_ms);
    for (seq, waited_ms) in [(1, 0), (2, 200), (3, 201), (4, 20)] {
        inject(node, bob.session, packet(&floor, seq), far_ms - waited_ms);
    }
    assert_eq!(heard(node, bob), [(group, 1), (group, 2), (group, 4)]);
}

#[test]
fn a_leader_change_ends_the_grant_and_renews_the_listening() {
    let (mut node, [ann, bob, _], group) = three();
    let node = &mut node;
    let floor = request(node, ann, group);
    let home = router::of_floor(node.host.map(), UserId(ann.id), ConversationId(group));
    // Like a new leader, the home no longer knows this listener.
    node.host.step(
        node.now,
        ToHost::Session(ToShard {
            shard: home,
            epoch: 1,
            request: Request::Detach {
                session: bob.session,
                user: UserId(bob.id),
            },
        }),
    );
    for who in [ann, bob] {
        node.input(who.session, Input::Host(ToSession::Led(home)));
    }
    node.run(100);
    speak(node, ann, &floor, 0);
    assert_eq!(ends(node, ann), [End::Lost, End::NotHeld]);
    let next = request(node, ann, group);
    speak(node, ann, &next, 1);
    assert_eq!(heard(node, bob), [(group, 1)]);
}

#[test]
fn a_speaker_over_the_rate_limit_can_release_the_floor() {
    let (mut node, [ann, bob, _], group) = three();
    let node = &mut node;
    let floor = request(node, ann, group);
    let session = &mut node.clients.get_mut(&ann.session).unwrap().session;
    session.spend(node.now, 10_000_000);
    let refused = ann.ask(node, listening(group, false));
    assert_eq!(refused, Err(Code::RateLimited));
    ann.ask(node, releasing(&floor)).unwrap();
    assert_eq!(ends(node, bob), [End::Released]);
}

#[test]
fn two_members_whom_a_block_separates_do_not_hear_each_other() {
    let node = &mut Node::new(4, 5);
    let all @ [ann, bob, cid] = ["ann", "bob", "cid"].map(|name| User::attach(node, name, 1));
    let group = group_of(node, cid.session, 1, &["ann", "bob"]).group;
    let user = Some(frame::Target {
        to: Some(To::User(bob.id)),
    });
    ann.ask(
        node,
        Body::Block(frame::Block {
            user,
            blocked: true,
        }),
    )
    .unwrap();
    node.run(100);
    for who in all {
        listen(node, who, group);
    }
    for who in [ann, bob] {
        let floor = request(node, who, group);
        speak(node, who, &floor, 0);
        who.ask(node, releasing(&floor)).unwrap();
    }
    assert_eq!(all.map(|who| heard(node, who).len()), [0, 0, 2]);
    let knows_of_ann = |who| notices(node, who).iter().any(|it| it.speaker == ann.id);
    assert_eq!([bob, cid].map(knows_of_ann), [false, true]);
}

#[test]
fn only_audio_without_the_floor_counts_as_refused() {
    let node = &mut Node::new(2, 1);
    let ann = User::attach(node, "ann", 1);
    let group = group_of(node, ann.session, 900, &[]).group;
    listen(node, ann, group);
    let floor = request(node, ann, group);
    let pause_ms = |node: &mut Node, floor: &Floor| {
        for seq in 0..20 {
            speak(node, ann, floor, seq);
        }
        let client = node.clients.get_mut(&ann.session).unwrap();
        client.session.take_pause_ms()
    };
    assert_eq!(pause_ms(node, &floor), None);
    assert!(pause_ms(node, &Floor::default()).is_some());
}
