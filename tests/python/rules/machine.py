"""Shares the machine with other tests, as `port.rs` and `scratch.rs` in `tests/src` do."""

import os
import shutil
import socket
from pathlib import Path

HOST = "127.0.0.1"
TMPFS = "/dev/shm"
MIN_FREE_BYTES = 4 << 30
LOWEST_PORT = 15_100
FIRST_OUTGOING_PORT = int(Path("/proc/sys/net/ipv4/ip_local_port_range").read_text().split()[0])

_untried = iter(range(LOWEST_PORT, FIRST_OUTGOING_PORT))


def own_port() -> int:
    """Reserves a port for TCP and UDP until this process exits."""
    for port in _untried:
        with (
            socket.socket(socket.AF_UNIX) as reservation,
            socket.socket() as tcp,
            socket.socket(type=socket.SOCK_DGRAM) as udp,
        ):
            try:
                reservation.bind(f"\0chat-tests-port-{port:091}")
                tcp.bind((HOST, port))
                udp.bind((HOST, port))
            except OSError:
                continue
            reservation.detach()
            return port
    raise RuntimeError(f"no port from {LOWEST_PORT} on is free for TCP and UDP")


def scratch_root() -> str | None:
    """Returns tmpfs if it has room, and otherwise None for the usual temporary folder."""
    has_room = os.access(TMPFS, os.W_OK) and shutil.disk_usage(TMPFS).free >= MIN_FREE_BYTES
    return TMPFS if has_room else None
