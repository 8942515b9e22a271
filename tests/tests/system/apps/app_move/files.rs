//! Tests that uploaded files move with their contents.

use chat_tests::node::workspace;

use super::*;

/// Sends a file of this size to Bob, and returns its URL and its contents.
fn send(side: &Side, name: &str, size: usize) -> (String, Vec<u8>) {
    let (path, contents) = (
        side.path(name),
        Vec::from_iter((0..size).map(|it| (it % 251 + it / 65_521).to_le_bytes()[0])),
    );
    fs::write(&path, &contents).unwrap();
    side.chatctl(&["--as", "ann", "media", "send", "bob", &path]);
    let newest = side.list("/users/bob/conversations/user:ann/messages")[0].take();
    (
        text(&newest["content"]["media"]["url"]).to_owned(),
        contents,
    )
}

fn download(side: &Side, url: &str) -> Option<Vec<u8>> {
    let path = side.path("download");
    drop(fs::remove_file(&path));
    side.command(&["--as", "bob", "media", "download", url, &path])
        .output()
        .unwrap();
    fs::read(path).ok()
}

#[test]
fn files_move_with_their_contents_and_end_with_a_later_export() {
    let (old, new) = (Side::start(&[]), Side::start(&["media.upload_timeout_s=1"]));
    let [empty, short, long] = [("empty.txt", 0), ("short.txt", 12), ("long.bin", 6_300_000)]
        .map(|(name, size)| send(&old, name, size));
    let first = &old.export("first.jsonl", &[]);
    assert_eq!(new.json(&["import", first])["files"], 3);
    for (url, contents) in [&empty, &short, &long] {
        assert!(download(&new, url).as_ref() == Some(contents), "{url}");
    }
    let address = short.0.rsplit('/').next().unwrap();
    old.api
        .ok("DELETE", &format!("/files/{address}"), Value::Null);
    let later = send(&old, "later.txt", 5);
    assert_eq!(
        new.json(&["import", &old.export("rest.jsonl", &["--since", first])])["files"],
        1
    );
    assert_eq!(
        [&short, &later].map(|it| download(&new, &it.0)),
        [None, Some(later.1)]
    );
    assert!(download(&new, &long.0) == Some(long.1));
    until("the deleted file leaves the folder", || {
        !new.node.data().join("media/files").join(address).exists()
    });
}

#[test]
fn a_later_export_removes_what_has_expired_and_keeps_the_rest() {
    let old = Side::start(&["cluster.shards=1", "shards.flush_bytes=65536"]);
    let new = Side::start(&["cluster.shards=2"]);
    let shows = |side: &Side| {
        let all = side.list("/users/cat/conversations/user:ann/messages");
        all.to_string().contains("expires")
    };
    let noise = || {
        let noise = String::from_iter((0..1_000).map(|_| format!("{:x}", rand::random::<u128>())));
        old.api.post("/messages", message("busy", "busy", &noise));
    };
    // Under a limit, no merge joins the oldest message with the newest.
    old.chatctl(&["cluster", "retention", "--size", "4Mi", "--yes"]);
    old.api.post("/messages", message("ann", "cat", "expires"));
    (0..100).for_each(|_| noise());
    let (url, contents) = send(&old, "kept.txt", 12);
    let first = &old.export("first.jsonl", &[]);
    new.chatctl(&["import", first]);
    assert!(shows(&new));

    old.chatctl(&["cluster", "retention", "--size", "1Mi", "--yes"]);
    until("the oldest message expires", || !shows(&old));
    // An expiry may follow the first of these changes in the shard's log, but not the second.
    for size in ["1Ti", "off"] {
        old.chatctl(&["cluster", "retention", "--size", size, "--yes"]);
    }
    let second = &old.export("second.jsonl", &["--since", first]);
    new.chatctl(&["import", second]);
    assert!(!shows(&new));
    new.assert_shows(&old);
    assert_eq!(download(&new, &url), Some(contents));

    old.api.post("/messages", message("ann", "cat", "new"));
    let third = &old.path("third.jsonl");
    assert_eq!(
        old.json(&["export", third, "--since", second])["messages"],
        1
    );
    new.chatctl(&["import", third]);
    new.assert_shows(&old);
}

#[test]
fn files_move_into_a_bucket_and_out_of_it() {
    let Some(s3) = chat_tests::s3::S3Server::start() else {
        return;
    };
    let settings = [
        format!("media.url={}", s3.url("moved")),
        format!("media.s3_endpoint={}", s3.endpoint()),
        format!(
            "media.s3_access_key_file={}",
            s3.access_key_file().display()
        ),
        format!(
            "media.s3_secret_key_file={}",
            s3.secret_key_file().display()
        ),
    ];
    let sides = [
        Side::start(&[]),
        Side::start(&settings.each_ref().map(String::as_str)),
        Side::start(&[]),
    ];
    let files = [("short.txt", 12), ("long.bin", 11_600_000)]
        .map(|(name, size)| send(&sides[0], name, size));
    for [from, to] in sides.array_windows() {
        to.chatctl(&["import", &from.export("app.jsonl", &[])]);
        for (url, contents) in &files {
            assert!(download(to, url).as_ref() == Some(contents), "{url}");
        }
    }
}

#[test]
fn files_that_cannot_move_stop_the_import_until_they_are_accepted() {
    let (old, new) = (Side::start(&[]), Side::start(&[]));
    let (lost, kept) = (send(&old, "lost.txt", 3), send(&old, "kept.txt", 4));
    fs::remove_file(
        old.node
            .data()
            .join("media/files")
            .join(lost.0.rsplit('/').next().unwrap()),
    )
    .unwrap();
    let path = &old.export("app.jsonl", &[]);
    new.refuses(
        &["import", path],
        "files whose contents the source has lost: 1",
    );
    Side::start(&["media.enabled=false"]).refuses(&["import", path], "no media.url: 1");
    assert_eq!(new.list("/users"), json!([]));
    new.chatctl(&["import", path, "--accept-losses"]);
    assert_eq!(download(&new, &kept.0), Some(kept.1));
}

/// The fixture never changes. Its group has a message from before Cat joined and an edited one, and Ann has sent Bob a file.
#[test]
fn an_export_of_format_7_imports_whole() {
    let (new, path) = (
        Side::start(&[]),
        workspace().join("tests/fixtures/exports/format-7.jsonl"),
    );
    new.chatctl(&["import", path.to_str().unwrap()]);
    let texts = |user: &str| {
        let all = new.list(&format!(
            "/users/{user}/conversations/external:team/messages"
        ));
        let all = all.as_array().unwrap().iter();
        json!(Vec::from_iter(
            all.filter_map(|it| it["content"]["text"].as_str())
        ))
    };
    assert_eq!(texts("ann"), json!(["Grüße, Cat", "before Cat"]));
    assert_eq!(texts("cat"), json!(["Grüße, Cat"]));
    assert!(User::connect(&new.node, "mal", 1).id.is_null());
    let sent = new.list("/users/bob/conversations/user:ann/messages");
    let contents = download(&new, text(&sent[0]["content"]["media"]["url"]));
    assert_eq!(contents.unwrap(), b"the contents");
}
