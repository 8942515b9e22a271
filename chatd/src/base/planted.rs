//! Injects panics, so that tests can observe how a node handles a bug.
//!
//! The environment variable `CHATD_PLANTED_PANIC` selects the place: `thread:NAME` when that thread
//! waits for work, `apply:SHARD:POSITION` when that entry or a later one is applied, and `user:NAME`
//! when that user of the app `default` sends a frame after HELLO. Only builds with debug assertions
//! read the variable.

use std::fmt::Display;

use chat_proto::ids::{ShardId, UserId};

/// The variable's argument, if it selects this kind of injection point.
#[cfg(debug_assertions)]
fn planted(kind: &str) -> Option<&'static str> {
    use std::sync::LazyLock;
    static PLANTED: LazyLock<Option<String>> =
        LazyLock::new(|| std::env::var("CHATD_PLANTED_PANIC").ok());
    PLANTED.as_deref()?.strip_prefix(kind)?.strip_prefix(':')
}

/// The injection point at which a thread waits for work.
#[inline]
pub(crate) fn thread(role: impl Display) {
    #[cfg(debug_assertions)]
    if planted("thread").is_some_and(|name| name == role.to_string()) {
        panic!("planted in a thread");
    }
    #[cfg(not(debug_assertions))]
    let _ = role;
}

/// The injection point at which log entries are applied. A replay applies several as one batch, and
/// passes only the last log index.
#[inline]
pub(crate) fn apply(shard: ShardId, position: u64) {
    #[cfg(debug_assertions)]
    if let Some((planted_shard, first)) = planted("apply").and_then(|it| it.split_once(':'))
        && planted_shard.parse() == Ok(shard.0)
        && first.parse().is_ok_and(|first: u64| position >= first)
    {
        panic!("planted in an entry");
    }
    #[cfg(not(debug_assertions))]
    let _ = (shard, position);
}

/// The injection point at which a session receives a frame.
#[inline]
pub(crate) fn frame(user: Option<UserId>) {
    #[cfg(debug_assertions)]
    if planted("user").is_some_and(|name| user == Some(UserId::of("default", name))) {
        panic!("planted in a connection");
    }
    #[cfg(not(debug_assertions))]
    let _ = user;
}
