//! A node's scrub and repairs, as the simulation sees them.

use chat_node::repair::Notice;
use logstore::inspect;

use super::*;

impl Process {
    /// Sets the rate for the running process and for later ones.
    pub(crate) fn set_scrub_rate(&mut self, bytes_per_second: u64) {
        self.scrub_bytes_per_second = bytes_per_second;
        let workers = self.running.iter_mut().flat_map(|it| &mut it.node.workers);
        workers.for_each(|worker| worker.set_scrub_rate(bytes_per_second));
    }

    pub(super) fn note_repair(&mut self, notice: &Notice) {
        self.note(|| format!("{notice:?}"));
        match notice {
            Notice::Found(corrupt) => assert!(
                self.rots || self.has_corrupt_segments,
                "repair: a segment is called corrupt on a sound disk\n{corrupt}"
            ),
            Notice::Repaired { .. } => self.happened.once(Event::Repair),
            Notice::Resumed(_) => self.happened.once(Event::Resumed),
            Notice::Failing(_) | Notice::Cleared(..) => {}
        }
    }

    /// Whatever a repair has accepted is intact. Only a disk that rots may have changed the first
    /// files of a repair since they were verified.
    pub(super) fn check_accepted(&mut self, shard: ShardId, to: &ToWorker) {
        let (ToWorker::Repair(_, done), Some(store), false) = (to, self.store(shard), self.rots)
        else {
            return;
        };
        let mut is_merged = false;
        for meta in done.accepted() {
            is_merged |= store.segments().all(|own| own.name != meta.name);
            let path = meta.path_in(store.key());
            let findings = inspect::verify(&self.disk, &path);
            assert!(
                findings.is_ok_and(|findings| findings.is_empty()),
                "repair: a corrupt file is accepted\n{path}"
            );
        }
        self.happened
            .times(Event::RepairByMergedRun, is_merged.into());
    }
}
