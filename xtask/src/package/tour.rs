//! Runs the commands of `docs/getting-started.md` with installed binaries, in an empty directory.
//!
//! The tour uses the default ports, so no other chatd may run on this machine's ports 7443 to 7465.

use std::{
    fs::{self, File},
    path::Path,
    process::{Child, Command, Output, Stdio},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail, ensure};

use crate::root;

const PAGE: &str = "docs/getting-started.md";
const READY_WITHIN: Duration = Duration::from_secs(60);
const POLL_EVERY: Duration = Duration::from_millis(200);
/// The line that is typed into every chat.
const TYPED: &str = "typed during the tour";

/// A chatd process, which is killed when this is dropped.
struct Server(Child);

impl Drop for Server {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

/// The user's terminal: a directory, a `PATH` with only the system's tools, and the variables so far.
struct Terminal<'a> {
    home: &'a Path,
    exports: String,
}

/// `home/bin` holds the binaries.
pub(crate) fn run(home: &Path) -> Result<()> {
    println!("--- tour");
    let page = fs::read_to_string(root().join(PAGE)).context(PAGE)?;
    let mut terminal = Terminal {
        home,
        exports: String::new(),
    };
    let (mut server, mut commands, mut was_stored) = (None, 0, false);
    for line in shell_lines(&page) {
        match line.split_once(' ') {
            Some(("chatd", _)) => {
                // This takes the place of the page's `kill` lines.
                drop(server.take());
                server = Some(terminal.start(line.split('&').next().unwrap_or(line))?);
            }
            Some(("export", variables)) if variables.starts_with("CHATCTL_") => {
                terminal.exports += &format!("{line}\n");
            }
            Some(("chatctl", _)) => {
                ensure!(server.is_some(), "`{line}` comes before chatd is started");
                let printed = terminal.succeeds(line)?;
                was_stored |= line.contains(" history ") && printed.contains(TYPED);
                commands += 1;
            }
            Some(("id=$(chatctl", _)) => {
                // Notes on the error stream precede the id.
                let printed = terminal.succeeds(&format!("({line}; echo $id) 2>&1"))?;
                let id = printed.lines().last().unwrap_or_default();
                ensure!(
                    id.parse::<i64>().is_ok(),
                    "`{line}` printed no id: {printed}"
                );
                terminal.exports += &format!("id={id}\n");
            }
            _ => ensure!(
                !line.contains("chatctl ") || line.starts_with("cargo "),
                "the tour cannot run `{line}`"
            ),
        }
    }
    ensure!(was_stored, "no history in {PAGE} showed the typed line");
    terminal.succeeds("chatctl --help")?;
    println!("--- tour: ok, {commands} chatctl commands");
    Ok(())
}

/// The lines of the page's `sh` code blocks.
fn shell_lines(page: &str) -> impl Iterator<Item = &str> {
    let blocks = page.split("```sh").skip(1);
    blocks.flat_map(|block| block.lines().take_while(|line| !line.starts_with("```")))
}

impl Terminal<'_> {
    fn shell(&self, line: &str) -> Command {
        let mut command = Command::new("/bin/sh");
        command.arg("-c").arg(format!("{}{line}", self.exports));
        command.current_dir(self.home).stdin(Stdio::null());
        command.env_clear().env("HOME", self.home);
        command.env("PATH", format!("{}/bin:/usr/bin:/bin", self.home.display()));
        command
    }

    fn output(&self, line: &str) -> Result<Output> {
        Ok(self.shell(&format!("echo {TYPED} | {line}")).output()?)
    }

    /// Returns what the command printed, which must not mention cargo.
    fn succeeds(&self, line: &str) -> Result<String> {
        println!("$ {line}");
        let output = self.output(line)?;
        let printed = String::from_utf8([output.stdout, output.stderr].concat())?;
        ensure!(output.status.success(), "`{line}` failed:\n{printed}");
        ensure!(
            !printed.contains("cargo run"),
            "`{line}` mentions cargo:\n{printed}"
        );
        Ok(printed)
    }

    /// Starts chatd, checks its hints, and waits until it is healthy.
    fn start(&self, line: &str) -> Result<Server> {
        println!("$ {line}");
        let path = self.home.join("chatd.log");
        let log = File::create(&path)?;
        let mut command = self.shell(&format!("exec {line}"));
        let mut server = Server(command.stdout(log.try_clone()?).stderr(log).spawn()?);
        let began = Instant::now();
        loop {
            let printed = fs::read_to_string(&path)?;
            ensure!(
                !printed.contains("cargo run"),
                "chatd mentions cargo:\n{printed}"
            );
            // The hints follow the bind, so from then on the ports belong to this process.
            if printed.contains("\n  chatctl chat ")
                && self.output("chatctl cluster status")?.status.success()
            {
                return Ok(server);
            }
            if server.0.try_wait()?.is_some() || began.elapsed() > READY_WITHIN {
                bail!("`{line}` printed no hint or did not become healthy:\n{printed}");
            }
            std::thread::sleep(POLL_EVERY);
        }
    }
}
