//! The actions that put content in front of a group's members. Each checks the role, the encryption and the mute.

use chat_proto::{error::Code, ids::GroupId};

use super::authorize::{Action, Actor, GroupAccess, Home, InGroup};
use super::encryption::{admit_message, admit_plaintext};
use super::permissions::check_post;
use super::sanctions::check_not_muted;
use crate::base::rules::Rules;
use crate::schema::rows::action::Verb;
use crate::schema::rows::group::{Group, group_key, member_key};
use crate::schema::rows::keys::Values;
use crate::schema::view::{Stepped, refuse};

/// A message to a group.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Post {
    /// The MLS epoch in which the content was encrypted, or `None` for plaintext.
    pub(crate) epoch: Option<u64>,
    /// The server API sends the message as a member, whatever that member may do.
    pub(crate) by_server: bool,
    pub(crate) now_ms: u64,
}

impl Action for Post {
    type Target = Home;
    type Found = GroupAccess;

    fn check(self, rows: &impl Values, actor: Actor<'_>, home: Home) -> Stepped<GroupAccess> {
        let action = if self.by_server {
            InGroup::SendForBackend
        } else {
            InGroup::Send
        };
        let access = action.check(rows, actor, home)?;
        admit_message(&access.row, self.epoch)?;
        if !self.by_server {
            check_not_muted(rows, &access.row, actor.user, self.now_ms)?;
        }
        Ok(access)
    }
}

/// An operation in a group, which `ChangeMessage` then checks against its message.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Operate {
    pub(crate) verb: Verb,
    /// The reaction is a text, which needs the permission to post.
    pub(crate) is_text: bool,
    pub(crate) rules: Rules,
    pub(crate) now_ms: u64,
}

impl Action for Operate {
    type Target = Home;
    type Found = GroupAccess;

    fn check(self, rows: &impl Values, actor: Actor<'_>, home: Home) -> Stepped<GroupAccess> {
        let action = match self.verb {
            Verb::Delete if self.rules.has_privacy() => InGroup::Delete,
            Verb::Edit => InGroup::Edit,
            Verb::React if self.is_text => InGroup::Edit,
            Verb::Pin | Verb::Unpin => InGroup::Pin,
            _ => InGroup::Operate,
        };
        let access = action.check(rows, actor, home)?;
        if self.verb != Verb::Delete && !self.verb.is_about_pins() {
            admit_plaintext(&access.row)?;
        }
        if self.verb.adds_content() && !actor.is_server {
            check_not_muted(rows, &access.row, actor.user, self.now_ms)?;
        }
        Ok(access)
    }
}

/// Audio in a group that the speaker has been authorized to read. An encrypted group takes it only in its
/// current epoch, and while no commit is needed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Speak {
    pub(crate) epoch: Option<u64>,
    pub(crate) now_ms: u64,
}

impl Action for Speak {
    type Target = GroupId;
    type Found = ();

    fn check(self, rows: &impl Values, actor: Actor<'_>, group: GroupId) -> Stepped<()> {
        let row = rows.load::<Group>(&group_key(group))?;
        let member = rows.load(&member_key(group, actor.user.key()))?;
        let Some((row, member)) = row.zip(member) else {
            return refuse(Code::NotMember, "only members may speak");
        };
        check_post(&row, &member)?;
        check_not_muted(rows, &row, actor.user, self.now_ms)?;
        admit_message(&row, self.epoch)
    }
}

/// A change of a group.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ChangeGroup {
    pub(crate) action: InGroup,
    /// The actor has written a name or a reason that others will read.
    pub(crate) has_text: bool,
    pub(crate) now_ms: u64,
}

impl Action for ChangeGroup {
    type Target = Home;
    type Found = GroupAccess;

    fn check(self, rows: &impl Values, actor: Actor<'_>, home: Home) -> Stepped<GroupAccess> {
        let access = self.action.check(rows, actor, home)?;
        if self.has_text {
            check_not_muted(rows, &access.row, actor.user, self.now_ms)?;
        }
        Ok(access)
    }
}
