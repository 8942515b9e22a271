//! What every family of rows must declare. [`family`] has the table, and the other modules have the keys and values
//! of the rows that more than one feature reads.

pub mod account;
pub mod action;
pub mod app_move;
pub(crate) mod block;
pub mod channel;
pub mod directory;
pub mod division;
pub mod erasure;
pub mod family;
pub mod group;
pub(crate) mod imported;
pub mod keys;
pub(crate) mod log;
pub mod marks;
pub mod moderation;
pub(crate) mod overlay;
pub mod permissions;
pub mod policy;
pub mod progress;
pub mod queue;
pub(crate) mod removed;
pub mod settings;
pub(crate) mod thread_mark;
pub mod trimming;

use crate::base::level::Feature;

/// The declaration of one family of rows. No field has a default.
#[derive(Clone, Copy, Debug)]
pub struct Family {
    /// The number in the keys. It fixes the family's shape in the engine, and never changes.
    pub number: u8,
    /// The name of the family's constant.
    pub name: &'static str,
    /// The family's sub-key and value in words.
    pub layout: &'static str,
    /// The owner whose inbox key the rows have.
    pub owner: Owner,
    /// The feature that introduced the family, or `None` if every level has it.
    pub feature: Option<Feature>,
    /// What retention does to the rows.
    pub expiry: Expiry,
    /// Everything that the erasure of a user does to the rows.
    pub erasure: &'static [Erasure],
    /// What the export of a user shows of the rows.
    pub export: Export,
    /// What a doubling of the shards does to the rows.
    pub division: Division,
    /// What the move of an app to another cluster does with the rows.
    pub moves: WhenMoved,
}

/// The owner of a row, whose inbox key decides its shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Owner {
    /// A user.
    User,
    /// A group, at its home.
    Group,
    /// A user or a group.
    UserOrGroup,
    /// The shard itself, whose rows have the inbox key 0.
    Shard,
}

/// What retention does to a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expiry {
    /// The row stays until a command deletes it.
    Never,
    /// The row expires with the run that holds it.
    WithRun,
    /// The row expires by the time in its client id.
    WithId,
}

/// What the erasure of a user does to a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Erasure {
    /// The row holds nothing about any user.
    NotPersonal,
    /// The row is deleted with the user's inbox.
    WithInbox,
    /// The row belongs to the shard, and the command that deletes the user's inbox deletes it too.
    BesideInbox,
    /// The row is deleted when the erasure removes the user from the group.
    WithMembership,
    /// The row is deleted when its work is done, for which the erasure waits.
    Drained,
    /// Reads mask the user's data in the row, and a purge round removes it from the disk.
    Masked(Mask),
    /// The erasure leaves this behind.
    Keeps(&'static str),
}

/// The kind of value that a rewrite redacts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mask {
    /// An event of an inbox.
    InboxEvent,
    /// An event of a group's log.
    GroupEvent,
    /// The newest edit of a message in a group's log.
    GroupEdit,
    /// The name of the user, or of the encrypted group, whose id is at this offset of the sub-key.
    Name(usize),
    /// The name of an encrypted group at its home.
    GroupName,
    /// The counts of a message's reactions.
    Counts,
    /// One user's reactions to a message.
    Reactions,
    /// The digest of a request, and the group's name in its answer.
    Digest,
    /// An event of a webhook or push queue.
    QueuedEvent,
    /// The name and the reason of a group's ban or mute.
    Sanction,
    /// The names, the reason and the message of a report.
    Report,
}

/// What the export of a user shows of a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Export {
    /// The row appears in lines of this type.
    As(&'static str),
    /// The row is an index, a counter or state of the cluster.
    Internal,
    /// The row is about the user, and the export omits it.
    Omitted,
}

/// Which of a parent and its child has a row after a doubling.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Division {
    /// The shard of the row's own inbox key.
    WithOwner,
    /// The shard of the inbox key at this offset of the sub-key.
    ByKey(usize),
    /// The shard of the user or group whose id is at this offset of the sub-key.
    ById(usize),
    /// The shard of the reported message.
    WithMessage,
    /// The shard of the queued event's inbox or group. The key does not name it, so the other shard deletes the row.
    WithEvent,
    /// Both shards have the row.
    Copied,
    /// Neither shard has the row, because a shard is sealed only when it has no such row.
    Emptied,
    /// The parent has the row. The child's Split deletes the rows, so there is at most one for each shard.
    ParentOnly,
    /// Only shard 0 has the row, and it never splits.
    SystemOnly,
}

/// What the export and the import of an app do with a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WhenMoved {
    /// The export has the row. A shard's own row needs code in `features::app_move`, and so does a value with a log
    /// index or a shard's number.
    Carried,
    /// The import writes the row anew from those that it carries.
    Derived,
    /// The row stays behind, and the export names it for the operator.
    Listed,
    /// The row is state of this cluster, or work that this cluster finishes.
    Stays,
}

impl Family {
    /// How a rewrite redacts the rows, if it does.
    pub(crate) fn mask(&self) -> Option<Mask> {
        self.erasure.iter().find_map(|erasure| match erasure {
            Erasure::Masked(mask) => Some(*mask),
            _ => None,
        })
    }
}

#[cfg(test)]
mod tests;
