//! Drives the start-up [`Fence`], which keeps a node with a stale data directory from voting. The file
//! REFUSED keeps a rejection across restarts.

use std::{collections::BTreeSet, time::Duration};

use anyhow::{Context as _, Result};
use chat_node::fencing::{Fence, Process, Rejected, Verdict};
use chat_proto::ids::NodeId;
use serde::{Deserialize, Serialize};
use tokio::{
    sync::watch,
    time::{Instant, timeout_at},
};

use crate::base::private_dir::{PrivateDir, PrivateDirError};
use crate::peer::transport::handshake::Answer;

const FILE: &str = "REFUSED";
const FILE_BYTES: u64 = 64 * 1024;
/// The longest wait for the peers' answers. A peer that starts slowly must not keep a quorum from
/// serving.
const ANSWERS_WITHIN: Duration = Duration::from_secs(4);

/// Tracks the peers' answers to this process's handshakes, and decides whether it is fenced.
pub(in crate::peer) struct StartupFence {
    folder: PrivateDir,
    process: Process,
    known: watch::Sender<Known>,
    waits_until: Instant,
}

struct Known {
    fence: Fence,
    is_written: bool,
}

/// The content of the file REFUSED: a [`Rejected`].
#[derive(Default, Deserialize, Serialize)]
struct Refusal {
    by: BTreeSet<u64>,
    start: u64,
    log_end: u64,
}

impl Refusal {
    fn of(fence: &Fence) -> Self {
        let Rejected { by, start, log_end } = fence.to_save();
        let by = by.into_iter().map(|node| node.0).collect();
        Self { by, start, log_end }
    }

    fn write(&self, folder: &PrivateDir) -> Result<(), PrivateDirError> {
        folder.replace(FILE, &serde_json::to_vec(self).expect("numbers"))
    }
}

impl StartupFence {
    /// Loads the fencing state. A rejection is cleared if all nodes were `restored` together.
    pub(in crate::peer) fn open(
        folder: PrivateDir,
        process: Process,
        others: BTreeSet<NodeId>,
        restored: bool,
    ) -> Result<Self> {
        let mut refusal = Refusal::default();
        match folder.read(FILE, FILE_BYTES)? {
            Some(_) if restored => refusal.write(&folder)?,
            Some(text) => {
                refusal = serde_json::from_slice(&text).context(
                    "the file REFUSED is corrupt. It records whether peers rejected this data \
                     directory as an older copy: put back this node's latest data directory",
                )?;
            }
            // The file always exists, so that copying this directory over a rejected one replaces
            // that one's file. A failed write, as on a full disk, is ignored.
            None => drop(refusal.write(&folder)),
        }
        let saved = Rejected {
            by: refusal.by.into_iter().map(NodeId).collect(),
            start: refusal.start,
            log_end: refusal.log_end,
        };
        let fence = Fence::new(process, saved, others);
        Ok(Self {
            folder,
            process: fence.process(),
            known: watch::Sender::new(Known {
                fence,
                is_written: true,
            }),
            waits_until: Instant::now() + ANSWERS_WITHIN,
        })
    }

    /// The identity that this process reports in its handshakes.
    pub(in crate::peer) const fn process(&self) -> Process {
        self.process
    }

    /// Records a peer's answer to the handshake, or `None` if there was no answer.
    pub(in crate::peer) fn tried(&self, node: NodeId, answer: Option<Answer>) {
        let verdict = match answer {
            // A removed node fetches the topology meanwhile. It must not form a quorum with other removed ones.
            Some(Answer::Starting | Answer::Removed) => return,
            Some(Answer::Lost) => Verdict::Stale,
            Some(Answer::Welcome) => Verdict::Accepted,
            _ => Verdict::Unknown,
        };
        self.known.send_modify(|known| {
            let is_new = known.fence.record(node, verdict);
            if is_new || !known.is_written {
                let written = Refusal::of(&known.fence).write(&self.folder);
                known.is_written = written.is_ok();
                if let (Err(error), true) = (written, is_new) {
                    tracing::warn!(%error, "the fencing state cannot be saved in the file REFUSED: \
                        check the disk");
                }
            }
        });
    }

