//! The routes that import groups, messages and read marks with their original times. Each can be repeated at any
//! time, and causes no webhook and no notification.

mod access;
mod existing;

use std::{collections::BTreeMap, time::Duration};

use axum::{Json, body::Bytes, http::StatusCode};
use chat_proto::{
    error::{Code, Refusal},
    frame::{self, Body},
    ids::{ConversationId, MsgId, SessionId, UserId},
    limits::{CHANNEL_MEMBERS, Limits},
};
use chatd_core::base::level::Feature;
use chatd_core::features::accounts;
use chatd_core::features::import::request::{Checked, Importer, Stamp, backdated};
use chatd_core::replication::placement::map::SYSTEM;
use chatd_core::rpc::service::{Call, Query, Reply};
use chatd_core::rpc::session::{Origin, ToSession};
use chatd_core::schema::command::accounts::AccountChange;
use chatd_core::schema::command::groups::GroupData;
use chatd_core::schema::command::import::ImportMark;
use chatd_core::schema::settings::RETENTION_PAUSED;
use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use tokio::time::{Instant, sleep};
use utoipa::ToSchema;

use self::access::GroupImport;
use super::access::{Access, GROUPS_WRITE, MESSAGES_WRITE};
use super::error::Error;
use super::groups::Group;
use super::input::{self, BATCH_CONCURRENCY, Context, ItemResult, new_op_id};
use super::messages::{MessageResults, Recipient, Sent, commit_operation};
use crate::base::clock;
use crate::shards::caller::payer::Payer;
use crate::shards::caller::unexpected;
use crate::workers::app_json::Content;
use crate::workers::app_json::permissions::GroupPermissions;

/// The messages of one request that are in flight at once.
const PIPELINE: usize = 256;
/// The time after which a request stops repeating its messages. It leaves time for the reactions.
const PATIENCE: Duration = Duration::from_secs(4);
const PAUSE: Duration = Duration::from_millis(50);
/// The most reactions in one request.
const MAX_REACTIONS: usize = 10_000;
/// The most admins of a group. Each takes one of the 1,024 ids in the millisecond of its creation.
const MAX_ADMINS: usize = 500;

/// What the cluster does with an import.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct ImportTerms {
    /// Messages are deleted this long after their import, whatever their original time. 0 keeps them.
    retention_age_seconds: u64,
    /// The messages that were stored first are deleted when one replica of the data exceeds this. 0 is no limit.
    retention_bytes: u64,
    /// The limit of one message's content.
    content_bytes: u32,
    /// The most mentions in one message.
    mentions: u32,
    group_members: u32,
    channel_members: u32,
    /// The server's time, in ms since 1970. No imported time may be later.
    now_ms: u64,
    /// It is 1 on a server that has `POST /import/check`, `replace`, `as_of_ms`, `admins` and `pinned_by`.
    revision: u32,
}

/// A group or a channel from the past. Repeat the request for more members than one takes.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ImportedGroup {
    /// The app's own id. A group that has it gets the members that it lacks unless it is in use.
    external_id: String,
    name: String,
    owner: String,
    #[serde(default)]
    #[schema(max_items = 1000)]
    members: Vec<String>,
    #[serde(default)]
    channel: bool,
    /// In ms since 1970. It must be before the first message.
    created_ms: u64,
    custom: Option<String>,
    /// The URL of the group's picture.
    avatar_url: Option<String>,
    #[schema(nullable = false)]
    permissions: Option<GroupPermissions>,
    /// Those of `members` who are admins.
    #[serde(default)]
    #[schema(max_items = 500)]
    admins: Vec<String>,
    /// An existing group that one of these users has created counts as the same group.
    #[serde(default)]
    #[schema(max_items = 1000)]
    former_owners: Vec<String>,
    /// An existing group with the same type and `created_ms` counts as the same group if this request names one of its members.
    #[serde(default)]
    match_created_ms: bool,
    /// An existing group gets this request's name, picture, owner and permissions. Its members in the range are removed or
    /// lose their role, unless the request has them.
    #[schema(nullable = false)]
    replace: Option<ImportedRange>,
    /// The time of the export, in ms since 1970. An existing group with a later event does not change.
    as_of_ms: Option<u64>,
}

