//! The state that a session needs to continue at a new leader: the client's position and the unanswered
//! requests.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use chat_proto::{
    event::Event,
    frame::Body,
    ids::{ConversationId, MsgId, ShardId, UserId},
};

use super::restrictions::Restrictions;
use super::vouching::Vouching;
use crate::base::level::{Feature, Level};
use crate::base::time::Now;
use crate::replication::placement::map::ShardMap;
use crate::rpc::request::{Class, Request, ToShard};
use crate::rpc::restriction::Restriction;
use crate::rpc::session::{Resume, ToSession};

/// How long an unanswered request is retried before the client is told to try again. The session itself
/// waits longer. An unresponsive leader is detected after 1.5 s, so the client learns of it within 2 s.
const PATIENCE_MS: u64 = 1_000;
/// The bytes of requests that a session keeps for retries. A single larger request is kept too. Requests
/// beyond this are refused when their leader fails.
const KEPT_BYTES: usize = 256 * 1024;
/// During a doubling, a session waits this many times as long and keeps this many times as much.
const DOUBLING_FACTOR: u8 = 8;
/// The most bytes that all sessions of a node together keep for retries.
const ALL_KEPT_BYTES: usize = 64 * 1024 * 1024;
/// Within this time a leader has logged a MARK or is known to have failed.
const MARK_MS: u64 = 10_000;
/// The most MARKs that are kept from the last `MARK_MS`. The oldest are dropped first.
const MAX_MARKS: usize = 256;

/// The client's position in its inbox, and the other state that a new leader needs.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    /// Counts the attachments.
    pub(super) attachment: u32,
    /// When HELLO came, in seconds.
    pub(super) hello_s: u32,
    /// The log index at which the session first attached, or 0 before that.
    pub(super) first: u64,
    /// What the client has received. Before the first attachment, it is the position that the client
    /// claimed.
    pub(super) resume: Option<Resume>,
    pub(super) acked: u64,
    /// The highest feature level that the user's shard has reported.
    pub(super) level: Level,
    pub(crate) vouching: Vouching,
    subscriptions: Option<Box<Subscriptions>>,
}

/// State that only some sessions have.
#[derive(Debug, Default)]
struct Subscriptions {
    /// The position at which the session continued after a GAP, or 0.
    gap: u64,
    /// The users whose presence the client watches.
    watched: Vec<UserId>,
    /// The client's recent MARKs, with their times.
    marks: VecDeque<(u64, ConversationId, MsgId)>,
    /// The time of the newest MARK that was dropped because of the bound.
    forgotten_ms: Option<u64>,
    /// The device's name from HELLO.
    device_name: String,
    /// The user's tokens that were issued before this time are revoked.
    pub(crate) tokens_not_before_ms: u64,
    /// The user's blocks and limits.
    restrictions: Restrictions,
}

impl Progress {
    /// Notes the feature level and the message ids in a message from a shard.
    pub(super) fn observe(&mut self, message: &ToSession) {
        if let ToSession::Attached(attached) = message {
            self.level = self.level.max(attached.shard.level);
        }
        if self.level.has(Feature::Vouching) {
            self.vouching.observe(message);
        }
    }

    /// Remembers a MARK for a new leader. Marks age only up to `led_ms`, when the shard last had a leader.
    pub(crate) fn marked(
        &mut self,
        now: Now,
        led_ms: u64,
        conversation: ConversationId,
        seen: MsgId,
    ) {
        let written_ms = led_ms.saturating_sub(MARK_MS);
        let subscriptions = self.subscriptions.get_or_insert_default();
        let known = subscriptions
            .marks
            .iter()
            .find(|(_, other, _)| *other == conversation);
        let seen = known.map_or(seen, |(.., known)| seen.max(*known));
        subscriptions
            .marks
            .retain(|(sent_ms, other, _)| *other != conversation && *sent_ms >= written_ms);
        if subscriptions.marks.len() >= MAX_MARKS {
            subscriptions.forgotten_ms =
                subscriptions.marks.pop_front().map(|(sent_ms, ..)| sent_ms);
        }
        subscriptions
            .marks
            .push_back((now.mono_ms, conversation, seen));
    }

