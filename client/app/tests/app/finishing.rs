//! What the user has done in a short visit is completed in the background.

use anyhow::{Result, ensure};
use chat_app::{ChatError, ChatOptions, PushProvider, Status, finish_work};
use chat_client::{Content, Target};

use crate::support::*;

fn options(world: &World, user: &str) -> ChatOptions {
    ChatOptions::new(world.node.websocket(), format!("dev:{user}"))
}

fn devices(world: &World, user: &str) -> Result<usize> {
    let page: serde_json::Value =
        serde_json::from_str(&world.api("GET", &format!("/users/{user}/devices"), "")?)?;
    Ok(page["items"].as_array().unwrap().len())
}

#[tokio::test(flavor = "multi_thread")]
async fn one_call_completes_the_outbox_marks_and_the_archive_with_or_without_an_open_client()
-> Result<()> {
    let world = World::start()?;
    let (mut ana, ben) = (Some(world.open("ana").await?), world.open("ben").await?);
    let secret = encrypted_direct(ana.as_ref().unwrap(), "ben").await?;
    let key = ana.as_ref().unwrap().create_recovery_key().await?;
    let (plain, sender) = (ben.me(), world.client("ben").await?);
    for text in ["with a client", "without one"] {
        let chat = ana.as_ref().unwrap();
        chat.suspend(10_000).await?;
        assert!(!chat.has_unfinished_work().await?);
        // The device knows this message only from its notification.
        let notified = sender
            .send(Target::name("ana"), Content::text("hello"))
            .await?
            .await?
            .msg_id;
        chat.mark_seen(plain, notified).await?;
        assert!(chat.has_unfinished_work().await?);
        send_file(chat, secret, &world.file("photo", 50_000)?, text).await?;
        chat.subscribe_push(PushProvider::Fcm, "token").await?;
        ana.take_if(|_| text == "without one");
        assert!(!finish_work(&world.path("ana"), "ana", options(&world, "ana"), 0).await?);
        assert!(finish_work(&world.path("ana"), "ana", options(&world, "ana"), 20_000).await?);
        if let Some(chat) = &ana {
            assert_eq!(chat.status_updates().next().await?, Some(Status::Suspended));
        }
        last_is(&ben, secret, text).await?;
        // The receipt reaches the sender's shard after the mark is confirmed.
        eventually(async || {
            let listed = sender
                .conversations(Default::default(), 10)
                .await?
                .conversations;
            ensure!(
                listed.iter().any(|it| it.peer_seen_up_to == notified),
                "{listed:?}"
            );
            Ok(())
        })
        .await?;
    }
    let new = world.open("ana.new").await?;
    assert_eq!(new.restore_history(&key).await?, 2);
    // An active client stays active, and a mark that the server never confirms ends too.
    new.mark_seen(new.direct("nobody").await?, 1).await?;
    assert!(new.finish_work(20_000).await?);
    assert_eq!(new.status_updates().next().await?, Some(Status::Online));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_app_opens_during_background_work_and_other_options_change_nothing() -> Result<()> {
    let world = World::start()?;
    let secret = |it: &mut ChatOptions| it.device_secret = Some(vec![1]);
    let ana = world.open_with("ana", secret).await?;
    ana.suspend(0).await?;
    ana.send(ana.direct("ben").await?, "hello").await?;
    drop(ana);
    let (path, mut unreachable) = (world.path("ana"), options(&world, "ana"));
    assert!(matches!(
        finish_work(&path, "ana", unreachable.clone(), 1_000).await,
        Err(ChatError::Invalid { .. })
    ));
    let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
    unreachable.address = format!("ws://{}", silent.local_addr()?);
    secret(&mut unreachable);
    let (finished, ana) = tokio::join!(finish_work(&path, "ana", unreachable, 60_000), async {
        let _connection = silent.accept().await?;
        world.open_with("ana", secret).await
    });
    assert!(!finished?);
    last_is(
        &world.open("ben").await?,
        ana.as_ref().unwrap().me(),
        "hello",
    )
    .await?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shorter_call_does_not_wait_for_a_longer_one_and_a_suspension_ends_both() -> Result<()> {
    let world = World::start()?;
    let relay = world.relay(100_000).await?;
    let ana = world.open_behind("ana", &relay).await?;
    let chat = ana.direct("ben").await?;
    go_offline(&ana, &relay).await?;
    ana.send(chat, "hello").await?;
    ana.suspend(0).await?;
    let others = async {
        status(&ana, |it| *it != Status::Suspended).await?;
        assert!(!ana.finish_work(100).await?);
        ana.suspend(0).await?;
        Ok::<_, anyhow::Error>(ana.status_updates().next().await?)
    };
    let both = async { tokio::join!(ana.finish_work(3_600_000), others) };
    let (finished, status) = tokio::time::timeout(std::time::Duration::from_mins(1), both).await?;
    assert_eq!((finished?, status?), (false, Some(Status::Suspended)));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_connected_sign_out_completes_a_deletion_and_leaves_no_file_on_the_server() -> Result<()>
{
    let world = World::start()?;
    let relay = world.relay(2_000).await?;
    let (ana, ben) = (
        world.open_behind("ana", &relay).await?,
        world.open("ben").await?,
    );
    let chat = ana.direct("ben").await?;
    send_file(&ana, chat, &world.file("photo", 1_000)?, "photo").await?;
    let photo = View::of(&ben, ana.me())
        .find(|it| it.text == "photo")
        .await?
        .id;
    flush(&ana).await?;
    send_file(&ana, chat, &world.file("video", 5_000_000)?, "video").await?;
    View::of(&ana, chat).find(|it| it.id == photo).await?;
    eventually(async || {
        ensure!(relay.uploaded_bytes() > 100_000, "the upload has not begun");
        Ok(())
    })
    .await?;
    ana.delete(chat, photo, true).await?;
    ana.sign_out().await?;
    View::of(&ben, ana.me()).shows(&["(deleted)"]).await?;
    let files = world.client("ana").await?.media_list(0).await?.files;
    assert_eq!(files, []);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sign_out_without_a_network_is_completed_by_background_work_or_the_next_sign_in()
-> Result<()> {
    let world = World::start()?;
    let relay = world.relay(100_000).await?;
    let (ana, ben) = (
        world.open_behind("ana", &relay).await?,
        world.open_behind("ben", &relay).await?,
    );
    go_offline(&ana, &relay).await?;
    go_offline(&ben, &relay).await?;
    let (first, second) = tokio::join!(ana.sign_out(), ben.sign_out());
    assert!(first.is_err() && second.is_err() && ana.has_unfinished_work().await?);
    assert!(!ana.finish_work(100).await?);
    relay.set_down(false);
    // Another server has other devices.
    assert!(finish_work(&world.path("ana"), "ana", options(&world, "ana"), 10_000).await?);
    let mut other_number = options(&world, "ana");
    (other_number.address, other_number.device) = (format!("ws://{}", relay.address()), Some(7));
    assert!(!finish_work(&world.path("ana"), "ana", other_number, 10_000).await?);
    assert_eq!(devices(&world, "ana")?, 1);
    assert!(ana.finish_work(10_000).await?);
    assert_eq!(
        (devices(&world, "ana")?, ana.has_unfinished_work().await?),
        (0, false)
    );
    assert_eq!(std::fs::read_dir(world.path("ana"))?.count(), 0);

    let ben = world.open_behind("ben", &relay).await?;
    assert!(ben.finish_work(10_000).await?);
    assert!(matches!(&ben.devices().await?[..], [only] if only.is_current));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_revocation_of_a_device_that_has_signed_out_offline_leaves_its_token_valid()
-> Result<()> {
    let world = World::start()?;
    let relay = world.relay(100_000).await?;
    let issued: serde_json::Value =
        serde_json::from_str(&world.api("POST", "/users/ana/tokens", "{}")?)?;
    let open = async || {
        let address = format!("ws://{}", relay.address());
        let options = ChatOptions::new(address, issued["token"].as_str().unwrap().to_owned());
        let chat = world.open_with("ana", |it| *it = options).await?;
        let settled = status(&chat, |it| *it != Status::Connecting).await?;
        ensure!(settled == Status::Online, "{settled:?}");
        Ok(chat)
    };
    let first = open().await?;
    go_offline(&first, &relay).await?;
    assert!(first.sign_out().await.is_err());
    relay.set_down(false);
    let second = open().await?;
    assert!(second.finish_work(10_000).await?);
    assert_eq!(devices(&world, "ana")?, 1);
    second.suspend(0).await?;
    drop(second);
    open().await.map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_device_whose_number_is_fixed_leaves_its_groups_and_signs_in_again() -> Result<()> {
    let world = World::start()?;
    let open = async || world.open_with("ana", |it| it.device = Some(42)).await;
    let (ana, ben) = (open().await?, world.open("ben").await?);
    let id = encrypted_direct(&ben, "ana").await?;
    ana.sign_out().await?;
    eventually(async || {
        post(&ben, id, "anybody there?").await?;
        ensure!(
            ben.encryption(id).await?.devices == [ben.me()],
            "the device still reads"
        );
        Ok(())
    })
    .await?;
    post(&open().await?, id, "back again").await?;
    last_is(&ben, id, "back again").await?;
    Ok(())
}
