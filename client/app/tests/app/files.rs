//! Files lose their metadata, hold up nothing but later messages, continue after a pause, and stay in a bounded cache.

use std::{fs, io::Cursor};

use anyhow::{Result, ensure};
use chat_app::{Chat, ChatError, FileInfo, GroupKind, OutgoingStream, SendOptions};

use crate::support::*;

const LOCATION: &[u8] = b"48.8584 N, 2.2945 E";

/// A JPEG picture of 960 × 40 pixels, whose EXIF data has a location.
fn photo() -> Vec<u8> {
    let mut plain = Cursor::new(Vec::new());
    let pixels = image::RgbImage::from_fn(960, 40, |x, _| [x.to_le_bytes()[0], 0, 9].into());
    pixels
        .write_to(&mut plain, image::ImageFormat::Jpeg)
        .unwrap();
    let exif = [b"Exif\0\0MM\0\x2a\0\0\0\x08\0\0\0\0\0\0", LOCATION].concat();
    let length = u16::try_from(exif.len() + 2).unwrap().to_be_bytes();
    [
        &[0xff, 0xd8, 0xff, 0xe1],
        &length[..],
        &exif,
        &plain.into_inner()[2..],
    ]
    .concat()
}

fn has_location(path: &str) -> bool {
    fs::read(path)
        .unwrap()
        .windows(LOCATION.len())
        .any(|it| it == LOCATION)
}

fn width(path: &str) -> u32 {
    image::load_from_memory(&fs::read(path).unwrap())
        .unwrap()
        .width()
}

