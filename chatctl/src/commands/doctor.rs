//! `chatctl doctor`: checks the node, its cluster and the path from this machine to it, and suggests
//! a fix for each problem.

mod backups;
pub(super) mod causes;
mod clock_jumps;
mod cluster;
mod node;
mod refusals;
mod segments;
mod upgrade;

use std::{
    path::PathBuf,
    time::{Duration, Instant},
};

use chat_client::{Client, ConnectError, Content, Endpoint, Start, Target, Token, Trust};
use clap::Args;
use serde_json::{Value, json};

use crate::{
    connect,
    device::Device,
    failure::{CHECK_FAILED, Failure},
    options::{Format, Global},
    output,
};

/// A larger clock skew between this machine and the server fails the check.
const CLOCK_BAD_MS: u64 = 5 * 60 * 1000;
const CLOCK_WARNING_MS: u64 = 2_000;
const SLOW_LOOKUP: Duration = Duration::from_secs(3);
/// Less free space is a warning, because chatd refuses messages when its disk is nearly full.
const DISK_WARNING_BYTES: u64 = 512 * 1024 * 1024;

#[derive(Args, Debug)]
pub(crate) struct Options {
    /// The node's data directory, if it is on this machine.
    #[arg(long, value_name = "DIR", default_value = "./chatd-data")]
    data: PathBuf,
    /// Also send a message to yourself and measure its latency.
    #[arg(long)]
    send: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Verdict {
    Good,
    Odd,
    Bad,
    Skipped,
}

impl Verdict {
    const fn name(self) -> &'static str {
        match self {
            Self::Good => "ok",
            Self::Odd => "odd",
            Self::Bad => "BAD",
            Self::Skipped => "skipped",
        }
    }
}

struct Check {
    name: &'static str,
    verdict: Verdict,
    found: String,
    advice: String,
}

#[derive(Default)]
struct Report {
    checks: Vec<Check>,
}

impl Report {
    fn add(
        &mut self,
        name: &'static str,
        verdict: Verdict,
        found: impl Into<String>,
        advice: &str,
    ) {
        self.checks.push(Check {
            name,
            verdict,
            found: found.into(),
            advice: advice.to_owned(),
        });
    }

    fn good(&mut self, name: &'static str, found: impl Into<String>) {
        self.add(name, Verdict::Good, found, "");
    }

    fn bad(&mut self, name: &'static str, found: impl Into<String>, advice: &str) {
        self.add(name, Verdict::Bad, found, advice);
    }
}

pub(crate) async fn run(global: &Global, options: Options) -> Result<(), Failure> {
    let mut report = Report::default();
    let steps = 2 + 2 * global.each_server().count() as u64;
    let bar = output::bar(global.output, steps, "checking");
    let admin = node::look(global, &mut report).await?;
    bar.inc(1);
    disk(&options, &mut report);
    note(&options, &mut report);
    bar.inc(1);
    for global in global.each_server() {
        ports(&global, &mut report).await;
        bar.inc(1);
        session(&global, &options, &mut report).await?;
        bar.inc(1);
    }
    // This comes last, so that it also explains why the sessions above were refused.
    if let Some(admin) = admin
        && let Ok(found) = admin.refusals().await
    {
        refusals::look(&found, &mut report);
    }
    bar.finish_and_clear();

    match global.output {
        Format::Json => {
            for check in &report.checks {
                output::json(&json!({
                    "check": check.name,
                    "verdict": check.verdict.name(),
                    "found": check.found,
                    "advice": check.advice,
                }));
            }
        }
        Format::Table => {
            for check in &report.checks {
                output::say(&format!(
                    "{:<8}{:<22}{}",
                    check.verdict.name(),
                    check.name,
                    output::clean(&check.found)
                ));
                if !check.advice.is_empty() {
                    output::say(&format!("{:<30}→ {}", "", output::clean(&check.advice)));
                }
            }
        }
    }
    let bad = report
        .checks
        .iter()
        .filter(|check| check.verdict == Verdict::Bad)
        .count();
    if bad == 0 {
        Ok(())
    } else {
        Err(Failure::new(CHECK_FAILED, format!("{bad} checks failed")))
    }
}

