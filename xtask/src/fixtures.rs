//! `cargo xtask fixtures`: writes the stored data that later versions are tested against.

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, ExitCode},
};

use anyhow::{Context as _, Result, bail};

use crate::{
    npm, released, root,
    steps::{campaign, cargo, must_pass},
};

/// The kinds of fixtures. No command overwrites an existing one.
#[derive(clap::Subcommand)]
pub(crate) enum Kind {
    /// Data directories with every kind of row, a backup, and the state of chatctl.
    Features(Release),
    /// Data directories of a standalone node and of three nodes, with the acknowledged messages.
    Cluster(Release),
    /// Three nodes that have doubled their shards, and their encrypted backup.
    Doubled(Release),
    /// The stores and the recovery archives of the TypeScript SDK and of chat-app.
    Sdk(Release),
    /// The WAL and manifest samples of the storage engine's current format.
    Log,
}

#[derive(clap::Args)]
pub(crate) struct Release {
    /// The release's commit, which also names its folder in tests/fixtures.
    commit: String,
    /// A folder with the release's chatd and chatctl, and for `sdk` its examples/fixture. By default they are built from git.
    #[arg(long, value_name = "FOLDER")]
    programs: Option<PathBuf>,
}

pub(crate) fn run(kind: &Kind) -> Result<ExitCode> {
    match kind {
        Kind::Features(release) => release.write_data("features::write::write_fixtures"),
        Kind::Cluster(release) => release.write_data("write_fixtures"),
        Kind::Doubled(release) => release.write_data("features::doubled::write_fixtures"),
        Kind::Sdk(release) => release.write_sdk(),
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
        let sources = released::export(&self.commit)?;
        if self.programs.is_none() {
            build_app_writer(&sources)?;
        }
        let web = sources.join("web");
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

/// Builds this tree's writer against the `chat-app` of a release.
fn build_app_writer(sources: &Path) -> Result<()> {
    let writer = root().join("client/app/tests/app/stored/write.rs");
    fs::copy(writer, sources.join("client/app/examples/fixture.rs"))?;
    let mut build = cargo(&["build", "--locked", "--target-dir=target"]);
    build.args(["--package=chat-app", "--example=fixture"]);
    must_pass("build the writer", build.current_dir(sources))
}

/// Creates and returns the folder of a release's fixtures.
fn fixture_folder(commit: &str) -> Result<PathBuf> {
    let folder = root().join("tests/fixtures").join(commit);
    fs::create_dir_all(&folder)?;
    Ok(folder)
}
