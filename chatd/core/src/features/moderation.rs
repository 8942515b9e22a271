//! Moderation: bans, mutes and reports. `access::sanctions` has the rules that read bans and mutes.
//!
//! A message is committed far from its sender's shard. That shard therefore tells the sender's sessions of a
//! mute in the app, and a session marks the message with a [`Veto`](crate::schema::command::veto::Veto), as it does for the hook.

pub(crate) mod apply;
pub(crate) mod read;
pub(crate) mod request;
#[cfg(test)]
mod tests;
