//! Handles the frames that a simulated user receives, and checks the rules that apply to each.

use super::*;

impl Person {
    /// What it answers.
    pub(super) fn hears(&mut self, now: Now, frame: Frame) -> Vec<Frame> {
        match frame.body.unwrap() {
            Body::Welcome(welcome) => {
                assert!(
                    welcome.inbox_head >= self.inbox_seq,
                    "rule 1: the inbox of p{} ends before what was delivered",
                    self.number
                );
                (self.generation, self.highest_id) = (welcome.generation, welcome.highest_id);
                self.attached = true;
                self.operating.is_offered = welcome.capabilities.iter().any(|it| it == "edits");
            }
            Body::Gap(gap) => {
                let is_below_low_water_mark =
                    (self.inbox_seq + 2..=gap.head + 1).contains(&gap.oldest);
                assert!(
                    self.history.may_expire && is_below_low_water_mark,
                    "rule 3: events of p{} are gone: {gap:?}",
                    self.number
                );
                (self.inbox_seq, self.highest_id) = (gap.head, 0);
                self.gaps += 1;
            }
            Body::Event(batch) => {
                let count = u32::try_from(batch.events.len()).unwrap();
                batch.events.iter().for_each(|event| self.keeps(event));
                let inbox_seq = self.inbox_seq;
                let lane = frame::Lane::Events.into();
                return vec![
                    Body::Ack(frame::Ack { inbox_seq }).into(),
                    Body::Credit(frame::Credit { lane, n: count }).into(),
                ];
            }
            Body::Done(_) => self.block_answered(now, frame.req),
            Body::Sent(sent) => {
                self.operation_acknowledged(&sent);
                let sending = self.sending.acknowledged(&sent.client_msg_id);
                if let Some(Message {
                    to,
                    number,
                    after,
                    begun_ms,
                    refusals,
                    ..
                }) = sending
                {
                    assert!(
                        sent.msg_id > after,
                        "rule 8: an answer of p{} sorts before its question",
                        self.number
                    );
                    self.acknowledged += 1;
                    self.most_refusals = self.most_refusals.max(refusals);
                    changes::with(|record| record.acknowledged((self.number, to, number)));
                    self.late += u64::from(now.mono_ms > begun_ms + TIMEOUT_MS);
                    self.longest_wait_ms = self.longest_wait_ms.max(now.mono_ms - begun_ms);
                    self.repeated += u64::from(sent.duplicate);
                    let mut others = self.sent.range((to, 0)..(to + 1, 0));
                    let is_in_order = |((_, other), msg_id): (&(u64, u64), &i64)| {
                        other.cmp(&number) == msg_id.cmp(&sent.msg_id)
                    };
                    assert!(
                        others.all(is_in_order),
                        "rule 4: message {number} of p{} to p{to} is numbered out of order",
                        self.number
                    );
                    self.sent.insert((to, number), sent.msg_id);
                    if to == GROUP {
                        self.member.sent.insert(sent.seq, number);
                    }
                }
            }
            Body::GroupState(state) => self.member.changed(frame.req, &state),
            Body::HistoryPage(page) => {
                self.history.compare(&page);
                if self.gaps == 0 {
                    page.events.iter().for_each(|it| self.operating.compare(it));
                }
                let lane = frame::Lane::Bulk.into();
                return vec![Body::Credit(frame::Credit { lane, n: 1 }).into()];
            }
            Body::Receipt(receipt) => self.marked(&receipt),
            Body::Presence(presence) => self.sight.changed(&presence),
            Body::Error(error) => self.hears_error(now, frame.req, &error),
            _ => {}
        }
        Vec::new()
    }

