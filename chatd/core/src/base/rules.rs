//! The state machine's rules for each batch format.
//!
//! An entry is always applied by the rules under which it was proposed. Entries that are not yet in
//! segments are replayed at the next start, possibly by a newer binary, and must produce the same rows.
//!
//! A rule therefore changes only with a new format. Each difference is a named predicate of [`Rules`], and
//! the state machine keeps the older behaviour beside the newer one.
//!
//! | format | written by | changes |
//! | --- | --- | --- |
//! | 1 | the first release | |
//! | 2 | later releases, until finalization | `after` advances an id by seconds, not by a day; the body size is checked after deduplication; the order of a SEND is checked last; group changes are not incoming messages; an addition's event names only those who join; a mark that arrives after its member's removal is kept; marks are rounded down to a message |
//! | 3 | feature level 3 | the commands and settings of that level may appear; a flush records its time; a group records its departures; message ids rise per conversation, and return to the clock after a jump; the time at which a device was seen can fall |
//! | 4 | feature level 4 | edits and expiry need a purge round; a deletion reaches copies that outlive the original; nobody acts on a message that they never had; an erased name stays unused until it signs in; blocks apply to marks and encrypted groups; deleted account data, revoked devices and created groups are limited; push tokens have owners; queued events can be leased; members are reconciled after a data loss; flushes and merges write segments of format 2; deletions name their messages; last-seen times are stored; apps and groups have permissions; users can be banned, muted and reported; users and groups are listed; history can be imported; threads, pins and mentions have rows |
//! | 5 | feature level 5 | an expired message takes replies and pins, and its deletion reaches more copies; an operation's id follows its group's events; a mute covers changes of a group; a visible thread takes replies without its root; threads are indexed by user; commands carry no erased names; the names of deleted groups are purged; a new account can react to earlier messages; unread counts follow deletions after a new join; a group's home lists who has hidden each message; reactions go with their message, and their removal reaches former members; a new account inherits no report; long runs have larger parts; shards can double |
//! | 6 | feature level 6 | while the push queue is long, a busy group notifies its members once in an interval; a member's waiting device may reset an encrypted group; a one-to-one conversation has a derived id; files end with their messages; a reported file frees its id and its quota; a user has at most 25 reactions to a message; a thread's mark reaches the inbox; an edit names all who have hidden its message; a client id may lack a time |
//! | 7 | feature level 7 | a revoked device's tokens are refused; devices without a subscription or keys are evicted first; a removed member cannot join again; bans and mutes outlast an erasure; only the backend lifts its own, and changes a permission that it has reserved; a group that the backend manages gets no new owner; unset rights to create groups and channels follow `start_direct`; an erasure records its idempotency key and whether it found an account; a replaced hook keeps `fail_closed`; files are counted by reference, and their names are purged; an erasure with messages covers group names and the reasons of bans and mutes; an edit takes the replaced text from former members and blockers; operations follow any number of departures; sign-outs are forgotten before revocations; a thread's mark that does not rise writes nothing |

use super::level::Level;

/// The rules of one format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Rules {
    /// Written by the first release.
    One = 1,
    /// Written at the initial feature level.
    Two = 2,
    /// Written from feature level 3 on.
    Three = 3,
    /// Written from feature level 4 on.
    Four = 4,
    /// Written from feature level 5 on.
    Five = 5,
    /// Written from feature level 6 on.
    Six = 6,
    /// Written from feature level 7 on.
    Seven = 7,
}

impl Rules {
    /// The newest rules.
    pub(crate) const NEWEST: Self = Self::written_at(Level::SUPPORTED);

    /// The rules that a shard writes once it has applied settings with this level.
    #[must_use]
    pub const fn written_at(level: Level) -> Self {
        match level.0 {
            ..3 => Self::Two,
            3 => Self::Three,
            4 => Self::Four,
            5 => Self::Five,
            6 => Self::Six,
            7.. => Self::Seven,
        }
    }

    /// The format number that a log entry carries.
    #[must_use]
    pub const fn format(self) -> u8 {
        self as u8
    }

    /// The rules of a format; none if a newer version wrote it.
    #[must_use]
    pub const fn of(format: u8) -> Option<Self> {
        match format {
            1 => Some(Self::One),
            2 => Some(Self::Two),
            3 => Some(Self::Three),
            4 => Some(Self::Four),
            5 => Some(Self::Five),
            6 => Some(Self::Six),
            7 => Some(Self::Seven),
            _ => None,
        }
    }

    /// Devices have names and can be revoked, and groups can be channels.
    pub(crate) fn has_accounts_and_channels(self) -> bool {
        self >= Self::Three
    }

    /// A flush records its time, which retention needs.
    pub(crate) fn dates_flushes(self) -> bool {
        self >= Self::Three
    }

