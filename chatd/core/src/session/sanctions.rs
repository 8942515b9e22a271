//! Applies a user's ban or mute in the whole app to a session.

use chat_proto::{
    capability::Capability,
    error::{Code, Refusal},
};

use super::exchange::Served;
use super::state::Session;
use crate::access::sanctions;
use crate::base::time::Now;

/// Refuses a user who is muted in the whole app.
pub(crate) fn check_not_muted(session: &Session, now: Now) -> Served {
    let mute = session
        .progress
        .restrictions()
        .and_then(|it| it.mute.as_ref());
    sanctions::check(mute, "this app", now.unix_ms)
}

/// The error with which a session ends. A client that does not know BANNED gets a code that it treats as final.
pub(crate) fn adapt_refusal(session: &Session, mut refusal: Refusal) -> Refusal {
    if refusal.code == Code::Banned && !session.announced(Capability::Moderation) {
        refusal.code = Code::BadToken;
    }
    refusal
}
