//! The listeners and the speaker of each conversation, with the timers that end a grant.
//!
//! A room exists only while it has a listener or a speaker. A session holds at most one floor.

use std::collections::{BTreeMap, BTreeSet};

use chat_proto::{
    error::{Code, Refusal},
    frame::{self, floor::End},
    ids::{ConversationId, GroupId, NodeId, SessionId, UserId},
    limits::{FLOOR_MS, FLOOR_SILENCE_MS, VOICE_LISTENERS},
};

use crate::rpc::session::Origin;

/// The FLOOR frames that a change causes, each with its receiver.
pub(crate) type Notices = Vec<(SessionId, frame::Floor)>;

/// Identifies the sessions that hear each other.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum RoomKey {
    /// The members of a group.
    Group(GroupId),
    /// Two users.
    Direct {
        /// Both users, in ascending order.
        users: (UserId, UserId),
        /// Users of different apps never share a room.
        app: String,
        /// While a block separates the two, each is alone in a room. The blocked user then gets the
        /// usual answers and is not heard, as with messages.
        only: Option<UserId>,
    },
}

/// A session's user, and the id by which that user names the conversation.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Participant {
    pub(crate) user: UserId,
    pub(crate) conversation: ConversationId,
}

/// A grant that has not ended.
#[derive(Debug)]
struct Held {
    session: SessionId,
    /// The request that was granted. Its retry gets the same grant.
    req: u32,
    conversation: ConversationId,
    /// What every FLOOR about this grant has in common.
    floor: frame::Floor,
    until_ms: u64,
    last_received_ms: u64,
    /// The grant's entry in the timers.
    timer_ms: u64,
}

impl Held {
    fn frame(&self, now_ms: u64, to: SessionId, conversation: ConversationId) -> frame::Floor {
        let left_ms = match self.floor.end() {
            End::None => self.until_ms.saturating_sub(now_ms),
            _ => 0,
        };
        frame::Floor {
            conversation: conversation.0,
            mine: to == self.session,
            remaining_ms: u32::try_from(left_ms).unwrap_or(u32::MAX),
            ..self.floor.clone()
        }
    }

    fn due_ms(&self) -> u64 {
        self.until_ms.min(self.last_received_ms + FLOOR_SILENCE_MS)
    }
}

#[derive(Debug, Default)]
struct Room {
    listeners: BTreeMap<SessionId, Participant>,
    held: Option<Held>,
}

impl Room {
    /// The FLOOR frames about a grant for all listeners except its speaker.
    fn announce(&self, now_ms: u64, held: &Held, notices: &mut Notices) {
        let others = self.listeners.iter().filter(|(it, _)| **it != held.session);
        notices.extend(others.map(|(to, who)| (*to, held.frame(now_ms, *to, who.conversation))));
    }
}

/// All rooms of one leader.
#[derive(Debug, Default)]
pub(crate) struct Rooms {
    rooms: BTreeMap<RoomKey, Room>,
    listening: BTreeMap<(SessionId, ConversationId), RoomKey>,
    speaking: BTreeMap<SessionId, RoomKey>,
    timers: BTreeSet<(u64, SessionId)>,
    /// The number of the last grant in this term.
    granted: u64,
}

impl Rooms {
    /// When a grant may end next.
    pub(crate) fn due_ms(&self) -> Option<u64> {
        self.timers.first().map(|(due_ms, _)| *due_ms)
    }

    /// The sessions that listen or speak. A session may appear several times.
    pub(crate) fn sessions(&self) -> impl Iterator<Item = SessionId> {
        let listening = self.listening.keys().map(|(session, _)| *session);
        listening.chain(self.speaking.keys().copied())
    }

    /// The state of a room's floor for one session. A free floor carries the last number of this term,
    /// so that every earlier grant is stale for the receiver.
    pub(crate) fn state(
        &self,
        now_ms: u64,
        term: u64,
        key: &RoomKey,
        session: SessionId,
        conversation: ConversationId,
    ) -> frame::Floor {
        match self.rooms.get(key).and_then(|room| room.held.as_ref()) {
            Some(held) => held.frame(now_ms, session, conversation),
            None => self.free(term, conversation),
        }
    }

    /// The FLOOR without a speaker.
    pub(crate) fn free(&self, term: u64, conversation: ConversationId) -> frame::Floor {
        frame::Floor {
            conversation: conversation.0,
            term,
            grant: self.granted,
            ..frame::Floor::default()
        }
    }

    /// Adds a listener, unless the room is full.
    pub(crate) fn listen(
        &mut self,
        key: &RoomKey,
        session: SessionId,
        who: Participant,
    ) -> Result<(), Refusal> {
        self.unlisten(session, who.conversation);
        let listeners = &mut self.rooms.entry(key.clone()).or_default().listeners;
        if listeners.len() >= VOICE_LISTENERS {
            let full = format!("{VOICE_LISTENERS} sessions listen to this conversation already");
            return Err(Refusal::new(Code::LimitExceeded, full));
        }
        listeners.insert(session, who);
        self.listening
            .insert((session, who.conversation), key.clone());
        Ok(())
    }

    pub(crate) fn unlisten(&mut self, session: SessionId, conversation: ConversationId) {
        let Some(key) = self.listening.remove(&(session, conversation)) else {
            return;
        };
        let room = self.rooms.get_mut(&key).expect("a listener has a room");
        room.listeners.remove(&session);
        self.drop_if_empty(&key);
    }

    fn drop_if_empty(&mut self, key: &RoomKey) {
        let is_empty = |room: &Room| room.listeners.is_empty() && room.held.is_none();
        if self.rooms.get(key).is_some_and(is_empty) {
            self.rooms.remove(key);
        }
    }

