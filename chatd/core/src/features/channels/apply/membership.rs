//! Keeps the channel memberships of this shard's users. A membership is a row of the user's inbox,
//! because nothing is fanned out to a channel's members and only a user's own channels are looked up.

use bytes::Bytes;
use chat_proto::{
    event::Kind,
    ids::{GroupId, UserId},
};

use crate::features::groups::apply::roster::fan_out;
use crate::schema::command::groups::GroupChanged;
use crate::schema::rows::channel::{MembersSeq, Membership, members_applied_key, membership_key};
use crate::schema::rows::keys::{self, Conversation, Values as _};
use crate::schema::view::{Stepped, View};
use crate::shard::changes::Changes;
use crate::shard::effects::{ChannelNotice, Notice};
use crate::shard::profile::{names, open_inbox};

/// Adds and removes members, and writes the event into their inboxes only.
pub(crate) fn change(
    shard: &View<'_>,
    change: &GroupChanged,
    changes: &mut Changes,
) -> Stepped<()> {
    let group = GroupId(change.group);
    let Some(event) = &change.event else {
        return Ok(());
    };
    let name = Bytes::copy_from_slice(change.name.as_bytes());
    let name = changes.encode(&Conversation {
        name,
        name_origin: change.name_origin,
        since_id: if shard.context.rules.purges_group_names() {
            event.msg_id
        } else {
            0
        },
        ..Conversation::default()
    });
    for member in &change.joined {
        let user = UserId(member.user);
        let is_own_name = if shard.known_users_only() && !shard.has(&keys::profile(user.key()))? {
            names(&change.app, &member.name, user)
        } else {
            open_inbox(shard, user, &change.app, &member.name, changes)?
        };
        if !is_own_name {
            changes.notice(Notice::NameCollision { user });
            continue;
        }
        let events = changes.effects.events.len();
        fan_out(shard, event, Kind::GroupChange, &[user], changes)?;
        let posted = changes.effects.events.get(events);
        let joined = Membership {
            joined_seq: event.group_seq,
            joined_id: event.msg_id,
            sees_earlier: change.earlier_before_id != 0,
            inbox_seq: posted.map_or(0, |posted| posted.inbox_seq),
        };
        changes.put(membership_key(user, group), &joined);
        changes.put_bytes(
            keys::conversation(user.key(), group.into()),
            name.clone(),
            None,
        );
        changes.notice(Notice::Channel(group, ChannelNotice::Joined(user, joined)));
    }
    for user in change.left.iter().copied().map(UserId) {
        if shard.has(&membership_key(user, group))? {
            fan_out(shard, event, Kind::GroupChange, &[user], changes)?;
            changes.delete(membership_key(user, group));
            changes.notice(Notice::Channel(group, ChannelNotice::Left(user)));
        }
    }
    if !change.is_continued {
        let mut applied: MembersSeq = shard.load(&members_applied_key(group))?.unwrap_or_default();
        applied.has_diverged |= change.previous_seq.is_some_and(|it| it != applied.seq);
        applied.seq = event.group_seq;
        changes.put(members_applied_key(group), &applied);
    }
    Ok(())
}
