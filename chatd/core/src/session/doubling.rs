//! Moves a session to the map of a doubling. Every leader drops its soft state when it splits, and no write of the
//! old epoch can commit any more, so the session continues as if all its shards had new leaders.

use std::{collections::BTreeMap, mem, sync::Arc};

use super::interface::Output;
use super::listener;
use super::parts::{Parts, Received};
use super::state::{Session, State};
use crate::base::time::Now;
use crate::replication::placement::map::ShardMap;
use crate::rpc::request::{Request, ToShard};
use crate::rpc::session::Identity;

impl Session {
    pub(super) fn change_map(&mut self, now: Now, map: Arc<ShardMap>, out: &mut Vec<Output>) {
        if map.epoch <= self.map.epoch {
            return;
        }
        if self.uses_voice() {
            for shard in self.map.shards() {
                listener::drop_floor(self, shard, out);
            }
        }
        let old = mem::replace(&mut self.map, map);
        let is_attached = matches!(self.state, State::Attaching { .. } | State::Live);
        let Some(user) = self.user().filter(|_| is_attached) else {
            return;
        };
        if let Some(resend) = &mut self.resend {
            resend.epoch = self.map.epoch;
        }
        if let Some(retry) = &mut self.retry {
            retry.shards.clear();
        }
        self.reroute_work(now, &old);
        let mut shards = self.list_homes(user, self.work.as_deref());
        shards.extend(self.work.iter().flat_map(|it| it.unanswered.shards()));
        for shard in shards {
            self.not_led(now, shard);
        }
        self.retry_requests(now, None, out);
    }

    /// Addresses all requests in flight by the new map, without submitting them.
    fn reroute_work(&mut self, now: Now, old: &ShardMap) {
        let level = self.progress.level;
        let (Some(work), Some(identity)) = (self.work.as_deref_mut(), self.identity.as_deref())
        else {
            return;
        };
        let map = &*self.map;
        work.fallbacks.clear();
        for (req, to) in work.unanswered.take_kept(old) {
            for to in reroute(to, old, map, identity, &mut work.parts) {
                let fallback = to.build_fallback(map, level);
                work.fallbacks.extend(fallback.map(|it| (req, it)));
                work.unanswered
                    .keep(now, req, &to, &self.settings.kept_bytes, true);
                work.unanswered.mark_last_repeated();
            }
        }
        for held in &mut work.held {
            held.to.reroute(map);
        }
        for (req, to) in mem::take(&mut work.waiting_reads) {
            for to in reroute(to, old, map, identity, &mut work.parts) {
                work.waiting_reads.push_back((req, to));
            }
        }
    }
}

/// The requests that replace one of the `old` map. A scattered read keeps the parts that have arrived, and asks the
/// heirs of the other shards.
fn reroute(
    mut to: ToShard,
    old: &ShardMap,
    map: &ShardMap,
    identity: &Identity,
    parts: &mut BTreeMap<u32, Parts>,
) -> Vec<ToShard> {
    let Request::ReadPart {
        origin,
        user,
        app,
        read,
    } = &to.request
    else {
        to.reroute(map);
        return vec![to];
    };
    let (origin, user) = (*origin, *user);
    let Some(parts) = parts.get_mut(&origin.req) else {
        return Vec::new();
    };
    let heirs = if let Received::Search(pager) = &mut parts.received {
        pager.narrow_round(map, identity);
        vec![pager.request(map, identity, origin)]
    } else {
        let reads = read.clone().divide(to.shard, old, map).into_iter();
        reads
            .map(|(shard, read)| {
                let app = app.clone();
                ToShard::new(
                    map,
                    shard,
                    Request::ReadPart {
                        origin,
                        user,
                        app,
                        read,
                    },
                )
            })
            .collect()
    };
    parts.missing.remove(&to.shard);
    parts.missing.extend(heirs.iter().map(|it| it.shard));
    heirs
}
