//! The replay of real conversations through a Service.

use std::{
    fs::{self, File},
    io::{self, Read as _},
    path::Path,
};

use anyhow::{Result, ensure};
use chat_tests::{
    dataset, node,
    replay::{
        cast::Server,
        plan::{Options, Plan},
        run::{Settings, run_on},
    },
};

pub(super) async fn play(
    server: Server,
    seconds: u32,
    dataset_bytes: u64,
    conversations: Option<usize>,
) -> Result<()> {
    let cache = Path::new("/tmp");
    let file = dataset::path(cache);
    fs::create_dir_all(file.with_file_name(""))?;
    io::copy(
        &mut io::stdin().take(dataset_bytes),
        &mut File::create(&file)?,
    )?;
    let options = Options {
        conversations,
        ..Options::default()
    };
    let plan = Plan::new(&dataset::obtain(cache)?.0, &options);
    let span_s = plan.lines.iter().map(|line| line.at_s).max().unwrap_or(1);
    drop(plan);
    let settings = Settings {
        options,
        cache: cache.to_owned(),
        speed: Some(span_s as f64 / f64::from(seconds)),
        nodes: 0,
        kills: 0,
        kill_every: None,
        split: false,
        away: std::time::Duration::ZERO,
        processes: 0,
        simple: false,
        program: std::env::current_exe()?,
        keep: None,
        plot: None,
        node: node::Options::default(),
        talk: true,
    };
    let outcome = run_on(&settings, Some(server)).await?;
    println!("{}", outcome.table);
    let failed_checks = outcome.failed_checks(&settings);
    ensure!(failed_checks.is_empty(), "{}", failed_checks.join("\n"));
    Ok(())
}
