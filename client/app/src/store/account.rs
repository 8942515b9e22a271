//! The device's copy of the user's flags and blocks.

use chat_wire::frame::AccountDataPage;

use super::{Db, jobs::Job};
use crate::{conversation::Flag, error::Result};

/// The setting with the version of the account data that is stored.
pub(crate) const ACCOUNT_VERSION: &str = "account_version";

impl Db<'_> {
    pub(crate) fn store_flag(&self, conversation: u64, key: &str, is_set: bool) -> Result<()> {
        self.change(conversation, |row| {
            if is_set && key == Flag::Pinned.key() && !row.is_listed {
                self.add_job(&Job::Describe { conversation })?;
            }
            row.flags.retain(|it| it != key);
            row.flags.extend(is_set.then(|| key.to_owned()));
            Ok(())
        })
    }

    /// Stores changes of the account data, or all of it. The user's unsent changes win.
    pub(crate) fn store_account(&self, page: &AccountDataPage, is_whole: bool) -> Result<()> {
        if is_whole && self.setting::<u64>(ACCOUNT_VERSION)? != Some(0) {
            self.change_all(|row| {
                row.flags.clear();
                Ok(())
            })?;
        }
        for it in &page.entries {
            if it.conversation != 0 && Flag::ALL.iter().any(|flag| flag.key() == it.key) {
                self.store_flag(it.conversation, &it.key, !it.value.is_empty())?;
            }
        }
        for (_, job) in self.jobs()? {
            if let Job::SetFlag {
                conversation,
                key,
                is_set,
            } = job
            {
                self.store_flag(conversation, &key, is_set)?;
            }
        }
        self.set(ACCOUNT_VERSION, &page.version)
    }

    /// Makes the next read of the account data replace all of it.
    pub(crate) fn forget_account(&self) -> Result<()> {
        self.set(ACCOUNT_VERSION, &None::<u64>)
    }

    pub(crate) fn blocked(&self) -> Result<Vec<u64>> {
        self.ids("SELECT user FROM blocked")
    }

    pub(crate) fn is_blocked(&self, user: u64) -> Result<bool> {
        Ok(self
            .number(
                "SELECT user FROM blocked WHERE user = ?",
                [user.cast_signed()],
            )?
            .is_some())
    }

    pub(crate) fn store_block(&self, user: u64, is_blocked: bool) -> Result<()> {
        let sql = if is_blocked {
            "INSERT OR IGNORE INTO blocked VALUES (?)"
        } else {
            "DELETE FROM blocked WHERE user = ?"
        };
        self.execute(sql, [user.cast_signed()])
    }
}
