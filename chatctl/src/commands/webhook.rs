//! `chatctl webhook`: manages an app's webhook endpoints and dead letters through the server API.

use clap::Subcommand;
use serde_json::{Value, json};

use crate::{
    failure::Failure,
    options::{Format, Global, seconds},
    output,
    server_api::{self, Api, encode, items, list, text},
};

pub(crate) type Options = server_api::WithAction<Action>;

#[derive(Debug, Subcommand)]
pub(crate) enum Action {
    /// Create or replace an endpoint, and print its signing secret.
    Set {
        /// The endpoint's name.
        name: String,
        /// Where events are posted.
        url: String,
        /// The event types, separated by commas.
        #[arg(long, value_delimiter = ',', default_value = "message.created")]
        events: Vec<String>,
        /// For how long an event is retried before it becomes a dead letter.
        #[arg(long, value_name = "DURATION", default_value = "24h", value_parser = |text: &str| seconds(text, 0..=604_800))]
        retry: u64,
        /// How long a message waits for the answer to `message.before_send` [default: 1000].
        #[arg(long, value_name = "MS")]
        timeout_ms: Option<u32>,
        /// Hold a message back if `message.before_send` gets no valid answer, instead of sending it. A new hook does so unless this is `false`.
        #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
        fail_closed: Option<bool>,
    },
    /// List the endpoints with the sizes of their queues.
    List,
    /// Delete an endpoint with its pending events and dead letters.
    Delete {
        /// The endpoint's name.
        name: String,
    },
    /// List the events whose retries have ended.
    DeadLetters {
        /// The endpoint's name.
        name: String,
    },
    /// Queue dead letters again.
    Replay {
        /// The endpoint's name.
        name: String,
        /// The ids of the dead letters [default: all].
        ids: Vec<String>,
    },
}

pub(crate) async fn run(global: &Global, options: Options) -> Result<(), Failure> {
    let api = Api::new(global, options.api, "/webhooks");
    let show = |answer: &Value, line: String| match global.output {
        Format::Json => output::json(answer),
        Format::Table => output::say(&line),
    };
    match options.action {
        Action::Set {
            name,
            url,
            events,
            retry,
            timeout_ms,
            fail_closed,
        } => {
            let mut body = json!({"url": url, "events": events, "retry_seconds": retry});
            body["timeout_ms"] = json!(timeout_ms);
            if let Some(fail_closed) = fail_closed {
                body["fail_closed"] = json!(fail_closed);
            }
            let answer = api.call("PUT", &path(&name, ""), Some(body)).await?;
            show(&answer, text(&answer["secret"]));
        }
        Action::List => {
            let mut endpoints = Vec::new();
            for item in items(api.call("GET", "", None).await?) {
                endpoints.push(
                    api.call("GET", &path(&text(&item["name"]), ""), None)
                        .await?,
                );
            }
            let columns = [
                "/name",
                "/url",
                "/events",
                "/queue/pending",
                "/queue/dead_letters",
                "/queue/dropped",
            ];
            list(global, &endpoints, &columns);
        }
        Action::Delete { name } => {
            api.call("DELETE", &path(&name, ""), None).await?;
            show(&json!({"deleted": name}), "deleted".into());
        }
        Action::DeadLetters { name } => {
            let letters = api.all(&path(&name, "/dead-letters")).await?;
            list(
                global,
                &letters,
                &[
                    "/id",
                    "/payload/type",
                    "/payload/timestamp",
                    "/attempts",
                    "/error",
                ],
            );
        }
        Action::Replay { name, ids } => {
            let body = json!({"ids": Some(ids).filter(|ids| !ids.is_empty())});
            let answer = api
                .call("POST", &path(&name, "/dead-letters/replay"), Some(body))
                .await?;
            show(
                &answer,
                format!("dead letters queued again: {}", answer["count"]),
            );
        }
    }
    Ok(())
}

fn path(name: &str, rest: &str) -> String {
    format!("/{}{rest}", encode(name))
}
