//! Collects the writes and effects of a command.

use bytes::{Bytes, BytesMut};
use chat_proto::{
    error::Refusal,
    event::Header,
    ids::{ClientId, MsgId},
};
use prost::Message;
use smallvec::SmallVec;

use super::effects::{Answer, Effects, Notice};
use super::fact::Fact;
use crate::access::permit::Permit;
use crate::replication::store::{BodyRef, Key, Unreadable, Value, Write};
use crate::rpc::service::Reply;
use crate::schema::rows::keys;

/// The size of the buffer that encoded values share.
const BUFFER_BYTES: usize = 1024;
/// The free space that is ensured before a value is encoded. Most are shorter, and a longer one grows the buffer.
const VALUE_BYTES: usize = 128;

/// The writes and effects of one command. The value is reused, so most commands allocate nothing for it.
#[derive(Debug, Default)]
pub(crate) struct Changes {
    /// Rows to write, in order; a later one of the same key wins.
    pub(crate) writes: Vec<Write>,
    pub(crate) effects: Effects,
    pub(crate) facts: SmallVec<Fact, 4>,
    /// The places in `effects.events` of the events for users with a push subscription.
    pub(crate) pushed: Vec<usize>,
    buffer: BytesMut,
}

impl Changes {
    /// Resets the value for the next command.
    pub(crate) fn clear(&mut self) {
        self.writes.clear();
        self.effects.clear();
        self.facts.clear();
        self.pushed.clear();
    }

    /// Encodes a value without writing it.
    pub(crate) fn encode(&mut self, value: &impl Message) -> Bytes {
        self.value(|out| value.encode(out).expect("a BytesMut grows"))
    }

    /// Encodes the header of an event without writing it.
    pub(crate) fn encode_header(&mut self, header: &Header) -> Bytes {
        self.value(|out| header.encode_to(out))
    }

    fn value(&mut self, write: impl FnOnce(&mut BytesMut)) -> Bytes {
        if self.buffer.capacity() < VALUE_BYTES {
            self.buffer.reserve(BUFFER_BYTES);
        }
        write(&mut self.buffer);
        self.buffer.split().freeze()
    }

    /// Writes a small value.
    pub(crate) fn put(&mut self, key: Key, value: &impl Message) {
        let header = self.encode(value);
        self.put_bytes(key, header, None);
    }

    /// Writes a number.
    pub(crate) fn put_number(&mut self, key: Key, number: u64) {
        let header = self.value(|out| out.extend_from_slice(&number.to_be_bytes()));
        self.put_bytes(key, header, None);
    }

    /// Writes a value as it is, perhaps with a body.
    pub(crate) fn put_bytes(&mut self, key: Key, header: Bytes, body: Option<BodyRef>) {
        self.writes.push(Write {
            key,
            value: Some(Value { header, body }),
        });
    }

    /// The value that the command has written to a row, which its view does not show.
    pub(crate) fn written<M: Message + Default>(&self, key: &Key) -> Result<Option<M>, Unreadable> {
        let write = self.writes.iter().rfind(|it| it.key == *key);
        let value = write.and_then(|it| it.value.as_ref());
        let decoded = value.map(|value| M::decode(&value.header[..]));
        decoded
            .transpose()
            .map_err(|error| keys::no_value(key, &error))
    }

    /// Deletes a row.
    pub(crate) fn delete(&mut self, key: Key) {
        self.writes.push(Write { key, value: None });
    }

    /// Writes the shard's last message id.
    pub(crate) fn put_last(&mut self, msg_id: MsgId) {
        let (msg_id, unused) = (msg_id.0, Vec::new());
        self.put(keys::last(), &keys::Last { msg_id, unused });
    }

    /// Records a fact, to which other features react once the command is applied.
    pub(crate) fn record(&mut self, fact: Fact) {
        self.facts.push(fact);
    }

    pub(crate) fn notice(&mut self, notice: Notice) {
        self.effects.notices.push(notice);
    }

    /// Answers a client whose command was authorized.
    pub(crate) fn answer(&mut self, _: Permit, answer: Answer) {
        self.effects.answer = Some(answer);
    }

    /// Repeats the answer that was recorded for a client id.
    pub(crate) fn repeat_answer(&mut self, id: ClientId, answer: Answer) {
        self.effects.answer = Some(answer);
        self.notice(Notice::Duplicate { id: Some(id) });
    }

    /// Answers a call of the daemon, which has checked its caller.
    pub(crate) fn reply(&mut self, reply: Reply) {
        self.effects.answer = Some(Answer::Service(reply));
    }

    /// Discards the command's writes and effects, and answers with the refusal.
    pub(crate) fn refuse(&mut self, refusal: Refusal) {
        self.clear();
        self.effects.answer = Some(Answer::Refused(refusal));
    }
}
