//! Tests the deletion of a file with its messages, and by the backend.

use anyhow::Result;
use chat_client::{Content, Target, ids::UserId, media::Upload};
use chat_tests::{scratch, wait::until};
use serde_json::Value;

use super::fixture::{connect, http};
use crate::apps::backend::{Api, message, one_node, text};
use crate::apps::disk_search::search;

#[tokio::test(flavor = "multi_thread")]
async fn a_file_and_its_name_leave_the_disk_with_the_last_message_that_names_it() -> Result<()> {
    const NAME: &str = "biopsy-4417.txt";
    let folder = scratch::folder()?;
    let quick = ["media.upload_timeout_s=3", "erase.deadline_s=4"];
    let (node, api) = one_node(folder.path(), &quick);
    let ann = connect(&[&node], "ann").await?;
    let file = ann
        .upload(Upload::bytes("bytes", "text/plain").name(NAME))
        .await?;
    let mut ids = Vec::new();
    for name in ["ben", "cat"] {
        let pending = ann.send(Target::name(name), Content::Media(file.clone()));
        ids.push(pending.await?.await?.msg_id);
    }
    let ben = UserId::of("default", "ben");
    ann.delete_for_everyone(ben.into(), ids[0]).await?;
    until("the author has the deletion", || {
        api.get("/users/ann/conversations/user:ben/messages")["items"][0]["deleted"] == true
    });
    assert_eq!(http("GET", &file.url, "", b"")?.status, 302);
    // A purge round flushes the name into a segment, and removes only the message's copy of it.
    let marker = api.post("/messages", message("ann", "dan", "first-round"));
    let marker = format!(
        "/users/dan/conversations/user:ann/messages/{}",
        text(&marker["id"])
    );
    api.ok("DELETE", &marker, Value::Null);
    until("a round has ended", || {
        search(node.data(), ["first-round"])[0].is_empty()
    });

    let last = format!("/users/cat/conversations/user:ann/messages/{}", ids[1]);
    api.ok("DELETE", &last, Value::Null);
    until("the URL is dead", || {
        http("GET", &file.url, "", b"").unwrap().status == 404
    });
    assert_eq!(ann.media_list(0).await?.files, []);
    until("the name is gone", || {
        search(node.data(), [NAME])[0].is_empty()
    });
    assert_eq!(ann.media_list(0).await?.used_bytes, 0);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_backend_of_its_app_deletes_the_file_of_a_banned_user() -> Result<()> {
    let folder = scratch::folder()?;
    let (node, api) = one_node(folder.path(), &[]);
    let other = Api {
        app: "other".into(),
        ..api.clone()
    };
    let ann = connect(&[&node], "ann").await?;
    let url = ann.upload(Upload::bytes("bytes", "text/plain")).await?.url;
    api.put("/users/ann/sanctions/ban", serde_json::json!({}));
    let delete = |api: &Api, file: &str| {
        api.call("DELETE", &format!("/files/{file}"), &Value::Null)
            .0
    };
    let address = &url[url.len() - 64..];
    let wrong_secret = format!("{}{}", &address[..32], "0".repeat(32));
    assert_eq!(delete(&other, address), 404);
    assert_eq!(delete(&api, &wrong_secret), 404);
    assert_eq!(delete(&api, "cat.png"), 400);
    assert_eq!(http("GET", &url, "", b"")?.status, 302);

    let with_query = url.replace('/', "%2F") + "%3Fa";
    assert_eq!(delete(&api, &with_query), 204);
    assert_eq!(http("GET", &url, "", b"")?.status, 404);
    assert_eq!(delete(&api, address), 404);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reported_file_stays_for_the_backend_alone_until_its_last_report_is_resolved()
-> Result<()> {
    let folder = scratch::folder()?;
    let (node, api) = one_node(folder.path(), &["cluster.shards=1"]);
    let mal = connect(&[&node], "mal").await?;
    let file = mal
        .upload(Upload::bytes("evidence", "text/plain").id(1))
        .await?;
    // An outbox keeps its order, so its earlier entries have arrived once a sent copy has.
    let wait_for_outbox = || {
        let sent = api.post("/messages", message("sam", "ann", "marker"));
        until("the copy arrives", || {
            api.get("/users/sam/conversations/user:ann/messages")["items"][0]["id"] == sent["id"]
        });
    };
    // The SDKs of version 0.1.5 also show a file that is named in the fragment.
    for (name, path) in [("ann", "/#/v1/media/"), ("bob", "/v1/media/")] {
        let mut named = file.clone();
        named.url = file.url.replace("/v1/media/", path);
        let sent = mal
            .send(Target::name(name), Content::Media(named))
            .await?
            .await?;
        connect(&[&node], name)
            .await?
            .report(UserId::of("default", "mal").into(), sent.msg_id, "", None)
            .await?;
    }
    wait_for_outbox();
    mal.media_delete(1).await?;
    let page = mal.media_list(0).await?;
    assert_eq!((page.files.len(), page.used_bytes), (0, 0));
    assert_eq!(http("GET", &file.url, "", b"")?.status, 404);
    let reports = api.all("/reports");
    let origin = file.url.split("/v1/media/").next().unwrap();
    let mut kept = String::new();
    for report in &reports {
        kept = format!("{origin}{}", text(&report["content"]["media"]["url"]));
        assert!(!kept.contains('#'), "{kept}");
        assert_eq!(http("GET", &kept, "", b"")?.text(), "evidence");
        api.ok(
            "DELETE",
            &format!("/reports/{}", text(&report["id"])),
            Value::Null,
        );
        wait_for_outbox();
    }
    assert_eq!(http("GET", &kept, "", b"")?.status, 404);
    Ok(())
}
