//! Serves EDIT, DELETE, REACT, PIN and REACTIONS in a session.

use bytes::Bytes;
use chat_proto::{
    body,
    error::{Code, Refusal},
    frame::{self, Body, operation::Kind},
    ids::{ClientId, ConversationId},
    limits::{EMOJI_BYTES, Limits},
};
use prost::Message as _;

use crate::base::level::Feature;
use crate::features::messages;
use crate::features::messages::request::seal;
use crate::rpc::parts::ReactionQuery;
use crate::rpc::request::operation::route;
use crate::rpc::request::{Read, Request, ToShard};
use crate::rpc::session::Identity;
use crate::schema::command::operations::Operation;
use crate::schema::rows::action::{Action, Verb};
use crate::session::exchange::{Exchange, Served};
use crate::session::work::Waiting;
use crate::session::{check, hook};

/// Serves an operation. A refusal names the operation, so this function writes it.
pub(crate) fn serve(ex: &mut Exchange<'_>, frame: Body) {
    let (conversation, operation) = operation(frame);
    if let Err(refusal) = submit(ex, conversation, &operation) {
        let id = ClientId::from_slice(&operation.op_id);
        ex.session.refuse_send(ex.req, id, &refusal, ex.out);
    }
}

fn submit(ex: &mut Exchange<'_>, conversation: u64, operation: &frame::Operation) -> Served {
    let salt = ex.session.salt();
    ex.begin(match &operation.kind {
        Some(Kind::Edited(it)) if check::has_extras(it.content.as_ref()) => Feature::Extras,
        Some(Kind::Pinned(_)) => Feature::Pins,
        _ => Feature::Edits,
    })?;
    let (id, mut op, body) = build(conversation, operation, ex.identity(), ex.limits(), salt)?;
    op.is_text = op.action.verb() == Verb::React
        && is_text(&op.action.emoji)
        && ex.session.has(Feature::PublicTexts);
    if let Some(Kind::Edited(edited)) = &operation.kind {
        op.blockers = ex.blockers_among(&edited.mentions);
    }
    ex.admit()?;
    let reaches_group = op.action.verb() != Verb::Hide;
    let group = ConversationId(conversation)
        .group()
        .filter(|_| reaches_group);
    let bytes = body.len();
    let pending =
        messages::request::pending(ex, group, bytes, Waiting::Operation { id, group, bytes });
    let shard = route(&ex.session.map, &op);
    let (origin, op) = (ex.origin(), Box::new(op));
    let request = Request::Operation { origin, op, body };
    hook::submit_request(ex, pending, ToShard::new(&ex.session.map, shard, request));
    Ok(())
}

/// The conversation that a frame names, and the operation as its event will show it.
pub(crate) fn operation(frame: Body) -> (u64, frame::Operation) {
    let (conversation, target, op_id, kind) = match frame {
        Body::Edit(it) => {
            let (content, mentions) = (it.content, it.mentions);
            (
                it.conversation,
                it.msg_id,
                it.op_id,
                Kind::Edited(frame::Edited { content, mentions }),
            )
        }
        Body::Delete(it) => {
            let for_everyone = it.for_everyone;
            (
                it.conversation,
                it.msg_id,
                it.op_id,
                Kind::Deleted(frame::Deleted { for_everyone }),
            )
        }
        Body::React(it) => {
            let (emoji, removed) = (it.emoji, it.remove);
            (
                it.conversation,
                it.msg_id,
                it.op_id,
                Kind::Reacted(frame::Reacted { emoji, removed }),
            )
        }
        Body::Pin(it) => {
            let pinned = Kind::Pinned(frame::Pinned { removed: it.remove });
            (it.conversation, it.msg_id, it.op_id, pinned)
        }
        _ => unreachable!("the caller passes only operations"),
    };
    let kind = Some(kind);
    (
        conversation,
        frame::Operation {
            target,
            op_id,
            kind,
        },
    )
}