    /// Waits until every reachable peer has answered, or the timeout has passed.
    pub(in crate::peer) async fn judged(&self) {
        let mut known = self.known.subscribe();
        let judged = known.wait_for(|known| known.fence.is_judged());
        drop(timeout_at(self.waits_until, judged).await);
    }

    /// Whether a peer has rejected this data directory as stale.
    pub(in crate::peer) fn is_fenced(&self) -> bool {
        !self.known.borrow().fence.to_save().by.is_empty()
    }

    /// Whether this process must not link with a node, because other peers have rejected it as stale.
    pub(in crate::peer) fn stays_away_from(&self, node: NodeId) -> bool {
        self.known.borrow().fence.stays_away_from(node)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    const KNOWS: NodeId = NodeId(1 << 63);
    const AWAY: NodeId = NodeId(2);

    fn start(folder: &tempfile::TempDir, start: u64, restored: bool) -> StartupFence {
        let process = Process {
            nonce: start,
            start,
            log_end: 10 * start,
        };
        let folder = PrivateDir::open(folder.path()).unwrap();
        StartupFence::open(folder, process, [KNOWS, AWAY].into(), restored).unwrap()
    }

    #[tokio::test]
    async fn a_stale_directory_does_not_link_before_its_peers_have_answered() {
        let folder = tempfile::tempdir().unwrap();
        for last in [None, Some(Answer::Lost)] {
            let startup_fence = start(&folder, 1, false);
            startup_fence.tried(AWAY, Some(Answer::Welcome));
            startup_fence.tried(KNOWS, Some(Answer::Starting));
            assert!(startup_fence.judged().now_or_never().is_none());
            startup_fence.tried(KNOWS, last);
            assert!(startup_fence.judged().now_or_never().is_some());
            assert_eq!(startup_fence.stays_away_from(AWAY), last.is_some());
        }
    }

    #[test]
    fn the_right_directory_is_accepted_when_copied_over_a_stale_one() {
        let [right, older] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        start(&right, 5, false).tried(KNOWS, Some(Answer::Welcome));
        start(&older, 1, false).tried(KNOWS, Some(Answer::Lost));
        std::fs::copy(right.path().join(FILE), older.path().join(FILE)).unwrap();
        let again = start(&older, 6, false);
        assert!(!again.stays_away_from(AWAY) && again.process().start == 6);
    }

    #[test]
    fn a_refusal_survives_restarts() {
        let folder = tempfile::tempdir().unwrap();
        start(&folder, 1, false).tried(KNOWS, Some(Answer::Lost));
        let again = start(&folder, 2, false);
        again.tried(KNOWS, None);
        again.tried(AWAY, Some(Answer::Welcome));
        assert!(again.stays_away_from(AWAY) && !again.stays_away_from(KNOWS));
        let text = again.process();
        assert_eq!((text.nonce, text.start, text.log_end), (2, 1, 10));
        again.tried(KNOWS, Some(Answer::Welcome));
        let welcome = start(&folder, 3, false);
        assert!(!welcome.stays_away_from(AWAY) && welcome.process().start == 3);
        welcome.tried(KNOWS, Some(Answer::Lost));
        for restored in [true, false] {
            assert!(!start(&folder, 4, restored).stays_away_from(AWAY));
        }
    }

    #[test]
    fn a_refusal_that_could_not_be_written_is_written_with_the_next_answer() {
        let folder = tempfile::tempdir().unwrap();
        let (startup_fence, in_the_way) = (start(&folder, 1, false), folder.path().join(FILE));
        std::fs::remove_file(&in_the_way).unwrap();
        std::fs::create_dir(&in_the_way).unwrap();
        startup_fence.tried(KNOWS, Some(Answer::Lost));
        std::fs::remove_dir(&in_the_way).unwrap();
        startup_fence.tried(KNOWS, Some(Answer::Lost));
        assert!(start(&folder, 2, false).stays_away_from(AWAY));
    }
}
