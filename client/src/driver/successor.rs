//! Replaces a connection after GOAWAY, a network change or a stall. The old connection keeps serving until the
//! next one is open, so that handshakes, refusals and false alarms do not delay any message.

use std::{future::poll_fn, sync::Arc, task::Poll, time::Duration};

use futures_util::FutureExt as _;
use tokio::time::{Instant, sleep, sleep_until};

use super::{
    choice::WEBSOCKET_FIRST,
    state::{Cause, Driver, End},
};
use crate::transport::{Connector, Transport};

/// Attempts while the old connection still serves. Behind a load balancer some of them reach a
/// stopping server again. After the last one the client leaves that server anyway, so that it can exit.
const MAX_ATTEMPTS: u32 = 8;
/// How long the old connection has to answer after a resume, even if the next one is open sooner.
const PONG_WAIT: Duration = Duration::from_millis(800);
/// How long the next session waits for the old connection to close.
const CLOSE_WAIT: Duration = Duration::from_millis(50);

/// The end of a connection, and the next one if that is open already.
type Ending = (End, Option<Transport>);

/// Runs the session over `current` until that connection ends or is replaced.
pub(super) async fn serve(
    driver: &mut Driver,
    connector: &Connector,
    current: &mut Transport,
) -> Ending {
    let shared = Arc::clone(&driver.shared);
    let (mut cause, turn) = (None, driver.turn);
    loop {
        let resumed = match cause {
            Some(_) => driver.choice.next_resume(&shared).left_future(),
            None => shared.resumed.notified().right_future(),
        };
        let step = async {
            match cause {
                Some(cause) => Box::pin(replace(driver, connector, current, cause)).await,
                None => Some((poll_fn(|cx| driver.pass(cx, current)).await, None)),
            }
        };
        tokio::select! {
            ending = step => match ending {
                Some((End::Leave(next), None)) => cause = Some(next),
                Some(ending) => return ending,
                None => (cause, driver.turn) = (None, turn),
            },
            // An attempt that began on the old network starts again.
            () = resumed => {
                driver.resumed();
                let must_leave = cause == Some(Cause::Goaway) || driver.leave_at_ms.is_some();
                cause = Some(if must_leave { Cause::Goaway } else { Cause::Resumed });
            }
        }
    }
}

/// Opens the next connection, without HELLO, while the session goes on. Returns `None` if `current` stays.
async fn replace(
    driver: &mut Driver,
    connector: &Connector,
    current: &mut Transport,
    cause: Cause,
) -> Option<Ending> {
    let mut not_before = Instant::now();
    let mut preference = driver.choice.preference();
    match cause {
        Cause::Goaway => driver.leave_at_ms = None,
        Cause::Resumed => not_before += PONG_WAIT,
        Cause::Stalled => preference = WEBSOCKET_FIRST,
    }
    let mut pause = Duration::ZERO;
    for attempt in 1..=MAX_ATTEMPTS {
        let (endpoint, name) = driver.next_target();
        let dial = Box::pin(async {
            sleep(pause).await;
            let dialled = connector.connect(&endpoint, &name, preference).await;
            if dialled.is_ok() {
                sleep_until(not_before).await;
            }
            dialled
        });
        let session = poll_fn(|cx| {
            loop {
                return match (driver.pass(cx, current), cause) {
                    (Poll::Ready(End::Leave(Cause::Stalled)), _) => continue,
                    (Poll::Ready(end), _) => Poll::Ready(Some((end, None))),
                    (_, Cause::Resumed) if driver.session.is_confirmed() => Poll::Ready(None),
                    (_, Cause::Stalled) if !driver.is_stalled => Poll::Ready(None),
                    _ => Poll::Pending,
                };
            }
        });
        tokio::select! {
            biased;
            ending = session => return ending,
            dialled = dial => match dialled {
                Ok(_) if cause == Cause::Stalled && !current.is_stalled(driver.now_ms()) => return None,
                Ok(next) => return Some((End::Leave(cause), Some(next))),
                Err(error) => tracing::debug!(%error, "cannot open the next connection yet"),
            },
        }
        let failures = if cause == Cause::Goaway { 1 } else { attempt };
        pause = driver.config.backoff.pause(failures, rand::random());
    }
    (cause == Cause::Goaway).then_some((End::Goaway { pause_ms: 0 }, None))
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
    async fn one_replacement_after_an_abandoned_hello_does_not_end_the_client() {
        let server = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let at = format!("ws://{}", server.local_addr().unwrap());
        let config = Config::new(at.parse().unwrap(), Token::dev("alice"), 1);
        let answer_hello = async |answer: Option<Body>| {
            let accepted = tokio::time::timeout(Duration::from_secs(20), server.accept());
            let (stream, _) = accepted.await.unwrap().unwrap();
            let (_, mut socket) = ServerBuilder::new().accept(stream).await.unwrap();
            socket.next().await.unwrap().unwrap();
            if let Some(answer) = answer {
                socket
                    .send(Message::binary(Frame::from(answer).encode_to_vec()))
                    .await
                    .unwrap();
            }
            socket
        };
        let welcome = answer_hello(Some(Body::Welcome(Default::default())));
        let (connected, first) = tokio::join!(Client::connect(config), welcome);
        let (client, mut events) = connected.unwrap();
        drop(first);
        let _abandoned = answer_hello(None).await;
        client.network_changed();
        for _ in 0..2 {
            answer_hello(Some(Body::Replaced(Default::default()))).await;
        }
        let ended = async { while events.recv().await.is_some() {} };
        tokio::time::timeout(Duration::from_secs(20), ended)
            .await
            .unwrap();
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
