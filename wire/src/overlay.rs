//! How an operation changes a client's copy of a message. A copy that has had all operations applied
//! equals the message as HISTORY shows it.

use crate::frame::{self, Event, event::What, operation::Kind};

/// What remains of a message after its deletion.
#[must_use]
pub fn placeholder(message: &frame::Message) -> frame::Message {
    chat_proto::overlay::placeholder(&message.clone().into()).into()
}

/// The same for the schema of release 0.1.4.
#[doc(hidden)]
pub mod latest {
    pub use super::apply;
    use crate::frame::latest::Message;

    /// What remains of a message after its deletion. A reply stays in its thread.
    #[must_use]
    pub fn placeholder(message: &Message) -> Message {
        chat_proto::overlay::placeholder(&message.clone().into()).into()
    }
}

/// Applies the operation in `event` to the copy of its target that the user `reader` holds. Returns
/// false, and changes nothing, if the event is no operation on that message or the copy already
/// includes it.
pub fn apply(target: &mut Event, event: &Event, reader: u64) -> bool {
    let (Some(What::Operation(operation)), Some(What::Message(message))) =
        (&event.what, &mut target.what)
    else {
        return false;
    };
    // A channel's events are in no inbox.
    let seq = if event.inbox_seq == 0 {
        event.group_seq
    } else {
        event.inbox_seq
    };
    let is_target = (event.conversation, operation.target) == (target.conversation, target.msg_id);
    if !is_target || seq <= target.as_of_seq {
        return false;
    }
    match &operation.kind {
        Some(Kind::Edited(edited)) if edited.content.is_some() => {
            message.content.clone_from(&edited.content);
            message.mentions.clone_from(&edited.mentions);
            target.edited_ms = event.ts_ms;
        }
        Some(Kind::Deleted(deleted)) => {
            *message = placeholder(message);
            (target.edited_ms, target.reactions) = (0, Vec::new());
            target.deleted |= deleted.for_everyone;
            target.hidden |= !deleted.for_everyone;
        }
        Some(Kind::Reacted(reacted)) => {
            react(&mut target.reactions, reacted, event.sender == reader)
        }
        Some(Kind::Edited(_)) | None => return false,
    }
    target.as_of_seq = seq;
    true
}

fn react(reactions: &mut Vec<frame::Reaction>, reacted: &frame::Reacted, is_own: bool) {
    let is_withdrawn = |it: &frame::Reaction| {
        reacted.removed && chat_proto::overlay::withdrawn_reaction(&it.emoji) == reacted.emoji
    };
    let at = reactions.iter().position(|it| it.emoji == reacted.emoji);
    let at = at.or_else(|| reactions.iter().position(is_withdrawn));
    let at = at.unwrap_or_else(|| {
        let emoji = reacted.emoji.clone();
        reactions.push(frame::Reaction {
            emoji,
            ..frame::Reaction::default()
        });
        reactions.len() - 1
    });
    let reaction = &mut reactions[at];
    reaction.count = reaction
        .count
        .saturating_add_signed(if reacted.removed { -1 } else { 1 });
    if is_own {
        reaction.mine = !reacted.removed;
    }
    reactions.retain(|reaction| reaction.count > 0);
}
