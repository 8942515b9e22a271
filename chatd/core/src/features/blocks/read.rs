//! Lists the users whom a user has blocked.

use bytes::Bytes;
use chat_proto::{error::Code, frame, ids::UserId};

use crate::access::masks;
use crate::replication::store::ReadRows;
use crate::schema::rows::block::{BLOCKS, key};
use crate::schema::rows::keys::values::Named;
use crate::schema::rows::{family, keys};
use crate::schema::view::{Stepped, refuse};

/// A page of the users whom `owner` has blocked, by id.
pub(crate) fn page(
    rows: &impl ReadRows,
    owner: UserId,
    cursor: &Bytes,
    limit: usize,
) -> Stepped<frame::BlockedPage> {
    let mut range = keys::all(owner.key(), family::BLOCK, &[BLOCKS], limit + 1);
    match cursor.len() {
        0 => {}
        8 => range.from = keys::behind(&key(owner, BLOCKS, UserId(keys::word(cursor, 0)))),
        _ => {
            let foreign = "that is not a cursor of this list: begin without one";
            return refuse(Code::InvalidArgument, foreign);
        }
    }
    let found = rows.range(&range)?;
    let mut page = frame::BlockedPage {
        more: found.len() > limit,
        ..frame::BlockedPage::default()
    };
    for (key, row) in found.iter().take(limit) {
        page.next = Bytes::copy_from_slice(&key.sub()[1..]);
        let (user, mut named) = (key.number(1), keys::decode::<Named>(key, row)?);
        if masks::of(rows).hides(UserId(user), named.since_id)? {
            named.name.clear();
        }
        page.users.push(frame::Member {
            user,
            name: String::from_utf8_lossy(&named.name).into_owned(),
            ..frame::Member::default()
        });
    }
    Ok(page)
}
