//! One pass over a shard: it processes Raft's `Ready`s, applies committed entries, and runs the leader's work.

use super::shard::Shard;
use crate::replication::replica::ToPersist;
use crate::replication::store::{ShardStore, Unreadable};
use crate::runtime::interface::Effect;
use crate::runtime::shared::Shared;

/// The most `Ready`s that are processed in one go. After a start, Raft hands out all committed entries
/// 1 MiB at a time, and other shards must run in between.
const READIES_PER_PASS: usize = 4;

impl<S: ShardStore> Shard<S> {
    /// Does all the work that can be done now. Returns true if another pass can do more.
    pub(crate) fn advance(&mut self, shared: &mut Shared) -> bool {
        let more = match self.try_advance(shared) {
            Ok(more) => more && self.state.stopped.is_none(),
            Err(unreadable) => {
                self.state.stop(unreadable.to_string());
                false
            }
        };
        if let Some(stopped) = &mut self.state.stopped
            && !stopped.told
        {
            stopped.told = true;
            let reason = stopped.reason.clone();
            self.end_leadership(shared);
            // A stopped shard never writes its proposals, so their WAL space is returned.
            shared.wal_space.put_back(self.state.unsent.take_all());
            shared.effects().push(Effect::Stop {
                shard: self.state.id,
                reason,
            });
        }
        if let Some(leader) = &mut self.leader {
            leader
                .delivery
                .drain(|session, message| shared.out.tell(session, message));
        }
        self.leaderless = self.leaderless_at(shared.now);
        more
    }

    fn try_advance(&mut self, shared: &mut Shared) -> Result<bool, Unreadable> {
        if self.state.stopped.is_some() {
            return Ok(false);
        }
        self.hear_peers(shared);
        self.take_ready(shared)?;
        // A shard that stopped while applying proposes nothing more. Its waiters are notified.
        if self.state.stopped.is_some() {
            return Ok(false);
        }
        if let Some(mut leading) = self.leading() {
            leading.advance(shared)?;
            self.take_ready(shared)?;
        }
        if let Some(mut leading) = self.leading() {
            leading.send_pages(shared);
            if leading.state.has_map(&shared.settings.map) {
                leading.send_to_other_shards(shared)?;
            }
        }
        let leader = self.leader.as_ref();
        let more = leader.is_some_and(|leader| leader.has_more(shared.now.mono_ms));
        let to_apply = self.is_time_to_apply(shared) && !self.must_wait(shared);
        Ok(more || to_apply || self.state.replica.has_ready())
    }

    /// Processes `Ready`s and applies committed entries. Raft keeps running even while applying is
    /// blocked.
    fn take_ready(&mut self, shared: &mut Shared) -> Result<(), Unreadable> {
        self.apply_committed(shared)?;
        for _ in 0..READIES_PER_PASS {
            let Some(taken) = self.state.replica.take() else {
                break;
            };
            self.tell_peers(shared, taken.messages);
            if let Some(persist) = taken.persist {
                self.persist(shared, persist);
            }
            if let Some(committed) = taken.committed {
                assert!(
                    committed > self.committed,
                    "what is committed was taken back"
                );
                self.committed = committed;
            }
            if let Some(leader) = &mut self.leader {
                for (round, position) in taken.confirmed {
                    leader.reads.confirm(round, position);
                }
            }
            self.apply_committed(shared)?;
        }
        let waits = self.leader.is_some() || !self.early.is_empty();
        if waits && !self.may_lead_soon() {
            self.end_leadership(shared);
        }
        Ok(())
    }

    fn persist(&mut self, shared: &mut Shared, persist: ToPersist) {
        self.state
            .unsent
            .sent(&persist.entries, &mut shared.wal_space);
        if let Some(leader) = &mut self.leader {
            let bytes = || persist.entries.iter().map(|it| it.payload.len()).sum();
            leader.throttle.charge(shared.now.mono_ms, bytes);
        }
        let shard = self.state.id;
        shared.effects().push(Effect::Persist(shard, persist));
    }
}
