//! The measure of work from admission to apply, which is the number of rows that a command writes. The estimates
//! here size entries and admit requests. They change no result, so they may be wrong.

use std::collections::BTreeMap;

use chat_proto::ids::{ConversationId, GroupId, ShardId};

use crate::replication::store::{ReadRows as _, ShardStore};
use crate::schema::command::Command;
use crate::schema::command::app_move::{AppMove, MoveStep};
use crate::schema::command::outbox::{Deliver, Effect, OutboxConfirm};
use crate::schema::rows::action::Verb;
use crate::schema::rows::group::{self, Group};
use crate::schema::rows::keys::{self, OutboxState, Values as _};
use crate::schema::rows::queue::MAX_BATCH;
use crate::shard::conversation::departures::MAX_DEPARTURES;
use crate::shard::conversation::roster;

/// The bytes of a body that take as long to write as one row.
pub(super) const ROW_BYTES: usize = 512;
/// The rows that every command counts. They cover a direct message.
const BASE_ROWS: usize = 8;
/// The rows of one member's copy: event, posting, inbox head and notification. A join writes as many.
pub(super) const MEMBER_ROWS: usize = 4;
/// The rows of a mark: the mark itself, its old and its new version, the head of its inbox and its pending row.
const MARK_ROWS: usize = 5;
/// The rows of an outbox entry: the entry itself and the state of its outbox.
const OUTBOX_ROWS: usize = 2;
/// The rows that a queued event counts. They cover the event and its retry.
const QUEUED_ROWS: usize = 4;
/// The rows that a discarded inbox is assumed to have beside it, mostly in rosters.
const DISCARDED_ROWS: usize = 64;
/// The assumed size of a group whose rows are not in memory.
const COLD_MEMBERS: usize = 16;

/// The recipients of a group's events.
#[derive(Clone, Copy, Debug)]
pub(super) struct Audience {
    /// The inboxes that get a copy. A channel has none.
    pub(super) inboxes: usize,
    pub(super) shards: usize,
}

impl Audience {
    /// Reads a group at its home, without waiting for the disk.
    pub(super) fn of(store: &impl ShardStore, group: GroupId) -> Self {
        match store.cached().load::<Group>(&group::group_key(group)) {
            Ok(row) => {
                let row = row.unwrap_or_default();
                Self {
                    inboxes: if row.channel { 0 } else { row.members as usize },
                    shards: row.shards.len() / 2,
                }
            }
            Err(_) => Self {
                inboxes: COLD_MEMBERS,
                shards: COLD_MEMBERS,
            },
        }
    }
}

/// A group, and the number of users who join its roster.
pub(super) type Joins = (GroupId, usize);

/// Estimates the rows of the commands of one entry, without waiting for the disk.
pub(super) struct Estimator<'a, S> {
    store: &'a S,
    /// The rows of a full entry. A roster is counted only as far as it fills one.
    entry_rows: usize,
    /// The joins that are proposed, and that the store does not show yet.
    joins: Vec<Joins>,
    rosters: BTreeMap<GroupId, usize>,
    homes: BTreeMap<GroupId, usize>,
}

impl<'a, S: ShardStore> Estimator<'a, S> {
    pub(super) const fn new(store: &'a S, entry_rows: usize, joins: Vec<Joins>) -> Self {
        Self {
            store,
            entry_rows,
            joins,
            rosters: BTreeMap::new(),
            homes: BTreeMap::new(),
        }
    }

    /// Records that a command is in the entry, and returns its joins.
    pub(super) fn add(&mut self, command: &Command) -> Option<Joins> {
        let Command::Deliver(deliver) = command else {
            return None;
        };
        let joins = match deliver.effect.as_ref()?.effect.as_ref()? {
            Effect::GroupChange(it) if !it.joined.is_empty() => {
                (GroupId(it.group), it.joined.len())
            }
            _ => return None,
        };
        self.joins.push(joins);
        Some(joins)
    }

