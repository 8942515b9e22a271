//! Hands the uploaded files of a former standalone node over to `media.url`. No erasure reaches the originals
//! afterwards, so they are removed, but only if each has an equal copy.

use std::{
    fs::{self, File},
    io::{self, ErrorKind, Read as _},
    os::unix::fs::MetadataExt as _,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, bail, ensure};
use chat_objects::{Location, Objects};
use futures_util::{StreamExt as _, TryFutureExt as _, TryStreamExt as _, stream};
use object_store::{GetResult, GetResultPayload, ObjectStoreExt as _};
use tokio::task::spawn_blocking;

use crate::object_storage::media_place::Place;
use crate::peer::Membership;
use crate::settings::Settings;

/// The most files that are compared at once.
const CONCURRENT_READS: usize = 16;

/// A media folder whose files all have a separate, equal copy in `media.url`.
pub(super) struct Copied(PathBuf);

impl Copied {
    /// Returns `None` if the data directory has no files, or if `media.url` leads to those very files.
    ///
    /// # Errors
    /// If a cluster would not serve one of them.
    pub(super) async fn verify(settings: &Settings) -> Result<Option<Self>> {
        let folder = settings.data.join("media");
        let files = folder.join("files");
        if !files.try_exists()? || uploaded(&files)?.next().is_none() {
            return Ok(None);
        }
        let shown = &files.display().to_string();
        let Some(place) = Place::configured(settings, true)? else {
            bail!(
                "this node keeps uploaded files in {shown}, but a cluster serves files only from `media.url`: copy \
                 that folder into a bucket or a folder that all nodes share, and set `media.url` to that"
            );
        };
        let objects = &place.open()?;
        if is_same_folder(objects, &files).await? {
            return Ok(None);
        }
        tracing::info!(
            folder = shown,
            "comparing the uploaded files with their copies in media.url"
        );
        let paths = stream::iter(uploaded(&files)?).map(|path| anyhow::Ok(path?));
        let compared = paths.try_for_each_concurrent(CONCURRENT_READS, |path| async move {
            ensure!(
                has_copy(objects, &path).await?,
                "`media.url` lacks the uploaded file {}, or has other bytes. If the node has already been using \
                 `media.url`, the file may have been erased, so move {shown} out of the data directory. Otherwise, \
                 copy {shown} there",
                path.display()
            );
            Ok(())
        });
        compared.await?;
        // A fresh copy may be only in the page cache.
        if let Location::Folder(root) = &place.location {
            let copies = root.join("files");
            for original in uploaded(&files)? {
                let copy = copies.join(original?.file_name().unwrap_or_default());
                spawn_blocking(move || File::open(copy)?.sync_all()).await??;
            }
            for folder in [&copies, root] {
                File::open(folder)?.sync_all()?;
            }
        }
        Ok(Some(Self(folder)))
    }

    /// Removes the originals, and the unfinished uploads.
    pub(super) fn remove(self) -> Result<()> {
        for path in uploaded(&self.0.join("files"))? {
            let path = path?;
            fs::remove_file(&path)
                .with_context(|| format!("{} cannot be removed", path.display()))?;
        }
        tracing::info!(folder = %self.0.display(), "removed the uploaded files that media.url now holds");
        match fs::remove_dir_all(self.0.join("uploads")) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(error.into()),
            _ => Ok(()),
        }
    }
}

/// Removes the originals. It fails if other members could not read the files.
async fn hand_over(settings: &Settings) -> Result<()> {
    if let Some(Location::Folder(folder)) = Place::configured(settings, true)?.map(|it| it.location)
    {
        let data = settings.data.canonicalize()?;
        let existing = std::path::absolute(&folder)?
            .ancestors()
            .find_map(|it| it.canonicalize().ok())
            .unwrap_or_default();
        // A shared volume may be mounted below the data directory.
        ensure!(
            !existing.starts_with(&data) || existing.metadata()?.dev() != data.metadata()?.dev(),
            "`media.url` is inside the data directory, so the uploaded files would be lost with this node: copy \
             {}/files into a bucket or a folder that all nodes share, and set `media.url` to that",
            folder.display()
        );
    }
    let copied = Copied::verify(settings).await?;
    spawn_blocking(move || copied.map_or(Ok(()), Copied::remove)).await?
}

/// Completes a handover that was interrupted, or that an earlier version has left out.
pub(super) async fn complete_handover(settings: &Settings, membership: &Membership) {
    let (members, settings) = (membership.members().len(), settings.clone());
    let handover = async move { hand_over(&settings).await.map_err(|it| format!("{it:#}")) };
    if members > 1 {
        let left =
            "the data directory holds uploaded files that other nodes can neither serve nor erase";
        tokio::spawn(handover.map_err(move |cause| tracing::warn!(cause, "{left}")));
    } else if members == 1
        && let Err(cause) = handover.await
    {
        tracing::warn!(cause, "this cluster cannot admit further nodes");
        membership.unshared_media.get_or_init(|| cause);
    }
}

/// The files of a folder, without the probes that a crash has left.
fn uploaded(files: &Path) -> io::Result<impl Iterator<Item = io::Result<PathBuf>> + use<>> {
    let paths = fs::read_dir(files)?.map(|entry| entry.map(|it| it.path()));
    Ok(paths.filter(|path| {
        !path
            .as_ref()
            .is_ok_and(|it| it.extension() == Some("probe".as_ref()))
    }))
}

/// Whether a new file appears in the store. Paths cannot tell that, because of mounts and gateways.
async fn is_same_folder(objects: &Objects, files: &Path) -> Result<bool> {
    let probe = files.join(format!("{:016x}.probe", rand::random::<u64>()));
    File::create(&probe).with_context(|| format!("{} cannot be written", files.display()))?;
    let appears = has_copy(objects, &probe).await;
    fs::remove_file(&probe)?;
    appears
}

async fn has_copy(objects: &Objects, original: &Path) -> Result<bool> {
    let name = format!(
        "files/{}",
        original.file_name().unwrap_or_default().display()
    );
    let mut file = File::open(original)?;
    let mut chunks = match objects.store().get(&name.as_str().into()).await {
        // A symbolic link to the original is no copy.
        Ok(GetResult {
            payload: GetResultPayload::File(_, path),
            ..
        }) if path.is_symlink() => return Ok(false),
        Ok(found) if found.meta.size == file.metadata()?.len() => found.into_stream(),
        Ok(_) | Err(object_store::Error::NotFound { .. }) => return Ok(false),
        Err(error) => bail!("`media.url` cannot be read: {}", objects.explain(&error)),
    };
    while let Some(chunk) = chunks
        .try_next()
        .await
        .context("`media.url` cannot be read")?
    {
        let mut own = vec![0; chunk.len()];
        file.read_exact(&mut own)?;
        if chunk != own {
            return Ok(false);
        }
    }
    Ok(true)
}
