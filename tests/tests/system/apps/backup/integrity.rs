//! Tests that backups can be trusted in a destination that is shared, rots or vanishes, and on a disk
//! that rots.

use std::{
    fs,
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, ensure};
use chat_tests::{
    members::{Members, advises},
    node::Node,
};

use super::{
    files_below, last_success,
    load::{self, Load},
    manual::{Manual, with_settings},
    refuses_to_start,
};

const OFFLINE: &str = "List and verify without a cluster";

/// Inverts the byte in the middle of a file.
pub(super) fn corrupt(path: &Path) -> Result<()> {
    let bytes = fs::read(path)?;
    let at = bytes.len() / 2;
    let file = fs::File::options().write(true).open(path)?;
    Ok(file.write_all_at(&[!bytes[at]], at as u64)?)
}

fn pieces(manual: &Manual) -> Result<Vec<PathBuf>> {
    let mut files = files_below(manual.folder())?;
    files.retain(|it| it.to_string_lossy().contains("/segments/"));
    Ok(files)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_replaces_corrupt_objects_ignores_other_files_and_misses_its_folder() -> Result<()>
{
    let members = Members::new(2, 1)?;
    let manual = Manual::new(&members);
    let mut node = Node::start_with(manual.backing_up(&members))?;
    let load = Load::begin(std::slice::from_ref(&node)).await?;
    let acknowledged = load.advances().await?;
    load.end().await?;
    manual.run(&node, "chatctl backup create")?;
    let first = last_success(&node).await?.backup;
    manual.run(&node, "chatctl backup create")?;
    let corrupted = pieces(&manual)?;
    corrupted.iter().try_for_each(|it| corrupt(it))?;
    manual.fails(&node, &manual.commands(OFFLINE), 5, "objects are unusable")?;
    manual.fails(&node, "chatctl backup verify", 5, "objects are unusable")?;
    advises(&node, &["failed its verification", "chatctl backup create"])?;
    // The marks of corruption outlast a deletion, and go when their pieces are replaced.
    manual.run(&node, &format!("chatctl backup delete {first}"))?;

    let cluster = corrupted[0].ancestors().nth(3).context("no cluster")?;
    let mut strays = Vec::new();
    for folder in ["..", "backups", "erasures", "lists", "segments/0001"] {
        fs::create_dir_all(cluster.join(folder).join("@eaDir"))?;
        let names = [".DS_Store", "Icon\r", "notes.json", "@eaDir/index"];
        strays.extend(names.map(|name| cluster.join(folder).join(name)));
    }
    strays.iter().try_for_each(|it| fs::write(it, "text"))?;
    let script = "chatctl backup create --keep-last 1; chatctl backup verify";
    manual.run(&node, script)?;
    ensure!(strays.iter().all(|it| it.exists()));
    let is_mark = |path: &PathBuf| path.extension().is_some_and(|it| it == "corrupt");
    ensure!(!pieces(&manual)?.iter().any(is_mark));
    let restored = Node::start_with(manual.restoring(&members))?;
    load::is_restored(&restored, &acknowledged).await?;

    fs::rename(manual.folder(), members.folder().join("unmounted"))?;
    let accept = format!(
        "chatctl backup delete {}",
        last_success(&node).await?.backup
    );
    manual.fails(&node, "chatctl backup verify", 5, &accept)?;
    for _ in 0..2 {
        manual.fails(&node, "chatctl backup create", 1, &accept)?;
    }
    manual.run(&node, &format!("{accept}; chatctl backup create"))?;
    let backup = last_success(&node).await?.backup;
    node.kill();
    let output = manual.run(&node, &manual.commands(OFFLINE))?;
    ensure_contains!(output, &format!("\n{backup} "), "is intact");
    let typo = manual.folder().join("typo");
    for section in ["backup", "restore"] {
        let list = format!(
            "chatd --set {section}.url={} --list-backups",
            typo.display()
        );
        manual.fails(&node, &list, 1, "check its name")?;
    }
    ensure!(!typo.exists());

    node.restart()?;
    manual.run(&node, "chatctl backup create")?;
    let newest = last_success(&node).await?.backup;
    let delete = format!("chatctl backup delete {newest}");
    manual.run(&node, &delete)?;
    manual.fails(&node, &delete, 1, "holds no backup")?;

    corrupt(&cluster.join(format!("backups/{backup}.json")))?;
    manual.run(&node, "chatctl backup create")?;
    let newest = last_success(&node).await?.backup;
    let delete = format!("chatctl backup delete {newest}");
    manual.fails(&node, &delete, 1, &format!("delete backup {backup}"))?;
    advises(&node, &["was not deleted", &delete])?;
    manual.run(&node, &format!("chatctl backup delete {backup}"))?;
    let status = manual.run(&node, "chatctl cluster status")?;
    ensure!(!status.contains("was not deleted"), "{status}");
    ensure_contains!(status, "backup.url", &newest);

    // Nothing has vanished from a new destination.
    manual.run(&node, "chatctl backup create")?;
    node.kill();
    let moved = format!("--set=backup.url={}", typo.display());
    node.options_mut().arguments.push(moved.into());
    node.restart()?;
    manual.run(&node, "chatctl backup create")?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn latest_follows_a_restored_cluster_and_never_chooses_between_two() -> Result<()> {
    let members = Members::new(1, 1)?;
    let manual = Manual::new(&members);
    let mut old = Node::start_with(manual.backing_up(&members))?;
    manual.run(&old, "chatctl backup create")?;
    let first = last_success(&old).await?.backup;
    old.kill();
    let new = Node::start_with(manual.replacing(&members))?;
    ensure_contains!(new.log(), "restoring a backup", &first, "created");
    manual.fails(
        &new,
        "chatctl backup verify",
        1,
        "no backup of this cluster",
    )?;
    manual.run(&new, "chatctl backup create")?;
    let second = last_success(&new).await?.backup;
    let output = manual.run(&new, &manual.commands(OFFLINE))?;
    ensure_contains!(output, &format!("backup {second} of"));
    old.restart()?;
    ensure_contains!(manual.run(&old, "chatctl backup verify")?, &first);

    // Both clusters go on, so neither has replaced the other.
    for node in [&old, &new] {
        manual.run(node, "chatctl backup create")?;
        refuses_to_start(manual.restoring(&members), "`latest` is ambiguous")?;
    }

    // A manifest without ancestors, as an older version writes it, replaces no other cluster's.
    let other = Node::start_with(manual.backing_up(&members).set(&[super::UNRELATED]))?;
    manual.run(&other, "chatctl backup create")?;
    advises(&other, &["holds the backups of another cluster"])?;
    let newest = last_success(&other).await?.backup;
    let choice = format!("`restore.backup`. The newest are {newest}");
    manual.fails(&other, &manual.commands(OFFLINE), 5, &choice)?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_waits_for_the_repair_of_a_segment() -> Result<()> {
    let mut members = Members::new(1, 3)?;
    let manual = Manual::new(&members);
    members.options = with_settings(members.options.clone(), &manual.folder_settings())
        .set(&["scrub.bytes_per_second=0", "audit.events_per_second=1"])
        .with_fixed_leaders();
    let nodes = members.bootstrap(3).await?;
    let load = Load::begin(&nodes).await?;
    load.advances().await?;
    load.end().await?;
    manual.run(&nodes[0], "chatctl backup create")?;
    // Without its pieces, the next backup reads every segment again.
    pieces(&manual)?.iter().try_for_each(fs::remove_file)?;
    let leader = super::admin(&nodes[0])
        .overview()
        .await?
        .groups
        .remove(1)
        .leader;
    let leader = nodes.iter().find(|it| it.number().ok() == leader);
    let mut segments = files_below(&leader.context("no leader")?.data().join("segments"))?;
    segments.retain(|it| it.to_string_lossy().contains("/0001-"));
    let size = |path: &&PathBuf| fs::metadata(path).map_or(0, |it| it.len());
    corrupt(segments.iter().max_by_key(size).context("no segment")?)?;
    manual.run(&nodes[0], "chatctl backup create; chatctl backup verify")?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn deleting_the_backups_of_an_ancestor_can_be_repeated_and_leaves_nothing() -> Result<()> {
    let members = Members::new(1, 1)?;
    let manual = Manual::new(&members);
    let old = Node::start_with(manual.backing_up(&members))?;
    manual.run(&old, "chatctl backup create")?;
    let first = last_success(&old).await?.backup;
    manual.run(&old, "chatctl backup create")?;
    let second = last_success(&old).await?.backup;
    drop(old);
    let new = Node::start_with(manual.replacing(&members))?;
    let orphan = pieces(&manual)?[0].with_extension("99");
    let cluster = orphan.ancestors().nth(3).context("no cluster")?;
    let manifest = cluster.join(format!("backups/{second}.json"));
    let (intact, delete) = (
        fs::read(&manifest)?,
        format!("chatctl backup delete {first}"),
    );
    corrupt(&manifest)?;
    manual.fails(&new, &delete, 1, "its objects remain")?;
    fs::write(&manifest, intact)?;
    let before = files_below(&cluster.join("lists"))?.len();
    manual.run(&new, &format!("{delete}; chatctl backup verify {second}"))?;
    ensure!(files_below(&cluster.join("lists"))?.len() < before);

    fs::write(&orphan, "left by a failed backup")?;
    manual.run(&new, &format!("chatctl backup delete {second}"))?;
    ensure!(files_below(manual.folder())?.is_empty());
    Ok(())
}
