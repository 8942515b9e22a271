//! A simulated device that uses a channel and an account. It has one request in flight, which it
//! repeats until it is answered, and it follows the channel by its heads.
//!
//! User 0 owns the channel, and adds and removes users 1 to 3. User 4 is never a member. User 1 has
//! a second device, which the first one revokes and which then tries to return.

use std::collections::BTreeMap;

use chat_node::peers::InFlightRequests;
use chat_proto::{
    codec::{self, Encoding},
    frame::{self, Body, Frame},
    ids::{SessionId, UserId},
};
use chatd_core::base::time::Now;
use chatd_core::rpc::request::ToShard;
use chatd_core::rpc::session::Identity;
use chatd_core::runtime::step_session;
use chatd_core::session::{Input, Output, Session};
use record::Record;

use crate::{chance::Chance, sending::Asked, trace, world::index};

mod hearing;
pub(crate) mod record;
mod requests;

/// The user of each device.
pub(crate) const USERS: [u64; 6] = [0, 1, 2, 3, 4, 1];
/// The user whose devices and tokens are revoked.
pub(crate) const TWO_DEVICES: u64 = 1;
/// The first number of that user's second device.
const SECOND_DEVICE: u64 = 2;

fn name(user: u64) -> String {
    format!("c{user}")
}

pub(crate) fn user_id(user: u64) -> UserId {
    UserId::of("default", &name(user))
}

/// A session, and its node's state for it.
pub(crate) struct Connection {
    pub(crate) id: SessionId,
    pub(crate) asked: InFlightRequests,
    session: Session,
    /// The time of issue of its token.
    issued_ms: u64,
    /// The device or the token was revoked before HELLO, so no WELCOME may come.
    is_banned: bool,
    /// `None` before WELCOME, and then whether the cluster offers channels.
    is_offered: Option<bool>,
}

/// A request that is repeated until it is answered.
struct Pending {
    body: Body,
    asked: Asked,
    /// The number of deletions that were acknowledged before it was made.
    deletions: usize,
}

/// One device, with what it has received.
#[derive(Default)]
pub(crate) struct Subscriber {
    user: u64,
    device: u64,
    /// The time of issue of the token for the next HELLO.
    issued_ms: u64,
    pub(crate) connection: Option<Connection>,
    req: u32,
    inbox_seq: u64,
    pending: Option<Pending>,
    /// The read by which it follows the channel or the account data.
    catching_up: Option<Pending>,
    /// The last entry of the channel that it has, while it is a member.
    cursor: Option<u64>,
    head: u64,
    data: BTreeMap<String, bytes::Bytes>,
    data_version: u64,
    is_data_stale: bool,
    /// The channel's unread count in the last CONVERSATIONS, or `Some(None)` if it was not listed.
    unread: Option<Option<u64>>,
}

impl Subscriber {
    pub(crate) fn new(at: usize) -> Self {
        let is_second = USERS[..at].contains(&USERS[at]);
        Self::with_device(USERS[at], if is_second { SECOND_DEVICE } else { 1 })
    }

    fn with_device(user: u64, device: u64) -> Self {
        Self {
            user,
            device,
            issued_ms: 1,
            is_data_stale: true,
            ..Self::default()
        }
    }

    /// Prepares a connection, and returns its HELLO. With `retries`, a revoked device or token is
    /// sometimes tried again.
    pub(crate) fn hello(
        &mut self,
        id: SessionId,
        session: Session,
        retries: bool,
        record: &mut Record,
    ) -> Frame {
        let is_own = self.user == TWO_DEVICES;
        if is_own && !retries {
            if record.revoked.contains(&self.device) {
                *self = Self::with_device(self.user, self.device + 1);
            }
            self.issued_ms = record.cutoff_asked.max(1);
        }
        let is_revoked = record.revoked.contains(&self.device) || self.issued_ms < record.cutoff;
        self.connection = Some(Connection {
            id,
            asked: InFlightRequests::default(),
            session,
            issued_ms: self.issued_ms,
            is_banned: is_own && is_revoked,
            is_offered: None,
        });
        for pending in self.pending.iter_mut().chain(&mut self.catching_up) {
            pending.asked = Asked::default();
        }
        let hello = frame::Hello {
            min_version: 1,
            max_version: 1,
            token: name(self.user),
            device: self.device,
            device_name: format!("device {}", self.device),
            capabilities: ["edits", "accounts", "channels"].map(String::from).to_vec(),
            resume: Some(frame::Resume {
                inbox_seq: self.inbox_seq,
                ..frame::Resume::default()
            }),
            ..frame::Hello::default()
        };
        Body::Hello(hello).into()
    }

    pub(crate) fn is_due(&self, now: Now) -> bool {
        let due_ms = self
            .connection
            .as_ref()
            .and_then(|it| it.session.deadline_ms());
        due_ms.is_some_and(|due_ms| due_ms <= now.mono_ms)
    }

