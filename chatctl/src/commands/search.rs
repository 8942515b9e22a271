//! `chatctl search`: finds messages at the server, and prints them as they are found.

use bytes::Bytes;
use chat_client::{
    Client, Code, SearchQuery, Start,
    ids::{ConversationId, GroupId},
};
use chat_wire::limits::PAGE;
use clap::Args;
use indicatif::ProgressBar;

use crate::{
    connect,
    failure::Failure,
    names::{self, Known, Typed},
    options::{Format, Global},
    output,
};

#[derive(Args, Debug)]
pub(crate) struct Options {
    /// The words that must all occur. Each matches the start of a word. Quotes that reach chatctl make a
    /// phrase, as in `'"next week"'`.
    #[arg(required_unless_present_any = ["from", "attachments"])]
    words: Vec<String>,
    /// Search only this conversation: a user's name, `group:NAME`, or a group id.
    #[arg(long = "in", value_name = "CONVERSATION")]
    pub(super) within: Option<Typed>,
    /// Find only the messages of this user.
    #[arg(long, value_name = "USER", value_parser = names::checked)]
    from: Option<String>,
    /// Find only messages with a file.
    #[arg(long)]
    attachments: bool,
    /// The maximum number of messages to show.
    #[arg(long, short = 'n', default_value_t = 20, value_parser = crate::options::count::<usize>)]
    pub(super) limit: usize,
}

impl Options {
    pub(super) async fn query(
        &self,
        client: &Client,
        within: Option<ConversationId>,
    ) -> Result<SearchQuery, Failure> {
        let mut query = SearchQuery::new(self.words.join(" "));
        (query.conversation, query.attachments) = (within, self.attachments);
        query.page_size = u32::try_from(self.limit).unwrap_or(PAGE).min(PAGE);
        if let Some(name) = &self.from {
            query.sender = Some(names::any_user(client, name).await?);
        }
        Ok(query)
    }

    /// Says that a search has found nothing, or has stopped at its limit.
    pub(super) fn conclude(&self, format: Format, shown: usize) {
        if format == Format::Table && shown == 0 {
            output::remark("(no messages found)");
        } else if format == Format::Table && shown == self.limit {
            output::remark("(there may be more: raise --limit)");
        }
    }
}

pub(crate) async fn run(global: &Global, options: Options) -> Result<(), Failure> {
    connect::one_shot(global, Start::Fresh, async |session| {
        let client = &session.client;
        let within = match &options.within {
            Some(typed) => Some(names::conversation(client, typed).await?),
            None => None,
        };
        if let Some(group) = within.and_then(ConversationId::group)
            && is_encrypted(client, group).await?
        {
            return Err(Failure::usage("the group is encrypted").hint("use `chatctl e2ee search`"));
        }
        let query = options.query(client, within).await?;
        let bar = output::bar(global.output, 0, "searching");
        let shown = print_results(global.output, client, query, options.limit, &bar).await;
        bar.finish_and_clear();
        options.conclude(global.output, shown?);
        if within.is_none_or(|it| it.user().is_some()) && may_have_encrypted(client).await {
            output::remark("(encrypted conversations are not included: use `chatctl e2ee search`)");
        }
        Ok(())
    })
    .await
}

/// Returns the number of results that it has printed.
async fn print_results(
    format: Format,
    client: &Client,
    query: SearchQuery,
    limit: usize,
    bar: &ProgressBar,
) -> Result<usize, Failure> {
    let (mut search, mut names, mut shown) = (client.search(query), Known::default(), 0);
    while shown < limit
        && let Some(results) = search.next_results().await?
    {
        bar.set_length(search.progress().total);
        bar.set_position(search.progress().scanned);
        for found in results.iter().take(limit - shown) {
            shown += 1;
            match format {
                Format::Json => output::json(&output::value(found)?),
                Format::Table => {
                    let place = names.place(client, &found.event).await;
                    bar.suspend(|| output::say(&output::dated_line(found, &place)));
                }
            }
        }
    }
    Ok(shown)
}

async fn is_encrypted(client: &Client, group: GroupId) -> Result<bool, Failure> {
    match client.group(group).await {
        // A former member still has the conversation.
        Err(error) if matches!(error.code(), Some(Code::NotMember | Code::NotFound)) => {
            let found = names::find(client, |it| it.conversation == group.0).await?;
            Ok(found.iter().any(|it| it.encrypted))
        }
        state => Ok(state?.epoch > 0),
    }
}

async fn may_have_encrypted(client: &Client) -> bool {
    let page = client.conversations(Bytes::new(), PAGE).await;
    page.is_ok_and(|page| page.more || page.conversations.iter().any(|it| it.encrypted))
}
