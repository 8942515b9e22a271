//! What a user's shard tells the user's sessions about blocks, limits and a mute.

use chat_proto::{frame::Sanction, ids::UserId};

use crate::base::codec::codec_protobuf;

/// An update for a session, which applies it to the groups of its user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Restriction {
    /// All blocks of the user, which replace those that the session knew.
    Blocks {
        /// The users whom this one blocks, by rising id.
        blocked: Vec<UserId>,
        /// The users who block this one, by rising id.
        blockers: Vec<UserId>,
    },
    /// A block has begun or ended.
    Block {
        /// The other user.
        other: UserId,
        /// This user blocks the other one.
        is_blocked: bool,
        /// The other user blocks this one.
        is_blocker: bool,
    },
    /// The user may create no further group.
    GroupLimit,
    /// The user's mute in the whole app, if there is one.
    Mute(Option<Sanction>),
    /// The shard has reached this feature level, whose rules hold from now on.
    Level(u32),
}

impl Restriction {
    /// Whether the update says that nothing of its kind restricts the user.
    pub(crate) const fn is_empty(&self) -> bool {
        match self {
            Self::Blocks { blocked, blockers } => blocked.is_empty() && blockers.is_empty(),
            Self::Mute(mute) => mute.is_none(),
            Self::Level(_) => true,
            Self::Block { .. } | Self::GroupLimit => false,
        }
    }

    /// The memory that its lists take.
    #[must_use]
    pub fn bytes(&self) -> usize {
        match self {
            Self::Blocks { blocked, blockers } => {
                (blocked.len() + blockers.len()) * size_of::<UserId>()
            }
            Self::Mute(mute) => mute.as_ref().map_or(0, |it| it.reason.len()),
            Self::Block { .. } | Self::GroupLimit | Self::Level(_) => 0,
        }
    }
}

codec_protobuf!(Sanction);
