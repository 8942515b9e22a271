//! The cases that every store must pass.

use std::sync::{Arc, Mutex};

use anyhow::{Context as _, Result, ensure};
use chat_client::{
    Code, Content, Target,
    frame::{self, Body, MediaReference},
    media::{MediaError, Upload},
};
use chat_tests::{cluster, members::eventually, node::Node};

use super::fixture::{PART_BYTES, Store, connect, create, http, pattern, refusal, signed_url};

const FILE_BYTES: usize = 2 * PART_BYTES + 1_000;
const QUOTA_BYTES: usize = FILE_BYTES + 500;

pub(super) async fn an_upload_resumes_after_a_node_is_killed(store: &Store) -> Result<()> {
    let limits = [
        format!("media.file_bytes={FILE_BYTES}"),
        format!("media.quota_bytes={QUOTA_BYTES}"),
    ];
    let options = store.options("cluster", &[&limits[0], &limits[1]]);
    let mut nodes = tokio::task::block_in_place(|| cluster::three(&options))?;
    active_content_is_served_as_a_download(&nodes[1]).await?;
    only_the_announced_bytes_become_a_file(&nodes[1]).await?;

    // The middle part arrives, and then the node that started the upload dies.
    let (ann, bytes) = (
        connect(&[&nodes[0], &nodes[1], &nodes[2]], "ann").await?,
        pattern(FILE_BYTES),
    );
    let begun = create(&ann, &nodes[0], 7, FILE_BYTES).await?;
    ensure!(
        http(
            "PUT",
            &begun.parts[1].url,
            "",
            &bytes[PART_BYTES..2 * PART_BYTES]
        )?
        .status
            == 200
    );
    nodes[0].kill();
    let progress = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&progress);
    let upload = Upload::bytes(bytes.clone(), "video/mp4").id(7);
    let media = ann
        .upload(upload.on_progress(move |done, _| seen.lock().unwrap().push(done)))
        .await?;
    let progress = progress.lock().unwrap().clone();
    ensure!(
        progress.is_sorted() && progress[0] == PART_BYTES as u64,
        "{progress:?}"
    );
    ensure!(
        progress.last() == Some(&(FILE_BYTES as u64)),
        "{progress:?}"
    );
    ann.send(Target::name("bob"), Content::Media(media.clone()))
        .await?
        .await?;
    let bob = connect(&[&nodes[2]], "bob").await?;
    ensure!(bob.download(&media).await? == bytes);
    // Without `media.public_url`, the URL may name the dead node. Every node serves its path.
    let path = &media.url[media.url.find("/v1/media/").context("a path")?..];
    let stable = format!("http://{}{path}", nodes[2].address());
    let across_parts = format!("Range: bytes={}-{}\r\n", PART_BYTES - 2, PART_BYTES + 1);
    let range = http("GET", &signed_url(&stable)?, &across_parts, b"")?;
    ensure!(range.status == 206 && range.body == bytes[PART_BYTES - 2..PART_BYTES + 2]);
    let altered = MediaReference {
        blake3: vec![0; 32].into(),
        ..media.clone()
    };
    ensure!(matches!(
        bob.download(&altered).await,
        Err(MediaError::Mismatch)
    ));

    let of_size = |size_bytes| Upload::bytes(pattern(size_bytes), "text/plain");
    refusal(
        bob.upload(of_size(FILE_BYTES + 1)).await,
        Code::ContentTooLarge,
        &FILE_BYTES.to_string(),
    )?;
    refusal(
        ann.upload(of_size(501)).await,
        Code::QuotaExceeded,
        &QUOTA_BYTES.to_string(),
    )?;
    refusal(ann.upload(of_size(1).id(7)).await, Code::Conflict, "new id")?;
    let two_lines = frame::MediaCreate {
        id: 8,
        name: "a\nb".into(),
        ..frame::MediaCreate::default()
    };
    refusal(
        ann.request(Body::MediaCreate(two_lines)).await,
        Code::InvalidArgument,
        "name",
    )?;
    ann.upload(of_size(500)).await?;
    ensure!(ann.media_list(0).await?.used_bytes == QUOTA_BYTES as u64);

    // An id names a file only for its own user.
    bob.media_delete(7).await?;
    ensure!(bob.media_list(0).await?.files.is_empty());
    signed_url(&stable)?;
    let address = media.url.rsplit('/').next().context("an address")?;
    let is_kept = async || {
        anyhow::Ok(
            store
                .paths("cluster")
                .await?
                .contains(&format!("files/{address}")),
        )
    };
    ensure!(is_kept().await?);
    ann.media_delete(7).await?;
    ensure!(!is_kept().await? && ann.media_list(0).await?.used_bytes == 500);
    let gone = bob.download(&media).await;
    ensure!(
        matches!(gone, Err(MediaError::Status { status: 404, .. })),
        "{gone:?}"
    );
    Ok(())
}