    pub(crate) fn watches(&mut self, users: &[UserId]) {
        if !users.is_empty() || self.subscriptions.is_some() {
            self.subscriptions.get_or_insert_default().watched = users.to_vec();
        }
    }

    pub(super) fn name_device(&mut self, name: &str) {
        if !name.is_empty() {
            name.clone_into(&mut self.subscriptions.get_or_insert_default().device_name);
        }
    }

    pub(super) fn device_name(&self) -> String {
        self.subscriptions
            .as_ref()
            .map_or_else(String::new, |subscriptions| {
                subscriptions.device_name.clone()
            })
    }

    pub(super) fn revoke_tokens(&mut self, not_before_ms: u64) {
        let known = &mut self
            .subscriptions
            .get_or_insert_default()
            .tokens_not_before_ms;
        *known = not_before_ms.max(*known);
    }

    pub(super) fn restrict(&mut self, news: Restriction) {
        if let Restriction::Level(level) = news {
            self.level = self.level.max(Level(level));
        }
        // Every new leader reports the blocks, and an empty report must not cost an idle session memory.
        if news.is_empty() && self.subscriptions.is_none() {
            return;
        }
        self.subscriptions
            .get_or_insert_default()
            .restrictions
            .update(news);
    }

    /// What restricts the user in groups. Most sessions have nothing.
    pub(crate) fn restrictions(&self) -> Option<&Restrictions> {
        self.subscriptions.as_ref().map(|it| &it.restrictions)
    }

    pub(super) fn tokens_not_before_ms(&self) -> u64 {
        self.subscriptions
            .as_ref()
            .map_or(0, |subscriptions| subscriptions.tokens_not_before_ms)
    }

    /// Records the end of a GAP, after which the session continues.
    pub(super) fn set_gap(&mut self, gap: u64) {
        self.subscriptions.get_or_insert_default().gap = gap;
    }

    pub(super) fn gap(&self) -> u64 {
        self.subscriptions
            .as_ref()
            .map_or(0, |subscriptions| subscriptions.gap)
    }

    /// The users whose presence the client watches.
    pub(super) fn watched(&self) -> &[UserId] {
        self.subscriptions
            .as_ref()
            .map_or(&[], |subscriptions| &subscriptions.watched)
    }

    /// The recent MARKs to repeat to a new leader, because the previous one may not have logged them. It is
    /// `None` if some of them were dropped.
    pub(super) fn marks_to_resend(
        &mut self,
        now: Now,
        led_ms: u64,
    ) -> Option<Vec<(ConversationId, MsgId)>> {
        let written_ms = led_ms.saturating_sub(MARK_MS);
        let Some(subscriptions) = &mut self.subscriptions else {
            return Some(Vec::new());
        };
        if subscriptions
            .forgotten_ms
            .is_some_and(|at| at >= written_ms)
        {
            return None;
        }
        subscriptions
            .marks
            .retain(|(sent_ms, ..)| *sent_ms >= written_ms);
        let again = subscriptions
            .marks
            .iter_mut()
            .map(|(sent_ms, conversation, seen)| {
                *sent_ms = now.mono_ms;
                (*conversation, *seen)
            });
        Some(again.collect())
    }

    /// The last event that the client was sent, or already had when it connected.
    pub(super) fn given(&self) -> u64 {
        self.resume.map_or(0, |resume| resume.inbox_seq)
    }

