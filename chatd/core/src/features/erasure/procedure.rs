//! Orders the steps of erasures and purge rounds.
//!
//! An erasure first hides and removes a user's data. A later *purge round* takes it off the disks,
//! together with all messages that were deleted since the previous round.
//!
//! All progress is in the shards, so any node can repeat a
//! procedure from its start after an error or a leader change. The [`Cluster`] does all the waiting.
//!
//! The shards can double at any point. A child inherits each step that its parent has applied, and each answer names the
//! number of shards, so calls that were addressed by an older map are repeated.

use std::collections::BTreeMap;

use chat_proto::{
    error::{Code, Refusal},
    frame::{self, Body, Role},
    ids::{
        GroupId, InboxKey, MSG_ID_EPOCH_MS, MSG_ID_MAX_COUNTER, MSG_ID_MAX_MS, MsgId, ShardId,
        UserId,
    },
};

use super::apply::ledger::stored_form;
use crate::base::plant::is_planted;
use crate::replication::placement::map::SYSTEM;
use crate::rpc::service::erasure::{Found, OutboxMark, Query};
use crate::rpc::service::{self, Call};
use crate::schema::command::erasure::{Erase, EraseStep, Erasure, Rewrite, RoundReport};
use crate::schema::rows::erasure::{Ledger, Reopen};

/// A round begins when a deletion has used this fraction of its deadline. The rest is left for the
/// rewrites, and for nodes that are down.
const ROUNDS_PER_DEADLINE: u64 = 4;
/// How often a procedure pauses for one condition before it fails.
const PAUSES: usize = 100;

/// The cluster as the procedures see it.
pub trait Cluster {
    /// The data shards.
    fn shards(&self) -> Vec<ShardId>;

    /// The shard that owns an inbox or a group.
    fn home(&self, key: InboxKey) -> ShardId;

    /// Makes calls concurrently, and returns their answers in order.
    fn call(
        &self,
        calls: Vec<(ShardId, Call)>,
    ) -> impl Future<Output = Result<Vec<Found>, Refusal>>;

    /// Runs tasks, as many at once as suits the cluster, and returns their results in order.
    fn all<F: Future>(&self, tasks: Vec<F>) -> impl Future<Output = Vec<F::Output>>;

    /// Commits a group frame as the server, under a new operation id.
    fn change_group(&self, app: &str, frame: Body) -> impl Future<Output = Result<(), Refusal>>;

    /// Deletes the files that a user has uploaded before the erasure at this time.
    fn delete_media(
        &self,
        user: UserId,
        erased_ms: u64,
    ) -> impl Future<Output = Result<(), Refusal>>;

    /// Asks every node to finish a round, and returns one sentence for each that has not.
    fn purge_nodes(&self, round: u64) -> impl Future<Output = Vec<String>>;

    /// Waits for about a tenth of a second.
    fn pause(&self) -> impl Future<Output = ()>;
}

pub(crate) const fn step(step: EraseStep) -> Call {
    Call::Erase(Erase { step: Some(step) })
}

pub(crate) const fn read(query: Query) -> Call {
    Call::Read(service::Query::Erasure(query))
}

pub(super) async fn at(
    cluster: &impl Cluster,
    shard: ShardId,
    call: Call,
) -> Result<Found, Refusal> {
    let mut found = cluster.call(vec![(shard, call)]).await?;
    Ok(found.pop().unwrap_or_default())
}

/// Makes the calls that `address` chooses for the data shards, until no answer comes from another map.
async fn with_current_map(
    cluster: &impl Cluster,
    address: impl Fn(&[ShardId]) -> Vec<(ShardId, Call)>,
) -> Result<Vec<(ShardId, Found)>, Refusal> {
    for _ in 0..PAUSES {
        let shards = cluster.shards();
        let calls = address(&shards);
        let called: Vec<_> = calls.iter().map(|(shard, _)| *shard).collect();
        let answers = cluster.call(calls).await?;
        if answers
            .iter()
            .all(|it| [0, shards.len()].contains(&(it.shards as usize)))
        {
            return Ok(called.into_iter().zip(answers).collect());
        }
        cluster.pause().await;
    }
    Err(has_doubled())
}

