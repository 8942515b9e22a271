//! The keys of encrypted backups, and the encryption of one object.
//!
//! Each object has an AES-256-GCM key of its own, derived from a random salt that it carries, and its
//! path is authenticated. It can therefore be decrypted alone, whichever node or attempt wrote it.
//! A key is found by its ID, which is stored under a checksum. That tells a missing key from corruption.

use std::{fmt, sync::Arc};

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use object_store::path::Path;
use serde::{Deserialize, Serialize};

const SALT_BYTES: usize = 16;
/// The size of the tag and the salt, which follow the ciphertext.
pub(in crate::object_storage) const TRAILER_BYTES: usize = 16 + SALT_BYTES;
const MIN_KEY_CHARACTERS: usize = 32;

/// The error for an encryption key that is missing or unusable. It says nothing about the backup.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
pub struct BackupKeyError(String);

/// The secrets that are derived from one line of the keys file.
#[derive(PartialEq, Eq)]
pub(in crate::object_storage) struct Key {
    pub(in crate::object_storage) id: u64,
    for_contents: [u8; 32],
    for_names: [u8; 32],
}

/// The keys of a file. The first one encrypts, and all decrypt.
#[derive(Clone, Default)]
pub(in crate::object_storage) struct Keys(pub(in crate::object_storage) Vec<Arc<Key>>);

/// Encrypted bytes inside a JSON document.
#[derive(Deserialize, Serialize)]
pub(in crate::object_storage) struct Envelope {
    pub(in crate::object_storage) key: u64,
    ciphertext: String,
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.id)
    }
}

/// A constant nonce is safe, because a cipher encrypts only once.
fn nonce() -> Nonce {
    Nonce::assume_unique_for_key([0; NONCE_LEN])
}

impl Key {
    pub(super) fn derive(line: &str) -> Arc<Self> {
        let derive = |context| blake3::derive_key(context, line.as_bytes());
        Arc::new(Self {
            id: chatd_core::schema::rows::keys::word(&derive("chatd backup 2 key id"), 0),
            for_contents: derive("chatd backup 2 contents"),
            for_names: derive("chatd backup 2 names"),
        })
    }

    /// A hash with which nobody can confirm guessed content without the key.
    pub(super) fn name(&self, of: &[u8]) -> String {
        blake3::keyed_hash(&self.for_names, of).to_string()
    }

    fn cipher(&self, salt: &[u8]) -> LessSafeKey {
        let key = blake3::keyed_hash(&self.for_contents, salt);
        LessSafeKey::new(UnboundKey::new(&AES_256_GCM, key.as_bytes()).expect("32 bytes"))
    }

    pub(in crate::object_storage) fn encrypt(&self, path: &Path, mut bytes: Vec<u8>) -> Vec<u8> {
        let mut salt = [0; SALT_BYTES];
        aws_lc_rs::rand::fill(&mut salt).expect("the system has random numbers");
        bytes.reserve_exact(TRAILER_BYTES);
        self.cipher(&salt)
            .seal_in_place_append_tag(nonce(), Aad::from(path.as_ref()), &mut bytes)
            .expect("an object is far below the cipher's limit");
        bytes.extend_from_slice(&salt);
        bytes
    }

    /// Returns `None` if the object was changed or moved.
    pub(in crate::object_storage) fn decrypt(
        &self,
        path: &Path,
        mut bytes: Vec<u8>,
    ) -> Option<Vec<u8>> {
        let length = bytes.len().checked_sub(TRAILER_BYTES)?;
        let salt = bytes.split_off(bytes.len() - SALT_BYTES);
        self.cipher(&salt)
            .open_in_place(nonce(), Aad::from(path.as_ref()), &mut bytes)
            .ok()?;
        bytes.truncate(length);
        Some(bytes)
    }

    pub(in crate::object_storage) fn seal(&self, path: &Path, bytes: Vec<u8>) -> Envelope {
        Envelope {
            key: self.id,
            ciphertext: STANDARD.encode(self.encrypt(path, bytes)),
        }
    }

    pub(in crate::object_storage) fn open(
        &self,
        path: &Path,
        envelope: &Envelope,
    ) -> Option<Vec<u8>> {
        self.decrypt(path, STANDARD.decode(&envelope.ciphertext).ok()?)
    }
}

impl Keys {
    /// Reads the keys file. Without one there are no keys.
    pub(in crate::object_storage) fn read(
        file: Option<&std::path::Path>,
    ) -> Result<Self, BackupKeyError> {
        let Some(file) = file else {
            return Ok(Self::default());
        };
        let text = chat_input::text::read(file).map_err(|error| error.to_string());
        text.and_then(|text| Self::parse(&text)).map_err(|cause| {
            let file = file.display();
            BackupKeyError(format!(
                "cannot use the encryption keys file {file}: {cause}"
            ))
        })
    }

    fn parse(text: &str) -> Result<Self, String> {
        const ADVICE: &str = "`openssl rand -base64 32` prints one";
        let lines = (1..).zip(text.lines().map(str::trim));
        let mut keys = Vec::new();
        for (number, line) in lines.filter(|(_, it)| !it.is_empty() && !it.starts_with('#')) {
            if line.len() < MIN_KEY_CHARACTERS || !line.bytes().all(|it| it.is_ascii_graphic()) {
                return Err(format!(
                    "line {number} is not a key of at least {MIN_KEY_CHARACTERS} ASCII characters \
                     without spaces; {ADVICE}"
                ));
            }
            keys.push(Key::derive(line));
        }
        if keys.is_empty() {
            return Err(format!("it holds no key; {ADVICE}"));
        }
        Ok(Self(keys))
    }

    pub(in crate::object_storage) fn find(&self, id: u64) -> Result<Arc<Key>, BackupKeyError> {
        let found = self.0.iter().find(|it| it.id == id).cloned();
        found.ok_or_else(|| {
            let known = match &self.0[..] {
                [] => "no key is set".to_owned(),
                keys => format!("the keys file has only {keys:?}"),
            };
            BackupKeyError(format!(
                "it is encrypted with key {id:016x}, and {known}: add that key to \
                 `backup.encryption_keys_file` on every node, or for a restore to \
                 `restore.encryption_keys_file`"
            ))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_object_decrypts_only_unchanged_at_its_path_with_its_key() {
        let (key, path) = (Key::derive("one"), Path::from("a.0"));
        let [object, again] = [(); 2].map(|()| key.encrypt(&path, b"some text".to_vec()));
        assert_ne!(object[..9], again[..9]);
        assert_eq!(key.decrypt(&path, again).unwrap(), b"some text");
        assert_eq!(key.decrypt(&"a.1".into(), object.clone()), None);
        assert_eq!(Key::derive("two").decrypt(&path, object.clone()), None);
        for at in 0..object.len() {
            let mut changed = object.clone();
            changed[at] ^= 1;
            assert_eq!(key.decrypt(&path, changed), None);
            assert_eq!(key.decrypt(&path, object[..at].to_vec()), None);
        }
    }

    #[test]
    fn a_bad_line_is_named_and_not_shown() {
        let error = |text| Keys::parse(text).err().unwrap();
        assert!(error("# none yet\n\n").contains("holds no key"));
        let short = error("\nhunter2\n");
        assert!(short.contains("line 2") && !short.contains("hunter2"));
    }
}
