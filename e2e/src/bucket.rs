//! An S3 server that the pods of the local cluster can reach, and that outlives their namespaces.

use std::{fs::File, net::TcpListener, os::fd::AsFd as _, thread};

use anyhow::{Context as _, Result, anyhow};
use chat_tests::s3::{self, S3Server};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use tokio::{io::copy_bidirectional, net::TcpStream, runtime::Runtime};

use crate::{kube::Kube, skip::Skip};

pub(crate) struct Bucket {
    /// The URL of the server inside the cluster.
    pub(crate) endpoint: String,
    /// Dropping it ends the forwarding.
    _forwarder: Runtime,
    pub(crate) server: S3Server,
}

impl Bucket {
    /// The server listens on loopback, and a port in the control plane's network forwards to it.
    pub(crate) fn start(kube: &Kube) -> Result<Self> {
        let server = s3::program().and_then(|_| S3Server::start());
        let server = server.ok_or_else(|| anyhow!(Skip("SeaweedFS is not installed".into())))?;
        let listener = listen_in_cluster(kube)?;
        listener.set_nonblocking(true)?;
        let endpoint = format!("http://{}", listener.local_addr()?);
        let forwarder = Runtime::new()?;
        forwarder.spawn(forward(listener, server.endpoint().replace("http://", "")));
        Ok(Self {
            endpoint,
            _forwarder: forwarder,
            server,
        })
    }
}

/// A socket stays in the network namespace of the thread that has created it.
fn listen_in_cluster(kube: &Kube) -> Result<TcpListener> {
    let network = kube.control("network")?;
    let listen = move || {
        let (namespace, address) = network.trim().split_once(' ').context("two words")?;
        let namespace = File::open(namespace)?;
        move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))?;
        Ok(TcpListener::bind((address, 0))?)
    };
    let thread = thread::spawn(listen);
    thread.join().expect("binding a port does not panic")
}

async fn forward(listener: TcpListener, target: String) -> Result<()> {
    let listener = tokio::net::TcpListener::from_std(listener)?;
    loop {
        let (mut client, _) = listener.accept().await?;
        let target = target.clone();
        tokio::spawn(async move {
            let mut server = TcpStream::connect(target).await?;
            client.set_nodelay(true)?;
            server.set_nodelay(true)?;
            copy_bidirectional(&mut client, &mut server).await
        });
    }
}
