//! The optional features that a client announces in HELLO and a server lists in WELCOME.

/// Defines `Capability` and `Capabilities`. `chat-wire` calls it with its frozen capabilities.
#[macro_export]
macro_rules! capability_types {
    ($(#[doc = $doc:literal] $variant:ident = $name:literal,)*) => {
        /// An optional feature that needs a finalized cluster.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Capability {
            $(#[doc = $doc] $variant,)*
        }

        impl Capability {
            /// Every capability of this type.
            pub const ALL: [Self; [$($name),*].len()] = [$(Self::$variant),*];

            /// The name in HELLO and WELCOME.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self { $(Self::$variant => $name,)* }
            }

            /// The capability of a name, if this type has it.
            #[must_use]
            pub fn from_name(name: &str) -> Option<Self> {
                Self::ALL.into_iter().find(|known| known.name() == name)
            }

            const fn bit(self) -> u64 {
                const { assert!(Self::ALL.len() <= 64) };
                1 << self as u8
            }
        }

        /// A set of capabilities. Its bits are never stored or sent.
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
        pub struct Capabilities(u64);

        impl Capabilities {
            /// The set that a list of names stands for. Unknown names are ignored.
            #[must_use]
            pub fn from_names(names: &[String]) -> Self {
                let known = names.iter().filter_map(|name| Capability::from_name(name));
                Self(known.fold(0, |bits, capability| bits | capability.bit()))
            }

            /// Whether the set has the capability.
            #[must_use]
            pub const fn has(self, capability: Capability) -> bool {
                self.0 & capability.bit() != 0
            }
        }
    };
}

// WELCOME lists the capabilities in this order.
capability_types! {
    /// Edits, deletions, reactions and blocking.
    Edits = "edits",
    /// Devices, profiles and account data.
    Accounts = "accounts",
    /// Channels.
    Channels = "channels",
    /// Uploads and stored files.
    Media = "media",
    /// End-to-end encryption.
    E2ee = "e2ee",
    /// Push notifications.
    Push = "push",
    /// Push-to-talk.
    Voice = "voice",
    /// A ranked first page of conversations.
    Ranking = "ranking",
    /// The permissions of apps and groups, open groups and earlier history.
    Permissions = "permissions",
    /// Reports, bans and mutes.
    Moderation = "moderation",
    /// Searching messages.
    Search = "search",
    /// Threads.
    Threads = "threads",
    /// Pinned messages.
    Pins = "pins",
    /// Counts of unread mentions.
    Mentions = "mentions",
    /// Read-only sessions and data-only FCM.
    Previews = "previews",
    /// The app's own fields and several files in a message, and the pictures of groups.
    Extras = "extras",
    /// Single conversations, the unread total, unread threads and who has reacted.
    Lookups = "lookups",
    /// Uploads continue within a part.
    Resumable = "resumable",
    /// An encrypted one-to-one conversation has an id that both users derive.
    DirectGroups = "direct_groups",
    /// A member's device that waits for the keys of a group may replace them.
    SelfJoin = "self_join",
    /// Signals of the backend, and with them streamed messages.
    Signals = "signals",
    /// Asks for a read-only session. WELCOME never lists it, because a client may announce all that WELCOME lists.
    ReadOnly = "read_only",
}
