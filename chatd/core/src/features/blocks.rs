//! Blocking. The blocker's inbox has one row for each blocked user, so the step that commits a direct
//! message can drop it. An outbox entry puts a mirror row into the blocked user's inbox, where presence
//! subscriptions are decided. No read shows that row to a client. Sessions apply blocks in groups.

pub(crate) mod apply;
pub(crate) mod leader;
pub(crate) mod read;
pub(crate) mod request;
#[cfg(test)]
mod tests;
