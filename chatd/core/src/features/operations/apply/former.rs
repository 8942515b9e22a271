//! Copies an operation from a group's home to the former members. One command reads a limited number of them, and
//! leaves the rest to an entry in the home's own outbox, so any number is reached.

use std::collections::BTreeMap;

use bytes::Bytes;
use chat_proto::ids::{GroupId, MsgId, ShardId, UserId};

use crate::access::relations;
use crate::replication::store::Key;
use crate::schema::command::operations::{FormerRow, OperationCopy};
use crate::schema::command::outbox::Effect;
use crate::schema::rows::action::Verb;
use crate::schema::rows::keys::Values as _;
use crate::schema::rows::log::Target;
use crate::schema::rows::overlay::Overlay;
use crate::schema::view::{Stepped, View};
use crate::shard::changes::Changes;
use crate::shard::conversation::departures::Former;
use crate::shard::outbox::Outboxes;

/// The most former members that one outbox entry names, with 8 bytes each.
const FORMER_PER_ENTRY: usize = 256;

/// The destinations of [`send`].
pub(super) fn destinations(shard: &View<'_>, former: &Former) -> impl Iterator<Item = ShardId> {
    let own = former.unfinished.first().map(|_| shard.context.shard);
    let others = former.users.iter().map(|it| shard.shard_of(it.key()));
    others.chain(own)
}

/// Adds the entries for former members, which must follow those for the members.
pub(super) fn send(
    shard: &View<'_>,
    copy: &OperationCopy,
    former: &Former,
    outboxes: &mut Outboxes,
    changes: &mut Changes,
) -> Stepped<()> {
    let (home, drops_text) = (shard.context.shard, copy.action.verb() == Verb::Edit);
    let body = (!drops_text).then(|| shard.body(copy.conversation, MsgId(copy.msg_id)));
    // Only an edit can name more hiders than fit into one entry, and it needs none here.
    let hiders = if drops_text { &[][..] } else { &copy.hidden_by };
    let mut by_shard: BTreeMap<_, Vec<u64>> = BTreeMap::new();
    for user in &former.users {
        let there = by_shard.entry(shard.shard_of(user.key()));
        there.or_default().push(user.0);
    }
    for (to, users) in by_shard {
        let is_there = |user: &u64| shard.shard_of(UserId(*user).key()) == to;
        for users in users.chunks(FORMER_PER_ENTRY) {
            let effect = Effect::Operation(OperationCopy {
                former: users.to_vec(),
                hidden_by: hiders.iter().copied().filter(is_there).collect(),
                drops_text,
                continues_after: None,
                ..copy.clone()
            });
            outboxes.push(home, to, effect, body, changes)?;
        }
    }
    for last in &former.unfinished {
        let effect = Effect::Operation(OperationCopy {
            hidden_by: hiders.to_vec(),
            drops_text,
            continues_after: Some(Box::new(FormerRow {
                family: last.family.into(),
                sub: Bytes::copy_from_slice(last.sub()),
            })),
            ..copy.clone()
        });
        outboxes.push(home, home, effect, body, changes)?;
    }
    Ok(())
}

/// Applies the entry with which a group's home goes on behind the row `last`.
pub(crate) fn send_rest(
    shard: &View<'_>,
    copy: &OperationCopy,
    last: &FormerRow,
    changes: &mut Changes,
) -> Stepped<()> {
    let group = GroupId(copy.conversation);
    if copy.drops_text {
        let target = Target::in_group(group, MsgId(copy.action.target));
        // A later edit or a deletion reaches all former members itself, and this edit must not undo it.
        let overlay = shard.load::<Overlay>(&target.key())?;
        if overlay.is_some_and(|it| it.deleted || it.edit_id != copy.msg_id) {
            return Ok(());
        }
    }
    let family = u8::try_from(last.family).expect("this shard has written the entry");
    let mut former = Former::after(shard, group, &Key::new(group.key().0, family, &last.sub))?;
    if copy.action.verb() == Verb::Unreact {
        // A member who has returned may already have added the reaction again.
        for user in former.users.clone() {
            if relations::is_member(shard, group, user)? {
                former.users.remove(&user);
            }
        }
    }
    // The operation has been answered, so nothing may refuse its copies.
    let mut outboxes = Outboxes::read(shard, destinations(shard, &former))?.without_limit();
    send(shard, copy, &former, &mut outboxes, changes)?;
    outboxes.finish(changes);
    Ok(())
}
