//! `--dev --nodes 3` runs a whole cluster in one process, for trying chatd out. Each node's client,
//! admin and peer ports are 10 above those of the previous node.

use std::{cell::RefCell, net::SocketAddr, path::Path};

use anyhow::{Context as _, Result, bail};

use super::announcement::{Listening, announce};
use super::serve;
use crate::base::private_dir::PrivateDir;
use crate::base::tls;
use crate::peer;
use crate::settings::Settings;

/// The distance between the ports of consecutive nodes.
const STEP: u16 = 10;
/// The distance from a node's client port to its peer port.
const PEER: u16 = 2;

/// Runs `count` nodes until a signal stops them or one fails.
pub async fn run_all(settings: Settings, count: u16) -> Result<()> {
    let whole = PrivateDir::open(&settings.data)?;
    if settings.data.join("NODE").exists() {
        bail!(
            "{} holds the data of a standalone node: choose another directory with --data, or \
             leave out --nodes",
            settings.data.display()
        );
    }
    if settings.restore.url.is_some() {
        bail!("--nodes cannot restore a backup: leave it out to restore into one node");
    }
    let certificate = tls::dev_files(&whole)?;
    let mut all = Vec::new();
    for number in 0..count {
        let mut own = settings.clone();
        own.data = settings.data.join(format!("node-{}", number + 1));
        for address in own.listen.iter_mut().chain([&mut own.admin.listen]) {
            *address = above(*address, number * STEP)?;
        }
        let media = || settings.data.join("media").to_string_lossy().into_owned();
        own.media.url.get_or_insert_with(media);
        own.api.listen = settings
            .api_listen()
            .map(|it| above(it, number * STEP))
            .transpose()?;
        let first = own.listen.first().context("`listen` names no address")?;
        own.peer.listen = above(*first, PEER)?;
        peer::set_certificates(&whole, &mut own);
        own.tls.certificate = Some(certificate.certificate.clone());
        own.tls.key = Some(certificate.key.clone());
        all.push(own);
    }
    if all.iter().any(|own| own.peer.listen.port() == 0) {
        bail!("several nodes need ports of their own: name the first one with --listen");
    }
    let places = all
        .iter()
        .map(|own| Ok((PrivateDir::open(&own.data)?, own)));
    let places = places.collect::<Result<Vec<_>>>()?;
    peer::bootstrap_local_cluster(
        &whole,
        &places,
        settings.cluster.shards,
        settings.cluster.replicas,
    )?;
    drop(places);
    let started = RefCell::new(Vec::new());
    let listens = |node: Listening| {
        let mut started = started.borrow_mut();
        started.push(node);
        if started.len() == all.len() {
            started.sort_by(|one, other| one.clients.cmp(&other.clients));
            announce(&settings, &started);
        }
    };
    futures_util::future::try_join_all(all.iter().map(|own| serve(own, listens))).await?;
    Ok(())
}

/// Whether a directory was created by [`run_all`].
pub(super) fn is_cluster(data: &Path) -> bool {
    data.join("node-1").is_dir()
}

fn above(mut address: SocketAddr, ports: u16) -> Result<SocketAddr> {
    if address.port() > 0 {
        let port = address.port().checked_add(ports);
        address.set_port(port.context("the ports of the last node are above 65535")?);
    }
    Ok(address)
}
