//! Records the revocations, bans and deletions that this node's requests have committed, so that a restore can repeat
//! them. It also records what undoes one, such as the end of a ban.
//!
//! Every request of a client, a backend or an administrator passes `Shards::submit`, and its answer passes
//! `Sessions::send`. A removal counts once that answer is a success.

use std::{
    collections::HashMap,
    sync::{Mutex, MutexGuard, OnceLock, PoisonError},
};

use chat_proto::{
    frame::{Body, GroupState, Role, group_change::Kind},
    ids::{MsgId, SessionId, UserId},
};
use chatd_core::rpc::request::Request;
use chatd_core::rpc::service::Call;
use chatd_core::rpc::service::erasure::Found;
use chatd_core::rpc::session::ToSession;
use chatd_core::schema::command::accounts::{Account, AccountChange};
use chatd_core::schema::command::groups::GroupOp;
use chatd_core::schema::command::media::MediaStep;
use chatd_core::schema::command::sanction::SanctionChange;
use chatd_core::schema::rows::action::Verb;
use serde::{Deserialize, Serialize};

use super::deletions::Deletions;
use crate::base::clock;

const STRIPES: usize = 64;
/// The most removals that wait for the destination. Further ones are counted and dropped.
const MAX_WAITING: usize = 100_000;
/// A request without an answer is forgotten after this time.
const ANSWER_TIMEOUT_MS: u64 = 60_000;

/// What a removal is about. The newest record of a subject decides. Variants may be added, but never changed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Subject {
    ApiKey(u64),
    Webhook(String),
    /// A URL that a webhook has had, by its digest.
    WebhookUrl {
        name: String,
        digest: u64,
    },
    /// The suspension of the app.
    App,
    Tokens {
        user: u64,
    },
    Device {
        user: u64,
        device: u64,
    },
    /// A ban or a mute in a group, or else in the whole app.
    Sanction {
        group: Option<u64>,
        user: u64,
        is_ban: bool,
    },
    Member {
        group: u64,
        user: u64,
    },
    /// A member has become an owner. That counts only if a removal takes the last owner whom the backup has.
    Owner {
        group: u64,
        user: u64,
    },
    Group(u64),
    /// A message, in the conversation as the user who has deleted it sees it.
    Message {
        user: u64,
        conversation: u64,
        id: i64,
    },
    File {
        user: u64,
        id: u64,
        secret: Vec<u8>,
        spares_reports: bool,
    },
}

/// A removal as the backup destination keeps it. Fields may be added, but never changed.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct Removal {
    pub subject: Subject,
    /// The app. It is empty for an API key and a file, whose ids are unique in the cluster.
    pub app: String,
    /// When it was committed, by the clock of the node that has asked for it.
    pub unix_ms: u64,
    /// Whether the record undoes the earlier removals of its subject.
    #[serde(default)]
    pub is_undone: bool,
    /// The end of a sanction, or the time before which tokens are refused. It is 0 without one.
    #[serde(default)]
    pub until_ms: u64,
    /// The user's name, unless it was erased. The backup may lack that user.
    #[serde(default)]
    pub name: String,
    #[serde(default)]
    pub reason: String,
    /// The event that it has made in its group, or 0.
    #[serde(default)]
    pub msg_id: i64,
    /// Whether a ban has ended the membership. The user may join again once that ban has ended.
    #[serde(default)]
    pub by_ban: bool,
    /// The ids that the deleted webhooks of this name had.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub endpoints: Vec<u64>,
    /// Whether a device has revoked itself, which spares its tokens.
    #[serde(default)]
    pub is_sign_out: bool,
    /// The expiry in ms and the digest of each token that the user's revoked devices have used.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tokens: Vec<(u64, u64)>,
    /// Whether the record was stored while its user's shard did not answer. A complete one follows, if the node lasts.
    #[serde(default)]
    pub is_incomplete: bool,
    /// The member who has set a group's ban or mute, or 0 for the backend.
    #[serde(default)]
    pub author: u64,
}

impl Removal {
    fn new(app: &str, subject: Subject, is_undone: bool) -> Self {
        Self {
            subject,
            app: app.to_owned(),
            unix_ms: clock::now().unix_ms,
            is_undone,
            until_ms: 0,
            name: String::new(),
            reason: String::new(),
            msg_id: 0,
            by_ban: false,
            endpoints: Vec::new(),
            is_sign_out: false,
            tokens: Vec::new(),
            is_incomplete: false,
            author: 0,
        }
    }

    /// The user whose shard must be asked before the record is stored.
    pub(crate) fn user_to_read(&self) -> Option<UserId> {
        match self.subject {
            Subject::Sanction { group: Some(_), .. } if self.reason.is_empty() => None,
            Subject::Device { .. } if self.is_sign_out => None,
            Subject::Tokens { user }
            | Subject::Device { user, .. }
            | Subject::Sanction { user, .. } => Some(UserId(user)),
            _ => None,
        }
    }

