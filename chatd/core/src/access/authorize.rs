//! Decides whether an actor may perform an action.
//!
//! Deduplication comes first, so a repeated request gets its first answer even if its sender has since
//! lost the right. For a new id, deduplication also refuses a sender or a receiver who is being erased.

use chat_proto::{
    error::{Code, Refusal},
    frame::{Allowed, Role},
    ids::{DeviceId, GroupId, MsgId, UserId},
};

use super::encryption::admit_plaintext;
use super::permissions::{DirectSend, check_direct, check_post, check_role, find_moderators};
use super::permit::Permit;
use super::{masks, relations, sanctions};
use crate::base::plant::is_planted;
use crate::replication::store::Unreadable;
use crate::schema::rows::account::{Token, load_revoked, revoked_device_key};
use crate::schema::rows::action::Verb;
use crate::schema::rows::erasure::{Erased, load_erased};
use crate::schema::rows::group::{self, FormerMember, Group, Member};
use crate::schema::rows::keys::{self, Head, Profile, Values};
use crate::schema::view::{Stepped, refuse};

/// Checks an action. Returns its permit, and what the check has read.
pub(crate) fn authorize<A: Action>(
    rows: &impl Values,
    actor: Actor<'_>,
    action: A,
    target: A::Target,
) -> Stepped<(Permit, A::Found)> {
    Ok((Permit(()), action.check(rows, actor, target)?))
}

/// The user who acts, or in whose name the server API acts.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Actor<'a> {
    pub(crate) user: UserId,
    pub(crate) app: &'a str,
    /// The server API needs no membership, and has the rights of an owner.
    pub(crate) is_server: bool,
}

impl<'a> Actor<'a> {
    pub(crate) const fn new(user: UserId, app: &'a str) -> Self {
        Self {
            user,
            app,
            is_server: false,
        }
    }

    /// The user of a read. No user has the id 0, which here stands for the server API.
    pub(crate) const fn reader(user: UserId, app: &'a str) -> Self {
        Self {
            is_server: user.0 == 0,
            ..Self::new(user, app)
        }
    }

    /// A user whose request names no app, because it concerns only that user's own inbox.
    pub(crate) const fn owner(user: UserId) -> Self {
        Self::new(user, "")
    }
}

/// A kind of action, with the rule that decides it.
pub(crate) trait Action {
    /// What the action is performed on.
    type Target;
    /// What the rule has read, and the action needs too.
    type Found;

    fn check(
        self,
        rows: &impl Values,
        actor: Actor<'_>,
        target: Self::Target,
    ) -> Stepped<Self::Found>;
}

const OPERATE: &str = "edit, delete or react in a group";

/// An action at a group's home.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum InGroup {
    Create,
    Read,
    /// The server API also reads the members of a group that it is deleting.
    ReadMembers,
    ReadSanctions,
    /// A report, which is also open to a member who has left.
    Report,
    /// A mute, or its end.
    Sanction,
    /// A ban, which also removes a member, or its end.
    Ban,
    /// Only the server API deletes a group.
    DeleteGroup,
    /// Only the server API imports a message, whose author need not be a member.
    Import,
    Send,
    /// A message that the server API sends as a member, whatever that member may do.
    SendForBackend,
    /// An edit, which [`ChangeMessage`] then checks against the message.
    Edit,
    /// A reaction, or a deletion before feature level 4, which is then checked against the message too.
    Operate,
    /// A deletion for everyone, which is also open to the author who has left.
    Delete,
    Pin,
    Rename,
    Add,
    Remove,
    Leave,
    SetRole,
    Configure,
    /// A user joins by themselves.
    Join,
    /// An MLS commit or a request to join that changes no member.
    Commit,
    ResetEncryption,
}

/// A group at its home, before any authorization.
#[derive(Debug)]
pub(crate) struct Home {
    id: GroupId,
    row: Option<Group>,
}

impl Home {
    pub(crate) fn load(rows: &impl Values, id: GroupId) -> Result<Self, Unreadable> {
        let row = rows.load(&group::group_key(id))?;
        Ok(Self { id, row })
    }