/// A range of user names, in the order of their bytes. `{}` is all names.
#[derive(Debug, Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ImportedRange {
    /// The first name in the range.
    #[serde(default)]
    start: String,
    /// The first name after the range.
    end: Option<String>,
}

/// The parts of an import to validate.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ImportCheck {
    /// Each has one of `user` as in `POST /users`, `group` as in `POST /import/groups`, a message's `content`, a
    /// `message` as in `POST /import/messages`, and a user's `name`. A message is a fault if its group has no
    /// place for it, and a name gets `NOT_FOUND` if it was ever erased.
    #[schema(value_type = Vec<Object>, min_items = 1, max_items = 1000)]
    parts: Vec<Box<RawValue>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "snake_case")]
enum Part {
    User {
        name: String,
        display_name: Option<String>,
        avatar_url: Option<String>,
        custom: Option<String>,
    },
    Group(Box<ImportedGroup>),
    Content(Box<Content>),
    Message(Box<ImportedMessage>),
    Name(String),
}

/// The parts that an import would refuse.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct ImportFaults {
    faults: Vec<ImportFault>,
}

/// Why an import would refuse a part.
#[derive(Debug, Serialize, ToSchema)]
pub(super) struct ImportFault {
    /// The part's position in the request, from 0.
    index: u32,
    error: Error,
}

/// An imported message of the same conversation.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ImportedParent {
    from: String,
    ts_ms: u64,
    #[serde(default)]
    ordinal: u16,
}

/// The users who have reacted with one emoji.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ImportedReaction {
    emoji: String,
    users: Vec<String>,
    /// An earlier import may have stored the reaction as this text, which is then removed.
    replaces: Option<String>,
}

/// A message from the past.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ImportedMessage {
    /// The author's name. In a group, the author need not be a member.
    from: String,
    to: Recipient,
    /// The original time, in ms since 1970.
    ts_ms: u64,
    /// Counts the conversation's messages with that time from 0.
    #[serde(default)]
    #[schema(maximum = 511)]
    ordinal: u16,
    /// The message's id in its source. It tells a repetition from another message with that time and ordinal.
    #[serde(default)]
    key: String,
    content: Content,
    #[schema(nullable = false)]
    reply_to: Option<ImportedParent>,
    /// The message in whose thread this one is a reply. It is also the default of `reply_to`.
    #[schema(nullable = false)]
    thread: Option<ImportedParent>,
    #[serde(default)]
    mentions: Vec<String>,
    #[serde(default)]
    reactions: Vec<ImportedReaction>,
    /// The name of the user who has pinned the message.
    pinned_by: Option<String>,
}

/// The messages to import. Those of a group must be in the order of their time, also across requests.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ImportedMessages {
    #[schema(min_items = 1, max_items = 1000)]
    messages: Vec<ImportedMessage>,
}

/// How far a user has read a conversation.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ImportedRead {
    user: String,
    conversation: Recipient,
    /// The imported messages up to this time are read.
    up_to_ms: u64,
}

/// The read marks to import. A mark never falls.
#[derive(Debug, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ImportedReads {
    #[schema(min_items = 1, max_items = 1000)]
    reads: Vec<ImportedRead>,
}

/// Returns the limits and the retention that apply to an import.
#[utoipa::path(get, path = "/import", tag = "import", security(("key" = ["messages:write"])),
    responses((status = OK, description = "The terms.", body = ImportTerms)))]
pub(super) async fn get_import_terms(
    Access(context): Access<MESSAGES_WRITE>,
) -> Result<Json<ImportTerms>, Error> {
    read_terms(&context).await.map(Json)
}

