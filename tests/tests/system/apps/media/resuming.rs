//! An upload continues within a part, at any node and with any store.

use std::{io::Write as _, net::TcpStream};

use anyhow::{Context as _, Result, bail, ensure};
use chat_client::{Client, client::internal, media::Upload};
use chat_proto::frame::{Body, MediaCreate, MediaPart};
use chat_tests::{node::Node, wait::eventually};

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
