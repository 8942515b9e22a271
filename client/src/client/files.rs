//! Deletes files of the user by their addresses.

use chat_proto::frame::Body;
use chat_wire::{error::Code, frame, media::Address};

use super::requests::done;
use crate::{Client, RequestError};

impl Client {
    /// Deletes those of these files of the user that still exist.
    ///
    /// # Errors
    /// [`RequestError`]. The call can be repeated.
    pub async fn delete_files(&self, files: &[Address]) -> Result<(), RequestError> {
        for file in files {
            let after = file.id.wrapping_sub(1);
            let page = match self.ask(Body::MediaList(frame::MediaList { after })).await {
                Ok(Body::MediaPage(page)) => page,
                Ok(_) => return Err(RequestError::UnexpectedAnswer),
                Err(error) if error.code() == Some(Code::Unsupported) => return Ok(()),
                Err(error) => return Err(error),
            };
            // A later upload may have the id of a deleted file, so the whole address is compared.
            if !(page.files.iter()).any(|it| Address::of_url(&it.url) == Some(*file)) {
                continue;
            }
            let delete = Body::MediaDelete(frame::MediaDelete { id: file.id });
            match self.ask(delete).await {
                // The file is already unreachable, and the server removes its bytes when the store is back.
                Err(error) if error.code() == Some(Code::StorageUnavailable) => {}
                answer => done(answer?)?,
            }
        }
        Ok(())
    }
}
