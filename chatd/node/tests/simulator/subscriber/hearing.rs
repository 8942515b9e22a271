//! Handles the frames that a device with a channel and an account receives, and checks each.

use chat_proto::{
    error::Code,
    frame::{self, Body, Frame, event::What, group_change::Kind},
};
use chatd_core::base::time::Now;

use super::{Pending, Subscriber, record::Record, user_id};

/// The final errors that a request can get although the server works.
const EXPECTED: [Code; 7] = [
    Code::NotMember,
    Code::NotFound,
    Code::MessageDeleted,
    // A shard has not applied the finalization yet.
    Code::Unsupported,
    // A clock has jumped, or retention has passed the id.
    Code::ExpiredId,
    Code::TooOld,
    Code::Damaged,
];

impl Subscriber {
    /// Returns the frames with which the device answers.
    pub(super) fn hears(&mut self, now: Now, frame: Frame, record: &mut Record) -> Vec<Frame> {
        let credit = |lane: frame::Lane, n| {
            Body::Credit(frame::Credit {
                lane: lane.into(),
                n,
            })
            .into()
        };
        let connection = self.connection.as_mut().unwrap();
        match frame.body.unwrap() {
            Body::Welcome(welcome) => {
                assert!(
                    !connection.is_banned,
                    "accounts: a revoked device or token has attached"
                );
                connection.is_offered =
                    Some(welcome.capabilities.iter().any(|it| it == "channels"));
                self.is_data_stale = true;
            }
            Body::Error(error) if frame.req == 0 => {
                let is_revoked = Code::from_number(error.code) == Some(Code::BadToken);
                record.refused += u64::from(is_revoked && connection.is_banned);
            }
            Body::Gap(gap) => self.inbox_seq = gap.head,
            Body::Event(batch) => {
                batch
                    .events
                    .iter()
                    .for_each(|it| self.inbox_event(it, record));
                let ack = Body::Ack(frame::Ack {
                    inbox_seq: self.inbox_seq,
                })
                .into();
                return vec![ack, credit(frame::Lane::Events, batch.events.len() as u32)];
            }
            Body::GroupHead(head) => {
                self.head = self.head.max(head.group_seq);
                for event in &head.events {
                    record.given(self.user, event);
                    if self.cursor == Some(event.group_seq - 1) {
                        self.cursor = Some(event.group_seq);
                    }
                }
            }
            Body::AccountDataPage(page) if frame.req == 0 => {
                if page.version == self.data_version + 1 {
                    self.account_data(page);
                } else {
                    self.is_data_stale |= page.version > self.data_version;
                }
            }
            body if frame.req != 0 => {
                let is_page = matches!(body, Body::HistoryPage(_) | Body::ConversationsPage(_));
                self.answered(now, frame.req, body, record);
                return Vec::from_iter(is_page.then(|| credit(frame::Lane::Bulk, 1)));
            }
            _ => {}
        }
        Vec::new()
    }

    /// The inbox has only the user's own joins and removals.
    fn inbox_event(&mut self, event: &frame::Event, record: &mut Record) {
        assert!(
            event.inbox_seq == self.inbox_seq + 1,
            "rule 3: the events of a subscriber are not in sequence"
        );
        self.inbox_seq = event.inbox_seq;
        let own = |it: &frame::Member| it.user == user_id(self.user).0;
        let change = match &event.what {
            Some(What::GroupChange(it)) if it.channel && it.members.iter().any(own) => it,
            _ => {
                panic!("channels: an inbox has more than its user's joins and removals\n{event:?}")
            }
        };
        record.given(self.user, event);
        if self.cursor < Some(event.group_seq) {
            self.cursor = (change.kind() != Kind::Removed).then_some(event.group_seq);
            self.head = self.head.max(event.group_seq + 1);
        }
    }

    fn account_data(&mut self, page: frame::AccountDataPage) {
        if page.version > self.data_version {
            self.data
                .extend(page.entries.into_iter().map(|it| (it.key, it.value)));
            self.data_version = page.version;
        }
        self.is_data_stale |= page.more;
    }

    fn answered(&mut self, now: Now, req: u32, answer: Body, record: &mut Record) {
        let is_asked = |it: &Option<Pending>| it.as_ref().is_some_and(|it| it.asked.req == req);
        let follows = is_asked(&self.catching_up);
        let slot = if follows {
            &mut self.catching_up
        } else {
            &mut self.pending
        };
        let Some(mut pending) = slot.take_if(|it| it.asked.req == req) else {
            return;
        };
        match (&pending.body, answer) {
            (_, Body::Error(mut error)) => {
                let code = Code::from_number(error.code).unwrap();
                // A corrupt block is repaired, or another replica takes over.
                error.retryable |= follows && code == Code::Damaged;
                if error.retryable || !EXPECTED.contains(&code) {
                    pending.asked.refused(now, &error);
                    *slot = Some(pending);
                }
            }
            (_, Body::GroupState(state)) => {
                record.channel = Some(state.group);
                if state.msg_id != 0 {
                    record.acknowledge(state.group_seq, state.msg_id);
                }
            }
            (asked, Body::Sent(sent)) => {
                if sent.seq != 0 {
                    record.acknowledge(sent.seq, sent.msg_id);
                }
                if let Body::Delete(delete) = asked {
                    record.deleted.push(delete.msg_id);
                }
            }
            (Body::DeviceRevoke(revoke), _) => drop(record.revoked.insert(revoke.device)),
            (_, Body::AccountDataPage(page)) => self.account_data(page),
            (_, Body::ConversationsPage(page)) => {
                self.unread = Some(page.conversations.first().map(|it| it.unread));
            }
            (Body::History(get), Body::HistoryPage(page)) => {
                let is_by_id = matches!(get.from, Some(frame::history_get::From::Before(_)));
                for event in &page.events {
                    record.given(self.user, event);
                    let was_deleted = record.deleted[..pending.deletions].contains(&event.msg_id);
                    assert!(
                        !is_by_id || !was_deleted || event.deleted,
                        "channels: history has the text of a deleted message\n{event:?}"
                    );
                }
                if follows {
                    self.follow(&page, record);
                }
            }
            _ => {}
        }
    }

    /// A page continues the cursor without a gap, unless it begins at a new join of the user.
    fn follow(&mut self, page: &frame::HistoryPage, record: &Record) {
        let Some(cursor) = &mut self.cursor else {
            return;
        };
        for event in &page.events {
            let own = |it: &frame::Member| it.user == user_id(self.user).0;
            let is_join =
                matches!(&event.what, Some(What::GroupChange(it)) if it.members.iter().any(own));
            assert!(
                event.group_seq <= *cursor + 1 || is_join || record.may_expire,
                "channels: a page skips entries\n{cursor}, then {event:?}"
            );
            *cursor = event.group_seq.max(*cursor);
        }
        *cursor = page.next.cast_unsigned().max(*cursor);
        self.head = self.head.max(*cursor + u64::from(page.more));
    }
}
