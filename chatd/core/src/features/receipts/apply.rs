//! Marks, the delivery and read watermarks of a conversation. They are state and not events, and are merged
//! by maximum. A mark never exceeds the conversation's last incoming message in the reader's inbox, and
//! SEEN never exceeds DELIVERED.
//!
//! A direct conversation's mark is sent to the peer's inbox, and a group's mark to the group's home. In
//! transit it is a pending row. A newer value overwrites that row, which is deleted only when the
//! destination confirms its current value.
//!
//! A mark that devices must learn of (a peer's mark, or the user's own SEEN) takes the inbox's next marks
//! version. One index row per mark records its latest version.

use std::collections::BTreeMap;

use chat_proto::{
    ids::{ConversationId, DeviceId, GroupId, InboxKey, MsgId, UserId},
    limits::ID_AHEAD_MS,
};

use crate::access::{masks, relations};
use crate::features::presence;
use crate::replication::store::Range;
use crate::schema::command::marks::{Acks, ConversationMark, Marks, MarksConfirm, RemoteMark};
use crate::schema::rows::keys::{self, Device, Head, Values as _};
use crate::schema::rows::marks::{self, Mark, MarkOf, MemberMark};
use crate::schema::rows::{channel, erasure, family, group};
use crate::schema::view::{Stepped, View};
use crate::shard::changes::Changes;
use crate::shard::conversation::receipts::build_receipt;
use crate::shard::effects::{NewReceipt, Notice};

/// The marks and heads that a command has changed. They are written once, when the command ends.
#[derive(Debug)]
struct Book<'a> {
    shard: &'a View<'a>,
    changes: &'a mut Changes,
    heads: BTreeMap<UserId, Head>,
    marks: BTreeMap<(UserId, ConversationId, UserId), Mark>,
}

/// The result of raising a mark.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Raised {
    mark: Mark,
    changed: bool,
    seen_changed: bool,
}

impl<'a> Book<'a> {
    fn new(shard: &'a View<'a>, changes: &'a mut Changes) -> Self {
        Self {
            shard,
            changes,
            heads: BTreeMap::new(),
            marks: BTreeMap::new(),
        }
    }

    fn head(&mut self, user: UserId) -> Stepped<Head> {
        if let Some(head) = self.heads.get(&user) {
            return Ok(*head);
        }
        let head = self
            .shard
            .load(&keys::head(user.key()))?
            .unwrap_or_default();
        Ok(head)
    }

    fn raise(
        &mut self,
        inbox: UserId,
        conversation: ConversationId,
        user: UserId,
        delivered: i64,
        seen: i64,
    ) -> Stepped<Raised> {
        let key = (inbox, conversation, user);
        let old = match self.marks.get(&key) {
            Some(mark) => *mark,
            None => self
                .shard
                .load(&marks::mark_key(inbox.key(), conversation, user))?
                .unwrap_or_default(),
        };
        let seen = old.seen.max(seen);
        let mark = Mark {
            delivered: old.delivered.max(delivered).max(seen),
            seen,
            version: old.version,
        };
        debug_assert!(
            mark.seen <= mark.delivered && mark.delivered >= old.delivered,
            "marks never fall, and what was seen was delivered"
        );
        let changed = mark != old;
        if changed {
            self.marks.insert(key, mark);
        }
        Ok(Raised {
            mark,
            changed,
            seen_changed: mark.seen != old.seen,
        })
    }

    /// Gives a mark the next version and tells the inbox's devices.
    fn tell(&mut self, inbox: UserId, conversation: ConversationId, user: UserId) -> Stepped<()> {
        let mut head = self.head(inbox)?;
        let mark = self
            .marks
            .get_mut(&(inbox, conversation, user))
            .expect("only a mark that was raised is told");
        let Some(version) = head.marks_version.checked_add(1) else {
            // Devices still read it with CONVERSATIONS.
            return Ok(());
        };
        if mark.version != 0 {
            self.changes
                .delete(marks::mark_version_key(inbox.key(), mark.version));
        }
        self.changes.put(
            marks::mark_version_key(inbox.key(), version),
            &MarkOf {
                conversation: conversation.0,
                user: user.0,
            },
        );
        self.changes.effects.receipts.push(NewReceipt {
            inbox,
            receipt: build_receipt(head.marks_version, version, conversation, user, mark),
        });
        mark.version = version;
        head.marks_version = version;
        self.heads.insert(inbox, head);
        Ok(())
    }

    fn finish(self) {
        for ((inbox, conversation, user), mark) in &self.marks {
            self.changes
                .put(marks::mark_key(inbox.key(), *conversation, *user), mark);
        }
        for (user, head) in &self.heads {
            self.changes.put(keys::head(user.key()), head);
        }
    }
}

