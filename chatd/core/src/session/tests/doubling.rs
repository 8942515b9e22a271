//! Tests how a session moves to a doubled map. The tests take the place of the shards.

use std::sync::atomic::Ordering;

use chat_proto::{
    error::{Code, Refusal},
    frame::{self, Body},
    ids::{MsgId, ShardId},
};

use super::*;
use crate::replication::router;
use crate::rpc::parts::{Part, PartEpoch, PartRead};
use crate::rpc::request::{Request, ToShard};
use crate::rpc::session::ToSession;

/// The first names that the doubling of two shards puts in this shard.
fn names_in(shard: u16) -> impl Iterator<Item = String> {
    let is_there =
        move |name: &String| router::of_user(&doubled(), UserId::of("default", name)).0 == shard;
    (0..1_000)
        .map(|number| format!("user{number}"))
        .filter(is_there)
}

fn doubled() -> Arc<ShardMap> {
    Arc::new(ShardMap::even(2).doubled())
}

/// A live session whose user moves from shard 1 to shard 3.
struct Moving {
    node: Node,
    session: Session,
    frames: Vec<Frame>,
}

impl Moving {
    fn new() -> Self {
        let mut node = Node::new(2, 1);
        let id = node.attach(&names_in(3).next().unwrap(), 1, None);
        let session = node.clients.remove(&id).unwrap().session;
        Self {
            node,
            session,
            frames: Vec::new(),
        }
    }

    /// Returns what the session submits, apart from its spending.
    fn step(&mut self, input: Input) -> Vec<ToShard> {
        let (mut out, mut submitted) = (Vec::new(), Vec::new());
        step_session(&mut self.session, self.node.now, input, &mut out);
        for output in out {
            match output {
                Output::Submit(to) if !matches!(to.request, Request::Spent { .. }) => {
                    submitted.push(to)
                }
                Output::Write { bytes, .. } => {
                    self.frames
                        .push(codec::decode(Encoding::Proto, &bytes, usize::MAX).unwrap());
                }
                _ => {}
            }
        }
        submitted
    }

    fn send(&mut self, req: u32, shard: u16) {
        let to = To::Name(names_in(shard).next().unwrap());
        let send = Node::send_of(self.node.id(), to, "x");
        self.step(Input::Frame(Frame::new(req, Body::Send(send))));
    }

    /// A session of the doubled map, a peer in shard 1, and an id that fits a message in either direction.
    fn separated() -> (Self, u64, i64) {
        let mut moving = Self::new();
        moving.session.map = doubled();
        let peer = UserId::of("default", &names_in(1).next().unwrap());
        (moving, peer.0, MsgId::new(1 << 35, ShardId(1), 0).0)
    }

    fn answer_not_found(&mut self) -> Vec<ToShard> {
        let refusal = Refusal::new(Code::NotFound, "no such message");
        self.step(Input::Host(ToSession::Refused { req: 1, refusal }))
    }

    fn answer_profiles(&mut self, to: &ToShard) {
        let Request::ReadPart {
            origin,
            read: PartRead::Profiles(users),
            ..
        } = &to.request
        else {
            return;
        };
        let profiles = users
            .iter()
            .map(|user| frame::Profile {
                user: user.0,
                ..frame::Profile::default()
            })
            .collect();
        self.step(Input::Host(ToSession::Part {
            req: origin.req,
            shard: to.shard,
            part: Box::new(Part::Profiles(frame::ProfilesPage { profiles })),
            epoch: PartEpoch(to.epoch),
        }));
    }
}

/// The shard and the number of each request. An Attach has no number.
fn routes(submitted: &[ToShard]) -> Vec<(u16, Option<u32>)> {
    submitted
        .iter()
        .map(|to| (to.shard.0, to.request.describe().req))
        .collect()
}

