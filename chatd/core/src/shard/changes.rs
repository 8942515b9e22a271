//! Collects what a command does.

use bytes::{Bytes, BytesMut};
use chat_wire::ids::MsgId;
use prost::Message;

use super::{
    effects::{Answer, Effects, Notice},
    keys,
};
use crate::store::{BodyRef, Key, Value, Write};

/// See the module. Small values share one buffer.
#[derive(Debug, Default)]
pub(crate) struct Changes {
    pub(crate) effects: Effects,
    buffer: BytesMut,
}

impl Changes {
    /// Room for this many rows.
    pub(crate) fn for_rows(rows: usize) -> Self {
        let mut changes = Self::default();
        changes.effects.writes.reserve_exact(rows);
        changes.buffer.reserve(rows * 48);
        changes
    }

    /// Encodes a value without writing it.
    pub(crate) fn encode(&mut self, value: &impl Message) -> Bytes {
        let len = value.encoded_len();
        if self.buffer.capacity() < len {
            self.buffer.reserve(len.max(1024));
        }
        value.encode(&mut self.buffer).expect("a BytesMut grows");
        self.buffer.split().freeze()
    }

    /// Writes a small value.
    pub(crate) fn put(&mut self, key: Key, value: &impl Message) {
        let header = self.encode(value);
        self.put_bytes(key, header, None);
    }

    /// Writes a number.
    pub(crate) fn put_number(&mut self, key: Key, number: u64) {
        if self.buffer.capacity() < 8 {
            self.buffer.reserve(1024);
        }
        self.buffer.extend_from_slice(&number.to_be_bytes());
        let header = self.buffer.split().freeze();
        self.put_bytes(key, header, None);
    }

    /// Writes a value as it is, perhaps with a body.
    pub(crate) fn put_bytes(&mut self, key: Key, header: Bytes, body: Option<BodyRef>) {
        self.effects.writes.push(Write {
            key,
            value: Some(Value { header, body }),
        });
    }

    /// Deletes a row.
    pub(crate) fn delete(&mut self, key: Key) {
        self.effects.writes.push(Write { key, value: None });
    }

    /// Keeps the last message id.
    pub(crate) fn put_last(&mut self, msg_id: MsgId) {
        self.put(keys::last(), &keys::Last { msg_id: msg_id.0 });
    }

    pub(crate) fn notice(&mut self, notice: Notice) {
        self.effects.notices.push(notice);
    }

    pub(crate) fn answer(mut self, answer: Answer) -> Effects {
        self.effects.answer = Some(answer);
        self.effects
    }
}
