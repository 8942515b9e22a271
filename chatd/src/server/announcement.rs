//! Prints the start-up banner: where the nodes of this process listen, and which commands to try
//! next.

use std::{io::Write as _, net::SocketAddr, path::PathBuf};

use crate::settings::{LogFormat, Settings};
use crate::telemetry::logging;

/// The default client port of chatctl.
const CHATCTL_PORT: u16 = 7443;
/// The default admin port of chatctl.
const CHATCTL_ADMIN_PORT: u16 = 7444;

/// A node that has opened its ports.
pub(super) struct Listening {
    pub(super) clients: Vec<SocketAddr>,
    pub(super) admin: SocketAddr,
    pub(super) api: Option<SocketAddr>,
    pub(super) data: PathBuf,
}

/// Prints the banner for all nodes of this process.
pub(super) fn announce(settings: &Settings, nodes: &[Listening]) {
    if settings.dev {
        tracing::warn!("--dev: tokens are not checked; never use it where others can connect");
    }
    match settings.logging.format {
        LogFormat::Text => as_text(settings, nodes),
        LogFormat::Json => nodes.iter().for_each(|node| as_json(settings, node)),
    }
}

fn as_json(settings: &Settings, node: &Listening) {
    let clients: Vec<_> = node.clients.iter().map(ToString::to_string).collect();
    let mode = settings.mode();
    logging::unfiltered_json(std::io::stdout, || {
        tracing::info!(
            version = env!("CARGO_PKG_VERSION"),
            listen = clients.join(","),
            plain = mode.plain,
            tls = mode.tls,
            admin = %node.admin,
            data = %node.data.display(),
            "chatd is listening"
        );
    });
}

fn as_text(settings: &Settings, nodes: &[Listening]) {
    let mut lines = vec![format!("chatd {} listens:", env!("CARGO_PKG_VERSION"))];
    for (number, node) in (1..).zip(nodes) {
        if nodes.len() > 1 {
            lines.push(format!("node {number}"));
        }
        ports(settings, node, &mut lines);
    }
    if settings.dev {
        next_steps(nodes, &mut lines);
    }
    if let Some(address) = nodes.first().and_then(|it| it.api).filter(|_| settings.dev) {
        lines.push(String::new());
        lines.push(format!("Open the console: http://{address}/console/"));
    }
    if settings.serves_web()
        && let Some(address) = nodes.first().and_then(|node| node.clients.first())
    {
        let scheme = if settings.mode().plain {
            "http"
        } else {
            "https"
        };
        lines.push(String::new());
        lines.push(format!("Open the web chat: {scheme}://{address}/"));
    }
    // A closed standard output is no reason to stop.
    drop(std::io::stdout().write_all((lines.join("\n") + "\n").as_bytes()));
}

fn ports(settings: &Settings, node: &Listening, lines: &mut Vec<String>) {
    let mode = settings.mode();
    for address in &node.clients {
        if mode.plain {
            lines.push(format!("  WebSocket   ws://{address}/v1/ws"));
        }
        if mode.tls {
            lines.push(format!("  WebSocket   wss://{address}/v1/ws"));
            lines.push(format!("  QUIC        quic://{address}"));
        }
    }
    let scheme = settings
        .admin
        .certificate
        .as_ref()
        .map_or("http", |_| "https");
    let admin = node.admin;
    lines.push(format!(
        "  admin       {scheme}://{admin}  (/readyz, /metrics, /v1/cluster)"
    ));
    lines.push(format!("  data        {}", node.data.display()));
}

/// How the user runs chatctl: through cargo only if `cargo run` started this process. A `quick` build
/// suggests its own profile, so that the dependencies are not built again.
fn chatctl_command() -> &'static str {
    if std::env::var_os("CARGO_PKG_NAME").is_none_or(|name| name != env!("CARGO_PKG_NAME")) {
        "chatctl"
    } else if std::env::current_exe().is_ok_and(|path| path.ends_with("quick/chatd")) {
        "cargo run --profile quick --bin chatctl --"
    } else {
        "cargo run --release --bin chatctl --"
    }
}

fn next_steps(nodes: &[Listening], lines: &mut Vec<String>) {
    let chatctl = chatctl_command();
    lines.push(String::new());
    lines.push("WARNING: --dev lets anybody on this machine be anybody (token dev:<name>).".into());
    lines.push("Next, in another terminal:".into());
    for (node, who) in nodes.iter().zip(["alice bob", "bob alice"]) {
        let server = match node.clients.first() {
            Some(address) if address.port() != CHATCTL_PORT => format!("--server {address} "),
            _ => String::new(),
        };
        lines.push(format!("  {chatctl} chat {server}--as {who}"));
    }
    if let [first, _, ..] = nodes {
        let admin = match first.admin.port() {
            CHATCTL_ADMIN_PORT => String::new(),
            _ => format!(" --admin {}", first.admin),
        };
        lines.push(format!("  {chatctl} cluster status{admin}"));
    }
}