async fn active_content_is_served_as_a_download(node: &Node) -> Result<()> {
    let cat = connect(&[node], "cat").await?;
    for (announced, text, served, how) in [
        (
            "text/html",
            "<script>alert(1)</script>",
            "application/octet-stream",
            "attachment",
        ),
        (
            "image/svg+xml",
            "<svg onload='alert(1)'/>",
            "application/octet-stream",
            "attachment",
        ),
        ("image/png;x=,text/html", "<html>", "image/png", "inline"),
        ("text/plain", "", "application/octet-stream", "attachment"),
    ] {
        let media = cat
            .upload(Upload::bytes(text, announced).name("é \"a\".x"))
            .await?;
        let response = http("GET", &signed_url(&media.url)?, "", b"")?;
        ensure!(response.body == text.as_bytes(), "{response:?}");
        ensure!(response.header("content-type") == served, "{response:?}");
        let disposition = format!("{how}; filename*=UTF-8''%C3%A9%20%22a%22.x");
        ensure!(
            response.header("content-disposition") == disposition,
            "{response:?}"
        );
    }
    Ok(())
}

async fn only_the_announced_bytes_become_a_file(node: &Node) -> Result<()> {
    let dan = connect(&[node], "dan").await?;
    let begun = create(&dan, node, 1, 4).await?;
    let (part, stable) = (&begun.parts[0].url, begun.file.context("a file")?.url);
    for wrong in [&b"123"[..], b"12345"] {
        // A folder refuses the part, and a bucket stores one that does not count.
        http("PUT", part, "", wrong)?;
    }
    let (unsigned, _) = part.split_once('?').context("a signature")?;
    ensure!(http("PUT", unsigned, "", b"1234")?.status >= 400);
    let finish = async || match dan
        .request(Body::MediaFinish(frame::MediaFinish { id: 1 }))
        .await?
    {
        Body::MediaUpload(upload) => Ok((
            upload.missing_bytes,
            upload.file.is_some_and(|it| it.finished),
        )),
        other => anyhow::bail!("{other:?}"),
    };
    ensure!(finish().await? == (4, false) && http("GET", &stable, "", b"")?.status == 404);
    for _ in 0..2 {
        ensure!(http("PUT", part, "", b"1234")?.status == 200);
    }
    ensure!(finish().await? == (0, true) && finish().await? == (0, true));

    // The part's URL has not expired, but it cannot change the finished file.
    http("PUT", part, "", b"4321")?;
    let signed = signed_url(&stable)?;
    let stored = http("GET", &signed, "", b"")?;
    ensure!(stored.body == b"1234", "{stored:?}");
    let (unsigned, _) = signed.split_once('?').context("a signature")?;
    ensure!(http("GET", unsigned, "", b"")?.status == 403);
    let mistyped = format!("{}{}", &stable[..stable.len() - 16], "0".repeat(16));
    ensure!(http("GET", &mistyped, "", b"")?.status == 404);
    Ok(())
}

pub(super) async fn an_unfinished_upload_is_removed(store: &Store) -> Result<()> {
    let mut node = store.node("expiry", &[])?;
    let ann = connect(&[&node], "ann").await?;
    let kept = ann.upload(Upload::bytes("kept", "text/plain")).await?;
    node.kill();
    let short = [
        "--set=media.upload_timeout_s=1",
        "--set=media.url_lifetime_s=1",
    ];
    node.options_mut().arguments.extend(short.map(Into::into));
    tokio::task::block_in_place(|| node.restart())?;

    let signed = signed_url(&kept.url)?;
    let begun = create(&ann, &node, 1, PART_BYTES + 4).await?;
    // On a busy machine the upload may have expired already, which ends the same way.
    http("PUT", &begun.parts[1].url, "", b"1234")?;
    let is_freed = async |_: &_| Ok((ann.media_list(0).await?.used_bytes == 4).then_some(()));
    eventually(&node, "the quota of the upload", is_freed).await?;
    let finish = ann
        .request(Body::MediaFinish(frame::MediaFinish { id: 1 }))
        .await;
    refusal(finish, Code::NotFound, "not finished in time")?;
    let paths = store.paths("expiry").await?;
    ensure!(
        paths.len() == 1 && kept.url.ends_with(&paths[0]["files".len()..]),
        "{paths:?}"
    );
    let has_expired =
        async |_: &_| Ok((http("GET", &signed, "", b"")?.status == 403).then_some(()));
    eventually(&node, "the expiry of a signed URL", has_expired).await?;
    ensure!(ann.download(&kept).await? == "kept");
    Ok(())
}
