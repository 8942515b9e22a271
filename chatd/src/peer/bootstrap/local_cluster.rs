//! Bootstraps a development cluster from new data directories on one machine. Each directory first
//! gets a node ID and a key, and then all get the same initial cluster configuration. The next start
//! repeats or completes an interrupted bootstrap.

use chatd_core::replication::placement::desired::plan;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};

use crate::base::private_dir::PrivateDir;
use crate::peer::membership::cluster_config::{ClusterConfig, ClusterConfigError, Member};
use crate::settings::Settings;

/// The CA certificate, in the directory of the whole cluster.
const AUTHORITY: &str = "peer-ca.pem";
/// The peer certificate, in the directory of each node.
const CERTIFICATE: &str = "peer.pem";
const KEY: &str = "peer-key.pem";
const NODE: &str = "NODE";

/// Bootstraps a cluster of these nodes below a directory, unless it already exists.
///
/// # Errors
/// [`ClusterConfigError`], also if the cluster was bootstrapped with other nodes or addresses.
pub(crate) fn bootstrap_local_cluster(
    whole: &PrivateDir,
    nodes: &[(PrivateDir, &Settings)],
    shards: u16,
    copies: u16,
) -> Result<(), ClusterConfigError> {
    let mut known = None;
    for (folder, _) in nodes {
        let record = ClusterConfig::read(folder)?;
        if let (Some(record), Some(known)) = (&record, &known)
            && !record.is_same_cluster(known)
        {
            return Err(ClusterConfigError::wrong(
                folder,
                "it belongs to another cluster",
            ));
        }
        known = known.or(record);
    }
    let record = match known {
        Some(record) => {
            let addresses = record.nodes.iter().map(|member| member.address.clone());
            if !addresses.eq(nodes.iter().map(|(_, own)| own.peer.listen.to_string())) {
                let other = format!(
                    "the cluster was bootstrapped with {} nodes at other \
                     ports: start it with the same --nodes and --listen",
                    record.nodes.len()
                );
                return Err(ClusterConfigError::wrong(&nodes[0].0, &other));
            }
            record
        }
        None => {
            let members = register(whole, nodes)?;
            let zones = vec![""; members.len()];
            let placement = plan(&zones, usize::from(shards) + 1, copies.into());
            ClusterConfig::new("dev".into(), shards, members, placement)
        }
    };
    for (folder, _) in nodes {
        if ClusterConfig::read(folder)?.is_some() {
            continue;
        }
        if !record.has(folder)? {
            let forgotten = "this node's data is gone, and its peers rely on the writes that it \
                acknowledged: put the original directory back, or start a new cluster in another \
                directory";
            return Err(ClusterConfigError::wrong(folder, forgotten));
        }
        record.write(folder)?;
    }
    Ok(())
}

/// Points a node's settings at its generated peer certificate, key and CA.
pub(crate) fn set_certificates(whole: &PrivateDir, own: &mut Settings) {
    own.peer.ca = vec![whole.path().join(AUTHORITY)];
    own.peer.certificate = Some(own.data.join(CERTIFICATE));
    own.peer.key = Some(own.data.join(KEY));
}

/// Gives each node an ID and a certificate from a new CA. The CA's key is discarded, because no node
/// joins later.
fn register(
    whole: &PrivateDir,
    nodes: &[(PrivateDir, &Settings)],
) -> Result<Vec<Member>, ClusterConfigError> {
    let failed = |error: rcgen::Error| ClusterConfigError::wrong(whole, &error.to_string());
    let mut authority = CertificateParams::default();
    authority.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    authority
        .distinguished_name
        .push(DnType::CommonName, "chatd nodes");
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(failed)?;
    let authority = CertifiedIssuer::self_signed(authority, key).map_err(failed)?;
    whole.replace(AUTHORITY, authority.pem().as_bytes())?;
    let mut members = Vec::new();
    for (number, (folder, own)) in (1..).zip(nodes) {
        let name = format!("node-{number}");
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(failed)?;
        let certificate = CertificateParams::new([name.clone()]).map_err(failed)?;
        let certificate = certificate.signed_by(&key, &authority).map_err(failed)?;
        let node = format!("{:016x}", rand::random::<u64>().max(1));
        folder.replace(NODE, format!("{node}\n").as_bytes())?;
        folder.replace(KEY, key.serialize_pem().as_bytes())?;
        folder.replace(CERTIFICATE, certificate.pem().as_bytes())?;
        members.push(Member {
            node,
            address: own.peer.listen.to_string(),
            name: Some(name),
            client_address: own.listen.first().map(ToString::to_string),
            admin_address: Some(own.admin.listen.to_string()),
            version: Some(env!("CARGO_PKG_VERSION").into()),
            ..Member::default()
        });
    }
    Ok(members)
}
