//! Answers a round of a merged search on the shard thread: it plans the scans, and then checks their candidates.

use std::collections::{BTreeMap, BTreeSet, btree_map::Entry};

use chat_proto::{
    codec::Encoding,
    ids::{ConversationId, MsgId, UserId},
};

use super::scan::{Candidate, ROWS, Scan, Scanned, Scans};
use super::searcher::Searcher;
use crate::replication::store::{Direction, Key, Range, ReadRows, Unreadable};
use crate::rpc::page::{HistoryFrom, Space};
use crate::rpc::search::cursor::Source;
use crate::rpc::search::round::{Findings, Hit, Round};
use crate::rpc::search::span::Span;
use crate::schema::rows::overlay::Overlay;
use crate::schema::rows::{family, keys};
use crate::schema::view::Stepped;
use crate::shard::conversation::history::read_postings;

/// The bytes that a message is assumed to have at least.
const MESSAGE_BYTES: usize = 64;
/// The most entries of a log that are scanned again for a result that had to wait.
const RESCAN_ROWS: u64 = if cfg!(test) { 8 } else { ROWS as u64 };

/// A round in progress.
#[derive(Clone, PartialEq)]
pub struct Visit {
    searcher: Searcher,
    round: Box<Round>,
    /// The span of each scan, without the positions that the user may not read.
    spans: Vec<Span>,
    /// Each unchecked candidate with the index of its span. The newest is the last.
    candidates: Vec<(usize, Candidate)>,
    /// The index and the first position of each part of a span whose further results wait.
    waiting: BTreeSet<(usize, u64)>,
    findings: Findings,
    space: Space,
    /// The result of the last scans.
    pub(crate) scanned: Option<Result<Vec<Scanned>, Unreadable>>,
}

impl std::fmt::Debug for Visit {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.round.fmt(f)
    }
}

impl Visit {
    pub(crate) fn new(user: UserId, app: String, round: Box<Round>) -> Box<Self> {
        Box::new(Self {
            searcher: Searcher {
                user,
                app,
                conversation: round.filter.conversation,
            },
            findings: Findings {
                number: round.number,
                ..Findings::default()
            },
            round,
            spans: Vec::new(),
            candidates: Vec::new(),
            waiting: BTreeSet::new(),
            space: Space::new(Encoding::Proto),
            scanned: None,
        })
    }

    pub(crate) const fn user(&self) -> UserId {
        self.searcher.user
    }

    pub(crate) fn finish(self) -> Box<Findings> {
        Box::new(self.findings)
    }

    /// Returns the scans whose result the next step needs, or `None` at the end.
    pub(crate) fn step(&mut self, rows: &impl ReadRows) -> Stepped<Option<Scans>> {
        let mut scans = Vec::new();
        match self.scanned.take().transpose()? {
            None => scans = self.plan(rows)?,
            Some(scanned) if self.candidates.is_empty() => self.take(rows, scanned)?,
            Some(_) => {}
        }
        self.check(rows)?;
        // An empty list of scans lets other work run before further candidates are checked.
        Ok(
            (!scans.is_empty() || !self.candidates.is_empty()).then(|| Scans {
                filter: self.round.filter.clone(),
                scans,
                bytes: usize::try_from(self.round.bytes).unwrap_or(usize::MAX),
            }),
        )
    }

    fn plan(&mut self, rows: &impl ReadRows) -> Stepped<Vec<Scan>> {
        let (mut scans, mut listed) = (Vec::new(), Vec::new());
        for (mut span, bytes) in std::mem::take(&mut self.round.spans) {
            // This thread reads the lists, so a round has one span of each.
            if matches!(
                span.source,
                Source::Groups | Source::Postings | Source::Overlays
            ) {
                if listed.contains(&span.source) {
                    self.findings.rest.push(span);
                    continue;
                }
                listed.push(span.source);
            }
            let extent = self.searcher.extent(rows, span.source)?;
            if span.source == Source::Groups {
                let logs = self.searcher.list_logs(rows, span.before)?.into_iter();
                self.findings.rest.extend(logs.map(|it| Span {
                    before: it.before,
                    ..Span::of(it.source)
                }));
            }
            (span.first, span.before) = (span.first.max(extent.first), span.before.min(extent.end));
            if span.first < span.before {
                let mut scan = Scan {
                    prefix: extent.prefix,
                    first: span.first,
                    before: span.before,
                    listed: None,
                    bytes: usize::try_from(bytes).unwrap_or(usize::MAX),
                    wanted: usize::MAX,
                };
                self.list_events(rows, span.source, &mut scan)?;
                scans.push(scan);
                self.spans.push(span);
            }
        }
        Ok(scans)
    }

    /// The key of an inbox's row about a message of the conversation.
    fn key(&self, family: u8, id: u64) -> Key {
        Key::posting(self.user().key().0, family, self.searcher.conversation, id)
    }

