//! Classifies the failures of object storage and describes them without any secret.

use std::{error::Error, io, iter, path::PathBuf};

use object_store::client::HttpError;

use crate::{Location, Service};

/// The failure of a request that this crate sends without the library.
pub(crate) type Failure = Box<dyn Error + Send + Sync>;

pub(crate) fn generic(source: Failure) -> object_store::Error {
    object_store::Error::Generic {
        store: "bucket",
        source,
    }
}

/// Why a location cannot be opened.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OpenError {
    /// The folder cannot be created.
    #[error("cannot use the folder {}: {reason}", path.display())]
    Folder {
        /// The folder.
        path: PathBuf,
        /// What the system answered.
        reason: String,
    },
    /// Neither the options nor the environment contain keys.
    #[error(
        "there are no S3 credentials: set the access key file and the secret key file, or \
         AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or give the node an IAM role"
    )]
    NoCredentials,
    /// A key file or the CA file is unusable.
    #[error("cannot use the {what} {}: {reason}", path.display())]
    File {
        /// The purpose of the file.
        what: &'static str,
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        reason: String,
    },
    /// Another option is invalid.
    #[error("{0}")]
    Invalid(String),
}

impl From<object_store::Error> for OpenError {
    fn from(error: object_store::Error) -> Self {
        Self::Invalid(error.to_string())
    }
}

/// The cause of a [`StoreError`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorKind {
    /// The keys are wrong, or they lack a permission.
    Credentials,
    /// The bucket does not exist.
    NoSuchBucket,
    /// The disk is full, or a quota is used up.
    Full,
    /// The endpoint cannot be reached or stopped answering.
    Unreachable,
    /// The store answered with a 5xx status. Some stores also do so when they are full.
    ServerError,
    /// The object does not exist.
    NotFound,
    /// The store answered with status 400 for another reason than the keys.
    BadRequest,
    /// Any other failure.
    Other,
}

/// A failed operation, with its location and cause.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct StoreError {
    /// The cause.
    pub kind: ErrorKind,
    message: String,
    /// Whether the status says that the request is denied or unsupported, so that a repetition cannot succeed.
    pub(crate) is_unsupported: bool,
}

impl StoreError {
    pub(crate) fn refused(location: &Location, status: u16, response: &str) -> Self {
        let (kind, cause) = of_status(status, response);
        Self {
            kind,
            is_unsupported: matches!(status, 400 | 401 | 403..=405 | 501),
            message: format!("{location}: {cause}"),
        }
    }

    pub(crate) fn new(location: &Location, error: &object_store::Error) -> Self {
        let (kind, cause) = of_transport(location, error)
            .or_else(|| of_response(error))
            .or_else(|| of_folder(error))
            .unwrap_or_else(|| match error {
                object_store::Error::NotFound { path, .. } => {
                    (ErrorKind::NotFound, format!("{path} does not exist"))
                }
                _ => (ErrorKind::Other, error.to_string()),
            });
        Self {
            kind,
            is_unsupported: false,
            message: format!("{location}: {cause}"),
        }
    }
}

fn find<T: Error + 'static>(error: &object_store::Error) -> Option<&T> {
    let first: &(dyn Error + 'static) = error;
    iter::successors(Some(first), |&error| error.source()).find_map(|error| error.downcast_ref())
}

fn of_transport(location: &Location, error: &object_store::Error) -> Option<(ErrorKind, String)> {
    let cause = find::<HttpError>(error)?.source()?;
    let service = match location.service()? {
        Service::S3 => "S3",
        Service::Azure => "Azure",
        Service::Gcs => "GCS",
    };
    let text = format!("the {service} endpoint is unreachable: {cause}");
    Some((ErrorKind::Unreachable, text))
}

fn of_folder(error: &object_store::Error) -> Option<(ErrorKind, String)> {
    let cause = find::<io::Error>(error)?;
    matches!(
        cause.kind(),
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded
    )
    .then(|| (ErrorKind::Full, format!("the disk is full: {cause}")))
}

/// The library keeps the type that holds the status private, so this reads the error's text.
fn of_response(error: &object_store::Error) -> Option<(ErrorKind, String)> {
    let text = error.to_string();
    if text.contains("incorrectly configured region") {
        let cause = "the bucket is in another region; set the S3 region";
        return Some((ErrorKind::Other, cause.to_owned()));
    }
    let (_, response) = text.split_once("status code: ")?;
    let status: u16 = response.get(..3)?.parse().ok()?;
    let (kind, cause) = of_status(status, response);
    let is_missing =
        kind != ErrorKind::NoSuchBucket && matches!(error, object_store::Error::NotFound { .. });
    // The library decides whether an object is missing.
    let kind = if kind == ErrorKind::NotFound {
        ErrorKind::Other
    } else {
        kind
    };
    (!is_missing).then_some((kind, cause))
}

fn of_status(status: u16, response: &str) -> (ErrorKind, String) {
    let code = element(response, "Code").unwrap_or_default();
    let is_full = status == 507 || code.contains("QuotaExceeded") || code.contains("StorageFull");
    let (kind, cause) = match (status, code) {
        _ if is_full => (ErrorKind::Full, "the bucket is full"),
        (_, "NoSuchBucket" | "ContainerNotFound") => {
            (ErrorKind::NoSuchBucket, "the bucket does not exist")
        }
        (_, "RequestTimeTooSkewed") => (ErrorKind::Other, "the clock differs from the store's"),
        _ if code.starts_with("KMS.") => (ErrorKind::Other, "the store cannot use the KMS key"),
        (401 | 403, _) | (_, "ExpiredToken" | "InvalidToken" | "InvalidAccessKeyId") => (
            ErrorKind::Credentials,
            "the store refused the credentials; check the keys or the role, and their permissions",
        ),
        (404, "NoSuchUpload" | "BlobNotFound") => {
            (ErrorKind::NotFound, "the upload does not exist")
        }
        (400, _) => (ErrorKind::BadRequest, "the store refused the request"),
        (500, _) => (
            ErrorKind::ServerError,
            "the store reported an internal error; check whether the bucket is full or read-only",
        ),
        (501.., _) => (ErrorKind::ServerError, "the store is unavailable"),
        _ => (ErrorKind::Other, "the store refused the request"),
    };
    let detail = match element(response, "Message").filter(|it| !it.is_empty()) {
        Some(message) => format!("HTTP {status} {code}: {message}"),
        None => format!("HTTP {status} {code}"),
    };
    (kind, format!("{cause} ({})", detail.trim_end()))
}

/// The text of the first XML element with this name.
pub(crate) fn element<'a>(xml: &'a str, name: &str) -> Option<&'a str> {
    let (_, rest) = xml.split_once(&format!("<{name}>"))?;
    Some(rest.split_once('<')?.0)
}
