//! Runs the programs that tests use beside a node: `chatctl`, the shell blocks of the manual, and system tools.

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Child, Command},
};

use anyhow::{Context as _, Result, ensure};

use crate::node::{Node, Options, binary, workspace};

/// Runs a program to its end, and returns its exit code, or -1 after a signal, and all that it printed.
///
/// # Errors
/// If it cannot be started.
pub fn output(command: &mut Command) -> Result<(i32, String)> {
    let output = command.output().with_context(|| format!("{command:?}"))?;
    let text = String::from_utf8([output.stdout, output.stderr].concat())?;
    Ok((output.status.code().unwrap_or(-1), text))
}

/// Checks the exit code and parts of the text that [`output`] has returned.
///
/// # Errors
/// If the code differs, or a part is missing.
pub fn exits((code, text): (i32, String), expected: i32, parts: &[&str]) -> Result<()> {
    let is_expected = code == expected && parts.iter().all(|it| text.contains(it));
    ensure!(is_expected, "not {expected} and {parts:?}: {code}, {text}");
    Ok(())
}

/// Runs a program that must succeed, and returns its standard output.
///
/// # Errors
/// If it cannot be started, or fails.
pub fn stdout(command: &mut Command) -> Result<String> {
    let output = command.output().with_context(|| format!("{command:?}"))?;
    ensure!(output.status.success(), "{command:?}: {output:?}");
    Ok(String::from_utf8(output.stdout)?)
}

/// A child process that is killed when this is dropped.
pub struct Running(pub Child);

impl Drop for Running {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

impl Node {
    /// A `chatctl` that addresses this node, and keeps its state in the node's folder.
    ///
    /// # Errors
    /// As for [`binary`].
    pub fn chatctl(&self) -> Result<Command> {
        Ok(self.addressed(Command::new(binary("chatctl")?)))
    }

    /// A shell that runs a script, in which `chatctl` is [`Self::chatctl`] with these flags.
    ///
    /// # Errors
    /// As for [`binary`].
    pub fn shell(&self, flags: &str, script: &str) -> Result<Command> {
        let script = format!("chatctl() {{ \"$CHATCTL\" {flags} \"$@\"; }}\n{script}");
        let mut shell = self.addressed(Command::new("sh"));
        shell
            .args(["-ec", &script])
            .env("CHATCTL", binary("chatctl")?);
        Ok(shell)
    }

    fn addressed(&self, mut command: Command) -> Command {
        command.env("CHATCTL_SERVER", self.websocket());
        command.env("CHATCTL_ADMIN", self.admin().to_string());
        command.env("CHATCTL_STATE", self.folder().join("chatctl"));
        // No test needs the system's CAs, and parsing them is most of the cost of a command.
        command
            .env("SSL_CERT_FILE", "/dev/null")
            .env_remove("SSL_CERT_DIR");
        if self.options().admin_token {
            command.env("CHATCTL_ADMIN_TOKEN_FILE", self.token_file());
        }
        command
    }

    /// Marks the data directory of this stopped node as restored from a copy.
    ///
    /// # Errors
    /// If `chatctl` refuses it.
    pub fn mark_restored(&self) -> Result<()> {
        let arguments = ["inspect", "--restored"];
        stdout(self.chatctl()?.args(arguments).arg(self.data())).map(drop)
    }
}

/// The code blocks in a language on a page below `docs/`. A heading limits them to its section.
///
/// # Errors
/// If the page or the heading is missing.
pub fn blocks(page: &str, heading: Option<&str>, language: &str) -> Result<Vec<String>> {
    let text = fs::read_to_string(workspace().join("docs").join(page))?;
    let section = match heading {
        Some(heading) => text.split("\n## ").find(|it| it.starts_with(heading)),
        None => Some(&*text),
    };
    let section = section.with_context(|| format!("{page} has no {heading:?}"))?;
    let fence = format!("```{language}\n");
    let blocks = section.split(&fence).skip(1);
    let blocks = blocks.filter_map(|rest| Some(rest.split_once("```")?.0.to_owned()));
    Ok(blocks.collect())
}

/// Copies a directory with its modes and times.
///
/// # Errors
/// If `cp` fails.
pub fn copy_directory(from: &Path, to: &Path) -> Result<()> {
    stdout(Command::new("cp").arg("-aT").args([from, to])).map(drop)
}

/// Options with which a program's wall clock has the offset in `file`. `cache` is the variable that tells
/// libfaketime how often to read it.
///
/// # Errors
/// If `faketime` is missing.
pub fn clock_from(file: &Path, cache: (&str, &str)) -> Result<Options> {
    let arguments = ["-m", "-f", "+0", "printenv", "LD_PRELOAD"];
    let library = stdout(
        Command::new("faketime")
            .args(arguments)
            .env_remove("LD_PRELOAD"),
    )?;
    let environment = [
        ("LD_PRELOAD", library.trim()),
        ("FAKETIME_TIMESTAMP_FILE", file.to_str().context("a path")?),
        cache,
        ("FAKETIME_DONT_FAKE_MONOTONIC", "1"),
        ("NO_FAKE_STAT", "1"),
    ];
    let environment = environment.map(|(name, value)| (name.into(), value.into()));
    Ok(Options {
        environment: environment.into(),
        ..Options::default()
    })
}

/// Finds a proxy, which Debian installs outside the PATH of ordinary users. Without it the test is skipped.
///
/// # Errors
/// If it is missing in CI.
pub fn find_proxy(test: &str, name: &str) -> Result<Option<PathBuf>> {
    let runs = |program: &PathBuf| Command::new(program).arg("-v").output().is_ok();
    let places = [name.into(), Path::new("/usr/sbin").join(name)];
    let found = places.into_iter().find(runs);
    if found.is_none() {
        let reason = format!("{name} is not installed: apt-get install --yes {name}");
        ensure!(std::env::var_os("CI").is_none(), "{reason}");
        crate::skip::skipped(test, &reason);
    }
    Ok(found)
}

/// What Debian's `nginx.conf` puts around these `http` directives, but for one process in one folder.
#[must_use]
pub fn nginx_main(included: &str) -> String {
    let kinds = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
    let paths = kinds.map(|it| format!("{it}_temp_path {it};\n")).concat();
    // As root, nginx would give its folders to a user who cannot enter the temporary one.
    let is_root = rustix::process::geteuid().is_root();
    let user = if is_root { "user root;" } else { "" };
    format!(
        "{user}\ndaemon off;\nmaster_process off;\npid nginx.pid;\nerror_log stderr;\nevents {{}}\n\
         http {{\n{paths}{included}}}\n"
    )
}
