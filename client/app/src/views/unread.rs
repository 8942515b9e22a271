//! The live total of unread messages. The device adds it up, because it has the whole list, the unsent read marks,
//! and the exact counts of encrypted groups.

use std::{sync::Arc, time::Duration};

use super::Updates;
use crate::{
    conversation::Flag,
    error::{ChatError, Result},
    shared::Shared,
    store::Db,
};

/// A count reads every conversation.
const PAUSE: Duration = Duration::from_millis(250);

/// The unread messages of all conversations that are neither muted nor archived.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "ffi", derive(uniffi::Record))]
#[non_exhaustive]
pub struct UnreadTotal {
    /// The messages.
    pub messages: u64,
    /// The conversations that have any.
    pub conversations: u64,
    /// Whether the device is reading the server's whole list.
    pub is_loading: bool,
}

/// The changes of the unread total.
#[cfg_attr(feature = "ffi", derive(uniffi::Object))]
pub struct UnreadUpdates(Updates<UnreadTotal>);

impl UnreadUpdates {
    pub(crate) fn new(shared: &Arc<Shared>) -> Self {
        Self(Updates {
            pause: Some(PAUSE),
            ..Updates::new(shared, |it| it.store.read(count))
        })
    }
}

fn count(db: &Db<'_>) -> Result<UnreadTotal> {
    let (mut rows, excluded) = (
        db.listed(u32::MAX)?,
        [Flag::Muted, Flag::Archived].map(Flag::key),
    );
    rows.retain(|row| {
        row.unread > 0 && !row.flags.iter().any(|it| excluded.contains(&it.as_str()))
    });
    Ok(UnreadTotal {
        messages: rows.iter().fold(0, |sum, it| sum.saturating_add(it.unread)),
        conversations: rows.len() as u64,
        is_loading: db.scan()?.next.is_some(),
    })
}

#[cfg_attr(feature = "ffi", uniffi::export)]
impl UnreadUpdates {
    /// Returns the stored total at first, and then waits for another. Returns nothing once the client is closed.
    pub async fn next(&self) -> Result<Option<UnreadTotal>, ChatError> {
        self.0.next(|_, total| total.clone()).await
    }
}
