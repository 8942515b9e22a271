//! What all devices have learned of the channel and the accounts, and the rules that compare it.

use std::collections::{BTreeMap, BTreeSet};

use chat_proto::frame::{self, event::What, group_change::Kind, operation};

use super::user_id;

/// An entry of the channel's log, as far as every reader must agree on it.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Entry {
    msg_id: i64,
    sender: u64,
    what: Said,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Said {
    Message,
    Joined(Vec<u64>),
    Left(Vec<u64>),
    Operation { target: i64, deletes: bool },
}

/// The shared record of one run.
#[derive(Debug, Default)]
pub(crate) struct Record {
    pub(super) channel: Option<u64>,
    log: BTreeMap<u64, Entry>,
    /// Each user with each entry whose content the user was given.
    read: BTreeSet<(u64, u64)>,
    /// The ids of acknowledged entries.
    acknowledged: BTreeMap<u64, i64>,
    /// The messages whose deletion was acknowledged, in that order.
    pub(super) deleted: Vec<i64>,
    /// The devices of the user with two whose revocation was acknowledged.
    pub(super) revoked: BTreeSet<u64>,
    /// That user's token cutoff, as it was last asked for and last acknowledged.
    pub(crate) cutoff_asked: u64,
    pub(crate) cutoff: u64,
    /// HELLOs with a revoked device or token that were refused.
    pub(crate) refused: u64,
    /// Retention is on, so entries may be missing.
    pub(crate) may_expire: bool,
    /// The log is complete, and devices ask for their unread counts.
    pub(crate) counts_unread: bool,
}

impl Record {
    pub(crate) const fn has_channel(&self) -> bool {
        self.channel.is_some()
    }

    /// The newest entry that anybody has heard of.
    pub(super) fn head(&self) -> u64 {
        let seqs = self
            .log
            .keys()
            .next_back()
            .max(self.acknowledged.keys().next_back());
        seqs.copied().unwrap_or(0)
    }

    pub(crate) fn entries(&self) -> u64 {
        self.log.len() as u64
    }

    /// One of the newest messages, of one user if `of` names one.
    pub(super) fn recent_message(&self, of: Option<u64>, skip: usize) -> Option<i64> {
        let is_wanted = |it: &&Entry| of.is_none_or(|user| it.sender == user_id(user).0);
        let newest = self
            .log
            .values()
            .rev()
            .filter(|it| it.what == Said::Message);
        newest.filter(is_wanted).nth(skip).map(|it| it.msg_id)
    }

    pub(super) fn acknowledge(&mut self, seq: u64, msg_id: i64) {
        self.acknowledged.insert(seq, msg_id);
    }

    /// Records an entry that a user was given. Everybody must be given the same.
    pub(super) fn given(&mut self, user: u64, event: &frame::Event) {
        assert_eq!(
            *self.channel.get_or_insert(event.conversation),
            event.conversation
        );
        let what = match &event.what {
            Some(What::Message(_)) => Said::Message,
            Some(What::GroupChange(change)) => {
                let users = change.members.iter().map(|it| it.user).collect();
                match change.kind() {
                    Kind::Created | Kind::Added => Said::Joined(users),
                    _ => Said::Left(users),
                }
            }
            Some(What::Operation(op)) => Said::Operation {
                target: op.target,
                deletes: matches!(op.kind, Some(operation::Kind::Deleted(_))),
            },
            None => return,
        };
        let (msg_id, sender) = (event.msg_id, event.sender);
        let entry = Entry {
            msg_id,
            sender,
            what,
        };
        let known = self
            .log
            .entry(event.group_seq)
            .or_insert_with(|| entry.clone());
        assert!(
            *known == entry,
            "channels: two entries have one number\n{known:?}, {event:?}"
        );
        self.read.insert((user, event.group_seq));
    }

    /// The join that makes a user a member at an entry. A user's own removal still counts.
    fn join(&self, user: u64, seq: u64) -> Option<&Entry> {
        let user = user_id(user).0;
        let (_, change) = self
            .log
            .range(..=seq)
            .rfind(|(at, entry)| match &entry.what {
                Said::Joined(users) => users.contains(&user),
                Said::Left(users) => users.contains(&user) && **at < seq,
                _ => false,
            })?;
        matches!(change.what, Said::Joined(_)).then_some(change)
    }

    pub(super) fn is_member(&self, user: u64, seq: u64) -> bool {
        self.join(user, seq).is_some()
    }

    /// The messages of others since a member's join that were not deleted.
    pub(super) fn unread(&self, user: u64) -> u64 {
        let joined_id = self.join(user, u64::MAX).map_or(i64::MAX, |it| it.msg_id);
        let is_deleted = |target| {
            let deletion = Said::Operation {
                target,
                deletes: true,
            };
            self.log.values().any(|it| it.what == deletion)
        };
        let others = self.log.values().filter(|it| it.sender != user_id(user).0);
        let new = others.filter(|it| it.what == Said::Message && it.msg_id > joined_id);
        new.filter(|it| !is_deleted(it.msg_id)).count() as u64
    }

    /// Checks the complete log: it has what was acknowledged, and nobody has read an entry, or an
    /// operation on an entry, from outside their membership.
    pub(crate) fn compare(&self) {
        assert!(
            self.entries() == self.head(),
            "channels: nobody has some of the entries"
        );
        for (seq, msg_id) in &self.acknowledged {
            assert!(
                self.log[seq].msg_id == *msg_id,
                "channels: an acknowledged entry is not in the log\n{seq}"
            );
        }
        for (user, seq) in &self.read {
            let entry = &self.log[seq];
            let about = match entry.what {
                Said::Operation { target, .. } => target,
                _ => entry.msg_id,
            };
            assert!(
                self.join(*user, *seq)
                    .is_some_and(|join| join.msg_id <= about),
                "channels: a user has read an entry from outside the membership\nc{user}, {seq}: {entry:?}"
            );
        }
    }
}
