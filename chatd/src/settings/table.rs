//! The table of all settings: name, type, default, unit, bound and what it is for.

use std::{net::SocketAddr, path::PathBuf};

use ipnet::IpNet;

use super::push_credentials::PushCredentials;
use super::signer::Signer;
use super::value::{Bound, LogFormat, Loss, Raw, RestoreMode, Value};
use super::{Given, Origin, Problem};

/// The description of one setting, for the reference and for error messages.
#[derive(Debug)]
pub struct Row {
    /// `section.name`, or `name` at the top.
    pub key: &'static str,
    /// The unit of a number.
    pub unit: &'static str,
    /// The default as it would be written; empty for none.
    pub default: &'static str,
    /// What it may be.
    pub bound: Bound,
    /// What it is for.
    pub doc: &'static [&'static str],
}

const fn range(low: u64, high: u64) -> Bound {
    Bound::Range(low, high)
}

const fn words(words: &'static str) -> Bound {
    Bound::Words(words)
}

fn read<T: Value>(row: &'static Row, given: &Given, problems: &mut Vec<Problem>) -> T {
    let default = || {
        let raw = Raw::Text(row.default.into());
        T::read(&raw, row.bound).expect("a test reads every default")
    };
    let Some((raw, origin)) = given.0.get(row.key) else {
        return default();
    };
    if row.key == "backup.max_age_s" && raw.may_mean_months() {
        problems.push(Problem::Value {
            origin: Origin::clone(origin),
            key: row.key,
            given: raw.shown(),
            wanted: "written in days, such as 180d, or in minutes, such as 6min".into(),
        });
        return default();
    }
    let value = raw.in_unit(row.unit);
    value
        .and_then(|raw| T::read(&raw, row.bound))
        .unwrap_or_else(|| {
            problems.push(Problem::Value {
                origin: Origin::clone(origin),
                key: row.key,
                given: raw.shown(),
                wanted: row.bound.shown(row.unit),
            });
            default()
        })
}

