//! Turns stored records into the values that an application sees, with the user's queued changes applied.

use chat_wire::{
    frame::{self, content::Kind, group_change::Kind as Change, operation},
    limits::MENTIONS_COUNTED,
};

use crate::{
    conversation::{Conversation, Flag},
    entry::{Content, Entry, FileInfo, GroupNotice, NoticeKind, OutboxItem, Reaction},
    error::Result,
    group::{GroupKind, Member},
    runtime::lock,
    shared::Shared,
    store::{
        Db,
        directory::thumbnail_id,
        files::StoredFile,
        records::{Item, Row, Stored},
    },
};

/// Renders the entries of one conversation.
pub(crate) struct Renderer<'a> {
    db: &'a Db<'a>,
    pub(crate) row: Row,
    pub(crate) hides_blocked: bool,
}

impl<'a> Renderer<'a> {
    pub(crate) const fn new(db: &'a Db<'a>, row: Row) -> Self {
        Self {
            db,
            hides_blocked: row.is_group(),
            row,
        }
    }

    pub(crate) fn by_id(&self, id: i64) -> Result<Option<Entry>> {
        Ok(self.entries(self.db.stored(&self.row, id)?)?.pop())
    }

    /// Like `by_id`, but falls back to the outbox item with this number, whose event has not arrived.
    pub(crate) fn stored_or_accepted(&self, id: i64, number: i64) -> Result<Option<Entry>> {
        if let Some(stored) = self.db.stored(&self.row, id)? {
            return self.entry(stored, None);
        }
        let item = self.db.outbox_item(number)?;
        let item = item.filter(|it| it.is_sent && it.stored.id() == id);
        item.map_or(Ok(None), |it| self.queued_entry(it))
    }

    /// The entries, except for those that the user is deleting for themselves.
    pub(crate) fn entries(&self, all: impl IntoIterator<Item = Stored>) -> Result<Vec<Entry>> {
        all.into_iter()
            .filter_map(|it| self.entry(it, None).transpose())
            .collect()
    }

    /// The user's messages whose events have not arrived, in the whole conversation or in one thread.
    pub(crate) fn queued(&self, thread: i64, limit: u32) -> Result<Vec<Entry>> {
        let items = self
            .db
            .newest_items(&self.row, limit)?
            .into_iter()
            .rev()
            .filter(|it| thread == 0 || it.stored.thread == thread);
        items
            .filter_map(|it| self.queued_entry(it).transpose())
            .collect()
    }

    fn queued_entry(&self, mut item: Item) -> Result<Option<Entry>> {
        item.apply_edit()?;
        let unsent = (!item.is_sent)
            .then(|| outbox_item(item.clone()))
            .transpose()?;
        let first = item.first_upload_index();
        let Some(mut entry) = self.entry(item.stored, unsent)? else {
            return Ok(None);
        };
        if let Content::Media { file } = &mut entry.content {
            let files = [file].into_iter().chain(&mut entry.more_files).skip(first);
            let store = self.db.store;
            let path = |id| {
                store
                    .directory
                    .upload(id, false)
                    .to_string_lossy()
                    .into_owned()
            };
            for (file, &id) in files.zip(&item.uploads) {
                let done_bytes = store.transfers.done_bytes(&id.to_string()).unwrap_or(0);
                file.transferred_bytes = Some(done_bytes.min(file.size_bytes));
                file.has_thumbnail = item.thumbnails.contains(&id);
                file.local_path = Some(path(id));
                file.thumbnail_path = file.has_thumbnail.then(|| path(thumbnail_id(id)));
            }
        }
        Ok(Some(entry))
    }

    fn file_info(&self, file: &StoredFile) -> Result<FileInfo> {
        let path = |name: &str| {
            Result::<_>::Ok(
                self.db
                    .cached_path(name)?
                    .map(|it| it.to_string_lossy().into_owned()),
            )
        };
        let (media, name, thumbnail) = (&file.media, file.cache_name(), file.thumbnail());
        let frame::Dimensions { width, height } = media.dimensions.unwrap_or_default();
        Ok(FileInfo {
            name: file_name(&media.name),
            mime_type: media.mime_type.clone(),
            size_bytes: media.size_bytes,
            url: media.url.clone(),
            width,
            height,
            duration_ms: media.duration_ms,
            has_thumbnail: thumbnail.is_some(),
            local_path: path(&name)?,
            thumbnail_path: thumbnail.map_or(Ok(None), |it| path(&it.cache_name()))?,
            transferred_bytes: self
                .db
                .store
                .transfers
                .done_bytes(&name)
                .map(|it| it.min(media.size_bytes)),
        })
    }

