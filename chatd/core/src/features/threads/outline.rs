//! Reads the threads and pins of an encrypted group in two steps. Only the home has their index, and only the
//! reader's inbox knows which messages a block has dropped. The home therefore names the messages, and the inbox
//! shows those that it has. In other groups it adds the roots and pins that have expired at the home.

use std::mem::take;

use chat_proto::{
    frame::{self, Body},
    ids::MsgId,
};

use super::read::search_replies;
use super::rows::{self, List};
use crate::access::no_such_message;
use crate::replication::store::{ReadRows, Unreadable};
use crate::rpc::page::Space;
use crate::rpc::parts::Outline;
use crate::rpc::unread::OutlinedReply;
use crate::schema::rows::keys::Values as _;
use crate::schema::view::Stepped;
use crate::shard::conversation::locate::find_seq;
use crate::shard::conversation::transcript::Transcript;

/// Whether the home's page lacks a root or a pinned message that the reader's inbox may have, or may have hidden.
pub(crate) fn lacks_message(
    home: &Transcript<'_, impl ReadRows>,
    page: &Body,
) -> Result<bool, Unreadable> {
    Ok(match page {
        Body::PinsPage(_) | Body::ThreadPage(_) if home.may_lack_hidings() => true,
        Body::PinsPage(page) => page.pins.iter().any(|it| it.event.is_none()),
        Body::ThreadPage(page) if page.root.is_none() => {
            home.defers_to_inbox(MsgId(page.thread.as_ref().map_or(0, |it| it.root)))?
        }
        _ => false,
    })
}

/// Reduces the home's page to ids if the group is encrypted.
pub(crate) fn reduce_page(
    home: &Transcript<'_, impl ReadRows>,
    mut page: Body,
    is_encrypted: bool,
) -> Result<Outline, Unreadable> {
    let mut threads: &mut [frame::Thread] = &mut [];
    // A thread without replies exists only if the inbox has its root, which an outline also decides.
    let is_empty = matches!(&page, Body::ThreadPage(it) if it.events.is_empty() && it.thread.as_ref().is_some_and(|it| it.replies == 0));
    match &mut page {
        Body::PinsPage(page) if is_encrypted || home.may_lack_hidings() => {
            page.pins.iter_mut().for_each(|it| it.event = None)
        }
        Body::ThreadPage(page) if !is_encrypted && !is_empty => page.root = None,
        _ if !is_encrypted && !is_empty => {}

        Body::ThreadsPage(page) => threads = &mut page.threads,
        Body::ThreadPage(page) => {
            page.root = None;
            page.events.iter_mut().for_each(|it| it.what = None);
            threads = page.thread.as_mut_slice();
        }

        _ => {}
    }
    let mut replies = Vec::new();
    for thread in threads {
        thread.last_reply = None;
        replies.push(outline_replies(home, thread)?);
    }
    Ok(Outline {
        conversation: home.conversation,
        page,
        replies,
    })
}

/// The newest replies of a thread.
pub(super) fn outline_replies(
    home: &Transcript<'_, impl ReadRows>,
    thread: &frame::Thread,
) -> Result<Vec<OutlinedReply>, Unreadable> {
    let (root, mut newest) = (home.target(MsgId(thread.root)), Vec::new());
    search_replies(home.rows, &root, home.first_id, |id, _| {
        let is_deleted = home.rows.has(&rows::posting(&root, List::Deleted, id.0))?;
        newest.push(OutlinedReply { id, is_deleted });
        Ok(None)
    })?;
    Ok(newest)
}

/// Completes an outline with the messages of the reader's inbox.
pub(crate) fn complete_page(
    inbox: &Transcript<'_, impl ReadRows>,
    outline: &Outline,
    mut space: Space,
) -> Stepped<Body> {
    let mut body = outline.page.clone();
    match &mut body {
        Body::ThreadsPage(page) => {
            for (mut thread, newest) in take(&mut page.threads).into_iter().zip(&outline.replies) {
                if !complete_thread(inbox, &mut thread, newest)? {
                    continue;
                }
                if thread.last_reply.as_ref().is_some_and(|it| !space.take(it)) {
                    (page.more, page.next) = (true, page.threads.last().map_or(0, |it| it.root));
                    break;
                }
                page.threads.push(thread);
            }
        }
        Body::ThreadPage(page) => {
            if let Some(thread) = &mut page.thread {
                page.root = inbox.find(MsgId(thread.root))?;
                if let Some(newest) = outline.replies.first()
                    && !complete_thread(inbox, thread, newest)?
                    && page.root.is_none()
                {
                    return no_such_message();
                }
                thread.last_reply = None;
            }
            for named in take(&mut page.events) {
                let reply = if named.what.is_some() {
                    Some(named)
                } else {
                    inbox.find(MsgId(named.msg_id))?
                };
                if reply.as_ref().is_some_and(|it| !space.take(it)) {
                    (page.more, page.next) = (true, page.events.last().map_or(0, |it| it.msg_id));
                    break;
                }
                page.events.extend(reply);
            }
        }
        Body::PinsPage(page) => {
            for mut pin in take(&mut page.pins) {
                if pin.event.is_none() {
                    pin.event = inbox.find(MsgId(pin.msg_id))?.filter(|it| !it.deleted);
                }
                let Some(event) = &pin.event else { continue };
                if !space.take(event) {
                    (page.more, page.next) = (true, page.pins.last().map_or(0, |it| it.msg_id));
                    break;
                }
                page.pins.push(pin);
            }
            if !page.more || !page.pins.is_empty() {
                // The home's cursor may name a message that the reader never had.
                page.next = page.pins.last().map_or(0, |it| it.msg_id);
            }
        }
        _ => {}
    }
    Ok(body)
}

/// Finds a thread's last reply among its newest ones, and takes those that the inbox lacks out of its counts.
/// Returns false if the inbox has no reply at all.
pub(super) fn complete_thread(
    inbox: &Transcript<'_, impl ReadRows>,
    thread: &mut frame::Thread,
    newest: &[OutlinedReply],
) -> Result<bool, Unreadable> {
    let (mut has_reply, seen) = (false, thread.seen_up_to);
    for reply in newest {
        if let Some(seq) = find_seq(inbox.rows, &inbox.target(reply.id))? {
            has_reply = true;
            if thread.last_reply.is_none() && !reply.is_deleted {
                thread.last_reply = inbox.at(seq)?.filter(|it| !it.deleted);
            }
        } else if !reply.is_deleted {
            thread.replies = thread.replies.saturating_sub(1);
            thread.unread = thread.unread.saturating_sub((reply.id.0 > seen).into());
        }
    }
    if thread
        .last_reply
        .as_ref()
        .is_none_or(|it| it.msg_id <= seen)
    {
        thread.unread = 0;
    }
    Ok(has_reply || thread.replies > 0)
}
