//! Enforces the rules of a cloud in front of SeaweedFS.
//!
//! Google's XML API has the requests of S3 with other credentials, and fake-gcs-server lacks its uploads.

use std::{
    collections::BTreeSet,
    sync::{Arc, Mutex},
};

use anyhow::{Context as _, Result, ensure};
use aws_lc_rs::{
    digest::{SHA256, digest},
    signature::{RSA_PKCS1_2048_8192_SHA256, UnparsedPublicKey},
};
use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use bytes::Bytes;
use chat_net::http::{Client, Incoming, Method, Request, Response};
use chat_objects::object_store::aws::{AwsAuthorizer, AwsCredential};
use chat_tests::s3::{ACCESS_KEY, SECRET_KEY};
use http_body_util::{BodyExt as _, Full};
use hyper::{http::request::Parts, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use serde_json::json;
use tokio::net::TcpListener;

pub(super) const KMS_KEY: &str = "arn:aws:kms:us-east-1:1:key/made-up";
/// It begins each ETag in a response's body, which is then no MD5.
const ETAG_MARK: &str = "<ETag>kms-";

pub(super) enum Rules {
    /// Uploads need a signed checksum, and new objects need [`KMS_KEY`].
    LockAndKms,
    /// Requests need a token or a URL that this RSA public key verifies.
    Google(Vec<u8>, SoftDeleted),
}

/// The paths of the deleted objects, with the bucket. It is `None` while soft delete is off.
pub(super) type SoftDeleted = Arc<Mutex<Option<BTreeSet<String>>>>;

/// While [`SoftDeleted`] has this entry, a retention policy keeps the markers of deleted backups.
pub(super) const YOUNG_MARKERS: &str = "young markers";

/// Serves until the runtime ends, and returns the endpoint.
pub(super) async fn start(origin: String, rules: Rules) -> Result<String> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let endpoint = format!("http://{}", listener.local_addr()?);
    let shared = Arc::new((origin, rules));
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let shared = Arc::clone(&shared);
            tokio::spawn(async move {
                let service = service_fn(|request| forward(&shared.0, &shared.1, request));
                drop(
                    http1::Builder::new()
                        .serve_connection(TokioIo::new(stream), service)
                        .await,
                );
            });
        }
    });
    Ok(endpoint)
}

async fn forward(
    origin: &str,
    rules: &Rules,
    request: Request<Incoming>,
) -> Result<Response<Full<Bytes>>> {
    let (mut head, body) = request.into_parts();
    let mut body = body.collect().await?.to_bytes();
    let (status, verdict) = match rules {
        Rules::LockAndKms => (400, check_lock_and_kms(&head)),
        Rules::Google(key, _) => (403, check_google(&head, key)),
    };
    if let Err(error) = verdict {
        let text = format!("<Error><Message>{error}</Message></Error>");
        return Ok(Response::builder().status(status).body(text.into())?);
    }
    let pairs = query(&head).filter(|it| !it.starts_with("X-Goog-"));
    let path = head
        .uri
        .path()
        .replace("%2F", "/")
        .replace("%2D", "-")
        .replace("%2E", ".");
    if let Rules::Google(_, deleted) = rules {
        let mut deleted = deleted.lock().unwrap();
        if path == "/storage/v1/b/chat/o" && query(&head).any(|it| it == "softDeleted=true") {
            return list_soft_deleted(&head, deleted.as_ref());
        } else if path == "/storage/v1/b/chat/o" && query(&head).any(|it| it == "versions=true") {
            return Ok(Response::new("{}".into()));
        } else if let Some(deleted) = deleted.as_mut().filter(|_| head.method == Method::DELETE) {
            if path.contains("/deleted/") && deleted.contains(YOUNG_MARKERS) {
                return Ok(Response::builder().status(403).body(Full::default())?);
            }
            deleted.insert(path.clone());
        }
    }
    let url = format!("{origin}{path}?{}", pairs.collect::<Vec<_>>().join("&"));
    head.uri = url.parse()?;
    if head.method == Method::POST {
        body = str::from_utf8(&body)?.replace(ETAG_MARK, "<ETag>").into();
        head.headers.insert("content-length", body.len().into());
    }
    // SeaweedFS has no KMS here. It verifies the checksums, and the signature of an unchanged request.
    head.headers
        .remove("x-amz-server-side-encryption-aws-kms-key-id");
    let had_kms = head
        .headers
        .remove("x-amz-server-side-encryption")
        .is_some();
    if had_kms || head.method == Method::POST || matches!(rules, Rules::Google(..)) {
        head = signed_anew(head, body.clone())?;
    }
    let lists_parts = head.method == Method::GET && url.contains("uploadId=");
    let client = Client::new(chat_net::trust::nobody(), None, None, None);
    let (mut head, body) = client
        .send(Request::from_parts(head, body.into()))
        .await?
        .into_parts();
    let mut body = body.collect().await?.to_bytes();
    if lists_parts {
        body = str::from_utf8(&body)?.replace("<ETag>", ETAG_MARK).into();
        head.headers.remove("content-length");
    }
    Ok(Response::from_parts(head, body.into()))
}

