//! Tests which files the Rust client deletes with a message, and what it returns if it cannot, and the
//! deletion of a file by the backend.

use std::time::Duration;

use anyhow::{Result, ensure};
use chat_client::{
    Client, Config, Content, Target, Token,
    ids::{GroupId, UserId},
    media::Upload,
};
use chat_tests::{scratch, wait::until};
use serde_json::Value;

use super::fixture::{Store, connect, http};
use crate::apps::backend::{Api, message, one_node, text};

async fn file(client: &Client, id: u64) -> Result<Content> {
    let upload = Upload::bytes("bytes", "text/plain").id(id);
    Ok(Content::Media(client.upload(upload).await?))
}

async fn stored(client: &Client) -> Result<Vec<u64>> {
    let files = client.media_list(0).await?.files;
    Ok(files.iter().map(|it| it.id).collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deletion_right_after_an_edit_deletes_the_new_file_and_not_the_kept_one() -> Result<()> {
    let store = Store::Folder(scratch::folder()?);
    let node = store.node("edits", &[])?;
    let ann = connect(&[&node], "ann").await?;
    // The author's history lags only if the group's home is another shard, so several groups are tried.
    for id in 1..=8 {
        let group = GroupId(ann.group_create("g", vec!["bob".into()]).await?.group);
        let (kept, new) = (file(&ann, id).await?, file(&ann, 100 + id).await?);
        let msg_id = ann.send(Target::Group(group), kept).await?.await?.msg_id;
        ensure!(ann.message_files(group.into(), msg_id).await?.len() == 1);
        (ann.edit_keeping_files(group.into(), msg_id, new, &[])).await?;
        ann.delete_for_everyone(group.into(), msg_id).await?;
    }
    let left = stored(&ann).await?;
    ensure!(left.iter().copied().eq(1..=8), "{left:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_edit_and_a_deletion_succeed_although_their_files_cannot_be_deleted() -> Result<()> {
    let store = Store::Folder(scratch::folder()?);
    let limits = [
        "limits.sends_per_second=1",
        "limits.sends_burst=12",
        "limits.user_devices=20",
    ];
    let node = store.node("limited", &limits)?;
    let device = async |number| {
        let mut config = Config::new(node.websocket().parse()?, Token::dev("ann"), number);
        config.request_timeout = Duration::from_secs(3);
        anyhow::Ok(Client::connect(config).await?.0)
    };
    // One request to this group overdraws a device's rate limit for longer than the next request waits.
    let members: Vec<_> = (0..400).map(|at| format!("u{at}")).collect();
    let owner = connect(&[&node], "owner").await?;
    let members = [members, vec!["ann".into()]].concat();
    let group = GroupId(owner.group_create("g", members).await?.group);
    let mut sent = Vec::new();
    for id in [1, 2] {
        let ann = device(id).await?;
        let pending = ann.send(Target::Group(group), file(&ann, id).await?);
        sent.push(pending.await?.await?.msg_id);
    }
    let (editor, deleter) = (device(3).await?, device(4).await?);
    tokio::try_join!(
        editor.edit(group.into(), sent[0], Content::text("text"), &[]),
        deleter.delete_for_everyone(group.into(), sent[1]),
    )?;
    ensure!(stored(&device(5).await?).await? == [1, 2]);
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
