//! Fills a page of SEARCH from all of a user's logs, newest first, for a session or for the server API.
//!
//! Each round asks one shard for the spans that can have the next results. A result is returned once no span can have a
//! newer one. Otherwise its span goes back into the cursor, and a later page reads it again. Where a scan ends depends
//! only on sizes and on visible results, so a cursor does not reveal that a text which the user may not see has matched.

use std::cmp::Reverse;

use chat_proto::{
    codec::Encoding,
    error::{Code, Refusal},
    frame,
    limits::Limits,
};

use super::check;
use crate::replication::placement::map::ShardMap;
use crate::rpc::page::Space;
use crate::rpc::parts::PartRead;
use crate::rpc::request::{Request, ToShard};
use crate::rpc::search::cursor::{Source, unknown_cursor};
use crate::rpc::search::query::{Filter, page_bytes};
use crate::rpc::search::round::{Findings, Hit, Round};
use crate::rpc::search::span::{self, CURSOR_BYTES, CURSOR_SPANS, Span};
use crate::rpc::session::{Identity, Origin};

/// The most rounds of a page, and the most spans of a round.
const ROUNDS: u32 = 128;
const ROUND_SPANS: usize = 128;
/// While a search has this many spans, it postpones those that would add many more.
const OPEN_SPANS: usize = if cfg!(test) { 128 } else { 2_048 };

/// A page that is being filled.
#[derive(Debug)]
pub struct Pager {
    filter: Filter,
    encoding: Encoding,
    limit: usize,
    open: Vec<Span>,
    /// The newest results so far, as many as fit into the page.
    hits: Vec<Hit>,
    /// The round in progress. Its spans are not in `open`.
    round: Option<Round>,
    rounds: u32,
    entries: u64,
    scanned_bytes: u64,
    page_bytes: u64,
}

impl Pager {
    /// Whether a cursor begins or continues a merged search, and is not that of a single log.
    #[must_use]
    pub fn accepts(cursor: &[u8]) -> bool {
        span::is_merged(cursor)
    }

    /// Validates SEARCH.
    pub(crate) fn new(
        frame: frame::Search,
        limits: &Limits,
        encoding: Encoding,
    ) -> Result<Self, Refusal> {
        let filter = Filter::check(&frame)?;
        if frame.cursor.len() > CURSOR_BYTES {
            let broad =
                "the search has results in too many places: add a word, a sender or a conversation";
            return Err(Refusal::new(Code::LimitExceeded, broad));
        }
        let open = match (frame.cursor.is_empty(), filter.conversation) {
            (true, 0) => [Source::Groups, Source::Inbox].map(Span::of).into(),
            (true, _) => [Source::Groups, Source::Overlays, Source::Postings]
                .map(Span::of)
                .into(),
            (false, _) => span::decode(frame.cursor)
                .filter(|it| it.len() <= CURSOR_SPANS)
                .ok_or_else(unknown_cursor)?,
        };
        Ok(Self {
            page_bytes: page_bytes(&filter) as u64,
            filter,
            encoding,
            limit: check::page(frame.limit, limits) as usize,
            open,
            hits: Vec::new(),
            round: None,
            rounds: 0,
            entries: 0,
            scanned_bytes: 0,
        })
    }

    /// Plans the next round. Returns false if the page is complete. Each page has at least one round.
    pub(crate) fn plan(&mut self, map: &ShardMap, identity: &Identity) -> bool {
        // The groups are listed first, so that one round reads all logs of a shard.
        self.open
            .sort_by_key(|it| Reverse((it.order(), it.source == Source::Groups)));
        let mut due = self.find_due();
        if self.rounds > 0
            && (due.is_empty() || self.rounds >= ROUNDS || self.scanned_bytes >= self.page_bytes)
        {
            return false;
        }
        let shard_of = |at: &usize| map.shard_of(self.open[*at].source.owner(identity.user));
        let shard = due.first().map(shard_of);
        due.retain(|at| Some(shard_of(at)) == shard);
        due.truncate(ROUND_SPANS);
        let spans = due.iter().map(|at| self.open[*at]);
        self.rounds += 1;
        self.round = Some(Round {
            number: self.rounds,
            filter: self.filter.clone(),
            spans: spans
                .map(|it| (it, self.share_bytes(&it, due.len())))
                .collect(),
            bytes: self.page_bytes - self.scanned_bytes,
            limit: u32::try_from(self.limit).unwrap_or(u32::MAX),
        });
        for at in due.into_iter().rev() {
            self.open.swap_remove(at);
        }
        true
    }

