//! Starts the shards between the two halves of a restore, and then the tasks that keep the backups and leases.

use std::sync::Arc;

use anyhow::Result;
use chat_node::startup::Panicked;

use super::data::Data;
use super::process::Stop;
use super::{cluster, empty_start, erasure_list, recovery, removal_list, restore, role, snapshot};
use crate::edge::overload::monitor::watch_exhaustion;
use crate::http::admin::state::{Admin, Parts};
use crate::object_storage::media::Media;
use crate::object_storage::{backup, folder_marker};
use crate::peer::{ClusterConfig, NodeParts};
use crate::settings::Settings;
use crate::shards::Shards;
use crate::shards::caller::Caller;
use crate::shards::start::Join;

/// Returns `None` if a signal stops the node during a restore, which the next start continues.
pub(super) async fn open(
    settings: &Settings,
    data: &Data,
    entered: Option<cluster::Entered>,
    admin: &Admin,
    panicked: Vec<Panicked>,
    stop: &mut Stop,
) -> Result<Option<(Shards, Join)>> {
    let Parts {
        sessions,
        metrics,
        watchdog,
        ownership,
        ..
    } = &admin.parts;
    let membership = entered.as_ref().map(|it| &*it.membership);
    let record = membership.and_then(|it| it.record());
    let is_added = |it: &Arc<ClusterConfig>| it.initial_voters_for(data.node).is_empty();
    let is_joining = !cluster::has_log(data) && record.as_ref().is_some_and(is_added);
    folder_marker::mark_new(settings, data.folder(), is_joining)?;
    tokio::select! {
        biased;
        downloaded = restore::download(settings, data, membership, ownership) => downloaded?,
        _ = stop.next() => return Ok(None),
    }
    if record.is_none() {
        empty_start::check(settings, data).await?;
    }
    let parts = NodeParts {
        sessions,
        metrics,
        watchdog,
    };
    snapshot::note(data)?;
    let (shards, join, topology) = cluster::start(settings, data, entered, parts, panicked).await?;
    tokio::spawn(watchdog.task("memory", watch_exhaustion(shards.clone())));
    let caller = Caller::new(Arc::clone(sessions), shards.clone());
    let erased = async {
        restore::finish(settings, data, ownership, &caller).await?;
        recovery::repeat_erasures(data, record.as_deref(), &caller).await;
        let applied = snapshot::apply_erasures(settings, data, &caller).await?;
        snapshot::decide_role(applied, settings, data, ownership, &caller).await
    };
    let finished = tokio::select! {
        biased;
        finished = erased => finished.map(|()| true),
        _ = stop.next() => Ok(false),
    };
    if !matches!(finished, Ok(true)) {
        tokio::task::spawn_blocking(move || join.stop()).await?;
        return finished.map(|_| None);
    }
    // The deletions that a restore has repeated are those of its source.
    sessions.removals.deletions.clear();
    admin.opened(shards.clone(), topology);
    Ok(Some((shards, join)))
}

/// Starts the tasks that need running shards.
pub(super) fn spawn_tasks(
    settings: &Settings,
    admin: &Admin,
    shards: &Shards,
    media: &Arc<Media>,
) -> Result<()> {
    let Parts {
        sessions,
        metrics,
        watchdog,
        ownership,
        ..
    } = &admin.parts;
    let caller = Caller::new(Arc::clone(sessions), shards.clone());
    let (destination, membership) = (admin.backups.get(), admin.membership().cloned());
    admin.media.get_or_init(|| Arc::clone(media));
    let location = Box::pin(Arc::clone(media).watch_location());
    tokio::spawn(watchdog.task("media location", location));
    let role = role::follow(
        settings.clone(),
        Arc::clone(ownership),
        caller.clone(),
        Arc::clone(media),
        Arc::clone(metrics),
    );
    tokio::spawn(watchdog.task("role", Box::pin(role)));
    let leases =
        Arc::clone(ownership).run(caller.clone(), destination.cloned(), Arc::clone(metrics));
    tokio::spawn(watchdog.task("leases", Box::pin(leases)));
    if let Some(destination) = destination.cloned() {
        sessions.removals.start(&settings.data)?;
        let removals = removal_list::follow(
            destination.clone(),
            Arc::clone(ownership),
            caller.clone(),
            Arc::clone(metrics),
        );
        tokio::spawn(watchdog.task("removal list", removals));
        let saving = removal_list::keep_saving(Arc::clone(sessions));
        tokio::spawn(watchdog.task("waiting removals", saving));
        let follow = erasure_list::follow(
            destination,
            Arc::clone(ownership),
            caller.clone(),
            Arc::clone(metrics),
        );
        tokio::spawn(watchdog.task("erasure list", follow));
    }
    let (path, shards, has_peers) = (settings.data.clone(), shards.clone(), membership.is_some());
    tokio::spawn(
        async move { snapshot::pause_retention(&path, membership.as_deref(), &shards).await },
    );
    backup::runner::start(
        destination.cloned(),
        caller,
        has_peers,
        ownership,
        metrics,
        watchdog,
    )?;
    Ok(())
}
