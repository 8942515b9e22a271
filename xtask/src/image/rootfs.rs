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

/// The libraries and the dynamic loader of a program, by absolute path. It fails unless the distribution's own
/// libraries can run the program.
///
/// The loader searches only its built-in folders, as it does in an image and on a machine without the compiler. Its cache
/// or the program's `RUNPATH` could lead to the compiler's copy of `libgcc_s`, which belongs to no package.
pub(super) fn shared_libraries(program: &Path) -> Result<Vec<String>> {
    let output = Command::new("ld.so")
        .args(["--inhibit-cache", "--inhibit-rpath", "", "--list"])
        .arg(program)
        .env_remove("LD_LIBRARY_PATH")
        .env_remove("LD_PRELOAD")
        .output()
        .context("cannot run ld.so")?;
    // The loader reports a missing version of a symbol, but does not fail for it.
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(
        output.status.success() && !errors.contains("not found"),
        "{} does not run with the distribution's libraries alone: {errors}",
        program.display()
    );
    let listing = String::from_utf8_lossy(&output.stdout);
    let paths = listing.split_whitespace().filter(|it| it.starts_with('/'));
    Ok(paths.map(str::to_owned).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::steps::stdout;

    /// Compiles a program that needs the library `name`, and that finds a private copy of it through `RUNPATH`.
    fn program_with_private_library(folder: &Path, name: &str, main: &str) -> PathBuf {
        fs::write(folder.join("library.c"), "int own(void) { return 0; }").unwrap();
        fs::write(folder.join("versions"), "PRIVATE_1 { global: own; };").unwrap();
        fs::write(folder.join("main.c"), main).unwrap();
        let script = format!(
            "cc -shared -Wl,-soname,{name},--version-script=versions -o {name} library.c &&
             cc main.c -Wl,--no-as-needed,-rpath,\"$PWD\" ./{name} -o program && ./program"
        );
        stdout(Command::new("sh").args(["-c", &script]).current_dir(folder)).unwrap();
        folder.join("program")
    }

    #[test]
    fn an_image_has_the_distribution_s_libgcc_instead_of_the_compiler_s() {
        let folder = tempfile::tempdir().unwrap();
        let program = program_with_private_library(folder.path(), "libgcc_s.so.1", "int main() {}");
        let files = collect(&[program]).unwrap();
        let mut paths = files.keys();
        let libgcc = paths.find(|it| it.ends_with("libgcc_s.so.1")).unwrap();
        assert!(
            ["lib", "lib64", "usr/lib", "usr/lib64"]
                .iter()
                .any(|it| libgcc.starts_with(it)),
            "{libgcc:?}"
        );
    }

    #[test]
    fn a_program_that_needs_the_compiler_s_libraries_is_refused() {
        for name in ["libgcc_s.so.1", "libprivate.so"] {
            let folder = tempfile::tempdir().unwrap();
            let main = "int own(void); int main() { return own(); }";
            let program = program_with_private_library(folder.path(), name, main);
            let error = format!("{:#}", shared_libraries(&program).unwrap_err());
            assert!(error.contains(name), "{error}");
        }
    }
}
