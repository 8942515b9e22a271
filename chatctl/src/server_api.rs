//! The options and the client of the server API, for the commands that use it.

use std::sync::atomic::{AtomicBool, Ordering};

use chat_client::{
    admin::{Admin, AdminError},
    ids::UserId,
};
use clap::{Args, Subcommand};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;

use crate::{
    connect,
    failure::{FAILED, Failure, UNREACHABLE},
    names::Typed,
    options::{Format, Global},
    output,
};

/// How often a request is repeated, once a second, while the app is over its rate limit.
const RATE_LIMIT_RETRIES: usize = 10;

#[derive(Args, Debug)]
#[group(id = "server-api")]
pub(crate) struct Options {
    /// The server API. TLS is used with https://, and for another machine unless the address has http://.
    #[arg(
        long,
        global = true,
        value_name = "HOST:PORT",
        env = "CHATCTL_API",
        default_value = "127.0.0.1:7446"
    )]
    api: String,
    /// An API key. The default works on a server started with --dev.
    #[arg(
        long,
        global = true,
        value_name = "KEY",
        env = "CHATCTL_API_KEY",
        hide_env_values = true,
        default_value = "chatd_dev"
    )]
    api_key: String,
    /// The app.
    #[arg(long, global = true, default_value = "default")]
    app: String,
}

impl Options {
    pub(crate) const fn new(api: String, api_key: String, app: String) -> Self {
        Self { api, api_key, app }
    }

    pub(crate) fn app(&self) -> &str {
        &self.app
    }

    pub(crate) fn address(&self) -> &str {
        &self.api
    }

    /// The id of a user of the app.
    pub(crate) fn user(&self, name: &str) -> UserId {
        UserId::of(&self.app, name)
    }
}

/// The options of a command whose subcommands all use the server API.
#[derive(Args, Debug)]
pub(crate) struct WithAction<A: Subcommand> {
    #[command(flatten)]
    pub(crate) api: Options,
    #[command(subcommand)]
    pub(crate) action: A,
}

/// The flags that were given, as a JSON object.
pub(crate) fn given(flags: &impl serde::Serialize) -> Result<Value, Failure> {
    let mut value = output::value(flags)?;
    if let Value::Object(fields) = &mut value {
        fields.retain(|_, value| !value.is_null());
    }
    Ok(value)
}

/// A group as a segment of a path.
pub(crate) fn group_segment(typed: &Typed) -> Result<String, Failure> {
    match typed {
        Typed::Group(group) => Ok(group.to_string()),
        Typed::Person(name) | Typed::GroupNamed(name) if name.starts_with("external:") => {
            Ok(encode(name))
        }
        _ => Err(
            Failure::usage("the server API takes a group's id, not its name")
                .hint("`chatctl group list` shows the ids"),
        ),
    }
}

/// A client of one app's routes.
pub(crate) struct Api {
    client: Admin,
    prefix: String,
    has_answered: AtomicBool,
}

impl Api {
    /// A client whose paths begin with `section`.
    pub(crate) fn new(global: &Global, options: Options, section: &str) -> Self {
        Self {
            client: Admin::new(&options.api, Some(options.api_key))
                .trusting(connect::trust(global)),
            prefix: format!("/server/v1/apps/{}{section}", encode(&options.app)),
            has_answered: AtomicBool::new(false),
        }
    }

    /// Makes a request whose answer is one JSON value, or empty.
    pub(crate) async fn call(
        &self,
        method: &str,
        path: &str,
        body: Option<Value>,
    ) -> Result<Value, Failure> {
        let text = self.call_for_text(method, path, body).await?;
        Ok(serde_json::from_str(&text).unwrap_or_default())
    }

    /// Reads the page of a list at a cursor, which is empty for the first, and advances that. It is `None` at the end.
    pub(crate) async fn page(
        &self,
        path: &str,
        cursor: &mut Option<String>,
    ) -> Result<Option<Vec<Value>>, Failure> {
        let Some(after) = cursor else { return Ok(None) };
        let page = self
            .call(
                "GET",
                &format!("{path}?limit=200&cursor={}", encode(after)),
                None,
            )
            .await?;
        *cursor = page["next_cursor"].as_str().map(String::from);
        Ok(Some(items(page)))
    }

    /// Reads all pages of a list.
    pub(crate) async fn all(&self, path: &str) -> Result<Vec<Value>, Failure> {
        let (mut all, mut cursor) = (Vec::new(), Some(String::new()));
        while let Some(page) = self.page(path, &mut cursor).await? {
            all.extend(page);
        }
        Ok(all)
    }

