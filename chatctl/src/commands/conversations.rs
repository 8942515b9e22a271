//! `chatctl conversations`: lists the user's conversations, newest first or ranked.

use bytes::Bytes;
use chat_client::{Client, Start, ids::MsgId};
use clap::Args;

use crate::{
    connect,
    failure::Failure,
    names,
    options::{Format, Global},
    output,
};

#[derive(Args, Debug)]
pub(crate) struct Options {
    /// The maximum number of conversations to list.
    #[arg(long, short = 'n', default_value_t = 50, value_parser = crate::options::count::<usize>)]
    limit: usize,
    /// Order the 20 newest by the app's ranking model, if `chatctl ranking set on` has enabled it.
    #[arg(long)]
    ranked: bool,
}

/// The conversations that the model orders. A smaller page would leave some of them out.
const RANKED: u32 = 20;

pub(crate) async fn run(global: &Global, options: Options) -> Result<(), Failure> {
    connect::one_shot(global, Start::Fresh, async |session| {
        list(global, options, &session.client).await
    })
    .await
}

async fn list(global: &Global, options: Options, client: &Client) -> Result<(), Failure> {
    let mut found = Vec::new();
    let mut cursor = Bytes::new();
    while found.len() < options.limit {
        let missing = u32::try_from(options.limit - found.len()).unwrap_or(u32::MAX);
        let page = if options.ranked && cursor.is_empty() {
            let page = client
                .ranked_conversations(missing.clamp(RANKED, 200))
                .await?;
            if !page.ranked {
                output::remark("ranking is not on for this app, so the newest come first");
            }
            page
        } else {
            client.conversations(cursor, missing.min(200)).await?
        };
        found.extend(page.conversations);
        if !page.more {
            break;
        }
        cursor = page.next;
    }
    found.truncate(options.limit);
    match global.output {
        Format::Json => {
            for conversation in &found {
                output::json(&output::value(conversation)?);
            }
        }
        Format::Table => {
            let rows = found
                .iter()
                .map(|conversation| {
                    let last = conversation.last_event.as_ref();
                    vec![
                        output::clean(&conversation.name),
                        if conversation.channel {
                            "channel"
                        } else {
                            output::kind(conversation.conversation)
                        }
                        .to_owned(),
                        conversation.unread.to_string(),
                        last.map_or_else(String::new, |event| {
                            output::time(MsgId(event.msg_id).unix_ms())
                        }),
                        last.map_or_else(String::new, |event| {
                            let text: String = output::what(event).chars().take(40).collect();
                            format!("{}: {text}", output::clean(&event.sender_name))
                        }),
                        names::id(conversation.conversation),
                    ]
                })
                .collect();
            output::table(&["name", "kind", "unread", "at", "last", "id"], rows);
        }
    }
    Ok(())
}