    /// Whether the session began in a finalized cluster, or `None` if it has not begun.
    pub(crate) fn is_offered(&self) -> Option<bool> {
        self.connection.as_ref()?.is_offered
    }

    /// The next frame to send, if any. `begins`: it may begin a new request.
    pub(crate) fn produce(
        &mut self,
        now: Now,
        chance: &mut Chance,
        begins: bool,
        record: &Record,
    ) -> Option<Frame> {
        self.is_offered().filter(|is_offered| *is_offered)?;
        let pending = |body| Pending {
            body,
            asked: Asked::default(),
            deletions: record.deleted.len(),
        };
        if self.catching_up.is_none() {
            self.catching_up = self.catch_up(record).map(pending);
        }
        if self.pending.is_none() && begins {
            self.pending = self.begin(now, chance, record).map(pending);
        } else if self.pending.is_none() && record.counts_unread && self.unread.is_none() {
            let list = frame::ConversationsGet::default();
            self.pending = Some(pending(Body::Conversations(list)));
        }
        let mut all = self.catching_up.iter_mut().chain(&mut self.pending);
        let due = all.find(|it| it.asked.is_due(now))?;
        self.req += 1;
        due.asked.ask(self.req);
        Some(Frame::new(self.req, due.body.clone()))
    }

    /// Steps the session, and returns what it submits to shards. A session that has ended is kept
    /// until [`Self::forget_ended`], because its last requests are routed by its state.
    pub(crate) fn input(&mut self, now: Now, input: Input, record: &mut Record) -> Vec<ToShard> {
        let (mut inputs, mut submitted) = (vec![input], Vec::new());
        while let Some(input) = inputs.pop()
            && let Some(connection) = &mut self.connection
        {
            let (node, issued_ms) = (index(connection.id.node), connection.issued_ms);
            let who = format!("c{}/{}", self.user, self.device);
            if let Input::Frame(frame) = &input {
                trace::note(node, || format!("{who} says {:.200}", format!("{frame:?}")));
            }
            let mut out = Vec::new();
            step_session(&mut connection.session, now, input, &mut out);
            for output in out {
                match output {
                    Output::Write { bytes, .. } => {
                        let frame = codec::decode(Encoding::Proto, &bytes, usize::MAX).unwrap();
                        trace::bytes(self.user, &bytes);
                        trace::note(node, || {
                            format!("{who} hears {:.300}", format!("{frame:?}"))
                        });
                        inputs.extend(self.hears(now, frame, record).into_iter().map(Input::Frame));
                    }
                    Output::Voice(_) => {}
                    Output::Authenticate(token) => {
                        inputs.push(Input::Authenticated(Ok(Identity {
                            app: "default".into(),
                            user: user_id(self.user),
                            name: token,
                            device: None,
                            expires_ms: u64::MAX,
                            issued_ms: Some(issued_ms),
                            token_digest: 0,
                            key_digest: 0,
                        })))
                    }
                    Output::Media { .. } | Output::Hook(_) => {
                        unreachable!("the capability is not offered")
                    }
                    Output::Submit(to) => submitted.push(to),
                    Output::Unserved => inputs.push(Input::Lost),
                    Output::Close(_) => {}
                }
            }
        }
        submitted
    }

    /// Drops a session that has ended and has told its shards.
    pub(crate) fn forget_ended(&mut self) {
        self.connection.take_if(|it| it.session.is_over());
    }

    /// What keeps this device from being at rest, if anything. `first` is its user's first device.
    pub(crate) fn unsettled(&self, first: &Self, record: &Record) -> Option<String> {
        let who = format!("device {} of c{}", self.device, self.user);
        let is_member = record.is_member(self.user, u64::MAX);
        let Some(connection) = &self.connection else {
            return Some(format!("rule 10: {who} never connects"));
        };
        let is_revoked =
            record.revoked.contains(&self.device) || connection.issued_ms < record.cutoff;
        Some(if self.user == TWO_DEVICES && is_revoked {
            format!("accounts: {who} is revoked and stays connected")
        } else if self.pending.is_some() || self.catching_up.is_some() {
            format!("rule 10: a request of {who} is never answered")
        } else if (self.data_version, &self.data) != (first.data_version, &first.data) {
            format!("accounts: {who} has other account data than the first device")
        } else if !record.may_expire && self.cursor != is_member.then_some(record.head()) {
            format!(
                "channels: {who} stays at {:?} of {}",
                self.cursor,
                record.head()
            )
        } else if record.counts_unread && self.unread.is_none() {
            format!("rule 10: {who} never gets its conversations")
        } else {
            return None;
        })
    }

    /// Checks the unread count that the device was given at rest.
    pub(crate) fn check_unread(&self, record: &Record) {
        let is_member = record.is_member(self.user, u64::MAX);
        let expected = is_member.then(|| record.unread(self.user));
        let listed = self.unread.flatten();
        assert!(
            listed == expected || (!is_member && listed == Some(0)),
            "channels: c{} has another unread count\n{listed:?}, not {expected:?}",
            self.user
        );
    }
}
