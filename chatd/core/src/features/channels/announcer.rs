//! Decides when a channel's home announces new entries. The first entry is announced at once, and
//! those that follow within a pause are coalesced.

use std::collections::{BTreeMap, BTreeSet};

use chat_proto::ids::GroupId;

/// The shortest pause between two announcements of a channel.
const MIN_PAUSE_MS: u64 = 10;
/// The pause grows by 1 ms for this many members, to 50 ms for the largest channel.
const MEMBERS_PER_PAUSE_MS: u64 = 2_500;

/// The channels of one home that had a new entry within their pause.
#[derive(Debug, Default)]
pub(crate) struct Announcer {
    /// The entry after which each channel has unannounced ones, if it has any.
    unannounced: BTreeMap<GroupId, Option<u64>>,
    due: BTreeSet<(u64, GroupId)>,
}

impl Announcer {
    pub(crate) fn appended(&mut self, now_ms: u64, group: GroupId, seq: u64) {
        let after_seq = self.unannounced.entry(group).or_insert_with(|| {
            self.due.insert((now_ms, group));
            None
        });
        after_seq.get_or_insert(seq - 1);
    }

    /// Takes a channel to announce, with the last entry that was announced.
    pub(crate) fn next(&mut self, now_ms: u64) -> Option<(GroupId, u64)> {
        while self.due_ms()? <= now_ms {
            let (_, group) = self.due.pop_first()?;
            if let Some(after_seq) = self.unannounced.remove(&group).flatten() {
                return Some((group, after_seq));
            }
        }
        None
    }

    /// Starts the pause after an announcement.
    pub(crate) fn pause(&mut self, now_ms: u64, group: GroupId, members: u32) {
        let pause_ms = MIN_PAUSE_MS + u64::from(members) / MEMBERS_PER_PAUSE_MS;
        self.unannounced.insert(group, None);
        self.due.insert((now_ms + pause_ms, group));
    }

    pub(crate) fn due_ms(&self) -> Option<u64> {
        self.due.first().map(|(due_ms, _)| *due_ms)
    }
}
