//! Checks a user's history pages against the events that were delivered to that user.

use std::collections::{BTreeMap, BTreeSet};

use chat_proto::frame::{self, Body, Frame, history_get::From};

use crate::chance::Chance;

/// The request that waits for its page.
#[derive(Debug)]
struct Asked {
    req: u32,
    /// The last event given before it.
    known: u64,
    /// What must be in the page, or something newer.
    owed: i64,
}

/// The events that one user has received, and the history request in flight.
#[derive(Debug, Default)]
pub(crate) struct History {
    /// Conversation and msgId of each event that was given, by its place in the inbox.
    pub(crate) given: BTreeMap<u64, (u64, i64)>,
    /// By conversation: the last message that somebody there was told to be with this person.
    pub(crate) owed: BTreeMap<u64, i64>,
    /// Retention is on, so a page may lack old events.
    pub(crate) may_expire: bool,
    /// The messages that the user has asked to delete for themselves, which a page may lack.
    pub(crate) hidden: BTreeSet<i64>,
    asked: Option<Asked>,
    /// Pages that were compared.
    pub(crate) pages: u64,
}

impl History {
    pub(crate) fn gives(&mut self, event: &frame::Event) {
        let what = (event.conversation, event.msg_id);
        self.given.insert(event.inbox_seq, what);
    }

    /// It is not answered any more: the connection is lost, or it was refused.
    pub(crate) fn forget(&mut self) {
        self.asked = None;
    }

    pub(crate) fn is_asked(&self, req: u32) -> bool {
        self.asked.as_ref().is_some_and(|asked| asked.req == req)
    }

    /// Asks for the newest page of a conversation, one at a time.
    pub(crate) fn asks(&mut self, chance: &mut Chance, req: &mut u32) -> Option<Frame> {
        let (last, _) = self.given.last_key_value()?;
        if self.asked.is_some() {
            return None;
        }
        let (_, (conversation, _)) = self.given.range(1 + chance.below(*last)..).next()?;
        *req += 1;
        self.asked = Some(Asked {
            req: *req,
            known: *last,
            owed: self.owed.get(conversation).copied().unwrap_or(0),
        });
        let get = frame::HistoryGet {
            conversation: *conversation,
            from: Some(From::Before(0)),
            limit: 1 + chance.below(60) as u32,
        };
        Some(Frame::new(*req, Body::History(get)))
    }

    /// Rule 8: what was given is there, newest first, without a hole; and what others had been told to
    /// be there, whoever answers.
    pub(crate) fn compare(&mut self, page: &frame::HistoryPage) {
        let Some(Asked { known, owed, .. }) = self.asked.take() else {
            return;
        };
        self.pages += 1;
        let numbers: Vec<_> = page.events.iter().map(|event| event.msg_id).collect();
        assert!(
            numbers.is_sorted_by(|a, b| a > b),
            "rule 8: a page is out of order\n{numbers:?}"
        );
        let newest = numbers.first().copied().unwrap_or(0);
        assert!(
            newest >= owed || self.may_expire || self.hidden.contains(&owed),
            "rule 8: an old state was read\n{newest}, not {owed}"
        );
        for event in page.events.iter().filter(|event| event.inbox_seq <= known) {
            let given = self.given.get(&event.inbox_seq);
            let was_skipped = self.may_expire && given.is_none();
            assert!(
                was_skipped || given == Some(&(page.conversation, event.msg_id)),
                "rule 8: history is not what was delivered"
            );
        }
        let listed: BTreeSet<_> = numbers.iter().copied().collect();
        let reaches = if page.more {
            listed.first().copied()
        } else {
            None
        };
        let oldest = page.events.iter().map(|event| event.inbox_seq).min();
        let first = if self.may_expire {
            oldest.unwrap_or(u64::MAX)
        } else {
            0
        };
        let given = self
            .given
            .range(first..)
            .take_while(|(seq, _)| **seq <= known)
            .map(|(_, given)| *given);
        let missing = given
            .filter(|(conversation, msg_id)| {
                *conversation == page.conversation && !self.hidden.contains(msg_id)
            })
            .find(|(_, msg_id)| {
                reaches.is_none_or(|from| *msg_id >= from) && !listed.contains(msg_id)
            });
        assert_eq!(missing, None, "rule 8: a page has a hole\n{numbers:?}");
    }
}
