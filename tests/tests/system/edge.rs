//! Black-box tests of a real `chatd` over real sockets, with third-party clients (tokio-websockets, quinn
//! and plain TCP).

mod admin;
mod bounds;
mod budget;
mod descriptors;
mod full_disk;
mod newer;
mod page;
mod panics;
#[cfg(target_os = "linux")]
mod priority;
mod quic;
mod refusals;
mod requests;
mod secrets;
mod start;
pub(crate) mod stopped;
pub(crate) mod tokens;
mod transports;
mod unauthenticated;
mod websocket;

use std::{fs, net::SocketAddr, path::Path, process::Command};

use chat_tests::{
    http,
    node::{Node, Options, binary},
    programs::output,
    wait::SHORT_TIMEOUT,
};

/// The options of a node with a WAL of eight files. It has no `--dev` unless the settings say so.
fn options(settings: &[&str]) -> Options {
    let options = Options {
        dev: false,
        ..Options::default()
    };
    let small = [
        "log.budget_bytes=33554432",
        "log.stop_free_bytes=0",
        "log.resume_free_bytes=0",
    ];
    options.set(&small).set(settings)
}

fn start(settings: &[&str]) -> Node {
    Node::start_with(options(settings)).unwrap()
}

fn dev(settings: &[&str]) -> Node {
    start(&[&["dev=true"], settings].concat())
}

/// Runs `chatd` with only these arguments, and returns its exit code and output. It is killed if it hangs.
fn run(arguments: &[&str]) -> (i32, String) {
    let mut command = Command::new("timeout");
    command.args(["--signal=KILL", &SHORT_TIMEOUT.as_secs().to_string()]);
    command.arg(binary("chatd").unwrap()).args(arguments);
    output(command.env_clear()).unwrap()
}

/// Like [`run`], with this data directory, and with any free ports unless the arguments name others.
fn run_at(data: impl AsRef<Path>, arguments: &[&str]) -> (i32, String) {
    let mut all = [&["--data", data.as_ref().to_str().unwrap()], arguments].concat();
    for flag in ["--listen", "--admin-listen"] {
        if !arguments.contains(&flag) {
            all.extend([flag, "127.0.0.1:0"]);
        }
    }
    run(&all)
}

/// Runs a node that must exit by itself, and returns its exit code and standard error.
fn stderr_of(mut options: Options) -> (i32, String) {
    let shell = ["sh", "-c", "exec \"$@\" >/dev/null", "sh"];
    options.wrapper.splice(..0, shell.map(Into::into));
    let mut node = Node::spawn(options).unwrap();
    let status = node.wait_exit(SHORT_TIMEOUT).unwrap();
    (status.code().unwrap(), node.log())
}

#[track_caller]
fn assert_exit(ended: (i32, String), code: i32, parts: &[&str]) {
    chat_tests::programs::exits(ended, code, parts).unwrap();
}

fn resident_bytes(node: &Node) -> u64 {
    let text = fs::read_to_string(format!("/proc/{}/statm", node.process().unwrap())).unwrap();
    text.split(' ').nth(1).unwrap().parse::<u64>().unwrap() * 4096
}

/// The status, and the head and body of a GET. The status is 0 if the server does not respond.
fn get(address: SocketAddr, path: &str, headers: &str) -> (u16, String) {
    let response = http::request_within(SHORT_TIMEOUT, address, "GET", path, headers, b"");
    let response = response.unwrap_or_default();
    (response.status, response.head.clone() + &response.text())
}
