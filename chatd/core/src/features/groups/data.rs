//! Adds the app's own id and data to a change of a group.

use chat_proto::{
    error::{Code, Refusal},
    ids::GroupId,
    limits::{AVATAR_URL_BYTES, GROUP_CUSTOM_BYTES},
};

use super::request::group_digest;
use crate::schema::command::groups::{GroupData, GroupOp};
use crate::session::check;

/// The operation with the data, if there is any. A creation with an id of the app is addressed to that id's group.
pub(crate) fn with_data(mut op: GroupOp, mut data: GroupData) -> Result<GroupOp, Refusal> {
    match &data.avatar_url {
        Some(url) => check::plain_text("avatar_url", url, AVATAR_URL_BYTES)?,
        None => data.avatar_url = op.avatar_url().map(str::to_owned),
    }
    if let Some(id) = &data.external_id {
        check::name("external_id", id)?;
        op.group = GroupId::of_external(&op.app, id).0;
    }
    let bytes = data.custom.as_ref().map_or(0, String::len);
    if bytes > GROUP_CUSTOM_BYTES {
        return Err(Refusal::new(
            Code::LimitExceeded,
            format!("`custom` has {bytes} bytes; the limit is {GROUP_CUSTOM_BYTES}"),
        ));
    }
    op.data = Some(data).filter(|it| *it != GroupData::default());
    op.digest = group_digest(&op);
    Ok(op)
}
