//! The state that the background task keeps across connections.

use std::{
    collections::HashMap,
    pin::Pin,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use chat_proto::frame::{Body, Frame};
use chat_wire::{frame, ids::ClientId};
use futures_util::future::BoxFuture;
use tokio::{
    sync::{mpsc, oneshot},
    time::{Instant, Sleep},
};

use super::choice::Choice;
use crate::{
    Config, ConnectError, Endpoint, Options, RequestError, SendError, Start, TransportKind,
    queue::{self, Recovered, Writer},
    session::{Output, Session, Settings},
    shared::{Command, Shared},
};

/// Acknowledged messages kept in memory when the queue is there too.
const KEPT_IN_MEMORY: usize = 1024;

pub(super) type SendAnswer = oneshot::Sender<Result<frame::Sent, SendError>>;
pub(super) type RequestAnswer = oneshot::Sender<Result<Body, RequestError>>;

/// Why a connection or the whole client has ended.
pub(super) enum End {
    /// Connect again, not before the pause.
    Lost {
        reason: String,
        pause_ms: u64,
    },
    /// Connect again at once. The connection may still work.
    Leave(Cause),
    /// The connection ended after a GOAWAY. Connect again after this, without counting a failure.
    Goaway {
        pause_ms: u64,
    },
    Final(ConnectError),
}

impl End {
    pub(super) fn lost(reason: impl ToString) -> Self {
        Self::Lost {
            reason: reason.to_string(),
            pause_ms: 0,
        }
    }
}

/// Why the client replaces a connection that has not ended.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Cause {
    /// The time has come to act on a GOAWAY.
    Goaway,
    /// The application has resumed, or has reported another network.
    Resumed,
    /// QUIC's packets go unanswered.
    Stalled,
}

impl Cause {
    pub(super) const fn reason(self) -> &'static str {
        match self {
            Self::Goaway => "the server is going away",
            Self::Resumed => "the server did not answer after a network change or a suspension",
            Self::Stalled => "the server no longer answers over UDP",
        }
    }
}

pub(crate) struct Driver {
    pub(super) config: Config,
    pub(super) options: Options,
    /// Resolves with the token that replaces an expiring one.
    pub(super) renewal: Option<BoxFuture<'static, String>>,
    /// The last token from the source in the options.
    pub(super) fetched_token: Option<String>,
    pub(super) choice: Choice,
    /// When the transport is next checked for a stall.
    pub(super) check_at_ms: Option<u64>,
    /// The result of the last check.
    pub(super) is_stalled: bool,
    pub(super) shared: Arc<Shared>,
    pub(super) commands: mpsc::Receiver<Command>,
    pub(super) writer: Option<Writer>,
    pub(super) session: Session,
    pub(super) sends: HashMap<u64, SendAnswer>,
    pub(super) requests: HashMap<u64, RequestAnswer>,
    /// Reports once whether the first session was opened.
    pub(super) ready: Option<oneshot::Sender<Result<(), ConnectError>>>,
    /// Results of messages that did not fit into the queue writer's channel yet.
    pub(super) finished: Vec<(ClientId, bool)>,
    pub(super) started: Instant,
    pub(super) sleep: Pin<Box<Sleep>>,
    pub(super) sleep_until_ms: u64,
    pub(super) collect_at_ms: Option<u64>,
    /// When the connection is to be left, and to where.
    pub(super) leave_at_ms: Option<u64>,
    pub(super) next_endpoint: Option<Endpoint>,
    /// Which of the configured endpoints is tried next, counted on for ever.
    pub(super) turn: usize,
    pub(super) transport_kind: TransportKind,
    pub(super) attempts: u32,
    /// Reused by each pass.
    pub(super) frames: Vec<Frame>,
    pub(super) outputs: Vec<Output>,
    pub(super) taken: Vec<Command>,
}

impl Driver {
    pub(crate) fn new(
        config: Config,
        options: Options,
        shared: Arc<Shared>,
        commands: mpsc::Receiver<Command>,
        writer: Option<Writer>,
        recovered: Recovered,
        ready: oneshot::Sender<Result<(), ConnectError>>,
    ) -> Self {
        let resume = match &config.start {
            Start::Fresh => None,
            Start::From(_) | Start::Saved(_) => Some(shared.arrivals.state()),
        };
        let kept = if writer.is_some() {
            queue::MAX_KEPT
        } else if options.user.is_some() {
            // `chat-app` sends them again from its database, which knows their edits and deletions.
            0
        } else {
            KEPT_IN_MEMORY
        };
        let settings = Settings {
            device: config.device,
            event_buffer: config.event_buffer,
            backoff: config.backoff,
            kept,
        };
        let mut session = Session::new(settings, resume, rand::random());
        session.name_device(&config.device_name);
        if options.is_read_only {
            session.announced = &[chat_proto::capability::Capability::ReadOnly];
        }
        session.only_user = options.user.map(|it| it.0);
        shared
            .counts
            .damaged
            .store(recovered.damaged, Ordering::Relaxed);
        for (id, send) in recovered.kept {
            session.keep(id, send);
        }
        for (id, send) in recovered.waiting {
            session.send(id, send);
        }
        Self {
            config,
            options,
            renewal: None,
            fetched_token: None,
            choice: Choice::default(),
            check_at_ms: None,
            is_stalled: false,
            shared,
            commands,
            writer,
            session,
            sends: HashMap::new(),
            requests: HashMap::new(),
            ready: Some(ready),
            finished: Vec::new(),
            started: Instant::now(),
            sleep: Box::pin(tokio::time::sleep(Duration::ZERO)),
            sleep_until_ms: 0,
            collect_at_ms: None,
            leave_at_ms: None,
            next_endpoint: None,
            turn: 0,
            transport_kind: TransportKind::WebSocket,
            attempts: 0,
            frames: Vec::new(),
            outputs: Vec::new(),
            taken: Vec::new(),
        }
    }

    pub(super) fn now_ms(&self) -> u64 {
        u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    /// Takes the application's report of a resume or of another network.
    pub(super) fn resumed(&mut self) {
        let has_new_network = self.shared.has_new_network.swap(false, Ordering::AcqRel);
        self.choice.resumed(has_new_network);
        self.session.ping(self.now_ms());
    }

    pub(super) fn is_closing(&self) -> bool {
        self.shared.closing.load(Ordering::Acquire)
    }
}
