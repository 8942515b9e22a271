//! Tests backups from before and after a doubling of the shards.

use std::fs;

use anyhow::{Result, ensure};
use chat_tests::{
    members::{Members, split},
    node::Node,
};

use super::{
    files_below, last_success,
    load::{self, Load},
    manual::{Manual, with_settings},
    media::{files, upload},
};

#[tokio::test(flavor = "multi_thread")]
async fn backups_from_before_and_after_a_doubling_are_restored_and_deleted() -> Result<()> {
    // From two shards on, a doubled map differs from a new one of the same size.
    let mut members = Members::new(2, 1)?;
    let manual = Manual::new(&members);
    members.options = with_settings(members.options.clone(), &manual.folder_settings());
    let media = members.folder().join("media");
    fs::create_dir(&media)?;
    let plain = members.options.clone();
    members.options = plain.clone().set(&[
        "cluster.replicas=1",
        &format!("media.url={}", media.display()),
    ]);
    let nodes = members.bootstrap(1).await?;
    let users = ["ann", "bob", "cat", "dan", "eve", "fay"];
    for user in users {
        upload(&manual, &nodes[0], user, "name.txt", user.as_bytes())?;
    }
    let load = Load::begin(&nodes).await?;
    let before = load.advances().await?;
    manual.run(&nodes[0], "chatctl backup create")?;
    let first = last_success(&nodes[0]).await?.backup;
    split(&nodes[0], 4).await?;
    let after = load.advances().await?;
    // The children prefer the copies in their parents' folders to the damaged files.
    for path in files_below(&media.join("files"))? {
        fs::write(path, "bad")?;
    }
    manual.run(&nodes[0], "chatctl backup create; chatctl backup verify")?;
    let second = last_success(&nodes[0]).await?.backup;
    load.end().await?;
    drop(nodes);

    let source = format!("restore.url={}", manual.folder().display());
    members.options = members.options.clone().set(&[&source]);
    let nodes = members.bootstrap(1).await?;
    split(&nodes[0], 8).await?;
    load::is_restored(&nodes[0], &after).await?;
    drop(nodes);

    members.options = plain.set(&[&source]);
    let mut node = Node::start_with(members.standalone())?;
    let mut restored = files(&node)?;
    restored.sort();
    ensure!(restored == users.map(str::as_bytes), "{restored:?}");
    load::is_restored(&node, &after).await?;
    node.kill();
    let own_files = format!("media.url={}", node.data().join("media").display());
    *node.options_mut() = members.member(0).set(&[&own_files]);
    node.restart()?;
    load::is_restored(&node, &after).await?;
    drop(node);

    let node = Node::start_with(
        members
            .standalone()
            .set(&[&format!("restore.backup={first}"), super::REPLACEMENT]),
    )?;
    load::is_restored(&node, &before).await?;
    manual.run(
        &node,
        &format!("chatctl backup delete {first}; chatctl backup verify {second}"),
    )?;
    manual.run(&node, &format!("chatctl backup delete {second}"))?;
    let mut left = files_below(manual.folder())?;
    left.retain(|it| it.to_string_lossy().contains("/segments/"));
    ensure!(left.is_empty(), "{left:?}");
    Ok(())
}
