//! Tests that files end with their messages, and that a report does not show to the uploader.

use chat_tests::{http, node::Node, scratch, wait::until};
use serde_json::{Value, json};

use crate::apps::{
    backend::{one_node, text},
    json_client::User,
};

/// The sweep runs as often as uploads time out.
const QUICK: &str = "media.upload_timeout_s=3";

fn exists(node: &Node, path: &str) -> bool {
    http::request(node.address(), "GET", path, "", b"")
        .unwrap()
        .status
        != 404
}

fn media(url: &str) -> Value {
    json!({"content": {"media": {"url": url}}})
}

#[test]
fn the_files_of_a_deleted_group_leave_the_store_unless_something_else_uses_them() {
    let folder = scratch::folder().unwrap();
    let (node, api) = one_node(folder.path(), &[QUICK, "limits.sends_burst=10000"]);
    let [mut ann, mut bob] = ["ann", "bob"].map(|it| User::connect(&node, it, 1));
    let (mut gone, mut kept, mut ids) = (Vec::new(), Vec::new(), 1..);
    for channel in [false, true] {
        let group = json!({"name": "g", "owner": "ann", "members": ["bob"], "channel": channel});
        let group = api.post("/groups", group)["id"].take();
        let mut upload = |create| ann.upload(&node, ids.next().unwrap(), create);
        let [shared, picture, sticker, passed_on, foreign] = [(); 5].map(|()| upload(json!({})));
        // These are more than one command releases.
        gone.extend((0..70).map(|_| upload(json!({"conversation": group}))));
        let [sent, thumbnail, second] = [(); 3].map(|()| upload(json!({})));
        let logos = [(); 4].map(|()| upload(json!({"conversation": group})));
        for logo in &logos {
            let url = format!("https://chat.example{logo}");
            api.post(
                "/groups",
                json!({"name": "h", "owner": "cat", "channel": channel, "avatar_url": url}),
            );
        }
        for url in [&passed_on, &foreign] {
            ann.send(&group, media(url));
        }
        bob.send(&json!("bob"), media(&passed_on));
        bob.must(
            "profileSet",
            json!({"avatarUrl": format!("https://chat.example{foreign}")}),
        );
        let album = json!({"media": {"url": sent, "thumbnailUrl": thumbnail}, "extras": {"moreFiles": [{"url": second}]}});
        ann.send(&group, json!({"content": album}));
        ann.send(&json!("ann"), media(&shared));
        ann.send(&group, media(&shared));
        ann.must(
            "profileSet",
            json!({"avatarUrl": format!("https://chat.example{picture}")}),
        );
        ann.send(&group, media(&picture));
        bob.send(&group, media(&sticker));
        ann.send(&group, media(&sticker));
        api.ok("DELETE", &format!("/groups/{}", text(&group)), Value::Null);
        gone.extend([sent, thumbnail, second]);
        // The second round replaces the pictures of the first.
        if channel { &mut kept } else { &mut gone }.extend([picture, foreign]);
        kept.extend([shared, sticker, passed_on].into_iter().chain(logos));
    }
    until("the files are gone", || {
        ann.must("mediaList", json!({}))["usedBytes"] == "64"
    });
    assert!(!gone.iter().any(|it| exists(&node, it)) && kept.iter().all(|it| exists(&node, it)));
}

#[test]
fn a_reported_file_frees_its_id_and_its_quota_like_any_deleted_one() {
    let folder = scratch::folder().unwrap();
    let (node, api) = one_node(
        folder.path(),
        &[QUICK, "media.quota_bytes=4", "cluster.shards=1"],
    );
    let [mut ann, mut mal] = ["ann", "mal"].map(|it| User::connect(&node, it, 1));
    let first = mal.upload(&node, 7, json!({}));
    let link = json!({"content": {"text": format!("see {first}")}});
    let linked = mal.send(&json!("ann"), link);
    ann.must("report", json!({"conversation": mal.id, "msgId": linked}));
    let message = mal.send(&json!("ann"), media(&first));
    ann.must("report", json!({"conversation": mal.id, "msgId": message}));
    ann.say(&json!("mal"), "reported");
    ann.wait_for_text("reported");
    mal.must("mediaDelete", json!({"id": "7"}));
    let second = mal.upload(&node, 7, json!({}));
    assert!(exists(&node, &second) && !exists(&node, &first));
    let mut reports = api.all("/reports");
    reports.sort_by_key(|it| it["content"]["media"].is_null());
    let report = &reports[0];
    let evidence = text(&report["content"]["media"]["url"]);
    assert!(exists(&node, evidence));
    for report in &reports {
        // An outbox keeps its order, so the earlier resolution has arrived once a sent copy has.
        let marker = format!("before {}", text(&report["id"]));
        ann.say(&json!("mal"), &marker);
        ann.wait_for_text(&marker);
        assert!(exists(&node, evidence));
        api.ok(
            "DELETE",
            &format!("/reports/{}", text(&report["id"])),
            Value::Null,
        );
    }
    until("the evidence is gone", || !exists(&node, evidence));
    assert!(exists(&node, &second));
}
