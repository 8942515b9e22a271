//! `chatctl status`: a node and its shards, as its admin port tells.

use std::time::Duration;

use chat_client::{Endpoint, Trust, admin::Admin};
use clap::Args;
use serde_json::Value;

use crate::{
    failure::{FAILED, Failure},
    options::{Format, Global},
    output,
};

/// For an admin port to show that it is there, if there is another one to ask.
const PATIENCE: Duration = Duration::from_secs(2);

#[derive(Args, Debug)]
pub(crate) struct Options {
    /// A line for each shard.
    #[arg(long)]
    shards: bool,
}

/// The first admin port that answers, or else the last one. A node that waits to join knows of no cluster: it is
/// taken only if no other answers.
pub(crate) async fn admin(global: &Global) -> Result<Admin, Failure> {
    let credential = match &global.admin_token_file {
        None => None,
        Some(path) => Some(
            std::fs::read_to_string(path)
                .map_err(|error| Failure::usage(format!("{}: {error}", path.display())))?
                .trim()
                .to_owned(),
        ),
    };
    let authorities = global.admin_ca_file.as_ref().or(global.ca_file.as_ref());
    let trust = authorities.cloned().map_or(Trust::System, Trust::CaFile);
    let at = |address: &String| {
        // Who names an authority for this port expects TLS, with or without a token.
        let wants_tls =
            global.admin_ca_file.is_some() && !address.contains("://") && !is_local(address);
        let scheme = if wants_tls { "https://" } else { "" };
        Admin::new(&format!("{scheme}{address}"), credential.clone()).trusting(trust.clone())
    };
    let (last, others) = global.admin.split_last().expect("the option has a default");
    if others.is_empty() {
        return Ok(at(last));
    }
    let mut joining = None;
    for admin in global.admin.iter().map(at) {
        if let Ok(Ok(answer)) = tokio::time::timeout(PATIENCE, admin.ready()).await {
            if !answer.text.contains("waits to be named") {
                return Ok(admin);
            }
            joining.get_or_insert(admin);
        }
    }
    Ok(joining.unwrap_or_else(|| at(last)))
}

fn is_local(address: &str) -> bool {
    let endpoint = Admin::new(address, None).address().parse::<Endpoint>();
    endpoint.is_ok_and(|it| it.is_loopback())
}

pub(crate) async fn run(global: &Global, options: Options) -> Result<(), Failure> {
    let cluster = admin(global).await?.cluster().await?;
    match global.output {
        Format::Json => output::json(&cluster),
        Format::Table => print(&cluster, options.shards),
    }
    if cluster.get("ready").and_then(Value::as_bool) == Some(false) {
        return Err(
            Failure::new(FAILED, "the node is not ready").hint("`chatctl doctor` says what to do")
        );
    }
    Ok(())
}

/// A value as a person reads it.
pub(crate) fn plain(value: &Value) -> String {
    match value {
        Value::String(text) => output::clean(text),
        Value::Null => "-".to_owned(),
        other => other.to_string(),
    }
}

fn print(cluster: &Value, each_shard: bool) {
    let Some(fields) = cluster.as_object() else {
        return output::say(&plain(cluster));
    };
    // Whatever a newer node adds shows as well.
    for (name, value) in fields {
        if !value.is_array() && !value.is_object() {
            output::say(&format!("{:<16}{}", name.replace('_', " "), plain(value)));
        }
    }
    let list = |name: &str| fields.get(name).and_then(Value::as_array);
    if let Some(shards) = list("shards") {
        let count = |field: &str| {
            shards
                .iter()
                .filter_map(|shard| shard.get(field).and_then(Value::as_u64))
                .sum::<u64>()
        };
        let serving = shards
            .iter()
            .filter(|shard| shard.get("serves").and_then(Value::as_bool) == Some(true))
            .count();
        let is_alone = list("nodes").is_none_or(Vec::is_empty);
        let serve = if is_alone { "serve" } else { "are led here" };
        output::say(&format!(
            "{:<16}{serving} of {} {serve}",
            "shards",
            shards.len()
        ));
        output::say(&format!("{:<16}{}", "sessions", count("sessions")));
        output::say(&format!(
            "{:<16}{}",
            "outbox entries",
            count("outbox_entries")
        ));
        if each_shard {
            let titles = [
                "shard",
                "serves",
                "term",
                "last",
                "committed",
                "applied",
                "flushed",
                "sessions",
            ];
            let rows = shards
                .iter()
                .map(|shard| {
                    titles
                        .iter()
                        .map(|title| plain(shard.get(*title).unwrap_or(&Value::Null)))
                        .collect()
                })
                .collect();
            output::table(&titles, rows);
        }
    }
    for down in list("down").into_iter().flatten() {
        let field = |name: &str| plain(down.get(name).unwrap_or(&Value::Null));
        output::say(&format!(
            "shard {} is down: {}",
            field("shard"),
            field("reason")
        ));
    }
}