    /// Adds what the backup may lack of the user, and keeps the texts of an erased user out of the destination.
    pub(crate) fn add_account(&mut self, account: Found) {
        self.is_incomplete = false;
        if matches!(self.subject, Subject::Device { .. }) {
            let tokens = account.revoked_tokens.iter();
            self.tokens = tokens.map(|it| (it.expires_ms, it.digest)).collect();
        }
        if account.erased.is_some_and(|it| it.is_vacant) {
            self.clear_texts();
        } else if self.name.is_empty()
            && !matches!(self.subject, Subject::Sanction { group: Some(_), .. })
        {
            self.name = account.name;
        }
    }

    /// Removes the texts that an erasure must reach.
    pub(crate) fn clear_texts(&mut self) {
        self.name.clear();
        self.reason.clear();
    }

    /// Adds what the group has answered, and returns whether the record still counts.
    fn complete(&mut self, answer: &GroupState) -> bool {
        self.msg_id = answer.msg_id;
        if answer.msg_id == 0 {
            // Without an event, a repeated request has no time, and a ban has removed nobody.
            let needs_time = self.is_undone || matches!(self.subject, Subject::Group(_));
            return !(self.by_ban || answer.duplicate && needs_time);
        }
        if answer.duplicate {
            // The first answer may have been lost. Its time keeps the record from overriding a later one.
            self.unix_ms = self.unix_ms.min(MsgId(answer.msg_id).unix_ms());
        }
        true
    }

    fn of_sanction(app: &str, group: Option<u64>, user: u64, change: &SanctionChange) -> Self {
        let is_ban = change.ban;
        let mut removal = Self::new(
            app,
            Subject::Sanction {
                group,
                user,
                is_ban,
            },
            change.lift,
        );
        if change.duration_seconds > 0 {
            removal.until_ms = removal.unix_ms + u64::from(change.duration_seconds) * 1_000;
        }
        removal.reason.clone_from(&change.reason);
        removal
    }

    fn of_account(account: &Account) -> Option<Self> {
        let (app, user) = (&account.app, account.user);
        let mut removal = match account.change.as_ref()? {
            AccountChange::TokensNotBefore(unix_ms) => Self {
                until_ms: *unix_ms,
                ..Self::new(app, Subject::Tokens { user }, false)
            },
            AccountChange::RevokeDevice(revoke) => {
                let device = revoke.device;
                Self {
                    is_sign_out: revoke.is_sign_out,
                    ..Self::new(app, Subject::Device { user, device }, false)
                }
            }
            AccountChange::Sanction(change) => Self::of_sanction(app, None, user, change),
            _ => return None,
        };
        removal.name.clone_from(&account.name);
        Some(removal)
    }

    fn of_group(op: &GroupOp) -> Vec<Self> {
        let (app, group) = (&op.app, op.group);
        if op.deletes {
            let first =
                (!op.continues_deletion).then(|| Self::new(app, Subject::Group(group), false));
            return Vec::from_iter(first);
        }
        let member = |user, is_added| Self {
            by_ban: op.sanction.is_some(),
            ..Self::new(app, Subject::Member { group, user }, is_added)
        };
        let users = || op.members.iter().map(|it| it.user);
        // Only a group with an external id can have the id of a deleted one.
        let has_external_id = op.data.as_ref().is_some_and(|it| it.external_id.is_some());
        let mut all: Vec<_> = match Kind::try_from(op.change) {
            Ok(Kind::Removed) => users().map(|it| member(it, false)).collect(),
            Ok(Kind::Added) => users().map(|it| member(it, true)).collect(),
            Ok(Kind::Role) => {
                let owner = |user, role| {
                    Self::new(app, Subject::Owner { group, user }, role != Role::Owner)
                };
                op.members
                    .iter()
                    .map(|it| owner(it.user, it.role()))
                    .collect()
            }
            Ok(Kind::Created) if has_external_id => {
                let members = users().chain([op.actor]);
                members.map(|it| member(it, true)).collect()
            }
            _ => Vec::new(),
        };
        if let Some((change, user)) = op.sanction.as_ref().zip(users().next()) {
            all.push(Self {
                author: if op.by_server { op.author } else { op.actor },
                ..Self::of_sanction(app, Some(group), user, change)
            });
        }
        all
    }

    fn of_call(call: &Call) -> Option<Self> {
        Some(match call {
            Call::ApiKey(change) if change.delete => {
                Self::new("", Subject::ApiKey(change.key.id), false)
            }
            Call::Webhook(change) if change.delete => {
                let subject = Subject::Webhook(change.endpoint.name.clone());
                Self {
                    endpoints: vec![change.endpoint.id],
                    ..Self::new(&change.endpoint.app, subject, false)
                }
            }
            Call::Policy(change) => {
                let limits = change.limits.as_ref()?;
                Self::new(&limits.name, Subject::App, !limits.suspended?)
            }
            Call::Media(change) => {
                let spares_reports = match change.step {
                    Some(MediaStep::Delete(())) => false,
                    Some(MediaStep::Withdraw(())) => true,
                    _ => return None,
                };
                let (user, id, secret) = (change.user, change.id, change.secret.to_vec());
                Self::new(
                    "",
                    Subject::File {
                        user,
                        id,
                        secret,
                        spares_reports,
                    },
                    false,
                )
            }
            _ => return None,
        })
    }

