//! The clients that run in a pod. They are configured by the variable `SERVICE` and by the files
//! `ca.crt` and `key.pem` in [`CREDENTIALS`].

pub(crate) mod chatter;
pub(crate) mod histories;
pub(crate) mod replay;

use std::{path::Path, process::ExitCode};

use anyhow::{Context as _, Result};
use chat_tests::{replay::cast::Server, token::SigningKey};

/// Where the pod mounts the CA certificate and the signing key.
pub(crate) const CREDENTIALS: &str = "/credentials";
const PORT: u16 = 7443;

#[derive(clap::Subcommand)]
pub(crate) enum Command {
    /// Lets pairs of clients write to each other until `ask finish`.
    Chatter {
        #[arg(long)]
        people: u32,
        /// The time between two messages of one person.
        #[arg(long)]
        pace_ms: u64,
    },
    /// Sends a request to the `chatter` process of this pod and prints the answer.
    Ask { request: chatter::Request },
    /// Prints every history of the users whose names it reads from standard input. Both are JSON.
    Histories,
    /// Replays the dataset, which it reads from standard input.
    Replay {
        /// The span to which the recorded times are compressed.
        #[arg(long)]
        seconds: u32,
        #[arg(long)]
        dataset_bytes: u64,
        #[arg(long)]
        conversations: Option<usize>,
    },
}

#[tokio::main]
pub(crate) async fn run(command: Command) -> Result<ExitCode> {
    match command {
        Command::Chatter { people, pace_ms } => chatter::serve(server()?, people, pace_ms).await?,
        Command::Ask { request } => println!("{}", chatter::ask(request).await?),
        Command::Histories => histories::print(server()?).await?,
        Command::Replay {
            seconds,
            dataset_bytes,
            conversations,
        } => replay::play(server()?, seconds, dataset_bytes, conversations).await?,
    }
    Ok(ExitCode::SUCCESS)
}

fn server() -> Result<Server> {
    let service = std::env::var("SERVICE").context("SERVICE must name the client Service")?;
    let credentials = Path::new(CREDENTIALS);
    Ok(Server {
        addresses: vec![(service, PORT)],
        certificate: credentials.join("ca.crt"),
        signing_key: Some(SigningKey::read(&credentials.join("key.pem"))?),
        simple: false,
    })
}
