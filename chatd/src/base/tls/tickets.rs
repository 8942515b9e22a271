//! Encrypts TLS session tickets, so that a session resumes after a restart and on every node with the same certificate.
//!
//! The keys of TLS 1.3 tickets derive from its private key. A resumed session has a key exchange of its own, so whoever
//! later learns the private key cannot read recorded traffic. A TLS 1.2 ticket holds the secret of its session's
//! traffic, so its key is random, rotates and stays in this process.

use std::sync::Arc;

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use rustls::server::ProducesTickets;

use super::Certificate;
use crate::base::clock;

/// A ticket is valid in the period of its issue and in the next one.
const PERIOD_SECONDS: u32 = 6 * 3_600;
/// A ticket begins with its period and with random bytes, which give it a key of its own.
const PREFIX_BYTES: usize = 8 + 24;

/// The tickets of one transport.
#[derive(Debug)]
pub(super) struct Tickets {
    pub(super) certificate: Arc<Certificate>,
    pub(super) transport: &'static str,
    /// For TLS 1.2.
    pub(super) local: Arc<dyn ProducesTickets>,
}

/// The secret from which the keys derive. Another release may encode a session differently, so it has another one.
/// So has a renewed certificate, because a client that keeps resuming would never verify it.
pub(super) fn secret(private_key: &[u8], leaf: &[u8]) -> [u8; 32] {
    let context = concat!("chatd ", env!("CARGO_PKG_VERSION"), " TLS session tickets");
    blake3::derive_key(context, &[private_key, leaf].concat())
}

fn current_period() -> u64 {
    clock::now().unix_ms / 1_000 / u64::from(PERIOD_SECONDS)
}

/// rustls begins a session with its server name, if it has one, and then its version.
fn is_tls_13(session: &[u8]) -> bool {
    let version = match session {
        [0, rest @ ..] => Some(rest),
        [1, length, rest @ ..] => rest.get(usize::from(*length)..),
        _ => None,
    };
    version.is_some_and(|it| it.starts_with(&[3, 4]))
}

impl Tickets {
    fn key(&self, prefix: &[u8]) -> Option<(LessSafeKey, Nonce)> {
        let material = [prefix, self.transport.as_bytes()].concat();
        let key = blake3::keyed_hash(&self.certificate.ticket_secret.load(), &material);
        let key = UnboundKey::new(&AES_256_GCM, key.as_bytes()).ok()?;
        Some((LessSafeKey::new(key), Nonce::assume_unique_for_key([0; 12])))
    }

    fn seal(&self, period: u64, session: &[u8]) -> Option<Vec<u8>> {
        let prefix = [&period.to_be_bytes()[..], &rand::random::<[u8; 24]>()].concat();
        let ((key, nonce), mut sealed) = (self.key(&prefix)?, session.to_vec());
        key.seal_in_place_append_tag(nonce, Aad::empty(), &mut sealed)
            .ok()?;
        Some([prefix, sealed].concat())
    }

    fn open(&self, period: u64, ticket: &[u8]) -> Option<Vec<u8>> {
        let (prefix, sealed) = ticket.split_at_checked(PREFIX_BYTES)?;
        // The clock of the issuing node may be ahead.
        if u64::from_be_bytes(*prefix.first_chunk()?).abs_diff(period) > 1 {
            return None;
        }
        let ((key, nonce), mut sealed) = (self.key(prefix)?, sealed.to_vec());
        Some(
            key.open_in_place(nonce, Aad::empty(), &mut sealed)
                .ok()?
                .to_vec(),
        )
    }
}

impl ProducesTickets for Tickets {
    fn enabled(&self) -> bool {
        true
    }

    fn lifetime(&self) -> u32 {
        2 * PERIOD_SECONDS
    }

    fn encrypt(&self, session: &[u8]) -> Option<Vec<u8>> {
        if is_tls_13(session) {
            self.seal(current_period(), session)
        } else {
            self.local.encrypt(session)
        }
    }

    fn decrypt(&self, ticket: &[u8]) -> Option<Vec<u8>> {
        let session = self.open(current_period(), ticket);
        session.or_else(|| self.local.decrypt(ticket))
    }
}

#[cfg(test)]
mod tests {
    use rustls::{ClientConfig, ClientConnection, Connection, HandshakeKind, RootCertStore};
    use rustls::{ServerConfig, ServerConnection, version};

    use super::*;
    use crate::base::private_dir::PrivateDir;
    use crate::base::tls::{certificates, dev_files, provider};

    fn load(folder: &tempfile::TempDir) -> Arc<Certificate> {
        let files = dev_files(&PrivateDir::open(folder.path()).unwrap()).unwrap();
        Arc::new(Certificate::load(files).unwrap())
    }

    fn resumes(client: &Arc<ClientConfig>, name: &'static str, server: &Arc<ServerConfig>) -> bool {
        let client = ClientConnection::new(Arc::clone(client), name.try_into().unwrap());
        let server = ServerConnection::new(Arc::clone(server));
        let mut ends: [Connection; 2] = [client.unwrap().into(), server.unwrap().into()];
        for _ in 0..6 {
            let mut bytes = Vec::new();
            while ends[0].wants_write() {
                ends[0].write_tls(&mut bytes).unwrap();
            }
            if !bytes.is_empty() {
                ends[1].read_tls(&mut &bytes[..]).unwrap();
                ends[1].process_new_packets().unwrap();
            }
            ends.reverse();
        }
        ends[0].handshake_kind().unwrap() == HandshakeKind::Resumed
    }

    #[test]
    fn only_tls_13_resumes_on_another_node_and_only_with_the_same_key() {
        let [same, other] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let [first, second, foreign] = [&same, &same, &other].map(|it| load(it).tcp().unwrap());
        let mut roots = RootCertStore::empty();
        for folder in [&same, &other] {
            roots.add_parsable_certificates(certificates(&load(folder).files.certificate).unwrap());
        }
        for (version, travels) in [(&version::TLS13, true), (&version::TLS12, false)] {
            let client =
                ClientConfig::builder_with_provider(provider()).with_protocol_versions(&[version]);
            let client = client.unwrap().with_root_certificates(roots.clone());
            let client = Arc::new(client.with_no_client_auth());
            for name in ["localhost", "127.0.0.1"] {
                let resumed =
                    [&first, &first, &second, &foreign].map(|it| resumes(&client, name, it));
                assert_eq!(resumed, [false, true, travels, false], "{version:?} {name}");
            }
        }
    }

    #[test]
    fn a_ticket_opens_only_unchanged_in_time_and_on_its_transport() {
        let certificate = load(&tempfile::tempdir().unwrap());
        let [tcp, quic] = ["TCP", "QUIC"].map(|it| certificate.tickets(it).unwrap());
        let ticket = tcp.seal(10, b"session").unwrap();
        let opens = [8, 9, 10, 11, 12].map(|it| tcp.open(it, &ticket).is_some());
        assert_eq!(opens, [false, true, true, true, false]);
        assert_eq!(quic.open(10, &ticket), None);
        for at in 0..ticket.len() {
            let mut changed = ticket.clone();
            changed[at] ^= 1;
            assert_eq!(tcp.open(10, &changed).or(tcp.open(10, &ticket[..at])), None);
        }
    }
}
