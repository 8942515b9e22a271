//! Calls an app's hook before a message or another text is sent, and turns the response into a verdict. Each app has
//! its own limit on calls in flight, so a hook that hangs holds up no other app.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use arc_swap::ArcSwap;
use chat_net::http::StatusCode;
use chat_proto::{
    error::{Code, Refusal},
    frame::content::Kind,
    ids::SessionId,
    limits::{CONTENT_BYTES, REASON_BYTES},
};
use chatd_core::rpc::session::ToSession;
use chatd_core::rpc::verdict::Verdict;
use chatd_core::schema::command::queues::Endpoint;
use chatd_core::schema::settings::subscription::EventKind;
use chatd_core::session::check_content;
use chatd_core::session::question::{HookedApps, Question};
use prost::Message as _;
use serde::Deserialize;
use tokio::{sync::Semaphore, time::timeout};

use super::client::Client;
use super::{payload, signature};
use crate::object_storage::ownership::Standing;
use crate::shards::mailboxes::Sessions;
use crate::telemetry::metrics::{Metrics, Reason};
use crate::workers::app_json::Content;

/// The most calls that one node has in flight to one app's hook. Further messages wait within their timeout.
const MAX_CALLS: usize = 256;
/// The time after which a client repeats a message that its hook has not decided about.
const RETRY_AFTER_MS: u32 = 1_000;
/// The longest answer. JSON may take six bytes for each byte of a content, and the rest is for other fields.
const ANSWER_BYTES: usize = 8 * CONTENT_BYTES as usize;

/// The hooks of all apps.
pub(crate) struct Hooks {
    /// The apps that have a hook, as sessions see them.
    pub apps: Arc<HookedApps>,
    /// The hook of each app.
    hooks: ArcSwap<BTreeMap<String, Arc<Hook>>>,
    client: Client,
    metrics: Arc<Metrics>,
}

struct Hook {
    endpoint: Endpoint,
    /// False for the source's hook in a restored copy. Shards still require a verdict, so every message is allowed.
    is_called: bool,
    calls: Semaphore,
    is_failing: AtomicBool,
}

/// The body of a hook's response.
#[derive(Deserialize)]
#[serde(tag = "action", rename_all = "snake_case")]
enum Answer {
    Allow,
    Reject { reason: Option<String> },
    Replace { content: Option<serde_json::Value> },
}

impl Answer {
    /// An objection counts even if its JSON is malformed. The sender can cause that, for example with an emoji
    /// that the hook cuts in half, or with a quote that it does not escape.
    fn parse(body: &[u8]) -> Option<Self> {
        let text = chat_input::text::decode(body).unwrap_or_else(|_| String::from_utf8_lossy(body));
        match serde_json::from_str::<Self>(&text) {
            Ok(answer) => Some(answer),
            Err(_) if text.contains("\"replace\"") => Some(Self::Replace { content: None }),
            Err(_) if text.contains("\"reject\"") => Some(Self::Reject { reason: None }),
            Err(_) => None,
        }
    }
}

impl Hooks {
    pub(crate) fn new(client: Client, metrics: Arc<Metrics>) -> Arc<Self> {
        Arc::new(Self {
            apps: Arc::default(),
            hooks: ArcSwap::default(),
            client: client.with_response_bytes(ANSWER_BYTES),
            metrics,
        })
    }

    /// Takes the hooks from the endpoints of the cluster. One that has not changed keeps its state.
    pub(super) fn follow(&self, endpoints: &[Endpoint], standing: &Standing) {
        let known = self.hooks.load();
        let hooks = endpoints
            .iter()
            .filter(|it| it.events & EventKind::BeforeSend.bit() != 0);
        let hooks = hooks.map(|endpoint| {
            let is_called = standing.may_call(endpoint);
            let same = known
                .get(&endpoint.app)
                .filter(|it| it.endpoint == *endpoint && it.is_called == is_called);
            let new = || {
                Arc::new(Hook {
                    endpoint: endpoint.clone(),
                    is_called,
                    calls: Semaphore::new(MAX_CALLS),
                    is_failing: AtomicBool::new(false),
                })
            };
            (endpoint.app.clone(), same.map_or_else(new, Arc::clone))
        });
        let hooks: Arc<BTreeMap<_, _>> = Arc::new(hooks.collect());
        self.hooks.store(Arc::clone(&hooks));
        let takes_texts = |it: &Hook| it.endpoint.events & EventKind::BeforePublish.bit() != 0;
        self.apps.set(
            hooks
                .iter()
                .map(|(app, it)| (app.clone(), takes_texts(it)))
                .collect(),
        );
    }

