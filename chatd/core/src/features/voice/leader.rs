//! Checks who may listen and speak, grants the floor, and forwards audio with one copy for each node.

use std::sync::Arc;

use chat_proto::{
    error::{Code, Refusal},
    frame::{self, Body, floor::End},
    ids::{ConversationId, GroupId, SessionId, UserId},
};

use super::rooms::{Notices, Participant, RoomKey, Rooms};
use crate::access::{Actor, Home, InGroup, Speak, authorize, relations};
use crate::base::level::Feature;
use crate::replication::store::{ShardStore, Unreadable};
use crate::rpc::service::Reply;
use crate::rpc::session::{Origin, ToSession};
use crate::rpc::voice::{Audio, Packet, VoiceCall, VoiceVerb};
use crate::schema::view::{Stepped, answer_of};
use crate::shard::leader::LeaderContext;
use crate::shard::leader::outbound::Outbound;

impl Rooms {
    /// Serves a request about a floor.
    pub(crate) fn call<S: ShardStore>(
        &mut self,
        cx: &mut LeaderContext<'_, S>,
        origin: Origin,
        user: UserId,
        call: VoiceCall,
    ) -> Result<(), Unreadable> {
        let (now_ms, term) = (cx.now.mono_ms, floor_term(cx));
        let (session, conversation) = (origin.session, call.conversation);
        let who = Participant { user, conversation };
        let mut notices = Notices::new();
        let served = match call.verb {
            VoiceVerb::Unlisten => {
                self.unlisten(session, conversation);
                Ok(None)
            }
            VoiceVerb::Release { term, grant } => {
                if self.holds(session, (term, grant)) {
                    self.end(now_ms, session, End::Released, &mut notices);
                }
                Ok(None)
            }
            VoiceVerb::Listen => room_of(cx, who, call.app)?.and_then(|key| {
                self.listen(&key, session, who)?;
                Ok(Some(key))
            }),
            VoiceVerb::Request { name, epoch, salt } => {
                let floor = frame::Floor {
                    term,
                    speaker: user.0,
                    speaker_name: name,
                    epoch,
                    salt,
                    ..frame::Floor::default()
                };
                room_of_speaker(cx, who, call.app, &floor)?.map(|key| {
                    self.request(now_ms, &key, origin, conversation, floor, &mut notices);
                    Some(key)
                })
            }
        };
        announce(cx.out, notices);
        match served {
            Ok(Some(key)) => {
                let floor = self.state(now_ms, term, &key, session, conversation);
                let message = match (origin.req, Body::Floor(floor)) {
                    (0, body) => ToSession::Signal(body),
                    (req, body) => ToSession::Answer { req, body },
                };
                cx.out.tell(session, message);
            }
            Ok(None) => cx.out.reply(origin, Reply::Done),
            // The session renewed its listening by itself, so no request of the client can be refused.
            Err(refusal) if origin.req == 0 && !refusal.code.retryable() => {
                self.remove_listener(cx, session, conversation);
            }
            Err(refusal) => cx.out.refuse(origin, refusal),
        }
        Ok(())
    }

    /// Forwards a packet of the speaker. A session without that grant is told that it has ended.
    pub(crate) fn audio<S: ShardStore>(
        &mut self,
        cx: &mut LeaderContext<'_, S>,
        session: SessionId,
        packet: Arc<Packet>,
    ) {
        let (now_ms, voice) = (cx.now.mono_ms, &packet.voice);
        let Some(by_node) = self.hear(now_ms, session, voice) else {
            let lost = frame::Floor {
                conversation: voice.conversation,
                term: voice.term,
                grant: voice.grant,
                mine: true,
                end: End::Lost.into(),
                ..frame::Floor::default()
            };
            return cx.out.tell(session, ToSession::Signal(Body::Floor(lost)));
        };
        if cx.out.audio.passes(now_ms).is_err() {
            return cx.out.tell(session, ToSession::AudioDropped);
        }
        for mut others in by_node.into_values() {
            cx.out.audio.take(now_ms, others.len() as u64);
            if let Some(addressed) = others.pop() {
                let packet = Arc::clone(&packet);
                cx.out
                    .tell(addressed, ToSession::Audio(Audio { packet, others }));
            }
        }
    }

    /// Ends the grants that have run out.
    pub(crate) fn on_time<S: ShardStore>(&mut self, cx: &mut LeaderContext<'_, S>) {
        let mut notices = Notices::new();
        self.expire(cx.now.mono_ms, &mut notices);
        announce(cx.out, notices);
    }

    /// Frees the floor and the places of a session that has ended.
    pub(crate) fn detached<S: ShardStore>(
        &mut self,
        cx: &mut LeaderContext<'_, S>,
        session: SessionId,
    ) {
        let mut notices = Notices::new();

        self.forget(cx.now.mono_ms, session, &mut notices);
        notices.retain(|(to, _)| *to != session);
        announce(cx.out, notices);
    }

