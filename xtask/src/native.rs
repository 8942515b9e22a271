//! Checks for the system packages that the tests need. As root it installs them. Otherwise it prints the
//! command to run, and tests that lack a package are counted as skipped.

use std::{path::PathBuf, process::Command};

use crate::{
    root,
    steps::{answers, cargo, step},
};

/// The version that cargo builds, and the newest one that conda-forge has compiled.
const CARGO_DENY: &str = "0.22.3";
const COMPILED_CARGO_DENY: &str = "0.19.0";

/// A Debian package, and a program with arguments that succeeds if the package is installed.
type Need = (&'static str, &'static str, &'static [&'static str]);

/// What the build needs.
const COMPILERS: &[Need] = &[
    ("gcc", "cc", &["--version"]),
    ("cmake", "cmake", &["--version"]),
    ("make", "make", &["--version"]),
];
/// What the tests need, apart from Go, the JDK and Maven, of which Debian has older versions than the project requires.
const TOOLS: &[Need] = &[
    ("opus-tools", "opusenc", &["--version"]),
    ("python3-venv", "python3", &["-c", "import venv, ensurepip"]),
    ("python3-pip", "python3", &["-m", "pip", "--version"]),
    ("strace", "strace", &["-V"]),
    ("iproute2", "ip", &["-V"]),
    ("nftables", "nft", &["--version"]),
    ("e2fsprogs", "mkfs.ext4", &["-V"]),
    ("faketime", "faketime", &["--version"]),
    ("openssl", "openssl", &["version"]),
    ("nginx", "/usr/sbin/nginx", &["-v"]),
    ("haproxy", "/usr/sbin/haproxy", &["-v"]),
    ("shellcheck", "shellcheck", &["--version"]),
    ("chromium", "chromium", &["--version"]),
    ("firefox-esr", "firefox-esr", &["--version"]),
    ("jq", "jq", &["--version"]),
    ("curl", "curl", &["--version"]),
];

/// Fails with the command that installs what the build lacks. It installs nothing itself.
pub(crate) fn check_compilers() -> anyhow::Result<()> {
    let missing = missing_packages(COMPILERS).join(" ");
    anyhow::ensure!(
        missing.is_empty(),
        "the build needs more packages; on Debian or Ubuntu, run: sudo apt-get install --yes {missing}"
    );
    Ok(())
}

/// Installs or names the missing packages that the build needs.
pub(crate) fn ensure_compilers() {
    install(COMPILERS);
}

/// Installs or names all missing packages. It never fails, and a test without its package is skipped.
pub(crate) fn ensure() {
    install(&[COMPILERS, TOOLS].concat());
}

fn missing_packages(needs: &[Need]) -> Vec<&'static str> {
    let missing = needs
        .iter()
        .filter(|(_, program, arguments)| !answers(program, arguments));
    missing.map(|(package, ..)| *package).collect()
}

fn install(needs: &[Need]) {
    let missing = missing_packages(needs);
    if missing.is_empty() {
        return;
    }
    let line = format!(
        "apt-get install --yes --no-install-recommends {}",
        missing.join(" ")
    );
    if !answers("apt-get", &["--version"]) {
        println!(
            "missing here: {}; some tests will be skipped",
            missing.join(", ")
        );
        return;
    }
    let root = Command::new("id")
        .arg("-u")
        .output()
        .is_ok_and(|output| output.stdout.starts_with(b"0\n"));
    if !root {
        println!("some tests need more packages; run this once:\n  sudo {line}");
        return;
    }
    println!("--- installing {}", missing.join(", "));
    let apt = |arguments: &[&str]| {
        Command::new("apt-get")
            .args(arguments)
            .env("DEBIAN_FRONTEND", "noninteractive")
            .status()
            .is_ok_and(|status| status.success())
    };
    let mut install = vec!["install", "--yes", "--quiet", "--no-install-recommends"];
    install.extend(&missing);
    // Lists may be old or absent on a fresh machine: then they are got first.
    let installed = apt(&install) || (apt(&["update", "--quiet"]) && apt(&install));
    if !installed {
        println!(
            "could not install {}; some tests will be skipped",
            missing.join(", ")
        );
    }
}

/// The user's own program, or this version from conda-forge in `target/tools`.
///
/// # Errors
/// If micromamba does not start.
pub(crate) fn from_conda_forge(name: &str, version: &str) -> anyhow::Result<Option<PathBuf>> {
    if answers(name, &["--version"]) {
        return Ok(Some(name.into()));
    }
    let prefix = root().join(format!("target/tools/{name}-{version}"));
    let program = prefix.join("bin").join(name);
    if !program.is_file() && answers("micromamba", &["--version"]) {
        let mut create = Command::new("micromamba");
        create
            .args(["create", "--yes", "--quiet", "--channel", "conda-forge"])
            .arg(format!("{name}={version}"))
            .arg("--prefix")
            .arg(&prefix);
        step(&format!("getting {name}"), &mut create)?;
    }
    Ok(program.is_file().then_some(program))
}

/// Finds or installs cargo-deny. Building it takes minutes, so that is the last resort.
///
/// # Errors
/// If micromamba or cargo does not start.
pub(crate) fn cargo_deny() -> anyhow::Result<Option<PathBuf>> {
    if let Some(program) = from_conda_forge("cargo-deny", COMPILED_CARGO_DENY)? {
        return Ok(Some(program));
    }
    from_cargo("cargo-deny", CARGO_DENY)
}

/// Builds a program into `target/tools`, unless it is there.
///
/// # Errors
/// If cargo does not start.
pub(crate) fn from_cargo(name: &str, version: &str) -> anyhow::Result<Option<PathBuf>> {
    let prefix = root().join(format!("target/tools/{name}-{version}"));
    let program = prefix.join("bin").join(name);
    if !program.is_file() {
        // An optimised build would take minutes longer, and save seconds.
        let mut install = cargo(&["install", name, "--version", version]);
        install
            .args(["--locked", "--debug", "--quiet", "--root"])
            .arg(&prefix)
            .arg("--config=profile.dev.package.'*'.opt-level=0")
            .env("CARGO_PROFILE_DEV_DEBUG", "false")
            .env_remove("CARGO_TARGET_DIR");
        step(&format!("installing {name}"), &mut install)?;
    }
    Ok(program.is_file().then_some(program))
}
