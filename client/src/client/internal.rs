//! The session with the current frames, for `chat-app`. Nothing here is a stable API.

use std::{collections::BTreeSet, path::Path};

use bytes::Bytes;
use chat_net::trust::VerifyChain;
use chat_proto::frame::{self, Body};
use chat_proto::media::{Address, PATH};
use chat_wire::{
    frame::{MediaReference, MlsPlaintext, mls_plaintext::What, operation::Kind},
    ids::{ClientId, GroupId, UserId},
};

use crate::{
    media::{MediaError, Upload},
    transport::proxy::ProxyChoice,
};

pub use crate::extras::{decode_plaintext, encode_plaintext, join_content, join_event};
use crate::{
    Client, Config, ConnectError, DetailedEvent, Events, Extras, Options, Pending, RequestError,
    SendError, Target,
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

/// Verifies a bucket or a CDN with this function if its certificate is not from the CAs of the configuration.
#[must_use]
pub fn verify_other_hosts(options: Options, verify: VerifyChain) -> Options {
    Options {
        verify_other_hosts: Some(verify),
        ..options
    }
}

/// Connects through the HTTP proxy at this address.
pub fn with_proxy(options: Options, address: &str) -> Result<Options, String> {
    Ok(Options {
        proxy: Some(ProxyChoice::Fixed(address.parse()?)),
        ..options
    })
}

/// Asks `current` for the system's HTTP proxy before each connection, and connects directly if that proxy refuses.
#[must_use]
pub fn with_system_proxy(
    options: Options,
    current: impl Fn() -> Option<String> + Send + Sync + 'static,
) -> Options {
    Options {
        proxy: Some(ProxyChoice::System(std::sync::Arc::new(current))),
        ..options
    }
}

/// Makes the server delete a file with the encrypted messages of a conversation, or with 0 keep it.
#[must_use]
pub fn for_conversation(upload: Upload, conversation: u64) -> Upload {
    Upload {
        conversation,
        ..upload
    }
}

/// Makes an upload continue within a part, report its progress within a part, and leave room for messages and other uploads.
#[must_use]
pub fn for_slow_links(upload: Upload) -> Upload {
    Upload {
        expects_slow_link: true,
        ..upload
    }
}

/// Downloads a file of at most `most_bytes` to a path, and continues after the bytes that are there.
pub async fn continue_download(
    client: &Client,
    media: &MediaReference,
    most_bytes: u64,
    path: &Path,
    on_progress: impl Fn(u64),
) -> Result<(), MediaError> {
    client
        .continue_download(media, most_bytes, path, on_progress)
        .await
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

/// The SEND of a ciphertext, in the thread of the message `root` unless that is 0.
#[must_use]
pub fn encrypted_send(
    root: i64,
    id: ClientId,
    group: GroupId,
    encrypted: frame::Encrypted,
    silent: bool,
) -> frame::Send {
    frame::Send {
        client_msg_id: Bytes::copy_from_slice(&id.0),
        to: Some(Target::Group(group).to_frame()),
        content: Some(frame::content::Kind::Encrypted(encrypted).into()),
        silent,
        thread: root,
        ..Default::default()
    }
}

/// Tells the server which files the plaintext of an encrypted SEND names, and which message it edits.
pub fn declare(send: &mut frame::Send, plaintext: &MlsPlaintext, extras: &Extras) {
    let encoded = encode_plaintext(plaintext.clone(), extras);
    let files = BTreeSet::from_iter(Address::all_in(&encoded));
    let replaces = match &plaintext.what {
        Some(What::Operation(it)) if matches!(it.kind, Some(Kind::Edited(_))) => it.target,
        _ => 0,
    };
    send.declaration = (replaces != 0 || !files.is_empty()).then(|| {
        let files = files.iter().map(|it| format!("{PATH}{it}")).collect();
        Box::new(frame::Declaration { files, replaces })
    });
}

/// Converts an event of an answer.
#[must_use]
pub fn detailed(event: frame::Event) -> DetailedEvent {
    DetailedEvent::from_frame(event)
}

/// A file name as an upload would send it.
#[must_use]
pub fn acceptable_name(name: &str) -> String {
    crate::media::acceptable_name(name)
}