    /// Decides about a message in a task of its own, and sends the verdict to its session.
    pub(crate) fn ask(
        self: &Arc<Self>,
        sessions: &Arc<Sessions>,
        session: SessionId,
        question: Question,
    ) {
        let hook = self.hooks.load().get(&question.sender.app).cloned();
        let hooks = Arc::clone(self);
        let sessions = Arc::clone(sessions);
        tokio::spawn(async move {
            let verdict = Box::new(match hook.filter(|it| it.is_called) {
                Some(hook) => hooks.decide(&hook, &question).await,
                None => Verdict::Allow,
            });
            let req = question.req;
            sessions.send(session, ToSession::Verdict { req, verdict });
        });
    }

    async fn decide(&self, hook: &Hook, question: &Question) -> Verdict {
        let endpoint = &hook.endpoint;
        let patience = Duration::from_millis(endpoint.timeout_ms.into());
        let called = timeout(patience, self.call(hook, question)).await;
        let called = called.unwrap_or_else(|_| Err(format!("no response within {patience:?}")));
        let reason = match &called {
            Ok(Verdict::Allow) => "allowed",
            Ok(Verdict::Replace(_)) => "replaced",
            Ok(Verdict::Refuse(_)) => "rejected",
            Err(_) => "failed",
        };
        self.metrics
            .apps
            .hooks
            .get_or_create(&Reason { reason })
            .inc();
        if hook.is_failing.swap(called.is_err(), Ordering::Relaxed) != called.is_err() {
            let app = &endpoint.app;
            let webhook = &endpoint.name;
            match &called {
                Err(error) => tracing::warn!(app, webhook, error, "a hook before sending fails"),
                Ok(_) => tracing::info!(app, webhook, "a hook before sending has recovered"),
            }
        }
        match called {
            Ok(verdict) => verdict,
            Err(_) if endpoint.fails_closed => Verdict::Refuse(Refusal {
                retry_after_ms: Some(RETRY_AFTER_MS),
                ..Refusal::new(
                    Code::Unavailable,
                    "the app's backend has not checked the message: try again",
                )
            }),
            Err(_) => Verdict::Allow,
        }
    }

    /// Calls the hook. An error names its cause, and never quotes the response, which may repeat the message.
    async fn call(&self, hook: &Hook, question: &Question) -> Result<Verdict, String> {
        let _permit = hook.calls.acquire().await;
        let body = payload::before_send(question).to_string();
        let id = format!("msg_{:016x}_{}", question.sender.user.0, question.id);
        let headers = signature::headers(&hook.endpoint.secret, id, &body);
        let response = self
            .client
            .post(&hook.endpoint.url, headers, body.into_bytes())
            .await?;
        let answer = match response.status {
            StatusCode::NO_CONTENT => Answer::Allow,
            status if !status.is_success() => return Err(format!("HTTP {status}")),
            _ if response.is_too_long => Answer::Replace { content: None },
            _ => Answer::parse(&response.body)
                .ok_or("the response is not JSON with the `action` allow, reject or replace")?,
        };
        let kind = question
            .message
            .content
            .as_ref()
            .and_then(|it| it.kind.as_ref());
        Ok(match answer {
            Answer::Allow => Verdict::Allow,
            Answer::Reject { reason } => {
                let reason = reason.filter(|it| !it.is_empty());
                let reason = reason
                    .as_deref()
                    .unwrap_or("the app has rejected this message");
                Verdict::Refuse(Refusal::new(
                    Code::Rejected,
                    &reason[..reason.floor_char_boundary(REASON_BYTES)],
                ))
            }
            Answer::Replace { content } => {
                let content = content.filter(|_| !matches!(kind, None | Some(Kind::Encrypted(_))));
                let content = content.and_then(|it| {
                    serde_json::from_value::<Content>(it)
                        .ok()?
                        .into_frame()
                        .ok()
                });
                let content = content.filter(|it| it.encoded_len() <= CONTENT_BYTES as usize);
                // The hook objects to the original, which therefore must not be sent either.
                let unusable =
                    "the app has not accepted this message, and has given no valid replacement";
                content.filter(|it| check_content(it).is_ok()).map_or_else(
                    || Verdict::Refuse(Refusal::new(Code::Rejected, unusable)),
                    Verdict::Replace,
                )
            }
        })
    }
}
