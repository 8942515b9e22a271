//! Authenticates clients. A token is a JWT that a key of the JWKS signed or, with `--dev`,
//! `dev:<name>`.
//!
//! The library only verifies signatures, and this module checks the claims. No message, log line or
//! metric holds a token. The user's shard checks revocations.

mod fetch;
pub(crate) mod issuer;
mod jwt;
pub(crate) mod keys;
mod refresh;
mod rejection;
pub(crate) mod source;

use std::{
    fmt::Write as _,
    net::IpAddr,
    sync::{
        Arc, Once,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use arc_swap::ArcSwap;
use aws_lc_rs::digest::{SHA256, digest};
use chat_proto::{
    error::{Code, Refusal},
    event::MAX_NAME_BYTES,
    ids::{DeviceId, UserId},
    limits::{HELLO_BYTES, TOKEN_BYTES},
};
use chatd_core::base::time::Now;
use chatd_core::rpc::session::Identity;
use tokio::sync::Semaphore;

use self::issuer::Issuer;
use self::jwt::{Claims, Jwt};
use self::keys::Keys;
use self::refresh::{Freshness, Refresh};
use self::rejection::Rejection;
use crate::base::clock;
use crate::settings::{DEFAULT_APP, signer::Signer};
use crate::telemetry::metrics::{Metrics, Reason};
use crate::workers::erasure::SERVER_NAME;

/// Logins that wait for their turn at most; one more is OVERLOADED.
const WAITING: usize = 4_096;
/// Keys that may have signed a token that names none.
const MAX_TRIED: usize = 2;
/// How far a token's `nbf` may be ahead of our clock, in ms.
const CLOCK_SKEW_MS: u64 = 30_000;
/// A token whose `nbf` is no further ahead than this is refused retryably.
const RETRYABLE_SKEW_MS: u64 = 5 * 60_000;
/// The pause before a client retries a login that failed for a passing reason.
const RETRY_AFTER_MS: u64 = 2_000;
/// How often the node looks for keys that have been withdrawn.
const WITHDRAWAL_POLL: Duration = Duration::from_secs(1);
/// The prefix of a name that stands for a longer `sub`.
const HASHED_NAME_PREFIX: &str = "sub-sha256:";

/// The rules by which tokens are accepted.
#[derive(Clone, Debug, Default)]
pub(crate) struct Rules {
    /// Audiences of which a token must name one.
    pub audiences: Vec<String>,
    /// Issuers of which a token must name one; with none it need not name any.
    pub issuers: Vec<String>,
    /// Who may sign for which app. With none, an outside key signs only for the default app.
    pub signers: Vec<Signer>,
    /// Whether the key set may mark keys as the cluster's own. A provider's URL may not.
    pub trusts_marks: bool,
    /// `dev:<name>` is a token. Only with every listener on loopback.
    pub dev: bool,
    /// The maximum size of a token.
    pub token_bytes: usize,
    /// The maximum size of the claim `sub`.
    pub subject_bytes: usize,
    /// Whether a [`source::Source`] reloads the keys on demand.
    pub reloads_keys: bool,
    /// The issuer of the server API's tokens.
    pub issuer: Option<Arc<Issuer>>,
}

/// Verifies clients' tokens, with a bound on concurrent verifications.
pub(crate) struct Authenticator {
    rules: Rules,
    keys: ArcSwap<Keys>,
    refresh: Refresh,
    budget: Semaphore,
    waiting: AtomicUsize,
    metrics: Arc<Metrics>,
    email_hint: Once,
}

impl Authenticator {
    /// An authenticator that checks `budget` tokens at once.
    #[must_use]
    pub(crate) fn new(rules: Rules, keys: Keys, budget: usize, metrics: Arc<Metrics>) -> Self {
        Self {
            rules,
            keys: ArcSwap::from_pointee(keys),
            refresh: Refresh::new(),
            budget: Semaphore::new(budget.max(1)),
            waiting: AtomicUsize::new(0),
            metrics,
            email_hint: Once::new(),
        }
    }

    /// The bytes that a client may send before WELCOME: the longest token and the rest of HELLO.
    pub(crate) const fn hello_bytes(&self) -> usize {
        self.rules.token_bytes + (HELLO_BYTES as usize - TOKEN_BYTES)
    }

    /// Checks a token when its turn comes, and records a refusal for the operator.
    pub(crate) async fn login(
        &self,
        token: String,
        client: Option<IpAddr>,
    ) -> Result<Identity, Refusal> {
        let result = self.check_with_reload(&token).await.map_err(|rejection| {
            let Rejection {
                refusal,
                cause,
                detail,
            } = rejection;
            let detail = detail.as_ref().unwrap_or(&refusal.message);
            self.metrics.refusals.record(cause, client, detail);
            refusal
        });
        let reason = result
            .as_ref()
            .map_or_else(|refusal| refusal.code.name(), |_| "accepted");
        self.metrics.logins.get_or_create(&Reason { reason }).inc();
        result
    }

    /// Reloads the keys if none of them verifies the token, since the provider may have a new one.
    async fn check_with_reload(&self, token: &str) -> Result<Identity, Rejection> {
        let is_unknown = |it: &Rejection| *it.cause == rejection::UNKNOWN_KEY;
        match self.check_in_turn(token).await {
            Err(it) if is_unknown(&it) || *it.cause == rejection::SIGNATURE => {
                if !self.rules.reloads_keys {
                    return Err(it);
                }
            }
            result => return result,
        }
        let freshness = self.refresh.request().await;
        let unknown = match self.check_in_turn(token).await {
            Err(it) if is_unknown(&it) => it,
            result => return result,
        };
        Err(match freshness {
            Freshness::Current => unknown,
            Freshness::Failed(error) => keys_unavailable(Some(error)),
            Freshness::Pending { retry_after_ms } => {
                let later = "the token's key is not known, and the key set will be reloaded: \
                             try again";
                Rejection::new(unknown.cause, Code::Unavailable, later)
                    .detail(unknown.detail)
                    .retry_after(retry_after_ms)
            }
        })
    }

    async fn check_in_turn(&self, token: &str) -> Result<Identity, Rejection> {
        // There are fewer permits than workers, so a storm of logins leaves one worker for messages.
        let _waiting = Waiting::enter(&self.waiting)?;
        let _turn = self
            .budget
            .acquire()
            .await
            .expect("the budget is never closed");
        self.check(token, clock::now())
    }

    /// Checks a token against the keys that are known now.
    fn check(&self, token: &str, now: Now) -> Result<Identity, Rejection> {
        let (size, limit) = (token.len(), self.rules.token_bytes);
        if size > limit {
            let long = format!("the token has {size} bytes, and auth.token_bytes allows {limit}");
            return Err(Rejection::bad_token(&rejection::TOKEN_SIZE, long));
        }
        // Tokens are often read from a file or copied from an Authorization header.
        let token = token.trim_start_matches('\u{feff}').trim_start();
        if let Some(name) = token.strip_prefix("dev:") {
            return self.check_dev(name.trim_end_matches(['\r', '\n']), now);
        }
        let token = token.trim_prefix("Bearer ").trim();
        let own_key = self.rules.issuer.as_ref().and_then(|it| it.verify(token));
        let (claims, kid, key_digest) = match own_key {
            Some(digest) => (Jwt::parse(token)?.claims()?, None, digest),
            None => self.verified(token)?,
        };
        let app = claims.app.as_deref().unwrap_or(DEFAULT_APP);
        if own_key.is_none() {
            self.check_signer(app, kid.as_deref(), claims.issuer.as_deref())?;
        }
        self.check_audience(claims.audiences.as_deref())?;
        check_times(&claims, now)?;
        let name = self.name_of(&claims.subject)?;
        // A time of issue in another unit would pass every revocation of the user's tokens.
        let issued_ms = (claims.issued_ms).filter(|ms| *ms <= now.unix_ms + RETRYABLE_SKEW_MS);
        let mut identity = identity(app, &name, claims.device, issued_ms, claims.expires_ms)?;
        (identity.token_digest, identity.key_digest) = (digest_of(token), key_digest);
        Ok(identity)
    }

    fn replace_keys(&self, keys: Keys) {
        self.keys.store(Arc::new(keys));
    }

    /// Whether the key of a session's token still verifies tokens.
    pub(crate) fn accepts(&self, key_digest: u64) -> bool {
        key_digest == 0
            || (self.rules.issuer.iter()).any(|it| it.key_digest() == key_digest)
            || self.keys.load().digests().any(|it| it == key_digest)
    }

    /// Calls `notify` whenever a key has stopped verifying tokens. It never returns.
    pub(crate) async fn watch_withdrawals(self: Arc<Self>, notify: impl Fn()) {
        let mut before = Vec::new();
        loop {
            let mut now = Vec::from_iter(self.keys.load().digests());
            now.extend(self.rules.issuer.iter().map(|it| it.key_digest()));
            if !before.iter().all(|it| now.contains(it)) {
                notify();
            }
            before = now;
            tokio::time::sleep(WITHDRAWAL_POLL).await;
        }
    }

    /// Whether anybody can log in: keys are known, or none are needed.
    pub(crate) fn has_keys(&self) -> bool {
        !self.awaits_keys(&self.keys.load())
    }

    /// Whether a key set is needed and has not been loaded.
    fn awaits_keys(&self, keys: &Keys) -> bool {
        let issues_all = self.rules.issuer.is_some() && !self.rules.reloads_keys;
        keys.is_empty() && !self.rules.dev && !issues_all
    }

    /// The issuer of the server API's tokens.
    pub(crate) fn issuer(&self) -> Option<Arc<Issuer>> {
        self.rules.issuer.clone()
    }

    fn check_dev(&self, text: &str, now: Now) -> Result<Identity, Rejection> {
        if !self.rules.dev {
            let no_dev = "dev: tokens are accepted by chatd --dev only: send a signed JWT";
            return Err(Rejection::malformed(no_dev));
        }
        let (name, app) = text.rsplit_once('@').unwrap_or((text, DEFAULT_APP));
        if app.contains('.') && !name.contains('@') {
            self.email_hint.call_once(|| {
                tracing::warn!(
                    "a dev token that looks like an email address is read as name@app; to use the \
                     address as the name, write dev:<address>@default"
                );
            });
        }
        // Anyone can make a dev token at any time, so it counts as issued now.
        identity(app, name, None, Some(now.unix_ms), u64::MAX)
    }

    /// Whether this issuer counts, and whether it or its key may speak for this app: a
    /// key of one app must not make users of another.
    fn check_signer(
        &self,
        app: &str,
        kid: Option<&str>,
        issuer: Option<&str>,
    ) -> Result<(), Rejection> {
        let issuers = &self.rules.issuers;
        let (shown_kid, shown_issuer) = (kid.unwrap_or_default(), issuer.unwrap_or_default());
        if !issuers.is_empty() && !issuers.iter().any(|name| Some(&**name) == issuer) {
            let message = "the token's issuer (iss) is not in the server's auth.issuer";
            let detail = format!("iss is {shown_issuer:?}, and auth.issuer is {issuers:?}");
            return Err(Rejection::bad_token(&rejection::ISSUER, message).detail(detail));
        }
        let signers = &self.rules.signers;
        let is_covered = if signers.is_empty() {
            app == DEFAULT_APP || (self.rules.trusts_marks && self.keys.load().are_own())
        } else {
            signers.iter().any(|signer| signer.covers(app, kid, issuer))
        };
        if !is_covered {
            let message = "the server's auth.apps does not let the token's key or issuer sign for \
                           its app";
            let detail = format!(
                "no rule covers app {app:?} with kid {shown_kid:?} or iss {shown_issuer:?}, and without rules \
                 only the app default is allowed"
            );
            return Err(Rejection::bad_token(&rejection::APP, message).detail(detail));
        }
        Ok(())
    }

    fn check_audience(&self, audiences: Option<&[String]>) -> Result<(), Rejection> {
        let accepted = &self.rules.audiences;
        let Some(audiences) = audiences else {
            let missing = "the token needs the claim aud: have the provider add an audience";
            return Err(Rejection::bad_token(&rejection::AUDIENCE, missing));
        };
        if audiences.iter().any(|it| accepted.contains(it)) {
            return Ok(());
        }
        let message = "the token is for another audience: get one for the server's auth.audience";
        let detail = format!("the token is for {audiences:?}, and auth.audience is {accepted:?}");
        Err(Rejection::new(&rejection::AUDIENCE, Code::WrongAudience, message).detail(detail))
    }

    /// The user's name. Stored names are bounded, so a longer `sub` is replaced by its hash. So is
    /// a `sub` that looks like such a hash, which could otherwise take another user's name.
    fn name_of(&self, subject: &str) -> Result<String, Rejection> {
        let (size, limit) = (subject.len(), self.rules.subject_bytes);
        if size > limit {
            let long =
                format!("the token's sub has {size} bytes, and auth.subject_bytes allows {limit}");
            return Err(Rejection::bad_token(&rejection::SUBJECT_SIZE, long));
        }
        if size <= MAX_NAME_BYTES && !subject.starts_with(HASHED_NAME_PREFIX) {
            return Ok(subject.to_owned());
        }
        let mut name = HASHED_NAME_PREFIX.to_owned();
        for byte in digest(&SHA256, subject.as_bytes()).as_ref() {
            write!(name, "{byte:02x}").expect("writing to a String cannot fail");
        }
        Ok(name)
    }

    /// The claims, if one of our keys signed them, and the name and digest of that key.
    fn verified(&self, token: &str) -> Result<(Claims, Option<String>, u64), Rejection> {
        let jwt = Jwt::parse(token)?;
        let keys = self.keys.load();
        if self.awaits_keys(&keys) {
            return Err(keys_unavailable(self.refresh.error()));
        }
        let kid = jwt.kid.as_deref();
        let candidates: Vec<_> = keys.candidates(kid, jwt.algorithm).collect();
        // Two keys cover a rotation. Each attempt costs as much as the rest of a login.
        if candidates.len() > MAX_TRIED {
            let ambiguous = "the token must name its key (kid): several may have signed it";
            return Err(Rejection::malformed(ambiguous));
        }
        if let Some(key) = candidates.iter().find(|key| jwt.is_signed_by(key)) {
            return Ok((jwt.claims()?, key.kid.clone(), key.digest));
        }
        let rejection = if kid.is_some() && !candidates.is_empty() {
            let wrong = "the token's signature is wrong: send the token whole and unchanged";
            Rejection::bad_token(&rejection::SIGNATURE, wrong)
        } else {
            let unknown = "the token is not signed with a key that is known here: get one from \
                           the provider whose JWKS the server uses";
            Rejection::bad_token(&rejection::UNKNOWN_KEY, unknown)
        };
        let (kid, algorithm, known) = (kid.unwrap_or_default(), jwt.algorithm, keys.describe());
        Err(rejection.detail(format!(
            "no key verifies a token with kid \"{kid:.100}\" ({algorithm:?}); the key set has {known}"
        )))
    }
}

/// Identifies a JWT, and is never 0. It omits the signature, because a holder can alter that of ECDSA.
fn digest_of(token: &str) -> u64 {
    let signed = token.rsplit_once('.').map_or(token, |(signed, _)| signed);
    keys::short_digest(signed.as_bytes())
}

fn keys_unavailable(error: Option<String>) -> Rejection {
    let later = "the server cannot load the keys that sign tokens: try again";
    Rejection::new(&rejection::KEYS_UNAVAILABLE, Code::Unavailable, later)
        .detail(error)
        .retry_after(RETRY_AFTER_MS)
}

fn check_times(claims: &Claims, now: Now) -> Result<(), Rejection> {
    if let Some(ago_ms) = now.unix_ms.checked_sub(claims.expires_ms) {
        let expired = format!("the token expired {} s ago: get a new one", ago_ms / 1000);
        return Err(Rejection::new(
            &rejection::EXPIRED,
            Code::TokenExpired,
            expired,
        ));
    }
    let ahead_ms = claims.not_before_ms.saturating_sub(now.unix_ms);
    if ahead_ms <= CLOCK_SKEW_MS {
        return Ok(());
    }
    let early = format!(
        "the token is not valid yet (nbf is {} s ahead): compare the clocks",
        ahead_ms / 1000
    );
    let cause = &rejection::NOT_YET_VALID;
    Err(if ahead_ms <= RETRYABLE_SKEW_MS {
        Rejection::new(cause, Code::Unavailable, early).retry_after(RETRY_AFTER_MS)
    } else {
        Rejection::bad_token(cause, early)
    })
}

/// Validates the names from a verified token, and builds the client's identity.
fn identity(
    app: &str,
    name: &str,
    device: Option<DeviceId>,
    issued_ms: Option<u64>,
    expires_ms: u64,
) -> Result<Identity, Rejection> {
    for (what, text) in [("sub", name), ("app", app)] {
        if text.is_empty() || text.len() > MAX_NAME_BYTES || text.chars().any(char::is_control) {
            return Err(Rejection::malformed(format!(
                "the token's {what} must have 1 to {MAX_NAME_BYTES} bytes and no control characters"
            )));
        }
    }
    if name == SERVER_NAME {
        let reserved =
            format!("the name {SERVER_NAME} is the backend's own: give the user another one");
        return Err(Rejection::malformed(reserved));
    }
    Ok(Identity {
        app: app.into(),
        name: name.into(),
        user: UserId::of(app, name),
        device,
        expires_ms,
        issued_ms,
        token_digest: 0,
        key_digest: 0,
    })
}

/// A guard that counts a login while it is queued or being verified.
struct Waiting<'a>(&'a AtomicUsize);

impl<'a> Waiting<'a> {
    fn enter(count: &'a AtomicUsize) -> Result<Self, Rejection> {
        if count.fetch_add(1, Ordering::Relaxed) >= WAITING {
            count.fetch_sub(1, Ordering::Relaxed);
            let many = "too many logins at once: try again";
            let full = Rejection::new(&rejection::LOGIN_QUEUE, Code::Overloaded, many);
            return Err(full.retry_after(RETRY_AFTER_MS));
        }
        Ok(Self(count))
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests;