async fn send_bytes(
    chat: &Chat,
    id: u64,
    bytes: Vec<u8>,
    caption: &str,
    is_original: bool,
) -> Result<i64, ChatError> {
    let mut options = SendOptions::default();
    options.is_original = is_original;
    chat.send_streams(
        id,
        vec![OutgoingStream::new(Cursor::new(bytes), FileInfo::default())],
        caption,
        options,
    )
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_photo_is_shown_at_once_loses_its_location_and_leaves_the_caches_with_its_message()
-> Result<()> {
    let world = World::start()?;
    let (ana, ben) = (world.open("ana").await?, world.open("ben").await?);
    for kind in [GroupKind::Plain, GroupKind::Encrypted] {
        let id = group(&ana, &["ben"], kind).await?;
        let (mut own, mut other) = (View::of(&ana, id), View::of(&ben, id));
        own.until(|it| !it.state().is_loading).await?;
        ana.suspend(0).await?;
        let key = send_bytes(&ana, id, photo(), "photo", false).await?;
        let queued = file_of(&own.find(|it| it.key == key).await?);
        assert_eq!(
            (queued.width, &*queued.mime_type, queued.transferred_bytes),
            (960, "image/jpeg", Some(0))
        );
        assert_eq!(
            (
                width(&queued.local_path.unwrap()),
                width(&queued.thumbnail_path.unwrap())
            ),
            (960, 480)
        );
        assert_eq!(width(&ana.cached_thumbnail(id, key, 0).await?), 480);
        send_bytes(&ana, id, photo(), "original", true).await?;
        let damaged = send_bytes(&ana, id, photo()[..9].to_vec(), "damaged", false).await;
        assert!(
            matches!(damaged, Err(ChatError::Invalid { reason }) if reason.contains("is_original"))
        );
        ana.resume();

        let (received, original) = (
            other.find(|it| it.text == "photo").await?,
            other.find(|it| it.text == "original").await?,
        );
        assert_eq!(
            (
                file_of(&received).has_thumbnail,
                file_of(&received).local_path
            ),
            (true, None)
        );
        assert!(has_location(&ben.cached_file(id, original.id, 0).await?));
        let (whole, small) = (
            ben.cached_file(id, received.id, 0).await?,
            ben.cached_thumbnail(id, received.id, 0).await?,
        );
        assert_eq!(
            (has_location(&whole), width(&whole), width(&small)),
            (false, 960, 480)
        );
        other
            .find(|it| file_of(it).thumbnail_path.as_ref() == Some(&small))
            .await?;
        let sent = file_of(&own.find(|it| it.id == received.id).await?);
        assert_eq!(sent.transferred_bytes, None);
        for chat in [&ana, &ben] {
            chat.suspend(0).await?;
            chat.download(id, received.id, &world.path("copy")).await?;
            assert_eq!(fs::read(world.path("copy"))?, fs::read(&whole)?);
            chat.resume();
        }

        ana.delete(id, received.id, true).await?;
        let copies = [
            whole,
            small,
            sent.local_path.unwrap(),
            sent.thumbnail_path.unwrap(),
        ];
        eventually(async || {
            ensure!(
                !copies.iter().any(|it| fs::exists(it).unwrap()),
                "a copy stays"
            );
            Ok(())
        })
        .await?;
        assert!(ana.finish_work(10_000).await?);
    }
    // The originals stay, and they have no thumbnails.
    assert_eq!(
        world.client("ana").await?.media_list(0).await?.files.len(),
        2
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upload_and_a_download_continue_after_a_restart_and_a_network_change() -> Result<()> {
    const BYTES: u64 = 1_200_000;
    let world = World::start()?;
    let (relay, ben) = (world.relay(4_000).await?, world.open("ben").await?);
    let mut ana = world.open_behind("ana", &relay).await?;
    let (id, path) = (
        encrypted_direct(&ana, "ben").await?,
        world.file("video.mp4", usize::try_from(BYTES)?)?,
    );
    let (key, before) = (
        send_file(&ana, id, &path, "video").await?,
        relay.uploaded_bytes(),
    );
    for quarter in 1..=3 {
        let is_there = |it: &chat_app::Entry| {
            it.key == key
                && file_of(it)
                    .transferred_bytes
                    .is_none_or(|it| it > BYTES * quarter / 4)
        };
        View::of(&ana, id).find(is_there).await?;
        if quarter == 2 {
            relay.cut();
            // The server keeps what it has once the request is silent.
            tokio::time::sleep(std::time::Duration::from_millis(700)).await;
            ana.network_changed();
        } else {
            ana.suspend(0).await?;
            ana = world.open_behind("ana", &relay).await?;
        }
    }
    let message = View::of(&ben, id).find(|it| it.text == "video").await?.id;
    let uploaded = relay.uploaded_bytes() - before;
    assert!(uploaded < BYTES * 7 / 4, "{uploaded}");

    drop(ben);
    let ben = world.open_behind("ben", &relay).await?;
    let mut view = View::of(&ben, id);
    tokio::select! {
        path = ben.cached_file(id, message, 0) => panic!("the download had no progress: {path:?}"),
        begun = view.find(|it| file_of(it).transferred_bytes > Some(BYTES / 4)) => drop(begun?),
    }
    view.find(|it| it.id == message && file_of(it).transferred_bytes.is_none())
        .await?;
    // The start comes from the disk, so a change of the server's copy there goes unnoticed.
    let stored = fs::read_dir(world.node.data().join("media/files"))?
        .next()
        .unwrap()?
        .path();
    let mut changed = fs::read(&stored)?;
    changed[0] ^= 1;
    fs::write(stored, changed)?;
    let cached = ben.cached_file(id, message, 0).await?;
    assert_eq!(std::path::Path::new(&cached).extension().unwrap(), "mp4");
    assert!(fs::read(cached)? == fs::read(path)?);
    ben.clear_cache().await?;
    assert!(matches!(
        ben.cached_file(id, message, 0).await,
        Err(ChatError::Invalid { .. })
    ));
    assert_eq!(fs::read_dir(world.path("ben/cache"))?.count(), 0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_download_that_is_cancelled_at_any_time_continues_and_leaves_with_its_message()
-> Result<()> {
    let world = World::start()?;
    let (ana, ben) = (world.open("ana").await?, world.open("ben").await?);
    let (id, bytes) = (
        encrypted_direct(&ana, "ben").await?,
        b"private ".repeat(250_000),
    );
    for is_deleted in [false, true] {
        let caption = is_deleted.to_string();
        let key = send_bytes(&ana, id, bytes.clone(), &caption, false).await?;
        let message = View::of(&ben, id).find(|it| it.text == caption).await?.id;
        let is_decrypting = || {
            let files = fs::read_dir(format!("{}/cache", world.path("ben"))).unwrap();
            files.count() > 1
        };
        ben.clear_cache().await?;
        tokio::select! {
            path = ben.cached_file(id, message, 0) => drop(path?),
            () = async { while !is_decrypting() { tokio::task::yield_now().await } } => {}
        }
        if is_deleted {
            ana.delete(id, key, true).await?;
        } else {
            assert_eq!(fs::read(ben.cached_file(id, message, 0).await?)?, bytes);
        }
    }
    eventually(async || {
        ensure!(
            fs::read_dir(format!("{}/cache", world.path("ben")))?.count() == 0,
            "a file is left"
        );
        Ok(())
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_video_holds_up_only_the_later_messages_of_its_conversation_and_can_be_cancelled()
-> Result<()> {
    let world = World::start()?;
    let (relay, ben) = (world.relay(4_000).await?, world.open("ben").await?);
    let ana = world.open_behind("ana", &relay).await?;
    let (chat, other) = (
        ana.direct("ben").await?,
        group(&ana, &["ben"], GroupKind::Plain).await?,
    );
    let earlier = post(&ana, chat, "earlier").await?;
    let video = send_file(&ana, chat, &world.file("video", 40 << 20)?, "video").await?;
    ana.send(chat, "later").await?;
    ana.edit(chat, earlier, "edited", Vec::new()).await?;
    send_file(&ana, other, &world.file("note", 20_000)?, "note").await?;
    last_is(&ben, other, "note").await?;
    View::of(&ben, ana.me()).shows(&["edited"]).await?;
    View::of(&ana, chat)
        .find(|it| file_of(it).transferred_bytes > Some(0))
        .await?;
    assert!(ana.dismiss(video).await?);
    View::of(&ben, ana.me()).shows(&["edited", "later"]).await?;
    assert!(ana.finish_work(10_000).await?);
    assert_eq!(
        world.client("ana").await?.media_list(0).await?.used_bytes,
        20_000
    );
    assert_eq!(fs::read_dir(world.path("ana/uploads"))?.count(), 0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_cache_drops_the_files_that_were_used_longest_ago() -> Result<()> {
    let world = World::start()?;
    let (ana, ben) = (
        world.open("ana").await?,
        world
            .open_with("ben", |it| it.cache_bytes = Some(2_500))
            .await?,
    );
    let (chat, mut view, mut ids) = (
        ana.direct("ben").await?,
        View::of(&ben, ana.me()),
        Vec::new(),
    );
    for (name, bytes) in [("a", 1_000), ("b", 1_000), ("c", 1_000), ("large", 3_000)] {
        send_file(&ana, chat, &world.file(name, bytes)?, name).await?;
        ids.push(view.find(|it| it.text == name).await?.id);
    }
    let mut paths = Vec::new();
    for at in [0, 1, 0, 2] {
        paths.push(ben.cached_file(ana.me(), ids[at], 0).await?);
        tokio::time::sleep(std::time::Duration::from_millis(2)).await;
    }
    assert_eq!(
        Vec::from_iter(paths.iter().map(|it| fs::exists(it).unwrap())),
        [true, false, true, true]
    );
    ben.download(ana.me(), ids[3], &world.path("copy")).await?;
    assert_eq!(
        fs::read(world.path("copy"))?,
        fs::read(world.path("large"))?
    );
    assert!(
        fs::read_dir(world.path("ben/cache"))?
            .map(|it| it.unwrap().metadata().unwrap().len())
            .sum::<u64>()
            <= 2_500
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_avatar_is_reduced_and_is_shown_offline() -> Result<()> {
    let world = World::start()?;
    let (ana, ben) = (world.open("ana").await?, world.open("ben").await?);
    assert!(matches!(
        ana.upload_avatar(b"<svg/>".to_vec()).await,
        Err(ChatError::Invalid { .. })
    ));
    let url = ana.upload_avatar(photo()).await?;
    ana.set_profile(None, Some(url.clone()), None).await?;
    post(&ana, ana.direct("ben").await?, "hello").await?;
    row(&ben, ana.me(), |it| {
        it.peer_avatar_url == url
            && it
                .last
                .as_ref()
                .is_some_and(|it| it.sender_avatar_url == url)
    })
    .await?;
    ben.cached_avatar(&url).await?;
    ben.suspend(0).await?;
    let path = ben.cached_avatar(&url).await?;
    assert_eq!((width(&path), has_location(&path)), (480, false));
    assert!(matches!(
        ben.cached_avatar("https://example.com/a.png").await,
        Err(ChatError::Invalid { .. })
    ));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_video_loses_its_location_and_its_name_is_no_path() -> Result<()> {
    let world = World::start()?;
    let (ana, ben) = (world.open("ana").await?, world.open("ben").await?);
    let header = [b"\0\0\0\x37moov\0\0\0\x14mvhd", &[0; 12][..]].concat();
    let video = [&header[..], b"\0\0\0\x1budta", LOCATION].concat();
    let mut info = FileInfo::default();
    info.name = "../..\\clip.mov".into();
    let stream = OutgoingStream::new(Cursor::new(video), info);
    let (id, options) = (ana.direct("ben").await?, SendOptions::default());
    ana.send_streams(id, vec![stream], "clip", options).await?;
    let mut view = View::of(&ben, ana.me());
    let received = view.find(|it| it.text == "clip").await?;
    assert_eq!(file_of(&received).name, "clip.mov");
    assert!(!has_location(
        &ben.cached_file(ana.me(), received.id, 0).await?
    ));
    Ok(())
}
