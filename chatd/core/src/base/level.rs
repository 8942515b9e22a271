//! Feature levels, which decide what a node may write and what a cluster serves.
//!
//! Three rules make a rolling upgrade safe:
//!
//! 1. A node raises its level only after its data directory refuses older binaries.
//! 2. A node sends only to peers that have raised their level to its own.
//! 3. The leader of shard 0 commits its own level to the cluster's settings, and a shard writes new
//!    formats only after it has applied them.
//!
//! A new format therefore never reaches a data directory that an older binary can open. Raising the
//! level of one node is enough to finalize the cluster, so a crash cannot leave that half done.
//!
//! A gate asks [`Level::has`], and never compares with [`Level::SUPPORTED`]. A cluster thus keeps the
//! features of its level while it runs a binary that supports a higher one.

use std::{
    fmt,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
};

use chat_proto::{
    capability::Capability,
    error::{Code, Refusal},
};

/// The feature level of a data directory, a shard or a session. It never decreases.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Level(pub u32);

impl Level {
    /// The level of the releases that had no feature levels. The levels 1 and 2 do not exist.
    pub const INITIAL: Self = Self(0);
    /// The highest level that this binary supports.
    pub const SUPPORTED: Self = Self(7);

    /// Whether a feature may be used at this level.
    #[must_use]
    pub const fn has(self, feature: Feature) -> bool {
        self.0 >= feature.since().0
    }

    /// Refuses a request for a feature that this level lacks.
    pub(crate) fn check(self, feature: Feature) -> Result<(), Refusal> {
        if self.has(feature) {
            return Ok(());
        }
        let early =
            "this request needs a finalized cluster: an operator runs `chatctl cluster finalize`";
        Err(Refusal::new(Code::Unsupported, early))
    }