    /// The indexes of the sorted spans that can have a result for this page.
    fn find_due(&self) -> Vec<usize> {
        let mut due = Vec::new();
        let mut waiting = 0;
        let mut is_blocked = false;
        for (at, span) in self
            .open
            .iter()
            .enumerate()
            .filter(|(_, it)| !self.postpones(it))
        {
            if waiting + self.count_hits_from(span.newest) >= self.limit {
                break;
            }
            // A result is not read again while a span that was not scanned yet would make it wait again.
            due.extend((!is_blocked || !span.has_result()).then_some(at));
            is_blocked |= !span.has_result();
            waiting += usize::from(span.has_result());
        }
        due
    }

    fn count_hits_from(&self, id: i64) -> usize {
        self.hits.partition_point(|it| it.span.newest >= id)
    }

    fn postpones(&self, span: &Span) -> bool {
        // The results count too. Otherwise reading them would end the postponement, and they would wait for ever.
        self.open.len() + self.hits.len() >= OPEN_SPANS
            && matches!(span.source, Source::Groups | Source::Inbox)
            && !span.has_result()
    }

    /// The bytes of a span that a round of `spans` spans scans. They start small and grow, because a common word
    /// needs only the end of each log.
    fn share_bytes(&self, span: &Span, spans: usize) -> u64 {
        let least = self
            .page_bytes
            .div_ceil(self.open.len().max(ROUND_SPANS) as u64);
        if span.has_result() {
            self.page_bytes
        } else if span.source.has_only_edits() {
            self.page_bytes.div_ceil(16)
        } else if span.before == u64::MAX {
            least
        } else {
            let grown = (3 * self.scanned_bytes).min(self.page_bytes - self.scanned_bytes);
            least.max(grown / spans as u64)
        }
    }

    /// The request of the round that was planned last.
    pub(crate) fn request(&self, map: &ShardMap, identity: &Identity, origin: Origin) -> ToShard {
        let round = self.round.clone().expect("a round is planned");
        let user = identity.user;
        let source = round.spans.first().map_or(Source::Inbox, |it| it.0.source);
        ToShard {
            shard: map.shard_of(source.owner(user)),
            epoch: map.epoch,
            request: Request::ReadPart {
                origin,
                user,
                app: identity.app.clone(),
                read: PartRead::Search(Box::new(round)),
            },
        }
    }

    /// Leaves to later rounds the spans that a newer map puts in another shard than the round's first.
    pub(crate) fn narrow_round(&mut self, map: &ShardMap, identity: &Identity) {
        let Some(round) = &mut self.round else { return };
        let shard_of = |span: &Span| map.shard_of(span.source.owner(identity.user));
        let shard = round.spans.first().map(|it| shard_of(&it.0));
        let moved = round
            .spans
            .extract_if(.., |it| Some(shard_of(&it.0)) != shard);
        self.open.extend(moved.map(|(span, _)| span));
    }

    /// The spans of the round in progress.
    pub(crate) fn count_asked(&self) -> usize {
        self.round.as_ref().map_or(0, |it| it.spans.len())
    }

    /// Takes the answer to the round in progress. Returns false for any other answer.
    pub fn take(&mut self, findings: Findings) -> bool {
        if self
            .round
            .take_if(|it| it.number == findings.number)
            .is_none()
        {
            return false;
        }
        self.entries += findings.entries;
        self.scanned_bytes += findings.scanned_bytes;
        self.open.extend(findings.rest);
        self.hits.extend(findings.hits);
        self.hits.sort_by_key(|it| Reverse(it.span.order()));
        let mut space = Space::new(self.encoding);
        let too_long = self
            .hits
            .iter()
            .take(self.limit)
            .position(|it| !space.take(&it.event));
        self.limit = too_long.unwrap_or(self.limit);
        self.keep_hits(self.limit);
        true
    }

    /// Leaves all but the newest results to a later page.
    fn keep_hits(&mut self, count: usize) {
        for Hit { span, .. } in self.hits.drain(count.min(self.hits.len())..).rev() {
            self.open.retain(|it| !span.contains(it));
            self.open.push(span);
        }
    }

    /// Returns the page. If the caller `merges` several cursors, postponed spans get one of their own. Otherwise
    /// their results come late.
    #[must_use]
    pub fn finish(mut self, merges: bool) -> frame::SearchPage {
        let (postponed, open): (Vec<_>, _) = self.open.iter().partition(|it| self.postpones(it));
        self.open = open;
        let reached = self.open.iter().map(|it| it.newest).max().unwrap_or(0);
        self.keep_hits(self.count_hits_from(reached));
        let mut others = Vec::new();
        if merges && !postponed.is_empty() {
            others.push(span::encode(&postponed));
        } else {
            self.open.extend(postponed);
        }
        frame::SearchPage {
            events: self.hits.into_iter().map(|it| it.event).collect(),
            next: span::encode(&self.open),
            more: !self.open.is_empty(),
            others,
            reached,
            scanned: self.entries,
            remaining: self
                .open
                .iter()
                .fold(0, |sum, it| it.remaining.saturating_add(sum)),
        }
    }
}
