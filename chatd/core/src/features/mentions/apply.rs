//! Records the mentions in a message or an edit.

use chat_proto::ids::UserId;

use super::rows::{self, Mention};
use crate::access::relations;
use crate::schema::rows::keys::{self, Head};
use crate::schema::rows::log::Log;
use crate::schema::view::{Stepped, View};
use crate::shard::changes::Changes;
use crate::shard::fact::{Change, Fact, Outcome};

/// Writes a row for each mentioned user who reads the message or the edit from the fact's log.
pub(crate) fn index_mentions(
    shard: &View<'_>,
    fact: &Fact,
    mentions: &[u64],
    changes: &mut Changes,
) -> Stepped<()> {
    let edit_id = match fact.change {
        Change::Edited { id } => id.0,
        _ => 0,
    };
    let (message, sender) = (&fact.message, fact.actor.0);
    let mut users = mentions
        .iter()
        .copied()
        .filter(|it| *it != sender)
        .map(UserId);
    match (message.log, fact.outcome) {
        (Log::Inbox(inbox), Outcome::Delivered) => {
            if let Some(owner) = users.find(|it| it.key() == inbox) {
                changes.put(rows::key(message, owner), &Mention { sender, edit_id });
                let mut head: Head = changes.written(&keys::head(inbox))?.unwrap_or_default();
                head.mention_id = head.mention_id.max(message.msg_id.0);
                changes.put(keys::head(inbox), &head);
            }
        }
        (Log::Group(group), Outcome::Announced) => {
            for user in users {
                if relations::is_member(shard, group, user)? {
                    changes.put(rows::key(message, user), &Mention { sender, edit_id });
                }
            }
        }
        _ => {}
    }
    Ok(())
}
