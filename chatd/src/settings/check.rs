//! Checks the constraints between settings, and derives the values that depend on several of them.

use std::{
    net::SocketAddr,
    path::{Component, Path, PathBuf},
};

use chat_objects::Location;
use chat_proto::limits::Limits;

use super::signer::{By, Signer};
use super::{Problem, Settings, all_loopback, backup_time};

/// Whether the client port accepts plain connections, TLS, or both.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mode {
    /// WebSockets without TLS are accepted.
    pub plain: bool,
    /// There is a certificate, or `dev` makes one.
    pub tls: bool,
}

impl Settings {
    /// The limits that WELCOME announces to clients.
    pub(crate) fn protocol_limits(&self) -> Limits {
        let (own, cluster) = (&self.limits, &self.cluster);
        Limits {
            frame_bytes: own.frame_bytes,
            content_bytes: cluster.content_bytes,
            sends_per_second: own.sends_per_second,
            sends_burst: own.sends_burst,
            presence_subscriptions: own.presence_subscriptions,
            group_members: cluster.group_members,
            devices: cluster.devices,
            mentions: cluster.mentions,
            history_page: own.history_page,
            in_flight: own.in_flight,
            event_credits: own.event_credits,
            bulk_credits: own.bulk_credits,
        }
    }

    /// The address of the server API, if it is on.
    pub(crate) fn api_listen(&self) -> Option<SocketAddr> {
        let clients = self.listen.first().filter(|_| self.dev);
        let port = |clients: &SocketAddr| if clients.port() == 7443 { 7446 } else { 0 };
        self.api
            .listen
            .or(clients.map(|it| SocketAddr::new(it.ip(), port(it))))
    }

    /// Whether the settings name a way for clients to log in.
    pub(super) fn has_login(&self) -> bool {
        let has_key_set = self.auth.jwks_file.is_some() || self.auth.jwks_url.is_some();
        self.dev || has_key_set || self.api.signing_key_file.is_some()
    }

    /// What follows from several settings together.
    #[must_use]
    pub fn mode(&self) -> Mode {
        let loopback = all_loopback(&self.listen);
        Mode {
            plain: self.tls.allow_plain.unwrap_or(loopback),
            tls: self.tls.certificate.is_some() || self.dev,
        }
    }

    /// Whether the client port serves the web chat.
    #[must_use]
    pub fn serves_web(&self) -> bool {
        self.edge.web.unwrap_or(self.dev)
    }

    /// How many of the connection slots are reserved for authenticated clients. At least one stays
    /// unreserved.
    #[must_use]
    pub fn reserved_of(&self, connections: usize) -> usize {
        let tenth = connections / 10;
        self.edge.reserved.unwrap_or(tenth).min(connections - 1)
    }

    /// Time for clients to leave when the node stops.
    #[must_use]
    pub fn drain_timeout_ms(&self) -> u64 {
        self.edge
            .drain_timeout_ms
            .unwrap_or(if self.dev { 1_000 } else { 10_000 })
    }
}

