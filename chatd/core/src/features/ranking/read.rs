//! The reads of ranking: a ranked first page, and the training samples for the node's trainer.

use std::sync::Arc;

use chat_proto::{frame, ids::UserId};

use super::activity::{self, OwnSend};
use crate::replication::store::{Range, ReadRows, Unreadable};
use crate::rpc::parts::{SortedPage, permute};
use crate::rpc::service::Reply;
use crate::rpc::service::ranking::{MAX_APPS, Policy};
use crate::schema::rows::family::RANKING_MODEL;
use crate::schema::rows::keys;

pub(crate) fn all() -> Range {
    keys::all(keys::SHARD, RANKING_MODEL, &[], MAX_APPS)
}

/// The models of all apps.
pub(crate) fn models(store: &impl ReadRows) -> Result<Reply, Unreadable> {
    let rows = store.range(&all())?;
    let models = rows.iter().map(|(key, row)| keys::decode(key, row));
    models.collect::<Result<_, _>>().map(Reply::Models)
}

/// What ranks a page.
#[derive(Clone, Debug, PartialEq)]
pub struct Ranker {
    pub(crate) policies: Arc<[Policy]>,
    pub(crate) now_ms: u64,
}

impl Ranker {
    /// Reorders a first page if ranking is on for the user's app. The page keeps its entries and its
    /// cursor, so the pages that follow neither skip nor repeat a conversation.
    pub(crate) fn rank(
        &self,
        rows: &impl ReadRows,
        user: UserId,
        page: &mut frame::ConversationsPage,
    ) -> Result<(), Unreadable> {
        let policy = activity::policy_of(rows, user, &self.policies)?;
        let Some(policy) = policy.filter(|it| !it.weights.is_empty()) else {
            return Ok(());
        };
        let ranked = activity::ranked(
            rows,
            user,
            &page.conversations,
            &policy.weights,
            self.now_ms,
        )?;
        permute(&mut page.conversations, |entry| {
            ranked.iter().position(|id| *id == entry.conversation)
        });
        page.ranked = true;
        Ok(())
    }

    /// The same for a page that the session will merge with channels.
    pub(crate) fn rank_part(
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
    pub(crate) policies: Arc<[Policy]>,
    pub(crate) sends: Vec<OwnSend>,
    pub(crate) waiting: u64,
    pub(crate) dropped: u64,
}

impl Noted {
    pub(crate) fn samples(&self, rows: &impl ReadRows) -> Result<Reply, Unreadable> {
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
