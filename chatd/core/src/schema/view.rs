//! A command's read-only view of its log entry and of its shard's settings, limits and rows.

use std::{fmt, sync::Arc};

use bytes::Bytes;
use chat_proto::{
    error::{Code, Refusal},
    ids::{ClientId, GroupId, InboxKey, MsgId, ShardId, UserId},
    limits::Limits,
};
use prost::Message;

use super::rows::keys::{self, Values};
use super::settings::Settings;
use crate::base::rules::Rules;
use crate::replication::placement::map::ShardMap;
use crate::replication::store::{BodyRef, Key, Range, Row, Unreadable};

/// The byte limit of one destination's outbox if the settings have none.
const OUTBOX_BYTES: u64 = 64 << 20;

/// The reason why a command ends without effect, or a read without a result.
#[derive(Debug)]
pub(crate) enum Stop {
    Refused(Refusal),
    Unreadable(Unreadable),
}

pub(crate) type Stepped<T> = Result<T, Stop>;

impl From<Unreadable> for Stop {
    fn from(unreadable: Unreadable) -> Self {
        Self::Unreadable(unreadable)
    }
}

impl From<Refusal> for Stop {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}

/// Separates a refusal, which is an answer, from a storage error.
pub(crate) fn answer_of<T>(stepped: Stepped<T>) -> Result<Result<T, Refusal>, Unreadable> {
    match stepped {
        Ok(value) => Ok(Ok(value)),
        Err(Stop::Refused(refusal)) => Ok(Err(refusal)),
        Err(Stop::Unreadable(unreadable)) => Err(unreadable),
    }
}

/// Ends the command with an answer and no write.
pub(crate) fn refuse<T>(code: Code, message: impl Into<String>) -> Stepped<T> {
    Err(Stop::Refused(Refusal::new(code, message)))
}

/// The rows that a command reads: the store, overlaid with the writes of earlier commands. A row that may
/// exist but cannot be verified is [`Unreadable`].
pub(crate) trait Rows {
    /// Calls `look` with the value of a row, without copying it, if the row exists.
    fn value(&self, key: &Key, look: &mut dyn FnMut(&[u8])) -> Result<(), Unreadable>;

    /// Reads rows in order.
    fn range(&self, range: &Range) -> Result<Vec<(Key, Row)>, Unreadable>;

    /// The result of `read`, which lists a group's roster, or that of an earlier call if no roster has changed since.
    fn roster(&self, group: GroupId, read: &dyn Fn() -> Stepped<Members>) -> Stepped<Members>;
}

/// The members of a group who are in one shard.
pub(crate) type Members = Arc<[UserId]>;

impl fmt::Debug for dyn Rows + '_ {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Rows")
    }
}

/// The value of a row, decoded.
pub(crate) fn read<M: Message + Default>(
    rows: &dyn Rows,
    key: &Key,
) -> Result<Option<M>, Unreadable> {
    let mut found = None;
    rows.value(key, &mut |value| found = Some(M::decode(value)))?;
    found
        .transpose()
        .map_err(|error| keys::no_value(key, &error))
}

/// A command's view of its shard. It does not include the command's own writes.
#[derive(Debug)]
pub(crate) struct View<'a> {
    pub(crate) context: &'a Context<'a>,
    rows: &'a dyn Rows,
    settings: Option<&'a Settings>,
}

impl<'a> View<'a> {
    /// Creates a view. `settings` is the decoded settings row.
    pub(crate) fn new(
        context: &'a Context<'a>,
        rows: &'a dyn Rows,
        settings: Option<&'a Settings>,
    ) -> Self {
        Self {
            context,
            rows,
            settings,
        }
    }

    /// The settings as of this log entry.
    pub(crate) fn settings(&self) -> Option<&Settings> {
        self.settings
    }

    /// Refuses a command if the shard has no settings yet, if another map has routed it, or if the shard is sealed.
    pub(crate) fn ready(&self) -> Stepped<()> {
        match &self.settings {
            None => refuse(
                Code::Unavailable,
                "this shard has not received the cluster's settings yet: try again",
            ),
            Some(settings) if settings.epoch != self.context.epoch => refuse(
                Code::WrongShard,
                "the shard map changed while the request was in flight: try again",
            ),
            Some(settings) if settings.is_sealed() => {
                refuse(Code::Unavailable, "the shard is about to split: try again")
            }
            Some(_) => Ok(()),
        }
    }

    pub(crate) fn range(&self, range: &Range) -> Stepped<Vec<(Key, Row)>> {
        Ok(self.rows.range(range)?)
    }

    /// See [`Rows::roster`].
    pub(crate) fn roster(
        &self,
        group: GroupId,
        read: impl Fn() -> Stepped<Members>,
    ) -> Stepped<Members> {
        self.rows.roster(group, &read)
    }

