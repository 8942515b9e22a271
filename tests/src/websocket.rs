//! An asynchronous client on tokio-websockets, which shares only the schema with the server. It panics if the
//! node does not answer.

use std::{path::Path, sync::Arc};

use bytes::Bytes;
use chat_wire::{
    codec::{self, Encoding},
    frame::{self, Body, Frame},
};
use futures_util::{SinkExt as _, StreamExt as _};
use tokio::net::TcpStream;
use tokio_rustls::{TlsConnector, client::TlsStream};
use tokio_websockets::{ClientBuilder, CloseCode, Message, WebSocketStream};

use crate::{
    frames::{hello, is_sent, resume, subprotocol, text, texts},
    node::Node,
    wait::SHORT_TIMEOUT,
};

/// A connection with or without TLS.
pub trait Stream: tokio::io::AsyncRead + tokio::io::AsyncWrite + Unpin + Send {}
impl Stream for TcpStream {}
impl Stream for TlsStream<TcpStream> {}

/// A client over tokio-websockets.
pub struct Client {
    /// The connection, for tests that bypass the framing.
    pub socket: WebSocketStream<Box<dyn Stream>>,
    encoding: Encoding,
}

/// What ends a WebSocket.
#[derive(Debug, PartialEq, Eq)]
pub struct Closed {
    /// The close code.
    pub code: u16,
    /// The text of the close frame.
    pub reason: String,
}

impl Client {
    /// Opens a WebSocket that has said nothing yet.
    pub async fn connect(node: &Node, encoding: Encoding, tls: bool) -> Self {
        Self::try_connect(node, encoding, tls).await.unwrap()
    }

    /// A WebSocket, or how its upgrade was refused.
    pub async fn try_connect(
        node: &Node,
        encoding: Encoding,
        tls: bool,
    ) -> Result<Self, tokio_websockets::Error> {
        let tcp = TcpStream::connect(node.address()).await.unwrap();
        let stream: Box<dyn Stream> = if tls {
            let connector = TlsConnector::from(Arc::new(tls_config(node.data(), &[])));
            let name = "localhost".try_into().unwrap();
            Box::new(connector.connect(name, tcp).await.unwrap())
        } else {
            Box::new(tcp)
        };
        let protocol = subprotocol(encoding);
        let name = "sec-websocket-protocol".try_into().unwrap();
        let (socket, response) = ClientBuilder::new()
            .uri("ws://localhost/v1/ws")
            .unwrap()
            .add_header(name, protocol.try_into().unwrap())
            .unwrap()
            .connect_on(stream)
            .await?;
        assert_eq!(
            response.headers().get("sec-websocket-protocol").unwrap(),
            protocol
        );
        Ok(Self { socket, encoding })
    }

    /// A session of `dev:<name>`, ready for requests.
    pub async fn hello(node: &Node, name: &str) -> Self {
        Self::attach(node, Encoding::Proto, &hello(&format!("dev:{name}"))).await
    }

    /// A session of `dev:<name>` that asks for its whole inbox.
    pub async fn resume(node: &Node, name: &str) -> Self {
        Self::attach(node, Encoding::Proto, &resume(name)).await
    }

    /// A session without TLS whose HELLO was accepted.
    pub async fn attach(node: &Node, encoding: Encoding, hello: &Frame) -> Self {
        let mut client = Self::connect(node, encoding, false).await;
        client.send(hello).await;
        client.welcome().await;
        client
    }

    /// Sends a text, and waits for SENT.
    pub async fn send_text(&mut self, req: u32, to: &str, message: &str) -> frame::Sent {
        self.send(&text(req, to, message)).await;
        self.until(is_sent).await
    }

    /// Creates a group, and returns its ID.
    pub async fn create_group(&mut self, members: Vec<String>) -> u64 {
        let create = frame::GroupCreate {
            op_id: Bytes::copy_from_slice(uuid::Uuid::now_v7().as_bytes()),
            name: "a group".into(),
            members,
            channel: false,
        };
        self.send(&Frame::new(500, Body::GroupCreate(create))).await;
        match self.answer(500).await {
            Body::GroupState(state) => state.group,
            other => panic!("{other:?}"),
        }
    }

