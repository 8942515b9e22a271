//! The error of a command: a message, a hint about the fix, and the exit code.

use chat_client::{Code, ConnectError, Refused, RequestError, SendError, admin::AdminError};

/// The server refused the request, or another error occurred.
pub(crate) const FAILED: u8 = 1;
/// The command line is wrong (clap's own code).
pub(crate) const USAGE: u8 = 2;
/// The server or node is unreachable.
pub(crate) const UNREACHABLE: u8 = 3;
/// The token is refused.
pub(crate) const TOKEN: u8 = 4;
/// A check found a problem, as in `doctor`, `audit` or `inspect --verify`.
pub(crate) const CHECK_FAILED: u8 = 5;
/// The operation timed out, so its outcome is unknown.
pub(crate) const UNKNOWN: u8 = 6;

/// The table of exit codes, for `--help`.
pub(crate) const EXIT_CODES: &str = "\
Exit codes:
  0  success
  1  the command failed or was refused; replicas of a shard differ (audit --replicas)
  2  the command line is wrong
  3  the server or node is unreachable
  4  the token is refused
  5  doctor, audit, inspect or backup verify found a problem; the cluster is degraded
     (cluster status); the node cannot stop safely (cluster can-stop, cluster drain)
  6  the command timed out and its outcome is unknown; a drain or a move is not complete

Try it: `chatd --dev` in one terminal, then
  chatctl --as alice chat bob        and in another        chatctl --as bob chat alice";

/// A failed command.
#[derive(Debug)]
pub(crate) struct Failure {
    pub(crate) code: u8,
    /// The same request to the server API can succeed later.
    pub(crate) is_transient: bool,
    /// The app is over its rate limit.
    pub(crate) is_limited: bool,
    /// The API key lacks a scope.
    pub(crate) is_forbidden: bool,
    /// The server API has answered with 404.
    pub(crate) is_missing: bool,
    /// The cluster's feature level lacks the request of the server API.
    pub(crate) is_unsupported: bool,
    message: String,
    hint: Option<String>,
}

impl Failure {
    pub(crate) fn new(code: u8, message: impl Into<String>) -> Self {
        Self {
            code,
            is_transient: code == UNREACHABLE,
            is_limited: false,
            is_forbidden: false,
            is_missing: false,
            is_unsupported: false,
            message: message.into(),
            hint: None,
        }
    }

    pub(crate) fn usage(message: impl Into<String>) -> Self {
        Self::new(USAGE, message)
    }

    pub(crate) fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    /// Adds a hint, unless the failure has one.
    pub(crate) fn or_hint(mut self, hint: &str) -> Self {
        self.hint.get_or_insert_with(|| hint.to_owned());
        self
    }

    pub(crate) fn message(&self) -> &str {
        &self.message
    }

    /// The lines to print on standard error.
    pub(crate) fn lines(&self) -> impl Iterator<Item = String> {
        let message = Some(&self.message).filter(|message| !message.is_empty());
        let message = message.map(|message| format!("error: {message}"));
        let hint = self.hint.as_ref().map(|hint| format!("       {hint}"));
        message.into_iter().chain(hint)
    }
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.message)
    }
}

fn refused(refused: &Refused, what: String) -> Failure {
    let code = match refused.number {
        200..300 => TOKEN,
        _ => FAILED,
    };
    let failure = Failure::new(code, what);
    match refused.code {
        // These causes have no codes of their own, and the text decides nothing but the hint.
        Some(Code::NotFound | Code::BadToken) if refused.message.contains(" erased") => failure,
        Some(Code::BadToken) if refused.message.contains("device was revoked") => failure.hint(
            "start a new device: `chat`, `listen`, `push` and `e2ee` take another --device-name, \
             and other commands another --state folder",
        ),
        Some(Code::NotFound) if refused.message.contains("no such group") => failure.hint(
            "check the group's id or external id: `chatctl group list` shows those of the app",
        ),
        Some(Code::NotFound) if refused.message.contains("no such message") => {
            failure.hint("`chatctl history --ids` shows the id of each message")
        }
        Some(Code::NotFound) => failure.hint(
            "no user of that name has connected or received a message yet, or the user belongs to \
             another app",
        ),
        Some(Code::NotMember) => failure.hint("ask an admin of the group to add you"),
        Some(Code::NotAllowed) if refused.message.contains("this app") => {
            failure.hint("the app's backend decides this: see `chatctl permissions show`")
        }
        Some(Code::NotAllowed) => {
            failure.hint("see your role with `chatctl group show`, and what it allows with `chatctl group permissions`")
        }
        Some(Code::BadToken | Code::WrongAudience | Code::TokenExpired) => failure.hint(
            "give a valid token with --token or --token-file; \
             `--as NAME` works only with a server started with --dev",
        ),
        _ => failure,
    }
}

