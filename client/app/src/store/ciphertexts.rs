//! The queue of the events of encrypted groups that wait for their decryption.

use super::{
    Db,
    records::{Row, Stored},
    with_checksum,
};
use crate::error::Result;

impl Db<'_> {
    pub(super) fn queue_ciphertext(&self, row: &Row, event: &Stored) -> Result<()> {
        self.execute(
            "INSERT INTO ciphertexts (conversation, body) VALUES (?, ?)",
            (row.key(), with_checksum(event)),
        )
    }

    pub(crate) fn undecrypted_conversations(&self) -> Result<Vec<u64>> {
        self.ids("SELECT DISTINCT conversation FROM ciphertexts")
    }

    pub(crate) fn is_decrypting(&self, row: &Row) -> Result<bool> {
        Ok(self
            .number(
                "SELECT number FROM ciphertexts WHERE conversation = ? LIMIT 1",
                [row.key()],
            )?
            .is_some())
    }

    pub(crate) fn ciphertexts(&self, conversation: u64, limit: u32) -> Result<Vec<(i64, Stored)>> {
        let sql =
            "SELECT number, body FROM ciphertexts WHERE conversation = ? ORDER BY number LIMIT ?";
        self.numbered(sql, (conversation.cast_signed(), limit))
    }
}
