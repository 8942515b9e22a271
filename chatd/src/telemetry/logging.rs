//! Sets up the process's log output. With `logging.format: json`, every line is a JSON object.

pub(crate) mod audit;
mod queue;

use std::{
    io::{self, IsTerminal as _, Write},
    panic::PanicHookInfo,
    sync::{LazyLock, OnceLock},
};

use anyhow::{Result, anyhow};
use prometheus_client::metrics::counter::Counter;
use rustix::fs::{FileType, fstat};
use tracing_subscriber::{EnvFilter, fmt::MakeWriter};

use self::queue::Queue;
use crate::settings::{LogFormat, Settings};

static QUEUE: OnceLock<Queue> = OnceLock::new();
pub(crate) static DROPPED: LazyLock<Counter> = LazyLock::new(Counter::default);

/// Standard error, through the queue if there is one.
struct Output;

impl Write for Output {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        match QUEUE.get() {
            Some(queue) => queue.push(line.to_vec()),
            None => io::stderr().write_all(line)?,
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Waits briefly for the queued lines, before the process exits.
pub fn drain() {
    [&audit::QUEUE, &QUEUE]
        .into_iter()
        .filter_map(OnceLock::get)
        .for_each(Queue::drain);
}

/// The layers whose modules were at the top level in 0.1.5, and the modules that had another parent there.
const LAYERS: &str = "base telemetry shards object_storage workers edge http";
const MOVED: [(&str, &str); 5] = [
    ("edge::tls", "base::tls"),
    ("peer::transport::link", "peer::link"),
    ("peer::transport::listener", "peer::listener"),
    ("peer::bootstrap::membership", "peer::membership"),
    ("peer::bootstrap::discovery", "peer::membership::discovery"),
];

/// Lets a directive name a module as 0.1.5 did. Shorter names go first, because the last directive for a module counts.
fn with_aliases(filter: &str) -> String {
    let mut directives = Vec::from_iter(
        filter
            .split(',')
            .filter_map(|it| it.strip_prefix("chatd::")),
    );
    directives.sort_by_key(|it| it.find('=').unwrap_or(it.len()));
    let mut aliases = Vec::new();
    for directive in directives {
        let (module, level) = directive.split_at(directive.find('=').unwrap_or(directive.len()));
        aliases.extend(
            LAYERS
                .split(' ')
                .map(|layer| format!("chatd::{layer}::{directive},")),
        );
        let moved = MOVED
            .iter()
            .filter(|(old, new)| old.starts_with(module) && !new.starts_with(module));
        aliases.extend(moved.map(|(_, new)| format!("chatd::{new}{level},")));
    }
    aliases.concat() + filter
}

/// Parses `logging.filter`.
pub(crate) fn filter(settings: &Settings) -> Result<EnvFilter> {
    let text = &settings.logging.filter;
    chat_input::log_filter::normalize(text)
        .and_then(|filter| {
            EnvFilter::try_new(with_aliases(&filter)).map_err(|error| error.to_string())
        })
        .map_err(|error| {
            anyhow!("`logging.filter` is {text:?}, which is not a valid filter: {error}")
        })
}

/// Installs the global subscriber, which writes to standard error.
pub fn start(settings: &Settings) -> Result<()> {
    // A file has no reader that could stall, and gets the last lines even of a process that is killed.
    if !fstat(io::stderr()).is_ok_and(|it| FileType::from_raw_mode(it.st_mode).is_file()) {
        let queue = Queue::start(&DROPPED, |line| io::stderr().write_all(line))?;
        QUEUE.get_or_init(|| queue);
    }
    audit::start(settings.logging.audit.as_deref())?;
    let logs = tracing_subscriber::fmt()
        .with_env_filter(filter(settings)?)
        .with_ansi(io::stderr().is_terminal())
        // A closed standard error is no reason to stop, and could not be reported.
        .log_internal_errors(false)
        .with_writer(|| Output);
    match settings.logging.format {
        LogFormat::Text => logs.init(),
        LogFormat::Json => {
            logs.json().init();
            // The watchdog's hook is installed later and passes on the panics that it does not report.
            std::panic::set_hook(Box::new(report_panic));
        }
    }
    Ok(())
}

/// Reports the error that ends the process, regardless of the log filter.
pub fn fatal(format: LogFormat, message: &str, exit_code: u8) {
    match format {
        LogFormat::Text => drop(Output.write_all(format!("chatd: {message}\n").as_bytes())),
        LogFormat::Json => unfiltered_json(|| Output, || tracing::error!(exit_code, "{message}")),
    }
}

/// Writes the events of `emit` as JSON lines, regardless of the log filter.
pub(crate) fn unfiltered_json<W>(writer: W, emit: impl FnOnce())
where
    W: for<'a> MakeWriter<'a> + Send + Sync + 'static,
{
    let logs = tracing_subscriber::fmt()
        .json()
        .log_internal_errors(false)
        .with_writer(writer);
    tracing::subscriber::with_default(logs.finish(), emit);
}

/// Logs a panic. Only a constant message is included, because a formatted one may quote a client's data.
fn report_panic(info: &PanicHookInfo<'_>) {
    let at = info.location().map(ToString::to_string);
    let text = info.payload().downcast_ref::<&'static str>().copied();
    unfiltered_json(|| Output, || tracing::error!(at, text, "a thread panicked"));
    drain();
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_most_specific_old_name_decides_about_a_module_with_another_parent() {
        let old = "warn,chatd::peer::transport::link=trace,chatd::peer::transport=off";
        let filter = EnvFilter::try_new(with_aliases(old)).unwrap().to_string();
        let directives = Vec::from_iter(filter.split(','));
        assert!(directives.contains(&"chatd::peer::link=trace"), "{filter}");
        assert!(
            directives.contains(&"chatd::peer::listener=off"),
            "{filter}"
        );
        assert!(!filter.contains("membership"), "{filter}");
        assert!(!with_aliases("chatd::peer=warn").contains("membership"));
    }
}
