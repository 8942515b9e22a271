//! Applies a mute in the app and the app's hook to a session's requests, just before they are
//! submitted. The hook decides about several messages at once, and they leave in the client's order.
//!
//! A command keeps the digest of what the client has sent, so a retry is recognized whatever the hook answers.

use bytes::Bytes;
use chat_proto::{
    body,
    error::{Code, Refusal},
    frame::{self, operation::Kind},
    ids::{ClientId, ConversationId},
};
use prost::Message as _;

use super::exchange::{Exchange, Served};
use super::interface::Output;
use super::question::Question;
use super::sanctions::check_not_muted;
use super::state::Session;
use super::work::{Held, Pending};
use crate::base::level::Feature;
use crate::base::time::Now;
use crate::rpc::request::{Request, ToShard};
use crate::rpc::verdict::Verdict;
use crate::schema::rows::action::Verb;

/// Charges a request, and submits it once the hook has decided about it and those before it.
pub(crate) fn submit_request(ex: &mut Exchange<'_>, pending: Pending, mut to: ToShard) {
    apply_mute(ex.session, ex.now, &mut to.request);
    let question = match ex.session.settings.hooks.takes_texts(&ex.identity().app) {
        Some(false) if matches!(&to.request, Request::Operation { op, .. } if op.is_text && !op.is_checked) =>
        {
            let text = "this app takes only an emoji or a short name as a reaction";
            apply_verdict(
                &mut to.request,
                Verdict::Refuse(Refusal::new(Code::Rejected, text)),
            );
            None
        }
        Some(false) => build_question(ex, &to.request),
        Some(true) => {
            build_question(ex, &to.request).or_else(|| build_text_question(ex, &to.request))
        }
        None => None,
    };
    if question.is_none() && ex.session.work.as_ref().is_none_or(|it| it.held.is_empty()) {
        return ex.ask(pending, to);
    }
    ex.start(pending);
    let (req, is_decided) = (ex.req, question.is_none());
    ex.session
        .work
        .get_or_insert_default()
        .held
        .push_back(Held {
            req,
            to,
            is_decided,
        });
    ex.out.extend(question.map(Box::new).map(Output::Hook));
}

/// Takes the hook's verdict on a request, and submits those that no longer wait. A profile needs no
/// deduplication, so its refusal is returned instead of being committed.
pub(crate) fn take_verdict(
    session: &mut Session,
    now: Now,
    req: u32,
    verdict: Verdict,
    out: &mut Vec<Output>,
) -> Served {
    let verdict = match verdict {
        Verdict::Replace(it) if it.extras.is_some() && !session.has(Feature::Extras) => {
            let early = "the app's replacement has `fields` or `more_files`, which need a finalized cluster";
            Verdict::Refuse(Refusal::new(Code::Rejected, early))
        }
        other => other,
    };
    let (mut served, mute) = (Ok(()), check_not_muted(session, now).err());
    if let Some(work) = &mut session.work
        && let Some(at) = work
            .held
            .iter()
            .position(|it| it.req == req && !it.is_decided)
    {
        work.held[at].is_decided = true;
        let request = &mut work.held[at].to.request;
        let mute = mute.filter(|_| matches!(request, Request::Account { .. }));
        match (request, mute.map_or(verdict, Verdict::Refuse)) {
            (Request::Account { .. }, Verdict::Refuse(refusal)) => {
                work.held.remove(at);
                served = Err(refusal);
            }
            (request, verdict) => apply_verdict(request, verdict),
        }
    }
    while let Some(held) =
        (session.work.as_mut()).and_then(|work| work.held.pop_front_if(|it| it.is_decided))
    {
        apply_mute_and_forward(session, now, held.req, held.to, out);
    }
    served
}

/// Submits a request that has waited in the session. A muted user's request carries its refusal to the shard.
pub(super) fn apply_mute_and_forward(
    session: &mut Session,
    now: Now,
    req: u32,
    mut to: ToShard,
    out: &mut Vec<Output>,
) {
    apply_mute(session, now, &mut to.request);
    session.forward(now, req, to, out);
}