fn disk(options: &Options, report: &mut Report) {
    let path = &options.data;
    if !path.is_dir() {
        return report.add(
            "data directory",
            Verdict::Skipped,
            format!("{} is not a directory on this machine", path.display()),
            "",
        );
    }
    match rustix::fs::statvfs(path) {
        Ok(file_system) => {
            let free = file_system.f_bavail.saturating_mul(file_system.f_frsize);
            let found = format!("{}: {} free", path.display(), output::bytes(free));
            if free < DISK_WARNING_BYTES {
                report.add(
                    "data directory",
                    Verdict::Odd,
                    found,
                    "the node refuses messages when the disk is nearly full: free some space",
                );
            } else {
                report.good("data directory", found);
            }
        }
        Err(error) => report.bad(
            "data directory",
            format!("{}: {error}", path.display()),
            "check its owner and how it is mounted",
        ),
    }
}

/// Reads the crash report `PANIC`, which is available while the node is down.
fn note(options: &Options, report: &mut Report) {
    let path = options.data.join("PANIC");
    let Ok(bytes) = std::fs::read(&path) else {
        return;
    };
    // The first line is a checksum, for the node.
    let json = bytes
        .split(|byte| *byte == b'\n')
        .nth(1)
        .unwrap_or_default();
    match serde_json::from_slice::<Value>(json) {
        Ok(note) => {
            let reason = note.get("reason").and_then(Value::as_str).unwrap_or("");
            let unix_ms = note.get("unix_ms").and_then(Value::as_u64).unwrap_or(0);
            if !reason.is_empty() {
                panicked(report, reason, unix_ms);
            }
        }
        Err(_) => report.add(
            "last panic",
            Verdict::Odd,
            format!("{} cannot be read", path.display()),
            "if the node exited with code 70, its log has the cause",
        ),
    }
}

fn panicked(report: &mut Report, reason: &str, unix_ms: u64) {
    if report.checks.iter().any(|check| check.name == "last panic") {
        return;
    }
    report.add(
        "last panic",
        Verdict::Odd,
        format!("at {}: {reason}", output::time(unix_ms)),
        "this is a bug in that version, and no acknowledged data is lost: report the source \
         location; another version may fix it",
    );
}

/// Checks that the server's name resolves and that its TCP port accepts connections.
async fn ports(global: &Global, report: &mut Report) {
    let (host, port) = (global.server().host().to_owned(), global.server().port());
    let began = Instant::now();
    let addresses: Vec<_> = match tokio::net::lookup_host((host.as_str(), port)).await {
        Ok(found) => found.collect(),
        Err(error) => {
            return report.bad(
                "name of the server",
                format!("{host}: {error}"),
                "check --server and this machine's DNS configuration",
            );
        }
    };
    let Some(first) = addresses.first() else {
        return report.bad("name of the server", format!("{host} has no address"), "");
    };
    let found = format!("{host} is {}", first.ip());
    if began.elapsed() < SLOW_LOOKUP {
        report.good("name of the server", found);
    } else {
        report.add(
            "name of the server",
            Verdict::Odd,
            format!("{found}, after {} s", began.elapsed().as_secs()),
            "check the name servers in /etc/resolv.conf: one of them may be down",
        );
    }
    let tcp = tokio::time::timeout(
        Duration::from_secs(5),
        tokio::net::TcpStream::connect(&addresses[..]),
    );
    match tcp.await {
        Ok(Ok(_)) => report.good("TCP port", format!("{host}:{port} answers")),
        Ok(Err(error)) => report.bad(
            "TCP port",
            format!("{host}:{port}: {error}"),
            "check that chatd is running, and that --server matches its --listen. The port is closed \
             while the node starts or waits for its cluster, and after its removal",
        ),
        Err(_) => report.bad(
            "TCP port",
            format!("{host}:{port}: no answer within 5 s"),
            "a firewall may be dropping packets: open the port",
        ),
    }
}

