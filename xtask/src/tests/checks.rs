//! The linters other than clippy and those of `web/`, and the commands that only the long run has.

use std::{
    io,
    path::{Path, PathBuf},
    time::SystemTime,
};

use anyhow::Result;

use super::{Job, Suite};
use crate::{
    native, root,
    steps::{answers, cargo},
};

const ACTIONLINT: &str = "1.7.12";

/// Installs the linters. One that cannot be installed counts as skipped.
pub(super) fn lints(suite: &Suite) -> Result<Vec<Job>> {
    let has_venv = answers("python3", &["-c", "import venv, ensurepip"]);
    let mut jobs = Vec::new();
    let mut add = |name: &str, program: Option<PathBuf>, arguments: &str, files: &[PathBuf]| {
        let Some(program) = program else {
            return suite.tally().skip(&format!("{name}: it is not installed"));
        };
        let mut job = Job::computing(name, program, arguments);
        job.command.args(files);
        jobs.push(job);
    };
    let kotlin = answers("mvn", &["--version"]).then(|| root().join("client/kotlin/lint.sh"));
    add("ktlint (Maven)", kotlin, "", &[]);
    let python = has_venv.then(|| root().join("tests/python/lint.sh"));
    add("ruff and mypy (python3-venv)", python, "", &[]);
    let cargo = Some(cargo(&[]).get_program().into());
    add("rustfmt", cargo, "fmt --all --check", &[]);
    // Advisories need the network and change by the day, so they are checked by hand.
    let deny = "--log-level error --locked check bans licenses sources";
    add("cargo-deny", native::cargo_deny()?, deny, &[]);
    // The workflows are named, because actionlint finds them by itself only in a git checkout.
    let workflows = files_below(&root().join(".github/workflows"), ".yml")?;
    let actionlint = native::from_conda_forge("actionlint", ACTIONLINT)?;
    add("actionlint", actionlint, "", &workflows);
    let scripts = files_below(root(), ".sh")?;
    let arguments = "--external-sources .ci/run";
    let shellcheck = answers("shellcheck", &["--version"]).then(|| "shellcheck".into());
    add("shellcheck", shellcheck, arguments, &scripts);
    Ok(jobs)
}

/// The jobs that `--long` adds. Each is named after the command that runs it alone.
pub(super) fn long() -> Result<Vec<Job>> {
    // Each day has its own seeds. The shards double in those from 1,000,000 on.
    let day = SystemTime::UNIX_EPOCH.elapsed()?.as_secs() / (24 * 60 * 60);
    let seed = day * 50 % 1_000_000;
    let commands = [
        "doc --workspace --no-deps --locked --quiet",
        "xtask kotlin",
        "xtask semver",
        "xtask upgrade",
        "xtask lifecycle --seeds 5",
        &format!("xtask sim --from {seed} --seeds 50"),
        &format!("xtask sim --from {} --seeds 50", seed + 1_000_000),
        &format!("xtask sim --model --from {seed} --seeds 20"),
    ];
    let job = |arguments| {
        let name = format!("cargo {arguments}");
        let mut job = Job::waiting(&name, cargo(&[]).get_program(), arguments);
        job.command.env("RUSTDOCFLAGS", "-D warnings");
        job
    };
    Ok(commands.map(job).into())
}

/// The files with this suffix, outside build output and hidden folders.
fn files_below(folder: &Path, suffix: &str) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in folder.read_dir()? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().into_owned();
        if !entry.file_type()?.is_dir() {
            files.extend(name.ends_with(suffix).then(|| entry.path()));
        } else if !matches!(&*name, "target" | "node_modules") && !name.starts_with('.') {
            files.extend(files_below(&entry.path(), suffix)?);
        }
    }
    Ok(files)
}
