//! The optional features that a client announces in HELLO and a server lists in WELCOME.

/// An optional feature that needs a finalized cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Capability {
    /// Edits, deletions, reactions and blocking.
    Edits,
    /// Devices, profiles and account data.
    Accounts,
    /// Channels.
    Channels,
    /// Uploads and stored files.
    Media,
    /// A ranked first page of conversations.
    Ranking,
    /// Push notifications.
    Push,
    /// Push-to-talk.
    Voice,
    /// End-to-end encryption.
    E2ee,
}

impl Capability {
    /// Every capability of this version.
    pub const ALL: [Self; 8] = [
        Self::Edits,
        Self::Accounts,
        Self::Channels,
        Self::Media,
        Self::Ranking,
        Self::Push,
        Self::Voice,
        Self::E2ee,
    ];

    /// The name in HELLO and WELCOME.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Edits => "edits",
            Self::Accounts => "accounts",
            Self::Channels => "channels",
            Self::E2ee => "e2ee",
            Self::Media => "media",
            Self::Ranking => "ranking",
            Self::Push => "push",
            Self::Voice => "voice",
        }
    }

    /// The capability of a name, if this version knows it.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|known| known.name() == name)
    }

    const fn bit(self) -> u8 {
        1 << self as u8
    }
}

/// A set of capabilities.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Capabilities(u8);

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
