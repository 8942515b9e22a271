//! Spreads the QUIC connections of one address over several sockets, each with an endpoint of its own.
//!
//! The kernel chooses a packet's socket by the first byte of its connection ID, and an endpoint issues only IDs that lead
//! to its own socket. A connection therefore keeps its endpoint when the client's address changes.

use std::{io, net::UdpSocket, time::Duration};

const ID_BYTES: usize = 8;

/// The place of an endpoint among those of its address, in the order in which their sockets were bound.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Place {
    pub index: u8,
    pub count: u8,
}

/// The IDs are random. quinn's own carry a hash whose key changes at every start, so packets of connections from
/// before a restart would be dropped without a reset.
impl quinn::ConnectionIdGenerator for Place {
    fn generate_cid(&mut self) -> quinn::ConnectionId {
        loop {
            let id = quinn::ConnectionId::new(&rand::random::<[u8; ID_BYTES]>());
            if self.validate(&id).is_ok() {
                return id;
            }
        }
    }

    /// The kernel steers a batch of datagrams by its first one. A reset for the others would end live connections.
    fn validate(&self, id: &quinn::ConnectionId) -> Result<(), quinn_proto::InvalidCid> {
        let is_own = id.first().is_some_and(|it| it % self.count == self.index);
        is_own.then_some(()).ok_or(quinn_proto::InvalidCid)
    }

    fn cid_len(&self) -> usize {
        ID_BYTES
    }

    fn cid_lifetime(&self) -> Option<Duration> {
        None
    }
}

/// Tells the kernel how to choose among the `count` sockets that share this one's port.
#[cfg(target_os = "linux")]
pub(crate) fn steer(socket: &UdpSocket, count: u8) -> io::Result<()> {
    use nix::libc::{
        BPF_A, BPF_ABS, BPF_ALU, BPF_B, BPF_JA, BPF_JMP, BPF_JSET, BPF_LD, BPF_MOD, BPF_RET,
        sock_filter, sock_fprog,
    };
    use nix::sys::socket::{setsockopt, sockopt::AttachReusePortCbpf};

    const LOAD_BYTE: u32 = BPF_LD | BPF_B | BPF_ABS;
    // The ID begins at byte 6 of a long header, whose first bit is set, and at byte 1 of a short one (RFC 8999).
    let program = [
        (LOAD_BYTE, 0, 0),
        (BPF_JMP | BPF_JSET, 0x80, 2),
        (LOAD_BYTE, 6, 0),
        (BPF_JMP | BPF_JA, 1, 0),
        (LOAD_BYTE, 1, 0),
        (BPF_ALU | BPF_MOD, u32::from(count), 0),
        (BPF_RET | BPF_A, 0, 0),
    ];
    let mut program = program.map(|(code, k, skipped_if_false)| sock_filter {
        code: u16::try_from(code).expect("an opcode has 16 bits"),
        jt: 0,
        jf: skipped_if_false,
        k,
    });
    let program = sock_fprog {
        len: u16::try_from(program.len()).expect("the program is short"),
        filter: program.as_mut_ptr(),
    };
    Ok(setsockopt(socket, AttachReusePortCbpf, &program)?)
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn steer(_: &UdpSocket, _: u8) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}
