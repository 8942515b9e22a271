//! The audit log, with one JSON line for each request to the server API or the admin API. A line names users by their
//! ids, and takes no text from a query or a body. It therefore holds no name that an erasure would have to remove.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::{
    fs::File,
    io::{self, Write as _},
    net::IpAddr,
    path::Path,
    sync::{
        LazyLock, OnceLock,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::SystemTime,
};

use anyhow::{Context as _, Result, ensure};
use axum::{
    extract::{MatchedPath, Request},
    response::Response,
};
use prometheus_client::metrics::counter::Counter;
use serde::Serialize;
use serde_json::{Map, Value};

use super::queue::Queue;

pub(super) static QUEUE: OnceLock<Queue> = OnceLock::new();
pub(crate) static DROPPED: LazyLock<Counter> = LazyLock::new(Counter::default);
static REOPENS: AtomicBool = AtomicBool::new(false);
static RECORDS_READS: AtomicBool = AtomicBool::new(false);

/// Refuses a value of `logging.audit` that cannot name a file. Its folder may be a volume that only the node has.
pub(crate) fn check(path: &Path) -> Result<()> {
    ensure!(
        matches!(path.to_str(), Some("stderr" | "off"))
            || path.components().count() > 1 && !path.is_dir(),
        "`logging.audit` is {}: write stderr, off or a file's path such as ./audit.log, or leave it unset",
        path.display()
    );
    Ok(())
}

/// Starts the audit log at the place that `logging.audit` names. Without one, stderr gets all but the reads.
pub(super) fn start(path: Option<&Path>) -> Result<()> {
    RECORDS_READS.store(path.is_some(), Relaxed);
    let path = path.unwrap_or(Path::new("stderr"));
    check(path)?;
    if path == Path::new("off") {
        return Ok(());
    }
    let queue = if path == Path::new("stderr") {
        Queue::start(&DROPPED, |line| io::stderr().write_all(line))?
    } else {
        let open = |path: &Path| File::options().append(true).create(true).open(path);
        let mut file = open(path).with_context(|| {
            format!(
                "`logging.audit` is {}, which cannot be written",
                path.display()
            )
        })?;
        let path = path.to_owned();
        let mut retries = false;
        Queue::start(&DROPPED, move |line| {
            if REOPENS.swap(false, Relaxed) || retries {
                match open(&path) {
                    Ok(new) => (file, retries) = (new, false),
                    Err(_) if retries => {}
                    Err(error) => {
                        retries = true;
                        tracing::error!(%error, "the audit log stays in its previous file until its path can be opened");
                    }
                }
            }
            file.write_all(line)
        })?
    };
    QUEUE.get_or_init(|| queue);
    Ok(())
}

/// Makes the next line open the file again, which may have been rotated.
pub(crate) fn reopen() {
    REOPENS.store(true, Relaxed);
}

/// The line of one request. It is written when it is dropped, so also if the caller disconnects early.
#[derive(Serialize)]
pub(crate) struct Entry {
    timestamp: String,
    audit: &'static str,
    address: IpAddr,
    /// The public name of the key or token that was sent.
    pub(crate) credential: Option<String>,
    method: String,
    /// The template of the path.
    pub(crate) route: Option<String>,
    pub(crate) params: Map<String, Value>,
    status: Option<u16>,
    /// Whether the line is written only if the credential is refused.
    #[serde(skip)]
    pub(crate) is_routine: bool,
    #[serde(skip)]
    pub(crate) notes: Notes,
}

/// The parameters that a handler adds before it acts, so that the line has them whatever the outcome.
#[derive(Clone, Default)]
pub(crate) struct Notes(Arc<Mutex<Map<String, Value>>>);

impl Notes {
    /// Adds ids or other values that cannot be a user's name or text.
    pub(crate) fn add(&self, name: &str, value: impl Serialize) {
        self.lock().insert(name.into(), serde_json::json!(value));
    }

    fn lock(&self) -> MutexGuard<'_, Map<String, Value>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A parameter that a handler adds to the line, as an extension of its response.
#[derive(Clone)]
pub(crate) struct Detail(pub(crate) &'static str, pub(crate) Value);

impl Detail {
    /// The fields of a change that are not null. They must hold no user's text.
    pub(crate) fn of_set_fields(name: &'static str, change: &impl Serialize) -> Self {
        let mut fields = serde_json::to_value(change).unwrap_or_default();
        if let Value::Object(fields) = &mut fields {
            fields.retain(|_, it| !it.is_null());
        }
        Self(name, fields)
    }
}

impl Entry {
    /// Starts the line of a request. Returns `None` if no audit log is written.
    pub(crate) fn begin(api: &'static str, address: IpAddr, request: &Request) -> Option<Self> {
        QUEUE.get()?;
        Some(Self {
            timestamp: humantime::format_rfc3339_millis(SystemTime::now()).to_string(),
            audit: api,
            address: address.to_canonical(),
            credential: None,
            method: request.method().as_str().chars().take(16).collect(),
            route: request
                .extensions()
                .get::<MatchedPath>()
                .map(|it| it.as_str().to_owned()),
            params: Map::new(),
            status: None,
            is_routine: false,
            notes: Notes::default(),
        })
    }

    /// Adds a part of the request that cannot be a user's name or text. Its length is limited.
    pub(crate) fn add(&mut self, name: &str, value: &str) {
        self.params.insert(
            name.into(),
            value.chars().take(128).collect::<String>().into(),
        );
    }

    pub(crate) fn finish(mut self, response: Response) -> Response {
        self.status = Some(response.status().as_u16());
        if let Some(notes) = response.extensions().get::<Notes>() {
            self.params.append(&mut notes.lock());
        }
        if let Some(Detail(name, value)) = response.extensions().get() {
            self.params.insert((*name).into(), value.clone());
        }
        response
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        self.params.append(&mut self.notes.lock());
        let is_read = matches!(&*self.method, "GET" | "HEAD" | "OPTIONS");
        let is_routine = self.is_routine || is_read && !RECORDS_READS.load(Relaxed);
        if (!is_routine || matches!(self.status, Some(401 | 403)))
            && let (Some(queue), Ok(mut line)) = (QUEUE.get(), serde_json::to_vec(self))
        {
            line.push(b'\n');
            queue.push(line);
        }
    }
}