    /// The rows that a command writes in this shard.
    pub(super) fn rows(&mut self, command: &Command) -> usize {
        BASE_ROWS
            + match command {
                Command::Deliver(deliver) => self.inboxes(deliver) * MEMBER_ROWS,
                Command::Send(send) => self.outbox_rows(send.to),
                Command::Operation(op) => self.outbox_rows(op.conversation),
                Command::ImportMessage(message) => self.outbox_rows(message.to),
                Command::GroupOp(op) => self.outbox_rows(op.group) + op.members.len() * MEMBER_ROWS,
                Command::Acks(acks) => {
                    let devices = acks.devices.iter();
                    let devices = devices.map(|it| 1 + it.marks.len() * MARK_ROWS);
                    devices.sum::<usize>() + acks.departures.len()
                }
                Command::Marks(it) => it.marks.len() * MARK_ROWS,
                Command::MarksConfirm(it) => it.marks.len(),
                Command::OutboxConfirm(confirm) => self.confirmed_rows(confirm).unwrap_or(0),
                Command::Settle(settle) => settle.outcomes.len() * QUEUED_ROWS,
                Command::Replay(replay) => replay.numbers.len() * QUEUED_ROWS,
                Command::Purge(_) => MAX_BATCH * QUEUED_ROWS,
                Command::ClaimTokens(page) => page.inboxes.len() * MEMBER_ROWS,
                Command::AppMove(AppMove {
                    step: Some(MoveStep::Store(sections)),
                    ..
                }) => sections.all.iter().map(|it| it.rows as usize).sum(),
                Command::AppMove(AppMove {
                    step: Some(MoveStep::Discard(inboxes)),
                    ..
                }) => inboxes.keys.len() * DISCARDED_ROWS,
                Command::Backfill(page) => page.inboxes.len(),
                _ => 0,
            }
    }

    /// The number of this shard's inboxes that an outbox entry changes, or 0 if the entry does not fan out.
    fn inboxes(&mut self, deliver: &Deliver) -> usize {
        match deliver.effect.as_ref().and_then(|it| it.effect.as_ref()) {
            Some(Effect::GroupMessage(message)) => self.roster(GroupId(message.group)),
            Some(Effect::GroupChange(change)) => {
                let named = change.joined.len() + change.left.len();
                if change.channel || change.event.is_none() {
                    named
                } else {
                    2 * named + self.roster(GroupId(change.group))
                }
            }
            Some(Effect::Operation(copy)) if copy.action.verb() != Verb::Hide => {
                match copy.group() {
                    _ if copy.continues_after.is_some() => MAX_DEPARTURES,
                    Some(group) if copy.former.is_empty() => self.roster(group),
                    _ => copy.former.len(),
                }
            }
            Some(Effect::Mention(mention)) => mention.users.len(),
            _ => 0,
        }
    }

    fn roster(&mut self, group: GroupId) -> usize {
        let joins = self.joins.iter().filter(|(it, _)| *it == group);
        let joins: usize = joins.map(|(_, count)| count).sum();
        if let Some(known) = self.rosters.get(&group) {
            return known + joins;
        }
        let most = self.entry_rows / MEMBER_ROWS;
        let mut page = roster::page_range(group, None);
        page.limit = most.max(1);
        let count = self.store.cached().range(&page).map(|it| it.len()).ok();
        // A further command for a cold group waits until the first one has loaded its roster.
        self.rosters.insert(group, count.unwrap_or(most));
        count.unwrap_or(COLD_MEMBERS) + joins
    }

    fn outbox_rows(&mut self, conversation: u64) -> usize {
        let Some(group) = ConversationId(conversation).group() else {
            return 0;
        };
        let shards = self.homes.entry(group);
        *shards.or_insert_with(|| Audience::of(self.store, group).shards) * OUTBOX_ROWS
    }

    fn confirmed_rows(&self, confirm: &OutboxConfirm) -> Option<usize> {
        let key = keys::outbox_state(ShardId(confirm.destination.try_into().ok()?));
        let state: OutboxState = self.store.cached().load(&key).ok()??;
        let before = state.confirmed.saturating_add(state.shift);
        confirm.number.checked_sub(before)?.try_into().ok()
    }
}
