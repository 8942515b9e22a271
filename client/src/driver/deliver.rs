//! Passes the session's outputs to the application, the queue file and the counters.

use std::{sync::atomic::Ordering, time::Duration};

use chat_wire::{frame, ids::ClientId};

use super::state::{Driver, End};
use crate::{
    ConnectError, Connected, Endpoint, Incoming, RequestError, SendError,
    session::{Attached, Output},
    shared::Who,
};

/// An event that arrives later than this indicates a backlog.
const LATE_EVENT_MS: u64 = 1_000;
/// A backlog counts as over when no late event has arrived for this long.
const BACKLOG_PAUSE_MS: u64 = 2_000;

impl Driver {
    /// Delivers all outputs. Returns the end of the connection if one of them ends it.
    pub(super) fn deliver(&mut self) -> Option<End> {
        if self.outputs.is_empty() {
            return None;
        }
        let mut outputs = std::mem::take(&mut self.outputs);
        let mut end = None;
        let mut freed = 0;
        for output in outputs.drain(..) {
            if let Some(this) = self.output(output, &mut freed) {
                end.get_or_insert(this);
            }
        }
        self.outputs = outputs;
        if freed > 0 {
            self.shared.send_permits.add_permits(freed);
        }
        self.publish_counts();
        end
    }

    fn output(&mut self, output: Output, freed: &mut usize) -> Option<End> {
        let arrivals = &self.shared.arrivals;
        match output {
            Output::Attached(attached) => self.attached(attached),
            Output::ServerTime(ms) => {
                self.choice.answered();
                self.shared.clock.observe_server_time(ms);
            }
            Output::Events(events) => {
                if let Some(last) = events.last() {
                    self.observe_delay(last.event.ts_ms);
                }
                arrivals.push_events(events);
            }
            Output::Channels(items) => arrivals.push_channels(items),
            Output::AccountData(entry) => arrivals.push_signal(Incoming::AccountData(entry)),
            Output::Gap(oldest, head) => arrivals.push_gap(oldest, head),
            Output::Receipt {
                receipt,
                marks_version,
            } => arrivals.push_receipt(receipt, marks_version),
            Output::MarkConfirmed {
                conversation,
                seen_up_to,
            } => arrivals.confirm_mark(conversation, seen_up_to),
            Output::Presence(presence) => arrivals.push_signal(Incoming::Presence(presence)),
            Output::Typing(typing) => arrivals.push_signal(Incoming::Typing(typing)),
            Output::Signal(it) => arrivals.push_signal(Incoming::Signal(crate::arrivals::Signal {
                conversation: chat_wire::ids::ConversationId(it.conversation),
                user: chat_wire::ids::UserId(it.user),
                kind: it.r#type,
                data: it.data,
            })),
            Output::Floor(floor) => self.shared.voice.floor(floor),
            Output::Voice(voice) => self.shared.voice.voice(voice),
            Output::TokenExpiring { in_ms } => self.token_expires(Duration::from_millis(in_ms)),
            Output::Sent { ticket, id, sent } => self.finished(ticket, id, true, Ok(sent), freed),
            Output::SendRefused {
                ticket,
                id,
                refused,
            } => {
                let error = SendError::Refused { id, refused };
                self.finished(ticket, id, false, Err(error), freed);
            }
            Output::Abandoned { ticket, id } => {
                self.finished(ticket, id, false, Err(SendError::Abandoned { id }), freed);
            }
            Output::Answered { ticket, answer } => {
                if let Some(waiting) = self.requests.remove(&ticket) {
                    // Nobody waits any more: the answer is of no use.
                    drop(waiting.send(answer.map(|body| *body).map_err(RequestError::Refused)));
                }
            }
            Output::Goaway {
                within_ms,
                endpoint,
            } => {
                let pause = rand::random_range(0..=within_ms);
                self.leave_at_ms = Some(self.now_ms() + pause);
                self.next_endpoint = self.allowed(&endpoint);
            }
            Output::Lost {
                reason,
                retry_after_ms: pause_ms,
            } => return Some(End::Lost { reason, pause_ms }),
            Output::Silent => {
                self.choice.went_silent(self.transport_kind);
                return Some(End::lost("the server is silent: no answer to a heartbeat"));
            }
            Output::Refused(refused) => {
                return Some(End::Final(ConnectError::Refused(refused)));
            }
            Output::Replaced => return Some(End::Final(ConnectError::Replaced)),
        }
        None
    }

