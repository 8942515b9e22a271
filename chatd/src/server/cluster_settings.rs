//! Applies the `cluster.*` limits that have changed since this node's previous start.
//!
//! The file SETTINGS holds the values of that start. The latest change thus wins, whether it was made in a settings
//! file or with `chatctl cluster settings`, and a restart with an unchanged file undoes nothing.

use std::{sync::Arc, time::Duration};

use anyhow::{Context as _, Result, ensure};
use chatd_core::base::level::Feature;
use chatd_core::rpc::service::{Call, Query, Reply};
use chatd_core::schema::settings::SettingsChange;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::base::private_dir::PrivateDir;
use crate::peer::{self, Membership};
use crate::settings::{self, Settings, Sources};
use crate::shards::caller::Caller;

const FILE: &str = "SETTINGS";
const FILE_BYTES: u64 = 4_096;
const POLL: Duration = Duration::from_millis(50);

/// The values in a node's settings.
#[derive(Clone, Copy, PartialEq, Eq, Deserialize, Serialize)]
pub(super) struct Values {
    shards: u16,
    group_members: u32,
    devices: u32,
    content_bytes: u32,
    mentions: u32,
    known_users_only: bool,
    outbox_bytes: u64,
}

impl Values {
    pub(super) const fn of(settings: &Settings) -> Self {
        let cluster = &settings.cluster;
        Self {
            shards: cluster.shards,
            group_members: cluster.group_members,
            devices: cluster.devices,
            content_bytes: cluster.content_bytes,
            mentions: cluster.mentions,
            known_users_only: cluster.known_users_only,
            outbox_bytes: cluster.outbox_bytes,
        }
    }

    fn defaults() -> Self {
        let settings = settings::load_partial(&Sources::default());
        Self::of(&settings.expect("the defaults are valid"))
    }

    /// The values of the previous start. A first start, also that of an upgrade, has none.
    pub(super) fn previous(data: &PrivateDir) -> Result<Option<Self>> {
        let stored = data.read(FILE, FILE_BYTES)?;
        let parsed = stored.map(|it| serde_json::from_slice(&it)).transpose();
        parsed.with_context(|| format!("{} is corrupt", data.path().join(FILE).display()))
    }

    /// Refuses more shards than the data has, because a start does not split.
    pub(super) fn check_shards(self, previous: Option<Self>, actual: u16) -> Result<()> {
        let is_changed = previous.is_some_and(|it| it.shards != self.shards);
        ensure!(
            !is_changed || self.shards <= actual || self.shards == Self::defaults().shards,
            "`cluster.shards` has changed to {}, but the data has {actual} shards: undo that change, and run \
             `chatctl cluster split`",
            self.shards
        );
        Ok(())
    }

    /// Like [`Self::check_shards`], for a directory that is not open. It passes one that this user cannot open.
    pub(super) fn check_stored_shards(settings: &Settings) -> Result<()> {
        let has_started = settings.data.join(FILE).exists();
        let Some(Ok(data)) = has_started.then(|| PrivateDir::open(&settings.data)) else {
            return Ok(());
        };
        let record = peer::ClusterConfig::read(&data)?;
        let shards = super::cluster::shard_count(settings, record.as_ref())?;
        Self::of(settings).check_shards(Self::previous(&data)?, shards)
    }

    /// The limits that differ from `previous`. Each node sizes its buffers by the first three, so with other nodes
    /// those only fall here.
    fn changes(self, previous: Self, has_peers: bool) -> SettingsChange {
        fn changed<T: PartialEq>(new: T, old: &T) -> Option<T> {
            (new != *old).then_some(new)
        }
        let bound = |new, old| changed(new, &old).filter(|new| !has_peers || *new < old);
        SettingsChange {
            group_members: bound(self.group_members, previous.group_members),
            content_bytes: bound(self.content_bytes, previous.content_bytes),
            mentions: bound(self.mentions, previous.mentions),
            devices: changed(self.devices, &previous.devices),
            known_users_only: changed(self.known_users_only, &previous.known_users_only),
            outbox_bytes: changed(self.outbox_bytes, &previous.outbox_bytes),
            ..SettingsChange::default()
        }
    }

    /// Commits the changed limits, and returns once the shards have them.
    pub(super) async fn apply(
        self,
        previous: Option<Self>,
        data: PrivateDir,
        membership: Option<Arc<Membership>>,
        caller: Caller,
    ) {
        let has_peers = caller.shards.peers().others().next().is_some();
        let change = self.changes(previous.unwrap_or(self), has_peers);
        let is_possible = caller.check_feature(Feature::ClusterSettings).is_ok();
        if change != SettingsChange::default() {
            if !is_possible {
                tracing::warn!(
                    "the changed `cluster` settings apply at the first start after `chatctl cluster finalize`"
                );
                return;
            }
            commit(membership.as_deref(), &caller, change).await;
            tracing::info!(?change, "the changed `cluster` settings are applied");
        }
        if previous != Some(self) {
            let json = serde_json::to_vec(&self).expect("numbers");
            if let Err(error) = data.replace(FILE, &json) {
                tracing::warn!(%error, "{FILE} cannot be written");
            }
        }
        if change != SettingsChange::default() {
            until_spread(&caller, change).await;
        }
        let stated = self.changes(Self::defaults(), false);
        if is_possible && stated != SettingsChange::default() {
            tokio::spawn(warn_of_differences(stated, membership, caller));
        }
    }
}

async fn commit(
    membership: Option<&Membership>,
    caller: &Caller,
    change: SettingsChange,
) -> chat_admin::ClusterSettings {
    loop {
        if let Ok(committed) = peer::change_settings(membership, &caller.shards, change).await {
            return committed.limits;
        }
        sleep(POLL).await;
    }
}

/// Waits until every shard enforces `known_users_only`. A message that passed before would create an inbox for good.
async fn until_spread(caller: &Caller, change: SettingsChange) {
    if change.known_users_only != Some(true) || caller.check_feature(Feature::Import).is_err() {
        return;
    }
    for shard in Vec::from_iter(caller.map().shards()) {
        let read = || caller.call(shard, Call::Read(Query::Settings));
        while !matches!(read().await, Ok(Reply::Settings(it)) if it.known_users_only) {
            sleep(POLL).await;
        }
    }
}

/// Names the stated limits that the cluster does not have, because a later command or another node has changed them.
async fn warn_of_differences(
    stated: SettingsChange,
    membership: Option<Arc<Membership>>,
    caller: Caller,
) {
    fn differs<T: PartialEq + ToString>(own: Option<T>, actual: Option<T>) -> Option<String> {
        let (own, actual) = own.zip(actual)?;
        (own != actual).then(|| own.to_string())
    }
    let actual = commit(membership.as_deref(), &caller, SettingsChange::default()).await;
    for (name, own) in [
        (
            "group_members",
            differs(stated.group_members, actual.group_members),
        ),
        (
            "content_bytes",
            differs(stated.content_bytes, actual.content_bytes),
        ),
        ("mentions", differs(stated.mentions, actual.mentions)),
        ("devices", differs(stated.devices, actual.devices)),
        (
            "known_users_only",
            differs(stated.known_users_only, actual.known_users_only),
        ),
        (
            "outbox_bytes",
            differs(stated.outbox_bytes, actual.outbox_bytes),
        ),
    ] {
        if let Some(own) = own {
            tracing::warn!(
                "the cluster has another `cluster.{name}` than this node's settings: correct those, or once every \
                 node has them, run `chatctl cluster settings {name}={own}`"
            );
        }
    }
}
