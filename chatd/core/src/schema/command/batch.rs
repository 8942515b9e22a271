//! The payload of a log entry: a batch of commands.
//!
//! ```text
//! 0        1        9       13      17
//! | format | ts_ms  | epoch | count | command … |
//! command: | kind u8 | flags u8 | meta length u32 | body length u32 | meta | body |
//! ```
//! Big-endian. `format` also says by which [`Rules`] the commands are applied. `ts_ms` is the proposer's clock, `epoch` the shard map it routed by.
//! `meta` is a protobuf message of the kind, so that fields can be added; `body` is
//! what `chat_proto::body` describes and stays where it is: rows point at it.
//!
//! A binary that meets a kind it does not know stops with the version it needs,
//! unless the command is marked [`FLAG_SKIPPABLE`].

use bytes::{BufMut, Bytes, BytesMut};

use super::Command;
use crate::base::rules::Rules;

/// The newest format. All formats have the same layout.
pub const FORMAT: u8 = Rules::NEWEST.format();
/// Marks a command that a binary may skip if it does not know the kind.
pub const FLAG_SKIPPABLE: u8 = 1;
/// The length of the header that precedes the first command.
pub const BATCH_HEADER_BYTES: usize = 17;
/// The length of the header that precedes a command's `meta`.
pub const COMMAND_HEADER_BYTES: usize = 10;
/// The most commands in one entry. Further ones go into the next.
pub const MAX_COMMANDS: usize = 1024;
/// Once an entry has reached this size, it takes no further command.
pub const MAX_ENTRY_BYTES: usize = 1024 * 1024;

/// One command of a batch, with its body and the body's offset in the payload.
#[derive(Clone, Debug, PartialEq)]
pub struct Item {
    /// The decoded command.
    pub command: Command,
    /// Offset of the body in the payload.
    pub body_offset: u32,
    /// The body; empty if there is none.
    pub body: Bytes,
}

/// The decoded payload of a log entry.
#[derive(Clone, Debug, PartialEq)]
pub struct Batch {
    /// The rules by which the commands are applied.
    pub rules: Rules,
    /// The proposer's clock, ms since 1970.
    pub ts_ms: u64,
    /// The epoch of the shard map by which the proposer routed the commands.
    pub epoch: u32,
    /// The commands; `None` stands for one that was skipped.
    pub items: Vec<Option<Item>>,
}

/// The reason why a payload cannot be applied. The node exits.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BatchError {
    /// The batch has a format that only a newer version writes.
    #[error(
        "the log has entries of format {0}; this chatd knows formats up to {FORMAT}: start the newer version that wrote them"
    )]
    Format(u8),
    /// A command has a kind that only a newer version writes.
    #[error(
        "the log has a command of kind {0} that this chatd does not know: start the newer version that wrote it"
    )]
    Kind(u8),
    /// The payload is corrupt, although its checksums matched.
    #[error("a log entry cannot be decoded: {0}")]
    Damaged(&'static str),
}

/// Collects commands into the payload of one entry.
#[derive(Debug)]
pub struct BatchBuilder {
    out: BytesMut,
    count: u32,
}

impl BatchBuilder {
    /// An empty batch in the newest format.
    #[must_use]
    pub fn new(ts_ms: u64, epoch: u32) -> Self {
        Self::with_rules(Rules::NEWEST, ts_ms, epoch)
    }

    /// An empty batch in the format of these rules.
    #[must_use]
    pub fn with_rules(rules: Rules, ts_ms: u64, epoch: u32) -> Self {
        let mut out = BytesMut::with_capacity(1024);
        out.put_u8(rules.format());
        out.put_u64(ts_ms);
        out.put_u32(epoch);
        out.put_u32(0);
        Self { out, count: 0 }
    }

