//! The daemon's binary. It parses the flags, sets up logging and the runtime, and runs the server.
//!
//! The exit code is 0 after a graceful shutdown, 1 if the node could not start or has failed, 2 if
//! the settings are invalid, 5 if `--verify-backup` fails, and 70 after a fatal panic.

use std::{io::Write as _, process::ExitCode};

use chatd::server;
use chatd::settings::flags::Flags;
use chatd::settings::{self, LogFormat, Settings, Sources, automatic};
use chatd::telemetry::logging;
use clap::Parser as _;
use rustix::fs::Mode;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const FAILED: u8 = 1;
const WRONG_SETTINGS: u8 = 2;
const CHECK_FAILED: u8 = 5;

fn main() -> ExitCode {
    let code = run();
    logging::drain();
    code
}

fn run() -> ExitCode {
    // Every file of the node is private, whichever code creates it.
    rustix::process::umask(Mode::RWXG | Mode::RWXO);
    let flags = Flags::parse();
    if flags.print_configuration {
        // A reader that closes the pipe early is not an error.
        drop(std::io::stdout().write_all(settings::reference().as_bytes()));
        return ExitCode::SUCCESS;
    }
    if flags.print_metrics {
        drop(std::io::stdout().write_all(chatd::metrics_reference().as_bytes()));
        return ExitCode::SUCCESS;
    }
    let environment = std::env::vars_os()
        .filter_map(|(name, text)| Some((name.into_string().ok()?, text.into_string().ok()?)));
    let sources = flags.sources(environment);
    let completed = flags
        .auto_configure
        .then(|| automatic::complete(&sources))
        .flatten();
    let needs_keys = completed.is_some();
    let sources = completed.unwrap_or(sources);
    if flags.check_config {
        return check_config(&sources, flags.require_level);
    }
    let reads_backups = flags.list_backups || flags.verify_backup.is_some();
    let load = if reads_backups {
        settings::load_partial
    } else {
        settings::load
    };
    let settings = match load(&sources) {
        Ok(settings) => settings,
        Err(error) => {
            let format = settings::log_format(&sources);
            return refuse(format, &error.to_string(), WRONG_SETTINGS);
        }
    };
    let format = settings.logging.format;
    if let Err(error) = logging::start(&settings) {
        return refuse(format, &format!("{error:#}"), WRONG_SETTINGS);
    }
    warn_about(&sources, &settings);
    if flags.auto_configure && !needs_keys {
        tracing::info!(
            "--auto-configure has no effect, because the settings name a cluster or a way to log in"
        );
    }
    if needs_keys && let Err(error) = server::keys::generate(&settings) {
        return refuse(format, &format!("{error:#}"), FAILED);
    }
    if flags.force_new_cluster {
        return match server::recovery::run(&settings, flags.yes, &mut std::io::stdout()) {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => refuse(format, &format!("{error:#}"), FAILED),
        };
    }
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    if settings.edge.workers > 0 {
        builder.worker_threads(settings.edge.workers);
    }
    let runtime = match builder.enable_all().build() {
        Ok(runtime) => runtime,
        Err(error) => {
            return refuse(
                format,
                &format!("threads cannot be started: {error}"),
                FAILED,
            );
        }
    };
    if reads_backups {
        return runtime.block_on(read_backups(&flags, &settings));
    }
    let result = runtime.block_on(async {
        match flags.nodes {
            1 => server::run(settings).await,
            nodes => server::dev_cluster::run_all(settings, nodes).await,
        }
    });
    // Tasks that still wait for a client or a file have nothing to lose.
    runtime.shutdown_background();
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => refuse(format, &format!("{error:#}"), FAILED),
    }
}

/// Logs the doubtful settings that do not prevent a start.
fn warn_about(sources: &Sources, settings: &Settings) {
    for name in settings::unknown_variables(sources) {
        tracing::warn!(
            name,
            "this environment variable matches no setting and is ignored"
        );
    }
    for problem in server::upgrade_check::problems(sources, settings, None) {
        tracing::warn!("{problem}");
    }
}

async fn read_backups(flags: &Flags, settings: &Settings) -> ExitCode {
    let (result, failed) = match &flags.verify_backup {
        Some(id) => {
            let id = id.first().map(String::as_str);
            (chatd::verify_backup(settings, id).await, CHECK_FAILED)
        }
        None => (chatd::list_backups(settings).await, FAILED),
    };
    match result {
        Ok(text) => {
            drop(writeln!(std::io::stdout(), "{text}"));
            ExitCode::SUCCESS
        }
        Err(error) if error.is::<chatd::BackupKeyError>() => {
            refuse(settings.logging.format, &format!("{error:#}"), FAILED)
        }
        Err(error) => refuse(settings.logging.format, &format!("{error:#}"), failed),
    }
}

fn refuse(format: LogFormat, message: &str, code: u8) -> ExitCode {
    logging::fatal(format, message, code);
    ExitCode::from(code)
}

/// Checks the settings. The reasons are plain lines in every log format, because callers show them to people.
fn check_config(sources: &Sources, level: Option<u32>) -> ExitCode {
    let mut problems = match settings::load(sources) {
        Ok(settings) => {
            let of_upgrade = server::upgrade_check::problems(sources, &settings, level);
            [server::check::problems(&settings), of_upgrade].concat()
        }
        Err(error) => error.0.iter().map(ToString::to_string).collect(),
    };
    problems.extend(level.and_then(server::check::level_problem));
    if problems.is_empty() {
        return ExitCode::SUCCESS;
    }
    drop(writeln!(std::io::stderr(), "{}", problems.join("\n")));
    ExitCode::from(WRONG_SETTINGS)
}
