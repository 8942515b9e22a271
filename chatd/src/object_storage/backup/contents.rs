//! Reads and writes the lists that name the segments and the media files of a backup.
//!
//! Callers work through one list after another, so their memory follows the size of a shard.

use anyhow::Result;
use bytes::Bytes;
use logstore::snapshot::SegmentList;
use object_store::path::Path;

use crate::object_storage::backup_format::layout::{File, Layout, Piece};
use crate::object_storage::backup_format::manifest::{Manifest, ShardEntry};
use crate::object_storage::repository::{Repository, Unusable};

/// What a list names.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Segments,
    Media,
}

/// A reference to one list of a backup. In format 1, all media files count as those of shard 0.
#[derive(Clone)]
pub(crate) struct List {
    pub(super) layout: Layout,
    pub(super) kind: Kind,
    pub(super) shard: u16,
    pub(super) name: String,
}

impl List {
    pub(super) fn new(layout: &Layout, kind: Kind, shard: u16, name: String) -> Self {
        Self {
            layout: layout.clone(),
            kind,
            shard,
            name,
        }
    }

    pub(super) fn path(&self) -> Path {
        self.layout.list_folder(self.shard).join(self.name.as_str())
    }

    fn decode(&self, object: Bytes) -> Option<Bytes> {
        let content = match &self.layout.key {
            Some(key) => key.decrypt(&self.path(), object.into())?.into(),
            None => object,
        };
        (self.layout.list_name(&content) == self.name).then_some(content)
    }
}

impl Manifest {
    pub(super) fn list(&self, kind: Kind, shard: u16) -> Option<List> {
        let entry: &ShardEntry = match kind {
            Kind::Segments => self.shards.get(usize::from(shard))?,
            Kind::Media if shard == 0 && self.layout.is_format_1 => self.media.as_ref()?,
            Kind::Media => self.shard_media.get(&shard)?,
        };
        Some(List::new(&self.layout, kind, shard, entry.list.clone()))
    }

    pub(super) fn lists(&self, kind: Kind) -> Vec<List> {
        let shards = 0..=self.shard_count();
        shards.filter_map(|shard| self.list(kind, shard)).collect()
    }

    pub(super) fn all_lists(&self) -> Vec<List> {
        [self.lists(Kind::Segments), self.lists(Kind::Media)].concat()
    }
}

impl Repository {
    pub(super) async fn put_list(&self, list: &List, encoded: Vec<u8>) -> Result<()> {
        let path = list.path();
        let object = match &list.layout.key {
            Some(key) => key.encrypt(&path, encoded),
            None => encoded,
        };
        self.put_or_keep(&path, object.into(), |old| list.decode(old).is_some())
            .await
    }

    async fn read_list<T>(&self, list: &List, parse: fn(&[u8]) -> Option<T>) -> Result<T> {
        let path = list.path();
        let content = list.decode(self.get_needed(&path).await?);
        let parsed = content.and_then(|it| parse(&it));
        parsed.ok_or_else(|| self.unusable(&path, "corrupt"))
    }

    pub(super) async fn segments(&self, list: &List) -> Result<SegmentList> {
        self.read_list(list, |it| SegmentList::decode(it).ok())
            .await
    }

    pub(super) async fn files(&self, list: &List) -> Result<Vec<File>> {
        match self
            .read_list(list, |it| serde_json::from_slice(it).ok())
            .await
        {
            // The error names the media list, because a restore can do without that list.
            Err(error) if error.is::<Unusable>() => {
                let path = list.path();
                let location = self.location();
                let text =
                    format!("the list of media files {path} in {location} is missing or corrupt");
                Err(Unusable(text).into())
            }
            files => files,
        }
    }

    /// The pieces of all that a list names.
    pub(super) async fn pieces(&self, list: &List) -> Result<Vec<Piece>> {
        if list.kind == Kind::Segments {
            return Ok(list
                .layout
                .segment_pieces(list.shard, self.segments(list).await?.segments()));
        }
        let files = self.files(list).await?.into_iter();
        Ok(files
            .flat_map(|it| list.layout.file_pieces(list.shard, &it))
            .collect())
    }

    /// Checks that every piece of a list of segments exists and has the right size.
    pub(super) async fn check_complete(&self, list: List) -> Result<()> {
        let stored = self
            .piece_sizes(&list.layout.segment_folder(list.shard))
            .await?;
        for piece in self.pieces(&list).await? {
            let how = match stored.get(&piece.path) {
                None => "missing",
                Some(size) if *size != piece.object_bytes() => "corrupt (it has the wrong size)",
                Some(_) => continue,
            };
            return Err(self.unusable(&piece.path, how));
        }
        Ok(())
    }
}
