//! Tests the ranking of conversations on a cluster, with the commands of `docs/apps/ranking.md`.

mod corpus;

use anyhow::{Context as _, Result, ensure};
use chat_admin::{AppRanking, RankingMode, RankingRequest};
use chat_client::{
    Client, Content, Start, Target,
    frame::ConversationsPage,
    ids::{GroupId, UserId},
};
use chat_tests::{
    members::{admin, eventually},
    node::{Node, Options, all_ready},
    programs::{blocks, stdout},
};
use futures_util::future::try_join_all;

use crate::apps::signed_in::Cluster;

const USERS: usize = 30;

/// Runs a script in which `chatctl` addresses this node, and returns what it printed.
fn shell(node: &Node, script: &str) -> Result<String> {
    stdout(&mut node.shell("", script)?)
}

/// Runs the shell block below a heading of the page.
fn follow(node: &Node, heading: &str) -> Result<String> {
    let blocks = blocks("apps/ranking.md", Some(heading), "sh")?;
    shell(node, blocks.first().context("no such block")?)
}

async fn send_text(from: &Client, to: Target) -> Result<()> {
    from.send(to, Content::text("hello")).await?.await?;
    Ok(())
}

fn ids(page: &ConversationsPage) -> Vec<u64> {
    let entries = page.conversations.iter();
    entries.map(|entry| entry.conversation).collect()
}

/// The ids of a first page and of all that follow it.
async fn paged(user: &Client, mut page: ConversationsPage) -> Result<Vec<u64>> {
    let mut all = ids(&page);
    while page.more {
        page = user.conversations(page.next, 2).await?;
        all.extend(ids(&page));
    }
    Ok(all)
}

/// Waits until the user's first page is ranked, or is not.
async fn page_when(node: &Node, user: &Client, ranked: bool) -> Result<ConversationsPage> {
    eventually(node, "the mode to reach a page", async |_| {
        let page = user.ranked_conversations(0).await?;
        Ok(Some(page).filter(|page| page.ranked == ranked))
    })
    .await
}

/// The value of one of the default app's gauges.
async fn gauge(node: &Node, name: &str) -> Result<Option<f64>> {
    let text = admin(node).request("GET", "/metrics", "").await?.text;
    let series = format!("chatd_ranking_{name}{{app=\"default\"}} ");
    let value = text.lines().find_map(|line| line.strip_prefix(&series));
    Ok(value.map(str::parse).transpose()?)
}

