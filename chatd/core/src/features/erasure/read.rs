//! Answers the queries with which erasures are driven and reported, and users are exported.

use chat_proto::{
    frame::{self, Role},
    ids::{ConversationId, GroupId, MsgId, UserId},
    limits::{EVENT_BATCH, EVENT_BATCH_BYTES},
};

use super::imported;
use crate::access::{Reader, Stored, Visible, masks, relations, visible};
use crate::base::rules::Rules;
use crate::replication::store::{Range, ReadRows, Unreadable};
use crate::rpc::service::erasure::{Found, GroupOfUser, OutboxMark, Query};
use crate::schema::command::erasure::Erasure;
use crate::schema::rows::account::{Tokens, revoked_tokens_key};
use crate::schema::rows::channel::{Index, index_key, membership_key};
use crate::schema::rows::erasure::{
    self, OPEN, PAGE, RECORD, ROUND_END, RoundEnd, ledger_key, ledger_range, load_erased,
    load_state,
};
use crate::schema::rows::family;
use crate::schema::rows::group::{self, Group, Member};
use crate::schema::rows::keys::{self, Conversation, OutboxState, Values as _};
use crate::schema::rows::settings::current;
use crate::shard::conversation::history;
use crate::shard::message_id;

/// The most groups in one answer.
const GROUPS: usize = 200;
/// The members that the search for a new owner reads at once.
const MEMBERS_PER_READ: usize = 4_096;

pub(crate) fn query(store: &impl ReadRows, query: Query) -> Result<Found, Unreadable> {
    let shards = current(store)?.map_or(0, |it| it.doubled_shards());
    let mut found = Found {
        shards,
        ..Found::default()
    };
    match query {
        Query::Open => {
            (found.ledger, found.erasures) = (erasure::load_ledger(store)?, open(store)?);
        }
        Query::Erasures { first, limit } => {
            found.ledger = erasure::load_ledger(store)?;
            found.erasures = page(store, first, limit as usize)?;
            let purged = found.erasures.iter().map(|it| purged_ms(store, it));
            found.purged_ms = purged.collect::<Result<_, _>>()?;
        }
        Query::Shard => {
            (found.state, found.highest_id) = (load_state(store)?, message_id::highest(store)?.0);
            let all = keys::outbox_states();
            for (key, row) in store.range(&all)? {
                let outbox: OutboxState = keys::decode(&key, &row)?;
                if outbox.confirmed < outbox.last {
                    found.outboxes.push(OutboxMark {
                        destination: key.number(0) >> 48,
                        last: outbox.last,
                        confirmed: outbox.confirmed,
                    });
                }
            }
        }
        Query::User { user } => {
            found.erased = load_erased(store, user)?;
            if let Some(profile) = store.load::<keys::Profile>(&keys::profile(user.key()))? {
                found.name = String::from_utf8_lossy(&profile.name).into_owned();
            }
            let revoked = store.load::<Tokens>(&revoked_tokens_key(user))?;
            found.revoked_tokens = revoked.unwrap_or_default().all;
            // A user who has never connected can be in a group, or be blocked.
            for family in [family::PROFILE, family::CONVERSATION, family::BLOCK] {
                found.has_inbox |= !store
                    .range(&keys::all(user.key(), family, &[], 1))?
                    .is_empty();
            }
        }
        Query::Groups { user, after } => found.groups = groups(store, user, after)?,
        Query::Successor { group, user } => found.successor = successor(store, group, user)?,
        Query::Inbox { user, after } => {
            let events = history::read_events(store, user, after, EVENT_BATCH, EVENT_BATCH_BYTES)?;
            found.events = events
                .iter()
                .map(Visible::to_frame)
                .collect::<Result<_, _>>()?;
        }
        Query::Written { group, user, after } => found.events = written(store, group, user, after)?,
        Query::Reacted { group, user, after } => {
            found.next = imported::search_channel(store, group, user, after, &mut found.events)?
        }
        Query::Imported {
            app, user, from, ..
        } => found.next = imported::search(store, app, user, from, &mut found.events)?,
    }
    Ok(found)
}

