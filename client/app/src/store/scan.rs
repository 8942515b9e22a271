//! The progress of reading the server's whole conversation list.

use serde::{Deserialize, Serialize};

use super::Db;
use crate::{error::Result, runtime::now_ms};

/// A read of the whole list, which continues after a restart.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Scan {
    pub(crate) began_ms: i64,
    /// The cursor of its next page, until it is finished.
    pub(crate) next: Option<Vec<u8>>,
}

impl Db<'_> {
    pub(crate) fn scan(&self) -> Result<Scan> {
        Ok(self.setting("scan")?.unwrap_or_default())
    }

    pub(crate) fn begin_scan(&self) -> Result<()> {
        self.set(
            "scan",
            &Scan {
                began_ms: now_ms(),
                next: Some(Vec::new()),
            },
        )
    }
}