    /// Removes an erased user from the group's name, as a rewrite may already have done.
    pub(crate) fn mask(&mut self, rows: &impl Values) -> Result<(), Unreadable> {
        self.row
            .as_mut()
            .map_or(Ok(()), |row| masks::of(rows).group(row))
    }

    /// The time before which the group no longer deduplicates client ids.
    pub(crate) fn dedup_before_ms(&self) -> u64 {
        self.row.as_ref().map_or(0, |row| row.dedup_before_ms)
    }

    /// The row, for repeating the answer to a request that was authorized.
    pub(crate) fn into_row(self) -> Group {
        self.row.unwrap_or_default()
    }
}

/// A group in which an action was authorized.
#[derive(Debug)]
pub(crate) struct GroupAccess {
    pub(crate) id: GroupId,
    pub(crate) row: Group,
    /// The actor's row. The server API has an empty one, with the role of an owner if it writes.
    pub(crate) member: Member,
    _authorized: (),
}

impl GroupAccess {
    /// Checks the removal of one member. Only an owner removes an admin or an owner.
    pub(crate) fn may_remove(&self, target: &Member) -> Stepped<()> {
        if target.role == i32::from(Role::Member) {
            return Ok(());
        }
        check_role(
            &self.member,
            Allowed::Owners,
            "do that to an admin or an owner",
        )
    }

    /// Refuses an actor who is no member. [`InGroup::Delete`] leaves that open until the author is known.
    pub(crate) fn check_member(&self) -> Stepped<()> {
        if self.member.role == i32::from(Role::Unspecified) {
            return not_member(OPERATE);
        }
        Ok(())
    }

    /// Whether the actor may delete the messages of others.
    pub(crate) fn is_moderator(&self, rows: &impl Values) -> Stepped<bool> {
        Ok(self.member.role >= i32::from(find_moderators(rows, &self.row)?))
    }

    /// The first entry of the log that the actor may have seen.
    pub(crate) const fn first_seq(&self) -> u64 {
        if self.row.channel && !self.member.sees_earlier {
            self.member.joined_seq
        } else {
            1
        }
    }
}

impl InGroup {
    /// Whether the group is gone for this action. Until its last member is removed, the server API can
    /// continue its deletion and erase its members.
    fn finds_deleted(self, row: &Group, actor: Actor<'_>) -> bool {
        let empties = matches!(
            self,
            Self::ReadMembers | Self::DeleteGroup | Self::Remove | Self::SetRole
        );
        row.is_deleted && !(empties && actor.is_server && row.members > 0)
    }
}

impl Action for InGroup {
    type Target = Home;
    type Found = GroupAccess;

