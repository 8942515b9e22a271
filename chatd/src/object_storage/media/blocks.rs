//! Uploads a file to Azure as the blocks of a blob.
//!
//! `object_store` gives blocks random IDs and cannot list them, so another node could not continue its
//! upload. Here a block's ID is the number of its part.

use bytes::Bytes;
use chat_objects::Objects;
use hyper::{Request, header};
use object_store::{client::HttpRequestBody, path::Path};
use serde::Deserialize;

use super::backend::{StoreError, from_xml};
use super::headers::FileHeaders;
use super::parts::Part;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct BlockList {
    #[serde(default)]
    uncommitted_blocks: Blocks,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Blocks {
    #[serde(default)]
    block: Vec<Block>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Block {
    name: String,
}

/// The ID of a part's block. Azure requires IDs in Base64 and of one length, and eight digits are both.
fn id(part: Part) -> String {
    format!("{:08}", part.number)
}

pub(super) async fn put(
    objects: &Objects,
    key: &Path,
    part: Part,
    bytes: Bytes,
) -> Result<(), StoreError> {
    let request = Request::put("/").body(bytes.into())?;
    objects
        .send(request, key, &[("comp", "block"), ("blockid", &id(part))])
        .await?;
    Ok(())
}

/// The numbers of the parts that await the commit.
pub(super) async fn uncommitted(objects: &Objects, key: &Path) -> Result<Vec<u32>, StoreError> {
    let query = [("comp", "blocklist"), ("blocklisttype", "uncommitted")];
    let listed = objects
        .send(Request::new(HttpRequestBody::empty()), key, &query)
        .await;
    let list: BlockList = match listed.map_err(StoreError::from) {
        Err(StoreError::Gone) => return Ok(Vec::new()),
        body => from_xml(&body?)?,
    };
    let blocks = list.uncommitted_blocks.block.iter();
    Ok(blocks.filter_map(|it| it.name.parse().ok()).collect())
}

/// Makes the blob. It fails if the blob exists, so a late part cannot change a finished file.
pub(super) async fn commit(
    objects: &Objects,
    key: &Path,
    parts: impl Iterator<Item = Part>,
    headers: FileHeaders,
) -> Result<(), StoreError> {
    let blocks: String = parts
        .map(|it| format!("<Latest>{}</Latest>", id(it)))
        .collect();
    let list = format!(r#"<?xml version="1.0" encoding="utf-8"?><BlockList>{blocks}</BlockList>"#);
    let request = Request::put("/")
        .header(header::IF_NONE_MATCH, "*")
        .header("x-ms-blob-content-type", headers.content_type)
        .header("x-ms-blob-content-disposition", headers.content_disposition)
        .header("x-ms-blob-cache-control", headers.cache_control)
        .body(list.into())?;
    objects.send(request, key, &[("comp", "blocklist")]).await?;
    Ok(())
}
