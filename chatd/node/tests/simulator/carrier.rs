//! Bugs that are injected into the delivery of messages between state machines, shards and nodes. They need
//! no hook in the product's code.

use std::{collections::BTreeMap, mem};

use chatd_core::rpc::between_shards::{OutboxApplied, OutboxItem, ShardMessage, ShardPayload};
use chatd_core::rpc::request::{Request, ToShard};
use chatd_core::schema::command::outbox::Effect;
use chatd_core::schema::settings::seal::Phase;
use logstore::{engine::Append, log_index::LogEntry, replicas::ReplicaKey};

use crate::chance::Chance;

/// Of a thousand marks that were confirmed too early so many are lost.
const LOST_MARKS: u64 = 300;

/// The bug that is injected into message delivery.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Carrier {
    /// Nothing.
    #[default]
    Right,
    /// A flush that found the disk full is never told to try again.
    ForgetsFlushes,
    /// The log never hears whom nobody can flush, and so copies nothing forward.
    NeverCopiesForward,
    /// A leader never hears that a follower wants a flush.
    DropsFlushRequests,
    /// What was applied of an outbox is never confirmed to its source.
    DropsConfirmations,
    /// In a run with doublings, it is confirmed so many milliseconds late.
    DelaysConfirmations(u64),
    /// The coordinator of a doubling never hears that a shard is sealed.
    DropsSealReports,
    /// What sessions ask is handed over twice when there is time.
    AsksTwice,
    /// Workers hear that something is durable before it is.
    AcksEarly,
    /// Votes and terms are never written.
    ForgetsVotes,
    /// A node may come back with an empty disk, and goes on as who it was.
    NewDisk,
    /// A log that another leader has shortened has its old end again after a restart.
    KeepsCutEnds,
    /// A leader cuts its log at the flush, whoever still needs it.
    CutsAtFlush,
    /// A session that attaches again acknowledges all that its client was sent.
    AcksWhatWasSent,
    /// A session that attaches again does not say again whom it watches.
    ForgetsWatched,
    /// What is for a shard goes to the copy on the same node, whoever leads.
    TellsOwnCopy,
    /// An outbox hears that an entry is applied as soon as it has left.
    ConfirmsUnapplied,
    /// A change of a group and the message behind it are applied in the wrong order.
    SwapsChanges,
    /// A mark is confirmed before its destination has it.
    ConfirmsMarks,
}

impl Carrier {
    /// A session asks a shard something. Nothing comes back if that is lost.
    pub(crate) fn asks(self, mut to: ToShard) -> Option<ToShard> {
        match (self, &mut to.request) {
            (Self::AcksWhatWasSent, Request::Attach(attach)) => {
                if let (Some(again), Some(resume)) = (&mut attach.reattach, attach.resume) {
                    again.acked = resume.inbox_seq;
                }
            }
            (Self::ForgetsWatched, Request::PresenceSubscribe { origin, .. })
                if origin.req == 0 =>
            {
                return None;
            }
            _ => {}
        }
        Some(to)
    }

    /// A shard says something to another one, or to itself: what is said instead.
    pub(crate) fn produce(
        self,
        chance: &mut Chance,
        mut message: ShardMessage,
    ) -> Vec<ShardMessage> {
        let (from, to, epoch) = (message.to, message.from, message.epoch);
        let answer = |payload| ShardMessage {
            from,
            to,
            epoch,
            payload,
        };
        match (self, &mut message.payload) {
            (
                Self::DropsConfirmations | Self::DelaysConfirmations(_),
                ShardPayload::OutboxApplied(_),
            )
            | (Self::DropsFlushRequests, ShardPayload::FlushWanted) => Vec::new(),
            (Self::DropsSealReports, ShardPayload::SplitReport(it))
                if it.order.phase() == Phase::Seal && it.is_done =>
            {
                Vec::new()
            }
            (Self::SwapsChanges, ShardPayload::Outbox(items)) => {
                swap_changes(items);
                vec![message]
            }
            (Self::ConfirmsUnapplied, ShardPayload::Outbox(items)) => {
                let last = items.last().map(|item| &item.deliver);
                let applied = last.filter(|last| last.number > 0).map(|last| {
                    answer(ShardPayload::OutboxApplied(OutboxApplied {
                        incarnation: last.incarnation,
                        number: last.number,
                        previous: None,
                    }))
                });
                applied.into_iter().chain([message]).collect()
            }
            (Self::ConfirmsMarks, ShardPayload::Marks(marks)) => {
                let applied = answer(ShardPayload::MarksApplied(marks.clone()));
                let is_lost = chance.permille(LOST_MARKS);
                let message = (!is_lost).then_some(message);
                message.into_iter().chain([applied]).collect()
            }
            _ => vec![message],
        }
    }
}

/// The entries change places, and not their numbers.
fn swap_changes(items: &mut [OutboxItem]) {
    let is_change = |item: &OutboxItem| {
        let effect = item.deliver.effect.as_ref();
        let effect = effect.and_then(|effect| effect.effect.as_ref());
        matches!(effect, Some(Effect::GroupChange(_)))
    };
    let change = items.iter().position(is_change);
    if let Some([change, behind]) = change.and_then(|at| items.get_mut(at..at + 2)) {
        mem::swap(&mut change.deliver.effect, &mut behind.deliver.effect);
        mem::swap(&mut change.body, &mut behind.body);
    }
}

/// The entries of each log that were written and not overwritten since, for [`Carrier::KeepsCutEnds`].
#[derive(Debug, Default)]
pub(crate) struct Ends(BTreeMap<ReplicaKey, BTreeMap<u64, LogEntry>>);

impl Ends {
    /// Writes the old end behind new entries again.
    pub(crate) fn keep(&mut self, append: &mut Append) {
        match append {
            Append::Entries { key, entries } => {
                let known = self.0.entry(*key).or_default();
                let last = entries.last().map_or(0, |last| last.position);
                known.extend(entries.iter().map(|entry| (entry.position, entry.clone())));
                entries.extend(known.range(last + 1..).map(|(_, entry)| entry.clone()));
            }
            Append::Installed { key, .. } => drop(self.0.remove(key)),
            _ => {}
        }
    }
}
