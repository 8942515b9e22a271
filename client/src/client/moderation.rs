//! The requests that report a message, and that ban and mute users in a group.

use std::time::Duration;

use bytes::Bytes;
use chat_proto::frame::{self, Body};
use chat_wire::{
    frame::Content,
    ids::{ConversationId, GroupId, UserId},
};

use super::requests::done;
use crate::{Client, GroupDetails, RequestError, Target};

/// Whether a user is banned or muted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SanctionKind {
    /// The user is removed, and cannot return.
    Ban,
    /// The user can read, but cannot send, edit, react or speak.
    Mute,
}

/// The terms of a ban or a mute. The default has no reason and no end.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SanctionTerms {
    /// The user is shown this. It has at most 1,000 bytes.
    pub reason: String,
    /// It is rounded up to whole seconds. Without it, the sanction lasts until it is lifted.
    pub duration: Option<Duration>,
}

/// A ban or a mute that holds.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Sanction {
    /// The user's id.
    pub user: UserId,
    /// The user's name. It is empty if the server does not know it.
    pub name: String,
    /// Whether it is a ban or a mute.
    pub kind: SanctionKind,
    /// The moderator's reason.
    pub reason: String,
    /// When it began, in ms since 1970.
    pub since_ms: u64,
    /// When it ends, unless it lasts until it is lifted.
    pub until_ms: Option<u64>,
}

/// A page of a group's bans and mutes. It can be short or empty although more follow.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SanctionsPage {
    /// The bans and mutes.
    pub sanctions: Vec<Sanction>,
    /// The cursor of the next page, if there is one.
    pub next: Option<Bytes>,
}

impl Client {
    /// Reports another user's message to the app's backend. In an encrypted group, `decrypted` must be the
    /// message's content, which the backend then sees. Elsewhere the server uses its own copy.
    ///
    /// # Errors
    /// [`RequestError`].
    pub async fn report(
        &self,
        conversation: ConversationId,
        msg_id: i64,
        reason: impl Into<String>,
        decrypted: Option<Content>,
    ) -> Result<(), RequestError> {
        let report = frame::Report {
            conversation: conversation.0,
            msg_id,
            reason: reason.into(),
            content: decrypted.map(Into::into),
        };
        done(self.ask(Body::Report(report)).await?)
    }

    /// Bans or mutes a user in a group, or replaces the terms of that. The user need not be a member.
    ///
    /// # Errors
    /// [`RequestError`], with `NOT_ALLOWED` unless the client's user is an admin or owner.
    pub async fn group_sanction(
        &self,
        group: GroupId,
        user: Target,
        kind: SanctionKind,
        terms: SanctionTerms,
    ) -> Result<GroupDetails, RequestError> {
        // The protocol's 0 means that there is no end.
        let seconds = |it: Duration| it.as_millis().div_ceil(1000).max(1).try_into();
        self.details(Body::GroupSanction(frame::GroupSanction {
            duration_seconds: (terms.duration).map_or(0, |it| seconds(it).unwrap_or(u32::MAX)),
            reason: terms.reason,
            ..self.sanction(group, &user, kind)
        }))
        .await
    }

    /// Lifts a ban or a mute in a group. It does not add the user again.
    ///
    /// # Errors
    /// [`RequestError`].
    pub async fn group_lift(
        &self,
        group: GroupId,
        user: Target,
        kind: SanctionKind,
    ) -> Result<GroupDetails, RequestError> {
        self.details(Body::GroupSanction(frame::GroupSanction {
            lift: true,
            ..self.sanction(group, &user, kind)
        }))
        .await
    }

    /// Returns a page of a group's bans and mutes to its moderators. The first has an empty cursor.
    ///
    /// # Errors
    /// [`RequestError`].
    pub async fn group_sanctions(
        &self,
        group: GroupId,
        cursor: Bytes,
        limit: u32,
    ) -> Result<SanctionsPage, RequestError> {
        let get = frame::SanctionsGet {
            group: group.0,
            cursor,
            limit,
        };
        let Body::SanctionsPage(page) = self.ask(Body::Sanctions(get)).await? else {
            return Err(RequestError::UnexpectedAnswer);
        };
        let sanctions = page.sanctions.into_iter().map(|it| Sanction {
            user: UserId(it.user),
            name: it.name,
            kind: if it.ban {
                SanctionKind::Ban
            } else {
                SanctionKind::Mute
            },
            reason: it.reason,
            since_ms: it.since_ms,
            until_ms: Some(it.until_ms).filter(|ms| *ms > 0),
        });
        Ok(SanctionsPage {
            sanctions: sanctions.collect(),
            next: page.more.then_some(page.next),
        })
    }

    fn sanction(&self, group: GroupId, user: &Target, kind: SanctionKind) -> frame::GroupSanction {
        frame::GroupSanction {
            op_id: self.new_op(),
            group: group.0,
            user: Some(user.to_frame()),
            ban: kind == SanctionKind::Ban,
            ..Default::default()
        }
    }
}
