//! The keys and values of the rows that record exports and imports, and the form in which an export carries rows.

use bytes::{Buf as _, Bytes};
use chat_proto::{
    error::{Code, Refusal},
    ids::InboxKey,
};
use prost::encoding::{decode_varint, encode_varint};

use super::family;
use super::keys::{self, Values};
use crate::replication::store::{Key, Row, Unreadable};

/// The longest pause of an app. It ends by itself if the node that drives the export stops.
pub(crate) const PAUSE_MS: u64 = 10_000;
/// For how long the runs of a cut are kept after its last renewal.
pub const HOLD_MS: u64 = 60 * 60_000;
/// The sub-key of [`Moves`] in the settings family.
const MOVES: u8 = 0x2a;

/// The exports and imports that are under way in a shard.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct Moves {
    #[prost(message, repeated, tag = "1")]
    pub(crate) exports: Vec<OpenExport>,
    /// The hashes of the apps that are being imported.
    #[prost(fixed64, repeated, tag = "2")]
    pub(crate) locked: Vec<u64>,
    /// The inboxes that the next flush deletes.
    #[prost(fixed64, repeated, tag = "3")]
    pub(crate) discarding: Vec<u64>,
}

/// A shard's part of an export.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct OpenExport {
    #[prost(fixed64, tag = "1")]
    pub(crate) app: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) id: u64,
    #[prost(uint32, tag = "3")]
    pub(crate) generation: u32,
    /// When it was paused or last renewed, in ms since 1970.
    #[prost(uint64, tag = "4")]
    pub(crate) renewed_ms: u64,
    #[prost(bool, tag = "5")]
    pub(crate) is_paused: bool,
    #[prost(bool, tag = "6")]
    pub(crate) wants_flush: bool,
    /// The export has the runs up to this log index. It is 0 before the flush.
    #[prost(uint64, tag = "7")]
    pub(crate) position: u64,
    /// An earlier export has the history up to this log index. It is 0 if the export has the shard's whole history.
    #[prost(uint64, tag = "8")]
    pub(crate) since: u64,
    /// The retention low-water mark at the cut. Before the flush, it is that of the earlier export.
    #[prost(uint64, tag = "9")]
    pub(crate) expired_through: u64,
}

impl OpenExport {
    /// Whether it has not run out. A clock that jumps ends it, in either direction.
    pub(crate) const fn is_live(&self, now_ms: u64) -> bool {
        now_ms.abs_diff(self.renewed_ms) < if self.is_paused { PAUSE_MS } else { HOLD_MS }
    }
}

impl Moves {
    pub(crate) fn key() -> Key {
        Key::new(keys::SHARD.0, family::SETTINGS, &[MOVES])
    }

    pub(crate) fn load(rows: &impl Values) -> Result<Self, Unreadable> {
        Ok(rows.load(&Self::key())?.unwrap_or_default())
    }

    pub(crate) fn wants_flush(&self) -> bool {
        !self.discarding.is_empty() || self.exports.iter().any(|it| it.wants_flush)
    }

    /// The log index up to which merges must leave the runs alone, if there is one.
    pub(crate) fn held_through(&self, now_ms: u64) -> Option<u64> {
        let live = self.exports.iter().filter(|it| it.is_live(now_ms));
        let held = |position| if position == 0 { u64::MAX } else { position };
        live.map(|it| held(it.position)).max()
    }
}

/// The point in a cluster's history that an export shows.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct ExportCut {
    /// The id of the export. Like that of an erasure, it is 1,024 times its time in ms since 1970, plus a rest.
    #[prost(uint64, tag = "1")]
    pub id: u64,
    /// The [order](Self::order) of the export that this one continues, or 0 if it has the whole history.
    #[prost(uint64, tag = "2")]
    pub base_order: u64,
    /// The cluster's generation. Exports with the same one are of one history.
    #[prost(uint32, tag = "3")]
    pub generation: u32,
    /// How often the shards had doubled.
    #[prost(uint32, tag = "4")]
    pub doublings: u32,
    /// The log index of the cut in each data shard.
    #[prost(uint64, repeated, tag = "5")]
    pub positions: Vec<u64>,
    /// The highest message id of the cluster.
    #[prost(int64, tag = "6")]
    pub highest_id: i64,
    /// Whether retention has taken messages from any shard.
    #[prost(bool, tag = "7")]
    pub has_expired: bool,
    /// The retention low-water mark of each data shard.
    #[prost(uint64, repeated, tag = "8")]
    pub expired_through: Vec<u64>,
}

impl ExportCut {
    /// The log index of the cut in the first data shard. It orders the exports of one generation, whatever the clocks say.
    #[must_use]
    pub fn order(&self) -> u64 {
        self.positions.first().copied().unwrap_or(0)
    }
}

