//! `cargo xtask image`: builds OCI image archives without a container engine.

pub(crate) mod licenses;
mod oci;
mod rootfs;

use std::{
    fs::{self, File},
    io::BufWriter,
    path::{Path, PathBuf},
    process::{Command, ExitCode},
};

use anyhow::{Context as _, Result, ensure};
use flate2::{Compression, write::GzEncoder};

use crate::{
    released, root,
    steps::{cargo, must_pass, step, target},
};

/// Each image has a name and programs, of which the first is the entrypoint.
const PRODUCT: &[(&str, &[&str])] = &[
    ("chatd", &["chatd", "chatctl"]),
    ("chat-operator", &["chat-operator"]),
];

/// The folders in which chatd and chatctl write by default, with their modes. The image declares no
/// volume, because a runtime would then add one to every pod.
const WRITABLE: &[(&str, u32)] = &[
    ("chatd-data", 0o700),
    (".local/state", 0o700),
    ("tmp", 0o1777),
];

/// How images are built and named.
#[derive(clap::Args)]
pub(crate) struct Options {
    /// The Cargo profile. `dev` reuses the binaries of the test build.
    #[arg(long, default_value = "dist")]
    profile: String,
    /// The prefix of the image names, which are PREFIX/chatd and PREFIX/chat-operator.
    #[arg(long, value_name = "PREFIX", default_value = "localhost", value_parser = repository)]
    pub(crate) repository: String,
    /// The tag of the images.
    #[arg(long, default_value = env!("CARGO_PKG_VERSION"), value_parser = tag)]
    pub(crate) tag: String,
    /// Uses the binaries as they are in the target directory.
    #[arg(long)]
    no_build: bool,
    /// Builds chatd with profile-guided optimisation, which takes two more builds and `rustup component add llvm-tools`.
    #[arg(long, conflicts_with = "no_build")]
    pgo: bool,
}

/// The arguments of `cargo xtask image`.
#[derive(clap::Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    options: Options,
    /// Also writes the images chat-e2e and chatd-crash, which `cargo xtask e2e --kubeconfig` needs.
    #[arg(long)]
    e2e: bool,
    /// Then runs the chatd image in containerd, which needs root.
    #[arg(long)]
    test: bool,
}

pub(crate) fn run(Arguments { options, e2e, test }: &Arguments) -> Result<ExitCode> {
    options.build(if *e2e { &["--bin=chat-e2e"] } else { &[] })?;
    let folder = target().join("images");
    options.write_product(&folder)?;
    if *e2e {
        options.write_test_images(&folder)?;
    }
    if *test {
        let mut script = Command::new(root().join("e2e/container.sh"));
        must_pass(
            "the image in containerd",
            script.arg(folder.join("chatd.tar")),
        )?;
    }
    Ok(ExitCode::SUCCESS)
}

impl Options {
    /// Where Cargo puts a program of this profile.
    pub(crate) fn program(&self, name: &str) -> PathBuf {
        let folder = if self.is_dev() {
            "debug"
        } else {
            &self.profile
        };
        target().join(folder).join(name)
    }

    fn is_dev(&self) -> bool {
        self.profile == "dev"
    }

    /// Builds the programs of the product and further Cargo targets.
    pub(crate) fn build(&self, targets: &[&str]) -> Result<()> {
        let programs = PRODUCT.iter().flat_map(|(_, programs)| *programs);
        ensure!(
            !(self.pgo && self.is_dev()),
            "--pgo needs an optimised profile, such as dist"
        );
        // The script builds chatd itself, and loads it with the benchmarks.
        let programs = programs.map(|&it| {
            if self.pgo && it == "chatd" {
                "bench"
            } else {
                it
            }
        });
        let programs: Vec<_> = programs.map(|it| format!("--bin={it}")).collect();
        let programs = programs.iter().map(String::as_str);
        // An example turns on the features of the tests, which do not compile in a release.
        let is_separate = |target: &&str| target.starts_with("--example") && !self.is_dev();
        let (separate, together): (Vec<_>, Vec<_>) = programs
            .chain(targets.iter().copied())
            .partition(is_separate);
        for (profile, targets) in [(&*self.profile, together), ("dev", separate)] {
            if !self.no_build && !targets.is_empty() {
                let mut build = cargo(&["build", "--locked", "--workspace", "--profile"]);
                build.arg(profile).args(targets);
                ensure!(step("build", &mut build)?, "the build failed");
            }
        }
        if self.pgo {
            let mut script = Command::new(root().join("xtask/pgo.sh"));
            script.arg(&self.profile).arg(target().join("pgo"));
            must_pass("profile-guided build", script.current_dir(root()))?;
        }
        Ok(())
    }

    /// Writes the images of chatd and the operator, and returns the paths of the archives.
    pub(crate) fn write_product(&self, folder: &Path) -> Result<Vec<PathBuf>> {
        let write = |&(name, programs): &(&str, &[&str])| {
            let paths: Vec<_> = programs.iter().map(|name| self.program(name)).collect();
            let mut image = assemble(self.name(name), &paths)?;
            for (name, file) in licenses::of_crates(programs, &[])? {
                image
                    .files
                    .insert(Path::new(rootfs::LICENSES).join(name), file);
            }
            if name == "chatd" {
                image.arguments = &["--auto-configure"];
                image.writable = WRITABLE;
            }
            self.save(folder, name, &image)
        };
        PRODUCT.iter().map(write).collect()
    }

