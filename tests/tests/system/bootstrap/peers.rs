//! Tests connections to the peer port that are not from a member or that violate the protocol. The test
//! stands in for the stopped node c. Afterwards c must be able to rejoin, and the cluster must serve.

use std::{
    io::{self, Read as _, Write as _},
    net::{TcpListener, TcpStream},
    ops::RangeInclusive,
    sync::Arc,
};

use rustls::{
    AlertDescription, ClientConnection, RootCertStore, ServerConnection, StreamOwned,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject as _},
};

use super::*;

type Link = StreamOwned<ClientConnection, TcpStream>;
type Identity = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

/// The node's own is among them.
const VERSIONS: RangeInclusive<u32> = 1..=99;
/// The level of a new cluster, which follows the greeting.
const FEATURE_LEVEL: u32 = 6;
/// Answers to a greeting.
const WELCOME: u8 = 1;
const TWICE: u8 = 6;

struct Cluster {
    nodes: Vec<Node>,
    all: Members,
    /// Of c to a: cluster, from, to, boot nonce, end of the log, start number.
    handshake: [u64; 6],
}

impl Cluster {
    async fn new() -> anyhow::Result<Self> {
        let names = ["a", "b", "c"];
        let all = Members::named(&names)?;
        let mut nodes = all.bootstrap(3).await?;
        nodes[2].kill();
        let record: Value = serde_json::from_slice(&fs::read(nodes[0].data().join("CLUSTER"))?)?;
        let cluster = record["cluster"].as_u64().context("its number")?;
        let number = |at: usize| anyhow::Ok(u64::from_str_radix(&nodes[at].number()?, 16)?);
        let handshake = [cluster, number(2)?, number(0)?, 7, u64::MAX, 1];
        Ok(Self {
            nodes,
            all,
            handshake,
        })
    }

    fn identity(&self, name: &str) -> anyhow::Result<Identity> {
        let [certificate, key] =
            [".pem", "-key.pem"].map(|end| self.all.folder().join(format!("{name}{end}")));
        read_identity(&certificate, &key)
    }

    /// Greets node a, and returns what it answers.
    fn send_handshake(
        &self,
        shows: Option<Identity>,
        versions: RangeInclusive<u32>,
        handshake: [u64; 6],
    ) -> anyhow::Result<(u8, Link)> {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(
            self.all.folder().join("peer-certs/peer-ca.pem"),
        )?)?;
        let config = chat_tests::tls::client().with_root_certificates(roots);
        let mut config = match shows {
            Some((chain, key)) => config.with_client_auth_cert(chain, key)?,
            None => config.with_no_client_auth(),
        };
        config.alpn_protocols = versions
            .map(|version| format!("chatd-peer/{version}").into())
            .collect();
        let mut socket = TcpStream::connect(("127.0.0.1", self.all.ports[0]))?;
        socket.set_read_timeout(Some(TIMEOUT))?;
        let mut tls = ClientConnection::new(Arc::new(config), "a".try_into()?)?;
        // It leaves with the end of the handshake: a later write could meet a closed socket, and hide the alert.
        tls.writer()
            .write_all(&handshake.map(u64::to_le_bytes).concat())?;
        tls.writer().write_all(&FEATURE_LEVEL.to_le_bytes())?;
        tls.complete_io(&mut socket)?;
        let (mut link, mut answer) = (StreamOwned::new(tls, socket), [0]);
        link.read_exact(&mut answer)?;
        Ok((answer[0], link))
    }

    fn send_handshake_as(&self, name: &str, handshake: [u64; 6]) -> anyhow::Result<(u8, Link)> {
        let shows = self.identity(&format!("peer-certs/{name}"))?;
        self.send_handshake(Some(shows), VERSIONS, handshake)
    }

    /// The alert with which the handshake ends.
    fn alert(
        &self,
        shows: Option<Identity>,
        versions: RangeInclusive<u32>,
    ) -> anyhow::Result<AlertDescription> {
        let error = self
            .send_handshake(shows, versions, self.handshake)
            .err()
            .context("it was answered")?;
        let inner = error.downcast_ref().and_then(io::Error::get_ref);
        match inner.and_then(|inner| inner.downcast_ref()) {
            Some(rustls::Error::AlertReceived(alert)) => Ok(*alert),
            _ => Err(error),
        }
    }

    async fn serves(mut self) -> anyhow::Result<()> {
        self.nodes[2].restart()?;
        chat(&self.nodes, "afterwards").await
    }
}