    /// Adds a command. `body` is what `chat_proto::body::seal` made, or empty.
    ///
    /// # Panics
    /// If meta or body exceed 4 GiB: frames bound them.
    pub fn push(&mut self, command: &Command, body: &[u8]) {
        self.out.put_u8(command.kind());
        self.out.put_u8(0);
        self.out
            .put_u32(u32::try_from(command.meta_len()).expect("bounded by a frame"));
        self.out
            .put_u32(u32::try_from(body.len()).expect("bounded by a frame"));
        command.encode_meta(&mut self.out);
        self.out.put_slice(body);
        self.count += 1;
    }

    /// Whether another command should go into the next entry.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.count as usize >= MAX_COMMANDS || self.out.len() >= MAX_ENTRY_BYTES
    }

    /// Whether nothing was added.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// The length of the payload with another command.
    #[must_use]
    pub(crate) fn bytes_with(&self, command: &Command, body: &[u8]) -> usize {
        self.out.len() + COMMAND_HEADER_BYTES + command.meta_len() + body.len()
    }

    /// The number of commands that were added.
    #[must_use]
    pub const fn count(&self) -> u32 {
        self.count
    }

    /// Returns the payload in a buffer of exactly its length. It stays in memory until the shard's next
    /// flush, and most entries are far smaller than the builder's buffer.
    #[must_use]
    pub fn finish(mut self) -> Bytes {
        self.out[13..17].copy_from_slice(&self.count.to_be_bytes());
        Bytes::copy_from_slice(&self.out)
    }
}

/// Whether an entry's only command is one that changes runs, such as a Flush, a Merge or an Expire.
pub(crate) fn frees_space(payload: &[u8]) -> bool {
    let Some(&[0, 0, 0, 1, kind]) = payload.get(BATCH_HEADER_BYTES - 4..=BATCH_HEADER_BYTES) else {
        return false;
    };
    let empty = Command::decode_meta(kind, &[]).and_then(Result::ok);
    empty.is_some_and(|command| command.changes_runs())
}

/// Reads the payload of an entry. Bodies are slices of it.
///
/// # Errors
/// [`BatchError`]: the shard must stop.
pub fn decode(payload: &Bytes) -> Result<Batch, BatchError> {
    let cut = BatchError::Damaged("cut short");
    let word = |at: usize| -> Result<u32, BatchError> {
        let bytes = payload
            .get(at..at + 4)
            .ok_or(BatchError::Damaged("cut short"))?;
        Ok(u32::from_be_bytes([bytes[0], bytes[1], bytes[2], bytes[3]]))
    };
    let format = *payload.first().ok_or(cut.clone())?;
    let rules = Rules::of(format).ok_or(BatchError::Format(format))?;
    let ts_ms = u64::from(word(1)?) << 32 | u64::from(word(5)?);
    let epoch = word(9)?;
    let count = word(13)? as usize;
    if count > MAX_COMMANDS {
        return Err(BatchError::Damaged("too many commands"));
    }
    let mut items = Vec::with_capacity(count);
    let mut at = BATCH_HEADER_BYTES;
    for _ in 0..count {
        let head = payload
            .get(at..at + COMMAND_HEADER_BYTES)
            .ok_or(cut.clone())?;
        let kind = head[0];
        let flags = head[1];
        let meta_len = word(at + 2)? as usize;
        let body_len = word(at + 6)? as usize;
        let meta_at = at + COMMAND_HEADER_BYTES;
        let body_at = meta_at + meta_len;
        let end = body_at + body_len;
        let meta = payload.get(meta_at..body_at).ok_or(cut.clone())?;
        if payload.len() < end {
            return Err(cut);
        }
        items.push(match Command::decode_meta(kind, meta) {
            Some(Ok(command)) => Some(Item {
                command,
                body_offset: u32::try_from(body_at).map_err(|_| cut.clone())?,
                body: payload.slice(body_at..end),
            }),
            Some(Err(_)) => return Err(BatchError::Damaged("meta")),
            None if flags & FLAG_SKIPPABLE != 0 => None,
            None => return Err(BatchError::Kind(kind)),
        });
        at = end;
    }
    if at == payload.len() {
        Ok(Batch {
            rules,
            ts_ms,
            epoch,
            items,
        })
    } else {
        Err(BatchError::Damaged("too long"))
    }
}