    pub(crate) fn shard_of(&self, key: InboxKey) -> ShardId {
        self.map().shard_of(key)
    }

    /// The shard map as of this log entry.
    pub(crate) fn map(&self) -> ShardMap {
        self.settings
            .map_or_else(|| ShardMap::even(1), Settings::map)
    }

    /// Every shard that has inboxes.
    pub(crate) fn all_shards(&self) -> impl Iterator<Item = ShardId> + use<> {
        let shards = self.settings.map_or(0, |settings| settings.shards);
        (1..=u16::try_from(shards).unwrap_or(u16::MAX)).map(ShardId)
    }

    /// Refuses a key that belongs to another shard.
    pub(crate) fn owns(&self, key: InboxKey) -> Stepped<()> {
        if self.shard_of(key) == self.context.shard {
            Ok(())
        } else {
            refuse(
                Code::WrongShard,
                "this inbox or group lives in another shard: try again",
            )
        }
    }

    /// The most members of a group.
    pub(crate) fn group_members(&self) -> u32 {
        self.limit(Limits::default().group_members, |settings| {
            settings.group_members
        })
    }

    /// Whether naming a user creates no inbox. It is false until the shard has settings.
    pub(crate) fn known_users_only(&self) -> bool {
        let settings = self.settings;
        settings.is_some_and(|settings| settings.known_users_only)
    }

    /// The most devices of a user.
    pub(crate) fn devices(&self) -> u32 {
        self.limit(Limits::default().devices, |settings| settings.devices)
    }

    /// The most bytes of a body: the limits of the content and the mentions, and an allowance for the other fields.
    pub(crate) fn body_bytes(&self) -> usize {
        let content = self.limit(Limits::default().content_bytes, |settings| {
            settings.content_bytes
        });
        let mentions = self.limit(Limits::default().mentions, |settings| settings.mentions);
        content as usize + mentions as usize * 8 + 512
    }

    /// The most bytes of one destination's outbox.
    pub(crate) fn outbox_bytes(&self) -> u64 {
        self.settings
            .map(|settings| settings.outbox_bytes)
            .filter(|bytes| *bytes != 0)
            .unwrap_or(OUTBOX_BYTES)
    }

    fn limit(&self, default: u32, of: impl Fn(&Settings) -> u32) -> u32 {
        self.settings()
            .map(of)
            .filter(|limit| *limit != 0)
            .unwrap_or(default)
    }

    /// The location of this command's body in the log.
    pub(crate) fn body(&self, group: u64, msg_id: MsgId) -> BodyRef {
        BodyRef {
            position: self.context.position,
            offset: self.context.body_offset,
            len: u32::try_from(self.context.body.len()).expect("a batch is far below 4 GiB"),
            group,
            order: msg_id.0.cast_unsigned(),
        }
    }
}

/// Parses a client id, a UUIDv7 of 16 bytes, which the session has already checked.
pub(crate) fn client_id(bytes: &[u8]) -> Stepped<ClientId> {
    match ClientId::from_slice(bytes) {
        Some(id) => Ok(id),
        None => refuse(
            Code::InvalidArgument,
            "the id is not a UUID of version 7: generate one for every message",
        ),
    }
}

/// Validates a user id, which is not 0 and has its highest bit clear.
pub(crate) fn user(id: u64) -> Stepped<UserId> {
    if id == 0 || id >> 63 != 0 {
        return refuse(Code::InvalidArgument, "that is not the id of a user");
    }
    Ok(UserId(id))
}

impl Values for View<'_> {
    fn load<M: Message + Default>(&self, key: &Key) -> Result<Option<M>, Unreadable> {
        read(self.rows, key)
    }

    fn has(&self, key: &Key) -> Result<bool, Unreadable> {
        let mut exists = false;
        self.rows.value(key, &mut |_| exists = true)?;
        Ok(exists)
    }

    fn header(&self, key: &Key) -> Result<Option<Bytes>, Unreadable> {
        let mut header = None;
        self.rows.value(key, &mut |bytes| {
            header = Some(Bytes::copy_from_slice(bytes))
        })?;
        Ok(header)
    }
}

/// The data that a command takes from its own log entry.
#[derive(Clone, Debug)]
pub(crate) struct Context<'a> {
    /// This shard.
    pub shard: ShardId,
    /// The entry's log index.
    pub position: u64,
    /// The rules of the entry's format.
    pub rules: Rules,
    /// The proposer's clock, ms since 1970.
    pub ts_ms: u64,
    /// The epoch of the shard map by which the proposer routed the command.
    pub epoch: u32,
    /// Offset of the command's body in the entry's payload.
    pub body_offset: u32,
    /// The command's body.
    pub body: &'a Bytes,
}
