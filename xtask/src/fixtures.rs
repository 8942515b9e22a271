//! `cargo xtask fixtures`: writes the stored data and the API table that later versions are tested against.

use std::{
    fs,
    path::PathBuf,
    process::{Command, ExitCode, Stdio},
};

use anyhow::{Context as _, Result, bail, ensure};

use crate::{
    npm, released, root, semver_checks,
    steps::{campaign, must_pass},
};

/// The kinds of fixtures. No command overwrites an existing one.
#[derive(clap::Subcommand)]
pub(crate) enum Kind {
    /// Data directories with every kind of row, a backup, and the state of chatctl.
    Features(Release),
    /// Data directories of a standalone node and of three nodes, with the acknowledged messages.
    Cluster(Release),
    /// The stored state of the TypeScript SDK.
    Sdk(Release),
    /// The table of the public Rust types and signatures.
    Api {
        /// The release's commit.
        commit: String,
    },
    /// The WAL and manifest samples of the storage engine's current format.
    Log,
}

#[derive(clap::Args)]
pub(crate) struct Release {
    /// The release's commit, which also names its folder in tests/fixtures.
    commit: String,
    /// A folder with the release's chatd and chatctl. By default they are built from git.
    #[arg(long, value_name = "FOLDER")]
    programs: Option<PathBuf>,
}

pub(crate) fn run(kind: &Kind) -> Result<ExitCode> {
    match kind {
        Kind::Features(release) => release.write_data("features::write::write_fixtures"),
        Kind::Cluster(release) => release.write_data("write_fixtures"),
        Kind::Sdk(release) => release.write_sdk(),
        Kind::Api { commit } => write_api(commit),
        Kind::Log => must_pass(
            "write the samples",
            &mut campaign("suite", "versions::write_the_samples"),
        ),
    }?;
    Ok(ExitCode::SUCCESS)
}

impl Release {
    fn programs(&self) -> Result<PathBuf> {
        match &self.programs {
            Some(folder) => fs::canonicalize(folder)
                .with_context(|| format!("cannot find {}", folder.display())),
            None => released::build(&self.commit, &["chatd", "chatctl"]),
        }
    }

    fn write_data(&self, entry_point: &str) -> Result<()> {
        let mut write = campaign("old_data", entry_point);
        write.env("CHAT_FIXTURE_COMMIT", &self.commit);
        must_pass(
            "write the fixtures",
            write.env("CHAT_FIXTURE_PROGRAMS", self.programs()?),
        )
    }

    fn write_sdk(&self) -> Result<()> {
        if let Some(missing) = npm::install()? {
            bail!(missing);
        }
        let web = released::export(&self.commit)?.join("web");
        let mut install = Command::new("npm");
        install.args(["ci", "--ignore-scripts", "--omit=dev"]);
        must_pass("install the release's packages", install.current_dir(&web))?;
        fixture_folder(&self.commit)?;
        let mut write = Command::new("npx");
        write
            .args(["tsx", "scripts/fixture.ts", &self.commit])
            .arg(web);
        write.env("CHATD", self.programs()?.join("chatd"));
        must_pass("write the fixture", write.current_dir(root().join("web")))
    }
}

fn write_api(commit: &str) -> Result<()> {
    let sources = released::export(commit)?;
    let file = fixture_folder(commit)?.join("api.rs");
    ensure!(
        !file.exists(),
        "{} exists, and never changes",
        file.display()
    );
    let table = Command::new("python3")
        .arg(root().join("tests/tests/old_data/freeze_api.py"))
        .args(semver_checks::describe(&sources, commit)?)
        .stderr(Stdio::inherit())
        .output()
        .context("python3 does not start")?;
    ensure!(table.status.success(), "freeze_api.py failed");
    Ok(fs::write(file, table.stdout)?)
}

/// Creates and returns the folder of a release's fixtures.
fn fixture_folder(commit: &str) -> Result<PathBuf> {
    let folder = root().join("tests/fixtures").join(commit);
    fs::create_dir_all(&folder)?;
    Ok(folder)
}