fn has_doubled() -> Refusal {
    Refusal::new(Code::Unavailable, "the shards have just doubled: try again")
}

async fn everywhere(cluster: &impl Cluster, call: Call) -> Result<Vec<(ShardId, Found)>, Refusal> {
    with_current_map(cluster, |shards| {
        shards.iter().map(|it| (*it, call.clone())).collect()
    })
    .await
}

/// Makes a linearizable read at the shard that can answer it. [`Query::Shard`] goes to shard 0.
pub async fn ask(cluster: &impl Cluster, query: Query) -> Result<Found, Refusal> {
    let key = match query {
        Query::Open | Query::Erasures { .. } | Query::Shard => {
            return at(cluster, SYSTEM, read(query)).await;
        }
        Query::Imported { shard, .. } => return at(cluster, shard, read(query)).await,
        Query::User { user } | Query::Groups { user, .. } | Query::Inbox { user, .. } => user.key(),
        Query::Successor { group, .. }
        | Query::Written { group, .. }
        | Query::Reacted { group, .. } => group.key(),
    };
    let mut found = with_current_map(cluster, |_| vec![(cluster.home(key), read(query))]).await?;
    Ok(found.pop().unwrap_or_default().1)
}

/// Records an erasure and hides its data. An erasure with an id is one that a restore applies again.
///
/// # Errors
/// NOT_FOUND if the user has no inbox and the messages are to stay, or a shard's refusal.
pub async fn request(cluster: &impl Cluster, mut new: Erasure) -> Result<Erasure, Refusal> {
    if new.id == 0 && !is_known(cluster, UserId(new.user)).await? {
        // The user's first addition to a group may still be in an outbox.
        drain(cluster).await?;
        new.is_unknown = !is_known(cluster, UserId(new.user)).await?;
        // The author of imported messages needs no inbox, and no row lists such authors.
        if new.is_unknown && !new.messages {
            return Err(Refusal::new(Code::NotFound, "no such user here"));
        }
    }
    let mut found = at(cluster, SYSTEM, step(EraseStep::Request(new))).await?;
    hide(cluster, found.erasures.pop().unwrap_or_default()).await
}

/// Whether a user has an inbox, or had one before an erasure.
async fn is_known(cluster: &impl Cluster, user: UserId) -> Result<bool, Refusal> {
    let found = ask(cluster, Query::User { user }).await?;
    let Some(erased) = found.erased.filter(|_| !found.has_inbox) else {
        return Ok(found.has_inbox);
    };
    let last = Query::Erasures {
        first: erased.erasure,
        limit: 1,
    };
    let last = ask(cluster, last).await?.erasures.pop();
    Ok(!last.is_some_and(|it| it.id == erased.erasure && it.is_unknown))
}

/// Closes the user in every shard, unless that is done.
pub async fn hide(cluster: &impl Cluster, erasure: Erasure) -> Result<Erasure, Refusal> {
    if erasure.hidden_ms != 0 {
        return Ok(erasure);
    }
    let id = erasure.id;
    everywhere(cluster, step(EraseStep::Close(erasure))).await?;
    let mut found = at(cluster, SYSTEM, step(EraseStep::Hidden(id))).await?;
    Ok(found.erasures.pop().unwrap_or_default())
}

/// [`remove_all`] for one erasure.
///
/// # Errors
/// What has delayed it.
pub async fn remove(cluster: &impl Cluster, erasure: Erasure) -> Result<(), Refusal> {
    let mut delayed = remove_all(cluster, vec![erasure]).await?;
    delayed.pop_first().map_or(Ok(()), |(_, why)| Err(why))
}

