//! Reserves loopback ports until this process exits.
//!
//! An ephemeral port can be taken by an outgoing connection while its node is down, which would break the
//! restart. These ports therefore lie below the ephemeral range. A process reserves one by holding a socket
//! that is named after it, which the system releases when the process exits.
//! `tests/python/rules/machine.py` and `web/tests/support/machine.ts` use the same names.

use std::{
    fs,
    net::Ipv4Addr,
    os::{
        linux::net::SocketAddrExt as _,
        unix::net::{SocketAddr, UnixListener},
    },
    sync::{Mutex, PoisonError},
};

use anyhow::bail;
use rustix::process::{Resource, getrlimit, setrlimit};
use tokio::net::TcpSocket;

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
    is_free(port).ok()?.then_some(own)
}

/// A process that another thread is starting holds a copy of each socket until its `exec`. This check therefore opens
/// no socket that would keep the caller from binding the port: it does not listen, and only looks up the UDP ports.
fn is_free(port: u16) -> std::io::Result<bool> {
    let tcp = TcpSocket::new_v4()?;
    tcp.set_reuseaddr(true)?;
    tcp.bind((Ipv4Addr::LOCALHOST, port).into())?;
    // The second table is missing where IPv6 is turned off.
    let udp = fs::read_to_string("/proc/thread-self/net/udp")?
        + &fs::read_to_string("/proc/thread-self/net/udp6").unwrap_or_default();
    Ok(!udp.contains(&format!(":{port:04X} ")))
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

    #[test]
    fn a_port_that_is_in_use_is_not_reserved() -> anyhow::Result<()> {
        let tcp = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let udp = std::net::UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
        assert!(take(tcp.local_addr()?.port()).is_none());
        assert!(take(udp.local_addr()?.port()).is_none());
        Ok(())
    }

    #[test]
    fn a_port_can_be_bound_at_once_while_other_threads_start_processes() -> anyhow::Result<()> {
        let binder = std::thread::spawn(|| {
            (0..1_000).try_for_each(|_| {
                let address = (Ipv4Addr::LOCALHOST, own_port()?);
                std::net::TcpListener::bind(address)?;
                std::net::UdpSocket::bind(address)?;
                anyhow::Ok(())
            })
        });
        while !binder.is_finished() {
            std::process::Command::new("true").status()?;
        }
        binder.join().unwrap()
    }
}