/// Validates an operation, and returns its id, its command and its sealed body.
pub(crate) fn build(
    conversation: u64,
    operation: &frame::Operation,
    identity: &Identity,
    limits: &Limits,
    salt: Option<[u8; 16]>,
) -> Result<(ClientId, Operation, Bytes), Refusal> {
    let id = check::client_id("opId", &operation.op_id)?;
    check::conversation(conversation)?;
    if operation.target <= 0 {
        let missing = "`msgId` is missing: name the msg_id of a message";
        return Err(Refusal::new(Code::InvalidArgument, missing));
    }
    let (verb, emoji) = match &operation.kind {
        Some(Kind::Edited(edited)) => (check_edit(edited, limits).map(|()| Verb::Edit)?, ""),
        Some(Kind::Reacted(reacted)) => {
            let verb = if reacted.removed {
                Verb::Unreact
            } else {
                Verb::React
            };
            (verb, check_emoji(&reacted.emoji)?)
        }
        Some(Kind::Pinned(pinned)) if pinned.removed => (Verb::Unpin, ""),
        Some(Kind::Pinned(_)) => (Verb::Pin, ""),
        Some(Kind::Deleted(deleted)) if deleted.for_everyone => (Verb::Delete, ""),
        Some(Kind::Deleted(_)) | None => (Verb::Hide, ""),
    };
    let encoded = operation.encode_to_vec();
    let mut hash = blake3::Hasher::new();
    hash.update(&conversation.to_be_bytes()).update(&encoded);
    let mut digest = [0; 8];
    hash.finalize_xof().fill(&mut digest);
    let command = Operation {
        app: identity.app.clone(),
        op_id: Bytes::copy_from_slice(&id.0),
        conversation,
        action: Action {
            verb: verb.into(),
            target: operation.target,
            emoji: emoji.to_owned(),
            actor: identity.user.0,
            actor_name: identity.name.clone(),
            withdraws: false,
        },
        digest: u64::from_be_bytes(digest),
        ..Operation::default()
    };
    Ok((id, command, seal(body::SCHEME_OPERATION, salt, &encoded)))
}

fn check_edit(edited: &frame::Edited, limits: &Limits) -> Result<(), Refusal> {
    check::content(edited.content.as_ref())?;
    let bytes = edited
        .content
        .as_ref()
        .map_or(0, frame::Content::encoded_len);
    if bytes > limits.content_bytes as usize {
        let limit = limits.content_bytes;
        let long =
            format!("the content has {bytes} bytes; the limit is {limit}: send a media reference");
        return Err(Refusal::new(Code::ContentTooLarge, long));
    }
    check::count("mentions", edited.mentions.len(), limits.mentions)?;
    check::mentions(&edited.mentions)
}

/// Serves REACTIONS.
pub(crate) fn list_reactors(ex: &mut Exchange<'_>, get: frame::ReactionsGet) -> Served {
    ex.begin(Feature::Lookups)?;
    let conversation = check::conversation(get.conversation)?;
    if !get.emoji.is_empty() {
        check_emoji(&get.emoji)?;
    }
    let query = Box::new(ReactionQuery {
        msg_id: check::message_id("msgId", get.msg_id)?,
        emoji: get.emoji,
        from: check::position(&get.cursor)?.unwrap_or_default(),
        limit: ex.page_limit(get.limit),
    });
    ex.ask_page(ex.to_inbox(Read::Reactions {
        conversation,
        query,
    }))
}

fn check_emoji(emoji: &str) -> Result<&str, Refusal> {
    if emoji.is_empty() || emoji.len() > EMOJI_BYTES || emoji.chars().any(char::is_control) {
        let invalid = format!(
            "`emoji` must have 1 to {EMOJI_BYTES} bytes of UTF-8 without control characters"
        );
        return Err(Refusal::new(Code::InvalidArgument, invalid));
    }
    Ok(emoji)
}

/// Whether a reaction is more than one character, one emoji, or a known short name such as `:+1:` or `like`. Only
/// sessions decide this, because replicas may know different emoji.
pub(crate) fn is_text(reaction: &str) -> bool {
    /// The names of other chat services that no emoji has.
    const NAMES: [&str; 10] = [
        "like", "dislike", "love", "haha", "wow", "sad", "care", "laugh", "upvote", "downvote",
    ];
    let name = reaction
        .strip_prefix(':')
        .and_then(|it| it.strip_suffix(':'));
    let name = name.unwrap_or(reaction).to_ascii_lowercase();
    // Slack appends the skin tone.
    let name = match name.split_once("::skin-tone-") {
        Some((name, "2" | "3" | "4" | "5" | "6")) => name,
        _ => &name,
    };
    let is_name = NAMES.contains(&name) || emojis::get_by_shortcode(name).is_some();
    let symbol = reaction.trim_end_matches('\u{fe0f}');
    !is_name && symbol.chars().count() > 1 && emojis::get(reaction).is_none()
}
