//! Identifies the request in a well-formed frame that holds an invalid value, so that the server
//! can refuse this request and keep the session.

use std::{collections::BTreeMap, fmt};

use bytes::Bytes;
use prost::Message;
use serde::de::{Deserializer as _, MapAccess, Visitor};
use serde_json::value::RawValue;

use super::{Encoding, decode, scan, spelling, without_value};
use crate::{
    error::{Code, Refusal},
    frame::{Body, Frame},
    ids::ClientId,
};

/// A request that cannot be decoded because of one of its values.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct BadRequest {
    /// The frame's `req`, or 0 if it has none.
    pub req: u32,
    /// The `clientMsgId`, if the frame is a SEND with a valid one.
    pub client_id: Option<ClientId>,
    /// INVALID_ARGUMENT, with the name of the field but not its value.
    pub refusal: Refusal,
}

/// The fields of `Frame` that identify a request.
#[derive(Message)]
struct Envelope {
    #[prost(uint32, tag = "1")]
    req: u32,
    #[prost(message, optional, tag = "16")]
    send: Option<SendId>,
}

#[derive(Message)]
struct SendId {
    #[prost(bytes = "vec", tag = "1")]
    client_msg_id: Vec<u8>,
}

type Members<'a> = BTreeMap<String, &'a RawValue>;

impl BadRequest {
    /// Examines bytes that [`decode`] refused. Returns `None` if they are not well formed, exceed a
    /// limit or have an unreadable `req`.
    #[must_use]
    pub fn find(encoding: Encoding, bytes: &Bytes, limit: usize) -> Option<Self> {
        if bytes.len() > limit {
            return None;
        }
        let fields = scan::fields_allowed(limit);
        match encoding {
            Encoding::Proto => scan::proto(bytes, fields).ok().and_then(|()| proto(bytes)),
            Encoding::Json => scan::json(bytes, fields).ok().and_then(|()| json(bytes)),
        }
    }
}

fn proto(bytes: &Bytes) -> Option<BadRequest> {
    let envelope = Envelope::decode(bytes.clone()).ok()?;
    let error = Frame::decode(bytes.clone()).err()?;
    let id = envelope.send.map(|send| send.client_msg_id);
    Some(BadRequest {
        req: envelope.req,
        client_id: id.and_then(|id| ClientId::from_slice(&id)),
        refusal: Refusal::new(Code::InvalidArgument, error.to_string()),
    })
}

