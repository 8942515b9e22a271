//! The reads of ranking: a ranked first page, and the training samples for the node's trainer.

use std::sync::Arc;

use chat_wire::{frame, ids::UserId};

use crate::{
    message::SortedPage,
    ranking::{Policy, permute},
    service::Reply,
    shard::activity::{self, OwnSend},
    store::{ReadRows, Unreadable},
};

/// What ranks a page.
#[derive(Clone, Debug, PartialEq)]
pub struct Ranker {
    pub(super) policies: Arc<[Policy]>,
    pub(super) now_ms: u64,
}

impl Ranker {
    /// Reorders a first page if ranking is on for the user's app. The page keeps its entries and its
    /// cursor, so the pages that follow neither skip nor repeat a conversation.
    pub(super) fn rank(
        &self,
        rows: &impl ReadRows,
        user: UserId,
        page: &mut frame::ConversationsPage,
    ) -> Result<(), Unreadable> {
        let policy = activity::policy_of(rows, user, &self.policies)?;
        let Some(policy) = policy.filter(|it| !it.weights.is_empty()) else {
            return Ok(());
        };
        let model = (&policy.weights[..], self.now_ms);
        let ranked = activity::ranked(rows, user, &page.conversations, model)?;
        permute(&mut page.conversations, |entry| {
            ranked.iter().position(|id| *id == entry.conversation)
        });
        page.ranked = true;
        Ok(())
    }

    /// The same for a page that the session will merge with channels.
    pub(super) fn rank_part(
        &self,
        rows: &impl ReadRows,
        user: UserId,
        SortedPage { page, orders }: &mut SortedPage,
    ) -> Result<(), Unreadable> {
        let ids = page.conversations.iter().map(|entry| entry.conversation);
        let order_of: std::collections::BTreeMap<_, _> = ids.zip(orders.drain(..)).collect();
        self.rank(rows, user, page)?;
        let entries = page.conversations.iter();
        orders.extend(entries.map(|entry| order_of[&entry.conversation]));
        Ok(())
    }
}

/// Sends that a leader has noted, to be turned into samples.
#[derive(Clone, Debug, PartialEq)]
pub struct Noted {
    pub(super) policies: Arc<[Policy]>,
    pub(super) sends: Vec<OwnSend>,
    pub(super) waiting: u64,
    pub(super) dropped: u64,
}

impl Noted {
    pub(super) fn samples(&self, rows: &impl ReadRows) -> Result<Reply, Unreadable> {
        let mut samples = Vec::new();
        for send in &self.sends {
            if let Some(policy) = activity::policy_of(rows, send.user, &self.policies)? {
                samples.extend(activity::sample(rows, *send, policy)?);
            }
        }
        Ok(Reply::Samples {
            samples,
            waiting: self.waiting,
            dropped: self.dropped,
        })
    }
}
