//! Collects the licence texts of everything that a program or an image contains.
//!
//! The texts come from the crates' own files at any depth, which covers the C code that they bundle.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
    fs,
    path::{Path, PathBuf},
    process::{Command, ExitCode},
};

use anyhow::{Context as _, Result};
use serde_json::Value;

use super::oci::Files;
use crate::{
    root,
    steps::{cargo, stdout},
};

/// How the names of licence files begin, in upper case.
const PREFIXES: [&str; 5] = ["LICENSE", "LICENCE", "COPYING", "COPYRIGHT", "NOTICE"];
/// The texts for crates that have no licence file, in the order of preference.
const STANDARD_TEXTS: [(&str, &str); 3] = [
    ("Apache-2.0", "LICENSE"),
    ("MIT", "xtask/licenses/MIT.txt"),
    ("MPL-2.0", "xtask/licenses/MPL-2.0.txt"),
];
/// Debian's copyright files refer to the texts in this folder.
const COMMON_LICENSES: &str = "/usr/share/common-licenses";
const THIRD_PARTY: &str = "THIRD-PARTY-LICENSES.txt";

/// The arguments of `cargo xtask licenses`.
#[derive(clap::Args)]
pub(crate) struct Arguments {
    /// A crate of the workspace, such as chat-ffi.
    package: String,
    /// The folder that gets the files.
    folder: PathBuf,
    /// The Rust targets that the crate is built for. The default is this machine.
    targets: Vec<String>,
}

pub(crate) fn run(arguments: &Arguments) -> Result<ExitCode> {
    for (name, (_, text)) in of_crates(&[&arguments.package], &arguments.targets)? {
        let path = arguments.folder.join(name);
        fs::create_dir_all(&arguments.folder)
            .and_then(|()| fs::write(&path, text))
            .with_context(|| format!("cannot write {}", path.display()))?;
    }
    Ok(ExitCode::SUCCESS)
}

/// The licence files that accompany builds of these workspace crates.
pub(super) fn of_crates(names: &[&str], targets: &[String]) -> Result<Files> {
    let mut command = cargo(&["metadata", "--locked", "--format-version=1"]);
    let host = [rustc_prints("host-tuple")?];
    for target in if targets.is_empty() { &host } else { targets } {
        command.args(["--filter-platform", target]);
    }
    let metadata = serde_json::from_str(&stdout(&mut command)?)?;
    let mut texts = Vec::new();
    for package in linked(&metadata, names)? {
        texts.extend(of_crate(package)?);
    }
    let unicode = read(&root().join("xtask/licenses/Unicode-3.0.txt"))?;
    texts.push(("The Unicode data for search".to_owned(), unicode));
    if names.contains(&"chatd") {
        let page = read(&root().join("chatd/page/licenses.txt"))?;
        texts.push(("The web chat".to_owned(), page));
        let console = read(&root().join("chatd/console/licenses.txt"))?;
        texts.push(("The console".to_owned(), console));
    }
    let rust = Path::new(&rustc_prints("sysroot")?).join("share/doc/rust/COPYRIGHT-library.html");
    let files = [
        ("LICENSE", read(&root().join("LICENSE"))?),
        (THIRD_PARTY, render(&texts)?),
        ("RUST-LICENSES.html", read(&rust)?),
    ];
    Ok(Files::from(files.map(|(name, text)| {
        (name.into(), (0o644, text.into_bytes()))
    })))
}

/// The names, versions and licences of the system packages that these files of this machine belong to.
pub(super) fn of_system(paths: &BTreeSet<PathBuf>) -> Result<String> {
    let mut texts = Vec::new();
    for path in paths {
        let found = if Path::new(COMMON_LICENSES).is_dir() {
            debian_package(path)
        } else {
            rpm_package(path)
        };
        let (package, files) = found.with_context(|| {
            format!(
                "no licence is known for {}: use the Dockerfile on this system",
                path.display()
            )
        })?;
        for file in files {
            texts.push((format!("{package}: {}", file.display()), read(&file)?));
        }
    }
    render(&texts)
}

fn debian_package(path: &Path) -> Result<(String, Vec<PathBuf>)> {
    // dpkg may know a file of /usr/lib by its path in /lib.
    let path = path.canonicalize()?;
    let pattern = format!("*{}", path.strip_prefix("/usr").unwrap_or(&path).display());
    let owner = stdout(Command::new("dpkg-query").args(["--search", &pattern]))?;
    let owner = owner
        .lines()
        .last()
        .and_then(|it| it.split(": ").next())
        .unwrap_or_default();
    let format = "--showformat=${Package} ${Version} (source package ${source:Package})";
    let package = stdout(Command::new("dpkg-query").args(["--show", format, owner]))?;
    let name = owner.split(':').next().unwrap_or(owner);
    let mut files = vec![PathBuf::from(format!("/usr/share/doc/{name}/copyright"))];
    let copyright = read(&files[0])?;
    for entry in fs::read_dir(COMMON_LICENSES)? {
        let common = entry?.path();
        if copyright.contains(&*common.to_string_lossy()) {
            files.push(common);
        }
    }
    Ok((package, files))
}

