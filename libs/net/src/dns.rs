//! Looks up `host:port` names, and keeps the last known addresses for when DNS is slow or down.
//!
//! A lookup outlives the caller that started it, so even one that takes longer than any caller
//! waits is of use to the next. Each name has at most one lookup in progress.

use std::{
    collections::BTreeMap,
    io,
    net::{SocketAddr, ToSocketAddrs as _},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tokio::{sync::watch, time::timeout};

/// How long a caller waits for a lookup if the name has known addresses.
const REFRESH_WAIT: Duration = Duration::from_millis(250);
/// Beyond this many names, the ones without a lookup in progress are forgotten.
const MAX_NAMES: usize = 1_024;
const MAX_ADDRESSES: usize = 256;

type Lookup = dyn Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync;

/// The system's resolver, with a memory of its last answers.
pub struct Resolver {
    lookup: Arc<Lookup>,
    names: Mutex<BTreeMap<String, watch::Sender<Name>>>,
}

#[derive(Default)]
struct Name {
    addresses: Vec<SocketAddr>,
    /// Why the latest lookup failed.
    error: Option<String>,
    is_pending: bool,
}

impl Default for Resolver {
    fn default() -> Self {
        Self {
            lookup: Arc::new(|name| Ok(name.to_socket_addrs()?.take(MAX_ADDRESSES).collect())),
            names: Mutex::default(),
        }
    }
}

impl Resolver {
    /// The addresses of a name. It waits for at most `patience`, and only briefly if it can fall
    /// back on an earlier answer.
    ///
    /// # Errors
    /// [`io::ErrorKind::NotFound`] if no address is known.
    pub async fn resolve(&self, name: &str, patience: Duration) -> io::Result<Vec<SocketAddr>> {
        if let Ok(address) = name.parse() {
            return Ok(vec![address]);
        }
        let entry = self.entry(name);
        self.start_lookup(name, &entry);
        let is_known = !entry.borrow().addresses.is_empty();
        let wait = if is_known { REFRESH_WAIT } else { patience };
        let mut changes = entry.subscribe();
        drop(timeout(wait, changes.wait_for(|it| !it.is_pending)).await);
        let found = entry.borrow();
        if !found.addresses.is_empty() {
            return Ok(found.addresses.clone());
        }
        let text = match &found.error {
            Some(error) => format!("the name {name} cannot be looked up: {error}"),
            None => format!(
                "the DNS lookup of {name} takes more than {patience:?}: check the name servers in \
                 /etc/resolv.conf"
            ),
        };
        Err(io::Error::new(io::ErrorKind::NotFound, text))
    }

    /// Why the lookup of a name fails. It repeats a lookup that has failed, and starts no other.
    pub async fn failure(&self, name: &str) -> Option<String> {
        let entry = self.names().get(name)?.clone();
        entry.borrow().error.as_ref()?;
        drop(self.resolve(name, REFRESH_WAIT).await);
        entry.borrow().error.clone()
    }

    /// The last known addresses of each name.
    pub fn known(&self) -> BTreeMap<String, Vec<SocketAddr>> {
        let names = self.names();
        let all = names
            .iter()
            .map(|(name, entry)| (name.clone(), entry.borrow().addresses.clone()));
        all.filter(|(_, addresses)| !addresses.is_empty()).collect()
    }

    /// Takes over what [`Resolver::known`] returned in an earlier process.
    pub fn restore(&self, known: BTreeMap<String, Vec<SocketAddr>>) {
        for (name, addresses) in known {
            self.entry(&name).send_modify(|it| it.addresses = addresses);
        }
    }

    fn entry(&self, name: &str) -> watch::Sender<Name> {
        let mut names = self.names();
        if names.len() >= MAX_NAMES && !names.contains_key(name) {
            names.retain(|_, entry| entry.borrow().is_pending);
        }
        names.entry(name.to_owned()).or_default().clone()
    }

    fn start_lookup(&self, name: &str, entry: &watch::Sender<Name>) {
        if !entry.send_if_modified(|it| !std::mem::replace(&mut it.is_pending, true)) {
            return;
        }
        let (name, entry, lookup) = (name.to_owned(), entry.clone(), Arc::clone(&self.lookup));
        tokio::task::spawn_blocking(move || {
            let found = lookup(&name);
            entry.send_modify(|it| it.finish(&name, found));
        });
    }

    fn names(&self) -> MutexGuard<'_, BTreeMap<String, watch::Sender<Name>>> {
        self.names.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Name {
    fn finish(&mut self, name: &str, found: io::Result<Vec<SocketAddr>>) {
        self.is_pending = false;
        let error = match found {
            Ok(addresses) if !addresses.is_empty() => {
                (self.addresses, self.error) = (addresses, None);
                return;
            }
            Ok(_) => "it has no address".to_owned(),
            Err(error) => error.to_string(),
        };
        if self.error.is_none() && !self.addresses.is_empty() {
            tracing::warn!(
                name,
                error,
                "a DNS lookup failed; the last known addresses are used"
            );
        }
        self.error = Some(error);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    const NAME: &str = "chat.test:1";
    const LONG: Duration = Duration::from_secs(60);

    fn addresses(last: u8) -> Vec<SocketAddr> {
        vec![([127, 0, 0, last], 1).into()]
    }

    /// A resolver each of whose lookups lasts until the test sends its answer.
    fn scripted() -> (Resolver, mpsc::SyncSender<io::Result<Vec<SocketAddr>>>) {
        let (answer, answers) = mpsc::sync_channel(4);
        let answers = Mutex::new(answers);
        let lookup = move |_: &str| answers.lock().unwrap().recv().map_err(io::Error::other)?;
        let resolver = Resolver {
            lookup: Arc::new(lookup),
            names: Mutex::default(),
        };
        (resolver, answer)
    }

    #[tokio::test]
    async fn a_lookup_that_outlasts_its_callers_serves_the_next_one() {
        let (resolver, answer) = scripted();
        for _ in 0..3 {
            let error = resolver.resolve(NAME, Duration::ZERO).await.unwrap_err();
            assert!(error.to_string().contains("name servers"), "{error}");
        }
        answer.send(Ok(addresses(1))).unwrap();
        assert_eq!(resolver.resolve(NAME, LONG).await.unwrap(), addresses(1));
    }

    #[tokio::test]
    async fn the_last_known_address_is_used_until_a_lookup_gives_another() {
        let (resolver, answer) = scripted();
        resolver.restore([(NAME.into(), addresses(1))].into());
        assert_eq!(resolver.resolve(NAME, LONG).await.unwrap(), addresses(1));
        answer.send(Err(io::Error::other("no server"))).unwrap();
        assert_eq!(resolver.resolve(NAME, LONG).await.unwrap(), addresses(1));
        answer.send(Ok(addresses(2))).unwrap();
        let moved = async { while resolver.resolve(NAME, LONG).await.unwrap() != addresses(2) {} };
        timeout(LONG, moved).await.unwrap();
        assert_eq!(resolver.known()[NAME], addresses(2));
    }
}
