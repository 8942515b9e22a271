//! Runs the relay for clients in other languages.

use std::net::SocketAddr;

use chat_tests::relay::{Conditions, Relay};
use clap::Parser;
use tokio::io::{AsyncBufReadExt as _, BufReader, stdin};

/// Puts a phone's network in front of a local server, and prints its own address. It executes and echoes the
/// input lines `rebind` and `cut`, and exits when its input ends.
#[derive(Parser)]
struct Flags {
    /// The server's address on 127.0.0.1.
    server: SocketAddr,
    #[command(flatten)]
    conditions: Conditions,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let flags = Flags::parse();
    let relay = Relay::start(flags.server, flags.conditions).await?;
    println!("{}", relay.address());
    let mut lines = BufReader::new(stdin()).lines();
    while let Some(line) = lines.next_line().await? {
        match line.trim() {
            "rebind" => relay.rebind(),
            "cut" => relay.cut(),
            other => anyhow::bail!("unknown command {other:?}: use rebind or cut"),
        }
        println!("{line}");
    }
    Ok(())
}
