//! Deduplicates messages and group operations by (home, sender, client id).
//!
//! A repeated id gets its first answer before any other check, even if the sender has since lost the right
//! to send. An id below the retention low-water mark gets TOO_OLD whether or not its row still exists, so
//! that replicas agree.
//!
//! Invariants:
//! - The command that first answers an id writes exactly one row for it, together with its other writes.
//! - A repeated command appends no event and no outbox entry, and never replaces that row.
//! - No row is written for an id from the future, nor for a dated one below its home's low-water mark.

use chat_proto::{
    error::Code,
    ids::{ClientId, InboxKey, MsgId, UserId},
    limits::ID_AHEAD_MS,
};

use super::changes::Changes;
use crate::access::digests::{self, Subject};
use crate::access::{masks, relations};
use crate::schema::rows::group::group_key_at;
use crate::schema::rows::keys::OpAnswer;
use crate::schema::rows::keys::{self, Answered, Values as _};
use crate::schema::rows::progress::{Progress, progress};
use crate::schema::view::{Stepped, View, client_id, refuse};

/// A client id that is being deduplicated at its home, which is the receiver's inbox or the group.
#[derive(Debug)]
pub(crate) struct Attempt {
    /// The key of the receiver's inbox, or of the group.
    pub(crate) home: InboxKey,
    pub(crate) sender: UserId,
    pub(crate) id: ClientId,
    pub(crate) digest: u64,
    /// The client id of the preceding message in flight.
    pub(crate) previous: Option<ClientId>,
    /// The time before which this home refuses client ids as TOO_OLD.
    pub(crate) dedup_before_ms: u64,
}

impl Attempt {
    /// Looks up what the shard has recorded for an id.
    ///
    /// A clock that was ahead can leave the shard's low-water mark in the future, and no new id could pass it. Recent
    /// ids are then admitted. Merges drop their rows at different times on each replica, so such a row counts only
    /// while its log index shows that it has not expired.
    fn recall(&self, shard: &View<'_>, progress: &Progress, id: ClientId) -> Stepped<Recalled> {
        let (ms, now_ms) = (id.unix_ms(), shard.context.ts_ms);
        let is_below_low_water_mark = ms < progress.ids_before_ms;
        let is_admitted = progress.ids_before_ms > now_ms && ms + ID_AHEAD_MS >= now_ms;
        let is_too_old = ms < self.dedup_before_ms || is_below_low_water_mark && !is_admitted;
        if is_too_old && !is_undated(shard, ms) {
            return Ok(Recalled::TooOld);
        }
        let row = shard.load::<Answered>(&keys::dedup(self.home, self.sender, id))?;
        let row =
            row.filter(|row| !is_below_low_water_mark || row.position > progress.expired_through);
        Ok(row.map_or(Recalled::Nothing, Recalled::Answer))
    }

    /// Returns the first answer if the id is a repeat. Refuses an id that is too old, from the future or
    /// reused.
    pub(crate) fn first_answer(&self, shard: &View<'_>) -> Stepped<Option<Answered>> {
        let ms = self.id.unix_ms();
        let progress = progress(shard)?;
        let recalled = self.recall(shard, &progress, self.id)?;
        if matches!(recalled, Recalled::TooOld) {
            return too_old();
        }
        if let Recalled::Answer(first) = recalled {
            return self.repeats(shard, first).map(Some);
        }
        if progress.closed_users > 0 {
            relations::check_open(shard, self.sender.key())?;
            relations::check_open(shard, self.home)?;
        }
        if ahead(shard, ms) {
            return refuse(
                Code::ExpiredId,
                "the id is dated more than 10 minutes ahead: date ids by `serverTimeMs` of WELCOME",
            );
        }
        if shard.context.rules.turn_before_rights() {
            self.check_predecessor(shard)?;
        }
        Ok(None)
    }

    /// Stores the first answer of an id that [`Self::first_answer`] has admitted, and returns it.
    pub(crate) fn record(
        &self,
        shard: &View<'_>,
        seq: u64,
        msg_id: MsgId,
        op: Option<OpAnswer>,
        changes: &mut Changes,
    ) -> Stepped<Answered> {
        let ms = self.id.unix_ms();
        debug_assert!(
            ms >= self.dedup_before_ms || is_undated(shard, ms),
            "an id below the low-water mark was admitted"
        );
        debug_assert!(!ahead(shard, ms), "an id from the future was admitted");
        let is_below_low_water_mark = ms < progress(shard)?.ids_before_ms || is_undated(shard, ms);
        let answered = Answered {
            seq,
            msg_id: msg_id.0,
            digest: self.digest,
            op,
            position: if is_below_low_water_mark {
                shard.context.position
            } else {
                0
            },
        };
        changes.put(keys::dedup(self.home, self.sender, self.id), &answered);
        Ok(answered)
    }

    /// Checks a request against the first one with its id.
    fn repeats(&self, shard: &View<'_>, first: Answered) -> Stepped<Answered> {
        let mut is_same = first.digest == self.digest;
        if shard.context.rules.has_privacy() {
            let masks = masks::of(shard);
            if first.msg_id != 0 && masks.erased(self.sender)?.precedes_account(first.msg_id) {
                return too_old();
            }
            if !is_same {
                let group = shard.load(&group_key_at(self.home))?;
                let subject =
                    digests::subject(&masks, self.home, group.as_ref(), self.sender, &first)?;
                is_same = first.digest == digests::FORGOTTEN || subject == Subject::RemovedMessage;
            }
        }
        if !is_same {
            let reused = "this id was already used with different content: use a new id";
            return refuse(Code::Conflict, reused);
        }
        Ok(first)
    }

    /// Refuses a SEND whose predecessor failed. This check runs last, so that a permanent error is reported first. A
    /// client that pipelines to an unknown user thus learns of each failure at once (protocol rule R37).
    pub(crate) fn check_predecessor(&self, shard: &View<'_>) -> Stepped<()> {
        let Some(previous) = self.previous else {
            return Ok(());
        };
        // A predecessor that is too old or from the future was refused permanently, so nothing waits for
        // it.
        let is_missing = if shard.context.rules.turn_before_rights() {
            !shard.has(&keys::dedup(self.home, self.sender, previous))?
        } else {
            !ahead(shard, previous.unix_ms())
                && matches!(
                    self.recall(shard, &progress(shard)?, previous)?,
                    Recalled::Nothing
                )
        };
        if is_missing {
            return refuse(
                Code::OutOfOrder,
                "the message before this one failed: send that one again first",
            );
        }
        Ok(())
    }
}

fn too_old<T>() -> Stepped<T> {
    refuse(
        Code::TooOld,
        "the id is older than the deduplication window: \
         check the history before sending again with a new id",
    )
}

enum Recalled {
    TooOld,
    Nothing,
    Answer(Answered),
}

/// Whether an id has no time, because the server API has derived it from a UUID of another version. Its row counts
/// like that of an admitted id below the low-water mark.
fn is_undated(shard: &View<'_>, ms: u64) -> bool {
    ms == 0 && shard.context.rules.takes_undated_ids()
}

fn ahead(shard: &View<'_>, ms: u64) -> bool {
    ms > shard.context.ts_ms.saturating_add(ID_AHEAD_MS)
}

/// Parses the client id that a SEND names as its predecessor in flight. An empty one names none.
pub(crate) fn previous(id: &[u8]) -> Stepped<Option<ClientId>> {
    (!id.is_empty()).then(|| client_id(id)).transpose()
}
