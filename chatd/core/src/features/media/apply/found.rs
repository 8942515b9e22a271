//! Counts the uses of files that the [scan](crate::features::media::scan) has found. Any copy of a message reports it to
//! its home, because the home's own copy may be gone.

use chat_proto::{
    ids::{ConversationId, InboxKey, MsgId, ShardId, UserId},
    limits::NAMED_FILES,
};

use super::{lifetime, referrers};
use crate::access::masks;
use crate::features::media::rows::{decode_addresses, encode_addresses, found_key, referrer_key};
use crate::schema::command::file_references::{
    CopyGone, FOUND, FileReferences, FileScan, FoundUse, ReferenceChange, ScannedPage,
};
use crate::schema::command::outbox::Effect;
use crate::schema::rows::keys::Values as _;
use crate::schema::rows::log::{Log, Target};
use crate::schema::rows::overlay::Overlay;
use crate::schema::view::{Stepped, View};
use crate::shard::changes::Changes;
use crate::shard::outbox::Outboxes;

/// Passes the uses of a page to their homes, and moves the scan on. A page that is not the next one changes nothing.
pub(super) fn report(shard: &View<'_>, page: &ScannedPage, changes: &mut Changes) -> Stepped<()> {
    let scan = shard.load::<FileScan>(&FileScan::key())?;
    let Some(mut scan) = scan.filter(|it| it.next == page.from) else {
        return Ok(());
    };
    let mut entries = Vec::new();
    for found in &page.uses {
        if found.is_lost {
            entries.extend(lost(shard, found));
            continue;
        }
        // The row of a referrer cannot list so many files, so they stay for good.
        if decode_addresses(&found.addresses).count() > NAMED_FILES {
            let addresses = decode_addresses(&found.addresses);
            entries.extend(addresses.filter_map(|it| lifetime::keep(shard, &it.to_string(), None)));
            continue;
        }
        if found.author != 0 {
            let expiry = CopyGone {
                message: found.referrer,
                version: FOUND,
                reader: 0,
            };
            changes.put(found_key(found), &expiry);
        }
        let home = shard.shard_of(InboxKey(found.referrer.home));
        entries.push((home, Effect::FoundUse(found.clone())));
    }
    scan.next.clone_from(&page.next);
    if scan.next.is_empty() {
        changes.delete(FileScan::key());
    } else {
        changes.put(FileScan::key(), &scan);
    }
    Outboxes::push_all(shard, entries, changes)
}

/// The outbox entry that lets the author's files of a deleted or edited message end with their other references.
fn lost(shard: &View<'_>, found: &FoundUse) -> Option<(ShardId, Effect)> {
    let own = decode_addresses(&found.addresses).filter(|it| it.user == found.author);
    let own: Vec<_> = own.take(NAMED_FILES).collect();
    let references = FileReferences {
        referrer: found.referrer,
        addresses: encode_addresses(&own),
        change: ReferenceChange::LostBeforeFound.into(),
        ..FileReferences::default()
    };
    let to = shard.shard_of(UserId(found.author).key());
    (!own.is_empty()).then_some((to, Effect::FileReferences(references)))
}

/// Counts a use at its home, unless it is counted already or its message has changed since.
pub(crate) fn count(shard: &View<'_>, found: &FoundUse, changes: &mut Changes) -> Stepped<()> {
    if shard.has(&referrer_key(&found.referrer))? {
        return Ok(());
    }
    if found.author != 0 {
        let (conversation, id) = (ConversationId(found.conversation), found.referrer.id);
        let home = Log::Inbox(InboxKey(found.referrer.home));
        let overlay = shard.load::<Overlay>(&Target::new(home, conversation, MsgId(id)).key())?;
        let masks = masks::of(shard);
        if overlay.is_some_and(|it| !it.shows_version(found.version))
            || masks.is_deleted(conversation, id)?
            || masks.hides(UserId(found.author), id)?
        {
            return Ok(());
        }
    }
    referrers::add_found(shard, found, changes)
}
