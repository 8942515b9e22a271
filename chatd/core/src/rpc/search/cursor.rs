//! The position of a search in one log. A cursor grants nothing, because each page is authorized again.

use bytes::Bytes;
use chat_proto::{
    error::{Code, Refusal},
    frame::SearchPage,
    ids::{ConversationId, GroupId, InboxKey, UserId},
};

use crate::base::codec::{Codec as _, codec_enum, codec_struct};

/// What a search reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Source {
    /// The user's inbox, by `inbox_seq`.
    Inbox,
    /// The user's groups, by id. Some of them have a log that must be searched too.
    Groups,
    /// A channel's log, or a group's log before the user's join, by `group_seq`.
    Log(GroupId),
    /// The current edits of the messages before that join, by the id of their message.
    Edits(GroupId),
    /// The messages of one conversation in the inbox, by id.
    Postings,
    /// The current edits of those messages, by the id of their message.
    Overlays,
}

impl Source {
    /// The group at whose home the source is.
    pub(crate) const fn home(self) -> Option<GroupId> {
        match self {
            Self::Inbox | Self::Groups | Self::Postings | Self::Overlays => None,
            Self::Log(group) | Self::Edits(group) => Some(group),
        }
    }

    /// The inbox or the group that has the source's rows.
    pub(crate) fn owner(self, user: UserId) -> InboxKey {
        self.home().map_or_else(|| user.key(), GroupId::key)
    }

    pub(crate) const fn has_only_edits(self) -> bool {
        matches!(self, Self::Edits(_) | Self::Overlays)
    }

    pub(super) fn is_valid(self) -> bool {
        self.home()
            .is_none_or(|it| ConversationId(it.0).group().is_some())
    }
}

pub(crate) fn unknown_cursor() -> Refusal {
    let unknown = "`cursor` is not the cursor of a search: begin with an empty one";
    Refusal::new(Code::InvalidArgument, unknown)
}

/// A source, and the position below which it is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cursor {
    pub(crate) source: Source,
    pub(crate) before: u64,
}

impl Cursor {
    /// The start of a source.
    pub(crate) const fn of(source: Source) -> Self {
        Self {
            source,
            before: u64::MAX,
        }
    }

    /// Reads a client's cursor. An empty one is the start of a search.
    #[must_use]
    pub fn decode(bytes: &Bytes) -> Option<Self> {
        if bytes.is_empty() {
            return Some(Self::of(Source::Inbox));
        }
        let mut rest = bytes.clone();
        let cursor = Self::take(&mut rest).filter(|_| rest.is_empty())?;
        let is_of_level_4 = !matches!(cursor.source, Source::Postings | Source::Overlays);
        (is_of_level_4 && cursor.source.is_valid()).then_some(cursor)
    }

    pub(crate) fn encode(self) -> Bytes {
        let mut out = bytes::BytesMut::new();
        self.put(&mut out);
        out.freeze()
    }

    /// The cursor that follows the page of this one. It lists the user's groups again after each log.
    pub(crate) fn following(self, page: &SearchPage) -> Option<Bytes> {
        let rest = match self.source {
            _ if page.more => return Some(page.next.clone()),
            Source::Groups => return page.others.first().cloned(),
            Source::Inbox | Source::Postings | Source::Overlays => Self::of(Source::Groups),
            Source::Log(group) => Self::of(Source::Edits(group)),
            Source::Edits(group) => Self {
                source: Source::Groups,
                before: group.0,
            },
        };
        Some(rest.encode())
    }
}

/// Searches the logs one at a time. Each of its cursors also continues the whole search in a new `Sequence`.
#[derive(Debug, Default)]
pub struct Sequence {
    /// The rest of the last page's `others`, once a page has had some.
    others: Option<std::vec::IntoIter<Bytes>>,
}

impl Sequence {
    /// The cursor that follows the page of `cursor`, or `None` at the end of the search.
    pub fn next(&mut self, cursor: Cursor, page: &SearchPage) -> Option<Bytes> {
        if !page.others.is_empty() {
            self.others = Some(page.others.clone().into_iter());
        }
        match &mut self.others {
            Some(others) if !page.more => others.next(),
            _ => cursor.following(page),
        }
    }
}

codec_enum!(Source {
    1 = Inbox,
    2 = Groups,
    3 = Log(group),
    4 = Edits(group),
    5 = Postings,
    6 = Overlays,
});

codec_struct! {
    Cursor { source, before }
}

#[cfg(test)]
mod tests {
    use chat_proto::frame::{self, Body};

    use super::*;
    use crate::runtime::fixtures::simulated::requests::group_state;
    use crate::runtime::fixtures::simulated::team::Team;

    #[test]
    fn a_sequence_reads_each_channel_once_and_lists_each_page_of_groups_once() {
        let Team { mut node, ann, .. } = Team::new(false);
        for _ in 0..6 {
            let create = Body::GroupCreate(frame::GroupCreate {
                op_id: node.op_id(),
                name: "news".into(),
                channel: true,
                ..Default::default()
            });
            let channel = group_state(ann.ask(&mut node, create).unwrap()).group;
            ann.say(&mut node, channel, "needle");
        }
        let (mut sequence, mut next) = (
            Sequence::default(),
            Some(Cursor::of(Source::Inbox).encode()),
        );
        let (mut pages, mut found) = (0, 0);
        while let Some(cursor) = next {
            let position = Cursor::decode(&cursor).unwrap();
            let search = Body::Search(frame::Search {
                query: "needle".into(),
                cursor,
                ..Default::default()
            });
            let Ok(Body::SearchPage(page)) = ann.try_page(&mut node, search) else {
                panic!("no page");
            };
            (pages, found) = (pages + 1, found + page.events.len());
            next = sequence.next(position, &page);
        }
        // The inbox's page lists two of the seven groups, and three further pages list the rest.
        assert_eq!((pages, found), (1 + 3 + 6, 6));
    }
}
