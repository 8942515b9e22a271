//! Checks with Porcupine that an inbox is a linearizable append-only list across leader changes.

use anyhow::ensure;
use chat_tests::{
    cluster,
    history::{Judge, recorder::record},
    node::Options,
    scratch,
    skip::skipped,
};

const SETTINGS: &str = "limits: {sends_per_second: 10000, sends_burst: 10000}\n";

/// Records a history and has it judged. A rejected one is kept.
async fn judge(judge: &Judge) -> anyhow::Result<()> {
    let options = Options::with_file(SETTINGS)
        .with_production_thresholds()
        .with_fixed_leaders();
    let folder = scratch::folder()?;
    let mut nodes = cluster::start(folder.path(), 3, &options)?;
    let history = record(&mut nodes).await?;
    drop(nodes);
    // A rejected history is kept, so it goes to the disk.
    let folder = tempfile::tempdir()?;
    let path = folder.path().join("history.json");
    if !judge.accepts(&history, &path)? {
        anyhow::bail!(
            "no inbox can have told this: {}",
            folder.keep().join("history.json").display()
        );
    }
    let swapped = history.clone().swapped()?;
    ensure!(
        !judge.accepts(&swapped, &path)?,
        "two messages in another order"
    );
    let stale = history.clone().stale()?;
    ensure!(!judge.accepts(&stale, &path)?, "an old state of the inbox");
    ensure!(
        !judge.accepts(&history.lost()?, &path)?,
        "a message that was lost"
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn an_inbox_is_one_list_that_grows_whoever_leads_it() -> anyhow::Result<()> {
    match Judge::build() {
        Ok(built) => judge(&built).await,
        Err(why) => {
            skipped("an_inbox_is_one_list_that_grows_whoever_leads_it", &why);
            Ok(())
        }
    }
}

/// `cargo xtask histories`: as many as its caller says, a cluster each. The test above judges one in each change.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "a campaign: cargo xtask histories"]
async fn campaign() -> anyhow::Result<()> {
    let built = Judge::build().map_err(anyhow::Error::msg)?;
    let runs: u64 = std::env::var("CHAT_HISTORIES")?.parse()?;
    for run in 1..=runs {
        judge(&built).await?;
        println!("{run} of {runs}");
    }
    Ok(())
}