    fn of(request: &Request) -> Vec<Self> {
        match request {
            Request::Account { account, .. } => Vec::from_iter(Self::of_account(account)),
            Request::GroupOp { op, .. } => Self::of_group(op),
            Request::Operation { op, .. } if op.action.verb() == Verb::Delete => {
                let subject = Subject::Message {
                    user: op.action.actor,
                    conversation: op.conversation,
                    id: op.action.target,
                };
                vec![Self::new(&op.app, subject, false)]
            }
            Request::Service { call, .. } => Vec::from_iter(Self::of_call(call)),
            _ => Vec::new(),
        }
    }
}

/// The removals of the requests that await their answer, by session and request number.
type Asked = HashMap<(SessionId, u32), Vec<Removal>>;

#[derive(Default)]
struct Waiting {
    removals: Vec<Removal>,
    dropped: usize,
}

/// The removals of one node. It records nothing until it is started.
#[derive(Default)]
pub(crate) struct Recorder {
    asked: OnceLock<Box<[Mutex<Asked>]>>,
    waiting: Mutex<Waiting>,
    pub deletions: Deletions,
    /// Whoever stores the waiting removals holds this, so that none is stored twice or skipped.
    pub storing: tokio::sync::Mutex<()>,
    /// Whoever saves them in the data directory holds this.
    pub saving: Mutex<()>,
    /// Wakes the task that saves them.
    pub changed: tokio::sync::Notify,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Recorder {
    /// Starts with the removals that an earlier run has left.
    pub(crate) fn start(&self, left: Vec<Removal>) {
        lock(&self.waiting).removals = left;
        self.asked
            .get_or_init(|| (0..STRIPES).map(|_| Mutex::default()).collect());
    }

    pub(super) fn note_request(&self, request: &Request) {
        self.deletions.note(request);
        let Some(stripes) = self.asked.get() else {
            return;
        };
        let removals = Removal::of(request);
        if !removals.is_empty() {
            let described = request.describe();
            let key = (described.session, described.req.unwrap_or_default());
            lock(&stripes[key.0.number as usize % STRIPES]).insert(key, removals);
        }
    }

    pub(super) fn note_answer(&self, session: SessionId, answer: &ToSession) {
        let Some(stripes) = self.asked.get() else {
            return;
        };
        let (req, is_success) = match answer {
            ToSession::Answer { req, .. } | ToSession::Sent { req, .. } => (*req, true),
            ToSession::Refused { req, .. } => (*req, false),
            // The reply to a call has no number, because each call has a mailbox of its own.
            ToSession::Service(_) => (1, true),
            _ => return,
        };
        let asked = lock(&stripes[session.number as usize % STRIPES]).remove(&(session, req));
        let Some(mut removals) = asked.filter(|_| is_success) else {
            return;
        };
        let unix_ms = clock::now().unix_ms;
        removals.retain_mut(|it| {
            it.unix_ms = unix_ms;
            match answer {
                ToSession::Answer {
                    body: Body::GroupState(state),
                    ..
                } => it.complete(state),
                _ => true,
            }
        });
        self.add(removals);
    }

    /// Records the digest of a webhook's new URL, and of the one that it replaces.
    pub(crate) fn note_url(&self, app: &str, name: &str, old: Option<u64>, new: u64) {
        if self.asked.get().is_some() && old != Some(new) {
            let record = |digest| {
                let name = name.to_owned();
                Removal::new(app, Subject::WebhookUrl { name, digest }, digest == new)
            };
            self.add(old.into_iter().chain([new]).map(record).collect());
        }
    }

    fn add(&self, mut removals: Vec<Removal>) {
        let mut waiting = lock(&self.waiting);
        if waiting.removals.len() >= MAX_WAITING {
            waiting.dropped += removals.len();
            return;
        }
        waiting.removals.append(&mut removals);
        self.changed.notify_one();
    }

    /// Forgets the requests that got no answer, and returns how many removals were dropped since the last call.
    pub(crate) fn tidy(&self) -> usize {
        let now_ms = clock::now().unix_ms;
        for stripe in self.asked.get().into_iter().flatten() {
            lock(stripe).retain(|_, it| it[0].unix_ms.abs_diff(now_ms) < ANSWER_TIMEOUT_MS);
        }
        std::mem::take(&mut lock(&self.waiting).dropped)
    }

    pub(crate) fn count(&self) -> usize {
        lock(&self.waiting).removals.len()
    }

    /// The oldest removals that wait. They stay until [`Self::forget`].
    pub(crate) fn oldest(&self, limit: usize) -> Vec<Removal> {
        let waiting = lock(&self.waiting);
        waiting.removals.iter().take(limit).cloned().collect()
    }

    /// Forgets the oldest removals. Those of them that are `unfinished` wait again.
    pub(crate) fn forget(&self, count: usize, unfinished: Vec<Removal>) {
        let mut waiting = lock(&self.waiting);
        waiting.removals.drain(..count);
        waiting.removals.extend(unfinished);
        self.changed.notify_one();
    }
}
