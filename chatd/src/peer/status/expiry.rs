//! Asks the replicas what they store, and what retention limits would delete of that.

use std::collections::BTreeMap;

use chat_proto::ids::ShardId;
use chatd_core::runtime::compaction::Retention;
use futures_util::future::join_all;
use hyper::Method;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use super::fan_out::{WITHIN, request};
use crate::base::{clock, grace};
use crate::peer::membership::Membership;
use crate::shards::Shards;

/// The limits to try.
#[derive(Deserialize, Serialize)]
pub(crate) struct ExpiryQuery {
    pub limits: chat_admin::Retention,
    /// Each data shard's share of the size limit, in order. A share below the even one counts as that.
    pub share_bytes: Vec<u64>,
}

/// The answer of one replica. The greatest one is the most current.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
pub(crate) struct Expiry {
    /// This field is compared first, so that a replica which has missed an expiry does not win by having more bytes.
    pub expired_through: u64,
    /// What counts towards the size limit.
    pub counted_bytes: u64,
    pub deleted_bytes: u64,
    pub stored_bytes: u64,
    pub is_untrimmed: bool,
}

/// The answers by shard.
pub(crate) type Expiries = BTreeMap<u16, Expiry>;

impl ExpiryQuery {
    /// The answers of this node, or `None` if a shard thread is unresponsive.
    pub(crate) async fn here(&self, shards: &Shards) -> Option<Expiries> {
        let retention = Retention::new(
            self.limits.age_ms,
            self.limits.size_bytes,
            shards.map().count().into(),
        );
        let shards = shards.clone();
        let asked = tokio::task::spawn_blocking(move || shards.storage()).await;
        let layouts = asked.ok()??.into_iter();
        let answers = layouts.filter_map(|(ShardId(shard), layout)| {
            let share = *self.share_bytes.get(usize::from(shard.checked_sub(1)?))?;
            let size = layout.size();
            let expiry = Expiry {
                expired_through: layout.expired_through(),
                counted_bytes: size.bytes,
                deleted_bytes: layout
                    .expiring_bytes(retention.with_share(share), clock::now().unix_ms),
                stored_bytes: layout.stored_bytes(),
                is_untrimmed: size.is_untrimmed,
            };
            Some((shard, expiry))
        });
        Some(answers.collect())
    }

    /// The answers of the other members that give one in time.
    pub(crate) async fn elsewhere(
        &self,
        membership: &Membership,
        shards: &Shards,
    ) -> Vec<Expiries> {
        let body = &serde_json::to_vec(self).expect("numbers have a JSON form");
        let linked = shards.peers().linked();
        let mut members = membership.members();
        members.retain(|(node, _)| *node != membership.node() && linked.contains(node));
        let asked = members.iter().map(|(_, member)| {
            timeout(
                grace::extend(WITHIN),
                request(membership, member, Method::POST, "/expiry", body),
            )
        });
        join_all(asked)
            .await
            .into_iter()
            .filter_map(|it| it.ok()?.ok())
            .collect()
    }
}
