//! Sends the requests to a bucket, and fails a request that stops making progress.
//!
//! A deadline for the whole request would limit the size of an object, so the timeouts measure the
//! time since the last bytes moved.

use std::{error::Error, path::Path, time::Duration};

use async_trait::async_trait;
use chat_net::{
    http::{self, Client, Incoming, Method, Request, header},
    trust,
};
use futures_util::{StreamExt as _, stream};
use http_body_util::{BodyExt as _, Limited, StreamBody};
use object_store::{
    BackoffConfig, ClientOptions, RetryConfig,
    client::{
        HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse,
        HttpResponseBody, HttpService,
    },
};

use crate::{
    OpenError,
    error::{Failure, element},
};

pub(crate) const RETRY: RetryConfig = RetryConfig {
    backoff: BackoffConfig {
        init_backoff: Duration::from_millis(100),
        max_backoff: Duration::from_secs(1),
        base: 2.0,
    },
    max_retries: 3,
    retry_timeout: Duration::from_secs(10),
};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const STALL_TIMEOUT: Duration = Duration::from_secs(15);
/// A store may send nothing while it copies an object or joins the parts of an upload.
const COPY_TIMEOUT: Duration = Duration::from_secs(300);
/// Amazon S3 closes a connection after about 20 idle seconds.
const POOL_IDLE_TIMEOUT: Duration = Duration::from_secs(15);
const SHORT_BODY_BYTES: usize = 64 << 10;

#[derive(Clone, Debug)]
pub(crate) struct Transport {
    pool: Client,
    stall_timeout: Duration,
}

impl Transport {
    pub(crate) fn new(ca_file: Option<&Path>) -> Result<Self, OpenError> {
        let tls = match ca_file {
            Some(path) => trust::ca_file(path).map_err(|error| OpenError::File {
                what: "S3 CA file",
                path: path.to_owned(),
                reason: error.to_string(),
            })?,
            // A system without CA certificates can still reach a plain HTTP endpoint.
            None => trust::system().unwrap_or_else(|_| trust::nobody()),
        };
        Ok(Self {
            pool: Client::new(tls, Some(CONNECT_TIMEOUT), Some(POOL_IDLE_TIMEOUT), None),
            stall_timeout: STALL_TIMEOUT,
        })
    }

    /// Returns the text of a short, successful response. A refusal is worded like those of the library, so
    /// that [`crate::StoreError`] classifies it.
    pub(crate) async fn text(&self, request: HttpRequest) -> Result<String, Failure> {
        let mut response = self.call(request.clone()).await?;
        for pause_ms in [200, 1_000] {
            if response.status().is_server_error() || response.status() == 429 {
                tokio::time::sleep(Duration::from_millis(pause_ms)).await;
                response = self.call(request.clone()).await?;
            }
        }
        let (head, body) = response.into_parts();
        let bytes = Limited::new(body, SHORT_BODY_BYTES)
            .collect()
            .await?
            .to_bytes();
        let text = String::from_utf8_lossy(&bytes).into_owned();
        if head.status.is_success() {
            Ok(text)
        } else {
            Err(format!("status code: {}: {text}", head.status).into())
        }
    }
}

impl HttpConnector for Transport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait]
impl HttpService for Transport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let host = request.uri().authority().map(ToString::to_string);
        let host = host.unwrap_or_default();
        let completes_upload = request.method() == Method::POST
            && (request.uri().query()).is_some_and(|query| query.contains("uploadId="));
        let timeout = if completes_upload || request.headers().contains_key("x-amz-copy-source") {
            COPY_TIMEOUT
        } else {
            self.stall_timeout
        };
        let (mut head, mut payload) = request.into_parts();
        // hyper omits the length of an empty body, and Amazon S3 requires it.
        if matches!(head.method, Method::PUT | Method::POST) {
            (head.headers).insert(header::CONTENT_LENGTH, payload.content_length().into());
        }
        let mut body = http::Body::default();
        while let Some(frame) = payload.frame().await {
            body.push(frame?.into_data().unwrap_or_default());
        }
        let is_stalled = body.stalled(timeout);
        let response = tokio::select! {
            biased;
            response = self.pool.send(Request::from_parts(head, body)) => response,
            () = is_stalled => return Err(stalled(&host, timeout)),
        };
        let response = response.map_err(|error| {
            let kind = if error.is_connect() {
                HttpErrorKind::Connect
            } else {
                HttpErrorKind::Request
            };
            failed(kind, &host, &error)
        })?;
        let (parts, body) = response.into_parts();
        let body = download(body, host, timeout);
        let body = if parts.status.is_success() {
            body
        } else {
            code_and_message(body).await.into()
        };
        Ok(HttpResponse::from_parts(parts, body))
    }
}