pub(super) fn together(settings: &Settings, problems: &mut Vec<Problem>) {
    let mut wrong = |problem: &str| problems.push(Problem::Together(problem.into()));
    if settings.listen.is_empty() {
        wrong("`listen` names no address: set at least one for clients");
    }
    if settings.dev && !(all_loopback(&settings.listen) && settings.admin.listen.ip().is_loopback())
    {
        wrong(
            "`dev` turns authentication off, so every address must be on loopback: \
             set `listen` and `admin.listen` to 127.0.0.1, or leave `dev` off",
        );
    }
    authentication(settings, &mut wrong);
    apps(settings, &mut wrong);
    if settings.tls.certificate.is_some() != settings.tls.key.is_some() {
        wrong("`tls.certificate` and `tls.key` belong together: set both or none");
    }
    if settings.admin.certificate.is_some() != settings.admin.key.is_some() {
        wrong("`admin.certificate` and `admin.key` belong together: set both or none");
    }
    let mode = settings.mode();
    if !mode.plain && !mode.tls {
        wrong(
            "clients could not connect: set `tls.certificate` and `tls.key`, or \
             `tls.allow_plain: true` behind a proxy that terminates TLS",
        );
    }
    admin(settings, &mut wrong);
    locations(settings, &mut wrong);
    let has_port = |address: &String| {
        let port = address
            .rsplit_once(':')
            .and_then(|(_, port)| port.parse::<u16>().ok());
        port.is_some_and(|port| port > 0)
    };
    let addresses = settings.cluster.join.iter().chain(&settings.peer.advertise);
    if !addresses.chain(&settings.edge.advertise).all(has_port) {
        wrong("`cluster.join`, `peer.advertise` and `edge.advertise` must have the form host:port");
    }
    let peer = &settings.peer;
    if !settings.cluster.join.is_empty() {
        if peer.certificate.is_none() || peer.key.is_none() || peer.ca.is_empty() {
            wrong(
                "`cluster.join` needs `peer.certificate`, `peer.key` and `peer.ca` for mutual TLS: \
                 `chatctl certs` makes such files",
            );
        }
        if peer.listen.ip().is_unspecified() && peer.advertise.is_none() {
            wrong(
                "`peer.listen` is a wildcard address, which peers cannot dial: set `peer.advertise` \
                 to this node's address",
            );
        }
    }
    if settings.limits.sends_burst < settings.limits.sends_per_second {
        wrong("`limits.sends_burst` must be at least `limits.sends_per_second`");
    }
    if settings.edge.connects_burst < settings.edge.connects_per_second {
        wrong("`edge.connects_burst` must be at least `edge.connects_per_second`");
    }
    let slots = settings.edge.reserved.zip(settings.edge.max_connections);
    if slots.is_some_and(|(reserved, all)| reserved >= all) {
        wrong(
            "`edge.reserved` must be below `edge.max_connections`: every client needs an unreserved \
             slot until it has authenticated",
        );
    }
    let log = &settings.log;
    let thresholds = log.stop_free_bytes.zip(log.resume_free_bytes);
    if thresholds.is_some_and(|(stop, resume)| resume < stop) {
        wrong("`log.resume_free_bytes` must be at least `log.stop_free_bytes`");
    }
    let sizes = log.budget_bytes.zip(log.file_bytes);
    if sizes.is_some_and(|(budget, file)| budget / 6 < file) {
        wrong("`log.budget_bytes` must hold at least six files of `log.file_bytes`");
    }
    if settings.limits.frame_bytes < settings.cluster.content_bytes.saturating_add(464) {
        wrong("`limits.frame_bytes` must hold a content of `cluster.content_bytes` and 464 bytes");
    }
}

fn locations(settings: &Settings, wrong: &mut impl FnMut(&str)) {
    if let Err(error) = backup_time::parse(&settings.restore.backup) {
        wrong(&format!("`restore.backup`: {error}"));
    }
    for (key, url) in [
        ("backup.url", &settings.backup.url),
        ("media.url", &settings.media.url),
        ("restore.url", &settings.restore.url),
    ] {
        let Some(Ok(Location::Folder(folder))) = url.as_deref().map(str::parse) else {
            continue;
        };
        if folder.is_relative() {
            wrong(&format!(
                "`{key}` is a relative path, which names another folder in every working directory: \
                 write an absolute path, or a bucket like s3://bucket/prefix"
            ));
        }
        if key == "backup.url" && resolved(&folder).starts_with(resolved(&settings.data)) {
            wrong(
                "`backup.url` is inside the data directory, so the backups would be lost with it: move that \
                 folder to another disk, or use a bucket",
            );
        }
    }
}

/// The path without links and `..`. Its end need not exist.
fn resolved(path: &Path) -> PathBuf {
    let absolute = std::path::absolute(path).unwrap_or_else(|_| path.into());
    let mut resolved = PathBuf::new();
    for component in absolute.components() {
        if component == Component::ParentDir {
            resolved.pop();
        } else {
            resolved.push(component);
            resolved = resolved.canonicalize().unwrap_or(resolved);
        }
    }
    resolved
}

fn admin(settings: &Settings, wrong: &mut impl FnMut(&str)) {
    if !settings.admin.listen.ip().is_loopback() && settings.admin.token_file.is_none() {
        wrong(
            "`admin.listen` can be reached from other machines, so it needs `admin.token_file`; \
             or set it to 127.0.0.1",
        );
    }
    if !settings.admin.listen.ip().is_loopback()
        && settings.admin.certificate.is_none()
        && !settings.admin.allow_plain
    {
        wrong(
            "`admin.listen` can be reached from other machines, whose tokens would travel in clear text: set \
             `admin.certificate` and `admin.key`, or `admin.allow_plain: true` behind a proxy that terminates TLS",
        );
    }
    if settings.admin.read_token_file.is_some() && settings.admin.token_file.is_none() {
        wrong("`admin.read_token_file` needs `admin.token_file`: without it no token is required");
    }
}