    /// Sends a WebSocket message that need not be a frame.
    pub async fn send_raw(&mut self, message: Message) {
        self.socket.send(message).await.unwrap();
    }

    /// What was answered to a request.
    pub async fn answer(&mut self, req: u32) -> Body {
        loop {
            let frame = self.next().await.expect("a frame and not the end");
            if frame.req == req {
                return frame.body.unwrap();
            }
        }
    }

    /// Reads events until there are so many texts, for which it grants credits.
    pub async fn texts(&mut self, count: usize) -> Vec<String> {
        let mut all = Vec::new();
        let credit = frame::Credit {
            lane: frame::Lane::Events.into(),
            n: u32::try_from(count).unwrap(),
        };
        self.send(&Body::Credit(credit).into()).await;
        while all.len() < count {
            all.append(&mut self.until(texts).await);
        }
        all
    }

    /// Sends a frame.
    pub async fn send(&mut self, frame: &Frame) {
        let bytes = codec::encode(self.encoding, frame);
        let message = match self.encoding {
            Encoding::Proto => Message::binary(bytes),
            Encoding::Json => Message::text(String::from_utf8(bytes.to_vec()).unwrap()),
        };
        self.socket.send(message).await.unwrap();
    }

    /// The next frame, or how the connection ended.
    pub async fn next(&mut self) -> Result<Frame, Closed> {
        let next = async {
            loop {
                let Some(Ok(message)) = self.socket.next().await else {
                    return Err(Closed {
                        code: 1006,
                        reason: String::new(),
                    });
                };
                if let Some((code, reason)) = message.as_close() {
                    return Err(Closed {
                        code: code.into(),
                        reason: reason.into(),
                    });
                }
                if message.is_text() || message.is_binary() {
                    assert_eq!(message.is_text(), self.encoding == Encoding::Json);
                    let bytes = Bytes::copy_from_slice(message.as_payload());
                    return Ok(codec::decode(self.encoding, &bytes, usize::MAX).unwrap());
                }
            }
        };
        tokio::time::timeout(SHORT_TIMEOUT, next)
            .await
            .expect("the server says something in time")
    }

    /// The body of the next frame.
    pub async fn body(&mut self) -> Body {
        self.next()
            .await
            .expect("a frame and not the end")
            .body
            .unwrap()
    }

    /// The next frame, which must be WELCOME.
    pub async fn welcome(&mut self) -> frame::Welcome {
        match self.body().await {
            Body::Welcome(welcome) => welcome,
            other => panic!("not WELCOME: {other:?}"),
        }
    }

    /// Reads until a frame is what is looked for.
    pub async fn until<T>(&mut self, wanted: impl Fn(Body) -> Option<T>) -> T {
        loop {
            if let Some(found) = wanted(self.body().await) {
                return found;
            }
        }
    }

    /// The code of the next ERROR.
    pub async fn error(&mut self) -> u32 {
        loop {
            if let Body::Error(error) = self.body().await {
                return error.code;
            }
        }
    }

    /// Reads until the connection ends.
    pub async fn closed(&mut self) -> Closed {
        loop {
            if let Err(closed) = self.next().await {
                return closed;
            }
        }
    }

    /// Closes the connection, and returns the server's answer.
    pub async fn close(mut self) -> Closed {
        let close = Message::close(Some(CloseCode::NORMAL_CLOSURE), "");
        self.socket.send(close).await.unwrap();
        self.closed().await
    }
}

/// Trusts the node's own certificate.
pub fn tls_roots(data: &Path) -> rustls::RootCertStore {
    use rustls::pki_types::{CertificateDer, pem::PemObject as _};
    let mut roots = rustls::RootCertStore::empty();
    roots
        .add(CertificateDer::from_pem_file(data.join("tls/cert.pem")).unwrap())
        .unwrap();
    roots
}

/// Trusts the node's own certificate.
pub fn tls_config(data: &Path, alpn: &[&[u8]]) -> rustls::ClientConfig {
    let mut config = crate::tls::client()
        .with_root_certificates(tls_roots(data))
        .with_no_client_auth();
    config.alpn_protocols = alpn.iter().map(|name| name.to_vec()).collect();
    config
}
