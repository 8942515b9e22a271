//! `chatctl history`: the messages of a conversation, the newest at the bottom.

use chat_client::{Client, HistoryFrom, Start};
use clap::Args;

use crate::{
    connect,
    failure::Failure,
    names::{self, Typed},
    options::{Format, Global},
    output,
};

#[derive(Args, Debug)]
pub(crate) struct Options {
    /// The conversation: a user's name, `group:NAME`, or a group id.
    with: Typed,
    /// The maximum number of messages to show.
    #[arg(long, short = 'n', default_value_t = 50, value_parser = crate::options::count::<usize>)]
    limit: usize,
    /// Show only messages before this message id.
    #[arg(long, value_name = "MSG_ID", conflicts_with = "after")]
    before: Option<i64>,
    /// Show only messages after this message id, starting with the oldest.
    #[arg(long, value_name = "MSG_ID")]
    after: Option<i64>,
    /// Show the message ids.
    #[arg(long)]
    ids: bool,
}

pub(crate) async fn run(global: &Global, options: Options) -> Result<(), Failure> {
    connect::one_shot(global, Start::Fresh, async |session| {
        read(global, options, &session.client).await
    })
    .await
}

async fn read(global: &Global, options: Options, client: &Client) -> Result<(), Failure> {
    let conversation = names::conversation(client, &options.with).await?;
    let rising = options.after.is_some();
    let mut from = match (options.after, options.before) {
        (Some(after), _) => HistoryFrom::After(after),
        (None, before) => HistoryFrom::Before(before.unwrap_or(0)),
    };
    let mut events = Vec::new();
    while events.len() < options.limit {
        let missing = u32::try_from(options.limit - events.len()).unwrap_or(u32::MAX);
        let page = client
            .history_with_details(conversation, from, missing.min(200))
            .await?;
        events.extend(page.items);
        let Some(next) = page.next else {
            break;
        };
        from = match from {
            HistoryFrom::Before(_) => HistoryFrom::Before(next),
            HistoryFrom::After(_) => HistoryFrom::After(next),
        };
    }
    events.truncate(options.limit);
    if !rising {
        events.reverse();
    }
    for it in &events {
        let line = output::line(&it.event, it.details, "");
        match global.output {
            Format::Json => output::json(&output::value(it)?),
            Format::Table if options.ids => output::say(&format!("{} {line}", it.event.msg_id)),
            Format::Table => output::say(&line),
        }
    }
    if events.is_empty() && global.output == Format::Table {
        output::remark("(no messages)");
    }
    Ok(())
}
