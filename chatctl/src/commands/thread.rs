//! `chatctl thread`: lists the threads of a conversation, and prints one.

use chat_client::{Client, DetailedEvent, EventDetails, HistoryFrom, Start, ids::ConversationId};
use chat_wire::limits::PAGE;
use clap::Subcommand;
use serde_json::json;

use crate::{
    connect,
    failure::Failure,
    names::{self, Typed},
    options::{Format, Global},
    output,
};

#[derive(Debug, Subcommand)]
pub(crate) enum Options {
    /// List the threads of a conversation, the one that began last first.
    List {
        /// The conversation: a user's name, `group:NAME`, or a group id.
        with: Typed,
        /// The maximum number of threads to list.
        #[arg(long, short = 'n', default_value_t = 20, value_parser = crate::options::count::<usize>)]
        limit: usize,
    },
    /// Print a thread's first message and all its replies.
    Show {
        /// The conversation: a user's name, `group:NAME`, or a group id.
        with: Typed,
        /// The id of the message that began the thread.
        root: i64,
        /// Mark the printed replies as seen.
        #[arg(long)]
        mark_seen: bool,
    },
}

pub(crate) async fn run(global: &Global, options: Options) -> Result<(), Failure> {
    connect::one_shot(global, Start::Fresh, async |session| {
        let (Options::List { with, .. } | Options::Show { with, .. }) = &options;
        let (client, format) = (&session.client, global.output);
        let with = names::conversation(client, with).await?;
        match options {
            Options::List { limit, .. } => list(format, client, with, limit).await,
            Options::Show {
                root, mark_seen, ..
            } => show(format, client, with, root, mark_seen).await,
        }
    })
    .await
}

async fn list(
    format: Format,
    client: &Client,
    with: ConversationId,
    limit: usize,
) -> Result<(), Failure> {
    let (mut threads, mut next) = (Vec::new(), Some(0));
    while let Some(before) = next.filter(|_| threads.len() < limit) {
        let missing = u32::try_from(limit - threads.len()).unwrap_or(PAGE);
        let page = client.threads(with, before, missing.min(PAGE)).await?;
        threads.extend(page.items);
        next = page.next;
    }
    let mut rows = Vec::new();
    for thread in &threads {
        if format == Format::Json {
            output::json(&json!({
                "root": thread.root.to_string(),
                "replies": thread.replies.to_string(),
                "lastReply": output::value(&thread.last_reply)?,
                "takesPart": thread.takes_part,
                "unread": thread.unread.to_string(),
                "seenUpTo": thread.seen_up_to.to_string(),
            }));
            continue;
        }
        let first = client
            .thread(with, thread.root, HistoryFrom::After(0), 1)
            .await?;
        let preview = |it: Option<&DetailedEvent>| {
            it.map_or_else(String::new, |it| output::preview(&it.event))
        };
        rows.push(vec![
            preview(first.root.as_ref()),
            thread.replies.to_string(),
            thread.unread.to_string(),
            preview(thread.last_reply.as_ref()),
            thread.root.to_string(),
        ]);
    }
    match format {
        Format::Json => {}
        Format::Table if rows.is_empty() => output::remark("(no threads)"),
        Format::Table => output::table(&["thread", "replies", "unread", "last", "id"], rows),
    }
    Ok(())
}

async fn show(
    format: Format,
    client: &Client,
    with: ConversationId,
    root: i64,
    mark_seen: bool,
) -> Result<(), Failure> {
    let (mut next, mut last) = (Some(0), None);
    while let Some(after) = next {
        let from = HistoryFrom::After(after);
        let page = client.thread(with, root, from, PAGE).await?;
        let first = page.root.filter(|_| after == 0);
        for message in first.iter().chain(&page.replies.items) {
            let line = output::line(&message.event, EventDetails::default(), "");
            let line = format!("{} {line}", message.event.msg_id);
            output::result(format, &line, &output::value(message)?);
        }
        last = page.replies.items.last().map(|it| it.event.msg_id).or(last);
        next = page.replies.next;
    }
    if let Some(last) = last.filter(|_| mark_seen) {
        client.mark_thread(with, root, last).await?;
    }
    Ok(())
}