/// An import that is under way.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Lock {
    /// The export, with only the first of its log indexes.
    #[prost(message, required, tag = "1")]
    pub cut: ExportCut,
    /// Whether the app was not suspended before the import.
    #[prost(bool, tag = "2")]
    pub was_active: bool,
    /// Whether the export may undo an earlier erasure of this cluster.
    #[prost(bool, tag = "3")]
    pub restores_erased: bool,
}

/// The imports of one app. Every shard has a copy.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct AppImport {
    /// The generation of the cluster from which the app was last imported.
    #[prost(uint32, tag = "1")]
    pub source: u32,
    /// The id of the last export whose import has changed anything.
    #[prost(uint64, tag = "2")]
    pub begun: u64,
    /// The [order](ExportCut::order) of the newest export whose whole history is here, or 0.
    #[prost(uint64, tag = "3")]
    pub finished_order: u64,
    /// The import that is under way.
    #[prost(message, optional, tag = "4")]
    pub lock: Option<Lock>,
    /// Whether the shard's rows have changed since the app last ran.
    #[prost(bool, tag = "5")]
    pub has_changed: bool,
    /// This cluster's generation when the lock was taken.
    #[prost(uint32, tag = "6")]
    pub locked_in: u32,
    /// The order of the export `begun`.
    #[prost(uint64, tag = "7")]
    pub begun_order: u64,
    /// The log index at which this shard last hid the events of an imported group that was deleted here, or 0.
    #[prost(uint64, tag = "8")]
    pub group_deleted_at: u64,
}

impl AppImport {
    /// The id of the export whose import is under way.
    #[must_use]
    pub fn locked_for(&self) -> Option<u64> {
        self.lock.as_ref().map(|it| it.cut.id)
    }

    /// Refuses a lock that was taken in another generation of this cluster.
    pub(crate) fn check_nothing_lost(&self, generation: u32) -> Result<(), Refusal> {
        if self.locked_in != generation {
            let lost = "this cluster was restored or has lost data during the import, which must begin again";
            return Err(Refusal::new(Code::Conflict, lost));
        }
        Ok(())
    }

    pub(crate) fn key(app: u64) -> Key {
        keys::of_shard(family::APP_IMPORT, &[app])
    }
}

/// Where an imported inbox or group comes from.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct Origin {
    #[prost(string, tag = "1")]
    pub(crate) app: String,
    /// The generation of the source.
    #[prost(uint32, tag = "2")]
    pub(crate) source: u32,
    /// The log index of the first import here.
    #[prost(uint64, tag = "4")]
    pub(crate) position: u64,
    /// The number of the newest imported event.
    #[prost(uint64, tag = "5")]
    pub(crate) seq: u64,
    /// The id of the owner's latest erasure at the source, or 0.
    #[prost(uint64, tag = "6")]
    pub(crate) erasure: u64,
    /// The log index there of the last cut whose first rows have arrived.
    #[prost(uint64, tag = "7")]
    pub(crate) opened_position: u64,
    /// When those arrived, in ms since 1970.
    #[prost(uint64, tag = "8")]
    pub(crate) imported_ms: u64,
    /// The retention low-water mark there at that cut.
    #[prost(uint64, tag = "9")]
    pub(crate) expired_through: u64,
    /// A command of this cluster has written to it without an event.
    #[prost(bool, tag = "10")]
    pub(crate) has_changed: bool,
}

impl Origin {
    pub(crate) const fn key(inbox: InboxKey) -> Key {
        Key::first(inbox.0, family::ORIGIN)
    }
}

/// Appends a row to the buffer of a section: its key, its value and its body, each after its length.
pub(crate) fn pack(key: &Key, row: &Row, out: &mut Vec<u8>) {
    encode_varint(9 + key.sub().len() as u64, out);
    key.write(out);
    for part in [&row.header[..], row.body.as_deref().unwrap_or_default()] {
        encode_varint(part.len() as u64, out);
        out.extend_from_slice(part);
    }
}

/// Takes the next row from such a buffer, which then begins after the row's body.
pub(crate) fn unpack(rest: &mut Bytes) -> Option<(Key, Row)> {
    fn length(rest: &mut Bytes) -> Option<usize> {
        let length = usize::try_from(decode_varint(rest).ok()?).ok()?;
        (length <= rest.len()).then_some(length)
    }
    let key_bytes = length(rest)?;
    let key = Key::read(&rest[..key_bytes])?;
    rest.advance(key_bytes);
    let header = length(rest).map(|it| rest.split_to(it))?;
    let body = length(rest).map(|it| (it > 0).then(|| rest.split_to(it)))?;
    Some((key, Row { header, body }))
}
