//! A raw WebSocket client for tests. It uses no WebSocket library, so a test controls and sees every byte.
//! It blocks, and it panics if the node does not answer.

use std::{
    io::{Read as _, Write as _},
    net::TcpStream,
};

use bytes::Bytes;
use chat_wire::{
    codec::{Encoding, decode, encode},
    frame::{self, Body, Frame, Hello, Welcome},
};

use crate::{
    frames::subprotocol,
    node::Node,
    wait::{SHORT_TIMEOUT, TIMEOUT},
};

/// A blocking, raw WebSocket connection that carries one session.
pub struct Socket {
    stream: TcpStream,
    encoding: Encoding,
    input: Vec<u8>,
    /// How much of it was read as frames.
    used: usize,
    output: Vec<u8>,
    /// Every byte since the connection was made, the upgrade's included.
    pub received: usize,
    /// How often something was written and then waited for, the upgrade not included.
    pub round_trips: u32,
}

impl Socket {
    /// A connection that has said nothing yet.
    ///
    /// # Panics
    /// If the node does not take it, as all that follows.
    #[must_use]
    pub fn connect(node: &Node, encoding: Encoding) -> Self {
        let offer = format!("Sec-WebSocket-Protocol: {}\r\n", subprotocol(encoding));
        let (head, stream) = upgrade(node, "/v1/ws", &offer);
        assert!(head.starts_with("HTTP/1.1 101"), "{head}");
        stream.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
        stream.set_write_timeout(Some(TIMEOUT)).expect("a timeout");
        stream.set_nodelay(true).expect("an option");
        Self {
            stream,
            encoding,
            input: Vec::new(),
            used: 0,
            output: Vec::new(),
            received: head.len(),
            round_trips: 0,
        }
    }

    /// A session of somebody on a `--dev` node, and its WELCOME.
    #[must_use]
    pub fn attach(node: &Node, encoding: Encoding, name: &str, hello: Hello) -> (Self, Welcome) {
        Self::try_attach(node, encoding, name, hello).expect("a WELCOME")
    }

    /// A Protobuf session of one device, with nothing else in its HELLO.
    #[must_use]
    pub fn device(node: &Node, name: &str, device: u64) -> (Self, Welcome) {
        let hello = Hello {
            device,
            ..Hello::default()
        };
        Self::attach(node, Encoding::Proto, name, hello)
    }

    /// As [`Self::attach`], for a node that may refuse the session.
    ///
    /// # Errors
    /// The node's refusal.
    pub fn try_attach(
        node: &Node,
        encoding: Encoding,
        name: &str,
        hello: Hello,
    ) -> Result<(Self, Welcome), frame::Error> {
        let mut socket = Self::connect(node, encoding);
        let hello = Hello {
            min_version: 1,
            max_version: 1,
            token: format!("dev:{name}"),
            ..hello
        };
        socket.queue(&Frame::new(1, Body::Hello(hello)));
        socket.flush();
        socket.round_trips += 1;
        loop {
            match socket.next().body {
                Some(Body::Welcome(welcome)) => return Ok((socket, welcome)),
                Some(Body::Error(error)) => return Err(error),
                _ => {}
            }
        }
    }

    fn fill(&mut self) {
        let mut piece = [0; 64 * 1024];
        let read = self.stream.read(&mut piece).expect("the node answers");
        assert_ne!(read, 0, "the node has closed the connection");
        self.received += read;
        self.input.drain(..self.used);
        self.used = 0;
        self.input.extend_from_slice(&piece[..read]);
    }

    /// Puts a frame behind those that are written next; its mask is zero.
    pub fn queue(&mut self, frame: &Frame) {
        self.queue_payload(&encode(self.encoding, frame));
    }

    /// The same for a frame that is encoded already.
    pub fn queue_payload(&mut self, bytes: &[u8]) {
        let text = self.encoding == Encoding::Json;
        self.output.push(if text { 0x81 } else { 0x82 });
        // A length must come in its shortest form.
        if let Ok(len @ 0..=125) = u8::try_from(bytes.len()) {
            self.output.push(0x80 | len);
        } else if let Ok(len) = u16::try_from(bytes.len()) {
            self.output.push(0x80 | 126);
            self.output.extend_from_slice(&len.to_be_bytes());
        } else {
            self.output.push(0x80 | 127);
            let len = bytes.len() as u64;
            self.output.extend_from_slice(&len.to_be_bytes());
        }
        self.output.extend_from_slice(&[0; 4]);
        self.output.extend_from_slice(bytes);
    }

    /// Writes what is queued.
    pub fn flush(&mut self) {
        self.stream.write_all(&self.output).expect("the node reads");
        self.output.clear();
    }

    /// The payload of the next whole message that is here, if it is one.
    fn message(&mut self) -> Option<Bytes> {
        let input = &self.input[self.used..];
        let short = usize::from(*input.get(1)? & 0x7f);
        let head = match short {
            126 => 4,
            127 => 10,
            _ => 2,
        };
        let len = input.get(2..head)?;
        let len = match head {
            2 => short,
            _ => len
                .iter()
                .fold(0, |len, byte| len << 8 | usize::from(*byte)),
        };
        let payload = Bytes::copy_from_slice(input.get(head..head + len)?);
        assert_ne!(input[0] & 0x0f, 8, "the node says goodbye: {payload:?}");
        self.used += head + len;
        Some(payload)
    }

    /// The next frame; waits for it.
    #[expect(clippy::should_implement_trait, reason = "it never ends")]
    pub fn next(&mut self) -> Frame {
        decode(self.encoding, &self.next_payload(), usize::MAX).expect("a frame")
    }

    /// The same without decoding it.
    pub fn next_payload(&mut self) -> Bytes {
        loop {
            match self.message() {
                Some(payload) => return payload,
                None => self.fill(),
            }
        }
    }

    /// One round trip: what answers the request.
    pub fn ask(&mut self, req: u32, body: Body) -> Body {
        self.queue(&Frame::new(req, body));
        self.flush();
        self.round_trips += 1;
        loop {
            let frame = self.next();
            // WELCOME is the one answer that does not say to what.
            if frame.req == req || matches!(frame.body, Some(Body::Welcome(_))) {
                return frame.body.expect("a frame says something");
            }
        }
    }
}

/// Requests an upgrade on a plain socket, and returns the head of the response and the socket.
#[must_use]
pub fn upgrade(node: &Node, path: &str, headers: &str) -> (String, TcpStream) {
    let exchange = || {
        let mut stream = TcpStream::connect(node.address())?;
        stream.set_read_timeout(Some(SHORT_TIMEOUT))?;
        stream.set_write_timeout(Some(SHORT_TIMEOUT))?;
        stream.write_all(upgrade_request(path, headers).as_bytes())?;
        let mut head = String::new();
        // What follows the head belongs to the WebSocket, so this reads one byte at a time.
        while !head.ends_with("\r\n\r\n") {
            let mut byte = [0];
            stream.read_exact(&mut byte)?;
            head.push(byte[0].into());
        }
        std::io::Result::Ok((head, stream))
    };
    exchange().expect("the node answers the upgrade")
}

/// The request that opens a WebSocket at a path, with further header lines.
#[must_use]
pub fn upgrade_request(path: &str, headers: &str) -> String {
    format!(
        "GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
         Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n{headers}\r\n"
    )
}
