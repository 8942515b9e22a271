//! The causes for which a node refuses clients, each with its setting and its remedy.

use chat_proto::error::Code;

use super::Cause;

pub(crate) const MAX_CONNECTIONS: Cause = Cause {
    name: "max_connections",
    setting: "edge.max_connections",
    advice: "Raise edge.max_connections and the file descriptor limit, or add nodes.",
};

pub(crate) const MAX_HANDSHAKES: Cause = Cause {
    name: "max_handshakes",
    setting: "edge.handshakes_at_once",
    advice: "Too many connections have not authenticated yet. Raise edge.handshakes_at_once if \
             they are real clients.",
};

pub(crate) const ADDRESS_HANDSHAKES: Cause = Cause {
    name: "address_handshakes",
    setting: "edge.handshakes_per_address",
    advice: "If the address is a proxy, add it to edge.trusted_proxies. If it is a NAT gateway, \
             raise edge.handshakes_per_address.",
};

pub(crate) const ADDRESS_RATE: Cause = Cause {
    name: "address_rate",
    setting: "edge.connects_per_second",
    advice: "If the address is a proxy, add it to edge.trusted_proxies. If it is a NAT gateway, \
             raise edge.connects_per_second and edge.connects_burst.",
};

pub(crate) const OVERLOADED: Cause = Cause {
    name: "overloaded",
    setting: "edge.memory_bytes",
    advice: "The memory is full or the shard threads are behind; the log names which. Raise \
             edge.memory_bytes, or add CPU or a faster disk.",
};

pub(crate) const MEDIA_STORE: Cause = Cause {
    name: "media_store",
    setting: "media.url",
    advice: "Check that the media folder or bucket is reachable, has free space and accepts the keys.",
};

pub(crate) const DRAINING: Cause = Cause {
    name: "draining",
    setting: "",
    advice: "This is expected during a shutdown. Otherwise run `chatctl cluster undrain`.",
};

pub(crate) const ACCEPT_FAILED: Cause = Cause {
    name: "accept_failed",
    setting: "edge.max_connections",
    advice: "Raise the file descriptor limit (ulimit -n), or lower edge.max_connections.",
};

pub(crate) const HANDSHAKE_TIMEOUT: Cause = Cause {
    name: "handshake_timeout",
    setting: "edge.handshake_timeout_ms",
    advice: "Clients must finish TLS and send HELLO in time. Raise edge.handshake_timeout_ms for \
             slow networks.",
};

pub(crate) const TLS_HANDSHAKE: Cause = Cause {
    name: "tls_handshake",
    setting: "tls.certificate",
    advice: "Check that the certificate is valid, that it covers the name that clients use, and \
             that clients trust its CA.",
};

pub(crate) const TLS_NOT_CONFIGURED: Cause = Cause {
    name: "tls_not_configured",
    setting: "tls.certificate",
    advice: "Set tls.certificate and tls.key, or connect with ws://.",
};

pub(crate) const TLS_REQUIRED: Cause = Cause {
    name: "tls_required",
    setting: "tls.allow_plain",
    advice: "Connect with wss://, or set tls.allow_plain behind a proxy that terminates TLS.",
};

pub(crate) const HTTP_HEADER_SIZE: Cause = Cause {
    name: "http_header_size",
    setting: "edge.http_header_bytes",
    advice: "Browsers send all cookies of the site. Raise edge.http_header_bytes, or remove the \
             Cookie header at the proxy.",
};

pub(crate) const HTTP_REQUEST: Cause = Cause {
    name: "http_request",
    setting: "",
    advice: "Clients must open a WebSocket at /v1/ws. A proxy must use HTTP/1.1 and pass on the \
             Upgrade and Connection headers (docs/operations/proxies.md).",
};

pub(crate) const HTTP_PATH: Cause = Cause {
    name: "http_path",
    setting: "",
    advice: "Clients must use the path /v1/ws. Send health checks to the admin port.",
};

pub(crate) const ORIGIN: Cause = Cause {
    name: "origin",
    setting: "dev",
    advice: "Development mode accepts web pages from localhost only. Serve the page from there, \
             or run without --dev.",
};

pub(crate) const PROXY_PROTOCOL: Cause = Cause {
    name: "proxy_protocol",
    setting: "edge.proxy_protocol",
    advice: "Set edge.proxy_protocol and list the proxy in edge.trusted_proxies, or stop the \
             proxy from sending the PROXY protocol.",
};

pub(crate) const HELLO_REFUSED: Cause = Cause {
    name: "hello_refused",
    setting: "",
    advice: "The client's HELLO was refused with this error. docs/reference/protocol.md explains the codes.",
};

pub(crate) const FRAME_SIZE: Cause = Cause {
    name: "frame_size",
    setting: "limits.frame_bytes",
    advice: "Clients must send HELLO alone before WELCOME, with a token within \
             auth.token_bytes, and keep later frames within limits.frame_bytes.",
};

pub(crate) const SLOW_CONSUMER: Cause = Cause {
    name: "slow_consumer",
    setting: "edge.outbound_session_bytes",
    advice: "The client does not read or acknowledge its events in time. See also \
             edge.outbound_total_bytes and shards.slow_consumer_ms.",
};

pub(crate) const ADMIN_HEADER_SIZE: Cause = Cause {
    name: "admin_header_size",
    setting: "admin.http_header_bytes",
    advice: "Raise admin.http_header_bytes, or remove the Cookie header at the proxy.",
};

/// The cause behind the error code that closes a session. A routine close has none, and an
/// eviction is recorded by admission control.
pub(crate) const fn of_close(code: Code, is_welcomed: bool) -> Option<&'static Cause> {
    match code {
        Code::GoingAway | Code::Replaced | Code::TooManyConnections => None,
        Code::HelloTimeout => Some(&HANDSHAKE_TIMEOUT),
        Code::FrameTooLarge => Some(&FRAME_SIZE),
        Code::SlowConsumer => Some(&SLOW_CONSUMER),
        Code::Overloaded => Some(&OVERLOADED),
        _ if is_welcomed => None,
        _ => Some(&HELLO_REFUSED),
    }
}