    /// The oldest peer protocol that carries the messages of this level. Each level has its own, so that
    /// a finalized node refuses an older binary in the handshake.
    #[must_use]
    pub const fn peer_protocol(self) -> u32 {
        match self.0 {
            ..3 => 6,
            3 => 7,
            4 => 8,
            5 => 9,
            6 => 10,
            7.. => 11,
        }
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Something that older binaries cannot read or serve, and that therefore waits for a level.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Feature {
    /// Device names, revocation, profiles and account data.
    Accounts,
    /// Changes of a member's addresses.
    AddressChange,
    /// The export of an app as one cut, and the import of its rows.
    AppMoves,
    /// Backups of format 2, which can be encrypted and list the media files by shard.
    BackupFormat2,
    /// Online backups.
    Backups,
    /// Blocking.
    Blocks,
    /// Channels.
    Channels,
    /// A list of a user's channels without the other conversations.
    ChannelLists,
    /// Shards compare checksums of their presence watches and channel heads, instead of repeating them.
    Checksums,
    /// Changes of the cluster's limits and retention.
    ClusterSettings,
    /// Merging runs, and expiring them.
    Compaction,
    /// Encrypted one-to-one conversations whose ids both users derive.
    DirectGroups,
    /// The server counts what names a file, and sweeps the files that nothing names.
    FileReferences,
    /// The lists of users and groups, and the app's own ids and data of groups.
    Directory,
    /// Doubling the shards.
    Doubling,
    /// Finalization rewrites the runs in which feature level 4 may have left replicas with different rows.
    Convergence,
    /// Edits, deletions and reactions.
    Edits,
    /// End-to-end encryption.
    Encryption,
    /// Erasing users and purging disks.
    Erasure,
    /// The app's own fields and several files in a message, and the pictures of groups.
    Extras,
    /// Importing history.
    Import,
    /// The export of imported messages that are not in their author's inbox.
    ImportedAuthors,
    /// Stored last-seen times.
    LastSeen,
    /// Single conversations, the unread total, unread threads and who has reacted.
    Lookups,
    /// Users act on the messages of their own inbox, and reports keep those messages with their files.
    OwnCopies,
    /// Shard 0 records whether a restored cluster is a copy, and when its backups were verified.
    Ownership,
    /// Mutes, permissions and the hook cover every text that others can read.
    PublicTexts,
    /// Uploaded files.
    Media,
    /// Changes of the members and the placement.
    Membership,
    /// Counts of unread mentions, and their notification in muted groups.
    Mentions,
    /// The server merges the logs of a search by time.
    MergedSearch,
    /// Bans, mutes, reports, the hook before sending, and deletions by the backend.
    Moderation,
    /// Notifications through APNs and FCM.
    NativePush,
    /// The reader's inbox completes the threads and pins of a group.
    Outlines,
    /// The permissions of apps and groups, open groups and earlier history.
    Permissions,
    /// Pinned messages.
    Pins,
    /// Read-only sessions and data-only FCM, with which a phone decrypts a notification.
    Previews,
    /// The commands and reads that keep the privacy promises across features.
    Privacy,
    /// Push notifications.
    Push,
    /// Ranked conversation lists.
    Ranking,
    /// Uploads continue within a part.
    Resumable,
    /// Searching messages.
    Search,
    /// A member's device that waits for the keys of a group may replace them.
    SelfJoin,
    /// The server API, and the calls that carry its requests to shards.
    ServerApi,
    /// Bodies without a salt and a commitment.
    ShortBodies,
    /// A split checks the nodes' capacity before each doubling, and throttles writes behind a backlog.
    SplitChecks,
    /// Threads.
    Threads,
    /// The retention size applies to the total of all shards.
    TotalRetention,
    /// Push-to-talk.
    Voice,
    /// A session vouches for the `after` of its messages.
    Vouching,
    /// Webhooks.
    Webhooks,
    /// Signals, the reads for support, apps as tenants, files that end with their messages, removed reactions without
    /// their text, and any UUID as a backend's key.
    Backend,
    /// A device records its tokens, and its revocation refuses them.
    DeviceTokens,
    /// A group records whom somebody else has removed, and a restore records which removals it has repeated.
    Removals,
    /// A cursor that a data loss has made meaningless gets GAP.
    LostCursors,
    /// A group's home names the recipients of a signal.
    SignalRecipients,
    /// One read counts the unread messages and mentions of a whole inbox.
    UnreadCounts,
    /// Only the first step of a group's deletion can begin it, and that step has the idempotency key.
    KeyedDeletion,
    /// Shard 0 records where the media files are, and the earlier storage and the removed disks that still hold data.
    Places,
}

impl Feature {
    /// The level that introduced the feature. It never changes once that level is released.
    #[must_use]
    pub const fn since(self) -> Level {
        match self {
            Self::Accounts
            | Self::Backups
            | Self::Blocks
            | Self::Channels
            | Self::ClusterSettings
            | Self::Compaction
            | Self::Edits
            | Self::Encryption
            | Self::Erasure
            | Self::Media
            | Self::Membership
            | Self::Push
            | Self::Ranking
            | Self::ServerApi
            | Self::Voice
            | Self::Vouching
            | Self::Webhooks => Level(3),
            Self::AddressChange
            | Self::Directory
            | Self::Import
            | Self::LastSeen
            | Self::Mentions
            | Self::Moderation
            | Self::NativePush
            | Self::Permissions
            | Self::Pins
            | Self::Privacy
            | Self::Search
            | Self::ShortBodies
            | Self::Threads => Level(4),
            Self::BackupFormat2
            | Self::Checksums
            | Self::Doubling
            | Self::Extras
            | Self::ImportedAuthors
            | Self::Lookups
            | Self::MergedSearch
            | Self::Outlines
            | Self::OwnCopies
            | Self::Previews
            | Self::PublicTexts => Level(5),
            Self::Backend
            | Self::Convergence
            | Self::DirectGroups
            | Self::Ownership
            | Self::Resumable
            | Self::ChannelLists
            | Self::SelfJoin
            | Self::SplitChecks
            | Self::TotalRetention => Level(6),
            Self::AppMoves
            | Self::DeviceTokens
            | Self::FileReferences
            | Self::KeyedDeletion
            | Self::LostCursors
            | Self::Places
            | Self::Removals
            | Self::SignalRecipients
            | Self::UnreadCounts => Level(7),
        }
    }

    /// The feature behind a capability of WELCOME, or `None` if every level has that capability.
    pub(crate) fn of_capability(name: &str) -> Option<Self> {
        Some(match Capability::from_name(name)? {
            Capability::Accounts => Self::Accounts,
            Capability::Channels => Self::Channels,
            Capability::DirectGroups => Self::DirectGroups,
            Capability::E2ee => Self::Encryption,
            Capability::Edits => Self::Edits,
            Capability::Extras => Self::Extras,
            Capability::Lookups => Self::Lookups,
            Capability::Media => Self::Media,
            Capability::Moderation => Self::Moderation,
            Capability::Permissions => Self::Permissions,
            Capability::Push => Self::Push,
            Capability::Ranking => Self::Ranking,
            Capability::Previews | Capability::ReadOnly => Self::Previews,
            Capability::Mentions => Self::Mentions,
            Capability::Pins => Self::Pins,
            Capability::Resumable => Self::Resumable,
            Capability::Search => Self::Search,
            Capability::SelfJoin => Self::SelfJoin,
            Capability::Signals => Self::Backend,
            Capability::Threads => Self::Threads,
            Capability::Voice => Self::Voice,
        })
    }
}

/// The level of one data directory. Clones share the value.
#[derive(Clone, Debug, Default)]
pub struct NodeLevel(Arc<AtomicU32>);

impl NodeLevel {
    /// Creates a level that is shared with nobody yet.
    #[must_use]
    pub fn new(level: Level) -> Self {
        Self(Arc::new(AtomicU32::new(level.0)))
    }

    /// The current level.
    #[must_use]
    pub fn get(&self) -> Level {
        Level(self.0.load(Ordering::Acquire))
    }

    /// Raises the level. The caller must have made it durable.
    pub fn raise(&self, level: Level) {
        self.0.fetch_max(level.0, Ordering::AcqRel);
    }
}