async fn session(global: &Global, options: &Options, report: &mut Report) -> Result<(), Failure> {
    if let Trust::CaFile(path) = connect::trust(global) {
        if path.is_file() {
            report.good(
                "certificates",
                format!("trusting those in {}", path.display()),
            );
        } else {
            report.bad(
                "certificates",
                format!("{} is not a file", path.display()),
                "check --ca-file",
            );
        }
    }
    let Ok(person) = connect::person(global) else {
        report.add(
            "session",
            Verdict::Skipped,
            "no user was given",
            "give --as NAME, --token or --token-file",
        );
        return Ok(());
    };
    let device = Device::spare(global, &person.name)?;
    let endpoint = |scheme: &str| -> Option<Endpoint> {
        let host = global.server().host();
        let host = if host.contains(':') {
            format!("[{host}]")
        } else {
            host.to_owned()
        };
        format!("{scheme}://{host}:{}", global.server().port())
            .parse()
            .ok()
    };
    let mut ways = vec![
        ("QUIC", endpoint("quic")),
        ("WebSocket TLS", endpoint("wss")),
    ];
    if global.server().is_loopback()
        || matches!(global.server(), Endpoint::WebSocket { tls: false, .. })
    {
        ways.push(("WebSocket", endpoint("ws")));
    }
    let mut client = None;
    for (name, endpoint) in ways {
        let Some(endpoint) = endpoint else { continue };
        match attempt(global, endpoint, person.token.clone(), device.id()).await {
            Ok((connected, took)) => {
                report.good(name, format!("opened a session in {} ms", took.as_millis()));
                if let Some(older) = client.replace(connected) {
                    Client::close(&older).await;
                }
            }
            Err(error) => {
                report.add(name, verdict(&error), error.to_string(), advice(&error));
            }
        }
    }
    let Some(client) = client else {
        report.bad("session", "no transport could open a session", "");
        return Ok(());
    };
    report.good(
        "token",
        format!("the server accepts it for the user {}", client.name()),
    );
    clock(&client, report);
    if options.send {
        send(&client, report).await;
    }
    client.close().await;
    Ok(())
}

async fn attempt(
    global: &Global,
    endpoint: Endpoint,
    token: Token,
    device: u64,
) -> Result<(Client, Duration), ConnectError> {
    let mut config = connect::config(global, token, device);
    config.endpoint = endpoint;
    config.auto_ack = false;
    config.start = Start::Fresh;
    // The timeout is shorter than any backoff, so only one attempt is made.
    config.connect_timeout = Duration::from_millis(1);
    let began = Instant::now();
    let (client, _) = Client::connect(config).await?;
    Ok((client, began.elapsed()))
}

const fn verdict(error: &ConnectError) -> Verdict {
    match error {
        // One transport may be blocked while another works.
        ConnectError::Unreachable { .. } => Verdict::Odd,
        _ => Verdict::Bad,
    }
}

fn advice(error: &ConnectError) -> &'static str {
    match error {
        ConnectError::Refused(refused) if (200..300).contains(&refused.number) => {
            "get a new token; `--as NAME` works only with a server started with --dev"
        }
        ConnectError::Refused(_) => "follow the server's message above",
        ConnectError::Trust(_) => "pass the server's CA certificate with --ca-file",
        // The error itself names the cause and the fix of a rejected certificate.
        ConnectError::Unreachable { .. } => {
            "clients fall back to another transport if there is one; QUIC needs the UDP port open, \
             and a private CA needs --ca-file (`chatd --dev` writes <data>/tls/cert.pem)"
        }
        _ => "",
    }
}

fn clock(client: &Client, report: &mut Report) {
    let ahead = client.clock_ahead_ms();
    let apart = ahead.unsigned_abs();
    let found = format!(
        "the server's clock is {apart} ms {}",
        if ahead >= 0 { "ahead" } else { "behind" }
    );
    if apart > CLOCK_BAD_MS {
        report.bad(
            "clocks",
            found,
            "tokens may be refused as expired or not yet valid: correct this machine's clock or \
             the server's",
        );
    } else if apart > CLOCK_WARNING_MS {
        report.add(
            "clocks",
            Verdict::Odd,
            found,
            "synchronize both clocks with NTP",
        );
    } else {
        report.good("clocks", found);
    }
}

async fn send(client: &Client, report: &mut Report) {
    let began = Instant::now();
    let sent = async {
        client
            .send(
                Target::User(client.user()),
                Content::text("chatctl doctor was here"),
            )
            .await?
            .await
    };
    match tokio::time::timeout(Duration::from_secs(10), sent).await {
        Ok(Ok(_)) => report.good(
            "a message to oneself",
            format!("durable within {} ms", began.elapsed().as_millis()),
        ),
        Ok(Err(error)) => report.bad("a message to oneself", error.to_string(), ""),
        Err(_) => report.bad(
            "a message to oneself",
            "no answer within 10 s",
            "the shard has no leader or its disk is stalled: see `chatctl cluster shards`",
        ),
    }
}
