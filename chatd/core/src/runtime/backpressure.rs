//! The state by which a leader admits writes as fast as their copies are delivered.

pub(super) mod app;
pub(super) mod charge;
pub(super) mod undelivered;

use std::collections::BTreeMap;

use self::app::App;
use crate::rpc::request::Request;

/// The undelivered rows and the held writes of a shard, by app.
#[derive(Debug, Default)]
pub(super) struct Backpressure {
    pub(super) apps: BTreeMap<String, App>,
    /// The apps that have held writes.
    pub(super) holding: Vec<String>,
    pub(super) check_ms: u64,
    /// When the first pause of a heavy pool ends.
    pub(super) resume_ms: Option<u64>,
}

impl Backpressure {
    pub(super) fn due_ms(&self) -> Option<u64> {
        (!self.holding.is_empty()).then(|| self.check_ms.min(self.resume_ms.unwrap_or(u64::MAX)))
    }

    /// The memory of the held writes.
    pub(super) fn bytes(&self) -> usize {
        self.holding.iter().map(|it| self.apps[it].held_bytes).sum()
    }

    /// Takes all held writes, and forgets all charges.
    pub(super) fn take_all(&mut self) -> impl Iterator<Item = Request> + use<> {
        std::mem::take(self)
            .apps
            .into_values()
            .flat_map(App::into_held)
    }
}