/// Takes recorded erasures to the point at which they only await a purge round. They share their waits for the
/// outboxes. Returns the ids of those that are delayed, each with a shard's refusal, or with UNAVAILABLE if a later
/// erasure of the user is under way.
///
/// # Errors
/// What has delayed all of them: a shard's refusal, or UNAVAILABLE if a shard makes no progress.
pub async fn remove_all(
    cluster: &impl Cluster,
    erasures: Vec<Erasure>,
) -> Result<BTreeMap<u64, Refusal>, Refusal> {
    let (mut delayed, mut tasks) = (BTreeMap::new(), Vec::new());
    for erasure in &erasures {
        tasks.push(async move {
            hide(cluster, erasure.clone()).await?;
            has_old_inbox(cluster, erasure).await
        });
    }
    let mut with_inbox = Vec::new();
    for (erasure, result) in erasures.iter().zip(cluster.all(tasks).await) {
        match result {
            Ok(has_inbox) => with_inbox.extend(has_inbox.then_some(erasure)),
            Err(refusal) => drop(delayed.insert(erasure.id, refusal)),
        }
    }
    if !with_inbox.is_empty() {
        // An addition to a group may still be on its way to the inbox that lists the groups.
        drain(cluster).await?;
    }
    let mut tasks = Vec::new();
    for erasure in with_inbox {
        let left = leave_groups_and_delete_media(cluster, erasure);
        tasks.push(async move { Some((erasure.id, left.await.err()?)) });
    }
    delayed.extend(cluster.all(tasks).await.into_iter().flatten());

    // A flush deletes one inbox, so the erasures of one shard take turns.
    let mut by_home: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for erasure in erasures.iter().filter(|it| !delayed.contains_key(&it.id)) {
        let home = cluster.home(UserId(erasure.user).key());
        by_home.entry(home).or_default().push(erasure);
    }
    if by_home.is_empty() {
        return Ok(delayed);
    }
    let highest_id = drain(cluster)
        .await?
        .iter()
        .map(|(_, it)| it.highest_id)
        .max();
    let mut tasks = Vec::new();
    for of_home in by_home.into_values() {
        tasks.push(async move {
            for (at, erasure) in of_home.iter().enumerate() {
                // The others would most likely wait for the same shard.
                if let Err(refusal) = finish(cluster, erasure, highest_id.unwrap_or(0)).await {
                    return Vec::from_iter(of_home[at..].iter().map(|it| (it.id, refusal.clone())));
                }
            }
            Vec::new()
        });
    }
    delayed.extend(cluster.all(tasks).await.into_iter().flatten());
    Ok(delayed)
}

/// Deletes the inbox and admits the name again. No message by or for the old account has an id above `highest_id`,
/// apart from imported ones, and none is in an outbox.
async fn finish(cluster: &impl Cluster, erasure: &Erasure, highest_id: i64) -> Result<(), Refusal> {
    let (id, user) = (erasure.id, UserId(erasure.user));
    // No shard assigns the ids of imported messages, so in an idle cluster they can be the highest.
    let requested_ms = erasure
        .requested_ms
        .clamp(MSG_ID_EPOCH_MS, MSG_ID_EPOCH_MS + MSG_ID_MAX_MS);
    let MsgId(imported) = MsgId::imported(requested_ms, MSG_ID_MAX_COUNTER);
    let reopen = Reopen {
        erasure: id,
        user: user.0,
        through_id: highest_id.max(imported),
        shards: 0,
    };
    // No shard reopens before this, because the deletion would take half of a new group membership.
    delete_inbox(cluster, erasure, reopen).await?;
    // The user can connect again once the home has reopened, so it goes last.
    let shards = ask(cluster, Query::User { user }).await?.shards;
    let (home, reopen) = (
        cluster.home(user.key()),
        step(EraseStep::Reopen(Reopen { shards, ..reopen })),
    );
    let others = cluster.shards().into_iter().filter(|it| *it != home);
    let others: Vec<_> = others.map(|it| (it, reopen.clone())).collect();
    for calls in [others, vec![(home, reopen)]] {
        if cluster
            .call(calls)
            .await?
            .iter()
            .any(|it| it.shards != shards)
        {
            return Err(has_doubled());
        }
    }
    // This fails if a later erasure has taken over, in which case the shards did not reopen.
    has_old_inbox(cluster, erasure).await?;
    at(cluster, SYSTEM, step(EraseStep::Removed(id))).await?;
    Ok(())
}