    fn entry(&self, mut stored: Stored, mut unsent: Option<OutboxItem>) -> Result<Option<Entry>> {
        let (me, id) = (self.db.me, stored.id());
        let changes = if id == 0 {
            Vec::new()
        } else {
            self.db.items_on(&self.row, id)?
        };
        for item in changes {
            if item.failure.is_none() {
                preview(&mut stored, &item.stored, me);
            }
            if !item.is_sent && unsent.as_ref().is_none_or(|it| it.failure.is_none()) {
                unsent = Some(outbox_item(item)?);
            }
        }
        let event = &stored.entry.event;
        let (mut content, text) = match (stored.message(), stored.notice()) {
            _ if event.hidden => return Ok(None),
            (Some(_), _) if self.hides_blocked && self.db.is_blocked(event.sender)? => {
                (Content::Blocked, "")
            }
            (_, Some(change)) => {
                let notice = notice(self.db, &stored, change)?;
                (Content::Notice { notice }, "")
            }
            _ => content(&stored),
        };
        let (fields, files) = match content {
            Content::Text | Content::Media { .. } => (stored.extras.fields.clone(), stored.files()),
            _ => Default::default(),
        };
        let mut files = files
            .iter()
            .map(|it| self.file_info(it))
            .collect::<Result<Vec<_>>>()?;
        if let Content::Media { file } = &mut content {
            *file = files.remove(0);
        }
        let nonzero = |id: i64| Some(id).filter(|it| *it != 0);
        let reaction = |it: &frame::Reaction| Reaction {
            emoji: it.emoji.clone(),
            count: it.count,
            is_mine: it.mine,
        };
        Ok(Some(Entry {
            key: nonzero(-stored.outbox_number).unwrap_or(id),
            id,
            conversation: self.row.id,
            sender: event.sender,
            sender_name: event.sender_name.clone(),
            sender_display_name: self.db.display_name(event.sender, &event.sender_name)?,
            sender_avatar_url: if event.sender_name.is_empty() {
                String::new()
            } else {
                self.db.avatar_url(event.sender)?
            },
            is_mine: event.sender == me,
            sent_at: event.ts_ms,
            content,
            text: text.to_owned(),
            reply_to: stored
                .message()
                .and_then(|it| nonzero(it.reply_to))
                .filter(|it| *it != stored.thread)
                .map(|it| self.db.current_id(&self.row, it))
                .transpose()?,
            thread: nonzero(stored.thread),
            replies: self.db.replies(&self.row, id)?,
            mentions: stored
                .message()
                .map_or(Vec::new(), |it| it.mentions.clone()),
            edited_at: Some(event.edited_ms).filter(|it| *it != 0),
            reactions: event.reactions.iter().map(reaction).collect(),
            unsent,
            fields,
            more_files: files,
        }))
    }

    /// An encrypted direct conversation is a group that is named after its two users. Anybody can give a group such
    /// a name, so it keeps both names unless its history shows that it has no other member.
    pub(crate) fn title_and_peer(&self, shared: &Shared) -> Result<(String, Option<u64>)> {
        let (db, row, own) = (self.db, &self.row, &shared.name);
        if !row.is_group() {
            return Ok((db.display_name(row.id, &row.name)?, Some(row.id)));
        }
        let second = row
            .name
            .strip_prefix(own)
            .and_then(|it| it.strip_prefix(" & "));
        let other = second.or_else(|| row.name.strip_suffix(own)?.strip_suffix(" & "));
        let Some(other) = other.filter(|_| row.is_encrypted) else {
            return Ok((row.name.clone(), None));
        };
        let peer = shared.options.user_id(other);
        let name = db.display_name(peer, other)?;
        Ok(if peer == row.sole_other {
            (name, Some(peer))
        } else {
            (format!("{name} & {}", db.display_name(db.me, own)?), None)
        })
    }

    pub(crate) fn conversation(&self, shared: &Shared) -> Result<Conversation> {
        let row = &self.row;
        let (mut last, mut below) = (
            self.db
                .last_queued(row)?
                .map_or(Ok(None), |it| self.queued_entry(it))?,
            i64::MAX,
        );
        while last.is_none()
            && let Some(stored) = self.db.newest(row, 0, 0..=below, 1)?.pop()
        {
            (below, last) = (stored.id() - 1, self.entry(stored, None)?);
        }
        let (title, peer) = self.title_and_peer(shared)?;
        let (draft, signals) = (self.db.draft(row.id, 0)?, lock(&shared.signals));
        Ok(Conversation {
            id: row.id,
            kind: row
                .is_group()
                .then(|| group_kind(row.is_encrypted, row.is_channel)),
            name: row.name.clone(),
            title,
            peer,
            avatar_url: row.avatar_url.clone(),
            peer_avatar_url: peer.map_or(Ok(String::new()), |it| self.db.avatar_url(it))?,
            last,
            unread: row.unread,
            mentions: row.mentions.min(MENTIONS_COUNTED as u64),
            seen_up_to: row.seen,
            flags: Flag::ALL
                .into_iter()
                .filter(|flag| row.flags.iter().any(|it| it == flag.key()))
                .collect(),
            draft,
            has_failure: self.db.has_failure(row)?,
            typing: signals
                .typing
                .range((row.id, 0)..=(row.id, u64::MAX))
                .map(|(key, _)| key.1)
                .collect(),
            presence: signals.presence.get(&row.id).cloned(),
        })
    }
}

