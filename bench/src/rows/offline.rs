//! Measures the first screen of the offline-first client without a network, at two sizes of its database.

use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use chat_app::{Chat, ChatOptions, Status};
use chat_client::{Content, Target};
use chat_tests::port::own_port;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};

use crate::{
    node::{self, Node},
    report::{Threshold, at_most, median, print_median},
};

/// The command line of `bench offline`.
#[derive(clap::Args)]
pub(crate) struct Plan {
    /// The conversations of the large account, with 50 messages each. The small account has a tenth.
    #[arg(long, default_value_t = 2_000, value_parser = clap::value_parser!(u32).range(500..))]
    conversations: u32,
    /// How often each account is opened, in turns.
    #[arg(long, default_value_t = 21, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
}

/// The rows of a list's first screen, and the entries of a timeline's.
const SCREEN: u32 = 50;

async fn open(node: &Node, user: &str, address: String) -> Result<Chat> {
    let options = ChatOptions::new(address, format!("dev:{user}"));
    Ok(Chat::open(&node.folder().join(user).to_string_lossy(), user, options).await?)
}

/// Lets a device receive all messages of an account.
async fn fill(node: &Node, user: &str, conversations: u32) -> Result<()> {
    let (chat, (friend, _)) = (
        open(node, user, node.websocket()).await?,
        node.connect(&format!("{user}-friend")).await?,
    );
    let status = chat.status_updates();
    while status.next().await? != Some(Status::Online) {}
    let created = stream::iter(0..conversations)
        .map(|it| friend.group_create(it.to_string(), vec![user.to_owned()]));
    let groups: Vec<_> = created.buffered(64).try_collect().await?;
    let sends = stream::iter((0..SCREEN).flat_map(|_| &groups)).map(async |it| {
        let to = Target::Group(chat_wire::ids::GroupId(it.group));
        friend.send(to, Content::text("x".repeat(100))).await?.await
    });
    sends.buffered(128).try_collect::<Vec<_>>().await?;
    let (list, mut rows) = (chat.conversations(), Vec::new());
    (0..conversations / SCREEN).for_each(|_| list.load_more());
    // The server's list is ahead of the events, so the last event tells when all are stored.
    let end = friend
        .send(Target::name(user), Content::text("end"))
        .await?
        .await?
        .msg_id;
    while friend
        .conversations(Default::default(), 1)
        .await?
        .conversations[0]
        .peer_delivered_up_to
        < end
    {
        tokio::time::sleep(std::time::Duration::from_millis(200)).await;
    }
    list.updates()
        .next()
        .await?
        .context("closed")?
        .changes
        .into_iter()
        .for_each(|it| it.apply(&mut rows));
    ensure!(
        rows.iter()
            .filter(|it| it.unread == u64::from(SCREEN))
            .count()
            == groups.len(),
        "the list is incomplete"
    );
    Ok(chat.suspend(0).await.map(drop)?)
}

/// The ms to open the directory, and to show the list and one timeline.
async fn first_screen(node: &Node, user: &str, nowhere: &str) -> Result<f64> {
    let (began, mut rows, mut entries) = (Instant::now(), Vec::new(), Vec::new());
    let chat = open(node, user, nowhere.to_owned()).await?;
    chat.conversations()
        .updates()
        .next()
        .await?
        .context("closed")?
        .changes
        .into_iter()
        .for_each(|it| it.apply(&mut rows));
    chat.timeline(rows[1].id)
        .updates()
        .next()
        .await?
        .context("closed")?
        .changes
        .into_iter()
        .for_each(|it| it.apply(&mut entries));
    let ms = began.elapsed().as_secs_f64() * 1e3;
    ensure!(
        [rows.len(), entries.len()] == [SCREEN as usize; 2],
        "the screen is not full"
    );
    chat.suspend(0).await?;
    Ok(ms)
}

pub(crate) async fn run(plan: &Plan) -> Result<()> {
    let mut node = node::start(None, &[]).await?;
    fill(&node, "small", plan.conversations / 10).await?;
    fill(&node, "large", plan.conversations).await?;
    node.kill();
    let (nowhere, mut small, mut large) = (
        format!("ws://127.0.0.1:{}", own_port()?),
        Vec::new(),
        Vec::new(),
    );
    for _ in 0..plan.rounds {
        small.push(first_screen(&node, "small", &nowhere).await?);
        large.push(first_screen(&node, "large", &nowhere).await?);
    }
    print_median("first screen with a tenth of the data", "ms", &small);
    Threshold::at_most("first screen", "ms", (50.0, 50.0)).print(&large);
    at_most(
        "first screen against a tenth of the data",
        "×",
        1.5,
        median(&large) / median(&small),
    );
    Ok(())
}
