//! The checksums of images, packages and released files.

use sha2::{Digest as _, Sha256};

/// The SHA-256 hash of the data, in hexadecimal.
pub(crate) fn sha256(data: &[u8]) -> String {
    let hash = Sha256::digest(data);
    hash.iter().map(|byte| format!("{byte:02x}")).collect()
}
