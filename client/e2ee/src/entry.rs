//! The decrypted log of a conversation, and the safety number of its devices.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use chat_wire::{
    frame::{self, content, event::What, operation::Kind},
    ids::UserId,
    limits::{EMOJI_BYTES, REACTIONS},
};
use sha2::{Digest as _, Sha512};

/// A device in an MLS group.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, prost::Message)]
pub struct Leaf {
    /// The device's user.
    #[prost(fixed64, tag = "1")]
    pub user: u64,
    /// The device's number.
    #[prost(fixed64, tag = "2")]
    pub device: u64,
    /// The public key with which the device signs.
    #[prost(bytes = "bytes", tag = "3")]
    pub signature_key: Bytes,
}

impl Leaf {
    pub(crate) const fn id(&self) -> frame::MlsDevice {
        frame::MlsDevice {
            user: self.user,
            device: self.device,
        }
    }
}

/// One event of an encrypted conversation, as this device understands it.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Entry {
    /// The event, with the decrypted message, edit or reaction in place of the ciphertext. A group change
    /// has lost its commit and welcome.
    #[prost(message, required, tag = "1")]
    pub event: frame::Event,
    /// The key of the message's file, for [`crate::Device::download`].
    #[prost(message, optional, tag = "2")]
    pub attachment: Option<frame::AttachmentKey>,
    /// Why the device could not read the message or follow the commit.
    #[prost(string, optional, tag = "3")]
    pub problem: Option<String>,
    /// The devices that can read from here on, according to the MLS group and not the server. Show them
    /// to the user. A device with a new key is both added and removed.
    #[prost(message, repeated, tag = "4")]
    pub added: Vec<Leaf>,
    /// The devices that can no longer read.
    #[prost(message, repeated, tag = "5")]
    pub removed: Vec<Leaf>,
}

/// The 60 digits that members compare to rule out a false device. They change exactly when the
/// conversation's devices or their keys do.
#[must_use]
pub fn safety_number(devices: &[Leaf]) -> String {
    let mut hash = Sha512::new_with_prefix(b"chatd safety number v1");
    for leaf in devices.iter().collect::<BTreeSet<_>>() {
        hash.update(leaf.user.to_be_bytes());
        hash.update(leaf.device.to_be_bytes());
        hash.update(&leaf.signature_key);
    }
    let digits = |chunk: &[u8; 5]| {
        let number = chunk
            .iter()
            .fold(0, |sum, byte| sum << 8 | u64::from(*byte));
        format!("{:05}", number % 100_000)
    };
    let hash = hash.finalize();
    let groups: Vec<_> = hash.as_chunks().0.iter().map(digits).collect();
    groups.join(" ")
}

/// The emoji and the user of each reaction to one message.
pub type Reactors = BTreeSet<(String, u64)>;

/// Applies edits and reactions to their messages, and leaves them out of the result.
pub(crate) fn fold(log: Vec<Entry>, reader: UserId) -> Vec<Entry> {
    let mut shown: BTreeMap<i64, (Entry, Reactors)> = BTreeMap::new();
    for entry in log {
        let Some(What::Operation(operation)) = &entry.event.what else {
            shown.insert(entry.event.msg_id, (entry, Reactors::new()));
            continue;
        };
        if let Some((target, reactors)) = shown.get_mut(&operation.target) {
            apply(target, reactors, entry, reader);
        }
    }
    shown.into_values().map(|(entry, _)| entry).collect()
}

/// Applies an edit or a reaction. The server cannot check them, so an edit by anyone but the author is ignored here.
/// Returns whether the content was replaced.
pub fn apply(target: &mut Entry, reactors: &mut Reactors, entry: Entry, reader: UserId) -> bool {
    let (attachment, target) = (&mut target.attachment, &mut target.event);
    let (Some(What::Operation(operation)), Some(What::Message(message)), false) =
        (entry.event.what, &mut target.what, target.deleted)
    else {
        return false;
    };
    let sender = entry.event.sender;
    match operation.kind {
        Some(Kind::Edited(edited)) if sender == target.sender => {
            // An edit of the caption need not repeat the file's key.
            let is_same_file =
                file_url(message.content.as_ref()) == file_url(edited.content.as_ref());
            *attachment = entry
                .attachment
                .or(attachment.take().filter(|_| is_same_file));
            (message.content, message.mentions) = (edited.content, edited.mentions);
            target.edited_ms = entry.event.ts_ms;
            return true;
        }
        Some(Kind::Reacted(reacted)) => {
            let key = (reacted.emoji.clone(), sender);
            let is_change = match reacted.removed {
                true => reactors.remove(&key),
                false => fits(target, &reacted) && reactors.insert(key),
            };
            if is_change {
                count(&mut target.reactions, reacted, sender == reader.0);
            }
        }
        _ => {}
    }
    false
}

fn file_url(content: Option<&frame::Content>) -> Option<&str> {
    match content?.kind.as_ref()? {
        content::Kind::Media(media) => Some(&media.url),
        _ => None,
    }
}

/// Whether a reaction is within the limits that the server applies to plain messages.
fn fits(target: &frame::Event, reacted: &frame::Reacted) -> bool {
    let is_known = target.reactions.iter().any(|it| it.emoji == reacted.emoji);
    (1..=EMOJI_BYTES).contains(&reacted.emoji.len())
        && (is_known || target.reactions.len() < REACTIONS)
}

fn count(all: &mut Vec<frame::Reaction>, reacted: frame::Reacted, is_mine: bool) {
    match all.iter_mut().find(|it| it.emoji == reacted.emoji) {
        Some(known) if reacted.removed => {
            known.count -= 1;
            known.mine &= !is_mine;
        }
        Some(known) => {
            known.count += 1;
            known.mine |= is_mine;
        }
        None => all.push(frame::Reaction {
            emoji: reacted.emoji,
            count: 1,
            mine: is_mine,
        }),
    }
    all.retain(|it| it.count > 0);
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The TypeScript SDK runs the same cases. Each has a log, and the message that user 2 then sees.
    #[test]
    fn edits_and_reactions_apply_as_the_shared_cases_say() {
        let cases: Vec<(String, Vec<frame::Event>, frame::Event)> =
            serde_json::from_str(include_str!("../tests/overlays.json")).unwrap();
        let entry = |event| Entry {
            event,
            ..Entry::default()
        };
        for (name, log, expected) in cases {
            let log = log.into_iter().map(entry).collect();
            assert_eq!(fold(log, UserId(2)), [entry(expected)], "{name}");
        }
    }
}