fn json(bytes: &[u8]) -> Option<BadRequest> {
    let members: Members<'_> = serde_json::from_slice(bytes).ok()?;
    let req = match members.get("req") {
        Some(req) => decode_part(format!(r#"{{"req":{req}}}"#))?.req,
        None => 0,
    };
    let plain = spelling::plain(bytes);
    let error = serde_json::from_slice::<Frame>(&plain).err()?;
    // The syntax was checked above, except for the pairing of surrogates and the size of numbers.
    let is_surrogate = error.is_syntax() && !error.to_string().contains("number");
    let problem = if is_surrogate {
        "it holds half of a UTF-16 surrogate pair; cut text between characters, not inside an emoji"
            .to_owned()
    } else {
        without_value(&error)
    };
    let path = invalid_path(str::from_utf8(&plain).ok()?, error.column());
    let message = format!("`{path}` is invalid: {problem}");
    Some(BadRequest {
        req,
        client_id: json_client_id(&members),
        refusal: Refusal::new(Code::InvalidArgument, message),
    })
}

/// The path of the value at which the decoding of a one-line frame has failed, such as `send.mentions[2]`.
///
/// It decodes frames that hold only one member or element, and descends into the first that fails. Each level
/// of the schema thus reads the input again. A decoder that tracks the path would be a second copy of
/// the generated one, which takes as long to compile.
fn invalid_path(frame: &str, error_column: usize) -> String {
    let was_reached =
        |child: &Child<'_>| child.value.as_ptr().addr() - frame.as_ptr().addr() <= error_column;
    let (mut path, mut value) = (String::new(), frame);
    let (mut before, mut after) = (String::new(), String::new());
    while let Some((open, close, children)) = children(value) {
        before.push(open);
        after.insert(0, close);
        let fails = |key: &str, value: &str| {
            let probe = [&before, key, value, &after].concat();
            serde_json::from_slice::<Frame>(probe.as_bytes()).is_err()
        };
        // If even the empty object or array fails, the field has another type.
        if fails("", "") {
            break;
        }
        let Some(child) = children
            .into_iter()
            .take_while(was_reached)
            .find(|it| fails(&it.key, it.value))
        else {
            break;
        };
        path += &child.step;
        before += &child.key;
        value = child.value;
    }
    path.strip_prefix('.').unwrap_or(".").to_owned()
}

/// A member of a JSON object, or an element of an array.
struct Child<'a> {
    /// Its part of a path: `.name` or `[index]`.
    step: String,
    /// The JSON before its value: `"name":`, or nothing.
    key: String,
    value: &'a str,
}

/// The brackets of an object or an array, and its children in the order of the text.
fn children(json: &str) -> Option<(char, char, Vec<Child<'_>>)> {
    if let Ok(elements) = serde_json::from_str::<Vec<&RawValue>>(json) {
        let children = elements
            .into_iter()
            .enumerate()
            .map(|(index, value)| Child {
                step: format!("[{index}]"),
                key: String::new(),
                value: value.get(),
            });
        return Some(('[', ']', children.collect()));
    }
    let members = serde_json::Deserializer::from_str(json).deserialize_map(MemberList);
    Some(('{', '}', members.ok()?))
}

/// Lists the members of an object. Unlike a map, it keeps their order and repeated names.
struct MemberList;

impl<'a> Visitor<'a> for MemberList {
    type Value = Vec<Child<'a>>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<M: MapAccess<'a>>(self, mut members: M) -> Result<Self::Value, M::Error> {
        let mut children = Vec::new();
        while let Some((name, value)) = members.next_entry::<String, &RawValue>()? {
            children.push(Child {
                step: format!(".{name}"),
                key: format!("{}:", serde_json::Value::String(name)),
                value: value.get(),
            });
        }
        Ok(children)
    }
}

fn json_client_id(frame: &Members<'_>) -> Option<ClientId> {
    let send: Members<'_> = serde_json::from_str(frame.get("send")?.get()).ok()?;
    let id = send.get("clientMsgId").or(send.get("client_msg_id"))?;
    match decode_part(format!(r#"{{"send":{{"clientMsgId":{id}}}}}"#))?.body? {
        Body::Send(send) => ClientId::from_slice(&send.client_msg_id),
        _ => None,
    }
}

/// Decodes a frame that was rebuilt from one member, which may have any of its valid spellings.
fn decode_part(frame: String) -> Option<Frame> {
    let limit = frame.len();
    decode(Encoding::Json, &frame.into(), limit).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::frame;

    fn find(text: &str) -> Option<BadRequest> {
        BadRequest::find(Encoding::Json, &text.to_owned().into(), 1_000)
    }

    #[test]
    fn an_invalid_json_value_is_attributed_to_its_request_and_field() {
        for (body, expected) in [
            (
                r#""send":{"content":{"text":"SECRET\ud83d"}}"#,
                "`send.content.text` is invalid: it holds half",
            ),
            (
                r#""groupCreate":{"name":"\ude00SECRET"}"#,
                "`groupCreate.name` is invalid: it holds half",
            ),
            (
                r#""send":{"after":null,"silent":"SECRET"}"#,
                "`send.silent`",
            ),
            (r#""history":{"limit":-1}"#, "`history.limit`"),
            (r#""history":{"limit":1e999}"#, "number out of range"),
            (r#""groupRole":{"role":"SECRET"}"#, "`groupRole.role`"),
        ] {
            let bad = find(&format!(r#"{{{body},"req":"7"}}"#)).unwrap();
            let message = &bad.refusal.message;
            assert_eq!((bad.req, bad.refusal.code), (7, Code::InvalidArgument));
            assert!(message.contains(expected), "{message}");
            assert!(!message.contains("SECRET"), "{message}");
        }
    }

    #[test]
    fn the_path_is_that_of_a_decoder_that_tracks_it() {
        let frames = [
            r#"{"send":X}"#,
            r#"{"ping":{},"send":{"silent":X}}"#,
            r#"{"send":{"silent":X,"silent":true}}"#,
            r#"{"send":{"silent":X,"after":X}}"#,
            r#"{"send":{"un\"known":X,"clientMsgId":X}}"#,
            r#"{"send":{"content":{"media":{"url":X}}}}"#,
            r#"{"groupCreate":{"members":X}}"#,
            r#"{"membersPage":{"members":[{"name":"a"},{"name":X},X]}}"#,
        ];
        let values = r#"1 -1 1e999 true "!" "\ud83d" {} [] [1] {"a":[1]} {"name":"a","name":"b"}"#;
        let mut paths = std::collections::BTreeSet::new();
        for frame in frames {
            for text in values.split(' ').map(|value| frame.replace('X', value)) {
                let mut reader = serde_json::Deserializer::from_slice(text.as_bytes());
                if let Err(error) = serde_path_to_error::deserialize::<_, Frame>(&mut reader) {
                    let message = find(&text.replace(',', ",\n ")).unwrap().refusal.message;
                    assert!(
                        message.starts_with(&format!("`{}` ", error.path())),
                        "{text}: {message}"
                    );
                    paths.insert(error.path().to_string());
                }
            }
        }
        assert!(paths.contains("membersPage.members[1].name"), "{paths:?}");
    }

    #[test]
    fn a_protobuf_text_that_is_not_utf8_is_attributed_to_its_message() {
        let id = [1, 2, 3, 4, 5, 6, 0x70, 8, 0x80, 10, 11, 12, 13, 14, 15, 16];
        let send = frame::Send {
            client_msg_id: id.to_vec().into(),
            content: Some(frame::content::Kind::Text("😀".into()).into()),
            ..Default::default()
        };
        let mut bytes = Frame::new(9, Body::Send(send)).encode_to_vec();
        *bytes.last_mut().unwrap() = b' ';
        let bad = BadRequest::find(Encoding::Proto, &bytes.into(), 1_000).unwrap();
        assert_eq!((bad.req, bad.client_id), (9, Some(ClientId(id))));
        assert!(bad.refusal.message.contains("UTF-8"), "{}", bad.refusal);
    }

    #[test]
    fn bytes_without_a_readable_request_are_not_attributed() {
        let deep = format!(r#"{{"req":1,"ping":{}{}}}"#, "[".repeat(20), "]".repeat(20));
        for text in ["", "[]", r#"{"req":1,"ping":"#, r#"{"req":"x"}"#, &deep] {
            assert_eq!(find(text), None, "{text}");
        }
    }
}