macro_rules! settings {
    (
        {$($(#[doc = $top_doc:literal])+ $top:ident: $top_type:ty = $top_default:literal, $top_unit:literal, $top_bound:expr;)*}
        $($(#[doc = $section_doc:literal])+ $section:ident $Section:ident {
            $($(#[doc = $doc:literal])+ $name:ident: $type:ty = $default:literal, $unit:literal, $bound:expr;)*
        })*
    ) => {
        /// All settings, checked.
        #[derive(Clone, Debug)]
        pub struct Settings {
            $($(#[doc = $top_doc])+ pub $top: $top_type,)*
            $($(#[doc = $section_doc])+ pub $section: $Section,)*
        }

        $($(#[doc = $section_doc])+
        #[derive(Clone, Debug)]
        pub struct $Section {
            $($(#[doc = $doc])+ pub $name: $type,)*
        })*

        /// Every setting, in the order of the documentation.
        pub static TABLE: &[Row] = &[
            $(Row {
                key: stringify!($top),
                unit: $top_unit,
                default: $top_default,
                bound: $top_bound,
                doc: &[$($top_doc),+],
            },)*
            $($(Row {
                key: concat!(stringify!($section), ".", stringify!($name)),
                unit: $unit,
                default: $default,
                bound: $bound,
                doc: &[$($doc),+],
            },)*)*
        ];

        /// Sections and what they are about.
        pub static SECTIONS: &[(&str, &[&str])] =
            &[$((stringify!($section), &[$($section_doc),+]),)*];

        impl Settings {
            pub(super) fn build(given: &Given, problems: &mut Vec<Problem>) -> Self {
                let mut rows = TABLE.iter();
                let mut next = || rows.next().expect("the table has a row for each field");
                Self {
                    $($top: read(next(), given, problems),)*
                    $($section: $Section {
                        $($name: read(next(), given, problems),)*
                    },)*
                }
            }
        }
    };
}

settings! {{
    /// The data directory, which holds the WAL, the segments and the node's identity. It is created
    /// if it is missing, and only one process can use it.
    data: PathBuf = "./chatd-data", "", words("a path");
    /// Lets a standalone node start with an empty data directory, although `backup.url` or `media.url` shows an
    /// earlier store.
    allow_empty_start: bool = "false", "", words("true or false");
    /// Addresses for clients: WebSocket over TCP and QUIC over UDP on the same port. `[::]` also
    /// accepts IPv4, unless an IPv4 address with the same port is listed.
    listen: Vec<SocketAddr> = "127.0.0.1:7443", "", words("addresses like 127.0.0.1:7443, separated by commas");
    /// Development mode: `dev:<name>` is a valid token, and a certificate is generated in
    /// `<data>/tls`. Every address must be on loopback.
    dev: bool = "false", "", words("true or false");
    }

    /// The port for operators: health, metrics, the state of the cluster.
    admin Admin {
        /// Address of the admin port. Off loopback it needs `admin.token_file`.
        listen: SocketAddr = "127.0.0.1:7444", "", words("an address like 127.0.0.1:7444");
        /// File with the bearer token that `/v1` and `/metrics` then require. The token is the first
        /// line, of at least 16 bytes. The file is reloaded every 2 s.
        token_file: Option<PathBuf> = "", "", words("a path");
        /// File with a read-only bearer token, which is accepted for `GET` requests and
        /// `/metrics`. It has the same format, is reloaded too, and needs `admin.token_file`.
        read_token_file: Option<PathBuf> = "", "", words("a path");
        /// Certificate chain (PEM) of the admin port; read again when it changes. With it,
        /// other machines get nothing but `/healthz` and `/readyz` without TLS.
        certificate: Option<PathBuf> = "", "", words("a path");
        /// Its private key (PEM).
        key: Option<PathBuf> = "", "", words("a path");
        /// Whether other machines may read without TLS when there is no certificate, such as a proxy that terminates it.
        allow_plain: bool = "false", "", words("true or false");
        /// Names under which the admin port is reached, as requests give them in `Host`.
        /// Addresses and `localhost` always pass; another name is answered with 421, so
        /// that no web page can point a name of its own at this port.
        hosts: Vec<String> = "", "", words("names, separated by commas");
        /// Maximum size of a request's headers, including cookies. Beyond it the answer is HTTP 431.
        http_header_bytes: usize = "65536", "bytes", range(8_192, 1_048_576);
    }

    /// The server API, with which an app's backend manages users, groups, messages and webhooks.
    api ApiSettings {
        /// Address of the server API, by convention on port 7446. Without it the API is off, except with
        /// `dev`: that uses port 7446 if clients use 7443, and otherwise a free port, which is logged.
        listen: Option<SocketAddr> = "", "", words("an address like 127.0.0.1:7446");
        /// Certificate chain (PEM) of the server API, instead of `tls.certificate`. It is reloaded when
        /// it changes.
        certificate: Option<PathBuf> = "", "", words("a path");
        /// Its private key (PEM).
        key: Option<PathBuf> = "", "", words("a path");
        /// Whether other machines may call the API without TLS, such as a proxy that terminates it.
        allow_plain: bool = "false", "", words("true or false");
        /// Ed25519 private key (PEM) that signs the tokens which the API issues. Use the same key on
        /// every node. It is reloaded when it changes.
        signing_key_file: Option<PathBuf> = "", "", words("a path");
        /// Requests per second that this node accepts from one app, with a burst of two seconds. Each
        /// full KiB of a body counts as one more request. 0 means no limit.
        requests_per_second: u32 = "5000", "", range(0, 10_000_000);
    }

    /// Uploaded images, files and voice notes. Use the same values on every node.
    media MediaSettings {
        /// Whether users may upload and download files.
        enabled: bool = "true", "", words("true or false");
        /// Where files are stored: a folder, or a bucket like `s3://bucket/prefix`. Without it a standalone node uses
        /// `<data>/media`, and a cluster stores no files. All nodes must see the same folder.
        url: Option<String> = "", "", words("an absolute path, or an s3://, az:// or gs:// URL");
        /// The S3 server, if it is not AWS.
        s3_endpoint: Option<String> = "", "", words("an http:// or https:// URL");
        /// The address by which clients and the CDN reach the S3 server, if it is not `media.s3_endpoint`.
        s3_public_endpoint: Option<String> = "", "", words("an http:// or https:// URL");
        /// The bucket's region. The default is `AWS_REGION`.
        s3_region: Option<String> = "", "", words("a name like eu-west-1");
        /// File with the access key ID. The default is `AWS_ACCESS_KEY_ID`.
        s3_access_key_file: Option<PathBuf> = "", "", words("a path");
        /// File with the secret access key. The default is `AWS_SECRET_ACCESS_KEY`.
        s3_secret_key_file: Option<PathBuf> = "", "", words("a path");
        /// CA certificates (PEM) to trust for the S3 server, instead of the system's.
        s3_ca_file: Option<PathBuf> = "", "", words("a path");
        /// Whether to ask the cloud's metadata service for keys if none are set.
        s3_instance_credentials: bool = "false", "", words("true or false");
        /// The KMS key with which S3 encrypts new objects (SSE-KMS). Unset: the bucket's default.
        s3_kms_key_id: Option<String> = "", "", words("a key ID or an ARN");
        /// The Azure storage account.
        azure_account: Option<String> = "", "", words("a name");
        /// File with the Azure storage account's key. Unset: workload identity.
        azure_key_file: Option<PathBuf> = "", "", words("a path");
        /// The address of the Azure Blob service. Unset: the account's in the public cloud.
        azure_endpoint: Option<String> = "", "", words("an http:// or https:// URL");
        /// File with the JSON key of a Google service account. Unset: workload identity.
        gcs_key_file: Option<PathBuf> = "", "", words("a path");
        /// The address of Google Cloud Storage. Unset: its public one.
        gcs_endpoint: Option<String> = "", "", words("an http:// or https:// URL");
        /// The address of the client port in the URLs that messages keep. Without it a URL has the address
        /// to which its uploader was connected.
        public_url: Option<String> = "", "", words("a URL like https://chat.example.com");
        /// A CDN or caching proxy in front of the store, to which downloads are redirected.
        cdn_url: Option<String> = "", "", words("a URL like https://cdn.example.com");
        /// Maximum size of a file.
        file_bytes: u64 = "2147483648", "bytes", range(1, 34_359_738_368);
        /// Maximum size of all files and unfinished uploads of one user.
        quota_bytes: u64 = "10737418240", "bytes", range(1, 1_125_899_906_842_624);
        /// How long a signed URL is valid, and how long caches may keep a file.
        url_lifetime_s: u64 = "3600", "s", range(1, 604_800);
        /// An upload that is not finished within this time is removed.
        upload_timeout_s: u64 = "86400", "s", range(1, 2_592_000);
        /// Whether a file that its user has sent is deleted once nothing names it.
        expire_with_messages: bool = "true", "", words("true or false");
    }

    /// The removal of erased users and deleted messages from the disks.
    erase EraseSettings {
        /// Time within which the data must have left every node's disk. The nodes begin to rewrite
        /// their data after a quarter of it. Use the same value on every node.
        deadline_s: u64 = "2592000", "s", range(4, 31_536_000);
    }

    /// The delivery of webhooks.
    webhooks WebhookSettings {
        /// Whether webhooks may use `http://`, loopback and private networks. The default is `true` with
        /// `dev`, and otherwise `false`. Link-local and metadata addresses are always refused.
        allow_private: Option<bool> = "", "", words("true or false");
        /// CA certificates (PEM) to trust for webhooks and Web Push instead of the system's.
        ca_file: Option<PathBuf> = "", "", words("a path");
        /// Maximum number of requests that this node has in flight to one endpoint. It begins with 32,
        /// and has fewer while the endpoint struggles.
        concurrency: usize = "384", "", range(1, 4_096);
    }

    /// Notifications through Web Push, APNs and FCM.
    push PushSettings {
        /// P-256 private key (PEM) that identifies the cluster to push services (VAPID). It turns Web
        /// Push on. Use the same key on every node; a new key voids all subscriptions.
        vapid_key_file: Option<PathBuf> = "", "", words("a path");
        /// How push services can reach the operator. It is required with `push.vapid_key_file`.
        contact: Option<String> = "", "", words("a mailto: or https: URL");
        /// Whether push URLs may use `http://`, loopback and private networks. Users choose these URLs.
        allow_private: bool = "false", "", words("true or false");
        /// Maximum number of push requests that this node has in flight. One push service gets at most
        /// half of them, one user an eighth up to 32, and one device 4.
        concurrency: usize = "512", "", range(1, 16_384);
        /// The `.p8` file of an APNs authentication key. It turns APNs on, and needs the next three settings.
        apns_key_file: Option<PathBuf> = "", "", words("a path");
        /// The ID of that key.
        apns_key_id: Option<String> = "", "", words("10 letters and digits");
        /// The ID of the Apple developer team.
        apns_team_id: Option<String> = "", "", words("10 letters and digits");
        /// The bundle ID of the iOS app.
        apns_topic: Option<String> = "", "", words("a name like com.example.chat");
        /// The APNs server. Development builds of an app need `https://api.sandbox.push.apple.com`.
        apns_url: String = "https://api.push.apple.com", "", words("a URL");
        /// The JSON key of a service account that may send with Firebase Cloud Messaging. It turns FCM on.
        fcm_key_file: Option<PathBuf> = "", "", words("a path");
        /// The FCM server.
        fcm_url: String = "https://fcm.googleapis.com", "", words("a URL");
        /// The apps to which the APNs and FCM credentials belong, or `*` for all. Without it they serve the app `default`. The devices of
        /// other apps are reported in the `push.needed` webhook.
        native_apps: Vec<String> = "", "", words("names, separated by commas");
        /// The credentials of single apps, which replace those above. An entry has `app`, optionally `name`, and
        /// `fcm_key_file` or the `apns_` settings, as in `app=shop; fcm_key_file=/keys/shop.json`.
        credentials: Vec<PushCredentials> = "", "", words("entries like app=shop; fcm_key_file=/keys/shop.json, separated by commas");
        /// Whether APNs and FCM notifications show the start of the text, which the providers can then read.
        native_preview: bool = "false", "", words("true or false");
    }

    /// Client authentication. Set `jwks_file` or `jwks_url`, unless `dev` or `api.signing_key_file` is set.
    auth Auth {
        /// File with the public keys (JWKS) that verify tokens. It is reloaded when it changes.
        jwks_file: Option<PathBuf> = "", "", words("a path");
        /// URL of the JWKS. Redirects are not followed.
        jwks_url: Option<String> = "", "", words("an https:// address");
        /// CA certificates (PEM) to trust for `jwks_url` instead of the system's.
        jwks_ca_file: Option<PathBuf> = "", "", words("a path");
        /// Refresh interval of `jwks_url`. An unknown key triggers an earlier refresh.
        jwks_every_s: u64 = "300", "s", range(10, 86_400);
        /// Timeout of one fetch of `jwks_url`, including the DNS lookup.
        jwks_timeout_ms: u64 = "15000", "ms", range(100, 120_000);
        /// Maximum size of the JWKS.
        jwks_bytes: usize = "1048576", "bytes", range(1_024, 16_777_216);
        /// Maximum number of keys in the JWKS.
        jwks_keys: usize = "1000", "", range(1, 100_000);
        /// Maximum size of a key's `kid`. A key with a longer one is skipped.
        kid_bytes: usize = "1024", "bytes", range(1, 16_384);
        /// Maximum size of a token. An unauthenticated connection may send 8 KiB more than this.
        token_bytes: usize = "32768", "bytes", range(1_024, 524_288);
        /// Maximum size of a token's `sub`. Above 128 bytes, its hash is the user's name.
        subject_bytes: usize = "1024", "bytes", range(1, 16_384);
        /// Accepted audiences. A token's `aud`, or a Cognito access token's `client_id`, must name one.
        audience: Vec<String> = "chat", "", words("names, separated by commas");
        /// Accepted issuers. `jwks_url` needs it. Without it, `iss` is not checked.
        issuer: Vec<String> = "", "", words("names, separated by commas");
        /// Which key or issuer may sign for which app: `shop=kid:key-1` or
        /// `shop=iss:https://id.example`, with `*` for every app. A token that no rule covers is
        /// BAD_TOKEN. Without rules, these keys sign only for the app `default`.
        apps: Vec<Signer> = "", "", words("rules like shop=kid:key-1, separated by commas");
        /// Concurrent token verifications. 0 is one less than the number of workers.
        logins_at_once: usize = "0", "", range(0, 1_024);
    }

    /// TLS for clients. QUIC needs a certificate.
    tls Tls {
        /// Certificate chain (PEM). It is reloaded when it changes.
        certificate: Option<PathBuf> = "", "", words("a path");
        /// Its private key, PEM.
        key: Option<PathBuf> = "", "", words("a path");
        /// Whether to accept WebSocket without TLS, as behind a proxy that terminates TLS. Unset:
        /// only if every address is on loopback.
        allow_plain: Option<bool> = "", "", words("true or false");
    }

    /// Client connections.
    edge Edge {
        /// Threads for sockets; 0 is one per core.
        workers: usize = "0", "", range(0, 1_024);
        /// Maximum client connections. Beyond it, WebSocket gets HTTP 503 and QUIC is refused. The file
        /// descriptor limit also caps those over TCP. Unset: one for each 96 KiB of `edge.memory_bytes`,
        /// and at least 10000.
        max_connections: Option<usize> = "", "", range(1, 10_000_000);
        /// Maximum unauthenticated connections. At the limit, the oldest one without a HELLO is
        /// evicted. Above half of it, QUIC clients must validate their address.
        handshakes_at_once: usize = "4096", "", range(1, 1_000_000);
        /// Maximum unauthenticated connections from one address (IPv6: one /64).
        handshakes_per_address: usize = "256", "", range(1, 1_000_000);
        /// Slots of `max_connections` reserved for authenticated clients. Unset: a tenth.
        reserved: Option<usize> = "", "", range(0, 10_000_000);
        /// Time for TLS, the session stream and HELLO. A WebSocket has it once for TLS and its upgrade, and again for HELLO.
        handshake_timeout_ms: u64 = "5000", "ms", range(100, 60_000);
        /// Maximum size of the headers of a WebSocket upgrade, including cookies. Beyond it the
        /// answer is HTTP 431.
        http_header_bytes: usize = "65536", "bytes", range(8_192, 1_048_576);
        /// Networks of proxies. They are exempt from the per-address limits, which apply instead to
        /// the client address that they forward. docs/operations/proxies.md has examples.
        trusted_proxies: Vec<IpNet> = "127.0.0.0/8,::1/128", "", words("networks like 10.1.0.0/16 or addresses, separated by commas");
        /// Whether a trusted proxy may begin a TCP connection with a PROXY protocol header (v1 or
        /// v2). Enable it only if the proxies send one, or else a client can forge it.
        proxy_protocol: bool = "false", "", words("true or false");
        /// Whether `X-Forwarded-For` from a trusted proxy gives the client address. Unset: only on
        /// connections without TLS, because a proxy that passes TLS through cannot set the header.
        forwarded_for: Option<bool> = "", "", words("true or false");
        /// Whether the client port serves the web chat at `/`. Unset: only with `--dev`.
        web: Option<bool> = "", "", words("true or false");
        /// Rate limit on new connections from one address (IPv6: one /64).
        connects_per_second: u32 = "50", "1/s", range(1, 1_000_000);
        /// Burst of new connections from one address.
        connects_burst: u32 = "500", "", range(1, 1_000_000);
        /// Memory limit of the process, without mapped files. Near it the node flushes early and
        /// sheds load, and above it refuses connections. 0 is three quarters of the machine's
        /// memory or of the lowest cgroup limit (v1 or v2), whichever is less. A value above a cgroup's
        /// limit counts as 0.
        memory_bytes: u64 = "0", "bytes", range(0, 1_000_000_000_000_000);
        /// The memory request of the pod. Without a memory limit, the caches are sized from it. It never
        /// causes a refusal. 0 is none.
        memory_request_bytes: u64 = "0", "bytes", range(0, 1_000_000_000_000_000);
        /// Send and receive buffers of each UDP socket, of which an address has up to 8. The node warns if the kernel caps them.
        udp_buffer_bytes: usize = "4194304", "bytes", range(65_536, 1_073_741_824);
        /// Maximum unsent data for one client. Beyond it the client is closed as SLOW_CONSUMER.
        outbound_session_bytes: usize = "8388608", "bytes", range(262_144, 1_000_000_000);
        /// Maximum unsent data for all clients. Beyond it those with the most are closed.
        /// It is at most 1/6 of the memory limit.
        outbound_total_bytes: usize = "268435456", "bytes", range(1_048_576, 1_000_000_000_000);
        /// Heartbeat interval of WebSocket clients. The node pings a client that is silent for 1.5
        /// times as long, and that time must be below the idle timeout of every proxy.
        websocket_heartbeat_ms: u32 = "25000", "ms", range(1_000, 600_000);
        /// Heartbeat interval of QUIC clients.
        quic_heartbeat_ms: u32 = "25000", "ms", range(1_000, 30_000);
        /// Address at which clients reach this node directly. A node that shuts down redirects its
        /// clients there. Unset: the first address of `listen`, unless that is a wildcard, or is on
        /// loopback while `peer.listen` is not.
        advertise: Option<String> = "", "", words("host:port");
        /// Whether to allow QUIC connection migration. docs/operations/security.md gives the amplification
        /// limit.
        quic_moves: bool = "true", "", words("true or false");
        /// How long a graceful shutdown or a drain waits for clients to leave before it closes their
        /// connections. Unset: 10,000, or 1,000 with `dev`.
        drain_timeout_ms: Option<u64> = "", "ms", range(0, 600_000);
        /// The window in which clients reconnect after GOAWAY.
        reconnect_within_ms: u32 = "5000", "ms", range(0, 600_000);
        /// How many clients this node asks each second to reconnect to a node that has returned or
        /// joined. 0 turns that off.
        rebalance_per_second: u32 = "100", "1/s", range(0, 100_000);
    }

    /// Rate limits and other limits per client. docs/operations/rate-limits.md explains them.
    limits LimitSettings {
        /// Longest frame from a client.
        frame_bytes: u32 = "262144", "bytes", range(66_000, 1_048_576);
        /// Rate limit of one device, in plain SENDs. Other requests count by their cost.
        sends_per_second: u32 = "100", "1/s", range(1, 1_000_000);
        /// Burst of one device, in plain SENDs.
        sends_burst: u32 = "200", "", range(1, 1_000_000);
        /// Rate limit of a user's devices together, as a multiple of the device limit.
        user_devices: u32 = "2", "", range(1, 100);
        /// Rate limit of one app and its backend in the whole cluster, in plain SENDs; 0 is unlimited. Each live
        /// node allows an equal share, with a burst of twice that.
        app_sends_per_second: u32 = "0", "1/s", range(0, 1_000_000_000);
        /// Rate limit on the inboxes that one user creates by naming others. Every user named in
        /// GROUP_CREATE or GROUP_ADD counts. Requests in flight are not counted yet and can exceed
        /// it.
        new_inboxes_per_hour: u32 = "5000", "1/h", range(1, 1_000_000_000);
        /// Users whose presence one session follows.
        presence_subscriptions: u32 = "1000", "", range(0, 10_000);
        /// Entries in one page.
        history_page: u32 = "200", "", range(1, 200);
        /// Maximum pending requests of one session.
        in_flight: u32 = "256", "", range(1, 4_096);
        /// Initial event credits of a session.
        event_credits: u32 = "512", "", range(1, 4_096);
        /// Initial page credits of a session.
        bulk_credits: u32 = "16", "", range(1, 256);
    }

    /// Mutual TLS (mTLS) between nodes. A certificate from `peer.ca` gives access to all data, so
    /// that CA must sign nothing else.
    peer PeerSettings {
        /// Address for other nodes.
        listen: SocketAddr = "127.0.0.1:7445", "", words("an address like 0.0.0.0:7445");
        /// Address at which other nodes reach this one. A name is resolved for each connection.
        /// Unset: `peer.listen`.
        advertise: Option<String> = "", "", words("host:port");
        /// This node's certificate chain (PEM). Its first DNS name identifies the node and must not
        /// change. The certificate, key and CA files are reloaded when they change.
        certificate: Option<PathBuf> = "", "", words("a path");
        /// Its private key, PEM.
        key: Option<PathBuf> = "", "", words("a path");
        /// CA certificates (PEM) for peers. List two during a CA rotation.
        ca: Vec<PathBuf> = "", "", words("paths, separated by commas");
        /// This node's failure domain. Bootstrap spreads each shard's replicas across zones.
        zone: Option<String> = "", "", words("a name");
    }

    /// Shard threads, timers and memtables.
    shards ShardSettings {
        /// Shard threads; 0 is one for two cores.
        threads: usize = "0", "", range(0, 256);
        /// ACKs and MARKs go into a shard's log at most this often.
        ack_flush_ms: u64 = "200", "ms", range(1, 10_000);
        /// Time after which unconfirmed outbox entries are resent.
        outbox_resend_ms: u64 = "1000", "ms", range(50, 60_000);
        /// Minimum interval between presence updates.
        presence_coalesce_ms: u64 = "1000", "ms", range(10, 60_000);
        /// Time after which a lagging session that sends no CREDIT or ACK is closed.
        slow_consumer_ms: u64 = "30000", "ms", range(1_000, 600_000);
        /// Bytes applied to a shard after which it is flushed to segments.
        flush_bytes: u64 = "16777216", "bytes", range(65_536, 1_073_741_824);
        /// Budget for the unflushed data of all shards. Beyond it the largest are flushed. A larger
        /// budget gives fewer segments and a longer recovery. Unset: 1/64 of `edge.memory_bytes` or 256 KiB
        /// for each shard, whichever is more, from 48 MiB to 1 GiB. It is at most 1/8 of `edge.memory_bytes`,
        /// and at most 4 MiB for each shard, or 256 MiB with fewer than 64.
        memory_bytes: Option<u64> = "", "bytes", range(1_048_576, 1_099_511_627_776);
    }

    /// The write-ahead log (WAL) and the segments. Default sizes are derived at every start from
    /// the size of the data volume, rounded to a power of two from 256 MiB to 8 GiB. An explicit
    /// value takes precedence.
    log LogSettings {
        /// Size of the data volume, for a volume that shares a larger file system. The smaller of this
        /// and the file system's size counts; 0 is the file system's size. It selects defaults and is
        /// not a quota. A volume below 256 MiB (a file system below 210 MiB) is refused unless
        /// `log.file_bytes` and `log.stop_free_bytes` are set.
        volume_bytes: u64 = "0", "bytes", range(0, 9_223_372_036_854_775_807);
        /// Bytes of one log file. The largest entry must fit into half of one. Unset: 1/128 of the
        /// volume, from 4 MiB to 64 MiB; more if `cluster.shards` or `limits.frame_bytes` need it, and
        /// at most a sixth of `log.budget_bytes`.
        file_bytes: Option<u64> = "", "bytes", range(4_194_304, 1_073_741_824);
        /// Preallocated WAL files. Unset: 2, and 1 on a volume of 256 MiB.
        pool_files: Option<usize> = "", "", range(1, 64);
        /// Maximum size of the WAL. At the limit, SENDs get OVERLOADED until shards are flushed.
        /// Unset: 1/8 of the volume, from 32 MiB to 1 GiB, and at least six files. With more than 64 shards and a volume of over 64 GiB it grows to
        /// 16 MiB for each, up to 4 GiB and 1/64 of the volume.
        budget_bytes: Option<u64> = "", "bytes", range(25_165_824, 1_099_511_627_776);
        /// Free bytes on the disk below which SENDs are answered DISK_FULL. Unset: 1/32 of the
        /// volume, from 16 MiB to 256 MiB, and at most `log.resume_free_bytes`.
        stop_free_bytes: Option<u64> = "", "bytes", range(0, 1_099_511_627_776);
        /// Free disk space at which SENDs are accepted again. Unset: 1/16 of the volume, from 32
        /// MiB to 512 MiB, and at least `log.stop_free_bytes`.
        resume_free_bytes: Option<u64> = "", "bytes", range(0, 1_099_511_627_776);
        /// Disk space reserved, in files of 16 MiB, so that flushes can finish on a full disk. 0 is
        /// none. Unset: 1/64 of the volume, from 16 MiB to 128 MiB.
        ballast_bytes: Option<u64> = "", "bytes", range(0, 1_099_511_627_776);
        /// Whether segments are compressed.
        compression: bool = "true", "", words("true or false");
        /// Size of the cache of decompressed blocks. Unset: 1/16 of `edge.memory_bytes`, from 8 MiB to
        /// 4 GiB.
        cache_bytes: Option<usize> = "", "bytes", range(0, 1_099_511_627_776);
        /// Size of the cache of small rows, such as profiles and the heads of inboxes. Unset: the same
        /// as for `log.cache_bytes`.
        row_cache_bytes: Option<usize> = "", "bytes", range(0, 1_099_511_627_776);
        /// For measurements: a file that gets the size of every write of the log.
        trace_writes: Option<PathBuf> = "", "", words("a path");
    }

    /// The background merging of segments.
    compaction Compaction {
        /// Pace of this node's merges. 0 pauses them, and then retention frees no disk space. Unset: 64 MiB for each
        /// compaction thread.
        bytes_per_second: Option<u64> = "", "bytes", range(0, 1_000_000_000_000);
        /// Maximum size of the output of a merge that this node plans. Unset: a 64th of the
        /// volume.
        max_run_bytes: Option<u64> = "", "bytes", range(1_048_576, 1_000_000_000_000);
    }

    /// The background scrub. Every replica verifies the checksums of its segments, and a corrupt
    /// segment is fetched again from another replica.
    scrub ScrubSettings {
        /// Read rate of the scrub, for the whole node. 0 turns it off; corruption that a read finds
        /// is still repaired.
        bytes_per_second: u64 = "4194304", "bytes/s", range(0, 10_737_418_240);
    }

    /// Online backups. Use the same values on every node. docs/operations/backup.md explains them.
    backup BackupSettings {
        /// Where backups go: a bucket like `s3://bucket/prefix`, or a folder that all nodes share.
        url: Option<String> = "", "", words("an absolute path, or an s3://, az:// or gs:// URL");
        /// The address of an S3 service other than AWS. Unset: `AWS_ENDPOINT_URL`.
        s3_endpoint: Option<String> = "", "", words("an http:// or https:// address");
        /// The bucket's region. Unset: `AWS_REGION`.
        s3_region: Option<String> = "", "", words("a name");
        /// File with the access key ID. Unset: `AWS_ACCESS_KEY_ID`.
        s3_access_key_file: Option<PathBuf> = "", "", words("a path");
        /// File with the secret access key. Unset: `AWS_SECRET_ACCESS_KEY`.
        s3_secret_key_file: Option<PathBuf> = "", "", words("a path");
        /// CA certificates (PEM) to trust for the S3 service, instead of the system's.
        s3_ca_file: Option<PathBuf> = "", "", words("a path");
        /// The KMS key with which S3 encrypts new objects (SSE-KMS). Unset: the bucket's default.
        s3_kms_key_id: Option<String> = "", "", words("a key ID or an ARN");
        /// The Azure storage account.
        azure_account: Option<String> = "", "", words("a name");
        /// File with the Azure storage account's key. Unset: workload identity.
        azure_key_file: Option<PathBuf> = "", "", words("a path");
        /// The address of the Azure Blob service. Unset: the account's in the public cloud.
        azure_endpoint: Option<String> = "", "", words("an http:// or https:// URL");
        /// File with the JSON key of a Google service account. Unset: workload identity.
        gcs_key_file: Option<PathBuf> = "", "", words("a path");
        /// The address of Google Cloud Storage. Unset: its public one.
        gcs_endpoint: Option<String> = "", "", words("an http:// or https:// URL");
        /// File with the keys that encrypt backups, one of at least 32 characters on each line. The first
        /// encrypts, and all decrypt. It needs feature level 5.
        encryption_keys_file: Option<PathBuf> = "", "", words("a path");
        /// Whether a backup includes the media files. Unset: it does, in a cluster from feature level 7 on.
        media: Option<bool> = "", "", words("true or false");
        /// Pace of this node's uploads and verifications. 0 is no limit.
        bytes_per_second: u64 = "33554432", "bytes", range(0, 1_000_000_000_000);
        /// The time between two automatic backups. 0 turns them off. They need feature level 7.
        interval_s: u64 = "300", "s", range(0, 31_536_000);
        /// How many automatic backups stay, and how many requested ones. 0 keeps those of the last hour if old backups thin
        /// out. Without any count, automatic ones thin out to 24 hours and 30 days, and requested ones stay.
        keep_last: u32 = "0", "", range(0, 1_000_000);
        /// Also keep the newest backup of each of this many hours (UTC). `backup.max_age_s` still applies.
        keep_hourly: u32 = "0", "", range(0, 1_000_000);
        /// Also keep the newest backup of each of this many days (UTC). `backup.max_age_s` still applies.
        keep_daily: u32 = "0", "", range(0, 1_000_000);
        /// The age at which a backup is deleted after a new one. 0 is no limit.
        max_age_s: u64 = "0", "s", range(0, 3_153_600_000);
        /// The time between two verifications of the newest backup. 0 turns them off. It needs feature level 6.
        verify_interval_s: u64 = "86400", "s", range(0, 31_536_000);
        /// The duration of the cluster's lease in `backup.url` and `media.url`. A restored cluster waits
        /// this long before it replaces this one.
        lease_s: u64 = "20", "s", range(1, 3_600);
    }

    /// The backup from which a new cluster starts. It is ignored once the restore is complete, and
    /// refused on a node that has other data.
    restore RestoreSettings {
        /// The `backup.url` of the cluster that made the backup.
        url: Option<String> = "", "", words("an absolute path, or an s3://, az:// or gs:// URL");
        /// The ID of the backup. If no other cluster backs up there, `latest` is the newest one, and a time is the newest
        /// one that began at or before it.
        backup: String = "latest", "", words("a backup's ID, latest, or a time like 2027-01-08T14:05:00Z");
        /// A `copy` changes nothing of its source until it is promoted. A `replacement` takes over when the source's
        /// lease has expired. This also applies to disk snapshots.
        mode: RestoreMode = "copy", "", words("copy or replacement");
        /// Whether the revocations, bans and deletions since the backup are repeated. Erasures always are.
        repeat_removals: bool = "true", "", words("true or false");
        /// Whether the node starts without a restore if it has data, or if `restore.url` holds no backup.
        optional: bool = "false", "", words("true or false");
        /// What the restore may do without if it is damaged. Such a shard starts empty, and lost
        /// erasures and removals are not repeated.
        accept_loss: Vec<Loss> = "", "", words("a list of shards from 1 on and the word erasures, such as 2,3");
        /// The address of the S3 service. Unset: `backup.s3_endpoint`.
        s3_endpoint: Option<String> = "", "", words("an http:// or https:// address");
        /// The bucket's region. Unset: `backup.s3_region`.
        s3_region: Option<String> = "", "", words("a name");
        /// File with the access key ID. Unset: `backup.s3_access_key_file`.
        s3_access_key_file: Option<PathBuf> = "", "", words("a path");
        /// File with the secret access key. Unset: `backup.s3_secret_key_file`.
        s3_secret_key_file: Option<PathBuf> = "", "", words("a path");
        /// CA certificates (PEM) to trust for the S3 service. Unset: `backup.s3_ca_file`.
        s3_ca_file: Option<PathBuf> = "", "", words("a path");
        /// The Azure storage account. Unset: `backup.azure_account`.
        azure_account: Option<String> = "", "", words("a name");
        /// File with the Azure storage account's key. Unset: `backup.azure_key_file`.
        azure_key_file: Option<PathBuf> = "", "", words("a path");
        /// The address of the Azure Blob service. Unset: `backup.azure_endpoint`.
        azure_endpoint: Option<String> = "", "", words("an http:// or https:// URL");
        /// File with the JSON key of a Google service account. Unset: `backup.gcs_key_file`.
        gcs_key_file: Option<PathBuf> = "", "", words("a path");
        /// The address of Google Cloud Storage. Unset: `backup.gcs_endpoint`.
        gcs_endpoint: Option<String> = "", "", words("an http:// or https:// URL");
        /// File with the keys that decrypt the backup. Unset: `backup.encryption_keys_file`.
        encryption_keys_file: Option<PathBuf> = "", "", words("a path");
    }

    /// The background audit, in which each leader reads its inboxes and counts missing events.
    audit AuditSettings {
        /// Read rate of the audit.
        events_per_second: u64 = "500", "1/s", range(1, 10_000_000);
    }

    /// Logs on standard error. They never contain tokens or message content.
    logging Logging {
        /// Lines for people, or JSON for a collector. With `json` the start announcement on standard
        /// output, fatal errors and panics are JSON lines too.
        format: LogFormat = "text", "", words("text or json");
        /// Log level, overall or per module: `off`, `error`, `warn` (or `warning`), `info`, `debug` or
        /// `trace`. Without an overall level, the other modules log at `warn`.
        filter: String = "info", "", words("a filter like info or chatd=debug,info");
        /// Where the audit log of the server API and the admin API goes. SIGHUP reopens a file. Unset: stderr,
        /// without the reads.
        audit: Option<PathBuf> = "", "", words("stderr, off, or a path with a slash");
    }

    /// Cluster-wide settings. A node that starts with a changed limit applies it to the whole cluster. `name`,
    /// `replicas` and `shards` describe a new cluster.
    cluster Cluster {
        /// Addresses for peer discovery. One name may resolve to all nodes. If it is set, an empty
        /// data directory awaits `chatctl cluster bootstrap`, `add` or `replace`, and a standalone
        /// node becomes a cluster of one. Otherwise the node is standalone.
        join: Vec<String> = "", "", words("names like chatd:7445, separated by commas");
        /// The machine or Kubernetes node on which this node runs. `chatctl doctor` warns if one host
        /// holds a quorum of a shard.
        host: Option<String> = "", "", words("a name");
        /// Display name of the cluster.
        name: String = "chatd", "", words("a name");
        /// Replication factor. Each shard needs a quorum of its replicas.
        replicas: u16 = "3", "", range(1, 7);
        /// Number of shards of a new cluster or standalone node. `chatctl cluster split` doubles it later.
        shards: u16 = "4", "", range(1, 4_095);
        /// Members of a group.
        group_members: u32 = "1024", "", range(2, 100_000);
        /// Maximum devices of a user. One more evicts the least recently seen, first among those without push or keys.
        devices: u32 = "20", "", range(1, 100);
        /// Longest content of a message.
        content_bytes: u32 = "65536", "bytes", range(1, 65_536);
        /// Users mentioned in a message.
        mentions: u32 = "100", "", range(0, 1_000);
        /// Whether only users who have connected can receive messages. Otherwise naming a user
        /// creates an inbox.
        known_users_only: bool = "false", "", words("true or false");
        /// Maximum backlog of one shard's outbox for another shard.
        outbox_bytes: u64 = "67108864", "bytes", range(1_048_576, 1_073_741_824);
    }
}