fn apps(settings: &Settings, wrong: &mut impl FnMut(&str)) {
    let (api, push) = (&settings.api, &settings.push);
    if api.certificate.is_some() != api.key.is_some() {
        wrong("`api.certificate` and `api.key` belong together: set both or none");
    }
    let is_public = api
        .listen
        .is_some_and(|address| !address.ip().is_loopback());
    if is_public && settings.dev {
        wrong("`dev` accepts a public API key, so `api.listen` must be on loopback");
    }
    if is_public
        && !api.allow_plain
        && api.certificate.is_none()
        && settings.tls.certificate.is_none()
    {
        wrong(
            "`api.listen` can be reached from other machines: set `api.certificate` and `api.key`, or \
             `api.allow_plain: true` behind a proxy that terminates TLS",
        );
    }
    let is_contact = |it: &String| it.starts_with("mailto:") || it.starts_with("https://");
    if push.vapid_key_file.is_some() && !push.contact.as_ref().is_some_and(is_contact) {
        wrong("`push.vapid_key_file` needs `push.contact`, such as mailto:ops@example.com");
    }
    let mut known = std::collections::BTreeSet::new();
    for it in &push.credentials {
        let app = &it.app;
        if !it.is_apns_complete() {
            wrong(&format!(
                "`push.credentials` of the app {app:?} needs all of apns_key_file, apns_key_id, apns_team_id and apns_topic"
            ));
        }
        for (provider, key) in [("APNs", &it.apns_key_file), ("FCM", &it.fcm_key_file)] {
            if key.is_some() && !known.insert((app, &it.name, provider)) {
                wrong(&format!(
                    "`push.credentials` has two {provider} keys for the app {app:?}: give them different names"
                ));
            }
        }
    }
    let apns = [&push.apns_key_id, &push.apns_team_id, &push.apns_topic];
    if apns
        .iter()
        .any(|it| it.is_some() != push.apns_key_file.is_some())
    {
        wrong(
            "APNs needs all of `push.apns_key_file`, `push.apns_key_id`, `push.apns_team_id` and `push.apns_topic`",
        );
    }
}

fn authentication(settings: &Settings, wrong: &mut impl FnMut(&str)) {
    let auth = &settings.auth;
    if !settings.has_login() {
        wrong(
            "nobody could log in: set `auth.jwks_file` or `auth.jwks_url` to the keys that sign \
             tokens, set `api.signing_key_file`, or start with --dev to try chatd on this machine",
        );
    }
    if auth.jwks_file.is_some() && auth.jwks_url.is_some() {
        wrong("`auth.jwks_file` and `auth.jwks_url` are both set: keep one of them");
    }
    let names_issuers =
        !auth.apps.is_empty() && auth.apps.iter().all(|it| matches!(it.by, By::Issuer(_)));
    if auth.jwks_url.is_some() && auth.issuer.is_empty() && !names_issuers {
        wrong(
            "`auth.jwks_url` needs `auth.issuer`, because providers such as Entra and Firebase sign for all \
             their customers with the same keys: set it to the claim iss of your tokens",
        );
    }
    let is_forgeable = |rule: &Signer| {
        let is_rival = |it: &Signer| it.by != rule.by && it.app != rule.app && it.app != "*";
        matches!(rule.by, By::Issuer(_)) && auth.apps.iter().any(is_rival)
    };
    if auth.jwks_file.is_some() && auth.apps.iter().any(is_forgeable) {
        wrong(
            "`auth.apps` has an iss: rule beside another app's signer, but every key of `auth.jwks_file` can state \
             any issuer: name the keys with kid: rules, or use one provider's `auth.jwks_url`",
        );
    }
    if auth.audience.iter().all(String::is_empty) {
        wrong("`auth.audience` is empty: tokens for any other service would be accepted");
    }
    if auth.token_bytes + 1_024 > settings.limits.frame_bytes as usize {
        wrong("`limits.frame_bytes` must be at least 1024 bytes more than `auth.token_bytes`");
    }
}
