//! Loads the keys of the server API and of push notifications, and starts the API listener and the webhook
//! dispatcher.

use std::{path::Path, sync::Arc, time::Duration};

use anyhow::{Context as _, Result, anyhow};
use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair};
use chat_net::trust;
use chatd_core::base::address::Policy;
use chatd_core::session::{AppRateLimiter, WebPushSettings};
use rustls::ClientConfig;
use tokio::{net::TcpListener, time::timeout};
use tokio_rustls::TlsAcceptor;

use super::cluster_settings::Values;
use crate::base::key_file::private_key;
use crate::base::private_dir::PrivateDir;
use crate::base::tls::{Certificate, Files};
use crate::edge::auth::issuer::Issuer;
use crate::edge::listeners;
use crate::edge::shared::Shared;
use crate::http::admin::port;
use crate::http::admin::state::Admin;
use crate::http::api::{self, Api};
use crate::settings::Settings;
use crate::shards::Shards;
use crate::shards::caller::Caller;
use crate::shards::caller::backends::Backends;
use crate::telemetry::metrics::Metrics;
use crate::workers::apps;
use crate::workers::erasure::Eraser;
use crate::workers::ranking::Trainer;
use crate::workers::webhooks::client::Client;
use crate::workers::webhooks::hook::Hooks;
use crate::workers::webhooks::native::{Native, Provider};
use crate::workers::webhooks::web_push::Vapid;
use crate::workers::webhooks::{Dispatcher, Notifier, Webhooks};

const WEBHOOK_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a start waits for a changed cluster setting, which may need a quorum that is missing.
const SETTINGS_TIMEOUT: Duration = Duration::from_secs(10);
const PUSH_TIMEOUT: Duration = Duration::from_secs(5);

/// What the `api`, `webhooks` and `push` settings name, loaded.
pub(super) struct Apps {
    certificate: Option<Arc<Certificate>>,
    trusted: Option<Arc<ClientConfig>>,
    vapid: Option<Vapid>,
    providers: Vec<Provider>,
    listener: Option<TcpListener>,
}

/// The issuer of `api.signing_key_file`. With `dev` anybody may log in, so a fixed key serves.
pub(super) fn issuer(settings: &Settings) -> Result<Option<Arc<Issuer>>> {
    let path = settings.api.signing_key_file.as_deref();
    if path.is_none() && !settings.dev {
        return Ok(None);
    }
    let audience = settings.auth.audience.iter().find(|it| !it.is_empty());
    let issuer = Issuer::load(path, audience.cloned().unwrap_or_default())?;
    Ok(Some(Arc::new(issuer)))
}

/// Reloads the issuer's key, with which even a node without the API's listener verifies tokens.
fn follow_signing_key(admin: &Admin) {
    if let Some(issuer) = admin.parts.authenticator.issuer() {
        tokio::spawn(admin.parts.watchdog.task("signing key", issuer.follow()));
    }
}

/// The most connections of the server API. They take a thirty-second of the 1,024 file descriptors that containerd
/// allows by default, and a sixteenth of a higher limit. Beyond the first 256, their headers must fit into the API's memory.
pub(super) fn api_connections(settings: &Settings) -> usize {
    let limit = crate::base::file_descriptors::raise_limit().unwrap_or(u64::MAX);
    let share = if limit <= 1_024 { 32 } else { limit / 16 };
    let api_bytes = super::memory::sizes(settings, settings.cluster.shards).api_bytes;
    let fitting =
        (api_bytes / settings.admin.http_header_bytes).clamp(256, api::PROFILE.connections);
    usize::try_from(share).unwrap_or(usize::MAX).min(fitting)
}

fn vapid(path: &Path, contact: &str) -> Result<Vapid> {
    let key = EcdsaKeyPair::from_private_key_der(
        &ECDSA_P256_SHA256_FIXED_SIGNING,
        private_key(path)?.secret_der(),
    );
    let key = key.map_err(|_| {
        anyhow!("it is not a P-256 key: make one with `openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256`")
    })?;
    Ok(Vapid::new(key, contact))
}

const fn push_policy(settings: &Settings) -> Policy {
    Policy {
        allow_private: settings.push.allow_private,
        setting: "push.allow_private",
    }
}

fn webhook_policy(settings: &Settings) -> Policy {
    Policy {
        allow_private: settings.webhooks.allow_private.unwrap_or(settings.dev),
        setting: "webhooks.allow_private",
    }
}

