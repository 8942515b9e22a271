//! The checksums of images, packages and released files.

use sha2::{Digest as _, Sha256};

/// The SHA-256 hash of the data, in hexadecimal.
pub(crate) fn sha256(data: &[u8]) -> String {
    let hash = Sha256::digest(data);
    hash.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_hash_is_that_of_the_standard_with_two_digits_for_each_byte() {
        assert_eq!(
            super::sha256(b"abc"),
            "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad"
        );
    }
}
