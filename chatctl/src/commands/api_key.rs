//! `chatctl api-key`: creates, lists and revokes the keys of the server API.

use chat_admin::{API_SCOPES, ApiKey, ApiKeyRequest};
use clap::{Subcommand, builder::PossibleValuesParser};

use super::status::admin;
use crate::{
    failure::Failure,
    options::{Format, Global},
    output,
};

#[derive(Debug, Subcommand)]
pub(crate) enum Options {
    /// Create a key and print it. It cannot be shown again.
    Create {
        /// The only app in which the key is valid.
        #[arg(long, default_value = "default")]
        app: String,
        /// A label for people.
        #[arg(long)]
        name: String,
        /// What the key may do. Repeat the flag, or separate scopes with commas.
        #[arg(
            long = "scope",
            required = true,
            value_delimiter = ',',
            value_parser = PossibleValuesParser::new(API_SCOPES.into_iter().chain(chat_admin::MOVE_SCOPES).chain([chat_admin::MODERATION_SCOPE, "all"]))
        )]
        scopes: Vec<String>,
    },
    /// List the keys, without their secrets.
    List,
    /// Revoke a key. Every node that reaches shard 0 refuses it within a second.
    Revoke {
        /// The key's ID, as `list` shows it.
        #[arg(value_parser = |text: &str| u64::from_str_radix(text, 16).map_err(|_| "write 16 hexadecimal digits"))]
        id: u64,
    },
}

pub(crate) async fn run(global: &Global, options: Options) -> Result<(), Failure> {
    let admin = admin(global).await?;
    match (options, global.output) {
        (Options::Create { app, name, scopes }, format) => {
            let key = admin
                .create_api_key(&ApiKeyRequest { app, name, scopes })
                .await?;
            match format {
                Format::Json => output::json(&output::value(&key)?),
                Format::Table => output::say(key.key.as_deref().unwrap_or_default()),
            }
        }
        (Options::List, Format::Json) => {
            for key in admin.api_keys().await?.keys {
                output::json(&output::value(&key)?);
            }
        }
        (Options::List, Format::Table) => {
            let row = |key: ApiKey| {
                vec![
                    key.id,
                    key.app,
                    key.name,
                    key.scopes.join(","),
                    output::time(key.created_ms),
                ]
            };
            let rows = admin.api_keys().await?.keys.into_iter().map(row);
            output::table(&["id", "app", "name", "scopes", "created"], rows.collect());
        }
        (Options::Revoke { id }, format) => {
            let key = admin.revoke_api_key(id).await?;
            match format {
                Format::Json => output::json(&output::value(&key)?),
                Format::Table => output::say(&format!("revoked key {id:016x}")),
            }
        }
    }
    Ok(())
}
