//! The recovery key, and what is derived from it.

use std::{fmt, str::FromStr};

use aws_lc_rs::{
    aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey},
    hmac,
};
use serde::{Deserialize, Serialize};

use crate::error::ChatError;

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Key([u8; 32]);

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|it| format!("{it:02x}")).collect()
}

impl Key {
    pub(super) fn random() -> Self {
        Self(rand::random())
    }

    fn derive(self, label: &str) -> hmac::Tag {
        hmac::sign(
            &hmac::Key::new(hmac::HMAC_SHA256, &self.0),
            label.as_bytes(),
        )
    }

    pub(super) fn id(self) -> String {
        hex(&self.derive("chatd recovery id").as_ref()[..16])
    }

    fn cipher(self) -> LessSafeKey {
        let key = UnboundKey::new(
            &AES_256_GCM,
            self.derive("chatd recovery chunks v1").as_ref(),
        );
        LessSafeKey::new(key.expect("the tag has 32 bytes"))
    }

    pub(super) fn seal(self, mut bytes: Vec<u8>) -> Vec<u8> {
        let nonce: [u8; NONCE_LEN] = rand::random();
        let sealed = self.cipher().seal_in_place_append_tag(
            Nonce::assume_unique_for_key(nonce),
            Aad::empty(),
            &mut bytes,
        );
        sealed.expect("a chunk is far below the cipher's limit");
        [&nonce[..], &bytes].concat()
    }

    pub(super) fn open(self, file: &[u8]) -> Option<Vec<u8>> {
        let (nonce, sealed) = file.split_first_chunk()?;
        Some(
            self.cipher()
                .open_in_place(
                    Nonce::assume_unique_for_key(*nonce),
                    Aad::empty(),
                    &mut sealed.to_vec(),
                )
                .ok()?
                .to_vec(),
        )
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(
            &Vec::from_iter(self.0.chunks(2).map(hex))
                .join(" ")
                .to_uppercase(),
        )
    }
}

impl FromStr for Key {
    type Err = ChatError;

    fn from_str(text: &str) -> Result<Self, ChatError> {
        let digits = text
            .chars()
            .filter(|it| it.is_alphanumeric())
            .map(|it| u8::try_from(it.to_digit(16)?).ok());
        match digits
            .collect::<Option<Vec<_>>>()
            .filter(|it| it.len() == 64)
        {
            Some(digits) => Ok(Self(std::array::from_fn(|at| {
                digits[2 * at] << 4 | digits[2 * at + 1]
            }))),
            None => Err(ChatError::WrongKey {
                reason: "a recovery key has 64 digits from 0 to 9 and from A to F".to_owned(),
            }),
        }
    }
}
