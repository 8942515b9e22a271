//! Reads and writes the contents of the files of an app that moves to another cluster. They pass through the server API
//! in pieces, each of which any node can take.

use std::sync::{Mutex, PoisonError};

use bytes::Bytes;
use chat_proto::{
    error::{Code, Refusal},
    media::Address,
};
use chatd_core::schema::command::media::{MediaFile, MediaState};
use futures_util::TryStreamExt as _;

use super::Media;
use super::backend::StoreError;
use super::bucket::Bucket;
use super::parts::{self, Part};
use super::store::Store;

/// The size of every piece but the last. It divides that of a part, and fits into a request as base64.
const PIECE_BYTES: u64 = 1 << 20;

/// How far a file's contents have arrived.
pub(crate) enum Arrival {
    /// The next piece must name this upload.
    Partial(String),
    Whole,
}

fn piece_end(file: &MediaFile, offset: u64) -> Result<u64, Refusal> {
    if !offset.is_multiple_of(PIECE_BYTES) || offset > file.size_bytes {
        return Err(Refusal::new(
            Code::InvalidArgument,
            "no piece of the file begins there",
        ));
    }
    Ok(file.size_bytes.min(offset + PIECE_BYTES))
}

impl Media {
    /// The piece of a stored file at an offset, or `None` if the storage has lost the file.
    pub(crate) async fn read_piece(
        &self,
        address: Address,
        offset: u64,
    ) -> Result<Option<Vec<u8>>, Refusal> {
        let file = self.file_in(MediaState::Stored, address).await?;
        let range = offset..piece_end(&file, offset)?;
        let read = match &self.store {
            None => return Ok(None),
            Some(_) if range.is_empty() => Ok(Vec::new()),
            Some(Store::Bucket(bucket)) => bucket.read(&file, range).await.map(Vec::from),
            Some(Store::Folder(folder)) => match folder.read(address, range).await {
                Ok(chunks) => (chunks.map_ok(Vec::from).try_concat().await)
                    .map_err(|it| StoreError::Other(it.to_string())),
                Err(error) => Err(error),
            },
        };
        match read {
            Err(StoreError::Gone) => {
                // A deletion removes the bytes after it has changed the row.
                self.file_in(MediaState::Stored, address).await?;
                self.check_present(&file).await.map(|()| None)
            }
            read => read.map(Some).map_err(|error| self.failed(error)),
        }
    }

    /// Stores the piece of an imported file at an offset. The pieces come in their order, and the first names no `upload`.
    pub(crate) async fn write_piece(
        &self,
        address: Address,
        offset: u64,
        upload: String,
        bytes: Bytes,
    ) -> Result<Arrival, Refusal> {
        let (store, mut file) = (
            self.store()?,
            self.file_in(MediaState::Stored, address).await?,
        );
        let end = piece_end(&file, offset)?;
        if bytes.len() as u64 != end - offset {
            return Err(Refusal::new(
                Code::InvalidArgument,
                "the piece of the file has the wrong length",
            ));
        }
        self.check_writable().await?;
        self.note_upload().await?;
        let written = async {
            if store.object_bytes(format!("files/{address}")).await? == Some(file.size_bytes) {
                return Ok(Arrival::Whole);
            }
            file.multipart_id = if offset == 0 {
                store.begin(&file).await?
            } else {
                upload
            };
            if let Some(part) = parts::of(file.size_bytes)
                .take_while(|it| it.offset() <= offset)
                .last()
            {
                match store {
                    Store::Bucket(bucket) => {
                        write_to_bucket(bucket, &file, part, offset, bytes).await?
                    }
                    Store::Folder(folder) => {
                        folder.write(address, offset, bytes).await?;
                        folder.commit_part(address, part).await?;
                    }
                }
            }
            if end < file.size_bytes {
                return Ok(Arrival::Partial(file.multipart_id));
            }
            store.complete(&file).await.map(|()| Arrival::Whole)
        };
        written.await.map_err(|error| self.failed(error))
    }
}

/// Keeps a piece in the bucket, or stores its whole part if it is the last piece of that.
async fn write_to_bucket(
    bucket: &Bucket,
    file: &MediaFile,
    part: Part,
    offset: u64,
    bytes: Bytes,
) -> Result<(), StoreError> {
    let (pieces, start) = (
        bucket.pieces(file.address()),
        u32::try_from(offset - part.offset()).unwrap_or(0),
    );
    if start as usize + bytes.len() < part.size_bytes as usize {
        return pieces.put(part, start, bytes).await;
    }
    // A repetition may find the pieces removed by a completion that has failed.
    if bucket.arrived(file).await?.contains(&part.number) {
        return Ok(());
    }
    let whole = Mutex::new(vec![0; part.size_bytes as usize]);
    let write = |at: u64, chunk: Bytes| {
        let mut whole = whole.lock().unwrap_or_else(PoisonError::into_inner);
        let place = usize::try_from(at)
            .ok()
            .and_then(|at| whole.get_mut(at..at + chunk.len()));
        std::future::ready(
            place
                .map(|it| it.copy_from_slice(&chunk))
                .ok_or(StoreError::Gone),
        )
    };
    if start > 0 {
        pieces.read(part, start, &write).await?;
    }
    write(start.into(), bytes).await?;
    let whole = whole.into_inner().unwrap_or_else(PoisonError::into_inner);
    bucket.put_part(file, part, whole.into()).await
}
