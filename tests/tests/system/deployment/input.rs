//! The client and `chatctl` with the files, names and URLs that other tools produce.

use std::fs;

use anyhow::{Context as _, Result, ensure};
use chat_client::{Client, Config, ConnectError, Incoming, Token};
use chat_tests::{node::Node, programs::stdout, wait::TIMEOUT};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, copy_bidirectional},
    net::{TcpListener, TcpStream},
    time::timeout,
};

use crate::deployment::with_settings;

fn small_node() -> Result<Node> {
    Node::start_with(with_settings(&[
        "log.volume_bytes=256Mi",
        "cluster.shards=2",
    ]))
}

fn chatctl(node: &Node, server: &str, arguments: &str) -> Result<String> {
    let mut chatctl = node.chatctl()?;
    chatctl.args(["--server", server, "--timeout", "1m30s"]);
    stdout(
        chatctl
            .args(arguments.split(' '))
            .current_dir(node.folder()),
    )
}

/// A reverse proxy that publishes `upstream` under `/chat/` and nowhere else.
async fn proxy(upstream: std::net::SocketAddr) -> Result<String> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let url = format!("http://{}/chat/", listener.local_addr()?);
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            tokio::spawn(async move {
                let mut start = [0; 10];
                client.read_exact(&mut start).await?;
                ensure!(&start == b"GET /chat/");
                let mut server = TcpStream::connect(upstream).await?;
                server.write_all(b"GET /").await?;
                Ok(copy_bidirectional(&mut client, &mut server).await?)
            });
        }
    });
    Ok(url)
}

#[test]
fn email_addresses_are_names_and_windows_files_are_read() -> Result<()> {
    let node = small_node()?;
    let utf16 = "\u{feff}grüße".encode_utf16().flat_map(u16::to_le_bytes);
    fs::write(node.folder().join("text"), utf16.collect::<Vec<_>>())?;
    let token = "\u{feff}dev:bo@mail.example@default\r\n";
    fs::write(node.folder().join("token"), token)?;
    let run = |arguments| chatctl(&node, &node.websocket(), arguments);
    run("--as ana@mail.example send bo@mail.example --file text")?;
    let received = run("--token-file token listen --all --until-now")?;
    assert_contains!(received, "ana@mail.example: grüße");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn both_ports_are_reached_under_the_path_of_a_proxy() -> Result<()> {
    let node = small_node()?;
    let (server, admin) = (proxy(node.address()).await?, proxy(node.admin()).await?);
    assert!(chatctl(&node, &server, "--as ana send bo hello")?.starts_with("sent"));
    chatctl(&node, &server, &format!("--admin {admin} status"))?;
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_outlasts_a_token_file_that_is_being_rewritten() -> Result<()> {
    let mut node = small_node()?;
    let file = node.folder().join("token");
    fs::write(&file, "")?;
    let config = Config::new(node.websocket().parse()?, Token::File(file.clone()), 1);
    let first = Client::connect(config.clone()).await;
    assert!(matches!(first, Err(ConnectError::Refused(_))));

    fs::write(&file, "dev:ana")?;
    let (_client, mut events) = Client::connect(config).await?;
    fs::write(&file, "")?;
    node.kill();
    node.restart()?;
    let mut was_refused = false;
    loop {
        let incoming = timeout(TIMEOUT, events.recv()).await?;
        match incoming.context("the client ended")? {
            Incoming::Disconnected { reason, .. } if reason.contains("BAD_TOKEN") => {
                was_refused = true;
                fs::write(&file, "dev:ana")?;
            }
            Incoming::Connected(_) if was_refused => return Ok(()),
            Incoming::Closed(error) => return Err(error.into()),
            _ => {}
        }
    }
}