    /// Returns the events that the client does not have yet, and advances its position past them. An earlier leader may
    /// have sent some of the same events.
    ///
    /// # Errors
    /// If events are missing between the client's position and these.
    pub(super) fn new_events<'a>(&mut self, events: &'a [Event]) -> Result<&'a [Event], ()> {
        let Some(has) = &mut self.resume else {
            return Ok(events);
        };
        let known = events.partition_point(|event| event.inbox_seq <= has.inbox_seq);
        let new = &events[known..];
        if let (Some(first), Some(last)) = (new.first(), new.last()) {
            if first.inbox_seq != has.inbox_seq + 1 {
                return Err(());
            }
            has.inbox_seq = last.inbox_seq;
        }
        Ok(new)
    }

    /// Advances the client's position by a RECEIPT or a GAP, and returns whether that is new. Other signals always are.
    pub(super) fn advance_by_signal(&mut self, signal: &Body) -> bool {
        let Some(has) = &mut self.resume else {
            return true;
        };
        match signal {
            Body::Receipt(receipt) if receipt.to_version > 0 => {
                let is_new = receipt.to_version > has.marks_version;
                has.marks_version = has.marks_version.max(receipt.to_version);
                is_new
            }
            Body::Gap(gap) => {
                let is_new = gap.head > has.inbox_seq;
                has.inbox_seq = has.inbox_seq.max(gap.head);
                self.set_gap(gap.head.max(self.gap()));
                is_new
            }
            _ => true,
        }
    }
}

/// The retry state for shards whose leader has changed or is unknown.
#[derive(Debug, Default)]
pub(super) struct RetryState {
    pub(super) due_ms: Option<u64>,
    /// When the session renews its presence and receipt subscriptions.
    pub(super) renew_ms: Option<u64>,
    /// Since when this node has known no leader of the user's own shard.
    pub(super) away_ms: Option<u64>,
    /// Whether the client was told that other nodes may serve it.
    pub(super) leaves: bool,
    /// For each shard that is waited for, when it was last retried.
    pub(super) shards: BTreeMap<ShardId, Option<u64>>,
}

/// A request without an answer.
#[derive(Debug)]
struct Asked {
    req: u32,
    /// The time from which the request is refused if its shard has no leader.
    until_ms: u64,
    shard: ShardId,
    /// `None` if the request exceeded the bytes that are kept for retries.
    kept: Option<Kept>,
    /// Whether the request was submitted again.
    is_repeated: bool,
}

/// A request that is kept for a retry. It counts against the node's limit until it is dropped.
#[derive(Debug)]
struct Kept {
    request: Request,
    all: Arc<AtomicUsize>,
}

impl Drop for Kept {
    fn drop(&mut self) {
        self.all
            .fetch_sub(self.request.describe().content_bytes, Ordering::Relaxed);
    }
}

/// A session's unanswered requests, in the order of submission.
#[derive(Debug, Default)]
pub(super) struct Unanswered {
    asked: VecDeque<Asked>,
    bytes: usize,
}

impl Unanswered {
    /// Records a submitted request, and keeps it for retries if it fits. `all` counts the kept bytes of the whole node.
    pub(super) fn keep(
        &mut self,
        now: Now,
        req: u32,
        to: &ToShard,
        all: &Arc<AtomicUsize>,
        is_doubling: bool,
    ) {
        let factor = if is_doubling { DOUBLING_FACTOR } else { 1 };
        let bytes = to.request.describe().content_bytes;
        let fits = (self.bytes == 0 || self.bytes + bytes <= KEPT_BYTES * usize::from(factor))
            && all.load(Ordering::Relaxed) + bytes <= ALL_KEPT_BYTES;
        let kept = fits.then(|| {
            self.bytes += bytes;
            all.fetch_add(bytes, Ordering::Relaxed);
            Kept {
                request: to.request.clone(),
                all: Arc::clone(all),
            }
        });
        self.asked.push_back(Asked {
            req,
            until_ms: now.mono_ms + PATIENCE_MS * u64::from(factor),
            shard: to.shard,
            kept,
            is_repeated: false,
        });
    }

    pub(super) fn answered(&mut self, req: u32) {
        let at = self.asked.iter().position(|asked| asked.req == req);
        let asked = at.and_then(|at| self.asked.remove(at));
        let kept = asked.and_then(|asked| asked.kept);
        self.bytes -= kept.map_or(0, |kept| kept.request.describe().content_bytes);
    }

    /// Forgets one shard's part of a read. A read has no bytes that count as kept.
    pub(super) fn answered_at(&mut self, req: u32, shard: ShardId) {
        self.asked.retain(|it| (it.req, it.shard) != (req, shard));
    }

