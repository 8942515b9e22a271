//! Tests how the answer to a listing of a bucket's old versions is read.

use std::path::Path;

use anyhow::Result;
use chat_objects::{Objects, StoreOptions};
use chat_tests::bucket::Bucket;

#[tokio::test]
async fn only_a_denied_or_unsupported_listing_can_mean_that_a_bucket_has_no_versions() -> Result<()>
{
    let bucket = Bucket::default();
    let settings = bucket.serve(Path::new("unused"))?;
    let options = StoreOptions {
        endpoint: settings[1].split_once('=').map(|it| it.1.to_owned()),
        access_key_id: Some("key".into()),
        secret_access_key: Some("secret".into()),
        ..StoreOptions::default()
    };
    let objects = Objects::open(&"s3://bucket".parse()?, &options)?;
    for (status, has_none) in [(403, true), (501, true), (503, false), (429, false)] {
        bucket.state().versions_status = Some(status);
        assert_eq!(objects.old_versions("").await.is_ok(), has_none, "{status}");
    }
    Ok(())
}
