//! Handles each frame that arrives from the server.

use chat_proto::{
    capability::Capabilities,
    frame::{Body, EventBatch, Frame, event::What},
};
use chat_wire::{error::Code, frame, ids::UserId};

use super::{Attached, Output, Phase, ReceiptOutcome, SHORTEST_HEARTBEAT_MS, Session, Verdict};
use crate::{DetailedEvent, Moderated, Refused, channel_item::ChannelItem, config::raise_known};

impl Session {
    /// Handles one frame from the server.
    pub(crate) fn receive(&mut self, now_ms: u64, frame: Frame, out: &mut Vec<Output>) {
        self.last_received_ms = now_ms;
        self.pong_by_ms = None;
        let req = frame.req;
        self.large_requests.remove(&req);
        match frame.body {
            Some(Body::Welcome(welcome)) if self.is_stranger(welcome.user) => {
                self.user = welcome.user;
                let cause = format!("the token is for {:?} or for another app", welcome.name);
                out.push(Output::Refused(Refused::new(Code::IdentityChanged, cause)));
            }
            _ if self.is_stranger(self.user) => {}
            Some(Body::Welcome(welcome)) => self.welcomed(now_ms, welcome, out),
            Some(Body::Resumed(resumed)) => self.resumed(resumed.from, out),
            Some(Body::Gap(gap)) => self.gap(gap, out),
            Some(Body::Event(batch)) => self.events(now_ms, batch, out),
            // SENT also answers EDIT, DELETE, REACT and PIN.
            Some(body @ Body::Sent(_)) if self.requests.is_in_flight(req) => {
                self.answered(req, body, out)
            }
            Some(Body::Sent(sent)) => self.sent(req, sent, out),
            Some(Body::Error(error)) => self.error(now_ms, req, error, out),
            Some(Body::Receipt(receipt)) => self.receipt(receipt, out),
            Some(Body::Presence(presence)) => out.push(Output::Presence(presence)),
            Some(Body::Typing(typing)) => out.push(Output::Typing(typing)),
            Some(Body::Signal(signal)) => out.push(Output::Signal(signal)),
            Some(Body::Voice(voice)) => out.push(Output::Voice(voice)),
            Some(Body::Floor(floor)) => {
                out.push(Output::Floor(floor.clone()));
                if req != 0 {
                    self.answered(req, Body::Floor(floor), out);
                }
            }
            Some(Body::TokenExpiring(expiring)) => out.push(Output::TokenExpiring {
                in_ms: expiring.in_ms,
            }),
            Some(Body::Goaway(goaway)) => out.push(Output::Goaway {
                within_ms: u64::from(goaway.reconnect_within_ms),
                endpoint: goaway.endpoint,
            }),
            Some(Body::GroupHead(head)) => {
                let mut items = Vec::new();
                self.channels.head(head, &mut items);
                self.pass_on(items, out);
            }
            Some(Body::AccountDataPage(page)) if req == 0 => {
                out.extend(page.entries.into_iter().map(Output::AccountData));
            }
            Some(
                body @ (Body::DevicesPage(_) | Body::ProfilesPage(_) | Body::AccountDataPage(_)),
            ) => self.answered(req, body, out),
            Some(
                body @ (Body::KeyPackagesStored(_)
                | Body::KeyPackagesClaimed(_)
                | Body::MlsDevicesPage(_)),
            ) => self.answered(req, body, out),
            Some(body @ (Body::MediaUpload(_) | Body::MediaPage(_))) => {
                self.answered(req, body, out)
            }
            Some(Body::Replaced(_)) => out.push(Output::Replaced),
            Some(body @ Body::Pong(_)) if req != 0 => self.answered(req, body, out),
            Some(Body::Pong(pong)) => {
                self.unanswered_pings = self.unanswered_pings.saturating_sub(1);
                out.push(Output::ServerTime(pong.server_time_ms));
            }
            Some(
                body @ (Body::HistoryPage(_)
                | Body::ConversationsPage(_)
                | Body::MembersPage(_)
                | Body::BlockedPage(_)
                | Body::SanctionsPage(_)
                | Body::SearchPage(_)
                | Body::ThreadsPage(_)
                | Body::ThreadPage(_)
                | Body::PinsPage(_)
                | Body::UnreadThreadsPage(_)
                | Body::ReactionsPage(_)
                | Body::MarksPage(_)),
            ) => {
                self.bulk_due += 1;
                self.answered(req, body, out);
            }
            Some(
                body @ (Body::GroupState(_)
                | Body::AppPermissions(_)
                | Body::UnreadTotal(_)
                | Body::Done(_)),
            ) => self.answered(req, body, out),
            // A frame of a later version, or one that only clients send.
            other => tracing::debug!(?other, "ignored an unknown frame"),
        }
    }

    fn is_stranger(&self, user: u64) -> bool {
        user != 0 && self.only_user.is_some_and(|it| it != user)
    }

