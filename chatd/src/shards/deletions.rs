//! Notices the requests that can end a media file, so that a restored copy can tell its own deletions from its source's.

use std::{
    collections::BTreeSet,
    sync::{Mutex, PoisonError},
};

use chatd_core::rpc::request::Request;
use chatd_core::rpc::service::Call;
use chatd_core::schema::command::accounts::AccountChange;
use chatd_core::schema::command::media::{MediaChange, MediaStep};
use chatd_core::schema::rows::action::Verb;

/// The most users that are kept. A further one counts as [`ANYBODY`].
const MAX_USERS: usize = 1_024;
/// Stands for a request that no erasure makes.
const ANYBODY: u64 = 0;

/// The users whose files this node was asked to delete. An erasure asks for that too, also if a restore has repeated it.
#[derive(Default)]
pub(crate) struct Deletions(Mutex<BTreeSet<u64>>);

impl Deletions {
    pub(super) fn note(&self, request: &Request) {
        let user = match request {
            // A picture, a `custom` field or account data can be the last thing that names a file.
            Request::GroupOp { op, .. } if op.deletes || op.data.is_some() => ANYBODY,
            Request::Account { account, .. }
                if matches!(
                    account.change,
                    Some(
                        AccountChange::Profile(_)
                            | AccountChange::CheckedProfile(_)
                            | AccountChange::Datum(_)
                    )
                ) =>
            {
                ANYBODY
            }
            Request::Operation { op, .. }
                if matches!(op.action.verb(), Verb::Edit | Verb::Delete | Verb::Hide) =>
            {
                ANYBODY
            }
            Request::Service { call, .. } => match **call {
                Call::Media(MediaChange {
                    user,
                    step: Some(MediaStep::Delete(()) | MediaStep::Withdraw(())),
                    ..
                }) => user,
                _ => return,
            },
            _ => return,
        };
        let mut users = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let has_room = users.len() < MAX_USERS;
        users.insert(if has_room { user } else { ANYBODY });
    }

    pub(crate) fn users(&self) -> BTreeSet<u64> {
        self.0
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    pub(crate) fn clear(&self) {
        self.0
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clear();
    }
}