impl Apps {
    /// Reads the files. It opens no socket.
    pub(super) fn load(settings: &Settings) -> Result<Self> {
        let (api, push) = (&settings.api, &settings.push);
        let files = api.certificate.clone().zip(api.key.clone());
        let certificate =
            files.map(|(certificate, key)| Certificate::load(Files { certificate, key }));
        let trusted = settings.webhooks.ca_file.as_deref().map(|path| {
            trust::ca_file(path)
                .map(Arc::new)
                .with_context(|| path.display().to_string())
        });
        let vapid = push
            .vapid_key_file
            .as_deref()
            .zip(push.contact.as_deref())
            .map(|(path, contact)| {
                vapid(path, contact)
                    .with_context(|| format!("push.vapid_key_file: {}", path.display()))
            });
        let trusted = trusted.transpose().context("webhooks.ca_file")?;
        Ok(Self {
            providers: Provider::load_all(push, trusted.as_ref())?,
            certificate: certificate
                .transpose()
                .context("api.certificate and api.key")?
                .map(Arc::new),
            trusted,
            vapid: vapid.transpose()?,
            listener: None,
        })
    }

    /// The address on which the server API listens.
    pub(super) fn api_address(&self) -> Option<std::net::SocketAddr> {
        self.listener.as_ref()?.local_addr().ok()
    }

    /// Reads the files and binds the API's port, so that a port in use is found before recovery.
    pub(super) fn open(settings: &Settings) -> Result<Self> {
        crate::object_storage::media::store::check(settings)?;
        let mut apps = Self::load(settings)?;
        if let Some(address) = settings.api_listen() {
            let bound =
                listeners::tcp_socket(address, false, false).and_then(TcpListener::from_std);
            apps.listener = Some(
                bound
                    .map_err(|error| listeners::bind_error(address, "TCP", "api.listen", error))?,
            );
        }
        Ok(apps)
    }

    /// What sessions need to accept Web Push subscriptions.
    pub(super) fn web_push(&self, settings: &Settings) -> Option<WebPushSettings> {
        self.vapid.as_ref().map(|vapid| WebPushSettings {
            public_key: vapid.public_key().to_vec().into(),
            policy: push_policy(settings),
        })
    }

    /// The caller of the apps' hooks. The dispatcher tells it the endpoints.
    pub(super) fn hooks(&self, settings: &Settings, metrics: &Arc<Metrics>) -> Arc<Hooks> {
        let client = Client::new(
            webhook_policy(settings),
            self.trusted.clone(),
            WEBHOOK_TIMEOUT,
        );
        Hooks::new(client, Arc::clone(metrics))
    }