/// Answers as the JSON API does, whose first page may be empty.
fn list_soft_deleted(
    head: &Parts,
    deleted: Option<&BTreeSet<String>>,
) -> Result<Response<Full<Bytes>>> {
    let prefix = query(head).find_map(|it| it.strip_prefix("prefix="));
    let prefix = prefix.unwrap_or_default().replace("%2F", "/");
    let (status, body) = match deleted {
        None => (
            400,
            json!({"error": {"message": "Soft delete policy is required to list soft-deleted versions"}}),
        ),
        Some(_) if !query(head).any(|it| it == "pageToken=next") => {
            (200, json!({"nextPageToken": "next"}))
        }
        Some(deleted) => {
            let names = deleted.iter().filter_map(|it| it.strip_prefix("/chat/"));
            let item = |name| json!({"name": name, "softDeleteTime": "2026-01-01T00:00:00.123Z", "hardDeleteTime": "2026-01-08T00:00:00.123Z"});
            let items: Vec<_> = names
                .filter(|it| it.starts_with(&prefix))
                .map(item)
                .take(1)
                .collect();
            (200, json!({"items": items}))
        }
    };
    Ok(Response::builder()
        .status(status)
        .body(body.to_string().into())?)
}

fn signed_anew(mut head: Parts, body: Bytes) -> Result<Parts> {
    head.headers.remove("authorization");
    head.headers.remove("connection");
    let keys = AwsCredential {
        key_id: ACCESS_KEY.into(),
        secret_key: SECRET_KEY.into(),
        token: None,
    };
    let mut request = Request::from_parts(head, body.into());
    AwsAuthorizer::new(&keys, "s3", "us-east-1").try_authorize(&mut request, None)?;
    Ok(request.into_parts().0)
}

fn query(head: &Parts) -> impl Iterator<Item = &str> {
    head.uri.query().unwrap_or_default().split('&')
}

fn header<'a>(head: &'a Parts, name: &str) -> &'a str {
    head.headers
        .get(name)
        .and_then(|it| it.to_str().ok())
        .unwrap_or_default()
}

fn check_lock_and_kms(head: &Parts) -> Result<()> {
    let has_checksum = header(head, "authorization").contains("content-md5");
    ensure!(
        head.method != Method::PUT || has_checksum,
        "a locked object needs a checksum"
    );
    let creates = matches!(head.method, Method::PUT | Method::POST)
        && !query(head).any(|it| it.starts_with("uploadId="));
    let has_key = header(head, "x-amz-server-side-encryption-aws-kms-key-id") == KMS_KEY;
    ensure!(
        creates == has_key,
        "the KMS key belongs to new objects only"
    );
    Ok(())
}

fn check_google(head: &Parts, key: &[u8]) -> Result<()> {
    let key = UnparsedPublicKey::new(&RSA_PKCS1_2048_8192_SHA256, key);
    if let Some(token) = header(head, "authorization").strip_prefix("Bearer ") {
        let (claims, signature) = token.rsplit_once('.').context("a JWT")?;
        return Ok(key.verify(
            claims.as_bytes(),
            &BASE64_URL_SAFE_NO_PAD.decode(signature)?,
        )?);
    }
    let value = |name: &str| {
        query(head)
            .find_map(|it| it.strip_prefix(name))
            .context("the URL is not signed")
    };
    let (date, hex) = (value("X-Goog-Date=")?, value("X-Goog-Signature=")?);
    let mut pairs: Vec<_> = query(head).filter(|it| !it.ends_with(hex)).collect();
    pairs.sort_unstable();
    let (method, path, pairs) = (&head.method, head.uri.path(), pairs.join("&"));
    let request =
        format!("{method}\n{path}\n{pairs}\nhost:storage.googleapis.com\n\nhost\nUNSIGNED-PAYLOAD");
    let hash = Bytes::copy_from_slice(digest(&SHA256, request.as_bytes()).as_ref());
    let text = format!(
        "GOOG4-RSA-SHA256\n{date}\n{}/auto/storage/goog4_request\n{hash:x}",
        &date[..8]
    );
    let signature = (0..hex.len())
        .step_by(2)
        .map(|at| u8::from_str_radix(&hex[at..at + 2], 16));
    Ok(key.verify(text.as_bytes(), &signature.collect::<Result<Vec<_>, _>>()?)?)
}
