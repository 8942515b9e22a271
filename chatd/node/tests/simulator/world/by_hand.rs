//! Scripted steps, for tests that need one specific sequence of events.

use super::*;

impl World {
    pub(super) fn plain(seed: u64) -> Self {
        use Fault::{Clients, ColdPages, FailedSync, FullDisk, Kill, Loss, PowerCut, ShortQueues};
        let faults = [
            Loss,
            PowerCut,
            Kill,
            FullDisk,
            FailedSync,
            ColdPages,
            ShortQueues,
            Clients,
        ];
        Self::new(Scenario::by_hand(seed, 1, &faults), None)
    }

    pub(super) fn chat(&mut self, turns: u64) {
        for _ in 0..turns {
            self.turn(false, true);
        }
    }

    /// Stops in the very millisecond in which something has happened, which must be within a minute.
    pub(super) fn chat_until(
        &mut self,
        what: &str,
        mut has_happened: impl FnMut(&mut Self) -> bool,
    ) {
        let until_ms = self.now.mono_ms + 60_000;
        while !has_happened(self) {
            assert!(
                self.now.mono_ms < until_ms,
                "the wait for {what} never ends\n{}",
                self.replicas()
            );
            self.chat(1);
        }
    }

    /// Only the node's machines, and nobody connected.
    pub(super) fn quiet(&mut self, turns: u64) {
        for _ in 0..turns {
            (0..WORKERS).for_each(|at| self.step_worker(0, at, 20, false));
            let now = self.now;
            let node = &mut self.nodes[0];
            node.log(now, 9);
            node.flush(now.mono_ms);
            node.prepare();
            node.read();
            self.wait(1);
        }
    }

    /// As a start, but shards may be down, and losses may have been accepted: another history begins.
    pub(super) fn open(&mut self) -> Vec<u16> {
        let down = self.nodes[0].open(self.now);
        self.ledger = Ledger::new(&self.placed, &self.nodes);
        self.copies.starts(0);
        for (shard, found) in self.nodes[0].found() {
            self.nodes[0].durable.with(shard, |kept| *kept = found);
        }
        down
    }
}
