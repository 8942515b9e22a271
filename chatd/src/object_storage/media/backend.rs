//! What the folder and the bucket share: their errors, their streams of bytes and the check of a base URL.

use std::io;

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use chat_objects::ErrorKind;
use futures_util::stream::BoxStream;
use serde::de::DeserializeOwned;
use url::Url;

/// The bytes of a file, in order.
pub(crate) type Chunks = BoxStream<'static, io::Result<Bytes>>;

/// Why a call to the store failed.
#[derive(Debug, thiserror::Error)]
pub(in crate::object_storage) enum StoreError {
    #[error("the store has no such upload or file")]
    Gone,
    #[error("{0}")]
    Full(String),
    #[error("{0}")]
    Unreachable(String),
    #[error("{0}")]
    Other(String),
}

impl From<chat_objects::StoreError> for StoreError {
    fn from(error: chat_objects::StoreError) -> Self {
        match error.kind {
            ErrorKind::NotFound => Self::Gone,
            ErrorKind::Full => Self::Full(error.to_string()),
            ErrorKind::Unreachable => Self::Unreachable(error.to_string()),
            _ => Self::Other(error.to_string()),
        }
    }
}

impl From<hyper::http::Error> for StoreError {
    fn from(error: hyper::http::Error) -> Self {
        Self::Other(format!("a request to the bucket is invalid: {error}"))
    }
}

/// Parses a bucket's list of parts.
pub(super) fn from_xml<T: DeserializeOwned>(body: &[u8]) -> Result<T, StoreError> {
    let invalid =
        |error| StoreError::Other(format!("the bucket's list of parts is invalid: {error}"));
    quick_xml::de::from_reader(body).map_err(invalid)
}

/// Checks a URL to which paths are appended, and returns it without its last slash, or empty.
pub(super) fn base_url(setting: &str, text: Option<&str>) -> Result<String> {
    let Some(text) = text else {
        return Ok(String::new());
    };
    let url = Url::parse(text).with_context(|| format!("{setting} is not a URL"))?;
    let is_plain = url.query().is_none()
        && url.fragment().is_none()
        && url.username().is_empty()
        && url.password().is_none();
    ensure!(
        is_plain && matches!(url.scheme(), "http" | "https"),
        "{setting} must begin with http:// or https://, and have no user, query or fragment"
    );
    Ok(url.as_str().trim_end_matches('/').to_owned())
}
