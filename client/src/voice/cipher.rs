//! Encrypts the packets of one grant with AES-128-GCM. The key comes from the group's MLS exporter and is
//! used for that grant only, so the packet's number can be the nonce.

use aws_lc_rs::aead::{AES_128_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use bytes::Bytes;
use chat_wire::frame;

/// The length of the key of a grant.
pub const KEY_BYTES: usize = 16;

/// The context for the MLS exporter: the term, the grant and the speaker in big-endian order, and the
/// salt. The speaker draws the salt, so a server that repeats a grant cannot make it reuse a key.
#[must_use]
pub fn key_context(floor: &frame::Floor) -> Vec<u8> {
    let numbers = [floor.term, floor.grant, floor.speaker].map(u64::to_be_bytes);
    [numbers.as_flattened(), &floor.salt].concat()
}

/// The cipher of one grant.
#[derive(Debug)]
pub(super) struct Cipher(Box<LessSafeKey>);

impl Cipher {
    pub(super) fn new(key: &[u8; KEY_BYTES]) -> Self {
        let key = UnboundKey::new(&AES_128_GCM, key).expect("the key has the cipher's length");
        Self(Box::new(LessSafeKey::new(key)))
    }

    pub(super) fn seal(&self, seq: u32, packet: &[u8]) -> Bytes {
        let mut sealed = packet.to_vec();
        self.0
            .seal_in_place_append_tag(nonce(seq), Aad::empty(), &mut sealed)
            .expect("a packet is far below the cipher's limit");
        sealed.into()
    }

    /// The packet, unless it was altered or has another key or number.
    pub(super) fn open(&self, seq: u32, sealed: &[u8]) -> Option<Bytes> {
        let mut bytes = sealed.to_vec();
        let packet = self.0.open_in_place(nonce(seq), Aad::empty(), &mut bytes);
        packet.ok().map(|packet| Bytes::copy_from_slice(packet))
    }
}

fn nonce(seq: u32) -> Nonce {
    let mut nonce = [0; NONCE_LEN];
    nonce[NONCE_LEN - 4..].copy_from_slice(&seq.to_be_bytes());
    Nonce::assume_unique_for_key(nonce)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_packet_opens_only_with_its_key_and_number() {
        let [cipher, other] = [[1; KEY_BYTES], [2; KEY_BYTES]].map(|key| Cipher::new(&key));
        let sealed = cipher.seal(5, b"audio");
        assert_eq!(cipher.open(5, &sealed).unwrap(), &b"audio"[..]);
        assert_eq!(
            (cipher.open(6, &sealed), other.open(5, &sealed)),
            (None, None)
        );
    }
}
