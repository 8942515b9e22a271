//! The reasons for which a token is refused, as told to the client and to the operator.

use chat_proto::error::{Code, Refusal};

use crate::telemetry::refusals::Cause;

/// A refused login.
#[derive(Debug)]
pub(crate) struct Rejection {
    /// The answer to the client, which reveals no configured value.
    pub(super) refusal: Refusal,
    pub(super) cause: &'static Cause,
    /// What the log and `chatctl doctor` show in place of the client's message.
    pub(super) detail: Option<String>,
}

impl Rejection {
    pub(super) fn new(cause: &'static Cause, code: Code, message: impl Into<String>) -> Self {
        Self {
            refusal: Refusal::new(code, message),
            cause,
            detail: None,
        }
    }

    pub(super) fn bad_token(cause: &'static Cause, message: impl Into<String>) -> Self {
        Self::new(cause, Code::BadToken, message)
    }

    pub(super) fn malformed(message: impl Into<String>) -> Self {
        Self::bad_token(&MALFORMED, message)
    }

    pub(super) fn detail(mut self, detail: impl Into<Option<String>>) -> Self {
        self.detail = detail.into();
        self
    }

    pub(super) fn retry_after(mut self, ms: u64) -> Self {
        self.refusal.retry_after_ms = ms.try_into().ok();
        self
    }
}

pub(super) const MALFORMED: Cause = Cause {
    name: "token_invalid",
    setting: "",
    advice: "Clients must send a JWT that is signed with a public-key algorithm and has the \
             claims sub, aud and exp (docs/apps/identity-providers.md).",
};

pub(super) const TOKEN_SIZE: Cause = Cause {
    name: "token_size",
    setting: "auth.token_bytes",
    advice: "Raise auth.token_bytes, or have the provider put fewer groups and roles in tokens.",
};

pub(super) const SUBJECT_SIZE: Cause = Cause {
    name: "token_subject_size",
    setting: "auth.subject_bytes",
    advice: "Raise auth.subject_bytes.",
};

pub(super) const UNKNOWN_KEY: Cause = Cause {
    name: "token_unknown_key",
    setting: "auth.jwks_url or auth.jwks_file",
    advice: "Check that the key set belongs to the provider and tenant that issue the tokens, and \
             look in the log for skipped keys.",
};

pub(super) const SIGNATURE: Cause = Cause {
    name: "token_signature",
    setting: "auth.jwks_url or auth.jwks_file",
    advice: "The key set has the token's kid, but the signature does not match. Check that the \
             token is complete and was issued for this service.",
};

pub(super) const KEYS_UNAVAILABLE: Cause = Cause {
    name: "token_keys_unavailable",
    setting: "auth.jwks_url or auth.jwks_file",
    advice: "The node cannot load the key set. It retries by itself, and so do clients.",
};

pub(super) const ISSUER: Cause = Cause {
    name: "token_issuer",
    setting: "auth.issuer",
    advice: "Add the token's issuer to auth.issuer exactly as it is written, including any \
             trailing slash.",
};

pub(super) const APP: Cause = Cause {
    name: "token_app",
    setting: "auth.apps",
    advice: "Add a rule for this app and the token's key or issuer to auth.apps.",
};

pub(super) const AUDIENCE: Cause = Cause {
    name: "token_audience",
    setting: "auth.audience",
    advice: "Add the token's audience to auth.audience, or have the provider add a listed \
             audience to its tokens.",
};

pub(super) const EXPIRED: Cause = Cause {
    name: "token_expired",
    setting: "",
    advice: "Clients must fetch a new token before they reconnect. If new tokens are refused, \
             check this node's clock.",
};

pub(super) const NOT_YET_VALID: Cause = Cause {
    name: "token_not_yet_valid",
    setting: "",
    advice: "Synchronize the clocks of this node and the identity provider.",
};

pub(super) const LOGIN_QUEUE: Cause = Cause {
    name: "login_queue",
    setting: "auth.logins_at_once",
    advice: "Too many tokens await verification. Raise auth.logins_at_once, or add CPU.",
};