async fn read_terms(context: &Context) -> Result<ImportTerms, Error> {
    let own = importer(context)?.limits;
    let Reply::Settings(settings) = context
        .api
        .caller
        .call(SYSTEM, Call::Read(Query::Settings))
        .await?
    else {
        return Err(unexpected().into());
    };
    Ok(ImportTerms {
        retention_age_seconds: (settings.retention_age_ms & !RETENTION_PAUSED) / 1000,
        retention_bytes: settings.retention_bytes & !RETENTION_PAUSED,
        content_bytes: settings.content_bytes.min(own.content_bytes),
        mentions: settings.mentions.min(own.mentions),
        group_members: settings.group_members.min(own.group_members),
        channel_members: CHANNEL_MEMBERS,
        now_ms: clock::now().unix_ms,
        revision: 1,
    })
}

/// Validates up to 1,000 parts of an import by the rules of the routes that store them. It changes nothing.
#[utoipa::path(post, path = "/import/check", tag = "import", security(("key" = ["messages:write"])),
    request_body = ImportCheck, responses((status = OK, description = "The invalid parts.", body = ImportFaults)))]
pub(super) async fn check_import(
    Access(context): Access<MESSAGES_WRITE>,
    body: Bytes,
) -> Result<Json<ImportFaults>, Error> {
    let ImportCheck { parts } = input::json(&body)?;
    input::check_batch("parts", parts.len())?;
    let limits = Limits {
        content_bytes: read_terms(&context).await?.content_bytes,
        ..Limits::default()
    };
    let importer = Importer {
        limits: &limits,
        ..importer(&context)?
    };
    let checks = parts.iter().map(|it| check_part(&context, &importer, it));
    let results: Vec<_> = stream::iter(checks.collect::<Vec<_>>())
        .buffered(BATCH_CONCURRENCY)
        .collect()
        .await;
    let mut faults = Vec::new();
    for (index, result) in (0..).zip(results) {
        faults.extend(result.err().map(|error| ImportFault { index, error }));
    }
    Ok(Json(ImportFaults { faults }))
}

async fn check_part(
    context: &Context,
    importer: &Importer<'_>,
    part: &RawValue,
) -> Result<(), Error> {
    let part: Part = serde_path_to_error::deserialize(part)
        .map_err(|it| Error::invalid(it.to_string().chars().take(300).collect::<String>()))?;
    match part {
        Part::User {
            name,
            display_name,
            avatar_url,
            custom,
        } => {
            context.user("name", &name)?;
            let profile = frame::ProfileSet {
                display_name,
                avatar_url,
                custom,
            };
            Ok(accounts::check::check(&AccountChange::Profile(profile))?)
        }
        Part::Group(group) => check_group(context, *group).map(drop),
        Part::Content(content) => Ok(importer.check_content(Some(&context.content(*content)?))?),
        Part::Message(message) => {
            check(context, importer, &message)?;
            // The probe is written to the Raft log, so it must not carry the text.
            let message = ImportedMessage {
                content: Content::text("?"),
                ..*message
            };
            Ok(existing::check_place(context, &check(context, importer, &message)?).await?)
        }
        Part::Name(name) => Ok(existing::check_not_erased(context, &name).await?),
    }
}

/// Creates a group or a channel at a time in the past, with its members.
#[utoipa::path(post, path = "/import/groups", tag = "import", security(("key" = ["groups:write"])),
    request_body = ImportedGroup, responses((status = OK, description = "The group.", body = Group)))]
pub(super) async fn import_group(
    Access(context): Access<GROUPS_WRITE>,
    body: Bytes,
) -> Result<Json<Group>, Error> {
    let source: ImportedGroup = input::json(&body)?;
    input::check_batch("members", source.members.len().max(1))?;
    let group = chat_proto::ids::GroupId::of_external(&context.app, &source.external_id);
    context
        .audit
        .add("group", crate::workers::app_json::Id(group.0));
    context.audit_users("owners", [&source.owner]);
    context.audit_users("admins", source.admins.iter().take(MAX_ADMINS));
    context.audit_users("members", &source.members);
    let import = check_group(&context, source)?;
    Payer::as_one_item(import.run()).await
}

