//! The offline-first client against real nodes.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on says where")]

mod deletion;
mod directory;
mod extras;
mod features;
mod kills;
mod lookups;
mod model;
mod outbox;
mod previews;
mod recovery;
mod stored;
mod support;
mod views;