/// Whether an erasure has yet to delete the inbox. It fails while a later erasure is under way.
async fn has_old_inbox(cluster: &impl Cluster, erasure: &Erasure) -> Result<bool, Refusal> {
    let (id, user) = (erasure.id, UserId(erasure.user));
    let found = ask(cluster, Query::User { user }).await?;
    let erased = found.erased.unwrap_or_default();
    if erased.is_closed && erased.erasure > id {
        // That erasure removes the data, so this one must not report it as removed before.
        let later = "a later erasure of the same user is under way";
        return Err(Refusal::new(Code::Unavailable, later));
    }
    Ok(erased.is_closed && erased.erasure == id && erased.emptied != id)
}

/// Has the user's home delete the inbox, and waits for the flush that does so.
async fn delete_inbox(
    cluster: &impl Cluster,
    erasure: &Erasure,
    reopen: Reopen,
) -> Result<(), Refusal> {
    let home = cluster.home(UserId(erasure.user).key());
    at(cluster, home, step(EraseStep::Empty(reopen))).await?;
    for _ in 0..PAUSES {
        if !has_old_inbox(cluster, erasure).await? {
            return Ok(());
        }
        cluster.pause().await;
    }
    let late = format!("shard {home} does not flush");
    Err(Refusal::new(Code::Unavailable, late))
}

/// Waits until all entries that are in any outbox now are confirmed. Returns each shard's state from
/// before the wait.
pub async fn drain(cluster: &impl Cluster) -> Result<Vec<(ShardId, Found)>, Refusal> {
    let states = everywhere(cluster, read(Query::Shard)).await?;
    for (shard, before) in &states {
        let mut waiting = before.outboxes.first().copied();
        for _ in 0..PAUSES {
            if waiting.is_none() || is_planted!(DeliveryInFlightSurvivesErase) {
                waiting = None;
                break;
            }
            let now = at(cluster, *shard, read(Query::Shard)).await?.outboxes;
            let is_behind = |now: &OutboxMark| {
                let mut marks = before.outboxes.iter();
                marks.any(|it| it.destination == now.destination && now.confirmed < it.last)
            };
            waiting = now.into_iter().find(is_behind);
            if waiting.is_some() {
                cluster.pause().await;
            }
        }
        if let Some(OutboxMark { destination, .. }) = waiting {
            let late = format!("shard {shard} cannot deliver to shard {destination}");
            return Err(Refusal::new(Code::Unavailable, late));
        }
    }
    Ok(states)
}

async fn leave_groups_and_delete_media(
    cluster: &impl Cluster,
    erasure: &Erasure,
) -> Result<(), Refusal> {
    let (app, user, mut after) = (&erasure.app, UserId(erasure.user), 0);
    loop {
        let groups = ask(cluster, Query::Groups { user, after }).await?.groups;
        let Some(last) = groups.last() else {
            return cluster.delete_media(user, erasure.requested_ms).await;
        };
        after = last.group;
        for group in groups {
            if group.is_member {
                leave(cluster, app, GroupId(group.group), user).await?;
            }
        }
    }
}