fn check_group(context: &Context, mut source: ImportedGroup) -> Result<GroupImport<'_>, Error> {
    context.user("owner", &source.owner)?;
    for (field, names) in [
        ("members", &source.members),
        ("former_owners", &source.former_owners),
    ] {
        input::check_batch(field, names.len().max(1))?;
        for name in names {
            context.user(field, name)?;
        }
    }
    if source.admins.len() > MAX_ADMINS
        || source.admins.iter().any(|it| !source.members.contains(it))
    {
        return Err(Error::invalid(format!(
            "`admins` must name at most {MAX_ADMINS} of the `members`"
        )));
    }
    let importer = importer(context)?;
    let past = importer.creation(source.created_ms)?;
    let as_of = source.as_of_ms.map(|ms| importer.mark(ms)).transpose()?;
    let create = frame::GroupCreate {
        op_id: new_op_id(),
        name: source.name.clone(),
        members: Vec::new(),
        channel: source.channel,
        permissions: source.permissions.take().map(Into::into),
    };
    let data = GroupData {
        external_id: Some(source.external_id.clone()),
        custom: source.custom.take(),
        deletes_earlier_names: false,
        avatar_url: source.avatar_url.clone(),
    };
    // Building the request validates it. This one is never submitted.
    let origin = Origin {
        session: SessionId::default(),
        req: 0,
    };
    let map = context.api.caller.shards.map();
    let owner = context.actor(&source.owner, &map);
    owner.group_op_with(
        Body::GroupCreate(create.clone()),
        data.clone(),
        origin,
        [0; 16],
    )?;
    Ok(GroupImport {
        context,
        source,
        create,
        data,
        past,
        as_of,
    })
}

/// Imports up to 1,000 messages with their reactions and pins. The batch is not atomic. A message that is stored already, or
/// that an erasure covers, is a `duplicate`. One to a user whose erasure is under way gets `NOT_FOUND`.
#[utoipa::path(post, path = "/import/messages", tag = "import", security(("key" = ["messages:write"])),
    request_body = ImportedMessages, responses((status = OK, description = "A result for each message.", body = MessageResults)))]
pub(super) async fn import_messages(
    Access(context): Access<MESSAGES_WRITE>,
    body: Bytes,
) -> Result<Json<MessageResults>, Error> {
    let ImportedMessages { messages } = input::json(&body)?;
    input::check_batch("messages", messages.len())?;
    if messages
        .iter()
        .flat_map(|it| &it.reactions)
        .map(|it| it.users.len())
        .sum::<usize>()
        > MAX_REACTIONS
    {
        let many =
            format!("a request takes at most {MAX_REACTIONS} reactions: send smaller batches");
        return Err(Refusal::new(Code::LimitExceeded, many).into());
    }
    let importer = importer(&context)?;
    let checked: Vec<_> = messages
        .iter()
        .map(|it| check(&context, &importer, it))
        .collect();
    let mut stored = store(&context, &checked.iter().flatten().collect::<Vec<_>>())
        .await
        .into_iter();
    let mut results: Vec<Result<frame::Sent, Error>> = Vec::new();
    for message in checked {
        results.push(message.and_then(|_| Ok(stored.next().ok_or_else(unexpected)??)));
    }
    let mut operations = Vec::new();
    for (at, (message, sent)) in messages.iter().zip(&results).enumerate() {
        let Ok(sent) = sent else { continue };
        for (name, operation) in list_operations(&context.app, message, sent) {
            let operation = operate(&context, at, sent.msg_id, name, operation);
            // Every request completes one message, however many reactions it has.
            operations.push(if at == 0 {
                Payer::as_one_item(operation).left_future()
            } else {
                operation.right_future()
            });
        }
    }
    let outcomes: Vec<_> = stream::iter(operations)
        .buffered(BATCH_CONCURRENCY)
        .collect()
        .await;
    let mut results = Vec::from_iter(results.into_iter().map(|it| it.map(Sent::from)));
    for (at, is_pin, refusal) in outcomes.into_iter().flatten() {
        let earlier = results[at].as_ref().err();
        let mut lost = earlier.and_then(|it| it.lost).unwrap_or_default();
        (lost.reactions, lost.pin) = (lost.reactions + u32::from(!is_pin), lost.pin || is_pin);
        // The batch is worth repeating if any of the operations is.
        let message = format!(
            "the message is stored, but a reaction to it or its pin is not: {}",
            refusal.message
        );
        if !earlier.is_some_and(Error::is_retryable) {
            results[at] = Err(Refusal { message, ..refusal }.into());
        }
        if let Err(error) = &mut results[at] {
            error.lost = Some(lost);
        }
    }
    let results = results.into_iter().map(ItemResult::from);
    Ok(Json(MessageResults {
        results: results.collect(),
    }))
}

