//! The recent failures of notifications to single devices, which the diagnosis reports. One bad token fails in the
//! same way as a wrong setting, so a service is reported only while it accepts nothing.

use std::{
    collections::BTreeMap,
    sync::{Mutex, PoisonError},
};

use chat_admin::{Cause, Finding};

/// The most services that are tracked, since users choose Web Push services. One more evicts the least recently used.
const MAX_SERVICES: usize = 64;
/// A service that has accepted a notification is reported after this many failures in a row.
const MIN_FAILURES: u64 = 3;
/// For how long a failure is reported.
const REPORTED_MS: u64 = 3_600_000;

#[derive(Debug, Default)]
struct Service {
    used_ms: u64,
    has_accepted: bool,
    failures: u64,
    /// Why the latest notification has failed, and the advice.
    problem: Option<(String, &'static str)>,
}

/// The latest results, by the name of the service.
#[derive(Debug, Default)]
pub(crate) struct PushFailures(Mutex<BTreeMap<String, Service>>);

impl PushFailures {
    /// Records a failure with its reason and advice, or else an accepted notification.
    pub(crate) fn record(&self, name: &str, problem: Option<(String, &'static str)>, mono_ms: u64) {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if all.len() >= MAX_SERVICES && !all.contains_key(name) {
            let idle = all.iter().min_by_key(|(_, it)| it.used_ms);
            let idle = idle.map(|(name, _)| name.clone()).unwrap_or_default();
            all.remove(&idle);
        }
        let service = all.entry(name.to_owned()).or_default();
        if problem.is_some() {
            service.failures += 1;
        } else {
            (service.has_accepted, service.failures) = (true, 0);
        }
        (service.used_ms, service.problem) = (mono_ms, problem);
    }

    pub(crate) fn findings(&self, mono_ms: u64) -> Vec<Finding> {
        let all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let mut findings = Vec::new();
        for (name, service) in all.iter() {
            if let Some((reason, advice)) = &service.problem
                && (!service.has_accepted || service.failures >= MIN_FAILURES)
                && mono_ms.saturating_sub(service.used_ms) < REPORTED_MS
            {
                let found = format!(
                    "{name} notifications fail: {reason} ({} in a row)",
                    service.failures
                );
                findings.push(Finding::new(
                    Cause::PushFails,
                    None,
                    found,
                    (*advice).to_owned(),
                ));
            }
        }
        findings
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_is_reported_for_an_hour_while_it_accepts_nothing() {
        let failures = PushFailures::default();
        let count_after = |name: &str, fails: bool| {
            failures.record(name, fails.then(|| ("refused".to_owned(), "advice")), 0);
            failures.findings(0).len()
        };
        let counts = [true, false, true, true, true].map(|fails| count_after("FCM", fails));
        assert_eq!(counts, [1, 0, 0, 0, 1]);
        assert!(failures.findings(REPORTED_MS).is_empty());
        for other in 0..2 * MAX_SERVICES {
            assert!(count_after(&other.to_string(), true) <= MAX_SERVICES);
        }
    }
}
