//! Serves PINS in a session.

use chat_proto::{frame, ids::MsgId};

use crate::base::level::Feature;
use crate::rpc::request::ConversationRead;
use crate::session::check;
use crate::session::exchange::{Exchange, Served};

/// Serves PINS.
pub(crate) fn list(ex: &mut Exchange<'_>, get: frame::PinsGet) -> Served {
    ex.begin(Feature::Pins)?;
    let before = MsgId(check::msg_id("before", get.before)?);
    ex.ask_conversation(get.conversation, ConversationRead::Pins { before })
}
