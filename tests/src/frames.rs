//! Builds and reads the frames that the raw clients exchange.

use bytes::Bytes;
use chat_wire::{
    codec::Encoding,
    frame::{self, Body, Frame},
};

/// The WebSocket subprotocol of an encoding.
pub(crate) fn subprotocol(encoding: Encoding) -> &'static str {
    match encoding {
        Encoding::Proto => "chat.v1.proto",
        Encoding::Json => "chat.v1.json",
    }
}

/// HELLO of device 1.
pub fn hello(token: &str) -> Frame {
    hello_with(token, |_| ())
}

/// HELLO with changed fields.
pub fn hello_with(token: &str, change: impl FnOnce(&mut frame::Hello)) -> Frame {
    let mut hello = frame::Hello {
        min_version: 1,
        max_version: 1,
        token: token.into(),
        device: 1,
        ..frame::Hello::default()
    };
    change(&mut hello);
    Frame::new(1, Body::Hello(hello))
}

/// HELLO of a device that asks for everything.
pub fn resume(name: &str) -> Frame {
    hello_with(&format!("dev:{name}"), |it| {
        it.resume = Some(frame::Resume::default())
    })
}

/// SEND of a text to a user, with a new id.
pub fn text(req: u32, to: &str, text: &str) -> Frame {
    text_to(req, frame::target::To::Name(to.into()), text)
}

/// SEND of a text to any target, with a new id.
pub fn text_to(req: u32, to: frame::target::To, text: &str) -> Frame {
    let send = frame::Send {
        client_msg_id: Bytes::copy_from_slice(uuid::Uuid::now_v7().as_bytes()),
        to: Some(frame::Target { to: Some(to) }),
        content: Some(frame::Content {
            kind: Some(frame::content::Kind::Text(text.into())),
        }),
        ..frame::Send::default()
    };
    Frame::new(req, Body::Send(send))
}

/// The texts of an EVENT.
pub fn texts(body: Body) -> Option<Vec<String>> {
    let Body::Event(batch) = body else {
        return None;
    };
    Some(batch.events.into_iter().filter_map(text_of).collect())
}

fn text_of(event: frame::Event) -> Option<String> {
    match event.what? {
        frame::event::What::Message(message) => match message.content?.kind? {
            frame::content::Kind::Text(text) => Some(text),
            _ => None,
        },
        frame::event::What::GroupChange(_) | frame::event::What::Operation(_) => None,
    }
}

/// The content of a SENT.
pub fn is_sent(body: Body) -> Option<frame::Sent> {
    match body {
        Body::Sent(sent) => Some(sent),
        _ => None,
    }
}
