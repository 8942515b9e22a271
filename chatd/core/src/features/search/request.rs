//! Serves SEARCH in a session.

use chat_proto::{
    codec::Encoding,
    error::{Code, Refusal},
    frame,
    limits::Limits,
};

use crate::base::level::Feature;
use crate::replication::placement::map::ShardMap;
use crate::replication::router;
use crate::rpc::request::{GroupRead, Read, Request, ToShard};
use crate::rpc::search::cursor::{Cursor, unknown_cursor};
use crate::rpc::search::query::{Filter, Search};
use crate::rpc::session::{Identity, Origin};
use crate::session::check;
use crate::session::exchange::{Exchange, Served};
use crate::session::parts::Received;
use crate::session::search_pager::Pager;
use crate::session::work::Waiting;

/// The most searches in progress in a session, which holds their cursors and results.
const MAX_SEARCHES: usize = 8;

/// Serves SEARCH.
pub(crate) fn serve(ex: &mut Exchange<'_>, frame: frame::Search) -> Served {
    ex.begin(Feature::Search)?;
    if ex.session.has(Feature::MergedSearch) && Pager::accepts(&frame.cursor) {
        let pager = Pager::new(frame, ex.limits(), ex.session.encoding)?;
        ex.admit_page()?;
        if ex.session.count_searches() >= MAX_SEARCHES {
            let many = format!("this session has {MAX_SEARCHES} searches in progress: try again");
            return Err(Refusal::new(Code::Overloaded, many));
        }
        let received = Received::Search(Box::new(pager));
        let to = ex
            .session
            .plan_round(ex.now, ex.req, received)
            .expect("a page has a round");
        ex.submit_page(to, Waiting::Bulk);
        return Ok(());
    }
    let (search, session) = (check(&frame, ex.limits())?, &*ex.session);
    ex.ask_page(route(
        search,
        &session.map,
        ex.origin(),
        ex.identity(),
        session.encoding,
    ))
}

/// Validates SEARCH in one log.
pub(crate) fn check(frame: &frame::Search, limits: &Limits) -> Result<Box<Search>, Refusal> {
    Ok(Box::new(Search {
        cursor: Cursor::decode(&frame.cursor).ok_or_else(unknown_cursor)?,
        filter: Filter::check(frame)?,
        limit: check::page(frame.limit, limits),
    }))
}

/// Addresses a search to the shard that has its source.
pub(crate) fn route(
    search: Box<Search>,
    map: &ShardMap,
    origin: Origin,
    identity: &Identity,
    encoding: Encoding,
) -> ToShard {
    if let Some(group) = search.cursor.source.home() {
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
        epoch: map.epoch,
        request: Request::Read { origin, user, read },
    }
}
