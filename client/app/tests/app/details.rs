//! Permissions and sanctions, what is known of a group offline, incoming messages, the log and a proxy.

use std::sync::{Arc, Mutex};

use anyhow::{Result, ensure};
use chat_app::{
    Allowed, ChatError, GroupKind, LogLevel, LogSink, PermissionsChange, ProxySource, Role,
    SanctionKind, SendOptions, Status, set_logger,
};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    net::{TcpListener, TcpStream},
};

use crate::support::*;

#[tokio::test(flavor = "multi_thread")]
async fn a_group_that_was_on_screen_has_its_permissions_members_and_pins_offline() -> Result<()> {
    let world = World::start()?;
    let (ana, ben) = (world.open("ana").await?, world.open("ben").await?);
    let id = group(&ana, &["ben", "cy"], GroupKind::Plain).await?;
    let (view, pinned) = (View::of(&ben, id), post(&ana, id, "pinned").await?);
    let mut change = PermissionsChange::default();
    (change.pin, change.slow_mode_seconds) = (Some(Allowed::Members), Some(30));
    ana.set_permissions(id, change).await?;
    ana.set_pinned(id, pinned, true).await?;
    ana.set_role(id, ben.me(), Role::Admin).await?;
    ana.add_members(id, vec!["di".into()]).await?;
    ana.sanction(id, ana.user_id("cy"), SanctionKind::Ban, "spam", Some(60))
        .await?;
    let bans = ana.sanctions(id, None).await?.items;
    assert!(
        matches!(&bans[..], [ban] if ban.name == "cy" && ban.reason == "spam" && ban.ends_at == Some(ban.began_at + 60_000))
    );
    assert!(ben.app_permissions().await?.upload);
    eventually(async || {
        ben.resume();
        status(&ben, |it| *it == Status::Online).await?;
        let are_current = "SELECT count(*) >= 2 AND NOT max(is_stale) FROM details";
        world.until_stored("ben", are_current).await?;
        ben.suspend(0).await?;
        let info = ben.group(id).await?;
        let permissions = info
            .permissions
            .as_ref()
            .map(|it| (it.pin, it.slow_mode_seconds));
        ensure!(
            (&*info.name, info.my_role, permissions)
                == ("Plain", Role::Admin, Some((Allowed::Members, 30))),
            "{info:?}"
        );
        let mut members = Vec::from_iter(
            ben.members(id, None)
                .await?
                .items
                .into_iter()
                .map(|it| (it.name, it.role)),
        );
        members.sort_by(|a, b| a.0.cmp(&b.0));
        ensure!(
            members
                == [
                    ("ana", Role::Owner),
                    ("ben", Role::Admin),
                    ("di", Role::Member)
                ]
                .map(|(name, role)| (name.to_owned(), role)),
            "{members:?}"
        );
        ensure!(ben.member_search(id).find("d", 5).await?.len() == 1);
        ensure!(matches!(&ben.pins(id).await?[..], [pin] if pin.entry.text == "pinned"));
        Ok(())
    })
    .await?;
    drop(view);
    ben.resume();
    ana.remove_members(id, vec![ben.me()]).await?;
    View::of(&ben, id).find(|it| matches!(&it.content, chat_app::Content::Notice { notice } if notice.change == chat_app::NoticeKind::Removed && notice.members[0].id == ben.me())).await?;
    world
        .until_stored("ben", "SELECT count(*) = 0 FROM members")
        .await?;
    ben.suspend(0).await?;
    let members = ben.members(id, None).await;
    assert!(matches!(members, Err(ChatError::Offline { .. })));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_that_was_read_before_it_came_on_screen_gets_its_members_too() -> Result<()> {
    let world = World::start()?;
    let ana = world.open("ana").await?;
    let id = group(&ana, &["ben", "cy"], GroupKind::Plain).await?;
    post(&ana, id, "first").await?;
    ana.group(id).await?;
    let _view = View::of(&ana, id);
    world
        .until_stored("ana", "SELECT count(*) = 3 FROM members")
        .await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_message_has_the_count_of_replies_that_the_device_has_not_stored() -> Result<()> {
    let world = World::start()?;
    let ben = world.open("ben").await?;
    let id = group(&ben, &["ana"], GroupKind::Plain).await?;
    let (root, mut options) = (post(&ben, id, "root").await?, SendOptions::default());
    post_all(
        &world.client("ben").await?,
        id,
        (0..60).map(|it| it.to_string()),
    )
    .await?;
    options.thread = Some(root);
    for text in ["one", "two"] {
        ben.send_with(id, text, options.clone()).await?;
    }
    post(&ben, id, "last").await?;
    let ana = world.open("ana").await?;
    let mut view = View::new(ana.timeline_around(id, root));
    view.find(|it| it.id == root && it.replies == 2).await?;
    ben.send_with(id, "three", options).await?;
    view.find(|it| it.id == root && it.replies == 3)
        .await
        .map(drop)
}

#[tokio::test(flavor = "multi_thread")]
async fn incoming_messages_omit_own_ones_and_reactions() -> Result<()> {
    let world = World::start()?;
    let (ana, ben) = (world.open("ana").await?, world.open("ben").await?);
    let incoming = ben.incoming_messages();
    for kind in KINDS {
        let id = group(&ana, &["ben"], kind).await?;
        row(&ben, id, |_| true).await?;
        let own = post(&ben, id, "own").await?;
        last_is(&ana, id, "own").await?;
        ana.react(id, own, "👍").await?;
        ana.send(id, "news").await?;
        let entry = tokio::time::timeout(TIMEOUT, incoming.next())
            .await??
            .unwrap();
        assert_eq!((entry.conversation, &*entry.text), (id, "news"));
    }
    drop(ben);
    assert_eq!(incoming.next().await?, None);
    Ok(())
}

#[derive(Default)]
struct Lines(Mutex<Vec<String>>);

impl LogSink for Lines {
    fn log(&self, level: LogLevel, line: String) -> Result<(), ChatError> {
        self.0.lock().unwrap().push(format!("{level:?} {line}"));
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_proxy_carries_the_session_and_files_and_the_log_has_the_status() -> Result<()> {
    let (world, lines) = (World::start()?, Arc::new(Lines::default()));
    set_logger(lines.clone(), LogLevel::Info)?;
    let (listener, node) = (
        TcpListener::bind("127.0.0.1:0").await?,
        world.node.address(),
    );
    let proxy = listener.local_addr()?.to_string();
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(async move {
                let (mut client, mut head) = (BufReader::new(client), String::new());
                while client.read_line(&mut head).await? > 2 {}
                assert!(
                    head.starts_with("CONNECT chat.invalid:7443 HTTP/1.1\r\n"),
                    "{head}"
                );
                client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await?;
                tokio::io::copy_bidirectional(&mut client, &mut TcpStream::connect(node).await?)
                    .await
            });
        }
    });
    let open = async |proxy: String| {
        world
            .open_with("ana", |it| {
                (it.address, it.proxy) = ("ws://chat.invalid:7443".into(), Some(proxy))
            })
            .await
    };
    assert!(matches!(
        open("socks5://127.0.0.1:1".into()).await,
        Err(ChatError::Invalid { .. })
    ));
    let ana = open(format!("127.0.0.1:{}", chat_tests::port::own_port()?)).await?;
    status(&ana, |it| format!("{it:?}").contains("the proxy")).await?;
    ana.set_proxy(Some(proxy))?;
    send_file(
        &ana,
        ana.direct("ben").await?,
        &world.file("note", 1_000)?,
        "a private text",
    )
    .await?;
    last_is(&world.open("ben").await?, ana.me(), "a private text").await?;
    let lines = lines.0.lock().unwrap().join("\n");
    assert!(
        lines.contains("Info ")
            && lines.contains("Online")
            && !lines.contains("Debug ")
            && !lines.contains("private"),
        "{lines}"
    );
    Ok(())
}

/// The proxy of the current network.
struct Network(Mutex<Option<String>>);

impl ProxySource for Network {
    fn proxy(&self) -> Option<String> {
        self.0.lock().unwrap().clone()
    }
}

/// Starts a proxy that answers each request with this status.
async fn refusing_proxy(status: u16) -> Result<String> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let address = listener.local_addr()?.to_string();
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            let mut client = BufReader::new(client);
            while client.read_line(&mut String::new()).await.unwrap_or(0) > 2 {}
            let answer = format!("HTTP/1.1 {status} Refused\r\n\r\n");
            drop(client.write_all(answer.as_bytes()).await);
        }
    });
    Ok(address)
}

