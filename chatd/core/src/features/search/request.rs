//! Serves SEARCH in a session.

use chat_proto::{
    codec::Encoding,
    error::{Code, Refusal},
    frame,
    limits::Limits,
    search::QueryError,
};

use super::{cursor::Cursor, message::Search};
use crate::{
    level::Feature,
    message::{Identity, Origin},
    placement::map::ShardMap,
    request::{GroupRead, Read, Request, ToShard},
    router,
    session::{
        check,
        exchange::{Exchange, Served},
    },
};

/// Serves SEARCH.
pub(crate) fn serve(ex: &mut Exchange<'_>, frame: frame::Search) -> Served {
    ex.begin(Feature::Search)?;
    let (search, session) = (check(frame, ex.limits())?, &*ex.session);
    ex.ask_page(route(
        search,
        &session.map,
        ex.origin(),
        ex.identity(),
        session.encoding,
    ))
}

/// Validates SEARCH.
pub(crate) fn check(frame: frame::Search, limits: &Limits) -> Result<Box<Search>, Refusal> {
    let unknown = "`cursor` is not the cursor of a search: begin with an empty one";
    let search = Search {
        cursor: Cursor::decode(&frame.cursor)
            .ok_or_else(|| Refusal::new(Code::InvalidArgument, unknown))?,
        query: frame.query,
        conversation: frame.conversation,
        sender: frame.sender,
        attachments: frame.attachments,
        limit: check::page(frame.limit, limits),
    };
    match search.parse() {
        Ok(_) => Ok(Box::new(search)),
        Err(empty @ QueryError::Empty) => {
            Err(Refusal::new(Code::InvalidArgument, empty.to_string()))
        }
        Err(large) => Err(Refusal::new(Code::LimitExceeded, large.to_string())),
    }
}

/// Addresses a search to the shard that has its source.
pub(crate) fn route(
    search: Box<Search>,
    map: &ShardMap,
    origin: Origin,
    identity: &Identity,
    encoding: Encoding,
) -> ToShard {
    if let Some(group) = search.cursor.home() {
        return ToShard::read_group(
            map,
            origin,
            identity,
            group,
            GroupRead::Search { search, encoding },
        );
    }
    let (user, read) = (identity.user, Read::Search(search));
    ToShard {
        shard: router::of_user(map, user),
        request: Request::Read { origin, user, read },
    }
}
