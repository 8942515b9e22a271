//! Serves reads of applied state: pages for requests and for catching up, and the rows that an
//! attaching session needs. Cached data is read at once, and other reads wait for a reader thread.

use chat_proto::{
    codec::Encoding,
    error::{Code, Refusal},
    frame::Body,
    ids::{GroupId, SessionId, UserId},
};

use super::Leading;
use crate::features::support::read::with_sessions;
use crate::replication::store::{CachedRead as _, ShardStore, Unreadable};
use crate::rpc::cost;
use crate::rpc::parts::{PartEpoch, PartRead};
use crate::rpc::request::{GroupRead, Read};
use crate::rpc::service::Query;
use crate::rpc::session::{Attach, Origin, ToSession};
use crate::runtime::dispatch::lookup::{LookedUp, Lookup};
use crate::runtime::dispatch::scan::Scanned;
use crate::runtime::interface::Effect;
use crate::runtime::reads::cold_reads::{Purpose, Warming};
use crate::runtime::refusals::{too_many_reads, too_many_scans};
use crate::runtime::shared::Shared;
use crate::shard::leader::delivery::Wanted;

impl<S: ShardStore> Leading<'_, S> {
    /// Reads the page that a session waits for.
    pub(crate) fn page(&mut self, shared: &mut Shared, session: SessionId, wanted: Wanted) {
        let lookup = match wanted {
            Wanted::Events {
                user, after, limit, ..
            } => Lookup::Events { user, after, limit },
            Wanted::Receipts { user, after } => Lookup::Receipts { user, after },
        };
        self.look_up(shared, lookup, Purpose::Page(session));
    }

    pub(crate) fn read(&mut self, shared: &mut Shared, origin: Origin, user: UserId, read: Read) {
        let feed = self.leader.delivery.feed(origin.session);
        let encoding = feed.map_or(Encoding::Proto, |feed| feed.encoding);
        let lookup = self
            .leader
            .features
            .plan_read(shared.now, user, read, encoding);
        self.look_up(shared, lookup, Purpose::Answer(origin));
    }

    pub(super) fn read_part(
        &mut self,
        shared: &mut Shared,
        origin: Origin,
        user: UserId,
        app: String,
        read: PartRead,
    ) {
        let lookup = Lookup::of_part(user, app, read);
        self.look_up(shared, lookup, Purpose::Answer(origin));
    }

    /// Answers a query of the server API or the webhook dispatcher.
    pub(crate) fn query(&mut self, shared: &mut Shared, origin: Origin, query: Query) {
        let now_ms = shared.now.unix_ms;
        self.look_up(
            shared,
            Lookup::Service { query, now_ms },
            Purpose::Answer(origin),
        );
    }

    pub(super) fn read_group(
        &mut self,
        shared: &mut Shared,
        origin: Origin,
        user: UserId,
        app: String,
        group: GroupId,
        read: GroupRead,
    ) {
        let mut purpose = Purpose::Answer(origin);

        if let GroupRead::Marks { follow, .. } = read {
            // The latest MARKS decides the subscription, so earlier ones complete first, even if that
            // blocks on the disk.
            for older in shared
                .cold_reads
                .take_marks(self.state.id, origin.session, group)
            {
                self.warmed(shared, older);
            }
            purpose = Purpose::Marks {
                origin,
                user,
                group,
                follow,
            };
        }
        let lookup = Lookup::of_group(user, app, group, read);
        self.look_up(shared, lookup, purpose);
    }

    /// Starts attaching a session, by loading the rows that its command will read.
    pub(crate) fn prepare(&mut self, shared: &mut Shared, attach: Attach) {
        let user = attach.identity.user;
        let device = attach.device;
        let rate_limiter = &mut self.leader.rate_limiter;
        if attach.reattach.is_none()
            && let Err(wait_ms) =
                rate_limiter.charge_session_start(&shared.settings, shared.now, user)
        {
            let often = "this user connects too often: try again later";
            let refusal = Refusal {
                retry_after_ms: Some(wait_ms),
                ..Refusal::new(Code::RateLimited, often)
            };
            return shared.out.tell(attach.session, ToSession::Close(refusal));
        }
        // Applying an older attachment detaches the session, which would cancel this one's read.
        self.leader.sessions.cancel_attach(attach.session);
        // An older attachment that waits for the disk could otherwise finish after this one and replace it.
        let mut older = shared.cold_reads.take_attaches(self.state.id, &attach);
        older.retain(|older| *older != attach.session);
        for older in older {
            shared.counters.replaced += 1;
            shared.out.tell(older, ToSession::Replaced);
        }
        let devices = self.state.settings.as_ref().map_or(0, |set| set.devices);
        let lookup = Lookup::Device {
            user,
            device,
            devices: devices as usize,
        };
        self.look_up(shared, lookup, Purpose::Attach(Box::new(attach)));
    }

    /// Starts the read for a session's presence subscription to these users.
    pub(crate) fn subscribe(
        &mut self,
        shared: &mut Shared,
        origin: Origin,
        user: UserId,
        of: Vec<UserId>,
    ) {
        let feed = self.leader.delivery.feed(origin.session);
        if feed.is_none_or(|feed| feed.user != user) {
            // The session is attached to an earlier leader, and must reattach.
            return shared
                .out
                .tell(origin.session, ToSession::NotLed(self.state.id));
        }
        // The latest subscription wins, so earlier ones complete first, even if that blocks on the
        // disk.
        for older in shared
            .cold_reads
            .take_subscriptions(self.state.id, origin.session)
        {
            self.warmed(shared, older);
        }
        let lookup = Lookup::Writers { user, of };
        self.look_up(shared, lookup, Purpose::Subscribe(origin));
    }

    /// Runs a lookup at once if its data is cached, and otherwise has a reader thread load the data first.
    pub(super) fn look_up(&mut self, shared: &mut Shared, lookup: Lookup, purpose: Purpose) {
        if let Some(found) = self.find(&lookup) {
            return self.found(shared, purpose, found);
        }
        if shared.cold_reads.free_slots() == 0 {
            return self.refuse_or_queue_cold_read(shared, purpose);
        }
        if let Purpose::Page(session) = purpose {
            self.leader.delivery.hold(session);
        }
        shared.counters.cold_reads += 1;
        let ticket = shared
            .cold_reads
            .warm(self.state.id, lookup.clone(), purpose);
        shared.effects().push(Effect::Warm {
            shard: self.state.id,
            ticket,
            lookup: Box::new(lookup),
        });
    }

    /// Completes a cold read. If its blocks were evicted again, this thread blocks on the disk, because
    /// a read is warmed only once.
    pub(crate) fn warmed(&mut self, shared: &mut Shared, waiting: Warming) {
        let Warming {
            lookup, purpose, ..
        } = waiting;
        if let Purpose::Page(session) = purpose {
            self.leader.delivery.release(session);
        }
        let found = self.find(&lookup).unwrap_or_else(|| {
            shared.counters.repeated_misses += 1;
            lookup.run(self.state.replica.store())
        });
        self.found(shared, purpose, found);
    }

    /// Continues a read with the result of its scan.
    pub(crate) fn scanned(
        &mut self,
        shared: &mut Shared,
        mut waiting: Warming,
        scanned: Result<Scanned, Unreadable>,
    ) {
        waiting.lookup.resume(scanned);
        self.look_up(shared, waiting.lookup, waiting.purpose);
    }

    /// Runs a lookup on cached data. Returns `None` if it would have to wait for the disk.
    fn find(&self, lookup: &Lookup) -> Option<Result<LookedUp, Unreadable>> {
        let cached = self.state.replica.store().cached();
        let found = lookup.run(&cached);
        (!cached.missed_cache()).then_some(found)
    }

    fn found(
        &mut self,
        shared: &mut Shared,
        purpose: Purpose,
        found: Result<LookedUp, Unreadable>,
    ) {
        match (purpose, found) {
            (Purpose::Answer(origin), Ok(LookedUp::Page(page))) => answer(shared, origin, *page),
            (
                Purpose::Marks {
                    origin,
                    user,
                    group,
                    follow,
                },
                Ok(LookedUp::Page(page)),
            ) => {
                let page = page.and_then(|page| {
                    let sessions = &mut self.leader.sessions;
                    if follow {
                        sessions.subscribe(group, origin.session, user)?;
                    } else {
                        sessions.unsubscribe(group, origin.session);
                    }
                    Ok(page)
                });
                answer(shared, origin, page);
            }
            (Purpose::Answer(Origin { session, req }), Ok(LookedUp::Part(part))) => {
                let shard = self.state.id;
                let epoch = PartEpoch(self.state.epoch());
                shared.out.tell(
                    session,
                    ToSession::Part {
                        req,
                        shard,
                        part,
                        epoch,
                    },
                );
            }
            (Purpose::Answer(origin), Ok(LookedUp::Scan { user, rest, scan })) => {
                let shard = self.state.id;
                match shared.cold_reads.scan(shard, user, *rest, origin) {
                    Some(ticket) => shared.effects().push(Effect::Scan {
                        shard,
                        ticket,
                        scan,
                    }),
                    None => shared.out.refuse(origin, too_many_scans()),
                }
            }
            (Purpose::Answer(origin), Ok(LookedUp::Service(reply))) => shared
                .out
                .reply(origin, with_sessions(&self.leader.delivery, *reply)),
            (Purpose::Subscribe(origin), Ok(LookedUp::Writers(users))) => {
                let (features, mut cx) = self.features(shared);
                features.presence.subscribed(&mut cx, origin, &users);
            }
            (
                Purpose::Answer(origin)
                | Purpose::Subscribe(origin)
                | Purpose::Marks { origin, .. },
                Err(unreadable),
            ) => {
                // A corrupt block does not stop the shard from accepting messages, but the reader must
                // be told.
                let why = format!("{unreadable}: contact the server's operator");
                shared.out.refuse(origin, Refusal::new(Code::Damaged, why));
            }
            (Purpose::Page(session), Ok(LookedUp::Events { oldest, events })) => {
                if let Some(feed) = self.leader.delivery.feed(session) {
                    let bytes = events.iter().map(|event| event.body.content.len()).sum();
                    let units = cost::caught_up(events.len(), bytes);
                    self.leader.rate_limiter.caught_up(
                        &shared.settings,
                        shared.now,
                        feed.user,
                        units,
                    );
                }
                // Skipped events were not delivered, so no later ACK may mark them.
                if let Some(head) = self.leader.delivery.events_page(session, oldest, events)
                    && let Some(feed) = self.leader.delivery.feed(session)
                {
                    let sessions = &mut self.leader.sessions;
                    sessions.pass_gap(shared.now.mono_ms, feed.user, feed.device, head);
                }
            }
            (Purpose::Page(session), Ok(LookedUp::Receipts { receipts, done })) => {
                if let Some(feed) = self.leader.delivery.feed(session) {
                    let units = cost::marks_caught_up(receipts.len());
                    self.leader.rate_limiter.caught_up(
                        &shared.settings,
                        shared.now,
                        feed.user,
                        units,
                    );
                }
                self.leader.delivery.receipts_page(session, receipts, done);
            }
            (Purpose::Attach(attach), Ok(LookedUp::Cursor(cursor))) => {
                self.admit(shared, attach, cursor);
            }
            // An unreadable row must not be treated as absent, so the shard stops.
            (Purpose::Page(_) | Purpose::Attach(_), Err(unreadable)) => {
                self.state.stop(unreadable.to_string());
            }
            (_, Ok(_)) => unreachable!("a lookup finds what it is made for"),
        }
    }

    /// Refuses or queues a cold read for which no slot is free.
    fn refuse_or_queue_cold_read(&mut self, shared: &mut Shared, purpose: Purpose) {
        let refusal = too_many_reads();
        match purpose {
            Purpose::Answer(origin)
            | Purpose::Subscribe(origin)
            | Purpose::Marks { origin, .. } => {
                shared.out.refuse(origin, refusal);
            }
            Purpose::Page(session) => {
                self.leader.delivery.hold(session);
                shared.cold_reads.queue_page(self.state.id, session);
            }
            Purpose::Attach(attach) => {
                if let Err(attach) = shared.cold_reads.queue_attach(self.state.id, attach) {
                    shared.out.tell(attach.session, ToSession::Close(refusal));
                }
            }
        }
    }
}

fn answer(shared: &mut Shared, origin: Origin, page: Result<Body, Refusal>) {
    match page {
        Ok(body) => {
            let req = origin.req;
            shared
                .out
                .tell(origin.session, ToSession::Answer { req, body });
        }
        Err(refusal) => shared.out.refuse(origin, refusal),
    }
}