/// Every group that a user has ever joined has a conversation row. Group ids sort above user ids.
fn groups(store: &impl ReadRows, user: UserId, after: u64) -> Result<Vec<GroupOfUser>, Unreadable> {
    let first = ConversationId(after.saturating_add(1).max(1 << 63));
    let rows = store.range(&Range {
        from: keys::conversation(user.key(), first),
        ..keys::all(user.key(), family::CONVERSATION, &[], GROUPS)
    })?;
    let mut groups = Vec::new();
    for (key, row) in rows.iter().filter(|(key, _)| key.number(0) > after) {
        let group = GroupId(key.number(0));
        let mut row: Conversation = keys::decode(key, row)?;
        masks::of(store).conversation(user.key(), group.into(), &mut row)?;
        groups.push(GroupOfUser {
            group: group.0,
            name: String::from_utf8_lossy(&row.name).into_owned(),
            avatar_url: keys::Avatar::url_of(row.avatar.as_ref()),
            is_member: store.get(&group::roster_key(group, user.key()))?.is_some()
                || store.has(&membership_key(user, group))?,
        });
    }
    Ok(groups)
}

/// The member who must become an owner before `user` can go, or 0. Admins and early members go first.
fn successor(store: &impl ReadRows, group: GroupId, user: UserId) -> Result<u64, Unreadable> {
    let row: Group = store.load(&group::group_key(group))?.unwrap_or_default();
    let own = store.load::<Member>(&group::member_key(group, user.key()))?;
    if row.owners != 1 || own.is_none_or(|own| own.role != i32::from(Role::Owner)) {
        return Ok(0);
    }
    let rules = Rules::written_at(current(store)?.unwrap_or_default().level());
    if row.permissions().manage() == frame::Allowed::Backend && rules.leaves_succession_to_backend()
    {
        return Ok(0);
    }
    let mut range = keys::all(group.key(), family::MEMBER, &[], MEMBERS_PER_READ);
    let mut best = None;
    loop {
        let rows = store.range(&range)?;
        let Some((last, _)) = rows.last() else {
            return Ok(best.map_or(0, |(_, user)| user));
        };
        range.from = keys::behind(last);
        for (key, row) in &rows {
            let member: Member = keys::decode(key, row)?;
            let mut rank = (false, -member.role, member.joined_seq);
            if member.user != user.0 && best.is_none_or(|(best, _)| rank < best) {
                // A member who is being erased too goes last.
                rank.0 = relations::is_closed(store, UserId(member.user).key())?;
                best = best
                    .filter(|(best, _)| *best <= rank)
                    .or(Some((rank, member.user)));
            }
        }
    }
}

/// A user's messages in a channel with ids above `after`. Other groups have no such index.
fn written(
    store: &impl ReadRows,
    group: GroupId,
    user: UserId,
    after: u64,
) -> Result<Vec<frame::Event>, Unreadable> {
    let posting = |id| index_key(group, Index::WrittenBy(user), MsgId(id));
    let of_erased_account = load_erased(store, user)?.map_or(0, |it| it.inbox_through);
    let first = i64::try_from(after)
        .unwrap_or(i64::MAX)
        .max(of_erased_account)
        .saturating_add(1);
    let postings = store.range(&Range {
        from: posting(first),
        to: posting(i64::MAX),
        ..keys::all(group.key(), 0, &[], EVENT_BATCH)
    })?;
    let (mut events, mut bytes) = (Vec::new(), 0);
    for (key, row) in &postings {
        let key = group::log_key(group, keys::posting_seq(key, row)?);
        let shown = visible(
            store,
            &Reader::Log { group, user },
            Stored::read(store, &key)?,
        )?;
        events.push(shown.to_frame()?);
        bytes += shown.body.content.len();
        if bytes >= EVENT_BATCH_BYTES {
            break;
        }
    }
    Ok(events)
}

/// The erasures from an id on.
pub(crate) fn page(
    store: &impl ReadRows,
    first: u64,
    limit: usize,
) -> Result<Vec<Erasure>, Unreadable> {
    let rows = store.range(&ledger_range(RECORD, &[first], limit.min(PAGE)))?;
    let erasures = rows.iter().map(|(key, row)| keys::decode(key, row));
    erasures.collect()
}

/// Some erasures that are not removed yet. Those of one user are in order.
pub(crate) fn open(store: &impl ReadRows) -> Result<Vec<Erasure>, Unreadable> {
    let mut erasures = Vec::new();
    for (open, _) in store.range(&ledger_range(OPEN, &[], PAGE))? {
        erasures.extend(store.load::<Erasure>(&ledger_key(RECORD, &[open.number(9)]))?);
    }
    Ok(erasures)
}

/// When the first round that covers an erasure ended, or 0.
pub(crate) fn purged_ms(store: &impl ReadRows, erasure: &Erasure) -> Result<u64, Unreadable> {
    match store
        .range(&ledger_range(ROUND_END, &[erasure.round], 1))?
        .first()
    {
        Some((key, row)) if erasure.round != 0 => Ok(keys::decode::<RoundEnd>(key, row)?.unix_ms),
        _ => Ok(0),
    }
}