    /// Writes chatd, chatctl and their licences into `NAME.tar.gz`, which unpacks into the folder `NAME`.
    pub(crate) fn write_binaries(&self, folder: &Path, name: &str) -> Result<()> {
        let inside = Path::new(name);
        let programs = ["chatd", "chatctl"];
        let licenses = licenses::of_crates(&programs, &[])?.into_iter();
        let mut files: oci::Files = licenses
            .map(|(name, file)| (inside.join(name), file))
            .collect();
        for program in programs {
            // The archive has no libraries, so those of any distribution must be enough.
            rootfs::shared_libraries(&self.program(program))?;
            let data = rootfs::stripped(&self.program(program))?;
            files.insert(inside.join(program), (0o755, data));
        }
        let level = if self.is_dev() {
            Compression::none()
        } else {
            Compression::default()
        };
        let archive = File::create(folder.join(format!("{name}.tar.gz")))?;
        oci::tar(&files, &[], GzEncoder::new(archive, level))?.finish()?;
        Ok(())
    }

    /// Writes the image of the test clients and a chatd image that crashes.
    pub(crate) fn write_test_images(&self, folder: &Path) -> Result<Vec<PathBuf>> {
        let (clients, crash) = (self.program("chat-e2e"), compile("crash.c", "chatd")?);
        Ok(vec![
            self.write(folder, self.name("chat-e2e"), &[clients])?,
            self.write(folder, self.name("chatd-crash"), &[crash])?,
        ])
    }

    /// Builds the previous release, and writes its images with its version as their tag.
    pub(crate) fn write_previous(&self, folder: &Path) -> Result<Vec<PathBuf>> {
        let programs = Vec::from_iter(PRODUCT.iter().flat_map(|it| it.1).copied());
        let built = released::build(released::PREVIOUS, &programs)?;
        let write = |&(name, programs): &(&str, &[&str])| {
            let paths = Vec::from_iter(programs.iter().map(|it| built.join(it)));
            let name = [&self.repository, name, released::PREVIOUS_VERSION];
            self.write(&folder.join("previous"), name, &paths)
        };
        PRODUCT.iter().map(write).collect()
    }

    /// Writes the sandbox image under the name that e2e/cluster/conf/containerd.toml expects.
    pub(crate) fn write_pause(&self, folder: &Path) -> Result<PathBuf> {
        let pause = compile("pause.c", "pause")?;
        self.write(folder, ["localhost", "pause", "1"], &[pause])
    }

    fn name<'a>(&'a self, name: &'a str) -> [&'a str; 3] {
        [&self.repository, name, &self.tag]
    }

    fn write(&self, folder: &Path, name: [&str; 3], programs: &[PathBuf]) -> Result<PathBuf> {
        self.save(folder, name[1], &assemble(name, programs)?)
    }

    fn save(&self, folder: &Path, name: &str, image: &oci::Image) -> Result<PathBuf> {
        let path = folder.join(format!("{name}.tar"));
        // Development images are large and stay on this machine, so compression only costs time.
        let digest = fs::create_dir_all(folder)
            .and_then(|()| File::create(&path))
            .and_then(|file| image.write(!self.is_dev(), BufWriter::new(file)))
            .with_context(|| format!("cannot write {}", path.display()))?;
        println!(
            "{}: {}:{}, {:.1} MiB, {digest}",
            path.strip_prefix(root()).unwrap_or(&path).display(),
            image.repository,
            image.tag,
            fs::metadata(&path)?.len() as f64 / f64::from(1 << 20),
        );
        Ok(path)
    }
}

/// An image with these programs, of which the first is the entrypoint.
fn assemble([prefix, name, tag]: [&str; 3], programs: &[PathBuf]) -> Result<oci::Image> {
    ensure!(
        cfg!(target_os = "linux"),
        "images hold the programs of this machine, so they need Linux: use the Dockerfile instead"
    );
    let entrypoint = programs[0].file_name().unwrap_or_default().display();
    Ok(oci::Image {
        repository: format!("{prefix}/{name}"),
        tag: tag.to_owned(),
        entrypoint: format!("/usr/bin/{entrypoint}"),
        files: rootfs::collect(programs)?,
        arguments: &[],
        writable: &[],
    })
}

/// Compiles a C file of e2e/images.
fn compile(source: &str, name: &str) -> Result<PathBuf> {
    let program = target().join("e2e").join(name);
    fs::create_dir_all(program.with_file_name(""))?;
    let status = Command::new("cc")
        .args(["-Os", "-Wall", "-o"])
        .args([&program, &root().join("e2e/images").join(source)])
        .status()
        .context("cannot run cc: install gcc")?;
    ensure!(status.success(), "cannot compile {source}");
    Ok(program)
}

fn repository(text: &str) -> Result<String, &'static str> {
    let text = text.trim_end_matches('/');
    let allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "._-:".contains(c);
    let valid = |part: &str| part.starts_with(char::is_alphanumeric) && part.chars().all(allowed);
    let has_tag = text.split_once('/').is_some_and(|it| it.1.contains(':'));
    (text.split('/').all(valid) && !has_tag)
        .then(|| text.to_owned())
        .ok_or("write HOST[:PORT][/PATH] in lower case, without a scheme or a tag")
}

fn tag(text: &str) -> Result<String, &'static str> {
    let allowed = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    ((1..=128).contains(&text.len()) && text.chars().all(allowed) && !text.starts_with(['.', '-']))
        .then(|| text.to_owned())
        .ok_or("a tag has 1 to 128 letters, digits, '_', '.' or '-', and starts with neither '.' nor '-'")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_that_no_container_runtime_accepts_are_refused() {
        assert_eq!(repository("host:5000/team/").unwrap(), "host:5000/team");
        for bad in ["", "https://host", "host/Team", "host/team:1", "a b"] {
            assert!(repository(bad).is_err(), "{bad}");
        }
        assert!(tag("0.1.0-rc_1").is_ok());
        for bad in ["", ".1", "1+2", "a:b"] {
            assert!(tag(bad).is_err(), "{bad}");
        }
    }
}