/// What devices of this shard have acknowledged and seen. An item beyond its inbox's
/// head, or of a device that is not known, is passed over.
pub(crate) fn acks(shard: &View<'_>, acks: &Acks, changes: &mut Changes) -> Stepped<()> {
    for departure in &acks.departures {
        presence::apply::departs(shard, *departure, changes)?;
    }
    let mut book = Book::new(shard, changes);
    let mut devices: BTreeMap<_, Device> = BTreeMap::new();
    for ack in &acks.devices {
        let user = UserId(ack.user);
        let head = book.head(user)?;
        if ack.cursor > head.seq {
            continue;
        }
        if ack.device != 0 {
            let key = keys::device(user.key(), DeviceId(ack.device));
            let device = match devices.get(&key) {
                Some(device) => Some(*device),
                None => shard.load(&key)?,
            };
            let Some(device) = device else {
                continue;
            };
            let seen_ms = if shard.context.rules.seen_times_only_rise() {
                device.seen_ms.max(shard.context.ts_ms)
            } else {
                shard.context.ts_ms
            };
            devices.insert(
                key,
                Device {
                    cursor: device.cursor.max(ack.cursor),
                    seen_ms,
                },
            );
        }
        for mark in &ack.marks {
            own_mark(shard, &mut book, user, mark)?;
        }
    }
    for (key, device) in devices {
        book.changes.put(key, &device);
    }
    book.finish();
    Ok(())
}

fn own_mark(
    shard: &View<'_>,
    book: &mut Book<'_>,
    user: UserId,
    claimed: &ConversationMark,
) -> Stepped<()> {
    let conversation = ConversationId(claimed.conversation);
    if let Some(group) = conversation.group()
        && claimed.seen > 0
        && shard.context.rules.has_accounts_and_channels()
        && shard.has(&channel::membership_key(user, group))?
    {
        return channel_mark(shard, book, user, claimed);
    }
    let at_most = |claimed: i64| -> Stepped<i64> {
        if claimed <= 0 {
            return Ok(0);
        }
        let last = shard.range(&stands_on(shard, user, conversation, claimed))?;
        Ok(last
            .first()
            .map_or(0, |(key, _)| claimed.min(key.number(8).cast_signed())))
    };
    let (delivered, seen) = (at_most(claimed.delivered)?, at_most(claimed.seen)?);
    raise_own(shard, book, user, conversation, delivered, seen)
}

/// Raises a user's read mark without looking for its message, which an import may still have in flight. Only the
/// home of a group of which the user is a member learns of it.
pub(crate) fn read_up_to(
    shard: &View<'_>,
    user: UserId,
    conversation: ConversationId,
    seen: i64,
    changes: &mut Changes,
) -> Stepped<()> {
    let mut book = Book::new(shard, changes);
    let is_shared = match conversation.group() {
        Some(group) => {
            shard.has(&group::roster_key(group, user.key()))?
                && !shard.has(&channel::membership_key(user, group))?
        }
        None => true,
    };
    if is_shared {
        raise_own(shard, &mut book, user, conversation, 0, seen)?;
    } else {
        let mark = ConversationMark {
            conversation: conversation.0,
            delivered: 0,
            seen,
        };
        channel_mark(shard, &mut book, user, &mark)?;
    }
    book.finish();
    Ok(())
}

/// Raises a user's own mark, and sends it to the peer or the group's home.
fn raise_own(
    shard: &View<'_>,
    book: &mut Book<'_>,
    user: UserId,
    conversation: ConversationId,
    delivered: i64,
    seen: i64,
) -> Stepped<()> {
    let raised = book.raise(user, conversation, user, delivered, seen)?;
    if !raised.changed {
        return Ok(());
    }
    let remote = RemoteMark {
        target: conversation.0,
        user: user.0,
        delivered: raised.mark.delivered,
        seen: raised.mark.seen,
    };
    let is_withheld = match conversation.user() {
        Some(peer) if shard.context.rules.has_privacy() => {
            relations::blocks(shard, user, &book.head(user)?, peer)?
        }
        _ => false,
    };
    if !is_withheld {
        let destination = shard.shard_of(InboxKey(chat_proto::ids::mix64(conversation.0)));
        book.changes.put(
            marks::pending_mark_key(destination, remote.target, user),
            &MemberMark {
                delivered: remote.delivered,
                seen: remote.seen,
            },
        );
        book.changes.effects.pending.push((destination, remote));
    }
    if raised.seen_changed {
        book.tell(user, conversation, user)?;
    }
    Ok(())
}

