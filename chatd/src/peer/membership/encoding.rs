//! Embeds a protobuf message in JSON, for the file CLUSTER and for requests between nodes.

use std::sync::Arc;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use prost::Message;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};

/// A message that is serialized as a Base64 string of its protobuf encoding, followed by a checksum.
/// Without the checksum, a flipped bit could silently change a node ID.
#[derive(Clone, Debug, PartialEq)]
pub(in crate::peer) struct Encoded<M>(pub(in crate::peer) Arc<M>);

fn checksum(bytes: &[u8]) -> [u8; 4] {
    let [a, b, c, d, ..] = *blake3::hash(bytes).as_bytes();
    [a, b, c, d]
}

impl<M: Message> Serialize for Encoded<M> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut bytes = M::encode_to_vec(&self.0);
        bytes.extend(checksum(&bytes));
        serializer.serialize_str(&STANDARD.encode(bytes))
    }
}

impl<'de, M: Message + Default> Deserialize<'de> for Encoded<M> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let bytes = STANDARD.decode(String::deserialize(deserializer)?).ok();
        let parts = bytes.as_deref().and_then(<[u8]>::split_last_chunk::<4>);
        let verified = parts.filter(|(message, sum)| checksum(message) == **sum);
        let message = verified.and_then(|(message, _)| M::decode(message).ok());
        let corrupt = "the topology is corrupt: copy the file CLUSTER from another member";
        let message = message.ok_or_else(|| D::Error::custom(corrupt))?;
        Ok(Self(Arc::new(message)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_changed_character_is_detected() {
        let encoded = Encoded(Arc::new("a message".to_owned()));
        let json = serde_json::to_string(&encoded).unwrap();
        let read = |json: &str| serde_json::from_str::<Encoded<String>>(json);
        assert_eq!(read(&json).unwrap(), encoded);
        let changed = format!("{}A{}", &json[..8], &json[9..]);
        assert!(read(&changed).unwrap_err().to_string().contains("corrupt"));
    }
}
