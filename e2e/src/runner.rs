//! Selects and runs scenarios, and reports their results.

use std::{path::PathBuf, process::ExitCode, time::Instant};

use anyhow::{Context as _, Result, ensure};

use crate::{harness::Harness, images::Images, kube::Kube, scenarios::ALL, skip::Skip};

#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// The scenarios to run. The default is all of them.
    #[arg(value_name = "SCENARIO")]
    scenarios: Vec<String>,
    /// Lists the scenarios and runs none.
    #[arg(long)]
    list: bool,
    /// Uses the current context of this file instead of the local cluster.
    #[arg(long, value_name = "FILE")]
    kubeconfig: Option<PathBuf>,
    /// Replays this many conversations instead of all.
    #[arg(long, value_name = "COUNT")]
    conversations: Option<usize>,
    #[command(flatten)]
    images: Images,
}

pub(crate) fn run(arguments: &Arguments) -> Result<ExitCode> {
    let names = &arguments.scenarios;
    for name in names {
        let known: Vec<_> = ALL.iter().map(|scenario| scenario.name).collect();
        ensure!(
            known.contains(&name.as_str()),
            "there is no scenario `{name}`; choose from: {}",
            known.join(", ")
        );
    }
    let selected = ALL
        .iter()
        .filter(|it| names.is_empty() || names.iter().any(|name| name == it.name));
    if arguments.list {
        selected.for_each(|it| println!("{:<24}{}", it.name, it.summary));
        return Ok(ExitCode::SUCCESS);
    }
    let kubeconfig = arguments.kubeconfig.as_ref().map(|path| {
        let context = || format!("cannot read the kubeconfig {}", path.display());
        path.canonicalize().with_context(context)
    });
    let kube = Kube {
        kubeconfig: kubeconfig.transpose()?,
        namespace: "default".to_owned(),
    };
    let start = Instant::now();
    let mut harness = Harness::new(kube, arguments.images.clone(), arguments.conversations)?;
    let (mut passed, mut failed, mut skipped) = (0, Vec::new(), 0);
    for scenario in selected {
        let (name, start) = (scenario.name, Instant::now());
        println!("--- {name}: {}", scenario.summary);
        let result = (scenario.run)(&mut harness);
        let seconds = start.elapsed().as_secs();
        match result.map_err(anyhow::Error::downcast::<Skip>) {
            Ok(()) => {
                println!("test {name} ... ok in {seconds} s");
                passed += 1;
            }
            Err(Ok(reason)) => {
                println!("SKIPPED: {name}: {reason}");
                skipped += 1;
            }
            Err(Err(error)) => {
                harness.print_diagnostics();
                println!("--- {name} failed after {seconds} s: {error:#}");
                println!("test {name} ... FAILED");
                failed.push(name);
            }
        }
        harness.end_scenario(failed.contains(&name))?;
    }
    if !harness.kube.is_local() {
        harness.uninstall()?;
    }
    println!("--- {:.1} minutes", start.elapsed().as_secs_f32() / 60.0);
    harness.figures.iter().for_each(|line| println!("{line}"));
    failed.iter().for_each(|name| println!("failed: {name}"));
    println!(
        "{passed} passed, {} failed, {skipped} skipped",
        failed.len()
    );
    Ok(ExitCode::from(u8::from(!failed.is_empty())))
}