/// Imports up to 1,000 read marks.
#[utoipa::path(post, path = "/import/reads", tag = "import", security(("key" = ["messages:write"])),
    request_body = ImportedReads, responses((status = NO_CONTENT, description = "The marks are stored.")))]
pub(super) async fn import_reads(
    Access(context): Access<MESSAGES_WRITE>,
    body: Bytes,
) -> Result<StatusCode, Error> {
    let ImportedReads { reads } = input::json(&body)?;
    input::check_batch("reads", reads.len())?;
    let importer = importer(&context)?;
    let caller = &context.api.caller;
    let mut pending = Vec::new();
    for read in &reads {
        let user = context.user("user", &read.user)?;
        let seen = importer.mark(read.up_to_ms)?;
        let mark = ImportMark {
            user: user.0,
            conversation: read.conversation.resolve(&context)?.0.0,
            seen: seen.0,
        };
        pending.push(caller.call_home(user.key(), Call::ImportMark(mark)));
    }
    stream::iter(pending)
        .buffered(BATCH_CONCURRENCY)
        .try_collect::<Vec<_>>()
        .await?;
    Ok(StatusCode::NO_CONTENT)
}

fn importer(context: &Context) -> Result<Importer<'_>, Error> {
    context.api.caller.check_feature(Feature::Import)?;
    Ok(Importer {
        app: &context.app,
        limits: &context.api.limits,
        now_ms: clock::now().unix_ms,
    })
}

fn check(
    context: &Context,
    importer: &Importer<'_>,
    message: &ImportedMessage,
) -> Result<Checked, Error> {
    let sender = context.user("from", &message.from)?;
    let (to, to_name) = message.to.resolve(context)?;
    let id_of = |parent: &ImportedParent| {
        let stamp = Stamp {
            unix_ms: parent.ts_ms,
            ordinal: parent.ordinal,
            sender: &parent.from,
        };
        importer.id(stamp, sender, to).map(|id| id.0)
    };
    let thread = message.thread.as_ref().map_or(Ok(0), id_of)?;
    for user in message.reactions.iter().flat_map(|it| &it.users) {
        context.user("reactions.users", user)?;
    }
    if let Some(user) = &message.pinned_by {
        context.user("pinned_by", user)?;
    }
    let frame = frame::Message {
        content: Some(context.content(message.content.clone())?),
        reply_to: message.reply_to.as_ref().map_or(Ok(thread), id_of)?,
        thread,
        declaration: None,
        mentions: context.mentions(&message.mentions)?,
        // A client that is connected during the import must not alert its user either.
        silent: true,
        ..frame::Message::default()
    };
    let stamp = Stamp {
        unix_ms: message.ts_ms,
        ordinal: message.ordinal,
        sender: &message.from,
    };
    let checked = importer.message(stamp, to, to_name, &message.key, frame)?;
    if thread == checked.command.msg_id {
        return Err(Error::invalid(
            "`thread` is this message itself: leave it out of a thread's first message",
        ));
    }
    Ok(checked)
}

