//! Applies SweepFiles. Retention, an erasure and the deletion of a group end any number of messages at once, so their
//! references are removed afterwards, a page at a time.

use chat_proto::ids::{InboxKey, UserId};

use super::{advance, found, referrers, replace};
use crate::access::masks;
use crate::features::media::rows::{
    Referred, Release, Removal, copies_through, first_release, found_until, listed_referrer,
    listings, referrer_key, unused_until, usage_key,
};
use crate::replication::store::Key;
use crate::rpc::service::Reply;
use crate::rpc::service::media::Swept;
use crate::schema::command::file_references::{CopyGone, SweepFiles};
use crate::schema::command::media::{ENDED_MS, MediaFile, MediaStep};
use crate::schema::command::outbox::Effect;
use crate::schema::rows::keys::{self, Values as _};
use crate::schema::rows::progress::progress;
use crate::schema::view::{Stepped, View};
use crate::shard::changes::Changes;
use crate::shard::outbox::Outboxes;

/// The most copies, referrers or files of one command.
const PAGE: usize = 64;

/// Does one page of the shard's work, and answers whether there was any.
pub(crate) fn sweep(shard: &View<'_>, sweep: &SweepFiles, changes: &mut Changes) -> Stepped<()> {
    if let Some(page) = &sweep.scanned {
        found::report(shard, page, changes)?;
    } else {
        report_expired_copies(shard, sweep.expired_ms, changes)?;
        if changes.writes.is_empty() {
            release_referrers(shard, changes)?;
        }
        if changes.writes.is_empty() {
            withdraw_unused(shard, sweep, changes)?;
        }
    }
    changes.reply(Reply::Swept(Swept {
        position: shard.context.position,
        has_changed: !changes.writes.is_empty(),
    }));
    Ok(())
}

fn report_expired_copies(shard: &View<'_>, expired_ms: u64, changes: &mut Changes) -> Stepped<()> {
    let mut entries = Vec::new();
    let mut expired = shard.range(&copies_through(progress(shard)?.expired_through, PAGE))?;
    if expired.is_empty() {
        expired = shard.range(&found_until(shard, expired_ms, PAGE)?)?;
    }
    for (key, row) in expired {
        let copy: CopyGone = keys::decode(&key, &row)?;
        changes.delete(key);
        // After a doubling both halves have the row, and one has the reader's inbox.
        if copy.reader == 0 || shard.owns(InboxKey(copy.reader)).is_ok() {
            let home = shard.shard_of(InboxKey(copy.message.home));
            entries.push((home, Effect::CopyGone(copy)));
        }
    }
    Outboxes::push_all(shard, entries, changes)
}

/// Goes through the referrers of an erased user or a deleted group.
fn release_referrers(shard: &View<'_>, changes: &mut Changes) -> Stepped<()> {
    let Some((release_key, row)) = shard.range(&first_release())?.pop() else {
        return Ok(());
    };
    let mut release: Release = keys::decode(&release_key, &row)?;
    let owner = release_key.number(0);
    let mut range = listings(owner, PAGE + 1);
    if !release.next.is_empty() {
        range.from = Key::new(range.from.inbox, range.from.family, &release.next);
    }
    let listed = shard.range(&range)?;
    for (key, _) in listed.iter().take(PAGE) {
        let message = listed_referrer(key);
        let row = shard.load::<Referred>(&referrer_key(&message))?;
        let Some(row) = row.filter(|it| it.position <= release.position) else {
            continue;
        };
        let is_erased = masks::of(shard).hides(UserId(row.author), message.id)?;
        if is_erased || message.sender == 0 && message.home == owner {
            referrers::end(shard, message, &row, changes)?;
        } else if message.sender != 0 {
            let gone = CopyGone {
                message,
                version: 0,
                reader: owner,
            };
            referrers::lose_copy(shard, &gone, changes)?;
        }
    }
    match listed.get(PAGE) {
        Some((next, _)) => {
            release.next = next.sub().to_vec();
            changes.put(release_key, &release);
        }
        None => changes.delete(release_key),
    }
    Ok(())
}

fn withdraw_unused(shard: &View<'_>, sweep: &SweepFiles, changes: &mut Changes) -> Stepped<()> {
    if sweep.drained_at == 0 {
        return Ok(());
    }
    let until_ms = sweep.expired_ms.max(ENDED_MS);
    for (key, row) in shard.range(&unused_until(until_ms, PAGE))? {
        let removal: Removal = keys::decode(&key, &row)?;
        let file = shard.load::<MediaFile>(&removal.file_key())?;
        let Some(old) = file.filter(|it| it.changed_at <= sweep.drained_at) else {
            continue;
        };
        let usage = match changes.written(&usage_key(old.user))? {
            None => shard.load(&usage_key(old.user))?,
            written => written,
        };
        let new = advance(old.clone(), &MediaStep::Withdraw(()), shard.context.ts_ms);
        replace(
            old.user,
            Some(&old),
            new.as_ref(),
            &mut usage.unwrap_or_default(),
            changes,
        );
    }
    Ok(())
}
