//! The work that a leader does in each pass without being asked, including everything that its timers
//! trigger.

use chat_proto::error::{Code, Refusal};

use super::Leading;
use crate::replication::store::{ShardStore, Unreadable};
use crate::runtime::shared::Shared;

impl<S: ShardStore> Leading<'_, S> {
    /// Does all the work that a leader can do now.
    pub(crate) fn advance(&mut self, shared: &mut Shared) -> Result<(), Unreadable> {
        self.release_writes(shared);
        self.propose_split(shared);
        if !self.state.has_map(&shared.settings.map) {
            self.propose(shared);
            return Ok(());
        }
        if !shared.finishing {
            self.resume_after_cut(shared);
            self.on_time(shared)?;
            self.plan_compaction(shared)?;
        }
        self.report_size(shared);
        self.advance_move(shared)?;
        self.advance_split(shared)?;
        self.propose(shared);
        self.read_confirmed(shared);
        Ok(())
    }

    /// Runs the timers that have expired.
    fn on_time(&mut self, shared: &mut Shared) -> Result<(), Unreadable> {
        let now_ms = shared.now.mono_ms;
        self.commit_level(shared);
        self.repeat_settings(shared);
        self.release_postponed(now_ms);
        self.propose_acks(shared)?;
        self.run_outbox_timers(shared)?;
        let (features, mut cx) = self.features(shared);
        features.on_time(&mut cx)?;
        self.leader.notify_receipt_subscribers(shared);
        let before_ms = now_ms.saturating_sub(shared.settings.slow_consumer_ms);
        for session in self.leader.delivery.slow(before_ms) {
            shared.counters.slow_consumers += 1;
            let late = "the session was behind without CREDIT or ACK for too long: connect again and resume";
            let refusal = Refusal::new(Code::SlowConsumer, late);
            self.close(shared, session, refusal);
        }
        Ok(())
    }
}
