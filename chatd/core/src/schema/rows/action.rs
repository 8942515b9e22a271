//! Describes what an operation does to a message.

/// What an operation does to its target.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum Verb {
    /// Replaces the content.
    Edit = 0,
    /// Deletes the message for everyone.
    Delete = 1,
    /// Deletes the message for the actor only.
    Hide = 2,
    /// Adds the actor's reaction.
    React = 3,
    /// Removes the actor's reaction.
    Unreact = 4,
    /// Pins the message for everyone.
    Pin = 5,
    /// Unpins the message.
    Unpin = 6,
}

impl Verb {
    /// Whether others see more than a withdrawal, which a muted or blocked user may not cause.
    pub(crate) const fn adds_content(self) -> bool {
        matches!(self, Self::Edit | Self::React) || self.is_about_pins()
    }

    pub(crate) const fn is_about_pins(self) -> bool {
        matches!(self, Self::Pin | Self::Unpin)
    }
}

/// The part of an operation that the state machine reads. An edit's content is only in the body.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct Action {
    /// What the operation does.
    #[prost(enumeration = "Verb", tag = "1")]
    pub verb: i32,
    /// The id of the message that the operation changes.
    #[prost(int64, tag = "2")]
    pub target: i64,
    /// The emoji of a reaction.
    #[prost(string, tag = "3")]
    pub emoji: String,
    /// The user who performs the operation.
    #[prost(fixed64, tag = "4")]
    pub actor: u64,
    /// The actor's name.
    #[prost(string, tag = "5")]
    pub actor_name: String,
    /// The backend removes a reaction that is a text, which its events then lose. It needs feature level 6.
    #[prost(bool, tag = "6")]
    pub withdraws: bool,
}
