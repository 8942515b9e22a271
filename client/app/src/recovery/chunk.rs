//! The plaintext of one file of the archive.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use chat_client::client::internal::{detailed, join_event};
use chat_e2ee::Entry;
use prost::Message;
use serde::{Deserialize, Serialize};

use crate::store::records::{Reactor, Stored};

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Record {
    event: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    attachment: Option<String>,
    reactions: Vec<(String, String)>,
    operations: Vec<String>,
}

pub(super) fn encode(messages: Vec<Stored>) -> Vec<u8> {
    let records = messages.into_iter().map(|it| Record {
        event: STANDARD.encode(join_event(it.entry.event, &it.extras).encode_to_vec()),
        attachment: it
            .entry
            .attachment
            .map(|it| STANDARD.encode(it.encode_to_vec())),
        reactions: it
            .reactors
            .into_iter()
            .map(|it| (it.emoji, it.user.to_string()))
            .collect(),
        operations: it.operations.iter().map(ToString::to_string).collect(),
    });
    serde_json::to_vec(&Vec::from_iter(records)).expect("a record has a JSON form")
}

fn message<T: Message + Default>(text: &str) -> Option<T> {
    T::decode(&STANDARD.decode(text).ok()?[..]).ok()
}

pub(super) fn decode(json: &[u8]) -> Option<Vec<Stored>> {
    let stored = |it: Record| {
        let whole = detailed(message(&it.event)?);
        Some(Stored {
            extras: whole.extras,
            entry: Entry {
                event: whole.event,
                attachment: it.attachment.and_then(|it| message(&it)),
                ..Entry::default()
            },
            reactors: it
                .reactions
                .into_iter()
                .map(|(emoji, user)| {
                    Some(Reactor {
                        emoji,
                        user: user.parse().ok()?,
                    })
                })
                .collect::<Option<_>>()?,
            operations: it
                .operations
                .iter()
                .map(|it| it.parse().ok())
                .collect::<Option<_>>()?,
            ..Stored::default()
        })
    };
    serde_json::from_slice::<Vec<Record>>(json)
        .ok()?
        .into_iter()
        .map(stored)
        .collect()
}