    fn observe_delay(&self, sent_ms: u64) {
        let now_ms = self.shared.clock.now_ms();
        let is_late = now_ms.saturating_sub(sent_ms) > LATE_EVENT_MS;
        let until_ms = if is_late {
            now_ms + BACKLOG_PAUSE_MS
        } else {
            0
        };
        self.shared
            .behind_until_ms
            .store(until_ms, Ordering::Relaxed);
    }

    /// Accepts an endpoint that the server names, unless it would downgrade the connection from TLS
    /// to plaintext. An endpoint without a scheme uses the current transport.
    fn allowed(&self, endpoint: &str) -> Option<Endpoint> {
        let endpoint: Endpoint = endpoint.parse().ok()?;
        // That is this machine, and not the server's.
        if endpoint.is_loopback() && !self.config.endpoint.is_loopback() {
            return None;
        }
        if let Endpoint::Any { host, port } = endpoint {
            return Some(self.config.endpoint.moved_to(host, port));
        }
        let plain =
            |endpoint: &Endpoint| matches!(endpoint, Endpoint::WebSocket { tls: false, .. });
        (!plain(&endpoint) || plain(&self.config.endpoint)).then_some(endpoint)
    }

    fn finished(
        &mut self,
        ticket: u64,
        id: ClientId,
        acknowledged: bool,
        answer: Result<frame::Sent, SendError>,
        freed: &mut usize,
    ) {
        *freed += 1;
        if self.writer.is_some() {
            self.finished.push((id, acknowledged));
        }
        if let Some(waiting) = self.sends.remove(&ticket) {
            drop(waiting.send(answer));
        } else if let Err(error) = answer {
            // A message of an earlier process: nobody else can be told.
            tracing::warn!(%error, "a message from the queue is not sent");
        }
    }

    /// Records finished messages in the queue file. Their number is bounded by the queue.
    pub(super) fn persist_finished(&mut self) {
        if let Some(writer) = &self.writer {
            let mut written = 0;
            for (id, acknowledged) in &self.finished {
                if !writer.finished(*id, *acknowledged) {
                    break;
                }
                written += 1;
            }
            self.finished.drain(..written);
        }
    }

    fn attached(&mut self, attached: Attached) {
        self.choice.answered();
        self.shared
            .clock
            .observe_server_time(attached.server_time_ms);
        self.shared
            .content_bytes
            .store(attached.limits.content_bytes, Ordering::Relaxed);
        self.shared
            .frame_bytes
            .store(attached.limits.frame_bytes, Ordering::Relaxed);
        *self
            .shared
            .who
            .lock()
            .unwrap_or_else(std::sync::PoisonError::into_inner) = Who {
            user: attached.user,
            name: attached.name.clone(),
            limits: attached.limits,
            inbox_head: attached.inbox_head,
            is_plain: self.transport_kind == crate::TransportKind::WebSocket,
            capabilities: attached.capabilities,
            generation: attached.generation,
        };
        self.shared.counts.connects.fetch_add(1, Ordering::Relaxed);
        let connected = Connected {
            session: attached.session,
            user: attached.user,
            name: attached.name,
            generation: attached.generation,
            inbox_head: attached.inbox_head,
            transport: self.transport_kind,
            attempts: self.attempts,
        };
        self.shared.arrivals.push_connected(
            connected,
            attached.cursor,
            attached.marks_version,
            attached.highest_id,
        );
        if let Some(ready) = self.ready.take()
            && ready.send(Ok(())).is_err()
        {
            // Whoever wanted the client is gone.
            self.shared.start_closing();
        }
    }

    fn publish_counts(&self) {
        let tally = self.session.tally();
        let counts = &self.shared.counts;
        counts.sent.store(tally.sent, Ordering::Relaxed);
        counts.resent.store(tally.resent, Ordering::Relaxed);
        counts
            .resubmitted
            .store(tally.resubmitted, Ordering::Relaxed);
        counts
            .answered_twice
            .store(tally.answered_twice, Ordering::Relaxed);
        counts.events.store(tally.events, Ordering::Relaxed);
        counts.duplicates.store(tally.duplicates, Ordering::Relaxed);
    }
}
