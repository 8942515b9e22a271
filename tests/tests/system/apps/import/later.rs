//! Tests an import of JSON Lines that follows an earlier one.

use std::{fs, path::Path};

use anyhow::Result;
use chat_tests::{programs::exits, scratch};
use serde_json::json;

use super::{history, import};
use crate::apps::backend::one_node;

/// Writes the group `board`, which was created on a day of February, with a message on each of some days of March.
fn write_board(path: &Path, created: u8, members: &[&str], days: &[u8]) -> Result<()> {
    let time = format!("2024-02-0{created}T00:00:00Z");
    let mut records = vec![
        json!({"type": "group", "id": "board", "name": "Board", "owner": "ann", "members": members, "time": time}),
    ];
    for day in days {
        let time = format!("2024-03-0{day}T00:00:00Z");
        records.push(
            json!({"type": "message", "from": "ann", "group": "board", "time": time, "text": "x"}),
        );
    }
    let lines: Vec<_> = records.iter().map(ToString::to_string).collect();
    Ok(fs::write(path, lines.join("\n"))?)
}

#[test]
fn a_member_who_has_left_is_removed_and_an_older_export_is_refused() -> Result<()> {
    let folder = scratch::folder()?;
    let (node, api) = one_node(folder.path(), &[]);
    let (older, newer) = (&folder.path().join("older"), &folder.path().join("newer"));
    write_board(older, 1, &["ben", "cat"], &[1])?;
    write_board(newer, 1, &["ben"], &[1, 2])?;
    for file in [older, newer] {
        exits(import(&node, &api, file, &[])?, 0, &["stored 1 messages"])?;
    }
    assert_eq!(history(&api, "ben", "external:board", 2).len(), 2);
    assert_eq!(history(&api, "cat", "external:board", 1).len(), 1);
    for flags in [&["--dry-run"][..], &[]] {
        let said = ["older:1: the group has a message that is later"];
        exits(import(&node, &api, older, flags)?, 1, &said)?;
    }
    assert_eq!(api.get("/groups/external:board")["members"], 2);
    // A live message does not make the newest export an older one.
    let live = json!({"from": "ann", "to": {"external_id": "board"}, "content": {"text": "live"}});
    api.post("/messages", live);
    exits(import(&node, &api, newer, &[])?, 0, &["stored 0 messages"])?;
    Ok(())
}

#[test]
fn a_second_source_with_the_same_group_id_needs_a_prefix() -> Result<()> {
    let folder = scratch::folder()?;
    let (node, api) = one_node(folder.path(), &[]);
    let file = &folder.path().join("in");
    write_board(file, 1, &["ben"], &[1])?;
    exits(import(&node, &api, file, &[])?, 0, &["stored 1 messages"])?;
    write_board(file, 2, &["cat", "dan"], &[2])?;
    exits(import(&node, &api, file, &[])?, 1, &["at another time"])?;
    let apart = import(&node, &api, file, &["--id-prefix", "b-"])?;
    exits(apart, 0, &["stored 1 messages"])?;
    assert_eq!(api.get("/groups/external:board")["members"], 2);
    Ok(())
}
