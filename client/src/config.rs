//! The configuration of a client and the types of its messages. These are plain data, which the
//! client validates when it connects.

use std::{collections::BTreeMap, fmt, path::PathBuf, sync::Arc, time::Duration};

use bytes::Bytes;
use chat_wire::{
    codec::Encoding,
    frame,
    ids::{ClientId, ConversationId, GroupId, UserId},
};
use serde::{Deserialize, Serialize};

use crate::{
    Backoff, Endpoint, Network,
    extras::{Extras, join_content},
};

/// The configuration of a client. [`Config::new`] sets the defaults.
#[derive(Clone, Debug)]
pub struct Config {
    /// Where the server is.
    pub endpoint: Endpoint,
    /// Other nodes of the cluster, which are tried in turn when one is unreachable or cannot serve.
    pub others: Vec<Endpoint>,
    /// The source of the user's token.
    pub token: Token,
    /// The device id. Choose it once and keep it. It must not be 0.
    pub device: u64,
    /// The name that the user's device list shows. An empty one keeps the stored name.
    pub device_name: String,
    /// How frames are written on a WebSocket; QUIC is always protobuf.
    pub encoding: Encoding,
    /// Whose certificates are trusted.
    pub trust: Trust,
    /// Where messages wait until they are answered.
    pub queue: Queue,
    /// Where in the inbox the first session starts.
    pub start: Start,
    /// Acknowledge each event when the application takes it from [`crate::Events`].
    /// Otherwise it calls [`crate::Client::ack`].
    pub auto_ack: bool,
    /// How long acknowledgements and marks are collected before they go, ms.
    pub ack_delay_ms: u64,
    /// Events that may wait to be taken: 1 to 100,000. The server holds back more.
    pub event_buffer: u32,
    /// The pauses between attempts to connect, and before a refused SEND goes again.
    pub backoff: Backoff,
    /// For how long the first connection is tried. Later ones are tried for ever, except that a
    /// refused token is retried only for this long.
    pub connect_timeout: Duration,
    /// For how long a request other than SEND waits for its answer, over reconnects.
    pub request_timeout: Duration,
    /// The longest idle time before the client sends PING. `None` means the server's interval on a
    /// WebSocket, and 23 to 27 s on QUIC. It is 2 s while a message or request awaits its answer.
    /// The client shortens it after a proxy has closed an idle connection.
    pub heartbeat: Option<Duration>,
    /// The UDP sockets of QUIC, which the clients of one process may share.
    pub network: Network,
}

impl Config {
    /// The defaults: protobuf, the system's certificates, 1,024 unanswered messages in
    /// memory, no old events, acknowledged when taken.
    #[must_use]
    pub fn new(endpoint: Endpoint, token: Token, device: u64) -> Self {
        Self {
            endpoint,
            others: Vec::new(),
            token,
            device,
            device_name: String::new(),
            encoding: Encoding::Proto,
            trust: Trust::System,
            queue: Queue::Memory { bound: 1024 },
            start: Start::Fresh,
            auto_ack: true,
            ack_delay_ms: 50,
            event_buffer: 1024,
            backoff: Backoff::default(),
            connect_timeout: Duration::from_secs(30),
            request_timeout: Duration::from_secs(30),
            heartbeat: None,
            network: Network::default(),
        }
    }
}

impl Config {
    /// The endpoint for an attempt, in round-robin order.
    pub(crate) fn endpoint_at(&self, turn: usize) -> &Endpoint {
        let at = turn % (self.others.len() + 1);
        at.checked_sub(1)
            .map_or(&self.endpoint, |at| &self.others[at])
    }
}

/// Where the token comes from. It is read again for every connection, so that a
/// renewed one is used.
#[derive(Clone)]
pub enum Token {
    /// A fixed token.
    Fixed(String),
    /// The text of a file, without white space around it.
    File(PathBuf),
    /// A function that returns the current token.
    Function(Arc<dyn Fn() -> String + Send + Sync>),
}

