//! Rollback detection in the simulated handshake. No crash may get a node with an intact disk fenced, and a
//! node that returns with an older copy of its disk must link with nobody.

use chat_node::fencing::{self, Fence, PeerHistory, Rejected, Verdict};

use super::*;

/// How often a node reports the durable end of its WAL.
const HEARTBEAT_MS: u64 = 250;

/// What a node's data directory holds for fencing.
#[derive(Clone, Default)]
struct Files {
    starts: u64,
    peers: Vec<(NodeId, fencing::Process)>,
    rejected: Rejected,
}

/// The fencing state of one node.
#[derive(Default)]
pub(super) struct Fencing {
    files: Files,
    history: PeerHistory,
    fence: Option<Fence>,
    /// The disk was replaced by an older copy.
    is_rolled_back: bool,
}

impl World {
    fn log_end(&self, at: usize) -> Option<u64> {
        Some(self.nodes[at].running.as_ref()?.node.log.stats().last_lsn)
    }

    /// Loads the files of a process that has started, and asks the peers that it can reach for their verdicts.
    pub(super) fn start_fence(&mut self, at: usize) {
        let Some(running) = &self.nodes[at].running else {
            return;
        };
        // The daemon reports the same position, which excludes what this start has written.
        let log_end = running.node.log.stats().next_lsn.saturating_sub(2);
        let own = &mut self.fencing[at];
        own.files.starts += 1;
        let process = fencing::Process {
            nonce: self.nodes[at].start.into(),
            start: own.files.starts,
            log_end,
        };
        let others = (0..self.nodes.len()).filter(|other| *other != at);
        let awaited = others.clone().map(node).collect();
        own.fence = Some(Fence::new(process, own.files.rejected.clone(), awaited));
        own.history = PeerHistory::new(own.files.peers.clone());
        for other in others {
            if self.log_end(other).is_some() && !self.is_cut(at, other) {
                self.ask_for_verdict(at, other);
            }
        }
    }

    fn ask_for_verdict(&mut self, from: usize, to: usize) -> Verdict {
        // A corrupt WAL may end early. Other rules cover that node.
        let fence = self.fencing[from].fence.as_ref();
        let Some(fence) = fence.filter(|_| !self.nodes[from].rots) else {
            return Verdict::Unknown;
        };
        let process = fence.process();
        let verdict = match self.fencing[to].history.admit(node(from), process) {
            Ok(_) => Verdict::Accepted,
            Err(_) => Verdict::Stale,
        };
        let own = &mut self.fencing[from];
        assert!(
            verdict == Verdict::Accepted || own.is_rolled_back,
            "fencing: a node with an intact disk is rejected\nn{from} by n{to}: {process:?}"
        );
        let fence = own.fence.as_mut().unwrap();
        if fence.record(node(to), verdict) {
            own.files.rejected = fence.to_save();
        }
        verdict
    }

    /// Whether fencing lets one running node open a link to another.
    pub(super) fn passes_fences(&mut self, from: usize, to: usize) -> bool {
        let refuses = |at: usize, peer: usize| {
            let fence = self.fencing[at].fence.as_ref();
            fence.is_some_and(|it| it.stays_away_from(node(peer)))
        };
        !refuses(from, to) && !refuses(to, from) && self.ask_for_verdict(from, to) != Verdict::Stale
    }

    /// Exchanges the WAL positions over the open links, and saves them when that is due.
    pub(super) fn tend_fencing(&mut self) {
        if !self.now.mono_ms.is_multiple_of(HEARTBEAT_MS) {
            return;
        }
        for to in 0..self.nodes.len() {
            for from in 0..self.nodes.len() {
                if let Some(log_end) = self.log_end(from).filter(|_| self.is_linked(from, to)) {
                    self.fencing[to].history.heard(node(from), log_end);
                }
            }
            let (is_running, own) = (self.log_end(to).is_some(), &mut self.fencing[to]);
            if is_running && let Some(peers) = own.history.take_unsaved(self.now.mono_ms) {
                own.files.peers = peers;
            }
        }
    }
}

/// The absent node knows nothing newer than the copy, so the two would be a quorum that lacks acknowledged
/// messages.
#[test]
fn a_rolled_back_node_does_not_link_with_a_peer_that_was_down() {
    let mut world = World::idle(6, None);
    let [witness, rolled_back, absent] = [0, 1, 2].map(|nth| world.holder(nth));
    world.begin(Fault::Kill, absent, u64::MAX);
    let disk = world.nodes[rolled_back].disk.duplicate();
    let files = world.fencing[rolled_back].files.clone();
    world.write_for(1_000);
    assert!(world.passes_fences(rolled_back, witness));

    world.stop(rolled_back, SimulatedDisk::kill);
    world.nodes[rolled_back].config.storage = Arc::new(disk);
    world.fencing[rolled_back].files = files;
    world.fencing[rolled_back].is_rolled_back = true;
    world.start(absent, false);
    let restart = |world: &mut World| {
        world.nodes[rolled_back].stop(SimulatedDisk::kill);
        world.nodes[rolled_back].open(world.now);
        world.start_fence(rolled_back);
    };
    restart(&mut world);
    assert!(!world.passes_fences(rolled_back, witness));
    // The rejection outlives both the process and the node that gave it.
    world.stop(witness, SimulatedDisk::kill);
    restart(&mut world);
    assert!(!world.passes_fences(rolled_back, absent));
    assert!(!world.passes_fences(absent, rolled_back));
}
