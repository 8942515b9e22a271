//! The backend of the busy app, which creates its groups, posts batches and imports history.

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};
use tokio::{task::JoinSet, time::sleep};

use super::crowd::{Counts, MEMBERS, member};
use crate::backend::call;

/// The requests that each load has in flight.
const REQUESTS: usize = 8;
/// The time of the first imported message, in 2020.
const PAST_MS: u64 = 1_600_000_000_000;
const PAUSE: Duration = Duration::from_secs(1);

fn group_body(name: &str) -> Value {
    json!({"name": name, "owner": member(0), "members": Vec::from_iter((1..MEMBERS).map(member))})
}

pub(super) fn id_of(group: &Value) -> Result<u64> {
    Ok(group["id"].as_str().context("a group has no id")?.parse()?)
}

pub(super) async fn create_groups(api: &str, count: usize, is_channel: bool) -> Result<Vec<u64>> {
    let (mut body, mut groups) = (group_body("all"), Vec::new());
    body["channel"] = is_channel.into();
    for _ in 0..count {
        groups.push(id_of(&call(api, "POST", "busy/groups", &body).await?)?);
    }
    Ok(groups)
}

/// Half of the requests post to all groups, and the others to 1,000 users. A refused one waits for a second.
pub(super) fn post_batches(
    tasks: &mut JoinSet<Result<()>>,
    apis: &[String],
    groups: &[u64],
    counts: &Arc<Counts>,
) {
    let message = |to| json!({"from": member(0), "to": to, "content": {"text": "sale"}});
    for at in 0..REQUESTS {
        let is_to_groups = at < REQUESTS / 2;
        let messages: Vec<_> = if is_to_groups {
            groups
                .repeat(4)
                .iter()
                .map(|it| message(json!({"group": it.to_string()})))
                .collect()
        } else {
            (0..1_000)
                .map(|it| message(json!({"user": format!("buyer-{it}")})))
                .collect()
        };
        let (api, body, counts) = (
            apis[at % apis.len()].clone(),
            json!({"messages": messages}),
            Arc::clone(counts),
        );
        tasks.spawn(async move {
            loop {
                let answer = call(&api, "POST", "busy/messages/batch", &body)
                    .await
                    .unwrap_or_default();
                let results = answer["results"].as_array().map_or(&[][..], Vec::as_slice);
                let sent = results.iter().filter(|it| it["result"].is_object()).count();
                counts
                    .accepted
                    .fetch_add(if is_to_groups { sent as u64 } else { 0 }, Relaxed);
                if sent == 0 {
                    sleep(PAUSE).await;
                }
            }
        });
    }
}

/// Each request imports the history of a group of the crowd, and repeats what may be repeated. Any other error ends it.
pub(super) fn import(tasks: &mut JoinSet<Result<()>>, apis: &[String]) {
    for at in 0..REQUESTS {
        let (api, id) = (apis[at % apis.len()].clone(), format!("old-{at}"));
        tasks.spawn(async move {
            let mut group = group_body(&id);
            (group["external_id"], group["created_ms"]) = (id.clone().into(), (PAST_MS - 1_000).into());
            while call(&api, "POST", "busy/import/groups", &group).await.is_err() {
                sleep(PAUSE).await;
            }
            let mut next_ms = PAST_MS;
            loop {
                let message = |ts_ms| json!({"from": member(0), "to": {"external_id": id}, "ts_ms": ts_ms, "content": {"text": "old"}});
                let body = json!({"messages": Vec::from_iter((next_ms..next_ms + 1_000).map(message))});
                let answer = match call(&api, "POST", "busy/import/messages", &body).await {
                    Err(error) if error.to_string().contains(r#""retryable":true"#) => {
                        sleep(PAUSE).await;
                        continue;
                    }
                    answer => answer?,
                };
                let results = answer["results"].as_array().context("an import has no results")?;
                ensure!(results.iter().all(|it| it["error"]["retryable"] != false), "an import has failed: {answer:.300}");
                next_ms += results.iter().take_while(|it| it["result"].is_object()).count() as u64;
            }
        });
    }
}
