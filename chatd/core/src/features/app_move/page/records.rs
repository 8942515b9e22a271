//! Describes the users, groups and messages among the exported rows for other programs, and counts what only the rows have.
//!
//! A direct message is taken from its recipient's inbox, so it has one record, and none if a block has withheld it.

use chat_proto::{
    event::Kind,
    frame::{self, content, event::What},
    ids::{ConversationId, GroupId, MsgId, UserId},
};

use super::owner::Owner;
use crate::access::{Reader, Stored, masks, reactions, visible};
use crate::features::pins;
use crate::replication::store::{Key, ReadRows, Row, Unreadable};
use crate::rpc::service::app_move::{
    CutPage, GroupRecord, Ids, MessageRecord, ReadRecord, UserRecord,
};
use crate::schema::rows::directory::{self, Data};
use crate::schema::rows::group::{Group, Member};
use crate::schema::rows::keys::{self, Head, Values as _};
use crate::schema::rows::log::{Log, Target};
use crate::schema::rows::marks::{Mark, mark_key};
use crate::schema::rows::overlay::{Overlay, Reactions};
use crate::schema::rows::{account, block, family};
use crate::shard::conversation::locate;

/// The id of a group's record, unless it has none.
pub(in crate::features::app_move) fn record_id(
    rows: &impl ReadRows,
    row: &Group,
) -> Result<Option<String>, Unreadable> {
    if row.is_deleted || row.is_encrypted() || row.owners == 0 {
        return Ok(None);
    }
    let data: Data = rows
        .load(&directory::data_key(GroupId(row.group)))?
        .unwrap_or_default();
    let own = Some(data.external_id).filter(|it| !it.is_empty());
    Ok(Some(own.unwrap_or_else(|| row.group.to_string())))
}

fn count(page: &mut CutPage, what: &str) {
    match page.only_in_rows.get_mut(what) {
        Some(count) => *count += 1,
        None => drop(page.only_in_rows.insert(what.into(), 1)),
    }
}

/// Describes one section.
pub(super) struct Recorder<'a, R> {
    rows: &'a R,
    owner: &'a Owner,
    /// The name of the user or the id of the group's record, and the reader of that log.
    reader: Option<(String, Reader)>,
    /// The conversation of the last read mark.
    last_read: u64,
    /// The conversation of the last message, with its pinned messages and their users.
    pins: (u64, Vec<(i64, u64)>),
}

impl<'a, R: ReadRows> Recorder<'a, R> {
    pub(super) fn new(rows: &'a R, owner: &'a Owner) -> Result<Self, Unreadable> {
        let reader = match (&owner.profile, &owner.group) {
            (Some(profile), _) => {
                let head: Head = rows.load(&keys::head(owner.inbox))?.unwrap_or_default();
                let reader = Reader::owner(rows, UserId(profile.user), head.operation_seq)?;
                Some((String::from_utf8_lossy(&profile.name).into_owned(), reader))
            }
            (_, Some(row)) => {
                let (group, user) = (GroupId(row.group), UserId(0));
                record_id(rows, row)?.map(|id| (id, Reader::Log { group, user }))
            }
            _ => None,
        };
        Ok(Self {
            rows,
            owner,
            reader,
            last_read: 0,
            pins: Default::default(),
        })
    }

    /// Describes the user or the group.
    pub(super) fn owner(&self, page: &mut CutPage) -> Result<(), Unreadable> {
        match (&self.reader, &self.owner.profile, &self.owner.group) {
            (Some((name, _)), Some(profile), _) => {
                if profile.ban.is_some() || profile.mute.is_some() {
                    count(page, "bans and mutes");
                }
                let fields = self
                    .rows
                    .load(&account::profile_fields_key(UserId(profile.user)))?;
                page.records.users.push(UserRecord {
                    name: name.clone(),
                    fields: fields.unwrap_or_default(),
                });
            }
            (Some((id, _)), _, Some(row)) => {
                let mut row = row.clone();
                masks::of(self.rows).group(&mut row)?;
                let data: Option<Data> =
                    self.rows.load(&directory::data_key(GroupId(row.group)))?;
                let members = self.rows.range(&keys::all(
                    self.owner.inbox,
                    family::MEMBER,
                    &[],
                    usize::MAX,
                ))?;
                let members = members
                    .iter()
                    .map(|(key, row)| keys::decode::<Member>(key, row));
                page.records.groups.push(GroupRecord {
                    id: id.clone(),
                    row,
                    custom: data.unwrap_or_default().custom,
                    members: members.collect::<Result<_, _>>()?,
                });
            }
            (None, _, Some(row)) if !row.is_deleted => {
                count(page, "encrypted conversations and groups without an owner");
            }
            _ => {}
        }
        Ok(())
    }

