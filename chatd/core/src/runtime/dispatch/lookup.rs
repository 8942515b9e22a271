//! Describes the reads for sessions as values. The shard thread runs a lookup for its result, and a
//! reader thread runs the same lookup to load its blocks into the cache.

use chat_proto::{
    codec::Encoding,
    error::Refusal,
    frame::{self, Body},
    ids::{DeviceId, GroupId, ShardId, UserId},
    limits::EVENT_BATCH_BYTES,
};

use super::reads::{self, ReadAnswer};
use super::scan::{Scan, Scanned};
use crate::access::{Actor, Visible, relations};
use crate::features::app_move;
use crate::features::ranking::read::{Noted, Ranker};
use crate::features::search::read::{Searching, Step};
use crate::features::search::visit::Visit;
use crate::replication::store::{ReadRows, UncachedRead, Unreadable};
use crate::rpc::parts::{Part, PartRead};
use crate::rpc::request::{GroupRead, Read};
use crate::rpc::service::app_move::{CutPage, MoveReply, PageRead};
use crate::rpc::service::{Query, Reply};
use crate::schema::rows::app_move::Origin;
use crate::schema::rows::{account, channel, erasure, family, keys};
use crate::schema::view::answer_of;
use crate::shard::conversation::{history, receipts};

/// The most receipts in one catch-up page.
const MAX_PAGE_RECEIPTS: usize = 256;

/// A read of a shard's state.
#[derive(Clone, Debug, PartialEq)]
pub enum Lookup {
    /// A page of an inbox.
    Inbox {
        /// The owner of the inbox.
        user: UserId,
        /// What is read.
        read: Read,
        /// The client's encoding, by which the page's size is limited.
        encoding: Encoding,
        /// The ranker that orders the page of a [`Read::Ranked`].
        ranker: Option<Ranker>,
    },
    /// The next step of a search.
    Search(Box<Searching>),
    /// The next step of a round of a merged search.
    SearchRound(Box<Visit>),
    /// A page of an export's cut, at this shard.
    Cut(ShardId, Box<PageRead>),
    /// That page once it is scanned.
    CutScanned(Option<Result<Box<CutPage>, Unreadable>>),
    /// The names of those users and groups that belong to an app.
    Names(String, Vec<u64>),
    /// The training samples of some sends.
    Samples(Noted),
    /// A page of a group, at its home.
    Group {
        /// The requesting user.
        user: UserId,
        /// The user's app.
        app: String,
        /// The group, whose home is this shard.
        group: GroupId,
        /// What is read.
        read: GroupRead,
    },
    /// This shard's part of a read that several shards answer.
    Part {
        /// The requesting user.
        user: UserId,
        /// The user's app.
        app: String,
        /// What is read.
        read: PartRead,
    },
    /// Events for a session that catches up.
    Events {
        /// The owner of the inbox.
        user: UserId,
        /// The last event that the session has.
        after: u64,
        /// The most events in the page.
        limit: usize,
    },
    /// Receipts for a session that catches up.
    Receipts {
        /// The owner of the marks.
        user: UserId,
        /// The last version of marks that the session has.
        after: u64,
    },
    /// Which of some users have written to a user, with no block between the two.
    Writers {
        /// The receiver.
        user: UserId,
        /// The possible writers.
        of: Vec<UserId>,
    },
    /// The rows that the command which begins a session needs.
    Device {
        /// The user who connects.
        user: UserId,
        /// The device, which may be new.
        device: DeviceId,
        /// The most devices of a user.
        devices: usize,
    },
    /// The rows that committed entries need. Nobody awaits a result.
    Rows(Vec<UncachedRead>),
    /// A query of the server API or the webhook dispatcher.
    Service {
        /// What is read.
        query: Query,
        /// The time that decides which events are due, in ms since 1970.
        now_ms: u64,
    },
}

