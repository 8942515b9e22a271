//! Measures a page of the server API's lists of users and groups on three nodes.

use std::{collections::BTreeSet, time::Instant};

use anyhow::{Context as _, Result, ensure};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use hdrhistogram::Histogram;
use serde_json::{Value, json};

use crate::{
    backend::call,
    node::{self, api_of},
    report::{at_most, print_latency},
};

const USERS_PER_REQUEST: usize = 1_000;
const PAGE: usize = 100;

/// The command line of `bench directory`.
#[derive(clap::Args)]
pub(crate) struct Plan {
    /// Users of the app.
    #[arg(long, default_value_t = 300_000)]
    users: usize,
    /// Groups of the app.
    #[arg(long, default_value_t = 10_000)]
    groups: usize,
}

/// Creates the users and groups, and prints the times of all pages of both lists.
///
/// # Errors
/// If a list does not have each item once.
pub(crate) async fn run(plan: &Plan) -> Result<()> {
    let nodes = node::prepare_three(None, &["api.requests_per_second=1000000"], node::shards())?;
    let nodes = node::settled(nodes).await?;
    let api = &api_of(&nodes[0])?;
    let users: Vec<_> = (0..plan.users)
        .map(|it| json!({"name": format!("user-{it}"), "display_name": "Somebody"}))
        .collect();
    let batches = users
        .chunks(USERS_PER_REQUEST)
        .map(|users| ("default/users", json!({"users": users})));
    let groups = (0..plan.groups).map(|it| {
        (
            "default/groups",
            json!({"name": "order", "owner": "user-0", "external_id": format!("order-{it}")}),
        )
    });
    let post = async |(path, body)| call(api, "POST", path, &body).await.map(drop);
    stream::iter(batches)
        .map(post)
        .buffer_unordered(2)
        .try_collect::<()>()
        .await?;
    stream::iter(groups)
        .map(post)
        .buffer_unordered(32)
        .try_collect::<()>()
        .await?;
    for (list, count) in [("users", plan.users), ("groups", plan.groups)] {
        let (mut micros, mut ids) = (Histogram::<u64>::new(3)?, BTreeSet::new());
        let mut query = Some(String::new());
        while let Some(cursor) = query {
            let started = Instant::now();
            let page = call(
                api,
                "GET",
                &format!("default/{list}?limit={PAGE}{cursor}"),
                &Value::Null,
            )
            .await?;
            micros.record(started.elapsed().as_micros().try_into()?)?;
            for item in page["items"].as_array().context("a page has items")? {
                ensure!(ids.insert(item["id"].to_string()), "{item} is listed twice");
            }
            query = page["next_cursor"]
                .as_str()
                .map(|it| format!("&cursor={it}"));
        }
        ensure!(
            ids.len() == count,
            "{} of {count} {list} are listed",
            ids.len()
        );
        let name = format!("page of {PAGE} among {count} {list}");
        print_latency(&name, &micros);
        at_most(
            &format!("{name}, p99"),
            "ms",
            50.0,
            micros.value_at_quantile(0.99) as f64 / 1e3,
        );
    }
    Ok(())
}
