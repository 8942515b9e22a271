//! `cargo xtask package`: checks that the workspace can be packaged, and that chatd and chatctl work
//! outside the checkout when they are installed from those packages or from git.
//!
//! All builds share `target/packaging`, so later steps and later runs reuse the dependencies.

pub(crate) mod tour;

use std::{
    env,
    fs::{self, File},
    path::{Path, PathBuf},
    process::{Command, ExitCode},
};

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use flate2::read::GzDecoder;

use crate::{
    checksum::sha256,
    root,
    steps::{cargo, must_pass, stdout, target},
};

const VERSION: &str = env!("CARGO_PKG_VERSION");
const PROGRAMS: [&str; 2] = ["chatd", "chatctl"];
/// The workspace crates that the programs depend on.
const LIBRARIES: [&str; 14] = [
    "chat-e2ee",
    "chat-objects",
    "chat-picture",
    "chat-voice",
    "chat-admin",
    "chat-client",
    "chatd-core",
    "chat-input",
    "chat-net",
    "chat-node",
    "chat-proto",
    "chat-wire",
    "logstore",
    "logstore-types",
];

#[derive(Args)]
pub(crate) struct Arguments {
    /// Installs unoptimised binaries, which build several times faster.
    #[arg(long)]
    debug: bool,
    /// Skips cargo's trial build of every package. The installs still build chatd, chatctl and their libraries.
    #[arg(long)]
    no_verify: bool,
}

pub(crate) fn run(arguments: &Arguments) -> Result<ExitCode> {
    let outside = tempfile::tempdir().context("cannot create a temporary directory")?;
    let mut package = shared(&["package", "--workspace", "--allow-dirty"]);
    if arguments.no_verify {
        package.arg("--no-verify");
    } else {
        remove_stale_packages()?;
    }
    must_pass("package", &mut package)?;

    let (sources, home) = (
        outside.path().join("sources"),
        outside.path().join("packages"),
    );
    let mut patches = Vec::new();
    for name in LIBRARIES {
        // The libraries are in no registry, so their packages stand in for it.
        let path = serde_json::to_string(&unpack(name, &sources)?)?;
        patches.push(format!("--config=patch.crates-io.{name}.path={path}"));
    }
    for name in PROGRAMS {
        let mut install = install(arguments, &home);
        let source = unpack(name, &sources)?;
        locks_own_libraries(&source)?;
        install.arg("--path").arg(source);
        // A package does not carry the workspace's profiles.
        install.arg("--config=profile.release.overflow-checks=true");
        must_pass(
            &format!("install {name} from its package"),
            install.args(&patches),
        )?;
    }
    tour::run(&home).context("the tour fails with the binaries from the packages")?;

    let home = outside.path().join("git");
    let mut install = install(arguments, &home);
    install.arg(format!("--git=file://{}", root().display()));
    must_pass("install the last commit from git", install.args(PROGRAMS))?;
    tour::run(&home).context("the tour fails with the binaries from git")?;
    Ok(ExitCode::SUCCESS)
}

fn shared_target() -> PathBuf {
    target().join("packaging")
}

/// A cargo command that builds in the shared target directory.
fn shared(arguments: &[&str]) -> Command {
    let mut command = cargo(arguments);
    command
        .arg("--locked")
        .arg("--target-dir")
        .arg(shared_target());
    // Equal settings with and without the workspace's profile let the builds share dependencies.
    command.env("CARGO_PROFILE_DEV_DEBUG", "false");
    command.env("CARGO_PROFILE_DEV_SPLIT_DEBUGINFO", "off");
    command.env("CARGO_INCREMENTAL", "0");
    command
}

/// Cargo's trial builds take the workspace's libraries from a local registry. Cargo assumes that a version
/// in a registry never changes, so it would reuse the sources and builds of an earlier run. The sources of
/// other checkouts are removed too, so two checkouts must not run this at once.
fn remove_stale_packages() -> Result<()> {
    let home = (env::var_os("CARGO_HOME").map(PathBuf::from))
        .or_else(|| Some(env::home_dir()?.join(".cargo")))
        .context("neither CARGO_HOME nor HOME is set")?;
    let members = stdout(&mut cargo(&["metadata", "--no-deps", "--format-version=1"]))?;
    let members: serde_json::Value = serde_json::from_str(&members)?;
    let members = members["packages"]
        .as_array()
        .context("cargo metadata lists no packages")?;
    for registry in fs::read_dir(home.join("registry/src"))
        .into_iter()
        .flatten()
    {
        let registry = registry?;
        // The folder is named HOST-HASH, and a local registry has no host.
        if !registry.file_name().to_string_lossy().starts_with('-') {
            continue;
        }
        for name in members.iter().filter_map(|it| it["name"].as_str()) {
            let source = registry.path().join(format!("{name}-{VERSION}"));
            if source.exists() {
                fs::remove_dir_all(&source)
                    .with_context(|| format!("cannot remove {}", source.display()))?;
            }
        }
    }
    must_pass("clean", &mut shared(&["clean", "--workspace"]))
}

fn install(arguments: &Arguments, home: &Path) -> Command {
    let mut command = shared(&["install"]);
    command.arg("--root").arg(home);
    command.args(arguments.debug.then_some("--debug"));
    command
}

fn package_path(name: &str) -> PathBuf {
    shared_target().join(format!("package/{name}-{VERSION}.crate"))
}

/// Unpacks the package of a crate below `sources`, and returns its directory.
fn unpack(name: &str, sources: &Path) -> Result<PathBuf> {
    let path = package_path(name);
    let file = File::open(&path).with_context(|| format!("cannot open {}", path.display()))?;
    fs::create_dir_all(sources)?;
    tar::Archive::new(GzDecoder::new(file))
        .unpack(sources)
        .with_context(|| format!("cannot unpack {}", path.display()))?;
    Ok(sources.join(format!("{name}-{VERSION}")))
}

/// Fails if a package's lock file selects a published crate that only shares a library's name.
fn locks_own_libraries(source: &Path) -> Result<()> {
    let lock = fs::read_to_string(source.join("Cargo.lock"))?;
    for name in LIBRARIES {
        let checksum = sha256(&fs::read(package_path(name))?);
        let is_used = lock.contains(&format!("name = \"{name}\""));
        ensure!(
            !is_used || lock.contains(&checksum),
            "{} depends on another {name} than this workspace's: require its exact version in Cargo.toml",
            source.display()
        );
    }
    Ok(())
}
