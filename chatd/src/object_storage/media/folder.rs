//! Keeps files in a local folder, and signs the URLs under which the node itself serves them.
//!
//! | path | contents |
//! | --- | --- |
//! | `uploads/<address>/data` | a sparse file, into which each part is written at its offset |
//! | `uploads/<address>/<n>` | an empty file, created once part n is synced |
//! | `uploads/<address>/<n>.kept` | a sparse file, whose length is that of the synced start of part n |
//! | `files/<address>` | the finished file, which is `data` after a rename |
//! | `mounted/` | the [marker](folder_marker), without which nothing is stored or counts as deleted |
//! | `signing.key` | 32 random bytes |
//!
//! A write holds a shared lock on `data` and the rename an exclusive one, so a request that is still
//! open cannot change a finished file. Several nodes may use one folder.

use std::{
    collections::BTreeSet,
    fs::{self, DirBuilder, File},
    io::{self, ErrorKind, Write as _},
    ops::Range,
    os::unix::fs::{DirBuilderExt as _, FileExt as _, OpenOptionsExt as _},
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, SystemTime},
};

use bytes::Bytes;
use chat_proto::media::{Address, PATH};
use chatd_core::schema::command::media::MediaFile;
use futures_util::{StreamExt as _, stream};
use tokio::task::spawn_blocking;

use super::backend::{Chunks, StoreError};
use super::parts::{self, Part};
use super::signature::UrlKey;
use crate::object_storage::folder_marker;

/// The size of one read for a download.
const CHUNK_BYTES: u64 = 64 * 1024;
/// Uploads leave a tenth of the volume free for the WAL and the segments, but no more than this.
const MAX_RESERVE_BYTES: u64 = 8 << 30;

/// A media folder. It is created at its first use.
pub(in crate::object_storage) struct Folder {
    root: Arc<Path>,
    has_marker: bool,
    /// The base URL of the CDN, or empty without one.
    pub cdn_url: String,
    lifetime: Duration,
}

fn upload_dir(root: &Path, address: Address) -> PathBuf {
    root.join(format!("uploads/{address}"))
}

fn kept_path(root: &Path, address: Address, part: Part) -> PathBuf {
    upload_dir(root, address).join(format!("{}.kept", part.number))
}

fn file_path(root: &Path, address: Address) -> PathBuf {
    root.join(format!("files/{address}"))
}

fn create_dir(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)
}

fn create_file(path: &Path) -> io::Result<File> {
    let mut options = File::options();
    options.write(true).create(true).mode(0o600).open(path)
}

fn sync_dir(path: &Path) -> io::Result<()> {
    File::open(path)?.sync_all()
}

fn or_missing(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        other => other,
    }
}

pub(super) fn check_space(root: &Path, needed_bytes: u64) -> io::Result<()> {
    let volume = rustix::fs::statvfs(root)?;
    let reserve = (volume.f_blocks.saturating_mul(volume.f_frsize) / 10).min(MAX_RESERVE_BYTES);
    let free = volume.f_bavail.saturating_mul(volume.f_frsize);
    if free < reserve + needed_bytes {
        let full = format!(
            "{free} bytes are free, an upload needs {needed_bytes}, and {reserve} are reserved"
        );
        return Err(io::Error::new(ErrorKind::StorageFull, full));
    }
    Ok(())
}

/// Reads the key. The first node to need it creates it, and the link makes that atomic.
fn signing_key(root: &Path) -> io::Result<[u8; 32]> {
    let path = root.join("signing.key");
    if !path.try_exists()? {
        create_dir(root)?;
        let draft = root.join(format!("signing.{:x}", rand::random::<u64>()));
        let mut file = create_file(&draft)?;
        let linked = (file.write_all(&rand::random::<[u8; 32]>()))
            .and_then(|()| file.sync_all())
            .and_then(|()| fs::hard_link(&draft, &path));
        fs::remove_file(&draft)?;
        if !path.try_exists()? {
            linked?;
        }
    }
    let corrupt = |_| io::Error::other("signing.key does not have 32 bytes: delete it");
    fs::read(path)?.try_into().map_err(corrupt)
}

