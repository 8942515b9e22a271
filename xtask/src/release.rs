//! `cargo xtask release`: writes the files that a release publishes to `target/publish`, and tests
//! its binaries. `SHA256SUMS` is written last, and only if the tests pass.

mod verify;

use std::{
    env,
    fmt::Write as _,
    fs, io,
    path::{Path, PathBuf},
    process::{Command, ExitCode},
};

use anyhow::{Context as _, Result, bail, ensure};

use crate::{
    checksum::sha256,
    e2e::local,
    image, npm, root,
    steps::{answers, must_pass, target},
    version::{self, CURRENT as VERSION},
};

const CHARTS: [&str; 2] = ["chat-operator", "chat-cluster"];

pub(crate) fn run(options: &image::Options) -> Result<ExitCode> {
    ensure!(
        options.tag == VERSION,
        "the tag is {}, but Cargo.toml has the version {VERSION}",
        options.tag
    );
    version::check(root())?;
    let helm = helm()?;
    if let Some(missing) = npm::install()? {
        bail!(missing);
    }
    options.build(&[])?;

    let folder = target().join("publish");
    if folder.exists() {
        fs::remove_dir_all(&folder)?;
    }
    for image in options.write_product(&folder)? {
        let name = image.file_stem().unwrap_or_default().display();
        fs::rename(&image, folder.join(format!("{name}-{VERSION}-image.tar")))?;
    }
    let binaries = format!("chatd-{VERSION}-linux-{}", env::consts::ARCH);
    options.write_binaries(&folder, &binaries)?;
    for chart in CHARTS {
        let copy = tempfile::tempdir()?;
        let source = root().join("charts").join(chart);
        copy_chart(&source, copy.path(), &options.repository)?;
        let mut package = Command::new(&helm);
        package.arg("package").arg(copy.path());
        must_pass(chart, package.arg("--destination").arg(&folder))?;
    }
    for crd in ["chatclusters.chat.dev.yaml", "chatbackups.chat.dev.yaml"] {
        fs::copy(root().join("crds").join(crd), folder.join(crd))?;
    }
    must_pass("npm pack", &mut npm::pack(&folder))?;

    verify::run(&folder.join(format!("{binaries}.tar.gz")), &binaries)
        .context("the binaries of the release fail their tests")?;

    let sums = checksums(&folder)?;
    fs::write(folder.join("SHA256SUMS"), &sums)?;
    print!("The release is in {}:\n{sums}", folder.display());
    Ok(ExitCode::SUCCESS)
}

fn helm() -> Result<PathBuf> {
    if answers("helm", &["version"]) {
        return Ok("helm".into());
    }
    let tools = local::install_tools("clients").context("helm is not installed")?;
    Ok(tools.join("helm"))
}

/// Copies a chart, and points its default images at the repository of the release.
fn copy_chart(from: &Path, to: &Path, repository: &str) -> Result<()> {
    fs::create_dir_all(to)?;
    for entry in from.read_dir()? {
        let entry = entry?;
        let (from, to) = (entry.path(), to.join(entry.file_name()));
        if entry.file_type()?.is_dir() {
            copy_chart(&from, &to, repository)?;
        } else {
            let text = fs::read_to_string(&from).with_context(|| from.display().to_string())?;
            fs::write(
                to,
                text.replace("localhost/chat", &format!("{repository}/chat")),
            )?;
        }
    }
    Ok(())
}

/// The files of a folder in the format of `sha256sum`.
fn checksums(folder: &Path) -> io::Result<String> {
    let names = folder.read_dir()?.map(|entry| Ok(entry?.file_name()));
    let mut names = names.collect::<io::Result<Vec<_>>>()?;
    names.sort();
    let mut sums = String::new();
    for name in names {
        let hash = sha256(&fs::read(folder.join(&name))?);
        writeln!(sums, "{hash}  {}", name.display()).map_err(io::Error::other)?;
    }
    Ok(sums)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_released_chart_names_no_local_image() {
        let copy = tempfile::tempdir().unwrap();
        copy_chart(&root().join("charts"), copy.path(), "example.com/team").unwrap();
        let lines_with = |text| {
            let mut grep = Command::new("grep");
            let found = grep.args(["-rhF", text]).arg(copy.path()).output().unwrap();
            String::from_utf8(found.stdout).unwrap()
        };
        assert_eq!(lines_with("localhost/"), "");
        assert_eq!(
            lines_with("repository: example.com/team/"),
            "  repository: example.com/team/chat-operator\n  repository: example.com/team/chatd\n"
        );
    }
}
