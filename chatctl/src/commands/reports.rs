//! `chatctl reports`: lists and resolves the reports of an app's users, through the server API.

use clap::Subcommand;
use serde_json::json;

use crate::{
    failure::Failure,
    options::{Format, Global},
    output,
    server_api::{self, Api, encode, list},
};

pub(crate) type Options = server_api::WithAction<Action>;

#[derive(Debug, Subcommand)]
pub(crate) enum Action {
    /// List the unresolved reports, those about the oldest message first.
    List,
    /// Resolve a report, which deletes it with its copy of the message.
    Resolve {
        /// The report's id.
        id: String,
    },
}

pub(crate) async fn run(global: &Global, options: Options) -> Result<(), Failure> {
    let api = Api::new(global, options.api, "/reports");
    match options.action {
        Action::List => {
            let mut reports = api.all("").await?;
            if global.output == Format::Table {
                for report in &mut reports {
                    // `chatctl message delete` takes the conversation as the author sees it.
                    if report["in_group"] == false {
                        let reporter = server_api::text(&report["reporter"]["id"]);
                        report["conversation"] = format!("user:{reporter}").into();
                    }
                    for user in ["reporter", "author"] {
                        report[user] = report[user]["name"].as_str().unwrap_or("(erased)").into();
                    }
                    let later = report["later_contents"].as_array().into_iter().flatten();
                    let versions = report
                        .get("content")
                        .into_iter()
                        .chain(later)
                        .chain(report.get("current_content"));
                    let mut texts: Vec<_> = versions
                        .map(|it| {
                            it["text"]
                                .as_str()
                                .map_or_else(|| it.to_string(), str::to_owned)
                        })
                        .collect();
                    texts.dedup();
                    report["content"] = texts.join(" [edited to] ").into();
                }
            }
            let columns = [
                "/id",
                "/reporter",
                "/author",
                "/conversation",
                "/message",
                "/verified",
                "/reason",
                "/content",
            ];
            list(global, &reports, &columns);
        }
        Action::Resolve { id } => {
            api.call("DELETE", &format!("/{}", encode(&id)), None)
                .await?;
            output::result(global.output, "resolved", &json!({"resolved": id}));
        }
    }
    Ok(())
}

/// Confirms a user's report.
pub(super) fn reported(global: &Global, msg_id: i64) {
    let value = json!({"reported": msg_id.to_string()});
    output::result(
        global.output,
        &format!("message {msg_id}: reported"),
        &value,
    );
}