impl Token {
    /// The token that servers started with `--dev` take for `name`, or for `name@app`. An email
    /// address, which has one `@` and a dot after it, is a name in the default app.
    #[must_use]
    pub fn dev(name: &str) -> Self {
        let domain = name.split_once('@').map_or("", |(_, domain)| domain);
        let is_email = domain.contains('.') && !domain.contains('@');
        let app = if is_email { "@default" } else { "" };
        Self::Fixed(format!("dev:{name}{app}"))
    }

    pub(crate) fn read(&self) -> Result<String, std::io::Error> {
        match self {
            Self::Fixed(token) => Ok(token.clone()),
            Self::File(path) => match chat_input::text::read(path) {
                Ok(text) => Ok(text.trim().to_owned()),
                Err(error) => {
                    let message = format!("{}: {error}", path.display());
                    Err(std::io::Error::new(error.kind(), message))
                }
            },
            Self::Function(token) => Ok(token()),
        }
    }
}

impl fmt::Debug for Token {
    /// Never the token itself.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Fixed(_) => f.write_str("Fixed(…)"),
            Self::File(path) => f.debug_tuple("File").field(path).finish(),
            Self::Function(_) => f.write_str("Function(…)"),
        }
    }
}

/// The CAs that the client trusts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Trust {
    /// The CAs of the operating system.
    #[default]
    System,
    /// Only the certificates in this PEM file.
    CaFile(PathBuf),
}

/// Where messages wait until they are answered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Queue {
    /// In memory, so the messages are lost when the process exits.
    Memory {
        /// Unanswered messages: 1 to 1,000,000. One more waits in [`crate::Client::send`].
        bound: usize,
    },
    /// In this file, synced before [`crate::Client::send`] returns. One file belongs to one
    /// user and device; a second client that opens it is refused.
    Disk {
        /// The file; it is created if it is not there.
        path: PathBuf,
        /// Unanswered messages: 1 to 1,000,000.
        bound: usize,
    },
}

impl Queue {
    pub(crate) const fn bound(&self) -> usize {
        match self {
            Self::Memory { bound } | Self::Disk { bound, .. } => *bound,
        }
    }
}

/// Where in the inbox the first session starts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Start {
    /// Only what comes from now on. A new device reads CONVERSATIONS for the rest.
    #[default]
    Fresh,
    /// Everything after this number; 0 for the whole inbox.
    From(u64),
    /// From a [`crate::Client::state`] that the application has saved.
    Saved(State),
}

/// The position from which a device resumes. It covers only what the application has taken from
/// [`crate::Events`], and not what was still buffered.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct State {
    /// The cluster's generation; 0 if not known.
    pub generation: u32,
    /// The last event taken.
    pub inbox_seq: u64,
    /// No message up to `inbox_seq` has a higher id. It is 0 if that is unknown.
    pub highest_id: i64,
    /// The last version of marks taken without a hole.
    pub marks_version: u64,
    /// The last event acknowledged.
    pub acked: u64,
    /// Marks that no receipt has confirmed yet: conversation → seen up to. At most 4,096;
    /// at the bound the oldest is forgotten.
    pub marks: BTreeMap<u64, i64>,
    /// The last entry taken in each channel: group id → `group_seq`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub channels: BTreeMap<u64, u64>,
}

/// Raises a [`State::highest_id`] that is known. An event says nothing about the ids before it.
pub(crate) fn raise_known(highest_id: &mut i64, msg_id: i64) {
    if *highest_id != 0 {
        *highest_id = msg_id.max(*highest_id);
    }
}

/// The recipient of a message.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Target {
    /// A user by id. The user's inbox must exist.
    User(UserId),
    /// A user of the sender's app, by name.
    Name(String),
    /// A group.
    Group(GroupId),
}

impl Target {
    /// A user of the sender's app, by name.
    pub fn name(name: impl Into<String>) -> Self {
        Self::Name(name.into())
    }