    /// Narrows the scan of one conversation to the events that its postings or overlays name.
    fn list_events(
        &self,
        rows: &impl ReadRows,
        source: Source,
        scan: &mut Scan,
    ) -> Result<(), Unreadable> {
        let (mut listed, mut limit) = (Vec::new(), ROWS);
        if source == Source::Postings {
            limit = scan.bytes.div_ceil(MESSAGE_BYTES).clamp(1, ROWS);
            let from = HistoryFrom::Before(MsgId(scan.before.cast_signed()));
            let conversation = ConversationId(self.searcher.conversation);
            let postings = read_postings(rows, self.user().key(), conversation, from, limit)?;
            listed.extend(
                postings
                    .iter()
                    .map(|(id, seq)| (id.0.cast_unsigned(), *seq)),
            );
        } else if source == Source::Overlays {
            let [from, to] = [scan.first, scan.before - 1].map(|id| self.key(family::OVERLAY, id));
            for (key, row) in rows.range(&Range {
                direction: Direction::Falling,
                ..keys::headers(from, to, limit)
            })? {
                let overlay = keys::decode::<Overlay>(&key, &row)?;
                // The edit of a hidden message has no event, so its number is that of another one.
                listed.push((
                    key.number(8),
                    if overlay.is_withdrawn() {
                        0
                    } else {
                        overlay.edit_seq
                    },
                ));
            }
        } else {
            return Ok(());
        }
        scan.first = listed.get(limit - 1).map_or(0, |it| it.0).max(scan.first);
        listed.retain(|(id, seq)| *id >= scan.first && *seq != 0);
        scan.listed = Some(listed);
        Ok(())
    }

    /// Splits each span into what was scanned and the rest.
    fn take(&mut self, rows: &impl ReadRows, all: Vec<Scanned>) -> Result<(), Unreadable> {
        self.findings.rest.extend(self.spans.drain(all.len()..));
        for (at, scanned) in all.into_iter().enumerate() {
            let span = self.spans[at];
            let mut rest = Span {
                before: scanned.floor,
                ..span
            };
            // Edits are in the order of their messages, so any of the rest can be newer.
            if !span.has_result() && !span.source.has_only_edits() {
                // An inbox gets imported messages in any order, but none of them is later than its import.
                let reached = if span.source == Source::Inbox {
                    scanned.reached_live
                } else {
                    scanned.reached
                };
                rest.newest = reached.unwrap_or(span.newest);
                rest.remaining = self.count_entries(rows, &rest)?;
                self.findings.entries += scanned.rows;
            } else {
                self.findings.rescanned += scanned.rows;
            }
            self.findings.scanned_bytes += scanned.bytes as u64;
            self.findings
                .rest
                .extend((rest.first < rest.before).then_some(rest));
            self.spans[at].first = scanned.floor;
            let is_new =
                |it: &Candidate| !span.has_result() || (it.id.0, it.position) <= span.order();
            self.candidates.extend(
                scanned
                    .candidates
                    .into_iter()
                    .filter(is_new)
                    .map(|it| (at, it)),
            );
        }
        self.candidates.sort_by_key(|(_, it)| (it.id, it.position));
        Ok(())
    }

    fn count_entries(&self, rows: &impl ReadRows, span: &Span) -> Result<u64, Unreadable> {
        if span.source != Source::Postings || span.first == span.before {
            return Ok(span.before - span.first);
        }
        let count = |family| {
            rows.count(
                &self.key(family, span.first),
                &self.key(family, span.before - 1),
            )
        };
        Ok(count(family::INCOMING)? + count(family::OWN)?)
    }

    /// Checks up to [`ROWS`] candidates, newest first. Once the answer is full, it looks only for the next result in
    /// each part of a span.
    fn check(&mut self, rows: &impl ReadRows) -> Stepped<()> {
        let (mut extents, mut checked) = (BTreeMap::new(), 0);
        while checked < ROWS
            && let Some((at, candidate)) = self.candidates.pop()
        {
            let mut span = Span {
                newest: candidate.id.0,
                next_result: candidate.position,
                remaining: 0,
                ..self.spans[at]
            };
            if matches!(span.source, Source::Inbox | Source::Log(_)) {
                let first = candidate.position - candidate.position % RESCAN_ROWS;
                (span.first, span.before) = (
                    span.first.max(first),
                    span.before.min(first.saturating_add(RESCAN_ROWS)),
                );
            }
            if self.waiting.contains(&(at, span.first)) {
                continue;
            }
            checked += 1;
            // The user may have lost access during the scan.
            let extent = match extents.entry(at) {
                Entry::Occupied(it) => it.into_mut(),
                Entry::Vacant(it) => it.insert(self.searcher.extent(rows, span.source)?),
            };
            let Some(event) =
                self.searcher
                    .show(rows, span.source, extent.access.as_ref(), candidate)?
            else {
                continue;
            };
            if self.findings.hits.len() < self.round.limit as usize && self.space.take(&event) {
                self.findings.hits.push(Hit { event, span });
            } else {
                self.findings.rest.push(span);
                self.waiting.insert((at, span.first));
            }
        }
        Ok(())
    }
}
