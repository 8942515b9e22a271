//! Reads the bytes of an upload from memory or from a file.

use std::{
    fs::File,
    io::{self, Read as _, Seek as _, SeekFrom},
    path::PathBuf,
};

use bytes::Bytes;
use tokio::task::spawn_blocking;

/// Where the bytes of an upload are.
#[derive(Clone)]
pub(crate) enum Source {
    Bytes(Bytes),
    File(PathBuf),
}

impl Source {
    pub(crate) async fn size_bytes(&self) -> io::Result<u64> {
        match self {
            Self::Bytes(bytes) => Ok(bytes.len() as u64),
            Self::File(path) => match tokio::fs::metadata(path).await? {
                found if found.is_file() => Ok(found.len()),
                _ => Err(io::Error::other("it is not a regular file")),
            },
        }
    }

    pub(crate) async fn read(&self, offset: u64, size_bytes: u32) -> io::Result<Bytes> {
        match self.clone() {
            Self::Bytes(bytes) => {
                let start = usize::try_from(offset).unwrap_or(usize::MAX);
                let part = bytes.get(start..start.saturating_add(size_bytes as usize));
                Ok(bytes.slice_ref(part.ok_or(io::ErrorKind::UnexpectedEof)?))
            }
            Self::File(path) => {
                spawn_blocking(move || {
                    let (mut file, mut part) = (File::open(path)?, vec![0; size_bytes as usize]);
                    file.seek(SeekFrom::Start(offset))?;
                    file.read_exact(&mut part)?;
                    Ok(part.into())
                })
                .await?
            }
        }
    }

    /// The BLAKE3 hash of all bytes.
    pub(crate) async fn hash(&self) -> io::Result<Bytes> {
        let source = self.clone();
        spawn_blocking(move || {
            let hash = match source {
                Self::Bytes(bytes) => blake3::hash(&bytes),
                Self::File(path) => blake3::Hasher::new()
                    .update_reader(File::open(path)?)?
                    .finalize(),
            };
            Ok(Bytes::copy_from_slice(hash.as_bytes()))
        })
        .await?
    }
}
