//! The current problem of each push provider, which the diagnosis reports.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
};

use chat_admin::{Cause, Finding};

/// The current problem of each provider, as the finding and the advice.
#[derive(Debug, Default)]
pub(crate) struct Problems(Mutex<BTreeMap<String, (String, &'static str)>>);

impl Problems {
    fn all(&self) -> MutexGuard<'_, BTreeMap<String, (String, &'static str)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sets or clears the problem of a provider.
    pub(crate) fn set(&self, provider: &str, problem: Option<(String, &'static str)>) {
        match problem {
            Some(problem) => self.all().insert(provider.to_owned(), problem),
            None => self.all().remove(provider),
        };
    }

    pub(crate) fn has(&self, provider: &str) -> bool {
        self.all().contains_key(provider)
    }

    pub(crate) fn findings(&self) -> Vec<Finding> {
        let finding = |(provider, (found, advice)): (_, &(String, &str))| {
            Finding::new(
                Cause::PushFails,
                None,
                format!("{provider} notifications fail: {found}"),
                (*advice).to_owned(),
            )
        };
        self.all().iter().map(finding).collect()
    }
}