async fn leave(
    cluster: &impl Cluster,
    app: &str,
    group: GroupId,
    user: UserId,
) -> Result<(), Refusal> {
    let found = ask(cluster, Query::Successor { group, user }).await?;
    if found.successor != 0 {
        let role = frame::GroupRole {
            group: group.0,
            member: found.successor,
            role: Role::Owner.into(),
            ..frame::GroupRole::default()
        };
        cluster.change_group(app, Body::GroupRole(role)).await?;
    }
    let remove = frame::GroupRemove {
        group: group.0,
        members: vec![user.0],
        ..frame::GroupRemove::default()
    };
    match cluster.change_group(app, Body::GroupRemove(remove)).await {
        Err(refusal) if refusal.code == Code::NotFound => Ok(()),
        removed => removed,
    }
}

/// Whether a new round must begin so that all deletions meet the deadline.
///
/// A new round starts the work of an unfinished one again, and under retention one is always wanted. An unfinished
/// round therefore gets a whole deadline, and one more for each round that it has replaced, up to eight. It cannot end while
/// a node is down, so then the other nodes go on at the usual interval.
pub async fn is_round_due(
    cluster: &impl Cluster,
    ledger: &Ledger,
    now_ms: u64,
    deadline_ms: u64,
    is_node_down: bool,
) -> Result<bool, Refusal> {
    // A time far in the future was written by a wrong clock, and must not delay the round.
    let is_due = |ms: u64| ms != 0 && now_ms.abs_diff(ms) >= deadline_ms / ROUNDS_PER_DEADLINE;
    let unfinished = ledger.round.saturating_sub(ledger.ended_round);
    let allowed_ms = if is_node_down {
        deadline_ms / ROUNDS_PER_DEADLINE
    } else {
        deadline_ms.saturating_mul(unfinished.min(8))
    };
    if unfinished > 0 && now_ms.abs_diff(ledger.round_ms) < allowed_ms {
        return Ok(false);
    }
    if is_due(ledger.wanted_ms) {
        return Ok(true);
    }
    let states = everywhere(cluster, read(Query::Shard)).await?;
    Ok(states.iter().any(|(_, it)| is_due(it.state.deleted_ms)))
}

/// Advances the newest round, or first begins another. Returns true when all nodes have finished it.
///
/// # Errors
/// Shard 0's refusal. Whatever else delays the round is recorded in the ledger.
pub async fn purge(cluster: &impl Cluster, ledger: &Ledger, is_new: bool) -> Result<bool, Refusal> {
    let mut round = ledger.round + u64::from(is_new);
    if is_new {
        at(cluster, SYSTEM, step(EraseStep::BeginRound(round))).await?;
    }
    let rewritten = async {
        let states = everywhere(cluster, read(Query::Shard)).await?;
        let joined = || states.iter().map(|(_, it)| it.state.round);
        // After a recovery, a shard may have done a round with this number that shard 0 has lost.
        if let Some(lost) = joined().max().filter(|it| *it > ledger.round) {
            round = lost + 1;
            at(cluster, SYSTEM, step(EraseStep::BeginRound(round))).await?;
        }
        if joined().any(|it| it < round) {
            rewrite(cluster, round).await?;
        }
        Ok::<_, Refusal>(())
    };
    let rewritten = rewritten.await;
    let mut waiting = match rewritten {
        Ok(()) => cluster.purge_nodes(round).await,
        Err(refusal) => vec![refusal.message],
    };
    if waiting.is_empty() {
        // A node may have received a replica from one that answered after it.
        waiting = cluster.purge_nodes(round).await;
    }
    let has_ended = waiting.is_empty();
    if has_ended || stored_form(&waiting) != ledger.waiting {
        let report = RoundReport { round, waiting };
        at(cluster, SYSTEM, step(EraseStep::Report(report))).await?;
    }
    Ok(has_ended)
}

/// Has every shard join a round, once no outbox holds a message that was deleted before it.
async fn rewrite(cluster: &impl Cluster, round: u64) -> Result<(), Refusal> {
    let mut calls = Vec::new();
    for (shard, found) in drain(cluster).await? {
        let deletions = found.state.deletions;
        calls.push((
            shard,
            step(EraseStep::Rewrite(Rewrite { round, deletions })),
        ));
    }
    cluster.call(calls).await.map(drop)
}