#[test]
fn unanswered_sends_go_to_their_new_shards_at_once_and_in_order() {
    let mut moving = Moving::new();
    // The Attach at the parent stays unanswered, and must hold up nothing.
    moving.step(Input::Host(ToSession::Led(ShardId(1))));
    for (req, shard) in [(9, 4), (8, 2), (7, 4), (6, 1)] {
        moving.send(req, shard);
    }
    moving.node.now.mono_ms += 1_500;
    let submitted = moving.step(Input::Map(doubled()));
    assert_eq!(
        routes(&submitted),
        [
            (1, Some(6)),
            (2, Some(8)),
            (3, None),
            (4, Some(9)),
            (4, Some(7))
        ]
    );
    assert!(submitted.iter().all(|to| to.epoch == 2));
    assert!(moving.step(Input::Map(doubled())).is_empty());
    assert!(moving.frames.is_empty());
}

#[test]
fn a_send_outlasts_the_pause_of_a_doubling_but_does_not_wait_for_ever() {
    let mut moving = Moving::new();
    moving
        .session
        .settings
        .is_doubling
        .store(true, Ordering::Relaxed);
    moving.send(1, 2);
    for (pause_ms, retries, errors) in [(4_000, 1, 0), (4_000, 0, 1)] {
        moving.step(Input::Host(ToSession::NotLed(ShardId(2))));
        moving.node.now.mono_ms += pause_ms;
        assert_eq!(moving.step(Input::Tick).len(), retries);
        assert_eq!(moving.frames.len(), errors);
    }
}

#[test]
fn a_scattered_read_keeps_its_parts_and_ignores_a_late_one_of_the_old_map() {
    let mut moving = Moving::new();
    let names = (1..=4).flat_map(|shard| names_in(shard).take(2)).collect();
    let get = Body::Profiles(frame::ProfilesGet {
        users: Vec::new(),
        names,
    });
    let old = moving.step(Input::Frame(Frame::new(1, get)));
    moving.answer_profiles(&old[0]);
    let new = moving.step(Input::Map(doubled()));
    assert_eq!(routes(&new), [(2, Some(1)), (3, None), (4, Some(1))]);
    for to in old.iter().chain(&new) {
        moving.answer_profiles(to);
    }
    let Some(Body::ProfilesPage(page)) = &moving.frames[0].body else {
        panic!("no profiles")
    };
    assert_eq!(page.profiles.len(), 8);
}

#[test]
fn a_pin_becomes_local_only_if_both_shards_have_certainly_missed_its_message() {
    for is_repeated in [false, true] {
        let (mut moving, conversation, msg_id) = Moving::separated();
        let pin = frame::Pin {
            op_id: moving.node.op_id(),
            conversation,
            msg_id,
            remove: false,
        };
        let first = moving.step(Input::Frame(Frame::new(1, Body::Pin(pin))));
        assert_eq!(routes(&first), [(1, Some(1))]);
        if is_repeated {
            moving.step(Input::Host(ToSession::Led(ShardId(1))));
        }
        assert_eq!(routes(&moving.answer_not_found()), [(3, Some(1))]);
        let last = moving.answer_not_found();
        if is_repeated {
            assert!(last.is_empty());
            assert!(format!("{:?}", moving.frames).contains("try again"));
        } else {
            assert!(matches!(&last[0].request, Request::Operation { op, .. } if op.is_local));
        }
    }
}

#[test]
fn a_fallback_carries_the_veto_of_a_text_reaction() {
    let (mut moving, conversation, msg_id) = Moving::separated();
    let hooks = [("default".into(), false)];
    moving.session.settings.hooks.set(hooks.into());
    let react = frame::React {
        op_id: moving.node.op_id(),
        conversation,
        msg_id,
        emoji: "call me".into(),
        remove: false,
    };
    moving.step(Input::Frame(Frame::new(1, Body::React(react))));
    let fallback = moving.answer_not_found().remove(0).request;
    assert!(
        matches!(fallback, Request::Operation { op, .. } if op.is_received && op.veto.is_some())
    );
}
