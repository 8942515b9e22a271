//! Applies outbox entries at their destination, in order and exactly once per source.

use chat_proto::{
    event::Kind,
    ids::{GroupId, MsgId, UserId},
};

use super::{
    changes::Changes,
    effects::Notice,
    keys::{self, Source, Values as _},
    outbox::shard_id,
    view::{Stepped, Stop, View},
};
use crate::{
    command::outbox::{Deliver, Effect},
    features::{
        blocks, channels, erasure,
        groups::apply::{
            reconcile,
            roster::{fan_out, group_change, members_here},
        },
        messages, mls, moderation,
        operations::{self, command::Verb},
        permissions, queues,
    },
    store::Unreadable,
};

/// An entry of an outbox arrives.
pub(crate) fn deliver(shard: &View<'_>, deliver: &Deliver, changes: &mut Changes) -> Stepped<()> {
    let from = shard_id(deliver.source)?;
    let key = keys::source(from);
    let known: Option<Source> = shard.load(&key)?;
    let mut source = known.unwrap_or(Source {
        incarnation: deliver.incarnation,
        applied: 0,
        since_ms: deliver.since_ms,
    });
    let applied = |source: &Source, previous| Notice::Applied {
        source: from,
        incarnation: source.incarnation,
        number: source.applied,
        previous,
    };
    if deliver.number == 0 {
        // A new incarnation asks what is applied; it sends nothing before it knows.
        if source.incarnation != deliver.incarnation {
            if deliver.since_ms <= source.since_ms {
                changes.notice(Notice::Duplicate { id: None });
                return Ok(());
            }
            source.incarnation = deliver.incarnation;
            source.since_ms = deliver.since_ms;
        }
        changes.put(key, &source);
        changes.notice(applied(&source, Some(source.applied)));
        return Ok(());
    }
    if source.incarnation != deliver.incarnation {
        // The entry is from an old incarnation, or from one that has not done its handshake.
        changes.notice(Notice::Duplicate { id: None });
        return Ok(());
    }
    if deliver.number <= source.applied {
        changes.notice(Notice::Duplicate { id: None });
        changes.notice(applied(&source, None));
        return Ok(());
    }
    if deliver.confirmed > source.applied && deliver.confirmed < deliver.number {
        changes.notice(Notice::OutboxGap {
            source: from,
            from: source.applied + 1,
            to: deliver.confirmed,
        });
        source.applied = deliver.confirmed;
        changes.put(key, &source);
    }
    assert!(
        deliver.number > source.applied,
        "what was applied is applied once"
    );
    if deliver.number == source.applied + 1 {
        apply(shard, deliver, changes)?;
        source.applied = deliver.number;
        changes.put(key, &source);
    }
    // An entry after a gap is not applied. The answer tells the source where to resend from.
    changes.notice(applied(&source, None));
    Ok(())
}

pub(crate) fn apply(shard: &View<'_>, deliver: &Deliver, changes: &mut Changes) -> Stepped<()> {
    let effect = deliver.effect.as_ref().and_then(|e| e.effect.as_ref());
    match effect {
        Some(Effect::SentCopy(copy)) => messages::apply::sent_copy(shard, copy, changes),
        Some(Effect::GroupMessage(message)) => {
            let members = members_here(shard, GroupId(message.group))?;
            fan_out(shard, message, Kind::Message, &members, changes)
        }
        Some(Effect::GroupChange(change)) if change.channel => {
            channels::apply::membership::change(shard, change, changes)
        }
        Some(Effect::GroupChange(change)) => match &change.list {
            Some(list) => reconcile::list_arrives(shard, change, list, changes),
            None => group_change(shard, change, changes),
        },
        Some(Effect::Operation(copy)) if copy.group().is_none() => {
            operations::apply::to_author(shard, copy, changes)
        }
        Some(Effect::Operation(copy)) if copy.action.verb() == Verb::Hide => {
            let (user, msg_id) = (UserId(copy.action.actor), MsgId(copy.action.target));
            channels::apply::hidden(GroupId(copy.conversation), user, msg_id, changes);
            Ok(())
        }
        Some(Effect::Operation(copy)) => {
            let members = match &copy.former[..] {
                [] => members_here(shard, GroupId(copy.conversation))?,
                former => former.iter().copied().map(UserId).collect(),
            };
            operations::apply::to_members(shard, copy, &members, changes)
        }
        Some(Effect::Mention(mention)) => queues::apply::mention::arrive(shard, mention, changes),
        Some(Effect::TokenClaim(it)) => queues::apply::tokens::claim(shard, it, changes),
        Some(Effect::TokenRelease(it)) => queues::apply::tokens::release(shard, it, changes),
        Some(Effect::TokenLost(it)) => queues::apply::tokens::lose(shard, it, changes),
        Some(Effect::DeviceList(list)) => mls::apply::members::list_arrives(shard, list, changes),
        Some(Effect::NameTaken(name)) => erasure::apply::names::taken(shard, name, changes),
        Some(Effect::Policy(policy)) => permissions::apply::store(shard, policy, changes),
        Some(Effect::GroupDeleted(it)) => moderation::apply::deletion::hide(shard, it, changes),
        Some(Effect::Block(block)) => {
            blocks::apply::mirror(block, changes);
            Ok(())
        }
        None => Err(Stop::Unreadable(Unreadable(format!(
            "entry {} of the outbox of shard {} is of a kind that this chatd does not know: \
             start the newer version that wrote it",
            deliver.number, deliver.source
        )))),
    }
}
