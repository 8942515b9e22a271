//! Bugs that the simulator injects to check that it detects them.
//!
//! This module has those that need a hook in the core, and `chatd/node/tests/simulator/planted.rs`
//! lists all of them. They are compiled only with the feature `plant`, which only dev-dependencies
//! enable. A build without debug assertions, such as a release, refuses to compile with it. Without the
//! feature, every check is a constant false.
//!
//! A bug is injected for one thread, because a simulation runs on one thread and the state machine
//! takes no settings.

#[cfg(all(feature = "plant", not(debug_assertions)))]
compile_error!("the feature `plant` of chatd-core is for tests: no release has bugs planted");

/// Whether a bug is injected. It is false at compile time without the feature.
#[cfg(feature = "plant")]
macro_rules! is_planted {
    ($bug:ident) => {
        $crate::base::plant::is($crate::base::plant::Plant::$bug)
    };
}

/// Whether a bug is injected. It is false at compile time without the feature.
#[cfg(not(feature = "plant"))]
macro_rules! is_planted {
    ($bug:ident) => {
        $crate::base::plant::never()
    };
}

pub(crate) use is_planted;

/// The hook in `chat-node` for the bug `TruncatesPinnedLog`.
#[must_use]
pub fn truncates_pinned_log() -> bool {
    is_planted!(TruncatesPinnedLog)
}

/// The hook in `chat-node` for the bug `InstallsLateSnapshot`.
#[must_use]
pub fn installs_late_snapshot() -> bool {
    is_planted!(InstallsLateSnapshot)
}

/// The hook in `chat-node` for the bug `AdoptsOlderTopology`.
#[must_use]
pub fn adopts_older_topology() -> bool {
    is_planted!(AdoptsOlderTopology)
}

#[cfg(not(feature = "plant"))]
pub(crate) const fn never() -> bool {
    false
}

#[cfg(feature = "plant")]
mod planted {
    use std::{
        any::Any,
        cell::{Cell, RefCell},
        collections::BTreeMap,
    };

    /// A bug to inject.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum Plant {
        /// Commands that Raft refuses, for example during a leadership transfer, are dropped.
        ForgetsRefused,
        /// A leader answers reads without ReadIndex.
        ReadsUnasked,
        /// A shard keeps its row cache after it installs a snapshot.
        KeepsCache,
        /// Authorization is checked before deduplication.
        RightsBeforeDedup,
        /// A leader acts on a stale rejection of an append.
        BelievesLateRefusals,
        /// A leader writes the new batch format before the cluster is finalized.
        FormatBeforeFinalization,
        /// A merge drops expired rows before the retention low-water mark is flushed.
        PurgesBeforeFlush,
        /// An erasure deletes the inbox without waiting for the outboxes.
        DeliveryInFlightSurvivesErase,
        /// A revoked device may attach again.
        ForgetsRevocation,
        /// A channel's member reads entries from before the join.
        ReadsBeforeJoin,
        /// A shard hands out a channel's events before it has applied the removals before them.
        TrustsStaleMembers,
        /// Expired rows stay visible until a merge drops them.
        ShowsExpiredRows,
        /// An outbox confirmation takes effect before a backup's cut, although it was sent after one.
        ConfirmationCrossesCut,
        /// A failed attempt to deliver a webhook deletes the event.
        FailedWebhookIsDropped,
        /// A shard that returns to a node gets the replica id that it had there.
        ReusesReplicaId,
        /// A replica keeps its voters when it installs a snapshot.
        KeepsOldVoters,
        /// A start leaves two membership changes above the commit index.
        LeavesTwoChangesUncommitted,
        /// A sole voter tells its learners that all members have every entry.
        SoleVoterIgnoresLearners,
        /// A replica drops the messages of a leader that is not in its configuration.
        DropsUnknownLeader,
        /// A replica is retired as soon as the desired placement omits its node.
        RetiresBeforeRemoval,
        /// A healthy voter is removed while its successor is a learner.
        RemovesBeforePromotion,
        /// A topology replaces a newer one.
        AdoptsOlderTopology,
        /// A resuming device gets the content of an edit although the message was deleted.
        ServesDeletedEdits,
        /// A direct message is delivered although its sender is blocked.
        IgnoresBlocks,
        /// The log is truncated during the last round of a snapshot transfer.
        TruncatesPinnedLog,
        /// A snapshot is installed although the log has newer entries by now.
        InstallsLateSnapshot,
        /// The confirmation of a ReadIndex round also confirms later rounds.
        ConfirmsLaterReads,
        /// A rewrite keeps the original text of an edited message.
        KeepsReplacedText,
        /// A queued webhook keeps the text of a message that has expired.
        QueuesOutliveRetention,
        /// A new account can change the messages of the erased account with its name.
        InheritsMessages,
        /// The files of a user are served until the erasure has deleted them.
        ServesHiddenFiles,
        /// A blocked user can add the blocker to a group.
        AddsBlocker,
        /// A shard is sealed for a doubling although its outboxes have entries.
        SealsBeforeDrain,
        /// A new shard starts with its parent's counters of outboxes.
        ChildKeepsOutboxCounters,
        /// A shard that has split still reads the rows of the other half.
        ShowsOtherHalf,
        /// A shard serves requests that were routed by another map.
        IgnoresRequestEpoch,
        /// The map doubles when only one shard is sealed.
        DoublesBeforeAllSeals,
        /// A parent applies its Split without waiting for its child's replica.
        SplitsWithoutChild,
    }

    thread_local! {
        static PLANTED: Cell<Option<Plant>> = const { Cell::new(None) };
        static KEPT: RefCell<BTreeMap<(u64, u16), Box<dyn Any>>> = const { RefCell::new(BTreeMap::new()) };
    }

    /// Injects a bug into everything that this thread runs from now on. `None` removes it.
    pub fn plant(bug: Option<Plant>) {
        PLANTED.set(bug);
        KEPT.take();
    }

    pub(crate) fn is(bug: Plant) -> bool {
        PLANTED.get() == Some(bug)
    }

    /// Saves a shard's cache if [`Plant::KeepsCache`] is injected.
    pub(crate) fn keep<T: 'static>(whose: (u64, u16), had: T) {
        if is(Plant::KeepsCache) {
            KEPT.with_borrow_mut(|kept| kept.insert(whose, Box::new(had)));
        }
    }

    /// Returns the saved value if there is one, and otherwise `right`.
    pub(crate) fn kept<T: 'static>(whose: (u64, u16), right: T) -> T {
        let kept = KEPT.with_borrow_mut(|kept| kept.remove(&whose));
        let kept = kept.and_then(|kept| kept.downcast().ok());
        kept.map_or(right, |kept| *kept)
    }
}

#[cfg(feature = "plant")]
pub use planted::{Plant, plant};
#[cfg(feature = "plant")]
pub(crate) use planted::{is, keep, kept};

#[cfg(not(feature = "plant"))]
pub(crate) fn keep<T>(_whose: (u64, u16), _had: T) {}

#[cfg(not(feature = "plant"))]
pub(crate) fn kept<T>(_whose: (u64, u16), right: T) -> T {
    right
}
