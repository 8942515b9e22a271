//! `cargo xtask version`: raises the one version of the crates, the charts and the npm package.

use std::{fs, path::Path, process::ExitCode};

use anyhow::{Context as _, Result, ensure};
use semver::Version;

use crate::{
    root,
    steps::{cargo, must_pass},
};

pub(crate) const CURRENT: &str = env!("CARGO_PKG_VERSION");
const CHANGELOG: &str = "CHANGELOG.md";

const CHART: &[&str] = &["\nversion: {}\n", "\nappVersion: \"{}\""];
const NPM: &str = "\n  \"version\": \"{}\"";
const ARCHIVE: &[&str] = &["chatd-client-{}.tgz"];
/// Each file that names the current version, and the texts around it.
const PLACES: &[(&str, &[&str])] = &[
    (
        "Cargo.toml",
        &["\nversion = \"{}\"", "\", version = \"={}\""],
    ),
    ("Dockerfile", &[":{} ."]),
    ("charts/chat-cluster/Chart.yaml", CHART),
    ("charts/chat-cluster/values.yaml", &["version: \"{}\""]),
    ("charts/chat-operator/Chart.yaml", CHART),
    ("client/kotlin/example/pom.xml", &["<chatd.version>{}<"]),
    ("crds/examples/production.yaml", &["version: {}\n"]),
    ("package.json", &[NPM]),
    ("web/package.json", &[NPM]),
    (
        "web/package-lock.json",
        &[NPM, "\"chatd-client\",\n      \"version\": \"{}\""],
    ),
    ("docs/add-chat.md", ARCHIVE),
    ("docs/apps/react.md", ARCHIVE),
    ("docs/apps/sdk.md", ARCHIVE),
    ("docs/kubernetes/install.md", &[":{}", "version={}"]),
    ("docs/kubernetes/rolling-restart.md", &["version={}"]),
];

pub(crate) fn run(version: &str) -> Result<ExitCode> {
    let version = parse_next(version)?;
    raise(root(), &version)?;
    must_pass("Cargo.lock", &mut cargo(&["update", "--workspace"]))?;
    println!("The version is {version}. Describe it in {CHANGELOG}.");
    Ok(ExitCode::SUCCESS)
}

/// Accepts a version above the current one, also in the form of its tag.
fn parse_next(text: &str) -> Result<String> {
    let version = Version::parse(text.trim_prefix('v'))
        .with_context(|| format!("`{text}` is not a version such as 1.2.3 or 1.2.3-rc.1"))?;
    ensure!(
        version.build.is_empty(),
        "the version is also an image tag, which cannot contain `+`"
    );
    ensure!(
        version > Version::parse(CURRENT)?,
        "{version} is not above the current version, {CURRENT}"
    );
    Ok(version.to_string())
}

/// Fails unless every file has the version of the crates. The charts find the images by it.
pub(crate) fn check(root: &Path) -> Result<()> {
    for (file, forms) in PLACES.iter().chain([&(CHANGELOG, &["\n## {}\n"] as &[_])]) {
        let text = fs::read_to_string(root.join(file)).context(*file)?;
        for expected in forms.iter().map(|form| form.replace("{}", CURRENT)) {
            ensure!(
                text.contains(&expected),
                "{file} must have the version of Cargo.toml, as `{}`",
                expected.trim()
            );
        }
    }
    Ok(())
}

fn raise(root: &Path, version: &str) -> Result<()> {
    check(root)?;
    for (file, forms) in PLACES {
        let mut text = fs::read_to_string(root.join(file))?;
        for form in *forms {
            text = text.replace(&form.replace("{}", CURRENT), &form.replace("{}", version));
        }
        fs::write(root.join(file), text).context(*file)?;
    }
    let heading = format!("\n## {CURRENT}\n");
    let text = fs::read_to_string(root.join(CHANGELOG))?;
    let text = text.replace(&heading, &format!("\n## {version}\n{heading}"));
    fs::write(root.join(CHANGELOG), text).context(CHANGELOG)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn copy_of_the_files() -> tempfile::TempDir {
        let copy = tempfile::tempdir().unwrap();
        for file in PLACES.iter().map(|it| it.0).chain([CHANGELOG]) {
            fs::create_dir_all(copy.path().join(file).parent().unwrap()).unwrap();
            fs::copy(root().join(file), copy.path().join(file)).unwrap();
        }
        copy
    }

    #[test]
    fn raising_changes_every_file_but_no_dependency_with_the_same_version() {
        let copy = copy_of_the_files();
        let read = |file| fs::read_to_string(copy.path().join(file)).unwrap();
        let other = format!("other = {{ version = \"={CURRENT}\" }}");
        fs::write(copy.path().join("Cargo.toml"), read("Cargo.toml") + &other).unwrap();
        raise(copy.path(), "99.0.0").unwrap();
        assert!(PLACES.iter().all(|it| read(it.0).contains("99.0.0")));
        let manifest = read("Cargo.toml");
        let mut own = manifest.lines().filter(|it| it.contains("{ path = "));
        assert!(own.all(|it| it.contains("=99.0.0")) && manifest.ends_with(&other));
        assert_eq!(read("web/package-lock.json").matches("99.0.0").count(), 2);
        assert!(read(CHANGELOG).contains(&format!("\n## 99.0.0\n\n## {CURRENT}\n")));
    }

    #[test]
    fn a_file_with_another_version_is_named_and_nothing_changes() {
        let copy = copy_of_the_files();
        fs::write(copy.path().join("web/package.json"), "{}").unwrap();
        let error = raise(copy.path(), "99.0.0").unwrap_err().to_string();
        assert!(error.starts_with("web/package.json "), "{error}");
        assert!(
            !fs::read_to_string(copy.path().join("Cargo.toml"))
                .unwrap()
                .contains("99.0.0")
        );
    }

    #[test]
    fn only_a_higher_version_that_can_be_an_image_tag_is_accepted() {
        assert_eq!(parse_next("v99.0.0-rc.1").unwrap(), "99.0.0-rc.1");
        for text in [CURRENT, "0.0.9", "99.0", "99.0.0+build"] {
            assert!(parse_next(text).is_err(), "{text}");
        }
    }
}