    /// Spawns the dispatcher and the listener. The listener falls back on the clients' certificate.
    pub(super) fn serve(
        self,
        settings: &Settings,
        admin: &Admin,
        clients: &[std::net::SocketAddr],
        shared: &Shared,
        backends: Arc<Backends>,
    ) -> Result<()> {
        let (watchdog, metrics) = (&admin.parts.watchdog, &admin.parts.metrics);
        let caller = Caller::new(Arc::clone(&admin.parts.sessions), shared.shards.clone());
        let policy = webhook_policy(settings);
        let push = Client::new(push_policy(settings), self.trusted.clone(), PUSH_TIMEOUT);
        let requests = super::memory::webhook_requests(settings);
        let webhooks = Webhooks {
            client: Client::new(policy, self.trusted, WEBHOOK_TIMEOUT),
            concurrency: settings.webhooks.concurrency,
            extra_requests: Arc::new(tokio::sync::Semaphore::new(requests)),
            policy_requests: Arc::new(tokio::sync::Semaphore::new(2 * requests.max(1))),
            metrics: Arc::clone(metrics),
        };
        let native = Native::new(self.providers, &settings.push, Arc::clone(metrics));
        tokio::spawn(watchdog.task("push credentials", Arc::clone(&native).check()));
        let notifier = Notifier::new(
            self.vapid.map(|vapid| (push, vapid)),
            native,
            settings.push.concurrency,
            Arc::clone(metrics),
        );
        let trainer = Trainer::new(caller.clone(), Arc::clone(metrics));
        tokio::spawn(watchdog.task("ranking trainer", trainer.run()));
        let dispatcher = Dispatcher::new(
            caller.clone(),
            webhooks,
            notifier,
            Arc::clone(&shared.hooks),
            Arc::clone(&admin.parts.ownership),
        );
        tokio::spawn(watchdog.task(
            "webhook endpoints",
            Arc::clone(&dispatcher).follow_endpoints(),
        ));
        tokio::spawn(watchdog.task("webhook survey", Arc::clone(&dispatcher).survey_queues()));
        let repair = crate::workers::webhooks::subscriptions::repair(caller.clone());
        tokio::spawn(watchdog.task("webhook subscriptions", repair));
        tokio::spawn(watchdog.task("webhook dispatcher", dispatcher.run()));

        let backfill = crate::workers::directory::backfill(caller.clone());
        tokio::spawn(watchdog.task("directory backfill", backfill));
        let eraser = Eraser {
            caller: caller.clone(),
            membership: admin.membership().cloned(),
            media: Some(Arc::clone(&shared.media)),
            deadline: Duration::from_secs(settings.erase.deadline_s),
        };
        tokio::spawn(watchdog.task("erasures", eraser.clone().run()));

        follow_signing_key(admin);
        let Some(listener) = self.listener else {
            return Ok(());
        };
        if let Some(own) = self.certificate.clone() {
            tokio::spawn(watchdog.task("API certificate", own.follow()));
        }
        let certificate = self
            .certificate
            .or_else(|| admin.parts.gauges.client_certificate.clone());
        let tls = certificate
            .map(|it| it.tcp())
            .transpose()?
            .map(TlsAcceptor::from);
        let api_bytes = super::memory::sizes(settings, settings.cluster.shards).api_bytes;
        let keys = Arc::new(api::keys::Keys::default());
        tokio::spawn(watchdog.task("API keys", Arc::clone(&keys).follow(caller.clone())));
        let router = api::router(Arc::new(Api {
            memory: api::MemoryPools::new(api_bytes),
            imported_pages: tokio::sync::Semaphore::new(super::threads::shards(settings)),
            caller,
            eraser,
            soft_delete: crate::object_storage::backup::soft_delete::SoftDelete::of(settings)?,
            limits: settings.protocol_limits(),
            issuer: admin.parts.authenticator.issuer(),
            policy,
            dev: settings.dev,
            allow_plain: settings.api.allow_plain,
            metrics: Arc::clone(metrics),
            rate_limiter: AppRateLimiter::new(settings.api.requests_per_second),
            backends,
            keys,
            console: Arc::new(api::Console::new(settings, clients, shared.media.origins())),
        }));
        tracing::info!(address = %listener.local_addr()?, "the server API listens");
        let head_bytes = settings.admin.http_header_bytes;
        let port = port::serve(
            listener,
            tls,
            router,
            port::Profile {
                all_bodies_bytes: api_bytes,
                connections: api_connections(settings),
                ..api::PROFILE
            },
            head_bytes,
            Arc::clone(metrics),
        );
        let gate = Arc::clone(&shared.shards.app_gate);
        tokio::spawn(watchdog.task("server API", async move {
            gate.until_open().await;
            port.await
        }));
        Ok(())
    }
}

/// Applies the changed cluster settings, and then follows the apps' limits. The node serves once it has those.
pub(super) fn follow_policies(
    settings: &Settings,
    admin: &Admin,
    shards: &Shards,
    backends: &Backends,
) -> Result<()> {
    let (watchdog, limiter) = (&admin.parts.watchdog, &backends.limiter);
    let caller = Caller::new(Arc::clone(&admin.parts.sessions), shards.clone());
    shards.app_gate.install(Arc::clone(limiter));
    let data = PrivateDir::open(&settings.data)?;
    let previous = Values::previous(&data)?;
    let membership = admin.membership().cloned();
    let applied = Values::of(settings).apply(previous, data, membership, caller.clone());
    let applied = tokio::spawn(applied);
    let limits = apps::follow_limits(caller.clone(), Arc::clone(limiter));
    tokio::spawn(watchdog.task("app limits", async move {
        drop(timeout(SETTINGS_TIMEOUT, applied).await);
        limits.await;
    }));
    let usage = apps::watch_usage(
        caller.clone(),
        Arc::clone(limiter),
        Arc::clone(&admin.parts.metrics),
    );
    tokio::spawn(watchdog.task("app usage", usage));
    Ok(())
}
