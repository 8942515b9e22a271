//! Tests the binaries of a release, as they come out of its archive.

use std::{
    fs::{self, File},
    path::Path,
    process::Command,
};

use anyhow::{Context as _, Result, ensure};
use flate2::read::GzDecoder;

use crate::{package::tour, root, steps::must_pass, tests};

/// Test programs of the crate in `tests/`, each with the prefix of the tests to run.
const TESTS: [(&str, &str); 2] = [("old_data", ""), ("system", "cluster::")];

/// Runs the tour and [`TESTS`] with the programs in the archive's folder `name`.
pub(super) fn run(archive: &Path, name: &str) -> Result<()> {
    let home = tempfile::tempdir()?;
    let programs = home.path().join("bin");
    tar::Archive::new(GzDecoder::new(File::open(archive)?)).unpack(home.path())?;
    fs::rename(home.path().join(name), &programs)?;
    tour::run(home.path())?;
    let built = tests::build_light_process_tests()?;
    for (name, prefix) in TESTS {
        let source = format!("tests/tests/{name}/main.rs");
        let test = built.get(&source).context("the tests cannot be built")?;
        // A test program starts the chatd and the chatctl that are beside it.
        let program = programs.join(name);
        fs::copy(&test.executable, &program)?;
        let list = String::from_utf8(Command::new(&program).arg("--list").output()?.stdout)?;
        let tests = list.lines().filter_map(|it| it.strip_suffix(": test"));
        let tests: Vec<_> = tests.filter(|it| it.starts_with(prefix)).collect();
        ensure!(!tests.is_empty(), "{name} has no test `{prefix}`");
        let mut command = Command::new(program);
        // A release binary has production's timeouts, so each test gets the whole machine.
        command
            .args(["--exact", "--test-threads=1"])
            .args(tests)
            .current_dir(root().join("tests"));
        must_pass(name, &mut command)?;
    }
    Ok(())
}
