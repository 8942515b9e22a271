//! Tests uploads and downloads. The same cases run on a folder, on SeaweedFS and on Azurite.

mod cases;
mod clouds;
mod deletion;
mod fixture;
mod gateway;
mod lifetime;
mod page;
mod resuming;

use anyhow::{Result, ensure};
use chat_client::{Code, Content, Start, Target, media::Upload};
use chat_tests::{s3::S3Server, scratch};

use self::fixture::{Store, connect, refusal};
use crate::apps::signed_in::Cluster;

async fn all_cases(store: &Store) -> Result<()> {
    let (cache, resume, expiry, interrupted) = tokio::join!(
        Box::pin(page::the_page_runs_and_a_cache_reads_once(store)),
        Box::pin(cases::an_upload_resumes_after_a_node_is_killed(store)),
        Box::pin(cases::an_unfinished_upload_is_removed(store)),
        Box::pin(resuming::an_interrupted_part_is_continued(store)),
    );
    cache.and(resume).and(expiry).and(interrupted)
}

#[tokio::test(flavor = "multi_thread")]
async fn files_are_uploaded_resumed_limited_and_cached_in_a_folder() -> Result<()> {
    all_cases(&Store::Folder(scratch::folder()?)).await
}

#[tokio::test(flavor = "multi_thread")]
async fn files_are_uploaded_resumed_limited_and_cached_in_a_bucket() -> Result<()> {
    let Some(server) = S3Server::start() else {
        return Ok(());
    };
    let mut store = Store::Bucket(server);
    all_cases(&store).await?;
    resuming::a_part_that_a_proxy_refuses_goes_to_the_bucket(&store).await?;

    // While the bucket is down, uploads fail with their cause, cost no quota, and messages flow.
    let node = store.node("down", &[])?;
    let ann = connect(&[&node], "ann").await?;
    let kept = ann
        .upload(Upload::bytes("kept", "text/plain").id(1))
        .await?;
    let Store::Bucket(server) = &mut store else {
        unreachable!()
    };
    server.stop();
    let upload = Upload::bytes("late", "text/plain").patience(std::time::Duration::ZERO);
    refusal(
        ann.upload(upload).await,
        Code::StorageUnavailable,
        "unreachable",
    )?;
    ann.send(Target::name("bob"), Content::Media(kept.clone()))
        .await?
        .await?;
    ensure!(ann.media_list(0).await?.used_bytes == 4);
    ensure!(node.metric("chatd_media_store_errors_total")? == 1.0);
    ensure_contains!(node.log(), "the S3 endpoint is unreachable");
    // A deletion makes the file unreachable even now, and stays charged until the bytes are gone.
    refusal(
        ann.media_delete(1).await,
        Code::StorageUnavailable,
        "unreachable",
    )?;
    ensure!(fixture::http("GET", &kept.url, "", b"")?.status == 404);
    let page = ann.media_list(0).await?;
    ensure!(page.files.is_empty() && page.used_bytes == 4, "{page:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_without_a_store_chats_and_refuses_files() -> Result<()> {
    let cluster = Cluster::start()?;
    let (ann, _) = cluster.connect(0, "ann", Start::Fresh).await?;
    refusal(
        ann.upload(Upload::bytes("x", "text/plain")).await,
        Code::Unsupported,
        "media.url",
    )?;
    ann.send(Target::name("bob"), Content::text("hello"))
        .await?
        .await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_names_and_types_that_other_systems_write_are_accepted() -> Result<()> {
    let store = Store::Folder(scratch::folder()?);
    let node = store.node("names", &[])?;
    let ann = connect(&[&node], "ann").await?;
    let unchanged = [
        "Screenshot 2025-01-02 at 9.41.00\u{202f}AM.png",
        "Re\u{301}sume\u{301} \"final\"; it's 100%.pdf",
        "👩\u{200d}👩\u{200d}👧 \u{200f}שלום\u{200e}.jpg",
    ];
    let long = "議".repeat(200);
    let changed = [
        (format!("{long}.docx"), format!("{}.docx", &long[..249])),
        (format!("1.{long}"), format!("1.{}", &long[..252])),
        ("two\nlines.txt".into(), "two lines.txt".into()),
    ];
    let names = unchanged.map(|it| (it.to_owned(), it.to_owned()));
    for (name, expected) in names.into_iter().chain(changed) {
        let upload = Upload::bytes("x", "audio/x-m4a; codecs=\"mp4a.40.2\"");
        let media = ann.upload(upload.name(name)).await?;
        ensure!(media.name == expected, "{media:?}");
        let served = fixture::http("GET", &fixture::signed_url(&media.url)?, "", b"")?;
        ensure!(served.header("content-type") == "audio/x-m4a", "{served:?}");
        ann.send(Target::name("bob"), Content::Media(media))
            .await?
            .await?;
    }
    Ok(())
}
