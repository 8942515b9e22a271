//! Decides when a channel's home announces new entries. The first entry is announced at once, and
//! those that follow within a pause are coalesced. An announcement signals every member who is online, so the pause
//! of a channel that stays busy grows until its signals take a bounded share of the cluster.

use std::collections::{BTreeMap, BTreeSet};

use chat_proto::ids::GroupId;

/// The shortest pause between two announcements of a channel.
const MIN_PAUSE_MS: u64 = 10;
/// The pause grows by 1 ms for this many members, to 50 ms for the largest channel.
const MEMBERS_PER_PAUSE_MS: u64 = 2_500;

/// A busy channel's pause grows up to 1 ms for this many members, which makes 10,000 signals a second.
const BUSY_MEMBERS_PER_PAUSE_MS: u64 = 10;
const MAX_PAUSE_MS: u64 = 1_000;

#[derive(Debug, Default)]
struct Paused {
    /// The entry after which it has unannounced ones, if it has any.
    after_seq: Option<u64>,
    pause_ms: u64,
}

/// The channels of one home that had a new entry within their pause.
#[derive(Debug, Default)]
pub(crate) struct Announcer {
    paused: BTreeMap<GroupId, Paused>,
    due: BTreeSet<(u64, GroupId)>,
}

impl Announcer {
    pub(crate) fn appended(&mut self, now_ms: u64, group: GroupId, seq: u64) {
        let paused = self.paused.entry(group).or_insert_with(|| {
            self.due.insert((now_ms, group));
            Paused::default()
        });
        paused.after_seq.get_or_insert(seq - 1);
    }

    /// Takes a channel to announce, with the last entry that was announced.
    pub(crate) fn next(&mut self, now_ms: u64) -> Option<(GroupId, u64)> {
        while self.due_ms()? <= now_ms {
            let (_, group) = self.due.pop_first()?;
            if let Some(after_seq) = self
                .paused
                .get_mut(&group)
                .and_then(|it| it.after_seq.take())
            {
                return Some((group, after_seq));
            }
            self.paused.remove(&group);
        }
        None
    }

    /// Starts the pause after an announcement.
    pub(crate) fn pause(&mut self, now_ms: u64, group: GroupId, members: u32) {
        let (members, paused) = (u64::from(members), self.paused.entry(group).or_default());
        let most_ms = (members / BUSY_MEMBERS_PER_PAUSE_MS).min(MAX_PAUSE_MS);
        let grown_ms = (paused.pause_ms + paused.pause_ms / 4).min(most_ms);
        paused.pause_ms = grown_ms.max(MIN_PAUSE_MS + members / MEMBERS_PER_PAUSE_MS);
        self.due.insert((now_ms + paused.pause_ms, group));
    }

    pub(crate) fn due_ms(&self) -> Option<u64> {
        self.due.first().map(|(due_ms, _)| *due_ms)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_of_a_busy_channel_grows_and_one_without_entries_ends_that() {
        let (mut announcer, group, mut now_ms) = (Announcer::default(), GroupId(1), 0);
        let mut pause_after = |announcer: &mut Announcer| {
            announcer.appended(now_ms, group, 1);
            assert_eq!(announcer.next(now_ms), Some((group, 0)));
            announcer.pause(now_ms, group, 1_000);
            let began_ms = std::mem::replace(&mut now_ms, announcer.due_ms().unwrap());
            now_ms - began_ms
        };
        let pauses = [(); 20].map(|()| pause_after(&mut announcer));
        assert_eq!([pauses[0], pauses[1], pauses[19]], [10, 12, 100]);
        assert_eq!(announcer.next(u64::MAX), None);
        assert_eq!(pause_after(&mut announcer), 10);
    }
}