/// Does blocking I/O in a folder, and names that folder in an error.
pub(super) async fn in_folder<T: Send + 'static>(
    root: &Arc<Path>,
    work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
) -> Result<T, StoreError> {
    let moved = Arc::clone(root);
    let result = spawn_blocking(move || work(&moved)).await;
    result
        .unwrap_or_else(|error| Err(error.into()))
        .map_err(|error| {
            let text = format!("{}: {error}", root.display());
            match error.kind() {
                ErrorKind::NotFound => StoreError::Gone,
                ErrorKind::StorageFull | ErrorKind::QuotaExceeded => StoreError::Full(text),
                _ => StoreError::Other(text),
            }
        })
}

impl Folder {
    pub(super) fn new(
        root: PathBuf,
        has_marker: bool,
        cdn_url: String,
        lifetime: Duration,
    ) -> Self {
        Self {
            root: root.into(),
            has_marker,
            cdn_url,
            lifetime,
        }
    }

    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
    ) -> Result<T, StoreError> {
        let check = self.mount_check();
        // A file that is missing from an empty mount point is not gone.
        in_folder(&self.root, move |root| {
            work(root).or_else(|error| check(root).and(Err(error)))
        })
        .await
    }

    /// Like [`Self::blocking`], for work that would also succeed in an empty mount point.
    async fn while_mounted<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Path) -> io::Result<T> + Send + 'static,
    ) -> Result<T, StoreError> {
        let check = self.mount_check();
        self.blocking(move |root| {
            check(root)?;
            let done = work(root)?;
            check(root).map(|()| done)
        })
        .await
    }

    fn mount_check(&self) -> fn(&Path) -> io::Result<()> {
        if self.has_marker {
            folder_marker::check
        } else {
            |_| Ok(())
        }
    }

    /// Reads the key for each URL, so that a replaced one stops working on all nodes at once.
    pub(super) async fn key(&self) -> Result<UrlKey, StoreError> {
        self.while_mounted(signing_key).await.map(UrlKey)
    }

    pub(super) async fn object_bytes(&self, name: String) -> Result<u64, StoreError> {
        self.blocking(move |root| Ok(fs::metadata(root.join(name))?.len()))
            .await
    }

    pub(super) async fn part_url(
        &self,
        address: Address,
        part: Part,
        kept_bytes: Option<u32>,
    ) -> Result<String, StoreError> {
        Ok(self
            .key()
            .await?
            .part_url(address, part, kept_bytes, self.lifetime))
    }

    pub(super) async fn download_url(&self, address: Address) -> Result<String, StoreError> {
        let relative = self
            .key()
            .await?
            .sign(&format!("files/{address}"), self.lifetime);
        Ok(match &*self.cdn_url {
            "" => relative,
            cdn_url => format!("{cdn_url}{PATH}{relative}"),
        })
    }

    pub(super) async fn begin(&self, file: &MediaFile) -> Result<(), StoreError> {
        let address = file.address();
        let size_bytes = file.size_bytes;
        self.while_mounted(move |root| {
            create_dir(&root.join("files"))?;
            check_space(root, size_bytes)?;
            let dir = upload_dir(root, address);
            create_dir(&dir)?;
            create_file(&dir.join("data"))?;
            // The folders themselves may be new too.
            let mut dirs = dir.ancestors().take(4).filter(|it| it.is_dir());
            dirs.try_for_each(sync_dir)
        })
        .await
    }

    /// Writes some bytes of an unfinished upload.
    pub(super) async fn write(
        &self,
        address: Address,
        offset: u64,
        bytes: Bytes,
    ) -> Result<(), StoreError> {
        self.blocking(move |root| {
            let path = upload_dir(root, address).join("data");
            let data = File::options().read(true).write(true).open(&path)?;
            data.lock_shared()?;
            // The upload may have been finished between the two calls above.
            fs::metadata(&path)?;
            check_space(root, bytes.len() as u64)?;
            data.write_all_at(&bytes, offset)
        })
        .await
    }

    /// Syncs a part whose bytes are all written, and records that it has arrived.
    pub(super) async fn commit_part(&self, address: Address, part: Part) -> Result<(), StoreError> {
        self.blocking(move |root| {
            let dir = upload_dir(root, address);
            File::open(dir.join("data"))?.sync_data()?;
            create_file(&dir.join(part.number.to_string())).map(drop)
        })
        .await
    }

    /// Syncs the start of a part, and records its length.
    pub(super) async fn keep(
        &self,
        address: Address,
        part: Part,
        bytes: u32,
    ) -> Result<(), StoreError> {
        self.blocking(move |root| {
            File::open(upload_dir(root, address).join("data"))?.sync_data()?;
            // A write never shortens the file, so a late request cannot lower the length.
            create_file(&kept_path(root, address, part))?.write_all_at(&[0], u64::from(bytes - 1))
        })
        .await
    }

    pub(super) async fn kept_bytes(&self, address: Address, part: Part) -> Result<u32, StoreError> {
        self.blocking(
            move |root| match fs::metadata(kept_path(root, address, part)) {
                Err(error) if error.kind() == ErrorKind::NotFound => Ok(0),
                found => u32::try_from(found?.len()).map_err(io::Error::other),
            },
        )
        .await
    }

    pub(super) async fn arrived(&self, file: &MediaFile) -> Result<BTreeSet<u32>, StoreError> {
        let address = file.address();
        let size_bytes = file.size_bytes;
        self.blocking(move |root| {
            let listed = fs::read_dir(upload_dir(root, address)).and_then(|entries| {
                let names = entries.map(|entry| Ok(entry?.file_name()));
                names.collect::<io::Result<Vec<_>>>()
            });
            // This check comes second, because a completion renames before it removes the parts.
            if file_path(root, address).try_exists()? {
                return Ok(parts::of(size_bytes).map(|part| part.number).collect());
            }
            Ok(listed?
                .iter()
                .filter_map(|name| name.to_str()?.parse().ok())
                .collect())
        })
        .await
    }

    pub(super) async fn complete(&self, address: Address) -> Result<(), StoreError> {
        self.blocking(move |root| {
            let dir = upload_dir(root, address);
            let whole = file_path(root, address);
            let path = dir.join("data");
            or_missing(File::options().write(true).open(&path).and_then(|data| {
                data.lock()?;
                data.sync_all()?;
                fs::rename(&path, &whole)
            }))?;
            // Without `data`, an earlier attempt must have renamed it.
            fs::metadata(&whole)?;
            sync_dir(&root.join("files"))?;
            or_missing(fs::remove_dir_all(dir))
        })
        .await
    }

    pub(super) async fn read(
        &self,
        address: Address,
        range: Range<u64>,
    ) -> Result<Chunks, StoreError> {
        let file = self
            .blocking(move |root| {
                let file = File::open(file_path(root, address))?;
                // A truncated file is lost. A client would retry a response that breaks off.
                if file.metadata()?.len() < range.end {
                    return Err(ErrorKind::NotFound.into());
                }
                Ok(file)
            })
            .await?;
        let chunks = stream::try_unfold((file, range), |(file, range)| async move {
            if range.is_empty() {
                return Ok(None);
            }
            let end = range.end.min(range.start + CHUNK_BYTES);
            spawn_blocking(move || {
                let mut chunk =
                    vec![0; usize::try_from(end - range.start).map_err(io::Error::other)?];
                file.read_exact_at(&mut chunk, range.start)?;
                Ok(Some((Bytes::from(chunk), (file, end..range.end))))
            })
            .await?
        });
        Ok(chunks.boxed())
    }

    pub(super) async fn files_of(
        &self,
        users: BTreeSet<u64>,
    ) -> Result<Vec<(Address, SystemTime)>, StoreError> {
        self.while_mounted(move |root| {
            let mut found = Vec::new();
            let mut add = |entry: fs::DirEntry| {
                let address = entry.file_name().to_string_lossy().parse().ok();
                if let Some(address) = address.filter(|it: &Address| users.contains(&it.user)) {
                    found.push((address, entry.metadata()?.modified()?));
                }
                Ok(())
            };
            for folder in ["uploads", "files"] {
                let entries = fs::read_dir(root.join(folder));
                or_missing(
                    entries.and_then(|mut all| all.try_for_each(|it| or_missing(add(it?)))),
                )?;
            }
            Ok(found)
        })
        .await
    }

    pub(super) async fn remove(&self, address: Address) -> Result<(), StoreError> {
        self.while_mounted(move |root| {
            or_missing(fs::remove_dir_all(upload_dir(root, address)))?;
            or_missing(fs::remove_file(file_path(root, address)))?;
            or_missing(sync_dir(&root.join("uploads")))?;
            or_missing(sync_dir(&root.join("files")))
        })
        .await
    }
}