/// Reduces an error response, whose other elements can repeat the signed request and its session token.
async fn code_and_message(body: HttpResponseBody) -> String {
    let collected = Limited::new(body, SHORT_BODY_BYTES).collect().await;
    let bytes = collected.map(|it| it.to_bytes()).unwrap_or_default();
    let xml = String::from_utf8_lossy(&bytes);
    // The services that issue tokens and signatures for Azure and Google answer in JSON.
    let json: serde_json::Value = serde_json::from_slice(&bytes).unwrap_or_default();
    let in_json = json["error_description"]
        .as_str()
        .or(json["error"]["message"].as_str());
    let texts = [element(&xml, "Code"), element(&xml, "Message").or(in_json)];
    let [code, message] = texts.map(|text| {
        let text = text
            .and_then(|it| it.trim().lines().next())
            .unwrap_or_default()
            .chars();
        let printable = text.filter(|it| !it.is_control());
        printable.take(200).collect::<String>()
    });
    format!("<Error><Code>{code}</Code><Message>{message}</Message></Error>")
}

fn stalled(host: &str, timeout: Duration) -> HttpError {
    let text = format!("{host} did not answer for {timeout:?}");
    HttpError::new_boxed(HttpErrorKind::Timeout, text.into())
}

fn failed(kind: HttpErrorKind, host: &str, error: &(dyn Error + 'static)) -> HttpError {
    let cause = trust::explain(&http::causes(error).last().unwrap_or(error));
    HttpError::new_boxed(kind, format!("{host}: {cause}").into())
}

/// A response body with a timeout, which runs only while the reader waits for the store.
fn download(body: Incoming, host: String, after: Duration) -> HttpResponseBody {
    let frames = stream::try_unfold((body, host), move |(mut body, host)| async move {
        let frame = tokio::time::timeout(after, body.frame()).await;
        let frame = frame.map_err(|_| stalled(&host, after))?.transpose();
        let frame = frame.map_err(|error| failed(HttpErrorKind::Interrupted, &host, &error))?;
        Ok(frame.map(|frame| (frame, (body, host))))
    });
    HttpResponseBody::new(StreamBody::new(frames.fuse()))
}

#[cfg(test)]
mod tests {
    use object_store::{ObjectStoreExt as _, aws::AmazonS3Builder};
    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _},
        net::TcpListener,
    };

    use super::*;
    use crate::{ErrorKind, StoreError};

    /// Reads an object from a server that sends this response and then stays silent.
    async fn error_after(response: String, stall_timeout: Duration) -> (String, StoreError) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let store = AmazonS3Builder::new()
            .with_endpoint(format!("http://{}", listener.local_addr().unwrap()))
            .with_bucket_name("chat")
            .with_access_key_id("id")
            .with_secret_access_key("secret")
            .with_retry(RetryConfig {
                max_retries: 0,
                ..RetryConfig::default()
            })
            .with_http_connector(Transport {
                stall_timeout,
                ..Transport::new(None).unwrap()
            })
            .build()
            .unwrap();
        let _server = tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            assert_ne!(stream.read(&mut [0; 4096]).await.unwrap(), 0);
            stream.write_all(response.as_bytes()).await.unwrap();
            std::future::pending::<()>().await;
        });
        let read = async { store.get(&"a".into()).await?.bytes().await };
        let error = read.await.unwrap_err();
        let explained = StoreError::new(&"s3://chat".parse().unwrap(), &error);
        (format!("{error} {error:?} {explained}"), explained)
    }

    #[tokio::test]
    async fn a_silent_store_is_unreachable() {
        let partial = "HTTP/1.1 200 OK\r\ncontent-length: 9\r\netag: \"a\"\r\n\r\npart";
        for response in ["", partial] {
            let (text, error) = error_after(response.into(), Duration::from_millis(100)).await;
            assert_eq!(error.kind, ErrorKind::Unreachable, "{text}");
            assert!(error.to_string().contains("did not answer"), "{text}");
        }
    }

    #[tokio::test]
    async fn refusals_are_told_apart_and_lose_the_signed_request() {
        for (status, code, kind) in [
            (403, "SignatureDoesNotMatch", ErrorKind::Credentials),
            (403, "QuotaExceeded", ErrorKind::Full),
            (507, "XMinioStorageFull", ErrorKind::Full),
            (404, "NoSuchBucket", ErrorKind::NoSuchBucket),
            (404, "NoSuchKey", ErrorKind::NotFound),
            (503, "SlowDown", ErrorKind::ServerError),
        ] {
            let body = format!(
                "<Error><Code>{code}</Code><CanonicalRequest>hunter2</CanonicalRequest></Error>"
            );
            let length = body.len();
            let response =
                format!("HTTP/1.1 {status} No\r\ncontent-length: {length}\r\n\r\n{body}");
            let (text, error) = error_after(response, STALL_TIMEOUT).await;
            assert_eq!(error.kind, kind, "{text}");
            assert!(!text.contains("hunter2"), "{text}");
        }
    }
}
