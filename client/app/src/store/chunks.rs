//! Divides the decrypted messages into the chunks of the recovery archive. A message stays in its chunk, so a change
//! costs the upload of one.

use prost::Message as _;

use super::{
    Db,
    records::{Row, Stored},
};
use crate::error::Result;

const CHUNK_BYTES: i64 = 128 * 1024;
/// What a record needs beside its message, which also bounds the records of a chunk.
const RECORD_BYTES: usize = 128;

impl Db<'_> {
    /// The chunk for a message that is being stored, or 0 if the archive does not need it.
    pub(super) fn chunk_for(&self, row: &Row, new: &Stored) -> Result<i64> {
        if !row.is_encrypted {
            return Ok(0);
        }
        let known = self
            .number(
                "SELECT chunk FROM messages WHERE conversation = ? AND id = ?",
                [row.key(), new.id()],
            )?
            .unwrap_or(0);
        if known != 0 || new.message().is_none() {
            return Ok(known);
        }
        let last = self.last_chunk()?;
        let has_room = self
            .number("SELECT bytes FROM chunks WHERE number = ?", [last])?
            .is_some_and(|it| it < CHUNK_BYTES);
        let (number, bytes) = (
            last + i64::from(!has_room),
            i64::try_from(new.encoded_len() + RECORD_BYTES).unwrap_or(CHUNK_BYTES),
        );
        self.execute(
            "INSERT INTO chunks VALUES (?1, ?2, 0) ON CONFLICT DO UPDATE SET bytes = bytes + ?2",
            [number, bytes],
        )?;
        Ok(number)
    }

    pub(crate) fn last_chunk(&self) -> Result<i64> {
        Ok(self
            .number("SELECT max(number) FROM chunks", ())?
            .unwrap_or(0))
    }

    pub(crate) fn has_changed_chunks(&self) -> Result<bool> {
        Ok(self
            .number("SELECT number FROM chunks WHERE changes > 0 LIMIT 1", ())?
            .is_some())
    }

    pub(crate) fn chunk_changes(&self, number: i64) -> Result<i64> {
        Ok(self
            .number("SELECT changes FROM chunks WHERE number = ?", [number])?
            .unwrap_or(0))
    }

    pub(crate) fn chunk_messages(&self, number: i64) -> Result<Vec<Stored>> {
        self.bodies("SELECT body FROM messages INDEXED BY archived WHERE chunk = ? AND chunk != 0 AND NOT is_deleted", [number])
    }

    /// The changes since `changes` was read still count.
    pub(crate) fn chunk_uploaded(&self, number: i64, changes: i64) -> Result<()> {
        self.execute(
            "UPDATE chunks SET changes = changes - ?2 WHERE number = ?1 AND ?2 > 0",
            [number, changes],
        )
    }
}
