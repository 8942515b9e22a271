//! An upload continues within a part, at any node and with any store.

use std::{fs, io::Write as _, net::TcpStream, process::Command};

use anyhow::{Context as _, Result, bail, ensure};
use chat_client::{Client, Config, Token, client::internal, media::Upload};
use chat_proto::frame::{Body, MediaCreate, MediaPart};
use chat_tests::{
    node::Node,
    port::own_port,
    programs::{self, Running},
    scratch,
    wait::eventually,
};

use super::fixture::{PART_BYTES, Store, connect, create, pattern};

const STEP: usize = 16 << 10;

async fn rest(client: &Client, id: u64, size_bytes: usize) -> Result<MediaPart> {
    let create = MediaCreate {
        id,
        size_bytes: size_bytes as u64,
        mime_type: "video/mp4".into(),
        name: String::new(),
        resumable: true,
        conversation: 0,
    };
    let Body::MediaUpload(mut upload) = internal::ask(client, Body::MediaCreate(create)).await?
    else {
        bail!("the answer is not MEDIA_UPLOAD");
    };
    let part = upload.parts.pop().context("no part is missing")?;
    ensure!(upload.parts.is_empty() && upload.missing_bytes == size_bytes as u64 - part.offset);
    Ok(part)
}

/// Sends a file up to this offset, and leaves the request open.
fn begin_put(node: &Node, part: &MediaPart, bytes: &[u8], end: usize) -> Result<TcpStream> {
    let mut stream = TcpStream::connect(node.address())?;
    write!(
        stream,
        "PUT {} HTTP/1.1\r\nHost: chat\r\nContent-Length: {}\r\n\r\n",
        part.url, part.size_bytes
    )?;
    stream.write_all(&bytes[usize::try_from(part.offset)?..end])?;
    Ok(stream)
}

pub(super) async fn an_interrupted_part_is_continued(store: &Store) -> Result<()> {
    let mut node = store.node("resuming", &[])?;
    let (ann, bytes) = (connect(&[&node], "ann").await?, pattern(PART_BYTES + 9));
    let kept = async |id, offset: usize| {
        eventually(async || {
            let part = rest(&ann, id, bytes.len()).await?;
            ensure!(
                part.offset == offset as u64,
                "it continues at {}",
                part.offset
            );
            Ok(part)
        })
        .await
    };
    for id in [1, 2] {
        create(&ann, &node, id, bytes.len()).await?;
        let first = kept(id, 0).await?;
        drop(begin_put(&node, &first, &bytes, 2 * STEP + 5)?);
        let _silent = begin_put(&node, &kept(id, 2 * STEP).await?, &bytes, 3 * STEP)?;
        kept(id, 3 * STEP).await?;
        // A client that has not waited for the last piece sends its bytes again.
        drop(begin_put(&node, &first, &bytes, 5 * STEP)?);
        kept(id, 5 * STEP).await?;
    }
    node.kill();
    tokio::task::block_in_place(|| node.restart())?;
    // The kept start is not sent again, so these other bytes do not reach the file.
    let changed = [&vec![0; 5 * STEP], &bytes[5 * STEP..]].concat();
    let mut file = ann
        .upload(internal::for_slow_links(
            Upload::bytes(changed, "video/mp4").id(1),
        ))
        .await?;
    file.blake3.clear();
    ensure!(ann.download(&file).await? == bytes);
    ann.media_delete(2).await?;
    let paths = store.paths("resuming").await?;
    ensure!(
        matches!(&paths[..], [only] if only.starts_with("files/")),
        "{paths:?}"
    );
    Ok(())
}

/// nginx refuses a body above 1 MiB by default.
pub(super) async fn a_part_that_a_proxy_refuses_goes_to_the_bucket(store: &Store) -> Result<()> {
    let Some(program) = programs::find_proxy("resuming", "nginx")? else {
        return Ok(());
    };
    let (node, folder, port) = (store.node("proxied", &[])?, scratch::folder()?, own_port()?);
    let server = format!(
        "access_log access.log;\nserver {{ listen 127.0.0.1:{port}; location / {{ proxy_pass http://{}; \
         proxy_http_version 1.1; proxy_set_header Upgrade $http_upgrade; proxy_set_header Connection upgrade; }} }}\n",
        node.address()
    );
    fs::write(
        folder.path().join("nginx.conf"),
        programs::nginx_main(&server),
    )?;
    let mut command = Command::new(program);
    command.arg("-p").arg(folder.path());
    let _nginx = Running(command.args(["-c", "nginx.conf"]).spawn()?);
    eventually(async || Ok(TcpStream::connect(("127.0.0.1", port))?)).await?;
    let endpoint = format!("ws://127.0.0.1:{port}").parse()?;
    let (ann, _events) = Client::connect(Config::new(endpoint, Token::dev("ann"), 1)).await?;

    // An upload that exists counts as interrupted, so its parts are first offered to the node.
    let bytes = pattern(2 * PART_BYTES + 9);
    create(&ann, &node, 1, bytes.len()).await?;
    let upload = Upload::bytes(bytes.clone(), "video/mp4").id(1);
    let file = ann.upload(internal::for_slow_links(upload)).await?;
    ensure!(ann.download(&file).await? == bytes);
    let log = fs::read_to_string(folder.path().join("access.log"))?;
    ensure!(log.matches("\" 413 ").count() == 1, "{log}");
    Ok(())
}
