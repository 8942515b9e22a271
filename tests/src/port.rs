//! Reserves loopback ports until this process exits.
//!
//! An ephemeral port can be taken by an outgoing connection while its node is down, which would break the
//! restart. These ports therefore lie below the ephemeral range. A process reserves one by holding a socket
//! that is named after it, which the system releases when the process exits.
//! `tests/python/rules/machine.py` and `web/tests/support/machine.ts` use the same names.

use std::{
    fs,
    net::{Ipv4Addr, TcpListener, UdpSocket},
    os::{
        linux::net::SocketAddrExt as _,
        unix::net::{SocketAddr, UnixListener},
    },
    sync::{Mutex, PoisonError},
};

use anyhow::bail;
use rustix::process::{Resource, getrlimit, setrlimit};

/// Below it are ports of services, the peer ports that the fixtures of clusters have stored, and the ports that
/// the tests of release 0.1.5 reserve under other names.
const LOWEST: u16 = 15_100;
/// Where Linux begins to number outgoing connections if it was told nothing else.
const OUTGOING: u16 = 32_768;

/// The next port to try, and the sockets that reserve the earlier ones.
static HELD: Mutex<(u16, Vec<UnixListener>)> = Mutex::new((LOWEST, Vec::new()));

/// A port for TCP and UDP that no other process takes which asks here, nor an outgoing connection.
///
/// # Errors
/// If there is none left.
pub fn own_port() -> anyhow::Result<u16> {
    own_ports(1)
}

/// The first of so many such ports in a row.
///
/// # Errors
/// If there are none left.
pub fn own_ports(count: u16) -> anyhow::Result<u16> {
    let (next, held) = &mut *HELD.lock().unwrap_or_else(PoisonError::into_inner);
    // Each port takes a file descriptor, and the usual soft limit is only 1,024.
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    setrlimit(Resource::Nofile, limit)?;
    for first in *next..first_outgoing().saturating_sub(count) {
        if let Some(own) = (first..first + count).map(take).collect::<Option<Vec<_>>>() {
            held.extend(own);
            *next = first + count;
            return Ok(first);
        }
    }
    bail!("no port from {LOWEST} on is free for TCP and UDP")
}

fn take(port: u16) -> Option<UnixListener> {
    // The name fills the address, because some versions of Node.js pad a shorter one with zero bytes.
    let name = SocketAddr::from_abstract_name(format!("chat-tests-port-{port:091}")).ok()?;
    let own = UnixListener::bind_addr(&name).ok()?;
    TcpListener::bind((Ipv4Addr::LOCALHOST, port)).ok()?;
    UdpSocket::bind((Ipv4Addr::LOCALHOST, port)).ok()?;
    Some(own)
}

fn first_outgoing() -> u16 {
    let range = fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range");
    let first = range
        .ok()
        .and_then(|it| it.split_whitespace().next()?.parse().ok());
    first.unwrap_or(OUTGOING)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserved_ports_differ_and_lie_below_the_ephemeral_range() -> anyhow::Result<()> {
        let ports = [own_port()?, own_port()?];
        assert_ne!(ports[0], ports[1], "released before the process ends");
        assert!(ports.iter().all(|port| *port < first_outgoing()));
        Ok(())
    }
}
