//! Collects the files of an image from this machine: stripped programs, their shared libraries,
//! the CA bundle, and the licences of those system files.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result, ensure};

use super::{
    licenses,
    oci::{Files, USER},
};

/// The folder of an image's licence texts.
pub(super) const LICENSES: &str = "usr/share/licenses";
/// The CA bundle is generated, so its package is found by the program that writes it.
const CA_TOOLS: &[&str] = &[
    "/usr/sbin/update-ca-certificates",
    "/usr/bin/update-ca-trust",
];

/// Where distributions keep the CA bundle. The first path is also its path in the image.
const CA_BUNDLES: &[&str] = &[
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
];

/// A root file system with these programs in `/usr/bin`.
pub(super) fn collect(programs: &[PathBuf]) -> Result<Files> {
    let mut files = Files::new();
    let mut add = |path: &str, mode, data| {
        files.insert(path.trim_start_matches('/').into(), (mode, data));
    };
    let passwd = format!("root:x:0:0::/:/sbin/nologin\nnonroot:x:{USER}:{USER}::/:/sbin/nologin\n");
    add("/etc/passwd", 0o644, passwd.into());
    add("/etc/nsswitch.conf", 0o644, "hosts: files dns\n".into());
    let bundle = CA_BUNDLES.iter().find_map(|path| fs::read(path).ok());
    let bundle = bundle.context("this machine has no CA bundle: install ca-certificates")?;
    add(CA_BUNDLES[0], 0o644, bundle);
    let tools = CA_TOOLS.iter().map(PathBuf::from);
    let mut packaged: BTreeSet<_> = tools.filter(|it| it.exists()).collect();
    for program in programs {
        ensure!(
            program.is_file(),
            "{} has not been built",
            program.display()
        );
        let name = program.file_name().unwrap_or_default().display();
        add(&format!("/usr/bin/{name}"), 0o755, stripped(program)?);
        for library in shared_libraries(program)? {
            let data = fs::read(&library).with_context(|| format!("cannot read {library}"))?;
            add(&library, 0o755, data);
            packaged.insert(library.into());
        }
    }
    let texts = licenses::of_system(&packaged)?;
    add(
        &format!("{LICENSES}/SYSTEM-LICENSES.txt"),
        0o644,
        texts.into(),
    );
    Ok(files)
}

pub(super) fn stripped(program: &Path) -> Result<Vec<u8>> {
    let copy = program.with_extension(format!("stripped-{}", std::process::id()));
    let status = Command::new("strip")
        .arg("-o")
        .args([&copy, program])
        .status()
        .context("cannot run strip: install binutils")?;
    ensure!(status.success(), "cannot strip {}", program.display());
    let data = fs::read(&copy)?;
    fs::remove_file(&copy)?;
    Ok(data)
}

/// The libraries and the dynamic loader, by absolute path. A static program has none.
fn shared_libraries(program: &Path) -> Result<Vec<String>> {
    let output = Command::new("ldd")
        .arg(program)
        .env_remove("LD_LIBRARY_PATH")
        .env_remove("LD_PRELOAD")
        .output()
        .context("cannot run ldd")?;
    let listing = String::from_utf8_lossy(&output.stdout);
    ensure!(
        !listing.contains("not found"),
        "{} needs a library that is not installed:\n{listing}",
        program.display()
    );
    let paths = listing.split_whitespace().filter(|it| it.starts_with('/'));
    Ok(paths.map(str::to_owned).collect())
}
