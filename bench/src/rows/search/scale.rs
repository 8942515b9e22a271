//! Measures how the work of a search grows with a user's groups, and with the inbox around one conversation.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use chat_client::{Client, SearchQuery, ids::UserId};
use chat_proto::frame::target::To;
use chat_tests::node::Node;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use serde_json::json;

use super::RESULTS;
use crate::{
    backend::call,
    node,
    report::{at_most, median, print_median},
    rows::corpus,
    service::Chat,
    stored, turns,
    usage::ThreadTimes,
};

const ROUNDS: usize = 5;
const SEARCHES: u32 = 20;

/// The command line of `bench search-scale`.
#[derive(clap::Args)]
pub(crate) struct Plan {
    /// The groups of one user, and the channels of another.
    #[arg(long, default_value_t = 1_000)]
    groups: usize,
    /// Messages in the smaller inbox. The larger one has ten times as many.
    #[arg(long, default_value_t = 10_000)]
    inbox: usize,
    /// Another build of chatd, which is measured too.
    #[arg(long, value_name = "CHATD")]
    against: Option<PathBuf>,
}

/// Prints the figures.
///
/// # Errors
/// If a search fails, or lacks a result.
pub(crate) async fn run(plan: &Plan) -> Result<()> {
    let other = plan.against.as_deref().map(|it| ("other build", Some(it)));
    for (side, chatd) in other.into_iter().chain([("this build", None)]) {
        many_groups(plan.groups, side, chatd).await?;
        one_conversation(plan.inbox, side, chatd).await?;
    }
    Ok(())
}

async fn many_groups(groups: usize, side: &str, chatd: Option<&Path>) -> Result<()> {
    let api = &node::at(chat_tests::port::own_port()?).to_string();
    let settings = [
        &format!("api.listen={api}"),
        "api.requests_per_second=1000000",
    ];
    let node = node::start(chatd, &settings).await?;
    for (user, channel) in [("groups", false), ("channels", true)] {
        let share = async |_| {
            let group = json!({"name": "ticket", "owner": "customer", "channel": channel, "permissions": {"earlier_history": true}});
            let group = call(api, "POST", "default/groups", &group).await?;
            let id = group["id"].as_str().context("a group has an id")?;
            let message = json!({"from": "customer", "to": {"group": id}, "content": {"text": "my invoice is wrong"}});
            call(api, "POST", "default/messages", &message).await?;
            let members = format!("default/groups/{id}/members");
            call(api, "POST", &members, &json!({"members": [user]}))
                .await
                .map(drop)
        };
        stream::iter(0..groups)
            .map(share)
            .buffer_unordered(32)
            .try_collect::<()>()
            .await?;
        crate::loads::channel::logged_at_rest(&node).await?;
        let (client, _events) = node.connect(user).await?;
        let (requests, cpu_ms) = measure(
            &node,
            &client,
            &SearchQuery::new("invoice"),
            RESULTS.min(groups),
            1,
        )
        .await?;
        let name = format!("{side}: {RESULTS} results in {groups} {user}");
        at_most(&name, "requests", 20.0, requests);
        print_median(&name, "ms of CPU", &[cpu_ms]);
    }
    Ok(())
}

async fn one_conversation(inbox: usize, side: &str, chatd: Option<&Path>) -> Result<()> {
    let mut nodes = [node::start(chatd, &[]).await?];
    let (readers, writers) = (
        [("small", inbox), ("large", 10 * inbox)],
        ["quiet", "busy"].map(String::from),
    );
    let messages = readers.into_iter().flat_map(|(name, size)| {
        (0..size).map(move |at| {
            (
                at.min(1),
                To::Name(name.into()),
                format!("invoice {at} is wrong"),
            )
        })
    });
    corpus::send_all(&Chat::at(&nodes)?, &writers, messages).await?;
    stored::flushed_bytes(&mut nodes).await?;
    let (mut query, mut cpu_ms) = (SearchQuery::new("invoice"), [Vec::new(), Vec::new()]);
    query.conversation = Some(UserId::of("default", &writers[0]).into());
    for at in turns::order(2, ROUNDS) {
        let (client, _events) = nodes[0].connect(readers[at].0).await?;
        cpu_ms[at].push(measure(&nodes[0], &client, &query, 1, SEARCHES).await?.1);
    }
    for ((_, size), cpu_ms) in readers.iter().zip(&cpu_ms) {
        print_median(
            &format!("{side}: a chat of 1 message among {size}"),
            "ms of CPU",
            cpu_ms,
        );
    }
    at_most(
        &format!("{side}: the second against the first"),
        "×",
        2.0,
        median(&cpu_ms[1]) / median(&cpu_ms[0]),
    );
    Ok(())
}

/// The mean requests and milliseconds of the node's CPU that the first results take.
async fn measure(
    node: &Node,
    client: &Client,
    query: &SearchQuery,
    expected: usize,
    searches: u32,
) -> Result<(f64, f64)> {
    let (before, mut requests) = (ThreadTimes::of(&[node::process(node)?]), 0.0);
    for _ in 0..searches {
        let (mut search, mut found) = (client.search(query.clone()), 0);
        while found < RESULTS
            && let Some(results) = search.next_results().await?
        {
            (found, requests) = (found + results.len(), requests + 1.0);
        }
        ensure!(found.min(RESULTS) == expected, "{found} results");
    }
    let cpu_ms = ThreadTimes::of(&[node::process(node)?]).seconds_since(&before)? * 1e3;
    Ok((requests / f64::from(searches), cpu_ms / f64::from(searches)))
}