    /// Describes or counts a row.
    pub(super) fn row(
        &mut self,
        key: &Key,
        row: &Row,
        page: &mut CutPage,
    ) -> Result<(), Unreadable> {
        match key.family {
            family::EVENT | family::GROUP_LOG => self.message(key, row, page)?,
            family::INCOMING | family::MEMBERSHIP => self.read_mark(key.number(0), page)?,
            family::BLOCK if key.sub().first() == Some(&block::BLOCKS) => count(page, "blocks"),
            family::SANCTION => count(page, "bans and mutes"),
            family::DATUM if !key.sub().is_empty() => count(page, "keys of account data"),
            family::DEVICE => count(page, "devices"),
            family::FILE => count(page, "files"),
            family::MEMBER => {
                let member: Member = keys::decode(key, row)?;
                if member.joined_seq > 1 && !member.sees_earlier {
                    count(
                        page,
                        "join times, without which members read what was said before",
                    );
                }
            }
            family::OVERLAY if keys::decode::<Overlay>(key, row)?.hidden => {
                count(
                    page,
                    "messages that a user has blocked or deleted for themselves",
                );
            }
            _ => {}
        }
        Ok(())
    }

    fn read_mark(&mut self, conversation: u64, page: &mut CutPage) -> Result<(), Unreadable> {
        if let Some((name, Reader::Owner { user, .. })) = &self.reader
            && std::mem::replace(&mut self.last_read, conversation) != conversation
        {
            let key = mark_key(self.owner.inbox, ConversationId(conversation), *user);
            page.records.reads.push(ReadRecord {
                user: name.clone(),
                conversation,
                seen: self.rows.load::<Mark>(&key)?.map_or(0, |it| it.seen),
            });
        }
        Ok(())
    }

    fn message(&mut self, key: &Key, row: &Row, page: &mut CutPage) -> Result<(), Unreadable> {
        let Some((name, reader)) = &self.reader else {
            return Ok(());
        };
        let stored = Stored::new(key, row)?;
        let header = stored.header();
        let log = match *reader {
            Reader::Owner { user, .. } if header.conversation == header.sender.into() => {
                Log::Inbox(user.key())
            }
            Reader::Log { group, .. } => Log::Group(group),
            _ => return Ok(()),
        };
        if header.is_operation() || header.kind == Kind::GroupChange {
            return Ok(());
        }
        if let Log::Group(group) = log
            && self.owner.group.as_ref().is_some_and(|it| !it.channel)
            && !locate::has_text(self.rows, group, header)?
        {
            count(
                page,
                "group messages that were changed before feature level 4",
            );
            return Ok(());
        }
        let target = Target::new(log, header.conversation, header.msg_id);
        let event = visible(self.rows, reader, stored)?.to_frame()?;
        let kind = match &event.what {
            Some(What::Message(it)) => it.content.as_ref().and_then(|it| it.kind.as_ref()),
            _ => None,
        };
        let has_content = matches!(
            kind,
            Some(content::Kind::Text(_) | content::Kind::Media(_) | content::Kind::Custom(_))
        );
        if !has_content || event.deleted || event.hidden || event.sender_name.is_empty() {
            return Ok(());
        }
        if self.pins.0 != target.conversation.0 {
            self.pins = (
                target.conversation.0,
                pins::read::pinned(self.rows, &target)?,
            );
        }
        let pin = self.pins.1.iter().find(|it| it.0 == event.msg_id);
        page.records.messages.push(MessageRecord {
            to: name.clone(),
            reactors: self.reactors(&target, &event.reactions)?,
            pinned_by: pin.map_or(0, |it| it.1),
            event,
        });
        Ok(())
    }

    fn reactors(
        &self,
        target: &Target,
        counts: &[frame::Reaction],
    ) -> Result<Vec<Ids>, Unreadable> {
        let mut reactors = vec![Ids::default(); counts.len()];
        if counts.is_empty() {
            return Ok(reactors);
        }
        for (key, row) in self.rows.range(&target.all_reactions(usize::MAX))? {
            let (user, own) = (
                UserId(key.number(16)),
                keys::decode::<Reactions>(&key, &row)?,
            );
            if !reactions::are_erased(self.rows, user, MsgId(target.msg_id.0), &own)? {
                let shown = counts.iter().zip(&mut reactors);
                for (_, users) in shown.filter(|(count, _)| own.emoji.contains(&count.emoji)) {
                    users.all.push(user.0);
                }
            }
        }
        Ok(reactors)
    }
}