impl From<ConnectError> for Failure {
    fn from(error: ConnectError) -> Self {
        let text = error.to_string();
        match error {
            ConnectError::Refused(why) => refused(&why, text),
            ConnectError::Token(_) => Self::new(TOKEN, text),
            ConnectError::Unreachable { .. } => Self::new(UNREACHABLE, text).hint(
                "is chatd running there? `chatd --dev` starts one on this machine; \
                 a self-signed certificate needs --ca-file; `chatctl doctor` finds the cause",
            ),
            ConnectError::Trust(_) => Self::new(FAILED, text).hint("see --ca-file"),
            ConnectError::Replaced => Self::new(FAILED, text)
                .hint("use another device in this terminal: --device-name phone"),
            ConnectError::Config(_) | ConnectError::Queue(_) | ConnectError::Closed => {
                Self::new(FAILED, text)
            }
        }
    }
}

impl From<SendError> for Failure {
    fn from(error: SendError) -> Self {
        let text = error.to_string();
        match error {
            SendError::Refused { refused: why, .. } => refused(&why, text),
            SendError::Abandoned { .. } | SendError::Closed => Self::new(UNKNOWN, text),
            SendError::QueueFull { .. } | SendError::Queue(_) => Self::new(FAILED, text),
        }
    }
}

impl From<RequestError> for Failure {
    fn from(error: RequestError) -> Self {
        let text = error.to_string();
        match error {
            RequestError::Refused(why) => refused(&why, text),
            RequestError::TimedOut { .. } | RequestError::Closed => Self::new(UNKNOWN, text),
            RequestError::UnexpectedAnswer => Self::new(FAILED, text),
        }
    }
}

impl From<chat_client::media::MediaError> for Failure {
    fn from(error: chat_client::media::MediaError) -> Self {
        use chat_client::media::MediaError;
        let text = error.to_string();
        match error {
            _ if error.code() == Some(Code::QuotaExceeded) => {
                Self::new(FAILED, text).hint("see `chatctl media list`, and `chatctl media delete`")
            }
            MediaError::Request(RequestError::Refused(_)) => Self::new(FAILED, text),
            MediaError::Request(error) => error.into(),
            MediaError::Transfer { .. } => Self::new(UNREACHABLE, text),
            _ => Self::new(FAILED, text),
        }
    }
}

impl From<AdminError> for Failure {
    fn from(error: AdminError) -> Self {
        let text = error.to_string();
        match error {
            AdminError::Unreachable { .. } => Self::new(UNREACHABLE, text).hint(
                "is chatd running there? its admin port is 7444 on loopback by default; if it was \
                 started with --admin-listen, pass that address to --admin",
            ),
            AdminError::Tls { .. } => Self::new(FAILED, text).hint(
                "set admin.certificate on the node and pass its CA with --admin-ca-file, or \
                 connect without TLS with --admin http://HOST:PORT",
            ),
            AdminError::NotAdmin { .. } => Self::new(FAILED, text),
            AdminError::Refused { status: 401, .. } => {
                Self::new(TOKEN, text).hint("pass the admin token with --admin-token-file")
            }
            AdminError::Refused { .. } => Self::new(FAILED, text),
        }
    }
}

impl From<std::io::Error> for Failure {
    fn from(error: std::io::Error) -> Self {
        Self::new(FAILED, error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hint_is_about_what_was_not_found() {
        for (message, hint) in [
            ("no such group here", "chatctl group list"),
            ("no such user here", "no user of that name"),
        ] {
            let why = Refused {
                code: Some(Code::NotFound),
                number: 0,
                retryable: false,
                retry_after_ms: 0,
                message: message.into(),
            };
            let found = Failure::from(RequestError::Refused(why)).hint.unwrap();
            assert!(found.contains(hint), "{found}");
        }
    }
}