    fn check(
        self,
        rows: &impl Values,
        actor: Actor<'_>,
        Home { id, row }: Home,
    ) -> Stepped<GroupAccess> {
        let row = match (self, row) {
            (Self::Create, None) => Group::default(),
            // The app's own id of a deleted group is free again.
            (Self::Create, Some(old))
                if old.is_deleted
                    && old.members == 0
                    && actor.is_server
                    && old.app == actor.app.as_bytes() =>
            {
                Group {
                    dedup_before_ms: old.dedup_before_ms,
                    deleted_through: old.deleted_through,
                    doublings: old.doublings,
                    ..Group::default()
                }
            }
            (Self::Create, Some(_)) => {
                return refuse(
                    Code::Conflict,
                    "this group exists: make a new id for a new group",
                );
            }
            (_, Some(row))
                if row.app == actor.app.as_bytes() && !self.finds_deleted(&row, actor) =>
            {
                row
            }
            // A group of another app is not found either, so that ids cannot be probed.
            _ => return no_such_group(),
        };
        let member = if self == Self::Read && actor.is_server {
            Some(Member::default())
        } else if self == Self::Create || actor.is_server {
            Some(Member {
                role: Role::Owner.into(),
                ..Member::default()
            })
        } else {
            rows.load(&group::member_key(id, actor.user.key()))?
        };
        if member.is_none() && row.is_direct && !has_left(rows, id, actor.user)? {
            return no_such_group();
        }
        let permissions = row.permissions();
        let member = match (member, self) {
            (Some(member), _) => member,
            (None, Self::Delete | Self::Report) => Member::default(),
            (None, Self::Join) if permissions.open() => Member::default(),
            (None, Self::Join) => {
                return refuse(
                    Code::NotAllowed,
                    "this group is not open: a member must add you",
                );
            }
            (None, Self::Read | Self::ReadMembers | Self::ReadSanctions) => {
                return not_member("read that");
            }
            (None, Self::Send | Self::SendForBackend) => return not_member("send to a group"),
            (None, Self::Edit | Self::Operate) => return not_member(OPERATE),
            (None, _) => return not_member("do that"),
        };
        match self {
            Self::Import if actor.is_server => admit_plaintext(&row)?,
            _ if actor.is_server => {}
            Self::Send | Self::Edit => check_post(&row, &member)?,
            Self::Pin => check_role(&member, permissions.pin(), "pin messages")?,
            Self::Rename => check_role(&member, permissions.rename(), "rename it")?,
            Self::Add => check_role(&member, permissions.add(), "add members")?,
            Self::Remove => check_role(&member, permissions.remove(), "remove members")?,
            Self::SetRole => check_role(&member, permissions.manage(), "change roles")?,
            Self::Configure => check_role(&member, permissions.manage(), "change its permissions")?,
            Self::ReadSanctions | Self::Sanction => {
                check_role(&member, find_moderators(rows, &row)?, "ban and mute")?
            }
            Self::Ban => check_role(
                &member,
                permissions.remove().max(find_moderators(rows, &row)?),
                "ban users",
            )?,
            Self::Import => check_role(&member, Allowed::Backend, "import messages")?,
            Self::DeleteGroup => check_role(&member, Allowed::Backend, "delete it")?,
            Self::ResetEncryption => check_role(&member, Allowed::Admins, "reset its encryption")?,
            Self::Create
            | Self::Read
            | Self::ReadMembers
            | Self::Report
            | Self::SendForBackend
            | Self::Operate
            | Self::Delete
            | Self::Leave
            | Self::Join
            | Self::Commit => {}
        }
        Ok(GroupAccess {
            id,
            row,
            member,
            _authorized: (),
        })
    }
}

/// Whether the user has been a member. A membership of an erased account with the same name does not count.
fn has_left(rows: &impl Values, id: GroupId, user: UserId) -> Stepped<bool> {
    let Some(former) = rows.load::<FormerMember>(&group::former_member_key(id, user))? else {
        return Ok(false);
    };
    let joined_id = former.ids.iter().nth_back(1).copied().unwrap_or(0);
    Ok(!load_erased(rows, user)?.is_some_and(|it| it.precedes_account(joined_id)))
}

fn no_such_group<T>() -> Stepped<T> {
    refuse(Code::NotFound, "no such group here")
}

fn not_member<T>(action: &str) -> Stepped<T> {
    let only = format!("only members may {action}, and you are not a member");
    refuse(Code::NotMember, only)
}

/// An edit, a deletion or a reaction on a message, whose author is the target.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ChangeMessage<'a> {
    pub(crate) verb: Verb,
    /// The group, unless the message is a direct one.
    pub(crate) group: Option<&'a GroupAccess>,
    pub(crate) msg_id: MsgId,
    /// The message was sent to the actor's user id, and no block has dropped it.
    pub(crate) was_received: bool,
    /// Whether the entry's rules require that the actor has had the message.
    pub(crate) has_privacy: bool,
}

/// The refusal of a message that does not exist, or that the actor must not know of.
pub(crate) fn no_such_message<T>() -> Stepped<T> {
    refuse(
        Code::NotFound,
        "the conversation has no such message, or it has expired or precedes the join: name the `msgId` of a message in history",
    )
}

/// The refusal of a user id that has no open inbox in the actor's app.
pub(crate) fn no_such_user<T>() -> Stepped<T> {
    refuse(
        Code::NotFound,
        "no such user here: address a user who has no inbox yet by name",
    )
}

