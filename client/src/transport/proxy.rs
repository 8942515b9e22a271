//! Opens a TCP connection through an HTTP proxy, with CONNECT (RFC 9110, section 9.3.6).

use std::{io, str::FromStr, sync::Arc};

use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::TcpStream,
    task::spawn_blocking,
};
use url::Url;

const MAX_RESPONSE_BYTES: usize = 16 << 10;

/// Which proxy a client uses.
#[derive(Clone)]
pub(crate) enum ProxyChoice {
    /// The application has named it, so no connection bypasses it.
    Fixed(Proxy),
    /// The function returns the proxy of the current network, if that has one. It may block.
    System(Arc<dyn Fn() -> Option<String> + Send + Sync>),
}

impl ProxyChoice {
    /// Returns nothing if the connection is to be direct. Many networks have a proxy that admits only port 443 or
    /// needs a login, and a firewall that lets the client through.
    pub(crate) async fn tunnel(&self, host: &str, port: u16) -> io::Result<Option<TcpStream>> {
        let current = match self {
            Self::Fixed(proxy) => return proxy.tunnel(host, port).await.map(Some),
            Self::System(current) => Arc::clone(current),
        };
        let Some(address) = spawn_blocking(move || current()).await? else {
            return Ok(None);
        };
        let proxy: Proxy = address.parse().map_err(io::Error::other)?;
        match proxy.tunnel(host, port).await {
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
                tracing::info!(%error, "the client connects without the system's proxy");
                Ok(None)
            }
            opened => opened.map(Some),
        }
    }
}

/// The host and the port of a proxy.
#[derive(Clone)]
pub(crate) struct Proxy(String);

impl FromStr for Proxy {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let text = text.trim();
        let scheme = if text.contains("://") { "" } else { "http://" };
        let url = Url::parse(&format!("{scheme}{text}")).ok();
        let url = url.filter(|it| {
            it.scheme() == "http" && it.username().is_empty() && it.password().is_none()
        });
        url.and_then(|it| {
            Some(Self(format!(
                "{}:{}",
                it.host_str()?,
                it.port_or_known_default()?
            )))
        })
        .ok_or_else(|| {
            "a proxy is written `host:port` or `http://host:port`, without a user or a password"
                .to_owned()
        })
    }
}

impl Proxy {
    /// The error is `PermissionDenied` if the proxy forbids the target or asks for a login.
    async fn tunnel(&self, host: &str, port: u16) -> io::Result<TcpStream> {
        let target = match host.contains(':') {
            true => format!("[{host}]:{port}"),
            false => format!("{host}:{port}"),
        };
        let opened = async {
            let mut tcp = TcpStream::connect(&self.0).await?;
            tcp.write_all(
                format!("CONNECT {target} HTTP/1.1\r\nHost: {target}\r\n\r\n").as_bytes(),
            )
            .await?;
            // The response is read byte by byte, because what follows it belongs to the tunnel.
            let mut head = Vec::new();
            while !head.ends_with(b"\r\n\r\n") && !head.ends_with(b"\n\n") {
                if head.len() == MAX_RESPONSE_BYTES {
                    return Err(io::Error::other("its response is too long"));
                }
                head.push(tcp.read_u8().await?);
            }
            let head = String::from_utf8_lossy(&head);
            let status = head.lines().next().unwrap_or_default();
            let kind = match status.split(' ').nth(1) {
                Some(code) if code.starts_with('2') => return Ok(tcp),
                Some("403" | "407") => io::ErrorKind::PermissionDenied,
                _ => io::ErrorKind::Other,
            };
            Err(io::Error::new(kind, format!("it answered {status:?}")))
        };
        let named = |error: io::Error| {
            let text = format!("the proxy {} cannot connect to {target}: {error}", self.0);
            io::Error::new(error.kind(), text)
        };
        opened.await.map_err(named)
    }
}
