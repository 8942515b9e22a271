//! Runs the configurations of `docs/operations/proxies.md` on loopback, with real nginx and HAProxy.

use std::{
    fs,
    io::{Read as _, Write as _},
    net::{SocketAddr, TcpStream},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    sync::Arc,
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use chat_client::{Client, Config, Events, Incoming, Token, Trust};
use chat_tests::{
    node::{Node, Options},
    port::own_port,
    programs::{Running, blocks, find_proxy, nginx_main, stdout},
    scratch,
    socket::upgrade_request,
    wait::TIMEOUT,
};
use rustls::{ClientConnection, StreamOwned};
use tokio::time::timeout;

use crate::{deployment::with_settings, messages::send_text};

const TERMINATING: &str = "Terminating TLS";
const PASSING: &str = "Passing TLS through";
/// A loopback address that the page's settings do not trust.
const CLIENT: [u8; 4] = [127, 0, 0, 9];

/// A node, and a proxy in front of it.
struct Deployment {
    node: Node,
    _proxy: Running,
    address: SocketAddr,
    folder: tempfile::TempDir,
}

/// Writes the files that the page names. Clients trust this self-signed certificate as their CA.
fn write_certificate(folder: &Path) -> Result<()> {
    let arguments = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=chat \
                     -addext subjectAltName=IP:127.0.0.1 -keyout key.pem -out cert.pem";
    stdout(
        Command::new("openssl")
            .args(arguments.split(' '))
            .current_dir(folder),
    )?;
    let [certificate, key] = ["cert.pem", "key.pem"].map(|name| fs::read(folder.join(name)));
    Ok(fs::write(
        folder.join("combined.pem"),
        [certificate?, key?].concat(),
    )?)
}

impl Deployment {
    /// Starts a section of the page, with `edits` applied to the proxy's configuration.
    fn start(heading: &str, name: &str, edits: &[(&str, &str)]) -> Result<Option<Self>> {
        let Some(program) = find_proxy("proxies", name)? else {
            return Ok(None);
        };
        let block = |language| {
            anyhow::Ok(blocks("operations/proxies.md", Some(heading), language)?.remove(0))
        };
        let folder = scratch::folder()?;
        write_certificate(folder.path())?;
        let files = folder.path().display().to_string();
        let node = Node::start_with(Options {
            settings: Some(block("yaml")?),
            ..with_settings(&[
                &format!("tls.certificate={files}/cert.pem"),
                &format!("tls.key={files}/key.pem"),
                "log.volume_bytes=268435456",
                "cluster.shards=2",
            ])
        })?;
        let address = SocketAddr::from(([127, 0, 0, 1], own_port()?));
        let listen = if name == "nginx" { " 443" } else { " :443" };
        let mut text = block(name)?
            .replace("port 7444", &format!("port {}", node.admin().port()))
            .replace("/etc/ssl/chat", &files);
        let (own, upstream) = (format!(" {address}"), node.address().to_string());
        let addresses = [(listen, &*own), ("127.0.0.1:7443", &*upstream)];
        for (old, new) in addresses.iter().chain(edits) {
            ensure!(text.contains(old), "the page has no {old}");
            text = text.replace(old, new);
        }
        let path = folder.path().join("proxy.conf");
        let mut command = Command::new(program);
        if name == "nginx" {
            text = nginx_main(&format!("access_log off;\n{text}"));
            command.args(["-p", &files, "-c"]);
        } else {
            command.args(["-db", "-f"]);
        }
        fs::write(&path, text)?;
        let proxy = command.arg(path).stdin(Stdio::null()).spawn()?;
        let deployment = Self {
            node,
            _proxy: Running(proxy),
            address,
            folder,
        };
        let listens = |_: &Node| Ok(TcpStream::connect(address).is_ok());
        deployment.node.wait_until(TIMEOUT, listens)?;
        Ok(Some(deployment))
    }

    fn certificate(&self) -> PathBuf {
        self.folder.path().join("cert.pem")
    }

    async fn connect(&self, name: &str) -> Result<(Client, Events)> {
        let url = format!("wss://{}", self.address);
        let mut config = Config::new(url.parse()?, Token::dev(name), 1);
        config.trust = Trust::CaFile(self.certificate());
        Ok(Client::connect(config).await?)
    }

    /// The status line of an upgrade request from [`CLIENT`] with these additional headers.
    async fn upgrade(&self, headers: &str) -> Result<String> {
        let socket = tokio::net::TcpSocket::new_v4()?;
        socket.bind((CLIENT, 0).into())?;
        let socket = socket.connect(self.address).await?.into_std()?;
        socket.set_nonblocking(false)?;
        socket.set_read_timeout(Some(TIMEOUT))?;
        let trusted = chat_net::pem::certificates(&fs::read(self.certificate())?)?;
        let config = chat_tests::tls::client()
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(chat_net::trust::Verifier::new(trusted)?))
            .with_no_client_auth();
        let tls = ClientConnection::new(Arc::new(config), self.address.ip().into())?;
        let mut stream = StreamOwned::new(tls, socket);
        let request = upgrade_request("/v1/ws", headers);
        stream.write_all(request.as_bytes())?;
        let mut line = [0; "HTTP/1.1 101".len()];
        stream.read_exact(&mut line)?;
        Ok(String::from_utf8_lossy(&line).into_owned())
    }
}

