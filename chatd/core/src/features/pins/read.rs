//! Answers PINS.

use chat_proto::{frame, ids::MsgId};

use super::rows::{self, Pins};
use crate::replication::store::{ReadRows, Unreadable};
use crate::rpc::page::Space;
use crate::schema::rows::log::Target;
use crate::shard::conversation::transcript::Transcript;

/// The id of each pinned message of the conversation that a message is in, with the user who has pinned it.
pub(crate) fn pinned(store: &impl ReadRows, of: &Target) -> Result<Vec<(i64, u64)>, Unreadable> {
    let Pins { pins } = rows::load_pins(store, of)?;
    Ok(pins.iter().map(|it| (it.msg_id, it.pinned_by)).collect())
}

/// The pinned messages below an id that the reader can see.
pub(crate) fn page(
    of: &Transcript<'_, impl ReadRows>,
    before: MsgId,
    mut space: Space,
) -> Result<frame::PinsPage, Unreadable> {
    let mut page = frame::PinsPage {
        conversation: of.conversation.0,
        ..Default::default()
    };
    let Pins { pins } = rows::load_pins(of.rows, &of.target(before))?;
    for pin in pins
        .iter()
        .filter(|it| before.0 == 0 || it.msg_id < before.0)
    {
        let event = match of.at(pin.seq)? {
            Some(event) if !event.deleted => event,
            None if of.defers_to_inbox(MsgId(pin.msg_id))? => frame::Event::default(),
            _ => continue,
        };
        if !space.take(&event) {
            page.more = true;
            break;
        }
        page.next = pin.msg_id;
        page.pins.push(frame::PinnedMessage {
            msg_id: pin.msg_id,
            pinned_by: pin.pinned_by,
            pinned_ms: pin.pinned_ms,
            event: event.what.is_some().then_some(event),
        });
    }
    Ok(page)
}
