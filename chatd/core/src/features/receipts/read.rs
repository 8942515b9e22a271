//! Reads the marks of a group's members.

use bytes::Bytes;
use chat_proto::{error::Code, frame, ids::UserId};

use crate::access::{GroupAccess, masks};
use crate::features::groups::read::page;
use crate::replication::store::ReadRows;
use crate::schema::rows::erasure::{self, Erased};
use crate::schema::rows::keys::Values as _;
use crate::schema::rows::marks::{self, MemberMark};
use crate::schema::view::{Stepped, refuse};

/// MARKS: what members have read, at most `limit` behind `cursor`.
pub(crate) fn member_marks(
    store: &impl ReadRows,
    group: &GroupAccess,
    cursor: &Bytes,
    limit: usize,
) -> Stepped<frame::MarksPage> {
    if group.row.channel {
        let none = "a channel has no receipts: CONVERSATIONS has your own read mark";
        return refuse(Code::Unsupported, none);
    }
    let page = page(store, group, cursor, limit)?;
    let mut out = frame::MarksPage {
        group: group.id.0,
        more: page.len() > limit,
        ..Default::default()
    };
    let has_erasures = erasure::load_state(store)?.has_erasures;
    for (inbox, member) in page.into_iter().take(limit) {
        let mark: MemberMark = store
            .load(&marks::member_mark_key(group.id, inbox))?
            .unwrap_or_default();
        let erased = match has_erasures {
            true => masks::of(store).erased(UserId(member.user))?,
            false => Erased::default(),
        };
        // A group that was created again shows no mark from before its deletion.
        let current = |id| {
            if id > group.row.deleted_through {
                id
            } else {
                0
            }
        };
        out.marks
            .extend((!erased.is_closed).then(|| frame::MemberMark {
                user: member.user,
                delivered_up_to: erased.of_new_account(current(mark.delivered)),
                seen_up_to: erased.of_new_account(current(mark.seen)),
            }));
        out.next = Bytes::copy_from_slice(&inbox.0.to_be_bytes());
    }
    Ok(out)
}
