//! Reads the files of the keys with which a node signs.

use std::{io::Read as _, path::Path};

use anyhow::Result;
use rustls_pki_types::PrivateKeyDer;

const MAX_BYTES: u64 = 1 << 20;

/// Reads at most `MAX_BYTES` of a file, which is more than any key needs.
pub(crate) fn read(path: &Path) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    std::fs::File::open(path)?
        .take(MAX_BYTES)
        .read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// The private key in a PEM file.
pub(crate) fn private_key(path: &Path) -> Result<PrivateKeyDer<'static>> {
    Ok(chat_net::pem::private_key(&read(path)?)?)
}