async fn model(node: &Node) -> Result<AppRanking> {
    let mut apps = admin(node).ranking().await?.apps;
    apps.pop().context("no app has a model")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_learns_a_planted_preference_and_keeps_it_across_a_restart() -> Result<()> {
    let mut cluster =
        Cluster::start_with(&Options::default().with_admin_token().with_fixed_leaders())?;
    let mut names: Vec<_> = (1..USERS).map(|number| format!("user-{number}")).collect();
    names.insert(0, "alice".into());
    let connect = |(at, name)| cluster.connect(at, name, Start::Fresh);
    let users = try_join_all(names.iter().map(String::as_str).enumerate().map(connect)).await?;
    let mut bots = Vec::new();
    for name in ["news", "sport", "weather"] {
        let (bot, _) = cluster.connect(0, name, Start::Fresh).await?;
        let group = GroupId(bot.group_create(name, names.clone()).await?.group);
        bots.push((bot, group));
    }
    let (alice, friend) = (&users[0].0, UserId::of("default", "friend-of-alice").0);
    let noise = async || {
        try_join_all(
            bots.iter()
                .map(|(bot, group)| send_text(bot, (*group).into())),
        )
        .await
    };
    let node = &cluster.nodes[1];
    ensure!(!alice.ranked_conversations(0).await?.ranked);
    ensure!(follow(node, "Measure")?.contains("too little data"));

    // Every user writes only to one friend, while three groups are always more recent.
    shell(node, "chatctl ranking set shadow --pause 1ms")?;
    let learned = eventually(node, "a significant gain", async |_| {
        let sends = users.iter().zip(&names);
        let sends = sends
            .map(|((user, _), name)| send_text(user, Target::Name(format!("friend-of-{name}"))));
        try_join_all(sends).await?;
        noise().await?;
        let model = model(node).await?;
        Ok(Some(model).filter(|it| it.gain_low.is_some_and(|low| low > 0.3)))
    })
    .await?;
    println!("{learned:?}");
    ensure!(learned.weights["group"] < 0.0 && learned.recency_mrr < Some(0.5));
    ensure!(follow(node, "Measure")?.contains("better than recency"));
    for node in &cluster.nodes {
        eventually(node, "the metrics", async |_| {
            let is_better = gauge(node, "model_mrr").await? > gauge(node, "recency_mrr").await?;
            let gain = gauge(node, "gain_low").await?;
            Ok(gain.filter(|gain| *gain > 0.3 && is_better).map(drop))
        })
        .await?;
    }
    let by_recency = eventually(node, "the groups' messages", async |_| {
        let page = alice.ranked_conversations(0).await?;
        Ok(Some(page).filter(|page| ids(page).last() == Some(&friend)))
    })
    .await?;
    ensure!(!by_recency.ranked, "shadow mode has ranked a page");

    follow(node, "Turn ranking on")?;
    ensure!(ids(&page_when(node, alice, true).await?)[0] == friend);
    let listed = shell(node, "chatctl --as alice conversations --ranked -n 1")?;
    ensure_contains!(listed, "friend-of-alice");
    ensure!(ids(&alice.conversations(Default::default(), 0).await?) == ids(&by_recency));
    let (stranger, _) = cluster.connect(0, "alice@other", Start::Fresh).await?;
    ensure!(!stranger.ranked_conversations(0).await?.ranked);
    pages_are_complete(&cluster, alice, friend).await?;
    bad_requests_are_refused(node).await?;

    let before = model(node).await?;
    // This device connects anew below, and its old client would take the session back.
    users[1].0.close().await;
    cluster.nodes.iter_mut().for_each(Node::kill);
    cluster.nodes.iter_mut().try_for_each(Node::launch)?;
    all_ready(&mut cluster.nodes)?;
    let node = &cluster.nodes[2];
    let (again, _) = cluster.connect(2, "user-1", Start::Fresh).await?;
    let first = ids(&page_when(node, &again, true).await?)[0];
    ensure!(first == UserId::of("default", "friend-of-user-1").0);
    ensure!(model(node).await?.sends >= before.sends);

    ensure!(follow(node, "Turn ranking off")?.contains("deleted the model of default"));
    page_when(node, &again, false).await?;
    eventually(node, "the metrics to go", async |_| {
        Ok(gauge(node, "trained_sends").await?.is_none().then_some(()))
    })
    .await
}

/// Checks every page size, first with the inbox alone and then with a channel from another shard.
async fn pages_are_complete(cluster: &Cluster, alice: &Client, friend: u64) -> Result<()> {
    let (bob, _) = cluster.connect(0, "bob", Start::Fresh).await?;
    for count in [4, 5] {
        let mut channel = None;
        if count == 5 {
            let created = bob.channel_create("radio", vec!["alice".into()]).await?;
            channel = Some(created.group);
        }
        let newest_first = eventually(&cluster.nodes[0], "the list", async |_| {
            let page = alice.conversations(Default::default(), 0).await?;
            Ok(Some(ids(&page)).filter(|ids| ids.len() == count))
        })
        .await?;
        for limit in 1..=count {
            let page = alice.ranked_conversations(u32::try_from(limit)?).await?;
            ensure!(page.ranked && page.conversations.len() == limit);
            let mut all = paged(alice, page).await?;
            ensure!(all[limit..] == newest_first[limit..], "{limit}: {all:?}");
            if limit == count {
                let expected: Vec<_> = channel.into_iter().chain([friend]).collect();
                ensure!(all.starts_with(&expected), "{all:?}");
            }
            all.sort_by_key(|id| newest_first.iter().position(|it| it == id));
            ensure!(all == newest_first, "{limit}: {all:?}");
        }
    }
    Ok(())
}

async fn bad_requests_are_refused(node: &Node) -> Result<()> {
    let admin = admin(node);
    for (method, body, status, cause) in [
        (
            "PUT",
            r#"{"app": "a", "mode": "of"}"#,
            400,
            "off, shadow or on",
        ),
        ("PUT", r#"{"app": "", "mode": "on"}"#, 400, "app"),
        (
            "PUT",
            r#"{"app": "a", "mode": "on", "pause_ms": 0}"#,
            400,
            "7 days",
        ),
        ("DELETE", r#"{"app": "a"}"#, 404, "no ranking model"),
    ] {
        let answer = admin.request(method, "/v1/ranking", body).await?;
        ensure!(
            answer.status == status && answer.text.contains(cause),
            "{answer:?}"
        );
    }
    ensure!(admin.ranking().await?.apps.len() == 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_number_of_models_is_limited() -> Result<()> {
    let node = Node::start_with(Options::default().with_admin_token().with_fixed_leaders())?;
    let admin = admin(&node);
    let set = async |number: usize| {
        let request = RankingRequest {
            app: format!("app \"{number}\""),
            mode: RankingMode::Shadow,
            pause_ms: None,
        };
        admin.set_ranking(&request).await
    };
    for number in 0..100 {
        set(number).await?;
    }
    let refused = set(100).await.unwrap_err().to_string();
    ensure_contains!(refused, "at most 100 apps");
    set(0).await?;
    admin.delete_ranking("app \"0\"").await?;
    set(100).await?;
    Ok(())
}