    /// The requests whose shard is awaited, and that have waited too long for a leader or were not kept.
    pub(super) fn late(
        &self,
        now: Now,
        led: Option<ShardId>,
        waits_for: impl Fn(ShardId) -> bool,
    ) -> Vec<u32> {
        let is_old = |asked: &Asked| now.mono_ms >= asked.until_ms;
        let late = |asked: &&Asked| {
            waits_for(asked.shard)
                && (asked.kept.is_none() || (led != Some(asked.shard) && is_old(asked)))
        };
        let late = self.asked.iter().filter(late);
        late.map(|asked| asked.req).collect()
    }

    /// The requests to a shard that exceeded the bytes kept for retries. Nobody will answer them.
    pub(super) fn not_kept(&self, shard: ShardId) -> Vec<u32> {
        let all = self.asked.iter();
        let lost = all.filter(|asked| asked.shard == shard && asked.kept.is_none());
        lost.map(|asked| asked.req).collect()
    }

    /// Marks a shard's unanswered requests as repeated, and returns the kept ones for resubmission.
    pub(super) fn repeat(&mut self, shard: ShardId) -> impl Iterator<Item = Request> {
        let asked = self.asked.iter_mut().filter(move |it| it.shard == shard);
        asked.filter_map(|asked| {
            asked.is_repeated = true;
            Some(asked.kept.as_ref()?.request.clone())
        })
    }

    /// Removes the kept requests, which `map` has routed, and returns them in their order.
    pub(super) fn take_kept(&mut self, map: &ShardMap) -> Vec<(u32, ToShard)> {
        let kept = self
            .asked
            .iter()
            .filter_map(|it| {
                let request = it.kept.as_ref()?.request.clone();
                Some((it.req, ToShard::new(map, it.shard, request)))
            })
            .collect();
        self.asked.retain(|it| it.kept.is_none());
        self.bytes = 0;
        kept
    }

    /// Records that the answer to an earlier attempt of the newest request may still come.
    pub(super) fn mark_last_repeated(&mut self) {
        if let Some(asked) = self.asked.back_mut() {
            asked.is_repeated = true;
        }
    }

    /// The shard of each request.
    pub(super) fn shards(&self) -> impl Iterator<Item = ShardId> {
        self.asked.iter().map(|it| it.shard)
    }

    /// Whether the request writes, and another attempt may still be in flight behind the answered one.
    pub(super) fn may_yet_be_done(&self, req: u32) -> bool {
        let asked = self.asked.iter().find(|it| it.req == req && it.is_repeated);
        let kept = asked.and_then(|asked| asked.kept.as_ref());
        kept.is_some_and(|it| it.request.describe().class == Class::Write)
    }

    pub(super) fn shard_of(&self, req: u32) -> Option<ShardId> {
        let asked = self.asked.iter().find(|asked| asked.req == req);
        asked.map(|asked| asked.shard)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rpc::session::Origin;
    use crate::runtime::fixtures::simulated::nth;

    /// The per-session limit alone would let memory grow with the number of sessions.
    #[test]
    fn requests_that_are_kept_have_a_bound_for_the_whole_node() {
        let (all, shard) = (Arc::default(), ShardId(1));
        let request = Request::Send {
            origin: Origin {
                session: nth(1),
                req: 1,
            },
            send: Box::default(),
            body: vec![0; KEPT_BYTES].into(),
        };
        let to = ToShard {
            shard,
            epoch: 1,
            request,
        };
        let mut sessions: Vec<Unanswered> = Vec::new();
        let is_kept = |sessions: &mut Vec<Unanswered>| {
            let mut unanswered = Unanswered::default();
            unanswered.keep(Now::default(), 1, &to, &all, false);
            let is_kept = unanswered.not_kept(shard).is_empty();
            sessions.push(unanswered);
            is_kept
        };
        assert!((0..ALL_KEPT_BYTES / KEPT_BYTES).all(|_| is_kept(&mut sessions)));
        assert!(!is_kept(&mut sessions));
        // One more fits once another request has its answer, or its session has ended.
        sessions[0].answered(1);
        assert!(is_kept(&mut sessions) && !is_kept(&mut sessions));
        sessions.pop();
        sessions.pop();
        assert!(is_kept(&mut sessions));
    }
}
