//! Finds media files in the cluster's rows, for example when a backup has lost its list of them.
//!
//! A node reads only its own replicas. The nodes share the media storage, and together hold every shard.

use std::{collections::BTreeMap, sync::Arc};

use anyhow::{Context as _, Result};
use chat_node::{startup::Config, worker::OpenCut};
use chatd_core::schema::command::media::MediaState;
use logstore::{
    cache::BlockCache,
    engine::{self, Recovered},
    segment::SegmentFiles,
    shard::Shard,
};

use crate::object_storage::backup::contents::List;
use crate::object_storage::backup_format::layout::File;
use crate::object_storage::media::{Media, file_at};
use crate::shards::caller::Caller;

const CACHE_BYTES: usize = 4 << 20;

/// Where a restore reads the rows.
pub(crate) enum Rows<'a> {
    Restored(Box<RestoredRows>),
    Running(&'a Caller, &'a Media),
}

impl Rows<'_> {
    pub(crate) fn restored(config: Config) -> Self {
        Self::Restored(Box::new(RestoredRows {
            config,
            replicas: None,
        }))
    }
}

/// Whether the cluster lists the file as stored at this moment.
pub(in crate::object_storage::backup) async fn has_row(
    caller: &Caller,
    file: &File,
) -> Result<bool> {
    let row = file_at(caller, file.address.parse()?).await?;
    Ok(row.is_some_and(|it| it.state() == MediaState::Stored))
}

/// The replicas of a node that has not started yet.
pub(crate) struct RestoredRows {
    config: Config,
    /// Those that are still unread. It is `None` until a list is lost.
    replicas: Option<BTreeMap<u16, Recovered>>,
}

impl RestoredRows {
    /// The files of this node's replicas that belong in a list. It reads the disk.
    pub(super) fn take_files(&mut self, list: &List) -> Result<Vec<File>> {
        let config = &self.config;
        let storage = || Arc::clone(&config.storage);
        let replicas = match self.replicas.take() {
            Some(replicas) => replicas,
            None => engine::open(storage(), config.engine.clone())?.replicas,
        };
        let (listed, others): (BTreeMap<_, _>, _) = replicas
            .into_iter()
            .partition(|(shard, _)| list.layout.is_format_1 || *shard == list.shard);
        self.replicas = Some(others);
        let segments = SegmentFiles::new(storage(), BlockCache::new(CACHE_BYTES), config.maps)?;
        let mut files = Vec::new();
        for it in listed.into_values() {
            let flushed = it.flushed.0;
            let shard = Shard::open(
                it.key,
                it.log,
                flushed,
                &it.segments,
                &segments,
                config.segments,
            )?;
            let snapshot = shard
                .snapshot_through(flushed)
                .context("a shard is not restored")?;
            let rows = OpenCut::media_files(&snapshot)?.into_iter();
            files.extend(rows.map(|(address, bytes)| File::new(address.to_string(), bytes)));
        }
        Ok(files)
    }
}