    /// A device joins an encrypted group without help, and a one-to-one conversation has a derived id.
    pub(crate) fn has_self_join_and_direct_groups(self) -> bool {
        self >= Self::Six
    }

    /// A file ends with its messages, and one that only a report keeps takes neither its id nor its user's quota.
    pub(crate) fn binds_files(self) -> bool {
        self >= Self::Six
    }

    /// Messages and stored values list the files that they name, and a purge round removes the name of a deleted file.
    pub(crate) fn counts_file_references(self) -> bool {
        self >= Self::Seven
    }

    /// One user cannot use up the reactions of a message.
    pub(crate) fn limits_own_reactions(self) -> bool {
        self >= Self::Six
    }

    /// The inbox knows the marks of its user in the threads of groups, and the thread of a mention in a channel.
    pub(crate) fn copies_thread_marks(self) -> bool {
        self >= Self::Six
    }

    /// An edit names every member who reads its message from the home, and has hidden it.
    pub(crate) fn names_all_hiders(self) -> bool {
        self >= Self::Six
    }

    /// A client id with the time 0 is deduplicated until the run of its first answer expires.
    pub(crate) fn takes_undated_ids(self) -> bool {
        self >= Self::Six
    }

    /// A thread's mark that does not rise writes nothing, so an imported inbox does not count as changed.
    pub(crate) fn skips_repeated_thread_marks(self) -> bool {
        self >= Self::Seven
    }

    /// A new device evicts one without a push subscription or keys, if there is any.
    pub(crate) fn evicts_plain_devices_first(self) -> bool {
        self >= Self::Seven
    }

    /// A member whom somebody else has removed cannot join again without being added.
    pub(crate) fn holds_removals(self) -> bool {
        self >= Self::Seven
    }

    /// An erasure leaves the user's bans and mutes in force, without their reasons.
    pub(crate) fn keeps_sanctions_of_erased_users(self) -> bool {
        self >= Self::Seven
    }

    /// No user lifts or replaces a ban or a mute that the backend has set in a group.
    pub(crate) fn protects_backend_sanctions(self) -> bool {
        self >= Self::Seven
    }

    /// An erasure leaves a group without an owner if the backend manages its roles.
    pub(crate) fn leaves_succession_to_backend(self) -> bool {
        self >= Self::Seven
    }

    /// No user changes a permission that the backend has reserved for itself in a group.
    pub(crate) fn protects_reserved_permissions(self) -> bool {
        self >= Self::Seven
    }

    /// Until the backend sets them, the right to create groups follows the one to start direct conversations, and the right
    /// to create channels follows the one to create groups.
    pub(crate) fn derives_unset_rights(self) -> bool {
        self >= Self::Seven
    }

    /// An erasure records its idempotency key, and whether the name had an account.
    pub(crate) fn records_erasure_requests(self) -> bool {
        self >= Self::Seven
    }

    /// An erasure with messages covers the names that the user gave to groups, and the reasons of bans and mutes.
    pub(crate) fn erases_group_texts(self) -> bool {
        self >= Self::Seven
    }

    /// An edit takes the replaced text from the former members and the blocker, who do not get the new one.
    pub(crate) fn drops_replaced_texts(self) -> bool {
        self >= Self::Seven
    }

    /// An operation reaches all former members, in several steps if there are many.
    pub(crate) fn follows_all_departures(self) -> bool {
        self >= Self::Seven
    }

    /// The command that replaces a hook can keep its `fail_closed`.
    pub(crate) fn keeps_failure_mode_of_hooks(self) -> bool {
        self >= Self::Seven
    }

    /// A group's home records who leaves, which deletions need.
    pub(crate) fn records_departures(self) -> bool {
        self >= Self::Three
    }

    /// Deletion, erasure and blocks hold across features, and every list of a user has a limit.
    pub(crate) fn has_privacy(self) -> bool {
        self >= Self::Four
    }

    /// The verification of a backup does not count for the next destination.
    pub(crate) fn verifies_each_destination(self) -> bool {
        self >= Self::Seven
    }

    /// Apps and groups have permissions, and a group's home keeps the newest edit of each message.
    pub(crate) fn has_permissions(self) -> bool {
        self >= Self::Four
    }

    /// Threads, pins and mentions have rows.
    pub(crate) fn has_threads(self) -> bool {
        self >= Self::Four
    }

    /// The shards of a group's members follow its home after a data loss.
    pub(crate) fn reconciles_members(self) -> bool {
        self >= Self::Four
    }

    /// Flushes and merges write segments of format 2, so a purge round can find the runs of a message.
    #[must_use]
    pub fn writes_segment_format_2(self) -> bool {
        self >= Self::Four
    }

    /// A push token belongs to the device that subscribed last, and a user who is being erased has none.
    pub(crate) fn push_tokens_have_owners(self) -> bool {
        self >= Self::Four
    }

