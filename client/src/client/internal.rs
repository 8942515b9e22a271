//! The session with the current frames, for `chat-app`. Nothing here is a stable API.

use chat_proto::frame::{self, Body};
use chat_wire::ids::{ClientId, UserId};

pub use crate::extras::{decode_plaintext, encode_plaintext, join_content, join_event};
use crate::{
    Client, Config, ConnectError, DetailedEvent, Events, Options, Pending, RequestError, SendError,
};

/// Starts a client without waiting for WELCOME, which the returned future does. A session of anyone but `user`
/// ends the client with IDENTITY_CHANGED before anything is sent or received.
pub async fn start(
    config: Config,
    mut options: Options,
    user: UserId,
) -> Result<
    (
        Client,
        Events,
        impl Future<Output = Result<(), ConnectError>>,
    ),
    ConnectError,
> {
    options.user = Some(user);
    Client::start(config, options).await
}

/// Asks for a read-only session, which only a server with the capability `previews` understands.
#[must_use]
pub fn read_only(options: Options) -> Options {
    Options {
        is_read_only: true,
        ..options
    }
}

/// Makes any request.
pub async fn ask(client: &Client, body: Body) -> Result<Body, RequestError> {
    client.ask(body).await
}

/// Fails unless the server has the capability `extras`. An older one would drop them.
pub fn require_extras(client: &Client) -> Result<(), RequestError> {
    client.require(chat_proto::capability::Capability::Extras)
}

/// Queues any message.
pub async fn send(client: &Client, id: ClientId, send: frame::Send) -> Result<Pending, SendError> {
    let permit = client.handle.shared.send_permits.acquire().await;
    client
        .queue_frame(id, Box::new(send), permit.map_err(|_| SendError::Closed)?)
        .await
}

/// Converts an event of an answer.
#[must_use]
pub fn detailed(event: frame::Event) -> DetailedEvent {
    DetailedEvent::from_frame(event)
}