pub(crate) const fn group_kind(is_encrypted: bool, is_channel: bool) -> GroupKind {
    match (is_encrypted, is_channel) {
        (true, _) => GroupKind::Encrypted,
        (_, true) => GroupKind::Channel,
        _ => GroupKind::Plain,
    }
}

/// Applies one of the user's operations, which the message may already include.
fn preview(stored: &mut Stored, change: &Stored, me: u64) {
    let target = &mut stored.entry.event;
    match change.operation().and_then(|it| it.kind.as_ref()) {
        Some(operation::Kind::Deleted(it)) => {
            target.hidden |= !it.for_everyone;
            target.deleted = true;
        }
        Some(operation::Kind::Reacted(it))
            if target
                .reactions
                .iter()
                .any(|old| old.mine && old.emoji == it.emoji)
                != it.removed =>
        {
            return;
        }
        _ if target.deleted => return,
        _ => {}
    }
    let event = frame::Event {
        inbox_seq: target.as_of_seq + 1,
        ..change.entry.event.clone()
    };
    stored.apply(&event, &change.extras, me);
}

pub(crate) fn outbox_item(mut item: Item) -> Result<OutboxItem> {
    item.apply_edit()?;
    let operation = item.stored.operation();
    let text = match operation.and_then(|it| it.kind.as_ref()) {
        Some(operation::Kind::Reacted(it)) => &it.emoji,
        _ => content(&item.stored).1,
    };
    Ok(OutboxItem {
        key: -item.number(),
        conversation: item.conversation(),
        target: operation.map(|it| it.target),
        text: text.to_owned(),
        failure: item.failure.clone(),
        code: item.code,
    })
}

/// The content and its text. The caller describes a file.
fn content(stored: &Stored) -> (Content, &str) {
    match stored.kind() {
        _ if stored.entry.event.deleted => (Content::Deleted, ""),
        Some(Kind::Text(text)) => (Content::Text, text),
        Some(Kind::System(it)) => (Content::System, &it.text),
        Some(Kind::Custom(it)) => (
            Content::Custom {
                custom_type: it.r#type.clone(),
                payload: it.data.to_vec(),
            },
            "",
        ),
        Some(Kind::Media(it)) => (
            Content::Media {
                file: FileInfo::default(),
            },
            &it.caption,
        ),
        _ => {
            let reason = stored
                .entry
                .problem
                .as_deref()
                .unwrap_or("the message needs a newer client");
            (
                Content::Unreadable {
                    reason: reason.to_owned(),
                },
                "",
            )
        }
    }
}

fn notice(db: &Db<'_>, stored: &Stored, change: &frame::GroupChange) -> Result<GroupNotice> {
    Ok(GroupNotice {
        change: match (change.kind(), &change.mls) {
            (_, Some(mls)) if mls.reset => NoticeKind::Reset,
            (Change::Created, _) => NoticeKind::Created,
            (Change::Added, _) => NoticeKind::Added,
            (Change::Removed, _) => NoticeKind::Removed,
            (Change::Left, _) => NoticeKind::Left,
            (Change::Renamed, _) => NoticeKind::Renamed,
            (Change::Role, _) => NoticeKind::Role,
            (Change::Unspecified, Some(_)) => NoticeKind::Devices,
            (Change::Unspecified, None) => NoticeKind::Other,
        },
        members: Member::list(db, &change.members)?,
        name: change.name.clone(),
        avatar_url: stored.extras.avatar_url.clone(),
        added_devices: stored.entry.added.iter().map(|it| it.user).collect(),
        removed_devices: stored.entry.removed.iter().map(|it| it.user).collect(),
    })
}

/// The sender chooses the name, and an app may save the file under it.
fn file_name(given: &str) -> String {
    let name = given.rsplit(['/', '\\']).next().unwrap_or_default();
    match name {
        "." | ".." => String::new(),
        _ => name.replace(char::is_control, " "),
    }
}
