//! Caches a token or a key that a service issues for a limited time.

use std::{sync::Arc, time::Duration};

use tokio::{sync::Mutex, time::Instant};

use crate::error::Failure;

/// The pause after a renewal that has failed.
const RETRY: Duration = Duration::from_secs(10);
/// Every caller waits for a renewal, so it gets only this long while the old value is valid.
const RENEWAL_TIMEOUT: Duration = Duration::from_secs(2);

/// A value that is renewed after half of its lifetime. If that fails, it stays in use until it expires.
pub(crate) struct Expiring<T>(Mutex<Option<Entry<T>>>);

struct Entry<T> {
    value: Arc<T>,
    renew_at: Instant,
    expires_at: Instant,
}

impl<T> Expiring<T> {
    pub(crate) fn new() -> Self {
        Self(Mutex::new(None))
    }

    /// Returns the value. It awaits `fetch`, which yields a new one with its lifetime, only if that is due.
    pub(crate) async fn get(
        &self,
        fetch: impl Future<Output = Result<(T, Duration), Failure>>,
    ) -> Result<Arc<T>, Failure> {
        let mut cached = self.0.lock().await;
        let now = Instant::now();
        if let Some(entry) = cached.as_ref().filter(|it| now < it.renew_at) {
            return Ok(Arc::clone(&entry.value));
        }
        let fetched = if cached.as_ref().is_some_and(|it| now < it.expires_at) {
            tokio::time::timeout(RENEWAL_TIMEOUT, fetch)
                .await
                .unwrap_or_else(|late| Err(late.into()))
        } else {
            fetch.await
        };
        let entry = match fetched {
            Ok((value, lifetime)) => cached.insert(Entry {
                value: Arc::new(value),
                renew_at: now + lifetime / 2,
                expires_at: now + lifetime,
            }),
            Err(error) => {
                let now = Instant::now();
                let entry = cached
                    .as_mut()
                    .filter(|it| now < it.expires_at)
                    .ok_or(error)?;
                entry.renew_at = entry.expires_at.min(now + RETRY);
                entry
            }
        };
        Ok(Arc::clone(&entry.value))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_value_outlasts_a_failed_renewal_until_it_expires() {
        let mut cache = Expiring::new();
        let issue = async |value| Ok((value, Duration::from_hours(1)));
        let fail = async || Err("down".into());
        assert_eq!(*cache.get(issue(1)).await.unwrap(), 1);
        assert_eq!(*cache.get(issue(2)).await.unwrap(), 1);
        cache.0.get_mut().as_mut().unwrap().renew_at = Instant::now();
        assert_eq!(*cache.get(fail()).await.unwrap(), 1);
        cache.0.get_mut().as_mut().unwrap().renew_at = Instant::now();
        assert_eq!(*cache.get(std::future::pending()).await.unwrap(), 1);
        let entry = cache.0.get_mut().as_mut().unwrap();
        entry.renew_at = Instant::now();
        entry.expires_at = Instant::now();
        assert!(cache.get(fail()).await.is_err());
        assert_eq!(*cache.get(issue(3)).await.unwrap(), 3);
    }
}