fn apply_mute(session: &Session, now: Now, request: &mut Request) {
    let Err(refusal) = check_not_muted(session, now) else {
        return;
    };
    let is_covered = match request {
        Request::Send { .. } => true,
        Request::Operation { op, .. } => op.action.verb().adds_content(),
        Request::GroupOp { op, .. } => {
            session.has(Feature::PublicTexts) && op.public_texts().next().is_some()
        }
        _ => false,
    };
    if is_covered {
        apply_verdict(request, Verdict::Refuse(refusal));
    }
}

/// What the hook is asked about a request. One that is already refused has no body, and needs no verdict.
fn build_question(ex: &Exchange<'_>, request: &Request) -> Option<Question> {
    let (id, to, to_name, target, message) = match request {
        Request::Send { send, body, .. } => {
            let message = frame::Message::decode(body::open(body).ok()?.content).ok()?;
            (&send.client_id, send.to, send.to_name.clone(), 0, message)
        }
        Request::Operation { op, body, .. } if op.action.verb() == Verb::Edit => {
            let operation = frame::Operation::decode(body::open(body).ok()?.content).ok()?;
            let Kind::Edited(frame::Edited { content, mentions }) = operation.kind? else {
                return None;
            };
            let message = frame::Message {
                content,
                mentions,
                ..frame::Message::default()
            };
            (&op.op_id, op.conversation, None, op.action.target, message)
        }
        _ => return None,
    };
    Some(Question {
        req: ex.req,
        sender: ex.identity().clone(),
        id: ClientId::from_slice(id)?,
        to: ConversationId(to),
        to_name,
        target,
        message,
        texts: Vec::new(),
    })
}

/// What the hook is asked about a reaction, a change of a group or a profile.
fn build_text_question(ex: &Exchange<'_>, request: &Request) -> Option<Question> {
    let (id, to, target, texts) = match request {
        Request::Operation { op, .. } if op.action.verb() == Verb::React && !op.is_checked => (
            &op.op_id,
            op.conversation,
            op.action.target,
            vec![("reaction", &*op.action.emoji)],
        ),
        Request::GroupOp { op, .. } if !op.is_checked => {
            (&op.op_id, op.group, 0, op.public_texts().collect())
        }
        // A profile has no id, so its hash stands for it.
        Request::Account { account, .. } => {
            let hash = blake3::hash(&account.encode_to_vec());
            (
                &Bytes::copy_from_slice(&hash.as_bytes()[..16]),
                0,
                0,
                account.public_texts().collect(),
            )
        }
        _ => return None,
    };
    let id = ClientId(id[..].try_into().ok()?);
    (!texts.is_empty()).then(|| Question {
        req: ex.req,
        sender: ex.identity().clone(),
        id,
        to: ConversationId(to),
        to_name: None,
        target,
        message: frame::Message::default(),
        texts: texts
            .iter()
            .map(|&(field, text)| (field, text.to_owned()))
            .collect(),
    })
}

fn apply_verdict(request: &mut Request, verdict: Verdict) {
    let (body, is_checked, veto) = match request {
        Request::Send { send, body, .. } => (body, &mut send.is_checked, &mut send.veto),
        Request::Operation { op, body, .. } => (body, &mut op.is_checked, &mut op.veto),
        Request::GroupOp { op, body, .. } => (body, &mut op.is_checked, &mut op.veto),
        Request::Account { account, .. } => return account.mark_checked(),
        _ => return,
    };
    *is_checked = true;
    match verdict {
        Verdict::Allow => {}
        Verdict::Replace(content) => {
            *body = replace_content(body, content).expect("the session has sealed this body")
        }
        Verdict::Refuse(refusal) => (*body, *veto) = (Bytes::new(), Some(Box::new(refusal.into()))),
    }
}

/// Returns a sealed message or edit with its content replaced.
fn replace_content(sealed: &Bytes, content: frame::Content) -> Option<Bytes> {
    let (old, content) = (body::open(sealed).ok()?, Some(content));
    let new = if old.scheme == body::SCHEME_MESSAGE {
        frame::Message {
            content,
            ..frame::Message::decode(old.content).ok()?
        }
        .encode_to_vec()
    } else {
        let mut operation = frame::Operation::decode(old.content).ok()?;
        if let Some(Kind::Edited(edited)) = &mut operation.kind {
            edited.content = content;
        }
        operation.encode_to_vec()
    };
    Some(body::seal_short(old.scheme, &new))
}
