//! Records the removals that this node's requests have committed.
//!
//! Every request of a client, a backend or an administrator passes `Shards::submit`, and its answer passes
//! `Sessions::send`. A removal counts once that answer is a success, and the answer waits until the removal is on the disk.

use std::{
    collections::HashMap,
    path::Path,
    sync::{Mutex, MutexGuard, OnceLock, PoisonError},
};

use anyhow::Result;
use chat_proto::{error::Code, frame::Body, ids::SessionId};
use chatd_core::rpc::request::Request;
use chatd_core::rpc::session::ToSession;

use super::journal::Journal;
use super::{Removal, Subject};
use crate::base::clock;
use crate::shards::deletions::Deletions;

const STRIPES: usize = 64;
/// The most removals that wait for the destination. Further ones are counted and dropped.
const MAX_WAITING: usize = 100_000;
/// A request without an answer is forgotten after this time.
const ANSWER_TIMEOUT_MS: u64 = 60_000;

/// The removals of the requests that await their answer, by session and request number.
type Asked = HashMap<(SessionId, u32), Vec<Removal>>;

#[derive(Default)]
struct Waiting {
    removals: Vec<Removal>,
    dropped: usize,
    /// How many of them the journal has, or 0 if it must be written anew.
    saved: usize,
    /// The answers that wait for the next save.
    answers: Vec<(SessionId, ToSession)>,
}

