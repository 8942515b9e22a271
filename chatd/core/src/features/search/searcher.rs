//! Decides which logs a user may search, and which candidates that user may see.

use chat_proto::{
    frame,
    ids::{ConversationId, GroupId, UserId},
};

use super::scan::Candidate;
use crate::access::{Actor, GroupAccess, Home, InGroup, Join, UseInbox, authorize};
use crate::replication::store::{Direction, Key, Range, ReadRows, Unreadable};
use crate::rpc::search::cursor::{Cursor, Source};
use crate::schema::rows::channel::membership_key;
use crate::schema::rows::family;
use crate::schema::rows::group::{self, Roster};
use crate::schema::rows::keys::{self, Values as _};
use crate::schema::rows::overlay::Overlay;
use crate::schema::view::{Stepped, answer_of};
use crate::shard::conversation::history::read_head;
use crate::shard::conversation::transcript::Transcript;

/// The most groups of a user that one read checks for a log.
const GROUPS_PER_PAGE: usize = if cfg!(test) { 2 } else { 256 };

/// The user who searches.
#[derive(Clone, PartialEq)]
pub(super) struct Searcher {
    pub(super) user: UserId,
    pub(super) app: String,
    /// The only conversation that is searched, or 0.
    pub(super) conversation: u64,
}

/// The rows of a source that the user may search.
pub(super) struct Extent {
    pub(super) prefix: Key,
    pub(super) first: u64,
    pub(super) end: u64,
    pub(super) access: Option<GroupAccess>,
}

impl Searcher {
    pub(super) fn extent(&self, rows: &impl ReadRows, source: Source) -> Stepped<Extent> {
        let user = self.user;
        let mut extent = Extent {
            prefix: Key::first(user.key().0, family::EVENT),
            first: 1,
            end: 1,
            access: None,
        };
        let Some(group) = source.home() else {
            authorize(rows, Actor::owner(user), UseInbox, user)?;
            let channel = ConversationId(self.conversation).group();
            let is_channel = channel.map_or(Ok(false), |it| rows.has(&membership_key(user, it)))?;
            if source == Source::Inbox && !is_channel {
                let head = read_head(rows, user.key())?;
                (extent.first, extent.end) = (head.oldest(), head.seq.saturating_add(1));
            } else if source != Source::Groups && !is_channel {
                extent.end = i64::MAX.cast_unsigned();
            }
            return Ok(extent);
        };
        let access = authorize(
            rows,
            Actor::new(user, &self.app),
            InGroup::Read,
            Home::load(rows, group)?,
        );
        let Ok((_, access)) = answer_of(access)? else {
            return Ok(extent);
        };
        let (join, home) = (Join::of(&access), group.key().0);
        extent.prefix = Key::first(home, family::GROUP_LOG);
        match (source, access.row.channel, join.sees_earlier) {
            (Source::Log(_), true, sees_earlier) => {
                extent.first = if sees_earlier { 1 } else { join.seq };
                extent.end = group::load_head(rows, group)?.seq.saturating_add(1);
            }
            (Source::Log(_), false, true) => extent.end = join.seq,
            (Source::Edits(_), false, true) => {
                extent.prefix = Key::append(home, family::GROUP_EDIT, group.0);
                extent.end = join.id.cast_unsigned();
            }
            _ => {}
        }
        Ok(Extent {
            access: Some(access),
            ..extent
        })
    }

    /// The message of a candidate, if the user sees it with the text that has matched.
    pub(super) fn show(
        &self,
        rows: &impl ReadRows,
        source: Source,
        access: Option<&GroupAccess>,
        candidate: Candidate,
    ) -> Result<Option<frame::Event>, Unreadable> {
        let of = match access {
            Some(access) => Transcript::of_group(rows, access, self.user),
            None if source.home().is_some() => return Ok(None),
            None => Transcript::of_inbox(rows, self.user, candidate.conversation)?,
        };
        let event = match candidate.target {
            None => of.at(candidate.seq)?.filter(|it| it.edited_ms == 0),
            Some(target) => {
                let overlay: Overlay = rows.load(&of.target(target).key())?.unwrap_or_default();
                let is_current = match source {
                    Source::Edits(_) => overlay.edit_id == candidate.id.0,
                    _ => overlay.shows_edit(candidate.seq),
                };
                if is_current { of.find(target)? } else { None }
            }
        };
        Ok(event.filter(|it| it.what.is_some() && !it.deleted))
    }

    /// The cursors of the logs that HISTORY reads for the user's groups, and of the groups that follow.
    pub(super) fn list_logs(
        &self,
        rows: &impl ReadRows,
        before: u64,
    ) -> Result<Vec<Cursor>, Unreadable> {
        let (user, highest) = (self.user, before.saturating_sub(1));
        let (low, high) = match self.conversation {
            // Group ids sort above user ids.
            0 => (1 << 63, highest),
            only => (only.max(1 << 63), only.min(highest)),
        };
        let named = rows.range(&Range {
            from: keys::conversation(user.key(), ConversationId(low)),
            to: keys::conversation(user.key(), ConversationId(high)),
            direction: Direction::Falling,
            limit: if low <= high { GROUPS_PER_PAGE } else { 0 },
            body_bytes: 0,
        })?;
        let ids: Vec<_> = named
            .iter()
            .map(|(key, _)| GroupId(key.number(0)))
            .collect();
        let read = |key: &dyn Fn(GroupId) -> Key| {
            rows.get_many(
                &ids.iter().copied().map(key).collect::<Vec<_>>(),
                usize::MAX,
            )
        };
        let roster = |group| group::roster_key(group, user.key());
        let (channels, rosters) = (read(&|it| membership_key(user, it))?, read(&roster)?);
        let mut others = Vec::new();
        for ((group, channel), row) in ids.iter().copied().zip(channels).zip(rosters) {
            let row = row
                .map(|it| keys::decode::<Roster>(&roster(group), &it))
                .transpose()?;
            if row.is_some_and(|it| it.earlier_before_id > 0) {
                others.extend([Source::Log(group), Source::Edits(group)].map(Cursor::of));
            } else if channel.is_some() {
                others.push(Cursor::of(Source::Log(group)));
            }
        }
        others.extend(ids.get(GROUPS_PER_PAGE - 1).map(|it| Cursor {
            source: Source::Groups,
            before: it.0,
        }));
        Ok(others)
    }
}
