//! The optional features that a client announces in HELLO and a server lists in WELCOME.

/// Defines the types twice. The `added` rows are only in [`latest`]. Neither list ever grows.
macro_rules! capabilities {
    (frozen { $($frozen:tt)* } added { $($added:tt)* }) => {
        chat_proto::capability_types! { $($frozen)* }

        /// The same types with every capability of release 0.1.4.
        #[doc(hidden)]
        pub mod latest {
            chat_proto::capability_types! { $($frozen)* $($added)* }
        }
    };
}

capabilities! {
    frozen {
        /// Edits, deletions, reactions and blocking.
        Edits = "edits",
        /// Devices, profiles and account data.
        Accounts = "accounts",
        /// Channels.
        Channels = "channels",
        /// Uploads and stored files.
        Media = "media",
        /// A ranked first page of conversations.
        Ranking = "ranking",
        /// Push notifications.
        Push = "push",
        /// Push-to-talk.
        Voice = "voice",
        /// End-to-end encryption.
        E2ee = "e2ee",
    }
    added {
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
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_set_has_the_known_names_and_ignores_others() {
        let set = Capabilities::from_names(&["push", "teleport", "edits"].map(String::from));
        let has = Capability::ALL.map(|capability| set.has(capability));
        assert_eq!(has, [true, false, false, false, false, true, false, false]);
    }
}