    /// Grants the floor if it is free. `floor` has the term, the speaker and the inputs of the key.
    pub(crate) fn request(
        &mut self,
        now_ms: u64,
        key: &RoomKey,
        origin: Origin,
        conversation: ConversationId,
        floor: frame::Floor,
        notices: &mut Notices,
    ) {
        let Origin { session, req } = origin;
        if self.held_by(session).is_some_and(|held| held.req != req) {
            // The session has given up its earlier grant, and that release was lost.
            self.end(now_ms, session, End::Released, notices);
        }
        if self.speaking.contains_key(&session) {
            return;
        }
        let room = self.rooms.entry(key.clone()).or_default();
        if room.held.is_some() {
            return;
        }
        self.granted += 1;
        let held = Held {
            session,
            req,
            conversation,
            floor: frame::Floor {
                grant: self.granted,
                ..floor
            },
            until_ms: now_ms + FLOOR_MS,
            last_received_ms: now_ms,
            timer_ms: now_ms + FLOOR_SILENCE_MS,
        };
        room.announce(now_ms, &held, notices);
        self.timers.insert((held.timer_ms, session));
        room.held = Some(held);
        self.speaking.insert(session, key.clone());
    }

    fn held_by(&self, session: SessionId) -> Option<&Held> {
        self.rooms.get(self.speaking.get(&session)?)?.held.as_ref()
    }

    /// Whether a session holds this grant.
    pub(crate) fn holds(&self, session: SessionId, grant: (u64, u64)) -> bool {
        let held = self.held_by(session);
        held.is_some_and(|held| (held.floor.term, held.floor.grant) == grant)
    }

    /// Ends a session's grant, if it has one.
    pub(crate) fn end(&mut self, now_ms: u64, session: SessionId, end: End, notices: &mut Notices) {
        let Some(key) = self.speaking.remove(&session) else {
            return;
        };
        let room = self.rooms.get_mut(&key).expect("a speaker has a room");
        let mut held = room.held.take().expect("a speaker holds the floor");
        assert_eq!(held.session, session, "a room has one speaker");
        self.timers.remove(&(held.timer_ms, session));
        held.floor.set_end(end);
        notices.push((session, held.frame(now_ms, session, held.conversation)));
        room.announce(now_ms, &held, notices);
        self.drop_if_empty(&key);
    }

    /// Records a packet and returns its listeners by node, or `None` if the session does not hold the
    /// packet's grant.
    pub(crate) fn hear(
        &mut self,
        now_ms: u64,
        session: SessionId,
        voice: &frame::Voice,
    ) -> Option<BTreeMap<NodeId, Vec<SessionId>>> {
        let room = self.rooms.get_mut(self.speaking.get(&session)?)?;
        let held = room.held.as_mut()?;
        if (held.floor.term, held.floor.grant) != (voice.term, voice.grant) {
            return None;
        }
        held.last_received_ms = now_ms;
        held.floor.packets = held.floor.packets.max(voice.seq.saturating_add(1));
        let mut by_node: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for listener in room.listeners.keys().filter(|it| **it != session) {
            by_node.entry(listener.node).or_default().push(*listener);
        }
        Some(by_node)
    }

    /// Ends the grants that have run out.
    pub(crate) fn expire(&mut self, now_ms: u64, notices: &mut Notices) {
        while let Some((_, session)) = self.timers.first().copied().filter(|it| it.0 <= now_ms) {
            self.timers.pop_first();
            let room = self.rooms.get_mut(&self.speaking[&session]);
            let held = room.and_then(|room| room.held.as_mut());
            let held = held.expect("a timer has a grant");
            if now_ms >= held.until_ms {
                self.end(now_ms, session, End::TimeLimit, notices);
            } else if now_ms >= held.due_ms() {
                self.end(now_ms, session, End::Silent, notices);
            } else {
                held.timer_ms = held.due_ms();
                self.timers.insert((held.timer_ms, session));
            }
        }
    }

    /// Forgets a session that has ended.
    pub(crate) fn forget(&mut self, now_ms: u64, session: SessionId, notices: &mut Notices) {
        let own = (session, ConversationId(0))..=(session, ConversationId(u64::MAX));
        let own: Vec<_> = self.listening.range(own).map(|(key, _)| key.1).collect();
        for conversation in own {
            self.unlisten(session, conversation);
        }
        self.end(now_ms, session, End::Lost, notices);
    }

    /// A room's speaker, with the FLOOR of that grant.
    pub(crate) fn speaker(&self, key: &RoomKey) -> Option<(SessionId, &frame::Floor)> {
        let held = self.rooms.get(key)?.held.as_ref()?;
        Some((held.session, &held.floor))
    }

    pub(crate) fn listeners(&self, key: &RoomKey) -> Vec<(SessionId, Participant)> {
        let listeners = self.rooms.get(key).into_iter().flat_map(|it| &it.listeners);
        listeners.map(|(session, who)| (*session, *who)).collect()
    }

    /// The rooms of two users, who are given in ascending order.
    pub(crate) fn between(&self, users: (UserId, UserId)) -> Vec<RoomKey> {
        let first = RoomKey::Direct {
            users,
            app: String::new(),
            only: None,
        };
        let keys = self.rooms.range(first..).map(|(key, _)| key);
        keys.take_while(|key| matches!(key, RoomKey::Direct { users: it, .. } if *it == users))
            .cloned()
            .collect()
    }

    /// Whether nothing is kept.
    #[cfg(test)]
    pub(crate) fn is_empty(&self) -> bool {
        self.rooms.is_empty() && self.sessions().next().is_none() && self.timers.is_empty()
    }
}