impl Action for ChangeMessage<'_> {
    type Target = UserId;
    type Found = ();

    fn check(self, rows: &impl Values, actor: Actor<'_>, author: UserId) -> Stepped<()> {
        let mut is_older = false;
        if self.has_privacy {
            let of = |user| load_erased(rows, user).map(Option::unwrap_or_default);
            is_older = of(actor.user)?.covers(self.msg_id.0) && !is_planted!(InheritsMessages);
            // A new account can have reacted to earlier history, and the backend can take that back.
            let sees_earlier = self.group.is_some_and(|it| {
                it.member.sees_earlier || actor.is_server && self.verb == Verb::Unreact
            });
            if !self.was_received || is_older && !sees_earlier {
                return no_such_message();
            }
            if self.verb != Verb::Delete && of(author)?.hides(self.msg_id.0) {
                return refuse(
                    Code::MessageDeleted,
                    "the message was erased with its author",
                );
            }
        }
        let is_moderator =
            actor.is_server || self.group.map_or(Ok(false), |it| it.is_moderator(rows))?;
        match self.verb {
            _ if actor.user == author && !is_older => Ok(()),
            Verb::Edit => refuse(Code::NotAllowed, "only the author of a message may edit it"),
            Verb::Delete if !is_moderator => refuse(
                Code::NotAllowed,
                "only the author, or a moderator of the group, may delete a message for everyone: \
                 leave out `forEveryone` to delete it for yourself",
            ),
            Verb::Delete | Verb::Hide | Verb::React | Verb::Unreact | Verb::Pin | Verb::Unpin => {
                Ok(())
            }
        }
    }
}

/// A read or a change of the target's inbox or account.
#[derive(Clone, Copy, Debug)]
pub(crate) struct UseInbox;

impl Action for UseInbox {
    type Target = UserId;
    type Found = ();

    fn check(self, rows: &impl Values, _: Actor<'_>, owner: UserId) -> Stepped<()> {
        relations::check_open(rows, owner.key())
    }
}

/// A direct message to the target.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SendTo<'a> {
    /// The inputs of the policy check. They are absent for an imported message, which no policy restricts.
    pub(crate) send: Option<DirectSend<'a>>,
    /// The receiver's name, if the sender gave it. Only then may the message create an inbox.
    pub(crate) name: Option<&'a str>,
    /// The cluster creates no inbox for a user who has never connected.
    pub(crate) known_users_only: bool,
    /// The head row of the receiver's inbox.
    pub(crate) head: &'a Head,
    /// Whether the entry's rules keep an erased name unused.
    pub(crate) has_privacy: bool,
}

/// The receiver of an authorized direct message.
#[derive(Debug)]
pub(crate) struct Receiver {
    pub(crate) name: String,
    /// The receiver has no inbox yet.
    pub(crate) is_new: bool,
    /// The receiver has blocked the sender, who is answered as usual and must not learn of it.
    pub(crate) has_blocked: bool,
    /// The backend opens a conversation that users could not start.
    pub(crate) is_opened: bool,
}

impl Action for SendTo<'_> {
    type Target = UserId;
    type Found = Receiver;

    fn check(self, rows: &impl Values, actor: Actor<'_>, receiver: UserId) -> Stepped<Receiver> {
        let is_opened = self.send.map_or(Ok(false), |it| {
            check_direct(it, actor.app, actor.user, receiver)
        })?;
        let (name, is_new) = match self.name {
            Some(name) => {
                let profile = rows.load::<Profile>(&keys::profile(receiver.key()))?;
                if self.known_users_only && profile.is_none() {
                    return refuse(
                        Code::NotFound,
                        "no such user here: only users who have connected before can receive messages",
                    );
                }
                // The deletion of an inbox leaves `dedup_before_ms`, so other new inboxes need no read.
                let may_be_erased =
                    self.has_privacy && profile.is_none() && self.head.dedup_before_ms != 0;
                if may_be_erased && load_erased(rows, receiver)?.is_some() {
                    return relations::refuse_vacant_name(name);
                }
                if !relations::owns_id(profile.as_ref(), actor.app, name, receiver) {
                    return refuse(
                        Code::NameCollision,
                        "the name's id belongs to another name already (a hash collision)",
                    );
                }
                (name.to_owned(), profile.is_none())
            }
            None => match relations::profile_in_app(rows, actor.app, receiver)? {
                Some(profile) => (String::from_utf8_lossy(&profile.name).into_owned(), false),
                None => return no_such_user(),
            },
        };
        let has_blocked = relations::blocks(rows, receiver, self.head, actor.user)?
            && !is_planted!(IgnoresBlocks);
        Ok(Receiver {
            name,
            is_new,
            has_blocked,
            is_opened,
        })
    }
}

