//! Tests the choice of a backup by a time.

use anyhow::{Result, ensure};
use chat_tests::{
    members::{Members, admin, eventually},
    node::Node,
};

use super::{
    UNRELATED,
    automatic::{EVERY_SECOND, next_backup},
    files_below,
    integrity::corrupt,
    last_success,
    manual::{Manual, with_settings},
    refuses_to_start,
};

const FUTURE: &str = "2999-01-01T00:00:00Z";

/// A time in ms since 1970, with an offset of one hour.
fn time(unix_ms: u64) -> Result<String> {
    let time = jiff::Timestamp::from_millisecond(unix_ms.try_into()?)?;
    Ok(format!(
        "{:.3}",
        time.display_with_offset(jiff::tz::offset(1))
    ))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_time_names_the_newest_backup_that_began_by_then() -> Result<()> {
    let members = Members::new(1, 1)?;
    let manual = Manual::new(&members);
    let source = Node::start_with(manual.backing_up(&members).with_automatic_backups())?;
    let first = next_backup(&source, 0).await?;
    manual.run(&source, "chatctl backup create")?;
    let second = last_success(&source).await?;
    let between = time(second.started_ms - 1)?;
    let offline = format!(
        "chatd --set restore.url={} --verify-backup",
        manual.folder().display()
    );
    let early = time(first.started_ms - 1)?;
    let oldest = format!("the oldest is {}", first.backup);
    for (command, codes) in [
        ("chatctl backup list --at", [1, 1]),
        ("chatctl backup verify", [1, 1]),
        (&*offline, [5, 5]),
    ] {
        let run = |time: &str| manual.run(&source, &format!("{command} {time}"));
        let output = run(&between)?;
        ensure!(
            output.contains(&first.backup) && !output.contains(&second.backup),
            "{output}"
        );
        ensure_contains!(run(&time(second.started_ms)?)?, &second.backup);
        manual.fails(&source, &format!("{command} {early}"), codes[0], &oldest)?;
        manual.fails(
            &source,
            &format!("{command} 2027-01-08T14:05:00"),
            codes[1],
            "with an offset",
        )?;
    }

    let restoring = |time: &str| {
        manual
            .restoring(&members)
            .set(&[&format!("restore.backup={time}")])
    };
    refuses_to_start(restoring(&early).set(&["restore.optional=true"]), &oldest)?;
    refuses_to_start(restoring("2027-01-08T14:05:00"), "with an offset")?;
    let settings = manual
        .settings("Restore to a time")
        .replace("2027-01-08T14:05:00Z", &between);
    let mut copy = Node::start_with(with_settings(members.standalone(), &settings))?;
    copy.kill();
    copy.restart()?;
    ensure!(admin(&copy).backup_report().await?.restored_backup == Some(first.backup.clone()));
    copy.kill();
    copy.launch_with(&[&format!("restore.backup={FUTURE}")])?;
    copy.wait_for_log("a restore never replaces existing data")?;

    // Another cluster makes only the times after its first backup ambiguous.
    let other = Node::start_with(manual.backing_up(&members).set(&[UNRELATED]))?;
    manual.run(&other, "chatctl backup create")?;
    manual.fails(
        &source,
        &format!("chatctl backup list --at {FUTURE}"),
        1,
        "is ambiguous",
    )?;
    ensure!(admin(&other).backup(&between).await?.id == first.backup);

    // A damaged backup is not passed over in silence.
    let mut manifests = files_below(manual.folder())?;
    manifests.retain(|it| it.ends_with(format!("{}.json", second.backup)));
    corrupt(&manifests[0])?;
    let verify = format!("{offline} {}", time(second.started_ms)?);
    manual.fails(&source, &verify, 5, &second.backup)?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn all_nodes_restore_one_backup_while_the_source_takes_more() -> Result<()> {
    let mut members = Members::new(1, 3)?;
    let manual = Manual::new(&members);
    let options = manual
        .backing_up(&members)
        .set(&[EVERY_SECOND, "backup.media=false"]);
    let source = Node::start_with(options)?;
    next_backup(&source, 0).await?;
    members.options = members.options.clone().set(&[
        &format!("restore.url={}", manual.folder().display()),
        &format!("restore.backup={FUTURE}"),
    ]);
    let mut nodes = members.bootstrap(3).await?;
    let restored = async |node: &Node| {
        let query = eventually(node, "the restore", async |admin| {
            Ok(admin.backup_report().await?.restored_backup)
        });
        query.await
    };
    let chosen = restored(&nodes[0]).await?;
    for node in &nodes {
        let log = node.log();
        let mut lines = log.lines().filter(|it| it.contains("restoring a backup"));
        ensure!(lines.next().is_some_and(|it| it.contains(&chosen)), "{log}");
    }
    next_backup(&source, last_success(&source).await?.number).await?;
    nodes[1].kill();
    nodes[1].restart()?;
    ensure!(restored(&nodes[1]).await? == chosen);
    Ok(())
}
