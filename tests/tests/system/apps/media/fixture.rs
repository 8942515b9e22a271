//! The kinds of store, nodes that use them, and a plain HTTP client.

use std::fmt::Debug;

use anyhow::{Context as _, Result, bail, ensure};
use chat_client::{
    Client, Code, Config, Token,
    frame::{self, Body},
    media::MediaError,
};
use chat_objects::{Location, Objects, StoreOptions};
use chat_tests::{
    http::{self, Response},
    node::{Node, Options},
    s3::S3Server,
};
use futures_util::TryStreamExt as _;

pub(super) const PART_BYTES: usize = 5 << 20;

pub(super) enum Store {
    Folder(tempfile::TempDir),
    Bucket(S3Server),
    Cloud(Box<Cloud>),
}

/// A bucket of any service, with an endpoint on loopback and key files.
#[derive(Clone)]
pub(super) struct Cloud {
    pub url: &'static str,
    pub options: StoreOptions,
}

impl Cloud {
    /// The settings with which a section names a prefix of the bucket.
    pub(super) fn settings(&self, section: &str, prefix: &str) -> Vec<String> {
        let own = self.options.clone();
        let path = |it: Option<std::path::PathBuf>| Some(it?.display().to_string());
        let all = [
            ("url", Some(format!("{}/{prefix}", self.url))),
            ("s3_endpoint", own.endpoint),
            ("s3_access_key_file", path(own.access_key_file)),
            ("s3_secret_key_file", path(own.secret_key_file)),
            (
                "s3_kms_key_id",
                own.kms_key_id.filter(|_| section != "restore"),
            ),
            ("azure_account", own.azure_account),
            ("azure_endpoint", own.azure_endpoint),
            ("azure_key_file", path(own.azure_key_file)),
            ("gcs_endpoint", own.gcs_endpoint),
            ("gcs_key_file", path(own.gcs_key_file)),
        ];
        all.into_iter()
            .filter_map(|(name, value)| Some(format!("{section}.{name}={}", value?)))
            .collect()
    }

    pub(super) fn objects(&self, prefix: &str) -> Result<Objects> {
        Ok(Objects::open(
            &format!("{}/{prefix}", self.url).parse()?,
            &self.options,
        )?)
    }
}

impl Store {
    /// The options of a node that keeps its files below a prefix of this store.
    pub(super) fn options(&self, prefix: &str, settings: &[&str]) -> Options {
        let own = match self {
            Self::Folder(folder) => vec![format!(
                "media.url={}",
                folder.path().join(prefix).display()
            )],
            Self::Cloud(cloud) => cloud.settings("media", prefix),
            Self::Bucket(server) => vec![
                format!("media.url={}", server.url(prefix)),
                format!("media.s3_endpoint={}", server.endpoint()),
                format!(
                    "media.s3_access_key_file={}",
                    server.access_key_file().display()
                ),
                format!(
                    "media.s3_secret_key_file={}",
                    server.secret_key_file().display()
                ),
            ],
        };
        let own: Vec<_> = own.iter().map(String::as_str).collect();
        let options = Options::default().set(&own).set(settings);
        options.set(&["log.file_bytes=4194304"])
    }

    pub(super) fn node(&self, prefix: &str, settings: &[&str]) -> Result<Node> {
        let options = self.options(prefix, &[settings, &["cluster.shards=2"]].concat());
        tokio::task::block_in_place(|| Node::start_with(options))
    }

    /// The paths of the files and parts below a prefix. A bucket does not list parts.
    pub(super) async fn paths(&self, prefix: &str) -> Result<Vec<String>> {
        let objects = match self {
            Self::Folder(folder) => Objects::open(
                &Location::Folder(folder.path().join(prefix)),
                &StoreOptions::default(),
            )?,
            Self::Bucket(server) => server.objects(prefix)?,
            Self::Cloud(cloud) => cloud.objects(prefix)?,
        };
        let listed = objects
            .store()
            .list(None)
            .map_ok(|it| it.location.to_string());
        let mut paths: Vec<_> = listed.try_collect().await?;
        let is_lease = |path: &str| path.starts_with("owners/") || path.starts_with("renewals/");
        paths.retain(|path| path != "signing.key" && !is_lease(path));
        Ok(paths)
    }
}

/// A client that uses the first node, and the others if that one fails.
pub(super) async fn connect(nodes: &[&Node], name: &str) -> Result<Client> {
    let endpoints = nodes.iter().map(|node| node.websocket().parse());
    let mut endpoints = endpoints.collect::<Result<Vec<_>, _>>()?;
    let mut config = Config::new(endpoints.remove(0), Token::dev(name), 1);
    config.others = endpoints;
    Ok(Client::connect(config).await?.0)
}

/// Bytes in which no part equals another.
pub(super) fn pattern(size_bytes: usize) -> bytes::Bytes {
    let mut bytes = (0..251).collect::<Vec<u8>>().repeat(size_bytes / 251 + 1);
    bytes.truncate(size_bytes);
    bytes.into()
}

/// Checks the code of a refusal, and that its text names the cause.
pub(super) fn refusal<T: Debug>(
    result: Result<T, impl Into<MediaError>>,
    code: Code,
    cause: &str,
) -> Result<()> {
    match result.map_err(Into::into) {
        Err(error) if error.code() == Some(code) && error.to_string().contains(cause) => Ok(()),
        other => bail!("expected {code:?} with \"{cause}\": {other:?}"),
    }
}

/// Sends MEDIA_CREATE, and completes the URLs of the answer.
pub(super) async fn create(
    client: &Client,
    node: &Node,
    id: u64,
    size_bytes: usize,
) -> Result<frame::MediaUpload> {
    let create = frame::MediaCreate {
        id,
        size_bytes: size_bytes as u64,
        mime_type: "video/mp4".into(),
        name: String::new(),
    };
    let Body::MediaUpload(mut upload) = client.request(Body::MediaCreate(create)).await? else {
        bail!("the answer is not MEDIA_UPLOAD");
    };
    let parts = upload.parts.iter_mut().map(|part| &mut part.url);
    for url in parts.chain(upload.file.iter_mut().map(|file| &mut file.url)) {
        if url.starts_with('/') {
            *url = format!("http://{}{url}", node.address());
        }
    }
    Ok(upload)
}

/// One request, as a client without the SDK makes it.
pub(super) fn http(method: &str, url: &str, headers: &str, body: &[u8]) -> Result<Response> {
    let (host, path) = url
        .strip_prefix("http://")
        .and_then(|it| it.split_once('/'))
        .context("a URL")?;
    ensure!(host.starts_with("127.0.0.1:"), "{host} is not on loopback");
    let response = http::request(host.parse()?, method, &format!("/{path}"), headers, body);
    response.with_context(|| format!("the response to {method} {url}"))
}

/// The signed URL to which a stable address redirects.
pub(super) fn signed_url(url: &str) -> Result<String> {
    let redirect = http("GET", url, "", b"")?;
    ensure!(redirect.status == 302, "{redirect:?}");
    Ok(match redirect.header("location") {
        whole if whole.starts_with("http") => whole.to_owned(),
        relative => format!("{}/{relative}", url.rsplit_once('/').context("a path")?.0),
    })
}