/// The start of a session of the target, which is one of the actor's devices.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Connect {
    /// When the session's token was issued.
    pub(crate) issued_ms: Option<u64>,
    /// That token, if a revoked device can have used it.
    pub(crate) token: Option<Token>,
    /// Whether the entry's rules include revocation and erasure.
    pub(crate) has_accounts: bool,
    /// The time of the command.
    pub(crate) now_ms: u64,
}

impl Action for Connect {
    type Target = DeviceId;
    type Found = ();

    fn check(
        self,
        rows: &impl Values,
        Actor { user, .. }: Actor<'_>,
        device: DeviceId,
    ) -> Stepped<()> {
        if !self.has_accounts {
            return Ok(());
        }
        if rows.has(&revoked_device_key(user, device))? && !is_planted!(ForgetsRevocation) {
            return Err(revoked().into());
        }
        if let Some(token) = self.token
            && load_revoked(rows, user)?.revokes(token, self.issued_ms)
        {
            let is_known = rows.has(&keys::device(user.key(), device))?;
            return Err(revoked_token(is_known).into());
        }
        let owner: Profile = rows.load(&keys::profile(user.key()))?.unwrap_or_default();
        check_issued(self.issued_ms, owner.tokens_not_before_ms)?;
        sanctions::check(owner.ban.as_deref(), "this app", self.now_ms)?;
        let erased = load_erased(rows, user)?.unwrap_or_default();
        Ok(check_erased(self.issued_ms, &erased, self.now_ms)?)
    }
}

/// The error with which a revoked device is closed. Every client treats BAD_TOKEN as final.
pub(crate) fn revoked() -> Refusal {
    let revoked = "this device was revoked: sign in again as a new device";
    Refusal::new(Code::BadToken, revoked)
}

/// The error for a token of a revoked device. A known device may have shared it, and TOKEN_EXPIRED makes that one
/// fetch a new token and keep its data.
pub(crate) fn revoked_token(is_known: bool) -> Refusal {
    let code = if is_known {
        Code::TokenExpired
    } else {
        Code::BadToken
    };
    Refusal::new(
        code,
        "a revoked device has used this token: connect with a new one",
    )
}

/// Checks a token's time of issue against its user's cutoff, which is 0 if there is none.
pub(crate) fn check_issued(issued_ms: Option<u64>, not_before_ms: u64) -> Result<(), Refusal> {
    let why = match issued_ms {
        _ if issued_ms.unwrap_or(0) >= not_before_ms => return Ok(()),
        Some(_) => "this token was revoked: sign in again to get a new one",
        None => "this user's older tokens were revoked, so a token needs the claim iat",
    };
    Err(Refusal::new(Code::BadToken, why))
}

/// Refuses an erased account's tokens, so that its devices do not create it again, and any token while
/// the erasure is under way or the account's ban holds.
pub(crate) fn check_erased(
    issued_ms: Option<u64>,
    erased: &Erased,
    now_ms: u64,
) -> Result<(), Refusal> {
    check_issued(issued_ms, erased.tokens_not_before_ms)?;
    let ban = erased.ban.map(|it| it.to_sanction(true));
    sanctions::check(ban.as_ref(), "this app", now_ms)?;
    if erased.is_closed {
        let busy = "an earlier account with this name is being erased: try again";
        return Err(Refusal::new(Code::Unavailable, busy));
    }
    Ok(())
}
