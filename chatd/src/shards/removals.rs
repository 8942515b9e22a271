//! The revocations, bans and deletions that a restore must repeat, and the records that undo one, such as the end of a ban.

mod journal;
mod recorder;

use chat_proto::{
    frame::{GroupState, Role, group_change::Kind},
    ids::{MsgId, UserId},
};
use chatd_core::rpc::request::Request;
use chatd_core::rpc::service::Call;
use chatd_core::rpc::service::erasure::Found;
use chatd_core::schema::command::accounts::{Account, AccountChange};
use chatd_core::schema::command::groups::GroupOp;
use chatd_core::schema::command::media::MediaStep;
use chatd_core::schema::command::sanction::SanctionChange;
use chatd_core::schema::rows::action::Verb;
use serde::{Deserialize, Serialize};

pub(crate) use self::recorder::Recorder;
use crate::base::clock;

tokio::task_local! {
    /// The removals that this task requests are not recorded.
    pub(crate) static UNRECORDED: ();
}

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
