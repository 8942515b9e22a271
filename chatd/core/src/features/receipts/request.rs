//! Serves MARK and MARKS in a session.

use chat_proto::{
    error::{Code, Refusal},
    frame,
    ids::MsgId,
};

use crate::rpc::request::{GroupRead, Request};
use crate::session::check;
use crate::session::exchange::{Exchange, Served};
use crate::session::work::Waiting;

/// The most groups whose marks one session follows. One more is LIMIT_EXCEEDED.
const MAX_FOLLOWED: usize = 32;

/// Serves MARK.
pub(crate) fn mark(ex: &mut Exchange<'_>, mark: frame::Mark) -> Served {
    let (conversation, seen) = (
        check::conversation(mark.conversation)?,
        MsgId(mark.seen_up_to),
    );
    if seen.0 <= 0 {
        let none = "`seenUpTo` must be the msg_id of a message";
        return Err(Refusal::new(Code::OutOfRange, none));
    }
    let led_ms = ex.session.led_ms(ex.now);
    ex.session
        .progress
        .marked(ex.now, led_ms, conversation, seen);
    let (session, user) = (ex.session.id, ex.user());
    ex.signal(Request::Mark {
        session,
        user,
        conversation,
        seen,
    });
    Ok(())
}

/// Serves MARKS, which also adds or cancels a receipt subscription. A cancellation takes effect with the
/// answer. Until then the group's home may still have the subscription, and is told if the session ends.
pub(crate) fn marks(ex: &mut Exchange<'_>, get: &frame::MarksGet) -> Served {
    ex.begin(None)?;
    let (group, follow) = (check::group("group", get.group)?, get.follow);
    let (cursor, limit) = (check::cursor(&get.cursor)?, ex.page_limit(get.limit));
    ex.admit_page()?;
    let followed = &mut ex.session.work.get_or_insert_default().followed;
    if follow && followed.len() >= MAX_FOLLOWED && !followed.contains_key(&group) {
        let many = format!("a session follows the marks of {MAX_FOLLOWED} groups at most");
        return Err(Refusal::new(Code::LimitExceeded, many));
    }
    if follow || followed.contains_key(&group) {
        followed.insert(group, ex.req);
    }
    let to = ex.to_home(
        group,
        GroupRead::Marks {
            follow,
            cursor,
            limit,
        },
    );
    ex.submit_page(to, Waiting::Marks { group, follow });
    Ok(())
}
