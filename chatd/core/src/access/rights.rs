//! The actions that an app's policy or a group's bans and removals decide.

use chat_proto::{
    error::Code,
    ids::{GroupId, UserId},
};

use super::authorize::{Action, Actor};
use super::permissions::check_right;
use super::sanctions;
use crate::base::rules::Rules;
use crate::schema::rows::group::Group;
use crate::schema::rows::keys::Values;
use crate::schema::rows::moderation::removal_key;
use crate::schema::rows::policy::Right;
use crate::schema::view::{Stepped, refuse};

/// Something that an app can reserve for its backend. The target is the right that it needs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct UseRight(pub(crate) Rules);

impl Action for UseRight {
    type Target = Right;
    type Found = ();

    fn check(self, rows: &impl Values, actor: Actor<'_>, right: Right) -> Stepped<()> {
        check_right(rows, self.0, actor.app, right)
    }
}

/// The target becomes a member of a group, in an addition or a join that is already authorized.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Admit<'a> {
    pub(crate) group: &'a Group,
    /// The target's name.
    pub(crate) name: &'a str,
    /// The target joins without being added.
    pub(crate) is_join: bool,
    pub(crate) now_ms: u64,
}

impl Action for Admit<'_> {
    type Target = UserId;
    type Found = ();

    fn check(self, rows: &impl Values, actor: Actor<'_>, user: UserId) -> Stepped<()> {
        let ban = sanctions::in_group(rows, self.group, user, true)?.map(|it| it.sanction);
        sanctions::check(ban.as_ref(), "this group", self.now_ms).map_err(|mut refusal| {
            // Only the banned user is told the reason.
            if user != actor.user {
                refusal.message = format!(
                    "the user {:?} is banned from this group: lift the ban first",
                    self.name
                );
            }
            refusal
        })?;
        if self.is_join && rows.has(&removal_key(GroupId(self.group.group), user))? {
            return refuse(
                Code::NotAllowed,
                "you were removed from this group: a member must add you again",
            );
        }
        Ok(())
    }
}