#[tokio::test(flavor = "multi_thread")]
async fn the_systems_proxy_is_looked_up_for_each_attempt_and_only_that_one_is_bypassed()
-> Result<()> {
    let world = World::start()?;
    let (ben, note) = (world.open("ben").await?, world.file("note", 1_000)?);
    for (name, refusal) in [("ana", 403), ("cy", 407)] {
        let network = Arc::new(Network(Some(refusing_proxy(502).await?).into()));
        let source = network.clone();
        let chat = world
            .open_with(name, |it| it.system_proxy = Some(source))
            .await?;
        status(&chat, |it| format!("{it:?}").contains("502 Refused")).await?;
        let proxy = Some(refusing_proxy(refusal).await?);
        network.0.lock().unwrap().clone_from(&proxy);
        send_file(&chat, chat.direct("ben").await?, &note, "direct").await?;
        last_is(&ben, chat.me(), "direct").await?;

        chat.set_proxy(proxy)?;
        let text = format!("{refusal} Refused");
        status(&chat, |it| format!("{it:?}").contains(&text)).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_quic_address_connects_directly_beside_the_systems_proxy() -> Result<()> {
    let world = World::start()?;
    let network = Arc::new(Network(Some(refusing_proxy(502).await?).into()));
    let mut options = chat_app::ChatOptions::new(world.node.quic(), "dev:ana".to_owned());
    options.ca_file = Some(world.node.certificate().display().to_string());
    options.system_proxy = Some(network);
    let chat = chat_app::Chat::open(&world.path("ana"), "ana", options).await?;
    status(&chat, |it| *it == Status::Online).await?;
    Ok(())
}