/// Stores messages in their order, and repeats those that can still succeed.
async fn store(context: &Context, messages: &[&Checked]) -> Vec<Result<frame::Sent, Refusal>> {
    let caller = &context.api.caller;
    let deadline = Instant::now() + PATIENCE;
    let late = Refusal::new(
        Code::Unavailable,
        "the message was not stored in time: send it again, before any later one",
    );
    let mut results = vec![Err(late); messages.len()];
    while Instant::now() < deadline {
        let is_open = |at: &usize| results[*at].as_ref().is_err_and(|it| it.code.retryable());
        let open: Vec<_> = (0..messages.len()).filter(is_open).take(PIPELINE).collect();
        if open.is_empty() {
            break;
        }
        let map = caller.map();
        let mut previous = BTreeMap::new();
        let answers = caller.pipeline(open.len(), |at, origin| {
            let message = messages[open[at]];
            let previous_id = previous.insert(message.command.to, message.command.msg_id);
            // One that is out of the order of time is refused for itself, and must not make others wait.
            message.request(
                previous_id
                    .filter(|id| *id < message.command.msg_id)
                    .unwrap_or(0),
                &map,
                origin,
            )
        });
        let mut has_progressed = false;
        for (at, answer) in open.iter().zip(answers.await) {
            results[*at] = match answer {
                Some(ToSession::Sent { sent, .. }) => Ok(sent),
                Some(ToSession::Refused { refusal, .. }) => Err(refusal),
                _ => continue,
            };
            has_progressed |= !results[*at].as_ref().is_err_and(|it| it.code.retryable());
        }
        if !has_progressed {
            if Payer::lacks_slot() {
                break;
            }
            sleep(PAUSE).await;
        }
    }
    results
}

/// The reactions to a stored message and its pin, each with the name of its user.
fn list_operations<'a>(
    app: &str,
    message: &'a ImportedMessage,
    sent: &frame::Sent,
) -> Vec<(&'a str, Body)> {
    let conversation_of = |name: &str| {
        if ConversationId(sent.conversation).user() == Some(UserId::of(app, name)) {
            UserId::of(app, &message.from).0
        } else {
            sent.conversation
        }
    };
    let mut operations = Vec::new();
    for reaction in &message.reactions {
        let replaced = reaction.replaces.iter().filter(|_| sent.duplicate);
        for emoji in replaced.chain([&reaction.emoji]) {
            for name in &reaction.users {
                let react = frame::React {
                    op_id: new_op_id(),
                    conversation: conversation_of(name),
                    msg_id: sent.msg_id,
                    emoji: emoji.clone(),
                    remove: *emoji != reaction.emoji,
                };
                operations.push((name.as_str(), Body::React(react)));
            }
        }
    }
    if let Some(name) = &message.pinned_by {
        let pin = frame::Pin {
            op_id: new_op_id(),
            conversation: conversation_of(name),
            msg_id: sent.msg_id,
            remove: false,
        };
        operations.push((name.as_str(), Body::Pin(pin)));
    }
    operations
}

/// Applies an operation to the batch's message `at`, and returns its error and whether it is the pin. A message that is gone takes none.
async fn operate(
    context: &Context,
    at: usize,
    msg_id: i64,
    name: &str,
    operation: Body,
) -> Option<(usize, bool, Refusal)> {
    let refusal = commit_operation(context, name, None, &operation, |to| {
        backdated(to, MsgId(msg_id))
    })
    .await
    .err()?;
    (!matches!(refusal.code, Code::NotFound | Code::MessageDeleted)).then_some((
        at,
        matches!(operation, Body::Pin(_)),
        refusal,
    ))
}