    pub(crate) fn to_frame(&self) -> frame::Target {
        use frame::target::To;
        frame::Target {
            to: Some(match self {
                Self::User(user) => To::User(user.0),
                Self::Name(name) => To::Name(name.clone()),
                Self::Group(group) => To::Group(group.0),
            }),
        }
    }
}

impl From<ConversationId> for Target {
    fn from(conversation: ConversationId) -> Self {
        match conversation.group() {
            Some(group) => Self::Group(group),
            None => Self::User(UserId(conversation.0)),
        }
    }
}

impl From<UserId> for Target {
    fn from(user: UserId) -> Self {
        Self::User(user)
    }
}

impl From<GroupId> for Target {
    fn from(group: GroupId) -> Self {
        Self::Group(group)
    }
}

/// The content of a message.
#[derive(Clone, Debug, PartialEq)]
pub enum Content {
    /// Text.
    Text(String),
    /// A file that is stored elsewhere.
    Media(frame::MediaReference),
    /// Bytes that only the applications understand.
    Custom {
        /// Their type, at most 128 bytes.
        kind: String,
        /// Bytes that the server does not look into.
        data: Bytes,
    },
}

impl Content {
    /// A text.
    pub fn text(text: impl Into<String>) -> Self {
        Self::Text(text.into())
    }

    /// The content as the protocol carries it.
    #[must_use]
    pub fn into_frame(self) -> frame::Content {
        use frame::content::Kind;
        frame::Content {
            kind: Some(match self {
                Self::Text(text) => Kind::Text(text),
                Self::Media(media) => Kind::Media(media),
                Self::Custom { kind, data } => Kind::Custom(frame::Custom { r#type: kind, data }),
            }),
        }
    }
}

/// A message with all its options.
#[derive(Clone, Debug, PartialEq)]
pub struct Message {
    /// The id of the message. The client generates one if this is `None`. An application with its own
    /// store can set it, so that a resend after a crash is deduplicated.
    pub id: Option<ClientId>,
    /// The recipient.
    pub to: Target,
    /// The content.
    pub content: Content,
    /// The id of the message that this one replies to, or 0.
    pub reply_to: i64,
    /// The users that the message mentions.
    pub mentions: Vec<UserId>,
    /// Whether recipients should not be notified.
    pub silent: bool,
}

impl Message {
    /// A message that answers nothing and mentions nobody.
    #[must_use]
    pub const fn new(to: Target, content: Content) -> Self {
        Self {
            id: None,
            to,
            content,
            reply_to: 0,
            mentions: Vec::new(),
            silent: false,
        }
    }

    pub(crate) fn into_frame(self, client_msg_id: Bytes, thread: i64) -> chat_proto::frame::Send {
        chat_proto::frame::Send {
            client_msg_id,
            to: Some(self.to.to_frame()),
            content: Some(join_content(self.content.into_frame(), &Extras::NONE)),
            reply_to: self.reply_to,
            mentions: self.mentions.into_iter().map(|user| user.0).collect(),
            silent: self.silent,
            thread,
            ..Default::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dev_token_takes_an_email_address_as_one_name() {
        for (name, token) in [
            ("ana", "dev:ana"),
            ("ana@shop", "dev:ana@shop"),
            ("ana@mail.example", "dev:ana@mail.example@default"),
            ("ana@mail.example@shop", "dev:ana@mail.example@shop"),
            ("ana@mail.example@my.app", "dev:ana@mail.example@my.app"),
        ] {
            assert_eq!(Token::dev(name).read().unwrap(), token);
        }
    }

    #[test]
    fn a_token_file_may_have_a_byte_order_mark_and_a_newline() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "\u{feff}a.b.c\r\n").unwrap();
        assert_eq!(Token::File(file.path().into()).read().unwrap(), "a.b.c");
    }

    #[test]
    fn a_token_is_never_printed() {
        let config = Config::new("a:1".parse().unwrap(), Token::dev("secret"), 1);
        assert!(!format!("{config:?}").contains("secret"));
    }
}
