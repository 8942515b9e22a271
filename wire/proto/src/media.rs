//! The stable address of a stored file, which the server builds and clients recognise.

use std::{fmt, str::FromStr, sync::LazyLock};

use memchr::memmem::Finder;

/// The start of every media path on the client port.
pub const PATH: &str = "/v1/media/";
/// The longest name of a file.
pub const NAME_BYTES: usize = 255;

/// The last segment of a stable URL: 64 hexadecimal digits. Whoever has it can download the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Address {
    /// The user who uploaded the file.
    pub user: u64,
    /// The id that the uploader chose.
    pub id: u64,
    /// Random bits that the server chose.
    pub secret: u128,
}

impl Address {
    /// The address in a stable URL, whatever its host and path prefix. An address in a query or a fragment does not
    /// count, because a report would not keep that file.
    #[must_use]
    pub fn of_url(url: &str) -> Option<Self> {
        let (prefix, address) = url.rsplit_once(PATH)?;
        address
            .parse()
            .ok()
            .filter(|_| !prefix.contains(['?', '#']))
    }

    /// The addresses of the URLs anywhere in a text or an encoded message, also with the escapes of JSON or of a query.
    pub fn all_in(bytes: &[u8]) -> impl Iterator<Item = Self> {
        static FOLDER: LazyLock<Finder<'_>> = LazyLock::new(|| Finder::new("media"));
        FOLDER.find_iter(bytes).filter_map(|at| {
            let rest = &bytes[at + FOLDER.needle().len()..];
            let slashes = ["/", "\\/", "%2F", "%2f"];
            let address = slashes
                .iter()
                .find_map(|it| rest.strip_prefix(it.as_bytes()))?;
            str::from_utf8(address.get(..64)?).ok()?.parse().ok()
        })
    }

    /// The 32 bytes that the hexadecimal digits stand for.
    #[must_use]
    pub fn to_bytes(&self) -> [u8; 32] {
        let owner = u128::from(self.user) << 64 | u128::from(self.id);
        let mut bytes = [0; 32];
        bytes.copy_from_slice([owner, self.secret].map(u128::to_be_bytes).as_flattened());
        bytes
    }

    /// The inverse of [`Self::to_bytes`].
    #[must_use]
    pub fn from_bytes(bytes: &[u8; 32]) -> Self {
        let word = |at: usize| u64::from_be_bytes(bytes.as_chunks().0[at]);
        Self {
            user: word(0),
            id: word(1),
            secret: u128::from(word(2)) << 64 | u128::from(word(3)),
        }
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}{:016x}{:032x}", self.user, self.id, self.secret)
    }
}

/// The error for a text that is not 64 lowercase hexadecimal digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("this is not the address of a stored file")]
pub struct InvalidAddress;

impl FromStr for Address {
    type Err = InvalidAddress;

    fn from_str(text: &str) -> Result<Self, InvalidAddress> {
        let is_digit = |byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
        if text.len() != 64 || !text.bytes().all(is_digit) {
            return Err(InvalidAddress);
        }
        Ok(Self {
            user: u64::from_str_radix(&text[..16], 16).map_err(|_| InvalidAddress)?,
            id: u64::from_str_radix(&text[16..32], 16).map_err(|_| InvalidAddress)?,
            secret: u128::from_str_radix(&text[32..], 16).map_err(|_| InvalidAddress)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_found_in_links_in_json_and_in_queries() {
        let [a, b, c] = [1, 2, 3].map(|id| Address::from_bytes(&[id; 32]));
        assert_eq!(b.to_bytes(), [2; 32]);
        let text = format!(
            r#"see {PATH}{a}b, {{"image":"\/v1\/media\/{b}"}} ?u=%2Fv1%2Fmedia%2F{c} sha256 {c} {PATH}0123"#
        );
        assert_eq!(Vec::from_iter(Address::all_in(text.as_bytes())), [a, b, c]);
    }

    #[test]
    fn only_a_whole_address_is_found_in_a_url() {
        let address = Address {
            user: 1,
            id: u64::MAX,
            secret: 7 << 64,
        };
        let url = format!("https://example.com/chat{PATH}{address}");
        assert_eq!(Address::of_url(&url), Some(address));
        for other in [
            format!("{url}0"),
            format!("{url}/.."),
            url.replace('7', "+"),
            url.replace("media", "ws"),
            url.replace("chat", "?chat"),
        ] {
            assert_eq!(Address::of_url(&other), None, "{other}");
        }
    }
}
