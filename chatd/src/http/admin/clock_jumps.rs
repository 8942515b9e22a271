//! Reports jumps of the system clock, and message ids that an earlier jump left in the future.

use std::{
    sync::{Arc, PoisonError},
    time::Duration,
};

use chat_admin::ClockJump;
use chatd_core::base::time::Now;

use super::state::Admin;
use crate::base::clock;

const CHECK_EVERY: Duration = Duration::from_secs(1);
/// The shard threads are asked once in this many checks, and after a start or a jump.
const CHECKS_PER_STATUS: u32 = 60;
/// A smaller step does not affect the order of messages (R38).
const MIN_JUMP_MS: u64 = 4_000;

/// Logs each jump, and logs once when message ids are found ahead of the clock. It never returns.
pub(crate) async fn watch(admin: Arc<Admin>) {
    let mut before = clock::system();
    let mut checks_left = 0;
    let mut was_ahead = false;
    loop {
        if checks_left == 0
            && let Some(status) = admin.status().await
        {
            let ahead = status.shards.iter().filter(|it| it.is_ahead_of_clock());
            let ahead_ms = ahead.clone().map(|it| it.ids_ahead_ms).max();
            match ahead_ms {
                Some(ahead_ms) if !was_ahead => tracing::warn!(
                    ahead_ms,
                    shards = ahead.count(),
                    "stored message ids are ahead of the clock, so a clock has jumped back: check \
                     time synchronization, and see `chatctl doctor`"
                ),
                None if was_ahead => tracing::info!("the clock has caught up with all message ids"),
                _ => {}
            }
            was_ahead = ahead_ms.is_some();
            // Replicas that still replay their logs may not have the highest id yet.
            checks_left = if status.ready { CHECKS_PER_STATUS } else { 1 };
        }
        tokio::time::sleep(CHECK_EVERY).await;
        checks_left = checks_left.saturating_sub(1);
        let now = clock::system();
        if let Some(jump) = jump_between(before, now) {
            tracing::warn!(
                by_ms = jump.by_ms,
                "the system clock jumped, or the machine was suspended: check time synchronization"
            );
            let last = admin.last_clock_jump.lock();
            *last.unwrap_or_else(PoisonError::into_inner) = Some(jump);
            checks_left = 0;
        }
        before = now;
    }
}

fn jump_between(before: Now, now: Now) -> Option<ClockJump> {
    let expected_ms = before.unix_ms + (now.mono_ms - before.mono_ms);
    let by_ms = now.unix_ms.wrapping_sub(expected_ms).cast_signed();
    let unix_ms = now.unix_ms;
    (by_ms.unsigned_abs() >= MIN_JUMP_MS).then_some(ClockJump { by_ms, unix_ms })
}