/// A message gets through, large cookies do, and `doctor` names a refused client's real address.
async fn serves(heading: &str, name: &str, edits: &[(&str, &str)]) -> Result<()> {
    let Some(deployment) = Deployment::start(heading, name, edits)? else {
        return Ok(());
    };
    let (alice, _events) = deployment.connect("alice").await?;
    send_text(&alice, "bob", "hi").await?;

    let cookies = format!("Cookie: session={}\r\n", "c".repeat(20_000));
    assert_eq!(deployment.upgrade(&cookies).await?, "HTTP/1.1 101");

    let forged = "Origin: https://other.example\r\nX-Forwarded-For: 192.0.2.1\r\n";
    assert_eq!(deployment.upgrade(forged).await?, "HTTP/1.1 403");
    let node = &deployment.node;
    let doctor = node.chatctl()?.arg("doctor").output()?;
    let printed = String::from_utf8(doctor.stdout)?;
    let line = printed.lines().find(|line| line.contains("origin (dev)"));
    ensure!(
        line.is_some_and(|it| it.contains("from 127.0.0.9")),
        "{printed}"
    );
    ensure_contains!(node.log(), "client=127.0.0.9");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn nginx_terminates_tls() -> Result<()> {
    serves(TERMINATING, "nginx", &[]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn haproxy_terminates_tls() -> Result<()> {
    serves(TERMINATING, "haproxy", &[]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn haproxy_passes_tls_through_with_both_versions_of_the_proxy_protocol() -> Result<()> {
    serves(PASSING, "haproxy", &[]).await?;
    serves(PASSING, "haproxy", &[("send-proxy-v2", "send-proxy")]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_client_adapts_to_an_idle_timeout_below_the_heartbeat() -> Result<()> {
    let edits = [("proxy_read_timeout 60s", "proxy_read_timeout 2s")];
    let Some(deployment) = Deployment::start(TERMINATING, "nginx", &edits)? else {
        return Ok(());
    };
    let (_alice, mut events) = deployment.connect("alice").await?;
    let mut closes = 0;
    while let Ok(event) = timeout(Duration::from_secs(5), events.recv()).await {
        let event = event.context("the client has stopped")?;
        closes += u32::from(matches!(event, Incoming::Disconnected { .. }));
        ensure!(closes < 8, "nginx keeps closing the connection");
    }
    ensure!(closes > 0, "nginx never closed the connection");
    Ok(())
}