fn read_identity(certificate: &Path, key: &Path) -> anyhow::Result<Identity> {
    let chain = vec![CertificateDer::from_pem_file(certificate)?];
    Ok((chain, PrivateKeyDer::from_pem_file(key)?))
}

#[tokio::test(flavor = "multi_thread")]
async fn a_peer_without_a_certificate_or_with_a_wrong_one_is_refused() -> anyhow::Result<()> {
    let cluster = Cluster::new().await?;
    ensure!(cluster.alert(None, VERSIONS)? == AlertDescription::CertificateRequired);
    exits(
        cluster
            .all
            .chatctl(None, &["certs", "--out", "others", "c"])?,
        0,
        &[],
    )?;
    cluster.alert(Some(cluster.identity("others/c")?), VERSIONS)?;
    // What clients trust counts for nothing here.
    let of_clients = cluster.nodes[0].certificate();
    let of_clients = read_identity(&of_clients, &of_clients.with_file_name("key.pem"))?;
    cluster.alert(Some(of_clients), VERSIONS)?;
    let stranger = Node::spawn(cluster.all.member_with(2, "others/c", ""))?;
    cluster.nodes[0].wait_for_log("its certificate is refused: compare")?;
    drop(stranger);
    cluster.serves().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_peer_of_another_cluster_is_refused() -> anyhow::Result<()> {
    let cluster = Cluster::new().await?;
    let mut handshake = cluster.handshake;
    handshake[0] ^= 1;
    ensure!(cluster.send_handshake_as("c", handshake)?.0 != WELCOME);
    cluster.nodes[0].wait_for_log("it belongs to another cluster")?;
    cluster.serves().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_peer_with_another_nodes_id_is_refused() -> anyhow::Result<()> {
    let cluster = Cluster::new().await?;
    ensure!(cluster.send_handshake_as("b", cluster.handshake)?.0 != WELCOME);
    cluster.nodes[0].wait_for_log("its certificate has another name")?;
    cluster.serves().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_peer_of_an_unknown_version_is_refused() -> anyhow::Result<()> {
    let cluster = Cluster::new().await?;
    let shows = cluster.identity("peer-certs/c")?;
    ensure!(cluster.alert(Some(shows), 999..=999)? == AlertDescription::NoApplicationProtocol);
    // A new cluster is finalized, so it refuses the previous release too.
    let shows = cluster.identity("peer-certs/c")?;
    ensure!(cluster.alert(Some(shows), 6..=9)? == AlertDescription::NoApplicationProtocol);
    // And whoever finds one where a node was says what to do.
    let (chain, key) = cluster.identity("peer-certs/c")?;
    let mut config = chat_tests::tls::server()
        .with_no_client_auth()
        .with_single_cert(chain, key)?;
    config.alpn_protocols = vec![b"chatd-peer/999".into()];
    let config = Arc::new(config);
    let listener = TcpListener::bind(("127.0.0.1", cluster.all.ports[2]))?;
    cluster.nodes[0].wait_until(TIMEOUT, |node| {
        let mut tls = ServerConnection::new(Arc::clone(&config))?;
        ensure!(tls.complete_io(&mut listener.accept()?.0).is_err());
        Ok(node.log().contains("run the same chatd version"))
    })?;
    drop(listener);
    cluster.serves().await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_frame_that_is_too_long_or_malformed_ends_its_link_and_nothing_else() -> anyhow::Result<()>
{
    let cluster = Cluster::new().await?;
    let send_handshake = || cluster.send_handshake_as("c", cluster.handshake);
    let node = &cluster.nodes[0];
    node.wait_until(TIMEOUT, |_| Ok(send_handshake()?.0 != TWICE))?;
    // The length of the third class, and its bytes.
    let frames: [(u32, &[u8]); 4] = [
        (u32::MAX, b""),
        // A message that is too long, one of no known kind, and one that ends too early.
        (4, b"\xff\xff\xff\xff"),
        (5, b"\x01\0\0\0\xee"),
        (6, b"\x02\0\0\0\x05\0"),
    ];
    for (before, (length, bytes)) in frames.into_iter().enumerate() {
        let header = [0, 0, length, 0].map(u32::to_le_bytes).concat();
        let (answer, mut link) = send_handshake()?;
        ensure!(answer == WELCOME, "{answer}");
        link.write_all(&[&header, bytes].concat())?;
        link.flush()?;
        node.wait_until(TIMEOUT, |node| {
            Ok(node.log().matches("too long or malformed").count() > before)
        })?;
    }
    cluster.serves().await
}