    fn welcomed(
        &mut self,
        now_ms: u64,
        welcome: chat_proto::frame::Welcome,
        out: &mut Vec<Output>,
    ) {
        let resuming = self.cursor.is_some();
        self.credits.welcomed(now_ms);
        self.user = welcome.user;
        self.resume_token = welcome.resume_token.clone();
        let limits = welcome.limits.unwrap_or_default();
        self.in_flight_limit = (limits.in_flight as usize).max(1);
        self.bulk_window = welcome.credits.unwrap_or_default().bulk.max(1);
        let heartbeat_ms = u64::from(welcome.heartbeat_ms)
            .min(self.longest_heartbeat_ms)
            .max(1_000);
        self.heartbeat_ms =
            (heartbeat_ms >> self.silent_losses).max(SHORTEST_HEARTBEAT_MS.min(heartbeat_ms));
        self.outgoing.welcomed(
            now_ms,
            UserId(welcome.user),
            &welcome.name,
            limits.sends_per_second,
            limits.sends_burst,
        );
        if !resuming {
            self.cursor = Some(welcome.inbox_head);
            self.marks.set_version(welcome.marks_version);
        }
        self.phase = Phase::Resuming;
        self.welcome = Some(Box::new(welcome));
        if !resuming {
            self.attached(self.cursor, out);
        }
    }

    fn resumed(&mut self, from: u64, out: &mut Vec<Output>) {
        if self.phase != Phase::Resuming {
            return;
        }
        let cursor = self.cursor.unwrap_or(0);
        if from > cursor {
            // The server resumes past events that the device lacks. Report a gap, never skip
            // silently.
            self.cursor = Some(from);
            self.attached(None, out);
            out.push(Output::Gap(from + 1, from));
        } else {
            self.attached(Some(cursor), out);
        }
    }

    fn gap(&mut self, gap: frame::Gap, out: &mut Vec<Output>) {
        if self.phase == Phase::Resuming {
            if let Some(welcome) = &self.welcome {
                self.marks.set_version(welcome.marks_version);
            }
            // A server that was put back from a disk snapshot has lost events, and uses their numbers again.
            self.acked = 0;
            self.marks.start_generation();
            self.cursor = Some(gap.head);
            self.attached(None, out);
        } else {
            (self.cursor, self.highest_id) = (Some(gap.head), 0);
        }
        out.push(Output::Gap(gap.oldest, gap.head));
    }

    fn attached(&mut self, cursor: Option<u64>, out: &mut Vec<Output>) {
        let Some(welcome) = self.welcome.take() else {
            return;
        };
        self.phase = Phase::Attached;
        self.highest_id = welcome.highest_id;
        if self.generation != welcome.generation {
            if self.generation != 0 {
                // A restore may have lost what was acknowledged after the backup.
                self.outgoing.resubmit(welcome.server_time_ms);
                self.acked = 0;
                self.marks.start_generation();
                self.channels.start_generation();
            }
            self.generation = welcome.generation;
        }
        self.capabilities = Capabilities::from_names(&welcome.capabilities);
        self.refuse_unsupported(out);
        // Neither an ACK nor a MARK of the last connection is sure to have arrived.
        self.ack_due = self.acked > 0;
        self.marks.repeat();
        self.requests.repeat_subscriptions();
        out.push(Output::Attached(Attached {
            session: welcome.session,
            user: UserId(welcome.user),
            name: welcome.name,
            limits: welcome.limits.unwrap_or_default(),
            generation: welcome.generation,
            capabilities: self.capabilities,
            inbox_head: welcome.inbox_head,
            highest_id: welcome.highest_id,
            server_time_ms: welcome.server_time_ms,
            cursor,
            marks_version: self.marks.version(),
        }));
    }

    fn events(&mut self, now_ms: u64, batch: EventBatch, out: &mut Vec<Output>) {
        let count = u32::try_from(batch.events.len()).unwrap_or(u32::MAX);
        self.credits
            .arrived(now_ms, count, prost::Message::encoded_len(&batch));
        // The frozen event cannot say that its group was deleted.
        let deletions: Vec<_> = (batch.events.iter())
            .filter(|it| matches!(&it.what, Some(What::GroupChange(change)) if change.deleted))
            .map(|it| (it.inbox_seq, it.conversation))
            .collect();
        let mut events = batch.events;
        let mut cursor = self.cursor.unwrap_or(0);
        let came = events.len();
        let mut hole = None;
        events.retain(|event| {
            if event.inbox_seq <= cursor || hole.is_some() {
                return false;
            }
            if event.inbox_seq != cursor + 1 {
                hole = Some((cursor, event.inbox_seq));
                return false;
            }
            cursor = event.inbox_seq;
            true
        });
        let dropped = came - events.len();
        // They used up credits like the others.
        self.credits
            .release(u32::try_from(dropped).unwrap_or(u32::MAX));
        if hole.is_none() {
            self.tally.duplicates += dropped as u64;
        }
        self.cursor = Some(cursor);
        let mut items = Vec::new();
        for event in &events {
            raise_known(&mut self.highest_id, event.msg_id);
            self.seen.raise(event.conversation, event.msg_id);
            self.channels.inbox_event(event, &mut items);
        }
        // A saved state that includes a join must include its cursor, so the cursor goes first.
        self.pass_on(items, out);
        self.tally.events += events.len() as u64;
        let mut events: Vec<_> = events.into_iter().map(DetailedEvent::from_frame).collect();
        // A saved state that includes a removal must include the deletion, so the deletion goes first.
        for (inbox_seq, group) in deletions {
            if let Some(at) = events.iter().position(|it| it.event.inbox_seq == inbox_seq) {
                out.push(Output::Events(events.drain(..at).collect()));
                out.push(Output::Channels(vec![ChannelItem::Deleted { group }]));
            }
        }
        if !events.is_empty() {
            out.push(Output::Events(events));
        }
        if let Some((have, next)) = hole {
            out.push(Output::Lost {
                reason: format!("event {next} came after {have}: resuming from there"),
                retry_after_ms: 0,
            });
        }
    }