    fn hears_error(&mut self, now: Now, req: u32, error: &frame::Error) {
        self.retryable_errors
            .extend(error.retryable.then(|| error.message.clone()));
        if let Some(sending) = self.sending.asked_as(req) {
            let is_final = Code::from_number(error.code) == Some(Code::NotMember);
            if sending.to == GROUP && is_final {
                self.member
                    .refused
                    .insert(sending.number, (sending.tries > 1).then_some(sending.after));
                let id = sending.id.clone();
                self.sending.acknowledged(&id);
            } else {
                sending.refusals += 1;
                sending.asked.refused(now, error);
            }
        } else if let Some(asked) = self.member.asked().filter(|it| it.req == req) {
            asked.refused(now, error);
        } else if self
            .operating
            .asked()
            .is_some_and(|it| it.req == req && it.req != 0)
        {
            self.operation_refused(now, error);
        } else if let Some(asked) = self
            .blocking
            .asked()
            .filter(|it| it.req == req && it.req != 0)
        {
            asked.refused(now, error);
        } else if self.history.is_asked(req) {
            let is_damaged = Code::from_number(error.code) == Some(Code::Damaged);
            assert!(
                error.retryable || (is_damaged && self.disks_rot),
                "rule 10: a read is refused for good, {error:?}"
            );
            self.history.forget();
        } else {
            self.sight.refused(req);
        }
    }

    /// Rule 5: marks only rise, and who has seen something has it.
    fn marked(&mut self, receipt: &frame::Receipt) {
        let marks = (receipt.delivered_up_to, receipt.seen_up_to);
        let whose = (receipt.conversation, receipt.user);
        if receipt.conversation == receipt.user {
            self.marked.insert(receipt.user);
        }
        let before = self.marks.insert(whose, marks).unwrap_or_default();
        let rises = marks.0 >= before.0 && marks.1 >= before.1 && marks.0 >= marks.1;
        assert!(
            rises,
            "rule 5: marks fall at p{}\n{before:?}, then {receipt:?}",
            self.number
        );
    }

    /// Rules 1 to 4: each event once, in order, without a gap, and for nobody else.
    fn keeps(&mut self, event: &frame::Event) {
        assert_eq!(
            event.inbox_seq,
            self.inbox_seq + 1,
            "rule 3: the events of p{} are not in sequence",
            self.number
        );
        self.inbox_seq = event.inbox_seq;
        if self.highest_id != 0 {
            self.highest_id = self.highest_id.max(event.msg_id);
        }
        if self.keeps_copy(event) {
            return;
        }
        self.history.gives(event);
        let seen = self.seen.entry(event.conversation).or_default();
        *seen = event.msg_id.max(*seen);
        let message = match &event.what {
            Some(frame::event::What::Message(message)) => message,
            Some(frame::event::What::GroupChange(change)) => {
                return self.member.hears(event, What::Changed(Change::of(change)));
            }
            Some(frame::event::What::Operation(_)) | None => panic!("{event:?}"),
        };
        let text = match message.content.as_ref().and_then(|it| it.kind.as_ref()) {
            // Rule 11 checks what operations have made of it.
            _ if event.as_of_seq != 0 || event.edited_ms != 0 => {
                &changes::with(|it| it.first_text(&message.client_msg_id))
            }
            Some(frame::content::Kind::Text(text)) => text,
            _ => panic!("{event:?}"),
        };
        let mut words = text.split(' ').map(|word| word.parse().unwrap_or(0));
        let [from, to, number] = [0; 3].map(|_: u64| words.next().unwrap());
        assert_eq!(event.sender, user(from).0, "rule 7: another sender");
        assert!(
            *text == text_of(from, to, number),
            "rule 7: a body that nobody sent"
        );
        if to == GROUP {
            return self.member.hears(event, What::Said { from, number });
        }
        assert!(
            from == self.number || to == self.number,
            "rule 6: p{} has a stranger's message",
            self.number
        );
        if from != self.number {
            self.got
                .insert(event.sender, event.msg_id.max(self.has_of(event.sender)));
        }
        let is_dropped = |number| to == self.number && changes::may_drop((from, to, number));
        let last = self.last.insert((from, to), number).unwrap_or(0);
        assert!(
            number > last && (self.gaps > 0 || (last + 1..number).all(is_dropped)),
            "rule 1: p{} has not the next message of p{from} to p{to}",
            self.number
        );
        self.heard.insert((from, to, number), event.msg_id);
    }
}