/// The removals of one node. It records nothing until it is started.
#[derive(Default)]
pub(crate) struct Recorder {
    asked: OnceLock<Box<[Mutex<Asked>]>>,
    waiting: Mutex<Waiting>,
    pub deletions: Deletions,
    /// Whoever stores the waiting removals holds this, so that none is stored twice or skipped.
    pub storing: tokio::sync::Mutex<()>,
    journal: OnceLock<Mutex<Journal>>,
    /// Wakes the task that saves them.
    pub changed: tokio::sync::Notify,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Recorder {
    /// Starts with the removals that an earlier run has left.
    pub(crate) fn start(&self, data: &Path) -> Result<()> {
        let (journal, left) = Journal::open(data)?;
        lock(&self.waiting).removals = left;
        self.journal.get_or_init(|| Mutex::new(journal));
        self.asked
            .get_or_init(|| (0..STRIPES).map(|_| Mutex::default()).collect());
        Ok(())
    }

    pub(in crate::shards) fn note_request(&self, request: &Request) {
        self.deletions.note(request);
        let Some(stripes) = self.asked.get() else {
            return;
        };
        let removals = Removal::of(request);
        if !removals.is_empty() && super::UNRECORDED.try_get().is_err() {
            let described = request.describe();
            let key = (described.session, described.req.unwrap_or_default());
            lock(&stripes[key.0.number as usize % STRIPES]).insert(key, removals);
        }
    }

    /// Returns the message, unless it confirms a removal. [`Self::save`] returns those.
    pub(in crate::shards) fn hold(
        &self,
        session: SessionId,
        message: ToSession,
    ) -> Option<ToSession> {
        let Some(removals) = self
            .confirmed_by(session, &message)
            .filter(|it| !it.is_empty())
        else {
            return Some(message);
        };
        self.add(removals, Some((session, message)));
        None
    }

    fn confirmed_by(&self, session: SessionId, answer: &ToSession) -> Option<Vec<Removal>> {
        let asked = &self.asked.get()?[session.number as usize % STRIPES];
        let (req, is_success) = match answer {
            ToSession::Answer { req, .. } | ToSession::Sent { req, .. } => (*req, true),
            ToSession::Refused { req, .. } => (*req, false),
            // The reply to a call has no number, because each call has a mailbox of its own.
            ToSession::Service(_) => (1, true),
            // This confirms a sign-out. The request stays, so that its own answer waits behind this one.
            ToSession::Close(refusal) if refusal.code == Code::BadToken => {
                let asked = lock(asked);
                let own = asked
                    .iter()
                    .filter(|((of, _), _)| *of == session)
                    .flat_map(|(_, it)| it);
                return Some(own.filter(|it| it.is_sign_out).cloned().collect());
            }
            _ => return None,
        };
        let asked = lock(asked).remove(&(session, req));
        let mut removals = asked.filter(|_| is_success)?;
        let unix_ms = clock::now().unix_ms;
        removals.retain_mut(|it| {
            it.unix_ms = unix_ms;
            match answer {
                ToSession::Answer {
                    body: Body::GroupState(state),
                    ..
                } => it.complete(state),
                _ => true,
            }
        });
        Some(removals)
    }

    /// Records the digest of a webhook's new URL, and of the one that it replaces.
    pub(crate) fn note_url(&self, app: &str, name: &str, old: Option<u64>, new: u64) {
        if self.asked.get().is_some() && old != Some(new) {
            let record = |digest| {
                let name = name.to_owned();
                Removal::new(app, Subject::WebhookUrl { name, digest }, digest == new)
            };
            self.add(old.into_iter().chain([new]).map(record).collect(), None);
        }
    }

    fn add(&self, mut removals: Vec<Removal>, answer: Option<(SessionId, ToSession)>) {
        let mut waiting = lock(&self.waiting);
        if waiting.removals.len() >= MAX_WAITING {
            waiting.dropped += removals.len();
        } else {
            waiting.removals.append(&mut removals);
        }
        waiting.answers.extend(answer);
        self.changed.notify_one();
    }

    /// Writes the waiting removals to the disk, and returns the answers that have waited for that. They are due after a
    /// failure too, because their removals have taken effect.
    pub(in crate::shards) fn save(&self) -> (Result<()>, Vec<(SessionId, ToSession)>) {
        let Some(journal) = self.journal.get().map(lock) else {
            return (Ok(()), Vec::new());
        };
        let mut waiting = lock(&self.waiting);
        let (saved, count) = (waiting.saved, waiting.removals.len());
        let new = waiting.removals[saved..].to_vec();
        let answers = std::mem::take(&mut waiting.answers);
        waiting.saved = count;
        drop(waiting);
        let written = match saved {
            0 => journal.replace(new),
            _ => journal.append(new),
        };
        if written.is_err() {
            lock(&self.waiting).saved = 0;
        }
        (written, answers)
    }

    /// Forgets the requests that got no answer, and returns how many removals were dropped since the last call.
    pub(crate) fn tidy(&self) -> usize {
        let now_ms = clock::now().unix_ms;
        for stripe in self.asked.get().into_iter().flatten() {
            lock(stripe).retain(|_, it| it[0].unix_ms.abs_diff(now_ms) < ANSWER_TIMEOUT_MS);
        }
        std::mem::take(&mut lock(&self.waiting).dropped)
    }

    pub(crate) fn count(&self) -> usize {
        lock(&self.waiting).removals.len()
    }

    /// The oldest removals that wait. They stay until [`Self::forget`].
    pub(crate) fn oldest(&self, limit: usize) -> Vec<Removal> {
        let waiting = lock(&self.waiting);
        waiting.removals.iter().take(limit).cloned().collect()
    }

    /// Forgets the oldest removals. Those of them that are `unfinished` wait again.
    pub(crate) fn forget(&self, count: usize, unfinished: Vec<Removal>) {
        let mut waiting = lock(&self.waiting);
        waiting.removals.drain(..count);
        waiting.removals.extend(unfinished);
        waiting.saved = 0;
        self.changed.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use chat_proto::{error::Refusal, ids::NodeId};
    use chatd_core::rpc::session::Origin;
    use chatd_core::schema::command::accounts::{Account, AccountChange, RevokeDevice};

    use super::*;

    #[test]
    fn nothing_confirms_a_sign_out_before_it_is_on_the_disk() {
        let (data, recorder) = (tempfile::tempdir().unwrap(), Recorder::default());
        recorder.start(data.path()).unwrap();
        let session = SessionId {
            node: NodeId(1),
            start: 1,
            number: 1,
        };
        let revoke = RevokeDevice {
            device: 7,
            is_sign_out: true,
            ..RevokeDevice::default()
        };
        let account = Box::new(Account {
            change: Some(AccountChange::RevokeDevice(revoke)),
            ..Account::default()
        });
        let origin = Origin { session, req: 3 };
        recorder.note_request(&Request::Account { origin, account });
        let close = ToSession::Close(Refusal::new(Code::BadToken, "this device was revoked"));
        let done = ToSession::Answer {
            req: 3,
            body: Body::Done(chat_proto::frame::Done::default()),
        };
        assert_eq!(recorder.hold(session, close.clone()), None);
        assert_eq!(recorder.hold(session, done.clone()), None);
        assert_eq!(recorder.hold(session, close.clone()), Some(close.clone()));
        let (saved, answers) = recorder.save();
        saved.unwrap();
        assert_eq!(answers, [(session, close), (session, done)]);
        let left = Journal::open(data.path()).unwrap().1;
        assert_eq!(left[0].subject, Subject::Device { user: 0, device: 7 });
    }
}