/// The result of a [`Lookup`].
pub(crate) enum LookedUp {
    /// An answer, or a refusal.
    Page(Box<Result<Body, Refusal>>),
    /// A scan for a user, whose result the `rest` of the lookup needs.
    Scan {
        user: UserId,
        rest: Box<Lookup>,
        scan: Box<Scan>,
    },
    /// The events. If they do not follow the cursor, `oldest` is the first that the inbox has.
    Events { oldest: u64, events: Vec<Visible> },
    /// The receipts, which are the last ones if `done` is set.
    Receipts {
        receipts: Vec<frame::Receipt>,
        done: bool,
    },
    /// An answer that the session completes with other shards.
    Part(Box<Part>),
    /// Each user in the query, and whether that user has written.
    Writers(Vec<(UserId, bool)>),
    /// The device's cursor, if the device is known.
    Cursor(Option<u64>),
    /// The reply to a query.
    Service(Box<Reply>),
}

impl Lookup {
    /// The lookup that answers a read at a group's home.
    pub(crate) fn of_group(user: UserId, app: String, group: GroupId, read: GroupRead) -> Self {
        match read {
            GroupRead::Search { search, encoding } => {
                Self::Search(Searching::new(user, app, search, encoding))
            }
            read => Self::Group {
                user,
                app,
                group,
                read,
            },
        }
    }

    /// The lookup that answers a shard's part of a read.
    pub(crate) fn of_part(user: UserId, app: String, read: PartRead) -> Self {
        match read {
            PartRead::Search(round) => Self::SearchRound(Visit::new(user, app, round)),
            read => Self::Part { user, app, read },
        }
    }

    /// Takes the result of the scan for which the lookup has waited.
    pub(crate) fn resume(&mut self, scanned: Result<Scanned, Unreadable>) {
        let scanned = match scanned {
            Ok(Scanned::Cut(page)) => return *self = Self::CutScanned(Some(Ok(page))),
            Ok(Scanned::Search(candidates)) => Some(Ok(candidates)),
            Err(unreadable) => Some(Err(unreadable)),
        };
        match self {
            Self::Search(searching) => searching.scanned = scanned,
            Self::SearchRound(visit) => visit.scanned = scanned,
            Self::CutScanned(page) => *page = scanned.and_then(Result::err).map(Err),
            _ => {}
        }
    }

    /// Runs the lookup only to fill the cache. The shard meets any error when it repeats the read.
    pub fn warm(&self, rows: &impl ReadRows) {
        drop(self.run(rows));
    }

