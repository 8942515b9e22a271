//! Coverage counters. A set of runs proves little unless these events occurred in it.

use std::{fmt, ops::Range};

macro_rules! events {
    ($($event:ident: $text:literal,)*) => {
        /// An event that is counted for coverage.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) enum Event { $(#[doc = $text] $event,)* }

        const TEXTS: &[&str] = &[$($text,)*];
    };
}

events! {
    Shortened: "a shortened suffix",
    StaleTail: "a snapshot into a stale tail",
    FailedTransfer: "a failed transfer",
    UnsyncedLeader: "a leader that ends with an unsynced tail",
    Blackout: "all nodes cut at once",
    KeptLog: "a flush whose log waits for a follower",
    Installed: "a snapshot",
    Election: "a new leader",
    Transfer: "a transfer",
    Flush: "a flush",
    Merge: "a merge",
    Purge: "a merge that drops expired messages",
    Gap: "a GAP after retention",
    Restore: "a backup that is restored and compared",
    InFlightAtCut: "an outbox entry in flight at a backup's cut",
    Webhook: "a delivered webhook",
    DeadLetter: "a replay of dead letters",
    PowerCut: "a power cut",
    Kill: "a kill",
    Shutdown: "a shutdown",
    Pause: "a pause",
    FailedWrite: "a node that ends for a failed write or sync",
    SlowDisk: "a slow disk",
    FullDisk: "a node that finds its disk full",
    FlippedBit: "a flipped bit",
    Damaged: "a replica that is down or stops for damage",
    CorruptSegment: "a segment that is corrupted or removed",
    Repair: "a repaired segment",
    RepairByMergedRun: "a repair with a run that a peer has merged",
    Resumed: "a stopped replica that restarts after a repair",
    ColdRead: "a read that waits for the disk",
    ClockJump: "a clock that jumps",
    OneWayCut: "a one-way cut",
    Isolation: "a leader cut off with its clients",
    BrokenLink: "a link that breaks",
    Delay: "a slow connection",
    Lost: "a lost message",
    Duplicated: "a duplicated message",
    Reordered: "a message that is held back",
    FullQueue: "a full queue",
    MixedLink: "a connection between an old and a new version",
    RolledBack: "a node that is rolled back",
    FinalizedFromInitial: "a finalization from the initial level",
    FinalizedFromLevel3: "a finalization from level 3",
    FinalizedFromLevel4: "a finalization from level 4",
    FinalizedFromLevel5: "a finalization from level 5",
    FinalizedFromReleased: "a finalization from the level of the previous release",
    OldNodeRefused: "an old node that a finalized one refuses",
    LearnerAdded: "a learner that is added",
    Promoted: "a learner that is promoted",
    LearnerRemoved: "a learner that is removed",
    VoterRemoved: "a voter that is removed after its successor's promotion",
    LostVoterRemoved: "a lost or damaged voter that is removed first",
    Retired: "a retired replica",
    Rebuilt: "a replica that is created on a node with a corrupt disk",
    StandaloneJoined: "a standalone node that becomes a cluster",
    RemovedNodeRefused: "a removed node that a member refuses",
    TornCommit: "a commit that is torn after two membership changes",
    StaysBroken: "a node that stays broken while the others must serve",
    CheckedAppend: "an append response, checked against its disk",
    CheckedVote: "a vote, checked against its disk",
    CheckedSent: "a SENT, checked against the disks",
    Operation: "an acknowledged edit, deletion or reaction",
    Blocked: "a message that a block dropped",
    Acknowledged: "an acknowledged message",
    Repeated: "a retry that gets the first answer",
    InGroup: "an entry of the group, compared",
    InChannel: "an entry of the channel, compared",
    Revoked: "a revoked device or token that is refused",
    Page: "a page of history, compared",
    // Only runs with doublings have the events from here on.
    Doubling: "a doubling",
    DoublingUnderFaults: "a doubling while faults strike",
    AimedFault: "a fault that is aimed at a step of a doubling",
    CancelledSplit: "a split that is cancelled",
    AbortedPause: "a pause that ends without a doubling",
    LostCoordinator: "a coordinator that is replaced during a pause",
    CheckedSeal: "a sealed replica, checked at the decision",
    UnusedChild: "an empty child that is retired before its doubling",
    ChildBySnapshot: "a child's voter that begins with a snapshot",
    InheritedWebhook: "a webhook that a child delivers for an ancestor",
    DoubledRestore: "a backup of doubled shards that is restored",
}

/// How often each [`Event`] has occurred.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Happened(pub(crate) [u64; TEXTS.len()]);

impl Default for Happened {
    fn default() -> Self {
        Self([0; TEXTS.len()])
    }
}

impl fmt::Display for Happened {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut lines = self.0.iter().zip(TEXTS);
        lines.try_for_each(|(count, text)| writeln!(f, "{count:>10}  {text}"))
    }
}

impl Happened {
    pub(crate) const fn once(&mut self, event: Event) {
        self.times(event, 1);
    }

    pub(crate) const fn times(&mut self, event: Event, count: u64) {
        self.0[event as usize] += count;
    }

    pub(crate) const fn count(&self, event: Event) -> u64 {
        self.0[event as usize]
    }

    pub(crate) fn and(self, other: &Self) -> Self {
        Self(std::array::from_fn(|at| self.0[at] + other.0[at]))
    }

    /// What has never happened, apart from the events of doublings.
    pub(crate) fn never(&self) -> Vec<&'static str> {
        self.missing(0..Event::Doubling as usize)
    }

    /// The events of doublings that have never happened.
    pub(crate) fn never_in_doublings(&self) -> Vec<&'static str> {
        self.missing(Event::Doubling as usize..TEXTS.len())
    }

    fn missing(&self, events: Range<usize>) -> Vec<&'static str> {
        events
            .filter(|at| self.0[*at] == 0)
            .map(|at| TEXTS[at])
            .collect()
    }
}
