//! Gets the token for each connection, renews it, and decides whether a refused one is tried again.

use std::{
    sync::atomic::Ordering,
    task::{Context, Poll},
    time::Duration,
};

use chat_proto::frame::Body;
use chat_wire::{error::Code, frame};
use tokio::time::Instant;

use super::state::{Driver, End};
use crate::{ConnectError, Incoming, Token};

/// A token source is asked when this share of the token's remaining time has passed. Without the pause, a
/// source that caches its token would be asked in a loop.
const RENEWAL_DELAY_SHARE: u32 = 4;

impl Driver {
    /// The token for the next HELLO.
    pub(super) async fn token(&mut self) -> Result<String, End> {
        if let Some(fetch) = &self.options.token_source {
            let token = fetch().await.map_err(End::lost)?;
            return Ok(self.fetched_token.insert(token).clone());
        }
        self.config.token.read().map_err(|error| {
            let error = ConnectError::Token(error.to_string());
            match self.ready {
                // A file that is being replaced may be back in a moment.
                None => End::lost(error),
                Some(_) => End::Final(error),
            }
        })
    }

    fn has_fixed_token(&self) -> bool {
        self.options.token_source.is_none() && matches!(self.config.token, Token::Fixed(_))
    }

    pub(super) fn token_expires(&mut self, within: Duration) {
        if self.has_fixed_token() {
            (self.shared.arrivals).push_signal(Incoming::TokenExpiring { within });
        } else if let Some(fetch) = self.options.token_source.clone() {
            let (backoff, mut failures) = (self.config.backoff, 0);
            self.renewal = Some(Box::pin(async move {
                tokio::time::sleep(within / RENEWAL_DELAY_SHARE).await;
                loop {
                    match fetch().await {
                        Ok(token) => return token,
                        Err(error) => tracing::warn!(%error, "the token cannot be renewed yet"),
                    }
                    failures += 1;
                    tokio::time::sleep(backoff.pause(failures, rand::random())).await;
                }
            }));
        } else {
            match self.config.token.read() {
                Ok(token) => self.renewal = Some(Box::pin(std::future::ready(token))),
                Err(error) => tracing::warn!(%error, "the token cannot be read again"),
            }
        }
    }

    /// Queues REAUTH once the renewed token is there.
    pub(super) fn poll_renewal(&mut self, cx: &mut Context<'_>) {
        if let Some(renewal) = &mut self.renewal
            && let Poll::Ready(token) = renewal.as_mut().poll(cx)
        {
            self.renewal = None;
            if let Some(fetched) = &mut self.fetched_token {
                fetched.clone_from(&token);
            }
            self.session.request(Body::Reauth(frame::Reauth { token }));
        }
    }

    /// After a first session, a refused token is retried for `connect_timeout`: its source may be
    /// about to renew it, or this node may receive a new signing key later than the others.
    pub(super) fn retry_refused_token(&self, end: End, since: &mut Option<Instant>) -> End {
        let End::Final(ConnectError::Refused(refused)) = &end else {
            return end;
        };
        if refused.code == Some(Code::BadToken) && self.shared.signing_out.load(Ordering::Acquire) {
            self.shared.signed_out.store(true, Ordering::Release);
            return end;
        }
        let may_pass = match refused.code {
            Some(Code::TokenExpired) => !self.has_fixed_token(),
            code => code == Some(Code::BadToken),
        };
        let waited = since.get_or_insert_with(Instant::now).elapsed();
        if !may_pass || self.ready.is_some() || waited >= self.config.connect_timeout {
            return end;
        }
        End::lost(refused)
    }
}