    /// Takes the floor and the audio from users who are no longer members of a group. In an
    /// encrypted group it also ends a grant whose key a removed device knows, or a new one lacks.
    pub(crate) fn group_changed<S: ShardStore>(
        &mut self,
        cx: &mut LeaderContext<'_, S>,
        of: GroupId,
    ) -> Result<(), Unreadable> {
        let key = RoomKey::Group(of);
        for (session, who) in self.listeners(&key) {
            if !relations::is_member(cx.store, of, who.user)? {
                self.remove_listener(cx, session, who.conversation);
            }
        }
        if let Some((session, floor)) = self.speaker(&key)
            && answer_of(admits(cx, of, floor))?.is_err()
        {
            self.revoke_floor(cx, session);
        }
        Ok(())
    }

    /// Moves the sessions of two users apart when one blocks the other, and together again afterwards.
    pub(crate) fn block_changed<S: ShardStore>(
        &mut self,
        cx: &mut LeaderContext<'_, S>,
        owner: UserId,
        other: UserId,
    ) -> Result<(), Unreadable> {
        let users = (owner.min(other), owner.max(other));
        let keys = self.between(users);
        for key in &keys {
            if let Some((session, _)) = self.speaker(key) {
                self.revoke_floor(cx, session);
            }
        }
        for key in &keys {
            let RoomKey::Direct { app, .. } = key else {
                continue;
            };
            for (session, who) in self.listeners(key) {
                let room = room_of(cx, who, app.clone())?;
                let moved = room.and_then(|room| self.listen(&room, session, who));
                if moved.is_err() {
                    self.remove_listener(cx, session, who.conversation);
                }
            }
        }
        Ok(())
    }

    fn revoke_floor<S: ShardStore>(&mut self, cx: &mut LeaderContext<'_, S>, session: SessionId) {
        let mut notices = Notices::new();

        self.end(cx.now.mono_ms, session, End::Lost, &mut notices);
        announce(cx.out, notices);
    }

    fn remove_listener<S: ShardStore>(
        &mut self,
        cx: &mut LeaderContext<'_, S>,
        session: SessionId,
        conversation: ConversationId,
    ) {
        self.unlisten(session, conversation);
        let floor = frame::Floor {
            removed: true,
            ..self.free(floor_term(cx), conversation)
        };
        cx.out.tell(session, ToSession::Signal(Body::Floor(floor)));
    }
}

fn announce(out: &mut Outbound, notices: Notices) {
    for (session, floor) in notices {
        out.tell(session, ToSession::Signal(Body::Floor(floor)));
    }
}

/// Checks whether a group takes audio under this grant, whose speaker is or was a member.
fn admits<S: ShardStore>(
    cx: &LeaderContext<'_, S>,
    group: GroupId,
    floor: &frame::Floor,
) -> Stepped<()> {
    let action = Speak {
        epoch: (!floor.salt.is_empty()).then_some(floor.epoch),
        now_ms: cx.now.unix_ms,
    };
    authorize(cx.store, Actor::owner(UserId(floor.speaker)), action, group).map(drop)
}

/// The room in which a user may hold this grant.
fn room_of_speaker<S: ShardStore>(
    cx: &LeaderContext<'_, S>,
    who: Participant,
    app: String,
    floor: &frame::Floor,
) -> Result<Result<RoomKey, Refusal>, Unreadable> {
    Ok(match room_of(cx, who, app)? {
        Ok(RoomKey::Group(of)) => answer_of(admits(cx, of, floor))?.map(|()| RoomKey::Group(of)),
        Ok(_) if !floor.salt.is_empty() => {
            let plain = "only an encrypted group takes encrypted audio: omit `salt`";
            Err(Refusal::new(Code::Unsupported, plain))
        }
        other => other,
    })
}

/// The room in which a user listens and speaks. The inner error is for a user who may not.
fn room_of<S: ShardStore>(
    cx: &LeaderContext<'_, S>,
    Participant { user, conversation }: Participant,
    app: String,
) -> Result<Result<RoomKey, Refusal>, Unreadable> {
    if let Err(refusal) = cx.readiness.clone().and(cx.level.check(Feature::Voice)) {
        return Ok(Err(refusal));
    }
    let store = cx.store;
    if let Some(of) = conversation.group() {
        let access = authorize(
            store,
            Actor::new(user, &app),
            InGroup::Read,
            Home::load(store, of)?,
        );
        return Ok(answer_of(access)?.map(|_| RoomKey::Group(of)));
    }
    let peer = UserId(conversation.0);
    // The inbox with the lower key is in this shard, and has the blocks of both directions.
    let (here, other) = if user.key() <= peer.key() {
        (user, peer)
    } else {
        (peer, user)
    };
    Ok(Ok(RoomKey::Direct {
        users: (user.min(peer), user.max(peer)),
        app,
        only: relations::separates(store, here, other)?.then_some(user),
    }))
}

/// The term by which grants are ordered. Their numbers begin again after a doubling, which raises no Raft term.
fn floor_term<S: ShardStore>(cx: &LeaderContext<'_, S>) -> u64 {
    (u64::from(cx.epoch.saturating_sub(1)) << 32) + cx.term
}
