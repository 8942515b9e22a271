//! The types for uploading and downloading files with [`Client::upload`](crate::Client::upload) and
//! [`Client::download`](crate::Client::download).
//!
//! The bytes travel over HTTP, to the client port or to the server's bucket. A transfer holds less than 1 MiB
//! in memory for each request.

mod http;
mod pacing;
mod retries;
mod source;

use std::{fmt, io, path::PathBuf, sync::Arc, time::Duration};

use bytes::Bytes;
use chat_wire::{error::Code, media::NAME_BYTES};

pub(crate) use self::{http::Http, retries::Retries, source::Source};
use crate::RequestError;

/// The longest ending of a name that counts as its extension, with the dot.
const EXTENSION_BYTES: usize = 16;

pub(crate) type OnProgress = Arc<dyn Fn(u64, u64) + Send + Sync>;

/// A file to upload.
#[derive(Clone)]
pub struct Upload {
    pub(crate) source: Source,
    pub(crate) mime_type: String,
    pub(crate) name: String,
    pub(crate) id: u64,
    pub(crate) patience: Duration,
    pub(crate) on_progress: OnProgress,
    /// It is set by `chat-app`.
    pub(crate) expects_slow_link: bool,
    pub(crate) conversation: u64,
}

impl fmt::Debug for Upload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Upload")
            .field("id", &self.id)
            .finish_non_exhaustive()
    }
}

impl Upload {
    /// Uploads bytes from memory.
    pub fn bytes(bytes: impl Into<Bytes>, mime_type: impl Into<String>) -> Self {
        Self::of(Source::Bytes(bytes.into()), mime_type.into())
    }

    /// Uploads a regular file, which must not change until the upload is finished.
    pub fn file(path: impl Into<PathBuf>, mime_type: impl Into<String>) -> Self {
        Self::of(Source::File(path.into()), mime_type.into())
    }

    fn of(source: Source, mime_type: String) -> Self {
        Self {
            source,
            mime_type,
            name: String::new(),
            id: rand::random_range(1..=u64::MAX),
            patience: Duration::from_secs(30),
            on_progress: Arc::new(|_, _| ()),
            expects_slow_link: false,
            conversation: 0,
        }
    }

    /// Sets the name under which receivers save the file. Control characters become spaces, and a name of
    /// more than 255 bytes is shortened before its extension.
    #[must_use]
    pub fn name(mut self, name: impl Into<String>) -> Self {
        self.name = acceptable_name(&name.into());
        self
    }

    /// Replaces the random id. The id of an interrupted upload of the same bytes resumes it, even in
    /// another process.
    #[must_use]
    pub const fn id(mut self, id: u64) -> Self {
        self.id = id;
        self
    }

    /// Sets for how long failures are retried without progress. The default is 30 s.
    #[must_use]
    pub const fn patience(mut self, patience: Duration) -> Self {
        self.patience = patience;
        self
    }

    /// Sets a function that gets the stored bytes and the total, at the start and after each part.
    #[must_use]
    pub fn on_progress(mut self, on_progress: impl Fn(u64, u64) + Send + Sync + 'static) -> Self {
        self.on_progress = Arc::new(on_progress);
        self
    }
}

/// Windows and macOS limit a name to 255 characters, which can be three times the server's limit in bytes.
pub(crate) fn acceptable_name(name: &str) -> String {
    let mut name = name.replace(char::is_control, " ");
    if name.len() > NAME_BYTES {
        let dot = name.rfind('.');
        let dot = dot.filter(|at| name.len() - at <= EXTENSION_BYTES);
        let extension = name.split_off(dot.unwrap_or(name.len()));
        while name.len() + extension.len() > NAME_BYTES {
            name.pop();
        }
        name += &extension;
    }
    name
}

/// Why an upload or a download failed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum MediaError {
    /// The server refused a request or did not answer it.
    #[error(transparent)]
    Request(#[from] RequestError),
    /// The local file cannot be read or written.
    #[error("the local file cannot be used: {0}")]
    Io(#[from] io::Error),
    /// The server, its bucket or its CDN cannot be reached.
    #[error("the transfer with {host} failed: {cause}")]
    Transfer {
        /// The host and port.
        host: String,
        /// What went wrong.
        cause: String,
    },
    /// The server, its bucket or its CDN answered with an error.
    #[error("{host} answered with status {status}: {message}")]
    Status {
        /// The host and port.
        host: String,
        /// The HTTP status. A deleted file has 404.
        status: u16,
        /// The start of the response.
        message: String,
    },
    /// The URL is not a stable address of chatd. Other URLs are never fetched, because a message's sender
    /// chooses them.
    #[error("the file is not stored by this server: open its URL with another program")]
    ForeignUrl,
    /// The downloaded bytes are not those that the message announces.
    #[error("the file does not have the size and hash that its message announces")]
    Mismatch,
}

impl MediaError {
    /// The server's code, if it refused a request.
    #[must_use]
    pub const fn code(&self) -> Option<Code> {
        match self {
            Self::Request(error) => error.code(),
            _ => None,
        }
    }

    /// Whether the same transfer can succeed later.
    #[must_use]
    pub const fn retryable(&self) -> bool {
        match self {
            Self::Request(RequestError::Refused(refused)) => refused.retryable,
            Self::Request(RequestError::TimedOut { .. }) | Self::Transfer { .. } => true,
            // A signed URL that has expired gets 403, and the next attempt has a new one.
            Self::Status { status, .. } => matches!(status, 403 | 408 | 429 | 500..),
            _ => false,
        }
    }
}
