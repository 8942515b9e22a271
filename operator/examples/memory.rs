//! Measures the peak memory of an operator process that creates and watches 200 clusters on the
//! fake API server. Usage: `memory PATH_TO_CHAT_OPERATOR`. The last line is the figure in MiB.

#[path = "../tests/reconcile/fake.rs"]
mod fake;

use std::{collections::BTreeSet, process::Stdio, sync::Arc, time::Duration};

use anyhow::{Context as _, Result, ensure};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use rustls_pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    net::{TcpListener, TcpStream},
    time::Instant,
};
use tokio_rustls::TlsAcceptor;

use crate::fake::{Fake, World, key, text};

const CLUSTERS: usize = 200;
const DEADLINE: Duration = Duration::from_secs(600);
/// The operator polls every cluster once in this time.
const STEADY_STATE: Duration = Duration::from_secs(35);

#[tokio::main]
async fn main() -> Result<()> {
    let program = std::env::args()
        .nth(1)
        .context("name the chat-operator program")?;
    let fake = Fake::new(World::new());
    for number in 0..CLUSTERS {
        fake.world()
            .apply_cluster(&format!("team-{number}"), "chat", &json!({}));
    }
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let kubeconfig = tempfile::NamedTempFile::new()?;
    let server = format!("http://{}", listener.local_addr()?);
    let config = json!({
        "current-context": "fake",
        "clusters": [{"name": "fake", "cluster": {"server": server}}],
        "contexts": [{"name": "fake", "context": {"cluster": "fake"}}],
    });
    std::fs::write(&kubeconfig, config.to_string())?;
    tokio::spawn(axum::serve(listener, fake::api::router(&fake)).into_future());
    let operator = tokio::process::Command::new(program)
        .args(["--listen", "127.0.0.1:0", "--log", "warn"])
        .env("KUBECONFIG", kubeconfig.path())
        .stdout(Stdio::null())
        .kill_on_drop(true)
        .spawn()?;

    let (started, mut served) = (Instant::now(), BTreeSet::new());
    while complete_clusters(&fake) < CLUSTERS {
        ensure!(
            started.elapsed() < DEADLINE,
            "only {} clusters are complete",
            complete_clusters(&fake)
        );
        tokio::time::sleep(Duration::from_secs(2)).await;
        let addresses: Vec<_> = {
            let mut world = fake.world();
            world.tick();
            world.processes.keys().cloned().collect()
        };
        for ip in addresses.into_iter().filter(|ip| served.insert(ip.clone())) {
            let listener = TcpListener::bind((ip.as_str(), 7444)).await?;
            tokio::spawn(serve_admin_port(fake.clone(), listener, ip));
        }
    }
    println!(
        "{CLUSTERS} clusters were complete after {} s",
        started.elapsed().as_secs()
    );
    tokio::time::sleep(STEADY_STATE).await;

    let status = std::fs::read_to_string(format!(
        "/proc/{}/status",
        operator.id().context("the operator exited")?
    ))?;
    let peak = status
        .lines()
        .find_map(|line| line.strip_prefix("VmHWM:"))
        .context("the operator exited")?;
    println!(
        "{}",
        peak.trim_end_matches("kB")
            .trim()
            .parse::<u64>()?
            .div_ceil(1024)
    );
    Ok(())
}

fn complete_clusters(fake: &Fake) -> usize {
    let is_complete = |cluster: &Value| {
        let mut conditions = cluster["status"]["conditions"]
            .as_array()
            .into_iter()
            .flatten();
        conditions.any(|it| it["reason"] == "Complete")
    };
    fake.world()
        .all("chatclusters")
        .iter()
        .filter(|(_, it)| is_complete(it))
        .count()
}

/// Answers as a node does, over TLS with the certificate that the operator issued.
async fn serve_admin_port(fake: Fake, listener: TcpListener, ip: String) -> Result<()> {
    let secret = {
        let world = fake.world();
        world.objects[&key("secrets", &world.processes[&ip].pod.1, "chat-node-tls")].clone()
    };
    let entry = |name: &str| BASE64_STANDARD.decode(text(&secret["data"][name]));
    let certificate = CertificateDer::from_pem_slice(&entry("tls.crt")?)?;
    let key = PrivateKeyDer::from_pem_slice(&entry("tls.key")?)?;
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let config = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_no_client_auth();
    let tls = TlsAcceptor::from(Arc::new(config.with_single_cert(vec![certificate], key)?));
    loop {
        let (stream, _) = listener.accept().await?;
        if let Err(error) = answer(&fake, &ip, &tls, stream).await {
            eprintln!("a request to {ip} failed: {error}");
        }
    }
}

async fn answer(fake: &Fake, ip: &str, tls: &TlsAcceptor, stream: TcpStream) -> Result<()> {
    stream.set_nodelay(true)?;
    let mut stream = BufReader::new(tls.accept(stream).await?);
    let mut head = String::new();
    while stream.read_line(&mut head).await? > 2 {}
    let head = head.to_lowercase();
    let length = head
        .lines()
        .find_map(|line| line.strip_prefix("content-length: "));
    let mut body = vec![0; length.unwrap_or("0").parse()?];
    stream.read_exact(&mut body).await?;
    let answer = {
        let mut world = fake.world();
        let process = world.processes[ip].clone();
        if head.starts_with("post /v1/cluster") {
            world.bootstrap(&serde_json::from_slice(&body)?);
            json!({})
        } else if head.starts_with("get /v1/cluster/split") {
            json!(world.split_status(&process))
        } else if head.starts_with("get /v1/cluster") {
            json!(world.node_overview(&process))
        } else if head.starts_with("get /v1/placement") {
            json!(world.node_placement(&process))
        } else {
            json!(world.node_status(&process))
        }
    };
    stream
        .write_all(format!("HTTP/1.0 200 OK\r\n\r\n{answer}").as_bytes())
        .await?;
    Ok(stream.shutdown().await?)
}
