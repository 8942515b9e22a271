//! Passes each kind of outbox entry to its feature.

use chat_proto::{
    event::Kind,
    ids::{GroupId, MsgId, UserId},
};

use crate::features::groups::apply::reconcile;
use crate::features::groups::apply::roster::{fan_out, group_change};
use crate::features::{
    blocks, channels, groups, media, messages, mls, operations, permissions, queues,
};
use crate::replication::store::Unreadable;
use crate::schema::command::outbox::{Deliver, Effect};
use crate::schema::rows::action::Verb;
use crate::schema::view::{Stepped, Stop, View};
use crate::shard::changes::Changes;
use crate::shard::conversation::hidings;
use crate::shard::conversation::roster::read_members;
use crate::shard::erased_names;

pub(crate) fn apply_entry(
    shard: &View<'_>,
    deliver: &Deliver,
    changes: &mut Changes,
) -> Stepped<()> {
    let effect = deliver.effect.as_ref().and_then(|e| e.effect.as_ref());
    apply_effect(shard, deliver, effect, changes)?;
    effect.map_or(Ok(()), |it| {
        media::apply::uses::follow_entry(shard, it, deliver.has_counted_files(), changes)
    })
}

fn apply_effect(
    shard: &View<'_>,
    deliver: &Deliver,
    effect: Option<&Effect>,
    changes: &mut Changes,
) -> Stepped<()> {
    match effect {
        Some(Effect::SentCopy(copy)) => messages::apply::store_sent_copy(shard, copy, changes),
        Some(Effect::GroupMessage(message)) => {
            let members = read_members(shard, GroupId(message.group))?;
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
            let user = UserId(copy.action.actor);
            let msg_id = MsgId(copy.action.target);
            hidings::record(shard, GroupId(copy.conversation), user, msg_id, changes)
        }
        Some(Effect::Operation(copy)) => {
            if let Some(last) = &copy.continues_after {
                return operations::apply::send_rest(shard, copy, last, changes);
            }
            let members = match &copy.former[..] {
                [] => read_members(shard, GroupId(copy.conversation))?,
                former => former.iter().copied().map(UserId).collect(),
            };
            operations::apply::to_members(shard, copy, &members, changes)
        }
        Some(Effect::Mention(mention)) => queues::apply::mention::arrive(shard, mention, changes),
        Some(Effect::TokenClaim(it)) => queues::apply::tokens::claim(shard, it, changes),
        Some(Effect::TokenRelease(it)) => queues::apply::tokens::release(shard, it, changes),
        Some(Effect::TokenLost(it)) => queues::apply::tokens::lose(shard, it, changes),
        Some(Effect::DeviceList(list)) => mls::apply::members::list_arrives(shard, list, changes),
        Some(Effect::NameTaken(name)) => erased_names::record_account(shard, name, changes),
        Some(Effect::FileReport(it)) => media::apply::count_report(shard, it, changes),
        Some(Effect::FileUse(it)) => media::apply::lifetime::bind(shard, it, changes),
        Some(Effect::FileReferences(it)) => media::apply::references::count(shard, it, changes),
        Some(Effect::CopyGone(it)) => media::apply::referrers::lose_copy(shard, it, changes),
        Some(Effect::FoundUse(it)) => media::apply::found::count(shard, it, changes),
        Some(Effect::ThreadMark(it)) => {
            crate::features::threads::apply::copy_mark(shard, it, changes)
        }
        Some(Effect::Policy(policy)) => permissions::apply::store(shard, policy, changes),
        Some(Effect::GroupDeleted(it)) => {
            media::apply::lifetime::release_first(shard, it, changes)?;
            groups::apply::deletion::hide_events(shard, it, changes)
        }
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