    /// An outcome can lease a queued event, delay its retry, and exclude devices from that retry.
    pub(crate) fn leases_queued_events(self) -> bool {
        self >= Self::Four
    }

    /// A deletion lowers the unread count exactly if the inbox has the message, also after a new join.
    pub(crate) fn withdraws_earlier_copies(self) -> bool {
        self >= Self::Five
    }

    /// A new account can react to the messages, and mark the threads, from before the erasure of its name.
    pub(crate) fn stores_acts_of_new_accounts(self) -> bool {
        self >= Self::Five
    }

    /// While the push queue is long, a busy group notifies its members once in an interval.
    pub(crate) fn paces_notifications(self) -> bool {
        self >= Self::Six
    }

    /// The leader takes erased names out of commands, which keeps them out of the WAL.
    pub(crate) fn omits_erased_names(self) -> bool {
        self >= Self::Five
    }

    /// A purge round removes the names of deleted groups from all rows.
    pub(crate) fn purges_group_names(self) -> bool {
        self >= Self::Five
    }

    /// A member who can see a thread can answer in it, whatever has become of the root.
    pub(crate) fn continues_visible_threads(self) -> bool {
        self >= Self::Five
    }

    /// The threads in which a user takes part are indexed across conversations.
    pub(crate) fn indexes_threads_by_user(self) -> bool {
        self >= Self::Five
    }

    /// A message takes replies and pins after it has expired in the committing shard. Its deletion then also
    /// reaches edits without their message, and those who left before feature level 4.
    pub(crate) fn acts_on_expired_messages(self) -> bool {
        self >= Self::Five
    }

    /// A group's home names those who have hidden a message in the copies of an operation on it.
    pub(crate) fn names_hiders(self) -> bool {
        self >= Self::Five
    }

    /// The removal of a reaction reaches former members, and a purge round removes the reactions of a deleted message.
    pub(crate) fn removes_reactions(self) -> bool {
        self >= Self::Five
    }

    /// A report belongs to the accounts of its time, and a repetition that has missed a change of it is refused.
    pub(crate) fn revises_reports(self) -> bool {
        self >= Self::Five
    }

    /// The later parts of a merge's output are larger than the first ones.
    pub(crate) fn merges_into_large_parts(self) -> bool {
        self >= Self::Five
    }

    /// A new session vouches for the ids that other shards have put into its user's inbox.
    pub(crate) fn vouches_for_inbox(self) -> bool {
        self >= Self::Five
    }

    /// A mute covers the texts of a group's changes.
    pub(crate) fn moderates_group_changes(self) -> bool {
        self >= Self::Five
    }

    /// An operation's id is above those of its group's earlier events.
    pub(crate) fn numbers_operations_in_their_group(self) -> bool {
        self >= Self::Five
    }

    /// `after` counts up to a day ahead of the clock, and a higher value is capped at that.
    pub(crate) fn after_is_capped_at_one_day(self) -> bool {
        self < Self::Two
    }

    /// Each id is above all earlier ids of its shard, and `after` counts for seconds only, so a
    /// clock that was ahead dates the whole shard ahead and puts answers before their questions.
    pub(crate) fn ids_rise_per_shard(self) -> bool {
        self < Self::Three
    }

    /// A device that was seen while the clock was ahead keeps that time, and is evicted last.
    pub(crate) fn seen_times_only_rise(self) -> bool {
        self < Self::Three
    }

    /// An oversized body is refused before deduplication.
    pub(crate) fn size_before_dedup(self) -> bool {
        self < Self::Two
    }

    /// A SEND whose predecessor failed gets OUT_OF_ORDER, even if it would itself be refused permanently.
    pub(crate) fn turn_before_rights(self) -> bool {
        self < Self::Two
    }

    /// A group change counts as an incoming message of the members, so it is unread and marks can refer to
    /// it.
    pub(crate) fn changes_are_incoming(self) -> bool {
        self < Self::Two
    }

    /// The event of an addition also names who was a member before.
    pub(crate) fn additions_name_members(self) -> bool {
        self < Self::Two
    }

    /// A mark can be any number up to the last message's id. Otherwise it is rounded down to a message, so
    /// that marks change no more often than messages arrive.
    pub(crate) fn marks_are_any_number(self) -> bool {
        self < Self::Two
    }

    /// A mark is dropped if its reader is no longer a member when it reaches the group.
    pub(crate) fn marks_of_members_only(self) -> bool {
        self < Self::Two
    }
}

/// Rewrites a payload as a binary of this format would have written it. Only the first byte differs.
#[cfg(test)]
pub(crate) fn in_format(payload: bytes::Bytes, rules: Rules) -> bytes::Bytes {
    let mut payload = payload.to_vec();
    payload[0] = rules.format();
    payload.into()
}