    /// Makes a request, and returns the body of its answer.
    pub(crate) async fn call_for_text(
        &self,
        method: &str,
        path: &str,
        body: Option<Value>,
    ) -> Result<String, Failure> {
        let body = body.map(|body| body.to_string()).unwrap_or_default();
        self.send(method, path, &body).await
    }

    /// Whether any request has reached a server.
    pub(crate) fn has_answered(&self) -> bool {
        self.has_answered.load(Ordering::Relaxed)
    }

    /// Like [`Self::call_for_text`], with a body that is JSON already, or empty.
    pub(crate) async fn send(
        &self,
        method: &str,
        path: &str,
        body: &str,
    ) -> Result<String, Failure> {
        let path = format!("{}{path}", self.prefix);
        let mut answer = self.client.request_patiently(method, &path, body).await;
        for _ in 0..RATE_LIMIT_RETRIES {
            if answer.as_ref().is_ok_and(|it| it.status == 429) {
                tokio::time::sleep(std::time::Duration::from_secs(1)).await;
                answer = self.client.request_patiently(method, &path, body).await;
            }
        }
        let answer = answer.map_err(|error| match error {
            AdminError::Unreachable { address, reason } | AdminError::Tls { address, reason } => {
                Failure::new(UNREACHABLE, format!("no server API at {address}: {reason}"))
                    .hint("check --api, --ca-file and the node's api.listen")
            }
            AdminError::NotAdmin { address, reason } => {
                let cause =
                    format!("no complete answer from the server API at {address}: {reason}");
                let mut failure =
                    Failure::new(FAILED, cause).hint("check that the node runs, and --api");
                // A node that stops closes its connections without an answer.
                failure.is_transient = true;
                failure
            }
            error => error.into(),
        })?;
        self.has_answered.store(true, Ordering::Relaxed);
        if matches!(answer.status, 200 | 204) {
            return Ok(answer.text);
        }
        let value: Value = serde_json::from_str(&answer.text).unwrap_or_default();
        let message = value["error"]["message"]
            .as_str()
            .unwrap_or("this is not the server API: check --api");
        match answer.status {
            400 => Err(Failure::usage(output::clean(message))),
            status => {
                let mut failure =
                    Failure::new(FAILED, format!("HTTP {status}: {}", output::clean(message)));
                failure.is_transient = matches!(status, 408 | 429 | 502..=504);
                failure.is_limited = value["error"]["code"] == "RATE_LIMITED";
                failure.is_forbidden = status == 403;
                failure.is_missing = status == 404;
                failure.is_unsupported = value["error"]["code"] == "UNSUPPORTED";
                Err(failure)
            }
        }
    }
}

/// Percent-encodes a path segment or a query value.
pub(crate) fn encode(text: &str) -> String {
    const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_');
    utf8_percent_encode(text, ESCAPED).to_string()
}

pub(crate) fn items(page: Value) -> Vec<Value> {
    let Value::Object(mut page) = page else {
        return Vec::new();
    };
    page.remove("items")
        .and_then(|items| serde_json::from_value(items).ok())
        .unwrap_or_default()
}

pub(crate) fn text(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Array(items) => items.iter().map(text).collect::<Vec<_>>().join(","),
        other => other.to_string(),
    }
}

/// Prints the items as JSON lines, or as a table of the fields at these JSON pointers.
pub(crate) fn list(global: &Global, items: &[Value], columns: &[&str]) {
    if global.output == Format::Json {
        return items.iter().for_each(output::json);
    }
    let titles: Vec<_> = columns
        .iter()
        .filter_map(|it| it.rsplit('/').next())
        .collect();
    let row = |item: &Value| {
        columns
            .iter()
            .map(|it| item.pointer(it).map(text).unwrap_or_default())
            .collect()
    };
    output::table(&titles, items.iter().map(row).collect());
}

#[cfg(test)]
mod tests {
    use tokio::{io::AsyncReadExt as _, net::TcpListener};

    #[tokio::test]
    async fn a_request_can_be_repeated_after_the_node_has_closed_its_connection() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let api = super::Api {
            client: super::Admin::new(&listener.local_addr().unwrap().to_string(), None),
            prefix: String::new(),
            has_answered: false.into(),
        };
        let (answer, ()) = tokio::join!(api.call("GET", "/import", None), async {
            let (mut stream, _) = listener.accept().await.unwrap();
            assert_ne!(stream.read(&mut [0; 4096]).await.unwrap(), 0);
        });
        let failure = answer.unwrap_err();
        assert!(failure.is_transient && !failure.message().contains("admin"));
    }

    #[test]
    fn a_name_cannot_become_another_name_or_path() {
        assert_eq!(
            super::encode("a-_%41/.?#&+ ü"),
            "a-_%2541%2F%2E%3F%23%26%2B%20%C3%BC"
        );
    }
}
