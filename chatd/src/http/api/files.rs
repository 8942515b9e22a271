//! The route with which a moderator deletes an uploaded file.

use axum::http::StatusCode;
use chat_proto::{error::Code, ids::UserId};
use chatd_core::base::level::Feature;
use chatd_core::schema::command::media::find_address;

use super::access::{Access, MESSAGES_WRITE};
use super::directory;
use super::error::Error;
use crate::object_storage::media::not_found;

/// Deletes a file that a user of this app has uploaded. A thumbnail is a file of its own.
#[utoipa::path(delete, path = "/files/{file}", tag = "moderation", security(("key" = ["messages:write"])),
    responses((status = NO_CONTENT, description = "The file is deleted.")))]
pub(super) async fn delete_file(
    Access(context): Access<MESSAGES_WRITE>,
) -> Result<StatusCode, Error> {
    context.api.caller.check_feature(Feature::Media)?;
    let address = find_address(context.param("file")).ok_or_else(|| {
        Error::invalid("`file` must be the URL of an uploaded file, or its 64 hexadecimal digits")
    })?;
    // A file of another app gets the same answer as one that does not exist.
    match directory::profile(&context, UserId(address.user)).await {
        Ok(_) => {}
        Err(refusal) if refusal.code == Code::NotFound => return Err(not_found().into()),
        Err(refusal) => return Err(refusal.into()),
    }
    let media = context.api.eraser.media()?;
    Box::pin(media.remove_by_address(address)).await?;
    Ok(StatusCode::NO_CONTENT)
}