    fn pass_on(&mut self, items: Vec<ChannelItem>, out: &mut Vec<Output>) {
        let events = items
            .iter()
            .filter(|it| matches!(it, ChannelItem::Event(_)));
        self.tally.events += events.count() as u64;
        if !items.is_empty() {
            out.push(Output::Channels(items));
        }
    }

    fn sent(&mut self, req: u32, sent: frame::Sent, out: &mut Vec<Output>) {
        self.seen.raise(sent.conversation, sent.msg_id);
        self.tally.answered_twice += u64::from(sent.duplicate);
        if let Some(done) = self.outgoing.answered(req, Verdict::Sent)
            && !done.silent
        {
            out.push(Output::Sent {
                ticket: done.ticket,
                id: done.id,
                sent,
            });
        }
    }

    fn error(&mut self, now_ms: u64, req: u32, error: frame::Error, out: &mut Vec<Output>) {
        let retry_after_ms = u64::from(error.retry_after_ms);
        if req == 0 {
            self.session_error(error, out);
            return;
        }
        if self.requests.is_in_flight(req) {
            // A store can be down for long, so its error goes to the caller instead of a timeout.
            if error.retryable && error.code != u32::from(Code::StorageUnavailable.number()) {
                self.requests.failed(req, now_ms + retry_after_ms);
            } else if let Some(ticket) = self.requests.finish(req) {
                self.channels.refused(ticket);
                let answer = Err(error.into());
                out.push(Output::Answered { ticket, answer });
            }
            return;
        }
        let verdict = if error.retryable {
            if error.code == u32::from(Code::RateLimited.number()) {
                self.outgoing.limited(now_ms);
            }
            Verdict::Retry {
                now_ms,
                after_ms: retry_after_ms,
            }
        } else {
            Verdict::Refused
        };
        if let Some(done) = self.outgoing.answered(req, verdict)
            && !done.silent
        {
            out.push(Output::SendRefused {
                ticket: done.ticket,
                id: done.id,
                refused: error.into(),
            });
        }
    }

    fn session_error(&self, error: frame::Error, out: &mut Vec<Output>) {
        let refused = Refused::from(error);
        if refused.code == Some(Code::Replaced) {
            out.push(Output::Replaced);
        } else if refused.moderated() == Some(Moderated::Banned)
            || !refused.retryable && matches!(self.phase, Phase::Greeting { .. })
        {
            out.push(Output::Refused(refused));
        } else {
            out.push(Output::Lost {
                reason: refused.to_string(),
                retry_after_ms: u64::from(refused.retry_after_ms),
            });
        }
    }

    fn receipt(&mut self, receipt: frame::Receipt, out: &mut Vec<Output>) {
        match self.marks.receive(&receipt, self.user) {
            ReceiptOutcome::Before => return,
            ReceiptOutcome::News => {}
            ReceiptOutcome::Confirms => out.push(Output::MarkConfirmed {
                conversation: receipt.conversation,
                seen_up_to: receipt.seen_up_to,
            }),
        }
        out.push(Output::Receipt {
            receipt,
            marks_version: self.marks.version(),
        });
    }

    fn answered(&mut self, req: u32, body: Body, out: &mut Vec<Output>) {
        let Some(ticket) = self.requests.answered(req) else {
            return;
        };
        if self.channels.is_read(ticket) {
            let (mut items, Body::HistoryPage(page)) = (Vec::new(), body) else {
                return self.channels.refused(ticket);
            };
            self.channels.page(ticket, self.user, page, &mut items);
            self.pass_on(items, out);
        } else if ticket != 0 {
            out.push(Output::Answered {
                ticket,
                answer: Ok(Box::new(body)),
            });
        } else if let Body::MarksPage(page) = body {
            // The client asked by itself, after a reconnect: what may have changed meanwhile.
            for mark in page.marks {
                out.push(Output::Receipt {
                    receipt: frame::Receipt {
                        from_version: 0,
                        to_version: 0,
                        conversation: page.group,
                        user: mark.user,
                        delivered_up_to: mark.delivered_up_to,
                        seen_up_to: mark.seen_up_to,
                    },
                    marks_version: self.marks.version(),
                });
            }
        }
    }
}
