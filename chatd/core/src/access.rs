//! Decides who may do what, and who may see what. No other module does.
//!
//! - `authorize` checks an action against the app, the membership, the role, sanctions and erasures. A command
//!   can answer a client only with the `Permit` that it returns, and a read of a group needs its `GroupAccess`.
//! - `permissions` has the rules that an app and a group can set, and `sanctions` those of bans and mutes.
//! - `visible` turns a stored event into what one reader may see. A `Stored` event hides its content,
//!   so a frame or an export can only be built from the result. [`queued::Item`] is the same for webhooks.
//! - `relations` has the questions about memberships and blocks that both ask, and that signals such as
//!   typing, presence and audio ask without reaching a log.
//!
//! The types catch a forgotten check, but not a deliberate bypass: a feature can load any row, and a
//! `Permit` does not name its action. Calls of the server API and of other shards are checked by their caller.

pub mod announced;
mod authorize;
mod content;
pub(crate) mod digests;
pub(crate) mod encryption;
pub(crate) mod hook;
pub(crate) mod masks;
pub mod notification;
mod overlay;
mod permissions;
pub(crate) mod permit;
pub mod queued;
pub(crate) mod reactions;
pub(crate) mod relations;
mod rights;
pub(crate) mod sanctions;
pub mod visible;

pub(crate) use authorize::{
    Actor, ChangeMessage, Connect, GroupAccess, Home, InGroup, SendTo, UseInbox, authorize,
    check_erased, check_issued, no_such_message, no_such_user, revoked, revoked_token,
};
pub(crate) use content::{ChangeGroup, Operate, Post, Speak};
pub(crate) use permissions::DirectSend;
pub(crate) use permit::Permit;
pub(crate) use rights::{Admit, UseRight};
pub(crate) use visible::{Join, Reader, Stored, Visible, visible};
