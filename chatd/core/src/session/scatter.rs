//! Sends a read to several shards, or on to another one, under the client's request number.

use std::collections::BTreeSet;

use chat_proto::{frame::Body, ids::ShardId};

use super::interface::Output;
use super::parts::{Parts, Received};
use super::state::Session;
use crate::base::time::Now;
use crate::rpc::cost;
use crate::rpc::page::Space;
use crate::rpc::parts::{Part, PartRead, split_by_home};
use crate::rpc::request::{GroupRead, Read, Request, ToShard};
use crate::rpc::session::Origin;

/// How a read continues after a shard's part.
enum Next {
    Forward(ToShard),
    Scatter(Received, Vec<(ShardId, PartRead)>),
}

impl Session {
    /// Asks each shard for its part of a read.
    pub(crate) fn scatter(
        &mut self,
        now: Now,
        req: u32,
        received: Received,
        reads: Vec<(ShardId, PartRead)>,
        out: &mut Vec<Output>,
    ) {
        let Some(identity) = &self.identity else {
            return;
        };
        let (user, app) = (identity.user, identity.app.clone());
        let missing = reads.iter().map(|(shard, _)| *shard).collect();
        let work = self.work.get_or_insert_default();
        work.parts.insert(req, Parts { missing, received });
        for (shard, read) in reads {
            let request = Request::ReadPart {
                origin: Origin {
                    session: self.id,
                    req,
                },
                user,
                app: app.clone(),
                read,
            };
            self.forward(now, req, ToShard::new(&self.map, shard, request), out);
        }
    }

    /// The number of searches whose page is being filled.
    pub(crate) fn count_searches(&self) -> usize {
        let parts = self.work.iter().flat_map(|it| it.parts.values());
        parts
            .filter(|it| matches!(it.received, Received::Search(_)))
            .count()
    }

    /// Plans and charges the next round of a read that has several. Returns the parts if there is none.
    pub(crate) fn plan_round(
        &mut self,
        now: Now,
        req: u32,
        mut received: Received,
    ) -> Result<ToShard, Received> {
        let (Received::Search(pager), Some(identity)) = (&mut received, &self.identity) else {
            return Err(received);
        };
        if !pager.plan(&self.map, identity) {
            return Err(received);
        }
        let to = pager.request(
            &self.map,
            identity,
            Origin {
                session: self.id,
                req,
            },
        );
        self.spend(now, cost::search_round(pager.count_asked()));
        let (work, missing) = (self.work.get_or_insert_default(), [to.shard].into());
        work.parts.insert(req, Parts { missing, received });
        Ok(to)
    }

    /// Takes a shard's part of a read. Returns the answer once it is complete.
    pub(super) fn take_part(
        &mut self,
        now: Now,
        req: u32,
        shard: ShardId,
        part: Part,
        out: &mut Vec<Output>,
    ) -> Option<Body> {
        let work = self.work.as_mut()?;
        work.in_flight.get(&req)?;
        let origin = Origin {
            session: self.id,
            req,
        };
        let Some(parts) = work.parts.get_mut(&req) else {
            return self.continue_read(now, origin, part, out);
        };
        let units = match &part {
            Part::Threads(found) => Some(cost::SHARD_ASKED + found.examined),
            Part::Search(found) => Some(cost::scanned_entries(found.rescanned)),
            _ => None,
        };
        parts.add(shard, part, self.encoding).then_some(())?;
        work.unanswered.answered_at(req, shard);
        let complete = parts.missing.is_empty().then(|| work.parts.remove(&req));
        if let Some(units) = units {
            self.spend(now, units);
        }
        match complete??.received {
            Received::Threads { found, .. } if found.count_unchecked() > 0 => {
                self.spend(now, cost::page(found.count_unchecked(), 0));
                let to =
                    ToShard::read_inbox(&self.map, origin, self.user()?, Read::FoundThreads(found));
                self.forward(now, req, to, out);
                None
            }
            received => match self.plan_round(now, req, received) {
                Ok(to) => {
                    self.forward(now, req, to, out);
                    None
                }
                Err(received) => Some(received.merge(self.encoding)),
            },
        }
    }

    /// Asks the shards that a part refers to. Returns the answer if there are none.
    fn continue_read(
        &mut self,
        now: Now,
        origin: Origin,
        part: Part,
        out: &mut Vec<Output>,
    ) -> Option<Body> {
        let (next, req) = (self.plan_next(now, origin, part)?, origin.req);
        self.work.as_mut()?.unanswered.answered(req);
        match next {
            Next::Forward(to) => self.forward(now, req, to, out),
            Next::Scatter(received, reads) if reads.is_empty() => {
                return Some(received.merge(self.encoding));
            }
            Next::Scatter(received, reads) => self.scatter(now, req, received, reads, out),
        }
        None
    }

    /// Decides how a read continues, and charges that. Returns `None` for a late duplicate of a scattered part.
    fn plan_next(&mut self, now: Now, origin: Origin, part: Part) -> Option<Next> {
        let (identity, encoding) = (self.identity.as_ref()?, self.encoding);
        let to_home = |group, read| {
            Next::Forward(ToShard::read_group(
                &self.map, origin, identity, group, read,
            ))
        };
        Some(match part {
            Part::AskHome { group, from, limit } => to_home(
                group,
                GroupRead::History {
                    from,
                    limit,
                    encoding,
                },
            ),
            Part::ReactionsAtHome { group, query } => {
                to_home(group, GroupRead::Reactions(Box::new(query)))
            }
            Part::Report { report, body } => Next::Forward(ToShard {
                shard: self.map.shard_of(report.id.home()),
                epoch: self.map.epoch,
                request: Request::Report {
                    origin,
                    report,
                    body,
                },
            }),
            Part::AskInbox(outline) => {
                self.spend(now, cost::page(outline.count_replies(), 0));
                let read = Read::Outline(outline);
                Next::Forward(ToShard::read_inbox(&self.map, origin, self.user()?, read))
            }
            Part::Inbox { page, channels } => {
                self.spend(now, cost::page(channels.channels.len(), 0));
                let (pages, limit) = (vec![page], channels.limit);
                Next::Scatter(
                    Received::Conversations { pages, limit },
                    channels.by_home(&self.map),
                )
            }
            Part::InboxUnread {
                total,
                examined,
                channels,
            } => {
                self.spend(now, examined + cost::page(channels.len(), 0));
                let reads = split_by_home(&self.map, &channels, PartRead::Unread);
                Next::Scatter(Received::Unread(total), reads)
            }
            Part::DirectThreads {
                mut found,
                query,
                groups,
            } => {
                self.spend(now, found.examined);
                let homes: BTreeSet<_> = match groups {
                    Some(ids) => ids.iter().map(|it| self.map.shard_of(it.key())).collect(),
                    None => self.map.shards().collect(),
                };
                let reads = homes.into_iter().map(|it| (it, PartRead::Threads(query)));
                let limit = query.limit;
                found.truncate(limit as usize, Space::new(encoding));
                Next::Scatter(Received::Threads { found, limit }, reads.collect())
            }
            Part::Channels(_)
            | Part::Profiles(_)
            | Part::Search(_)
            | Part::Unread(_)
            | Part::Threads(_) => {
                return None;
            }
        })
    }
}
