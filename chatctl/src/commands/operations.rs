//! `chatctl edit`, `delete`, `react`, `pin`, `unpin` and `report`: operations on a message, named by the id that
//! `chatctl history --ids` shows.

use chat_client::{Client, Code, Content, RequestError, Start, frame::Sent, ids::ConversationId};
use clap::Args;

use super::{reports, send};
use crate::{
    connect,
    failure::Failure,
    names::{self, Typed},
    options::{Format, Global},
    output,
};

#[derive(Args, Debug)]
pub(crate) struct Message {
    /// The conversation: a user's name, `user:ID`, `group:NAME`, or a group id.
    with: Typed,
    /// The id of the message, as `chatctl history --ids` shows it.
    msg_id: i64,
}

#[derive(Args, Debug)]
pub(crate) struct Edit {
    #[command(flatten)]
    message: Message,
    /// The new text; `-` reads it from standard input.
    #[arg(required = true)]
    text: Vec<String>,
    /// Mention a user. It can be repeated, and replaces the message's mentions.
    #[arg(long, value_name = "USER", value_parser = names::checked)]
    mention: Vec<String>,
}

#[derive(Args, Debug)]
pub(crate) struct Delete {
    #[command(flatten)]
    message: Message,
    /// Delete the message for everyone. Without this, it disappears only from your own devices.
    #[arg(long)]
    everyone: bool,
}

#[derive(Args, Debug)]
pub(crate) struct React {
    #[command(flatten)]
    message: Message,
    /// The emoji, or a short name for the reaction.
    emoji: String,
    /// Take the reaction back.
    #[arg(long)]
    remove: bool,
}

#[derive(Args, Debug)]
pub(crate) struct Report {
    #[command(flatten)]
    message: Message,
    /// Why you report it, for the app's moderators.
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
}

pub(crate) async fn report(
    global: &Global,
    Report { message, reason }: Report,
) -> Result<(), Failure> {
    connect::one_shot(global, Start::Fresh, async |session| {
        let client = &session.client;
        let with = names::conversation(client, &message.with).await?;
        if let Some(group) = with.group()
            && client.group(group).await.is_ok_and(|it| it.epoch > 0)
        {
            return Err(Failure::usage("the group is encrypted").hint("use `chatctl e2ee report`"));
        }
        let report = client.report(with, message.msg_id, reason.unwrap_or_default(), None);
        report.await.map_err(failure)
    })
    .await?;
    reports::reported(global, message.msg_id);
    Ok(())
}

pub(crate) async fn edit(
    global: &Global,
    Edit {
        message,
        text,
        mention,
    }: Edit,
) -> Result<(), Failure> {
    let content = Content::text(send::typed_text(&text)?);
    run(global, &message, "edited", async |client, with| {
        let mut mentions = Vec::new();
        for name in &mention {
            mentions.push(names::any_user(client, name).await?);
        }
        let edit = client.edit(with, message.msg_id, content, &mentions);
        edit.await.map_err(failure)
    })
    .await
}

pub(crate) async fn delete(
    global: &Global,
    Delete { message, everyone }: Delete,
) -> Result<(), Failure> {
    let done = if everyone {
        "deleted for everyone"
    } else {
        "deleted for you"
    };
    run(global, &message, done, async |client, with| {
        let msg_id = message.msg_id;
        let sent = if everyone {
            client.delete_for_everyone(with, msg_id).await
        } else {
            client.delete_for_me(with, msg_id).await
        };
        sent.map_err(failure)
    })
    .await
}

pub(crate) async fn react(
    global: &Global,
    React {
        message,
        emoji,
        remove,
    }: React,
) -> Result<(), Failure> {
    let done = if remove {
        "reaction removed"
    } else {
        "reaction added"
    };
    run(global, &message, done, async |client, with| {
        let reacted = if remove {
            client.unreact(with, message.msg_id, emoji).await
        } else {
            client.react(with, message.msg_id, emoji).await
        };
        reacted.map_err(failure)
    })
    .await
}

pub(crate) async fn pin(global: &Global, message: Message) -> Result<(), Failure> {
    run(global, &message, "pinned", async |client, with| {
        Ok(client.pin(with, message.msg_id).await?)
    })
    .await
}

pub(crate) async fn unpin(global: &Global, message: Message) -> Result<(), Failure> {
    run(global, &message, "unpinned", async |client, with| {
        Ok(client.unpin(with, message.msg_id).await?)
    })
    .await
}

async fn run(
    global: &Global,
    message: &Message,
    done: &str,
    operate: impl AsyncFnOnce(&Client, ConversationId) -> Result<Sent, Failure>,
) -> Result<(), Failure> {
    let sent = connect::one_shot(global, Start::Fresh, async |session| {
        let with = names::conversation(&session.client, &message.with).await?;
        operate(&session.client, with).await
    })
    .await?;
    match global.output {
        Format::Json => output::json(&output::value(&sent)?),
        Format::Table => output::say(&format!("message {}: {done}", message.msg_id)),
    }
    Ok(())
}

/// The usual hints for these codes speak of users and roles, not of messages.
fn failure(error: RequestError) -> Failure {
    let is_unclear = matches!(&error, RequestError::Refused(why) if matches!(why.code, Some(Code::NotFound | Code::NotAllowed)));
    let failure = Failure::from(error);
    if is_unclear {
        return failure.hint("`chatctl history --ids` shows the id and the author of each message");
    }
    failure
}