    pub(crate) fn run(&self, rows: &impl ReadRows) -> Result<LookedUp, Unreadable> {
        let answer = match self {
            Self::Inbox {
                user,
                read,
                encoding,
                ranker,
            } => answer_of(reads::read_inbox(
                rows,
                *user,
                read,
                *encoding,
                ranker.as_ref(),
            ))?,
            Self::Search(searching) => match answer_of(searching.clone().step(rows))? {
                Ok(Step::Scan(searching, scan)) => {
                    return Ok(LookedUp::Scan {
                        user: searching.user(),
                        rest: Box::new(Self::Search(searching)),
                        scan: Box::new(Scan::Search(scan)),
                    });
                }
                Ok(Step::Done(page)) => Ok(ReadAnswer::Page(Body::SearchPage(page))),
                Err(refusal) => Err(refusal),
            },
            Self::SearchRound(visit) => return step_round(rows, visit.clone()),
            Self::Cut(shard, read) => return plan_cut(rows, *shard, read),
            Self::CutScanned(page) => {
                let page = page.clone().transpose()?.map(|it| *it);
                return Ok(moved(MoveReply {
                    page,
                    ..MoveReply::default()
                }));
            }
            Self::Names(app, ids) => return app_move::read::names(rows, app, ids).map(moved),
            Self::Samples(noted) => return Ok(LookedUp::Service(Box::new(noted.samples(rows)?))),
            Self::Part { user, app, read } => {
                let part = reads::read_part(rows, Actor::reader(*user, app), read)?;
                return Ok(LookedUp::Part(Box::new(part)));
            }
            Self::Group {
                user,
                app,
                group,
                read,
            } => answer_of(reads::read_group(
                rows,
                Actor::reader(*user, app),
                *group,
                read,
            ))?,
            Self::Events { user, after, limit } => {
                let events = history::read_events(rows, *user, *after, *limit, EVENT_BATCH_BYTES)?;
                // If the cursor is below the retention low-water mark, the page begins with the inbox's oldest event.
                let oldest = match events.first() {
                    Some(first) => first.inbox_seq,
                    None => history::find_oldest_seq(rows, *user)?,
                };
                return Ok(LookedUp::Events { oldest, events });
            }
            Self::Receipts { user, after } => {
                let receipts = receipts::receipts_since(rows, *user, *after, MAX_PAGE_RECEIPTS)?;
                let done = receipts.len() < MAX_PAGE_RECEIPTS;
                return Ok(LookedUp::Receipts { receipts, done });
            }
            Self::Service { query, now_ms } => {
                let reply = reads::query(rows, *query, *now_ms)?;
                return Ok(LookedUp::Service(Box::new(reply)));
            }
            Self::Rows(reads) => {
                reads.iter().try_for_each(|it| load(rows, it))?;
                return Ok(LookedUp::Service(Box::new(Reply::Done)));
            }
            Self::Writers { user, of } => {
                let writers = of.iter().map(|&writer| {
                    let has_written = history::has_written(rows, *user, writer)?;
                    Ok((
                        writer,
                        has_written && !relations::separates(rows, *user, writer)?,
                    ))
                });
                return writers.collect::<Result<_, _>>().map(LookedUp::Writers);
            }
            Self::Device {
                user,
                device,
                devices,
            } => {
                history::find_head(rows, *user)?;
                erasure::load_erased(rows, *user)?;
                rows.get(&Origin::key(user.key()))?;
                rows.get(&account::revoked_device_key(*user, *device))?;
                channel::read_memberships(rows, *user)?;
                rows.range(&keys::all(user.key(), family::DEVICE, &[], devices + 1))?;
                return history::load_cursor(rows, *user, *device).map(LookedUp::Cursor);
            }
        };
        Ok(match answer {
            Ok(ReadAnswer::Part(part)) => LookedUp::Part(Box::new(part)),
            Ok(ReadAnswer::Page(page)) => LookedUp::Page(Box::new(Ok(page))),
            Err(refusal) => LookedUp::Page(Box::new(Err(refusal))),
        })
    }
}

fn load(rows: &impl ReadRows, read: &UncachedRead) -> Result<(), Unreadable> {
    match read {
        UncachedRead::Row(key) => rows.get(key).map(drop),
        UncachedRead::Range(range) => rows.range(range).map(drop),
    }
}

fn moved(reply: MoveReply) -> LookedUp {
    LookedUp::Service(Box::new(Reply::Move(Box::new(reply))))
}

fn plan_cut(rows: &impl ReadRows, shard: ShardId, read: &PageRead) -> Result<LookedUp, Unreadable> {
    Ok(match answer_of(app_move::read::plan(rows, shard, read))? {
        Ok(scan) => LookedUp::Scan {
            // The scans of an app's export count as those of one user.
            user: UserId::of(&read.app, ""),
            rest: Box::new(Lookup::CutScanned(None)),
            scan: Box::new(Scan::Cut(scan)),
        },
        Err(refusal) => LookedUp::Page(Box::new(Err(refusal))),
    })
}

fn step_round(rows: &impl ReadRows, mut visit: Box<Visit>) -> Result<LookedUp, Unreadable> {
    Ok(match answer_of(visit.step(rows))? {
        Ok(Some(scans)) => LookedUp::Scan {
            user: visit.user(),
            rest: Box::new(Lookup::SearchRound(visit)),
            scan: Box::new(Scan::Search(scans)),
        },
        Ok(None) => LookedUp::Part(Box::new(Part::Search(visit.finish()))),
        Err(refusal) => LookedUp::Page(Box::new(Err(refusal))),
    })
}
