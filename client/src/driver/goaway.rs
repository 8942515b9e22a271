//! Leaves a server that sent GOAWAY. The old connection keeps serving until the next one is open,
//! so that handshakes and refusals do not delay any message.

use std::{future::poll_fn, time::Duration};

use super::{Driver, End};
use crate::transport::{Connector, Transport};

/// Attempts while the old connection still serves. Behind a load balancer some of them reach the
/// stopping server again. After the last one the client leaves anyway, so that the server can exit.
const MAX_ATTEMPTS: u32 = 8;
/// How long the next session waits for the old connection to close.
const CLOSE_WAIT: Duration = Duration::from_millis(50);

/// Opens the next connection, without HELLO, while the session goes on over `current`. Returns
/// `None` if no attempt succeeds, and an error if the session ends first.
pub(super) async fn dial_successor(
    driver: &mut Driver,
    connector: &Connector,
    current: &mut Transport,
) -> Result<Option<Transport>, End> {
    driver.leave_at_ms = None;
    let mut pause = Duration::ZERO;
    for _ in 0..MAX_ATTEMPTS {
        let (endpoint, name) = driver.next_target();
        let dial = Box::pin(async {
            tokio::time::sleep(pause).await;
            connector.connect(&endpoint, &name).await
        });
        tokio::select! {
            dialled = dial => match dialled {
                Ok(transport) => return Ok(Some(transport)),
                Err(error) => tracing::debug!(%error, "cannot open the next connection yet"),
            },
            end = poll_fn(|cx| driver.pass(cx, current)) => return Err(end),
        }
        pause = driver.config.backoff.pause(1, rand::random());
    }
    Ok(None)
}

/// Closes the old connection; in the background if the server is slow or already gone.
pub(super) async fn close(transport: Transport) {
    drop(tokio::time::timeout(CLOSE_WAIT, tokio::spawn(transport.close())).await);
}

#[cfg(test)]
mod tests {
    use chat_proto::frame::{Body, Frame};
    use chat_wire::frame::Goaway;
    use futures_util::{SinkExt as _, StreamExt as _};
    use prost::Message as _;
    use tokio::net::{TcpListener, TcpStream};
    use tokio_websockets::{Message, ServerBuilder, WebSocketStream};

    use super::*;
    use crate::{Client, Config, Token};

    /// Accepts a client's first connection and answers its HELLO with GOAWAY.
    async fn answer_with_goaway(
        reconnect_within_ms: u32,
    ) -> (TcpListener, WebSocketStream<TcpStream>) {
        let server = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let at = format!("ws://{}", server.local_addr().unwrap());
        let config = Config::new(at.parse().unwrap(), Token::dev("alice"), 1);
        tokio::spawn(Client::connect(config));
        let (stream, _) = server.accept().await.unwrap();
        let (_, mut socket) = ServerBuilder::new().accept(stream).await.unwrap();
        socket.next().await.unwrap().unwrap();
        let goaway = Frame::from(Body::Goaway(Goaway {
            reconnect_within_ms,
            ..Goaway::default()
        }));
        let goaway = Message::binary(goaway.encode_to_vec());
        socket.send(goaway).await.unwrap();
        (server, socket)
    }

    #[tokio::test]
    async fn the_old_connection_stays_open_until_the_next_one_is() {
        let (server, mut old) = answer_with_goaway(0).await;
        let refuse_twice_then_accept = async {
            drop(server.accept().await);
            drop(server.accept().await);
            server.accept().await.unwrap().0
        };
        let stream = tokio::select! {
            frame = old.next() => panic!("the client left too early: {frame:?}"),
            stream = refuse_twice_then_accept => stream,
        };
        let (_, mut new) = ServerBuilder::new().accept(stream).await.unwrap();
        assert!(old.next().await.unwrap().unwrap().is_close());
        let hello = new.next().await.unwrap().unwrap().into_payload();
        let hello = Frame::decode(&hello[..]).unwrap();
        assert!(matches!(hello.body, Some(Body::Hello(_))));
    }

    #[tokio::test]
    async fn the_client_leaves_even_if_no_other_server_answers() {
        let (server, mut old) = answer_with_goaway(0).await;
        drop(server);
        assert!(old.next().await.unwrap().unwrap().is_close());
    }

    #[tokio::test]
    async fn a_connection_that_ends_before_its_time_to_leave_is_replaced_at_once() {
        let (server, old) = answer_with_goaway(u32::MAX).await;
        drop(old);
        let again = tokio::time::timeout(Duration::from_secs(20), server.accept());
        again.await.unwrap().unwrap();
    }
}