fn rpm_package(path: &Path) -> Result<(String, Vec<PathBuf>)> {
    let query = |option| {
        stdout(
            Command::new("rpm")
                .args(["--query", option, "--file"])
                .arg(path),
        )
    };
    let files = query("--licensefiles")?
        .lines()
        .map(PathBuf::from)
        .collect();
    Ok((query("--queryformat=%{SOURCERPM}")?, files))
}

/// The crates outside the workspace that may be linked into these, with the features of the whole workspace.
fn linked<'a>(metadata: &'a Value, names: &[&str]) -> Result<Vec<&'a Value>> {
    let by_id = |list: &'a Value| -> BTreeMap<_, _> {
        items(list).map(|it| (string(&it["id"]), it)).collect()
    };
    let packages = by_id(&metadata["packages"]);
    let nodes = by_id(&metadata["resolve"]["nodes"]);
    let mut pending = Vec::new();
    for name in names {
        let own = packages
            .iter()
            .find(|(_, it)| it["name"] == *name && it["source"].is_null());
        pending.push(
            *own.with_context(|| format!("the workspace has no crate {name}"))?
                .0,
        );
    }
    let mut found = BTreeSet::new();
    while let Some(id) = pending.pop() {
        let is_macro = items(&packages[id]["targets"]).any(|it| it["kind"][0] == "proc-macro");
        if !is_macro && found.insert(id) {
            let is_normal = |it: &&Value| items(&it["dep_kinds"]).any(|it| it["kind"].is_null());
            pending.extend(
                items(&nodes[id]["deps"])
                    .filter(is_normal)
                    .map(|it| string(&it["pkg"])),
            );
        }
    }
    let found = found.into_iter().map(|id| packages[id]);
    Ok(found.filter(|it| !it["source"].is_null()).collect())
}

/// The titles and texts of a crate's licences.
fn of_crate(package: &Value) -> Result<Vec<(String, String)>> {
    let license = string(&package["license"]);
    let title = format!(
        "{} {} ({license})",
        string(&package["name"]),
        string(&package["version"])
    );
    let folder = Path::new(string(&package["manifest_path"])).with_file_name("");
    let files = license_files(&folder)?;
    let mut texts = Vec::new();
    for file in &files {
        let name = file.strip_prefix(&folder)?.display();
        texts.push((format!("{title}: {name}"), read(file)?));
    }
    if !files.iter().any(|it| it.parent() == Some(&folder)) {
        let is_offered = |name| {
            license
                .replace('/', " OR ")
                .split(" OR ")
                .any(|it| it == name)
        };
        let standard = STANDARD_TEXTS.iter().find(|it| is_offered(it.0));
        let (_, file) = standard.with_context(|| {
            format!(
                "{title} has no licence file: add its text to STANDARD_TEXTS in {}",
                file!()
            )
        })?;
        let holders = format!("the authors of {}", string(&package["repository"]));
        let text = read(&root().join(file))?.replace("<year> <copyright holders>", &holders);
        texts.push((format!("{title}, by {holders}"), text));
    }
    Ok(texts)
}

fn license_files(folder: &Path) -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in folder.read_dir()? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().to_uppercase();
        if entry.file_type()?.is_dir() {
            files.extend(license_files(&entry.path())?);
        } else if PREFIXES.iter().any(|it| name.starts_with(it)) {
            files.push(entry.path());
        }
    }
    Ok(files)
}

/// Prints each distinct text once, below all of its titles.
fn render(texts: &[(String, String)]) -> Result<String> {
    let mut titles: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for (title, text) in texts {
        titles.entry(text.trim()).or_default().insert(title);
    }
    let rule = "=".repeat(80);
    let mut rendered = String::new();
    for (text, titles) in titles {
        let titles = Vec::from_iter(titles).join("\n");
        writeln!(rendered, "{rule}\n{titles}\n{rule}\n\n{text}\n")?;
    }
    Ok(rendered)
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn string(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn read(path: &Path) -> Result<String> {
    let bytes = fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

fn rustc_prints(what: &str) -> Result<String> {
    stdout(
        Command::new("rustc")
            .args(["--print", what])
            .current_dir(root()),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_texts_cover_bundled_code_and_crates_without_a_file_but_no_test_tools() {
        let files = of_crates(&["chatd", "chatctl", "chat-operator", "chat-ffi"], &[]).unwrap();
        let text = String::from_utf8_lossy(&files[Path::new(THIRD_PARTY)].1);
        for part in [
            ": aws-lc/LICENSE",
            ": zstd/LICENSE",
            ": mimalloc/LICENSE",
            "Mozilla Public License Version 2.0",
            "## preact",
        ] {
            assert!(text.contains(part), "{part}");
        }
        assert!(!text.contains("\nproptest "));
    }

    #[test]
    fn a_crate_without_a_known_text_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let package = serde_json::json!({"license": "MIT AND Zlib", "manifest_path": folder.path().join("Cargo.toml")});
        let error = of_crate(&package).unwrap_err().to_string();
        assert!(error.contains("has no licence file"), "{error}");
    }
}
