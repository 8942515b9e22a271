//! Validates what the server API imports, and builds its requests.

use bytes::Bytes;
use chat_proto::{
    body,
    error::{Code, Refusal},
    frame,
    ids::{ConversationId, MSG_ID_MAX_COUNTER, MsgId, UserId},
    limits::Limits,
};
use prost::Message as _;

use crate::replication::placement::map::ShardMap;
use crate::replication::router;
use crate::rpc::request::{Request, ToShard};
use crate::rpc::session::Origin;
use crate::schema::command::import::{ImportMessage, ORDINALS};
use crate::schema::rows::imported::message_id;
use crate::session::check;

/// 1 January 1980. An earlier time is most likely a number of seconds.
const EARLIEST_MS: u64 = 315_532_800_000;

/// When a message was sent, and by whom. That decides its id.
#[derive(Clone, Copy, Debug)]
pub struct Stamp<'a> {
    /// The original time, in ms since 1970.
    pub unix_ms: u64,
    /// Tells the conversation's messages of that millisecond apart.
    pub ordinal: u16,
    /// The author's name.
    pub sender: &'a str,
}

/// A message that has passed validation.
#[derive(Clone, Debug)]
pub struct Checked {
    /// The command for the log.
    pub command: ImportMessage,
    body: Bytes,
}

/// The validation of one app's import at the time `now_ms`.
#[derive(Clone, Copy, Debug)]
pub struct Importer<'a> {
    /// The app that imports.
    pub app: &'a str,
    /// The limits of a message.
    pub limits: &'a Limits,
    /// No time may be later.
    pub now_ms: u64,
}

impl Importer<'_> {
    fn check_time(&self, unix_ms: u64) -> Result<u64, Refusal> {
        if !(EARLIEST_MS..=self.now_ms).contains(&unix_ms) {
            let wrong = format!(
                "the time {unix_ms} is before 1980 or in the future: give it in ms since 1970"
            );
            return Err(Refusal::new(Code::InvalidArgument, wrong));
        }
        Ok(unix_ms)
    }

    /// The id of a group's creation at this time.
    pub fn creation(&self, unix_ms: u64) -> Result<MsgId, Refusal> {
        Ok(MsgId::imported(self.check_time(unix_ms)?, 0))
    }

    /// The read mark that covers the imported messages up to this time.
    pub fn mark(&self, unix_ms: u64) -> Result<MsgId, Refusal> {
        Ok(MsgId::imported(
            self.check_time(unix_ms)?,
            MSG_ID_MAX_COUNTER,
        ))
    }

    /// The id of a message in the conversation that the user `reader` has with `other`.
    pub fn id(
        &self,
        stamp: Stamp<'_>,
        reader: UserId,
        other: ConversationId,
    ) -> Result<MsgId, Refusal> {
        check::name("from", stamp.sender)?;
        if stamp.ordinal >= ORDINALS {
            return Err(Refusal::new(
                Code::LimitExceeded,
                format!("`ordinal` must be below {ORDINALS}"),
            ));
        }
        let sender = UserId::of(self.app, stamp.sender);
        let to = if other.user() == Some(sender) {
            reader.into()
        } else {
            other
        };
        Ok(message_id(
            self.check_time(stamp.unix_ms)?,
            stamp.ordinal,
            sender,
            to,
        ))
    }

    /// Validates the content of a message, and its length.
    pub fn check_content(&self, content: Option<&frame::Content>) -> Result<(), Refusal> {
        check::content(content)?;
        let most = self.limits.content_bytes;
        if content.map_or(0, frame::Content::encoded_len) > most as usize {
            let long = format!("the content is longer than {most} bytes");
            return Err(Refusal::new(Code::ContentTooLarge, long));
        }
        Ok(())
    }

    /// Validates a message to a group, or to the user `to_name`. `key` tells it from another with the same stamp.
    pub fn message(
        &self,
        stamp: Stamp<'_>,
        to: ConversationId,
        to_name: &str,
        key: &str,
        mut message: frame::Message,
    ) -> Result<Checked, Refusal> {
        let msg_id = self.id(stamp, UserId::of(self.app, stamp.sender), to)?;
        self.check_content(message.content.as_ref())?;
        check::count("mentions", message.mentions.len(), self.limits.mentions)?;
        // It has the form of a UUID of version 7, as clients expect.
        let mut id = [0; 16];
        blake3::Hasher::new()
            .update(key.as_bytes())
            .finalize_xof()
            .fill(&mut id);
        id[..6].copy_from_slice(&stamp.unix_ms.to_be_bytes()[2..]);
        (id[6], id[8]) = (id[6] & 0x0f | 0x70, id[8] & 0x3f | 0x80);
        message.client_msg_id = Bytes::copy_from_slice(&id);
        Ok(Checked {
            command: ImportMessage {
                app: self.app.to_owned(),
                sender_name: stamp.sender.to_owned(),
                to: to.0,
                to_name: to_name.to_owned(),
                msg_id: msg_id.0,
                previous_id: 0,
            },
            body: body::seal_short(body::SCHEME_MESSAGE, &message.encode_to_vec()),
        })
    }
}

impl Checked {
    /// The request for the message. In a group it is stored only after the one with `previous_id`.
    #[must_use]
    pub fn request(&self, previous_id: i64, map: &ShardMap, origin: Origin) -> ToShard {
        let message = Box::new(ImportMessage {
            previous_id,
            ..self.command.clone()
        });
        ToShard {
            shard: router::of_conversation(map, ConversationId(message.to)),
            epoch: map.epoch,
            request: Request::Import {
                origin,
                message,
                body: self.body.clone(),
            },
        }
    }
}

/// Makes the server API's change of a group or of a message part of an import. A change gets an id from `id` on.
#[must_use]
pub fn backdated(mut to: ToShard, id: MsgId) -> ToShard {
    match &mut to.request {
        Request::GroupOp { op, .. } => op.imported_id = id.0,
        Request::Operation { op, .. } => op.is_imported = true,
        _ => {}
    }
    to
}
