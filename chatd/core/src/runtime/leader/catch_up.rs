//! Sends pages of events and receipts to sessions that are behind.

use super::Leading;
use crate::replication::store::ShardStore;
use crate::runtime::shared::Shared;
use crate::shard::leader::delivery::Wanted;

/// The most catch-up pages that a shard serves in one pass.
const PAGES_PER_PASS: usize = 16;
/// How long a session on a busy node waits for its next page.
const BUSY_MS: u64 = 20;

impl<S: ShardStore> Leading<'_, S> {
    /// Sends pages of events and receipts to sessions that are behind.
    pub(crate) fn send_pages(&mut self, shared: &mut Shared) {
        for _ in 0..PAGES_PER_PASS {
            let Some((session, wanted)) = self.leader.delivery.next_wanted(shared.now.mono_ms)
            else {
                break;
            };
            let (Wanted::Events { user, .. } | Wanted::Receipts { user, .. }) = wanted;
            if shared.out.busy.contains(&session.node) {
                self.leader.delivery.hold(session);
                let due_ms = shared.now.mono_ms + BUSY_MS;
                self.leader.sessions.postponed.insert((due_ms, session));
                continue;
            }
            if let Some(wait_ms) = self
                .leader
                .rate_limiter
                .waits_for_pages_ms(shared.now, user)
            {
                self.leader.delivery.hold(session);
                let due_ms = shared.now.mono_ms + u64::from(wait_ms);
                self.leader.sessions.postponed.insert((due_ms, session));
                continue;
            }
            self.page(shared, session, wanted);
            if self.state.stopped.is_some() {
                break;
            }
        }
    }

    /// Offers pages again to the postponed sessions whose wait is over.
    pub(super) fn release_postponed(&mut self, now_ms: u64) {
        let postponed = &mut self.leader.sessions.postponed;
        while let Some((_, session)) = postponed.first().copied().filter(|of| of.0 <= now_ms) {
            postponed.pop_first();
            self.leader.delivery.release(session);
        }
    }
}
