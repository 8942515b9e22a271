//! `chatctl user`: lists, bans, mutes, exports and erases users through the server API, and shows the receipts.

use std::time::Duration;

use chat_client::SanctionKind::{Ban, Mute};
use clap::Subcommand;
use serde_json::{Value, json};

use super::{
    directory,
    sanctions::{Terms, in_app},
};
use crate::{
    failure::{FAILED, Failure},
    options::{Format, Global},
    output,
    server_api::{self, Api, encode, list, text},
};

/// How often `--wait` reads the receipt.
const POLL: Duration = Duration::from_millis(500);

pub(crate) type Options = server_api::WithAction<Action>;

#[derive(Debug, Subcommand)]
pub(crate) enum Action {
    /// List the app's users, newest first.
    List,
    /// Show the user who has an id.
    Lookup {
        /// The user's id, with or without `user:`.
        #[arg(value_parser = |text: &str| text.trim_prefix("user:").parse::<u64>())]
        id: u64,
    },
    /// List a user's conversations, newest first.
    Conversations {
        /// The user's name.
        name: String,
    },
    /// Count a user's unread messages.
    Unread {
        /// The user's name.
        name: String,
    },
    /// List the bans and mutes in the whole app.
    Bans,
    /// Ban a user from the app: close the connections, and refuse every token.
    Ban {
        /// The user's name.
        name: String,
        #[command(flatten)]
        terms: Terms,
    },
    /// Mute a user in the whole app: refuse messages, edits, reactions and speech.
    Mute {
        /// The user's name.
        name: String,
        #[command(flatten)]
        terms: Terms,
    },
    /// Lift a user's ban from the app.
    Unban {
        /// The user's name.
        name: String,
    },
    /// Lift a user's mute in the app.
    Unmute {
        /// The user's name.
        name: String,
    },
    /// Print all data of a user as JSON lines. The last line of a whole export has the type `end`.
    Export {
        /// The user's name.
        name: String,
    },
    /// Erase a user's inbox, account and media, and print the receipt. This cannot be undone.
    Erase {
        /// The user's name.
        name: String,
        /// Also remove the user's messages and name from the conversations of others.
        #[arg(long)]
        messages: bool,
        /// Confirm that the data is to be destroyed.
        #[arg(long)]
        yes: bool,
        /// Wait until the data has left the disks of all nodes.
        #[arg(long)]
        wait: bool,
    },
    /// Show the receipt of an erasure.
    Receipt {
        /// The erasure's id.
        id: u64,
        /// Wait until the data has left the disks of all nodes.
        #[arg(long)]
        wait: bool,
    },
    /// List the app's erasures, oldest first.
    Erasures,
}

pub(crate) async fn run(global: &Global, options: Options) -> Result<(), Failure> {
    let api = Api::new(global, options.api, "");
    match options.action {
        Action::List => directory::users(global, &api).await,
        Action::Lookup { id } => directory::user(global, &api, id).await,
        Action::Conversations { name } => directory::conversations(global, &api, &name).await,
        Action::Unread { name } => directory::unread(global, &api, &name).await,
        Action::Bans => directory::sanctions(global, &api).await,
        Action::Ban { name, terms } => in_app(global, &api, &name, Ban, Some(terms)).await,
        Action::Mute { name, terms } => in_app(global, &api, &name, Mute, Some(terms)).await,
        Action::Unban { name } => in_app(global, &api, &name, Ban, None).await,
        Action::Unmute { name } => in_app(global, &api, &name, Mute, None).await,
        Action::Export { name } => export(&api, &name).await,
        Action::Erase { yes: false, .. } => {
            Err(Failure::usage("erasing a user cannot be undone").hint("add --yes to confirm it"))
        }
        Action::Erase {
            name,
            messages,
            wait,
            ..
        } => {
            let path = format!("/users/{}/erasures", encode(&name));
            let body = json!({"messages": messages});
            let receipt = api.call("POST", &path, Some(body)).await?;
            let is_unknown = receipt["no_account_found"] == true;
            follow(global, &api, receipt, wait).await?;
            if is_unknown {
                let text = format!(
                    "no account has the name {name:?}, so only imported messages are erased"
                );
                return Err(Failure::new(FAILED, text).hint("check its spelling"));
            }
            Ok(())
        }
        Action::Receipt { id, wait } => {
            let receipt = api.call("GET", &format!("/erasures/{id}"), None).await?;
            follow(global, &api, receipt, wait).await
        }
        Action::Erasures => {
            let receipts = api.all("/erasures").await?;
            let columns = ["/id", "/user", "/messages", "/stage", "/overdue"];
            list(global, &receipts, &columns);
            Ok(())
        }
    }
}

async fn export(api: &Api, name: &str) -> Result<(), Failure> {
    let mut cursor = String::new();
    loop {
        let path = format!("/users/{}/export?cursor={}", encode(name), encode(&cursor));
        let page = api.call_for_text("GET", &path, None).await?;
        let lines: Result<Vec<Value>, _> = page.lines().map(serde_json::from_str).collect();
        let mut lines = lines.unwrap_or_default();
        let last = lines.pop().unwrap_or_default();
        lines.iter().for_each(output::json);
        match (last["type"].as_str(), last["cursor"].as_str()) {
            (Some("next"), Some(next)) => next.clone_into(&mut cursor),
            (Some("end"), _) => break output::json(&last),
            _ => return Err(Failure::new(FAILED, "the export is truncated").hint("repeat it")),
        }
    }
    Ok(())
}

/// Prints a receipt, if `wait` is set only once the disks are purged.
async fn follow(global: &Global, api: &Api, mut receipt: Value, wait: bool) -> Result<(), Failure> {
    let path = format!("/erasures/{}", encode(&text(&receipt["id"])));
    while wait && receipt["purged_ms"].is_null() {
        tokio::time::sleep(POLL).await;
        receipt = api.call("GET", &path, None).await?;
    }
    if global.output == Format::Json {
        output::json(&receipt);
        return Ok(());
    }
    let fields = ["id", "user", "messages", "stage", "overdue"].into_iter();
    let mut rows: Vec<_> = fields
        .map(|field| vec![field.to_owned(), text(&receipt[field])])
        .collect();
    for stage in ["requested", "hidden", "removed", "purged", "deadline"] {
        let time = receipt[format!("{stage}_ms")].as_u64().map(output::time);
        rows.push(vec![stage.into(), time.unwrap_or_else(|| "not yet".into())]);
    }
    for cause in receipt["waiting_for"].as_array().into_iter().flatten() {
        rows.push(vec!["waiting for".into(), text(cause)]);
    }
    output::table(&["field", "value"], rows);
    Ok(())
}