/// Raises a read mark in a channel, of which only the user's own devices learn. The inbox does not have
/// the channel's messages, so the clock bounds the mark instead.
fn channel_mark(
    shard: &View<'_>,
    book: &mut Book<'_>,
    user: UserId,
    claimed: &ConversationMark,
) -> Stepped<()> {
    let conversation = ConversationId(claimed.conversation);
    let is_credible =
        MsgId(claimed.seen).unix_ms() <= shard.context.ts_ms.saturating_add(ID_AHEAD_MS);
    if is_credible
        && book
            .raise(user, conversation, user, 0, claimed.seen)?
            .changed
    {
        book.tell(user, conversation, user)?;
    }
    Ok(())
}

/// The last incoming message that a mark can be for.
fn stands_on(shard: &View<'_>, user: UserId, conversation: ConversationId, claimed: i64) -> Range {
    let last = if shard.context.rules.marks_are_any_number() {
        i64::MAX
    } else {
        claimed
    };
    keys::newest_posting_up_to(user.key(), family::INCOMING, conversation, MsgId(last))
}

/// Marks from other shards, for inboxes and groups that live here. All are confirmed,
/// also those that change nothing or belong to nobody.
pub(crate) fn remote(shard: &View<'_>, marks: &Marks, changes: &mut Changes) -> Stepped<()> {
    let mut book = Book::new(shard, changes);
    let mut members: BTreeMap<(GroupId, UserId), MemberMark> = BTreeMap::new();
    for mark in &marks.marks {
        let user = UserId(mark.user);
        if let Some(group) = ConversationId(mark.target).group() {
            member_mark(shard, group, mark, &mut members, book.changes)?;
            continue;
        }
        let inbox = UserId(mark.target);
        if !shard.has(&keys::profile(inbox.key()))? {
            continue;
        }
        let (mut delivered, mut seen) = (mark.delivered, mark.seen);
        if shard.context.rules.has_privacy()
            && book.head(inbox)?.dedup_before_ms != 0
            && let Some(erased) = erasure::load_erased(shard, inbox)?
        {
            delivered = erased.of_new_account(delivered);
            seen = erased.of_new_account(seen);
        }
        if book
            .raise(inbox, user.into(), user, delivered, seen)?
            .changed
        {
            book.tell(inbox, user.into(), user)?;
        }
    }
    for ((group, user), mark) in members {
        book.changes
            .put(marks::member_mark_key(group, user.key()), &mark);
    }
    book.changes
        .notice(Notice::MarksApplied(marks.marks.clone()));
    book.finish();
    Ok(())
}

fn member_mark(
    shard: &View<'_>,
    group: GroupId,
    claimed: &RemoteMark,
    members: &mut BTreeMap<(GroupId, UserId), MemberMark>,
    changes: &mut Changes,
) -> Stepped<()> {
    let user = UserId(claimed.user);
    let is_member = relations::is_member(shard, group, user)?;
    // A member who was removed while the mark was in flight has still read the messages, and finds the mark
    // on returning. A user who never was a member has no message of the group to mark.
    let is_kept = is_member
        || !shard.context.rules.marks_of_members_only() && shard.has(&group::head_key(group))?;
    if !is_kept {
        return Ok(());
    }
    let old = match members.get(&(group, user)) {
        Some(mark) => *mark,
        None => shard
            .load(&marks::member_mark_key(group, user.key()))?
            .unwrap_or_default(),
    };
    let seen = old.seen.max(claimed.seen);
    let mark = MemberMark {
        delivered: old.delivered.max(claimed.delivered).max(seen),
        seen,
    };
    if mark != old {
        members.insert((group, user), mark);
        if is_member {
            // A group that was created again shows no mark from before its deletion.
            let deleted = masks::of(shard).deleted_through(group.into())?;
            let current = |id| if id > deleted { id } else { 0 };
            changes.effects.member_marks.push(RemoteMark {
                delivered: current(mark.delivered),
                seen: current(mark.seen),
                ..claimed.clone()
            });
        }
    }
    Ok(())
}

/// Destinations have these marks: pending rows go, unless they were raised meanwhile.
pub(crate) fn confirm(
    shard: &View<'_>,
    confirm: &MarksConfirm,
    changes: &mut Changes,
) -> Stepped<()> {
    for mark in &confirm.marks {
        let home = InboxKey(chat_proto::ids::mix64(mark.target));
        let key = marks::pending_mark_key(shard.shard_of(home), mark.target, UserId(mark.user));
        let sent = MemberMark {
            delivered: mark.delivered,
            seen: mark.seen,
        };
        if shard.load::<MemberMark>(&key)? == Some(sent) {
            changes.delete(key);
        }
    }
    Ok(())
}
