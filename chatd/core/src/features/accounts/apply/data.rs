//! Account data: a user's private keys and values for each conversation. The last write wins.
//!
//! Every change takes the next version, and one index row per key records its latest version. A
//! scan from a version therefore returns exactly what a device at that version has missed.

use chat_proto::{
    error::Code,
    frame,
    ids::{ConversationId, UserId},
    limits::{ACCOUNT_DATA_DELETIONS, ACCOUNT_DATA_KEYS},
};

use crate::features::accounts::read::shown_datum;
use crate::schema::rows::account::{
    DataHead, Datum, DatumOf, data_head_key, datum_key, datum_version_key,
};
use crate::schema::rows::keys::{self, Values as _};
use crate::schema::view::{Stepped, View, refuse};
use crate::shard::changes::Changes;
use crate::shard::effects::{AccountNotice, Notice};

/// The most rows that one change checks. It is above 1, so that a backlog shrinks.
const FORGOTTEN_PER_CHANGE: usize = 64;

pub(crate) fn set(
    shard: &View<'_>,
    user: UserId,
    set: &frame::AccountDataSet,
    changes: &mut Changes,
) -> Stepped<()> {
    let key = datum_key(user, ConversationId(set.conversation), &set.key);
    let old: Datum = shard.load(&key)?.unwrap_or_default();
    if old.value == set.value {
        return Ok(());
    }
    let mut head: DataHead = shard.load(&data_head_key(user))?.unwrap_or_default();
    head.keys = head.keys + u32::from(old.value.is_empty()) - u32::from(set.value.is_empty());
    if head.keys > ACCOUNT_DATA_KEYS {
        return refuse(
            Code::LimitExceeded,
            format!(
                "an account has at most {ACCOUNT_DATA_KEYS} keys: delete some with an empty value"
            ),
        );
    }
    head.version += 1;
    if shard.context.rules.has_privacy() {
        forget_deleted(shard, user, &mut head, changes)?;
    }
    if old.version != 0 {
        changes.delete(datum_version_key(user, old.version));
    }
    let of = DatumOf {
        conversation: set.conversation,
        key: set.key.clone(),
    };
    let new = Datum {
        value: set.value.clone(),
        version: head.version,
    };
    changes.put(datum_version_key(user, head.version), &of);
    changes.put(key, &new);
    changes.put(data_head_key(user), &head);
    let notice = AccountNotice::Datum(Box::new(shown_datum(of, new)));
    changes.notice(Notice::Account(user, notice));
    Ok(())
}

/// Removes the rows of keys that were deleted long ago. They may fill the room that the keys with a value
/// leave. This comes before the command's own writes, which may set such a key again.
fn forget_deleted(
    shard: &View<'_>,
    user: UserId,
    head: &mut DataHead,
    changes: &mut Changes,
) -> Stepped<()> {
    let kept = (ACCOUNT_DATA_KEYS - head.keys).max(ACCOUNT_DATA_DELETIONS);
    let through = head.version.saturating_sub(kept.into());
    if through <= head.forgotten_version {
        return Ok(());
    }
    let (first, last) = (
        datum_version_key(user, head.forgotten_version + 1),
        datum_version_key(user, through),
    );
    let rows = shard.range(&keys::headers(first, last, FORGOTTEN_PER_CHANGE))?;
    for (version, row) in &rows {
        let of: DatumOf = keys::decode(version, row)?;
        let key = datum_key(user, ConversationId(of.conversation), &of.key);
        if shard
            .load::<Datum>(&key)?
            .is_none_or(|it| it.value.is_empty())
        {
            changes.delete(*version);
            changes.delete(key);
        }
    }
    let unfinished = rows.get(FORGOTTEN_PER_CHANGE - 1);
    head.forgotten_version = unfinished.map_or(through, |(version, _)| version.number(0));
    Ok(())
}
