//! Tests the import of the samples of Stream Chat and Sendbird.

use std::{
    fs,
    path::{Path, PathBuf},
};

use anyhow::Result;
use chat_tests::{programs::exits, scratch};

use super::{assert_empty, history, import};
use crate::apps::backend::one_node;

fn sample(name: &str) -> PathBuf {
    let samples = Path::new(env!("CARGO_MANIFEST_DIR")).join("../chatctl/tests/samples");
    samples.join(name)
}

#[test]
fn members_read_a_stream_export_without_what_was_hidden() -> Result<()> {
    let folder = scratch::folder()?;
    let (node, api) = one_node(folder.path(), &[]);
    let (file, broken) = (&sample("stream.json"), &folder.path().join("in.json"));
    let text = fs::read_to_string(file)?;
    fs::write(broken, text.replace("2024-03-01T09:03:00Z", "soon"))?;
    let named = ["in.json:8: `created_at`: soon is not a time"];
    exits(import(&node, &api, broken, &[])?, 2, &named)?;
    let counted = ["2 files are still at the old service", "1 deleted messages"];
    exits(import(&node, &api, file, &["--dry-run"])?, 0, &counted)?;
    assert_empty(&api);

    exits(import(&node, &api, file, &[])?, 0, &["stored 4 messages"])?;
    exits(import(&node, &api, file, &[])?, 0, &["stored 0 messages"])?;
    let first = "1709283600123 ann: Café at ten, @bob? | for bob | 👍 1";
    let lines = history(&api, "bob", "external:messaging:crew", 3);
    assert_eq!(lines[0], first);
    assert!(
        lines.len() == 3 && !lines.concat().contains("secret"),
        "{lines:?}"
    );
    assert_eq!(
        history(&api, "ann", "user:bob", 1),
        ["1709287260000 bob: Lunch?"]
    );
    assert_eq!(api.all("/users/cid/sanctions").len(), 1);
    Ok(())
}

#[test]
fn a_sendbird_export_waits_for_the_decision_about_earlier_history() -> Result<()> {
    let folder = scratch::folder()?;
    let (node, api) = one_node(folder.path(), &[]);
    let path = &sample("sendbird");
    exits(import(&node, &api, path, &[])?, 2, &["--earlier-history"])?;
    assert_empty(&api);
    let done = import(&node, &api, path, &["--earlier-history", "true"])?;
    exits(done, 0, &["stored 5 messages"])?;
    let lines = history(&api, "bob", "external:crew", 4);
    assert_eq!(lines[1], "1709283660000 bob: Yes | re Café at ten?");
    let is_open = |id| api.get(&format!("/groups/external:{id}"))["permissions"]["open"] == true;
    assert_eq!(
        ["crew", "vault", "town", "stage"].map(is_open),
        [false, false, true, true]
    );
    Ok(())
}
