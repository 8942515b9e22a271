//! Stores the [`PeerHistory`], by which rolled-back and duplicate peers are rejected, in the file ENDS,
//! and counts this node's own starts.
//!
//! Known limit: a peer reports its WAL position four times a second, and the file is written every
//! ten seconds. The loss of later writes goes undetected unless another node that has them is
//! present.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
};

use anyhow::bail;
use chat_node::fencing::{ConnectionToken, PeerHistory, Process, Rejection};
use chat_proto::ids::NodeId;
use serde::{Deserialize, Serialize};

use crate::base::private_dir::{PrivateDir, PrivateDirError};
use crate::peer::transport::handshake::Answer;

const FILE: &str = "ENDS";
const FILE_BYTES: u64 = 1024 * 1024;
/// The file that holds, in decimal, how often this node has started as a member of a cluster.
const STARTS: &str = "STARTS";

/// The last known start count and WAL position of each peer, against which its handshakes are
/// checked.
pub(in crate::peer) struct RollbackDetector {
    folder: PrivateDir,
    history: Mutex<PeerHistory>,
}

/// An entry of the file: WAL position, boot nonce, start count and [`checksum`]. Older files lack the
/// last two.
#[derive(Deserialize, Serialize)]
struct Written(
    u64,
    u64,
    #[serde(default)] u64,
    #[serde(default)] Option<u32>,
);

/// The checksum of an entry. A corrupt entry would fence a healthy node.
fn checksum(process: &Process) -> u32 {
    let numbers = [process.log_end, process.nonce, process.start].map(u64::to_le_bytes);
    let [a, b, c, d, ..] = *blake3::hash(numbers.as_flattened()).as_bytes();
    u32::from_le_bytes([a, b, c, d])
}

/// Increments the start count durably and returns it. On a full disk it returns the previous count.
///
/// # Errors
/// [`PrivateDirError`], or if the count is lost. Peers would then reject this node as stale, unless all were
/// `restored` together.
pub(in crate::peer) fn count_start(folder: &PrivateDir, restored: bool) -> anyhow::Result<u64> {
    let text = folder.read(STARTS, 64)?;
    let before = match text.map(|text| serde_json::from_slice::<u64>(&text)) {
        Some(Ok(before)) => before,
        _ if restored => 0,
        None if !knows_of_starts(folder)? => 0,
        _ => bail!(
            "the file STARTS of the data directory is corrupt or missing. If the rest of the \
             directory is intact, write this node's start count into it: take the third number of \
             this node's entry in each peer's file ENDS, and use the highest"
        ),
    };
    let start = before.saturating_add(1);
    match folder.replace(STARTS, format!("{start}\n").as_bytes()) {
        Err(error) if error.kind() == std::io::ErrorKind::StorageFull => Ok(before),
        written => Ok(written.map(|()| start)?),
    }
}

/// Whether ENDS has a start count for any peer. If so, this node must have counted its own starts
/// too.
fn knows_of_starts(folder: &PrivateDir) -> Result<bool, PrivateDirError> {
    let text = folder.read(FILE, FILE_BYTES)?.unwrap_or_default();
    let nodes: BTreeMap<String, Written> = serde_json::from_slice(&text).unwrap_or_default();
    Ok(nodes.values().any(|Written(_, _, start, _)| *start > 0))
}

impl RollbackDetector {
    /// Loads the file. If all nodes were `restored` together, their WALs are shorter, so the file is
    /// reset.
    pub(in crate::peer) fn open(
        folder: PrivateDir,
        restored: bool,
    ) -> Result<Self, PrivateDirError> {
        let text = folder.read(FILE, FILE_BYTES)?.filter(|_| !restored);
        if restored {
            // Reset at once, because the restore marker may be removed before the next write.
            folder.replace(FILE, b"{}")?;
        }
        // A file that cannot be parsed counts as missing and is rewritten.
        let written: Option<BTreeMap<String, Written>> =
            text.and_then(|text| serde_json::from_slice(&text).ok());
        let node = |(node, Written(log_end, nonce, start, sum)): (String, Written)| {
            let node = u64::from_str_radix(&node, 16).ok()?;
            let process = Process {
                nonce,
                start,
                log_end,
            };
            if sum.is_some_and(|sum| sum != checksum(&process)) {
                tracing::warn!(
                    "the entry for node {node:016x} in the file ENDS is corrupt and is ignored"
                );
                return None;
            }
            Some((NodeId(node), process))
        };
        let nodes = written.unwrap_or_default().into_iter().filter_map(node);
        Ok(Self {
            folder,
            history: Mutex::new(PeerHistory::new(nodes)),
        })
    }

    fn history(&self) -> MutexGuard<'_, PeerHistory> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records the durable WAL position that a peer has reported.
    pub(in crate::peer) fn heard(&self, node: NodeId, end: u64) {
        self.history().heard(node, end);
    }

    /// Checks the process in a peer's handshake, and makes it the accepted process of that node.
    ///
    /// # Errors
    /// The answer with which the process is rejected.
    pub(in crate::peer) fn admit(
        &self,
        node: NodeId,
        process: Process,
    ) -> Result<ConnectionToken, Answer> {
        let admitted = self.history().admit(node, process);
        admitted.map_err(|rejection| match rejection {
            Rejection::Stale => Answer::Lost,
            Rejection::Duplicate => Answer::Twice,
        })
    }

    /// Whether a process of the node is connected whose boot nonce differs from this one.
    pub(in crate::peer) fn hears_another(&self, node: NodeId, nonce: u64) -> bool {
        self.history().hears_another(node, nonce)
    }

    /// Drops the entry of a removed node.
    pub(in crate::peer) fn forget(&self, node: NodeId) {
        self.history().forget(node);
    }

    /// Writes the file if it has changed and a write is due.
    ///
    /// # Errors
    /// [`PrivateDirError`]. A later call retries the write.
    pub(in crate::peer) fn write(&self, now_ms: u64) -> Result<(), PrivateDirError> {
        let Some(entries) = self.history().take_unsaved(now_ms) else {
            return Ok(());
        };
        let nodes = entries.into_iter().map(|(node, process)| {
            let sum = Some(checksum(&process));
            let written = Written(process.log_end, process.nonce, process.start, sum);
            (format!("{:016x}", node.0), written)
        });
        let nodes: BTreeMap<_, _> = nodes.collect();
        let text = serde_json::to_vec(&nodes).expect("names and numbers");
        let written = self.folder.replace(FILE, &text);
        written.inspect_err(|_| self.history().not_saved())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: NodeId = NodeId(1 << 60);

    fn open(folder: &tempfile::TempDir, restored: bool) -> RollbackDetector {
        RollbackDetector::open(PrivateDir::open(folder.path()).unwrap(), restored).unwrap()
    }

    fn admit(
        rollback_detector: &RollbackDetector,
        nonce: u64,
        start: u64,
        log_end: u64,
    ) -> Result<ConnectionToken, Answer> {
        rollback_detector.admit(
            NODE,
            Process {
                nonce,
                start,
                log_end,
            },
        )
    }

    #[test]
    fn a_flipped_bit_in_the_file_does_not_refuse_a_sound_node() {
        let folder = tempfile::tempdir().unwrap();
        let rollback_detector = open(&folder, false);
        admit(&rollback_detector, 2, 5, 0).unwrap();
        rollback_detector.heard(NODE, 700);
        rollback_detector.write(0).unwrap();
        let path = folder.path().join(FILE);
        let text = std::fs::read_to_string(&path).unwrap();
        assert!(text.contains("[700,2,"));
        std::fs::write(path, text.replace("[700,2,", "[700,3,")).unwrap();
        admit(&open(&folder, false), 2, 5, 0).unwrap();
    }

    /// If such a node voted, messages that two of three nodes had acknowledged could be lost silently.
    #[test]
    fn a_node_with_a_stale_data_directory_is_refused() {
        let folder = tempfile::tempdir().unwrap();
        let rollback_detector = open(&folder, false);
        admit(&rollback_detector, 1, 5, 0).expect("nothing is known of it");
        rollback_detector.heard(NODE, 700);
        rollback_detector.heard(NODE, 600);
        rollback_detector.write(0).unwrap();
        rollback_detector.heard(NODE, 701);
        rollback_detector.write(1).unwrap();
        assert_eq!(
            admit(&rollback_detector, 2, 6, 700).err(),
            Some(Answer::Lost)
        );
        admit(&rollback_detector, 2, 6, 701).unwrap();
        // The file was written before that, and an accepted process may have written to its WAL since it started.
        let again = open(&folder, false);
        admit(&again, 1, 5, 0).unwrap();
        assert_eq!(admit(&again, 2, 6, 699).err(), Some(Answer::Lost));
        assert_eq!(admit(&again, 2, 4, 900).err(), Some(Answer::Lost));
        admit(&again, 2, 6, 700).unwrap();
        admit(&open(&folder, true), 3, 1, 1).expect("all nodes were put back");
    }

    /// Otherwise the two processes would take the link from each other, and both would vote.
    #[test]
    fn a_second_process_of_a_node_is_rejected_while_the_first_runs() {
        let folder = tempfile::tempdir().unwrap();
        let rollback_detector = open(&folder, false);
        let connections = [(); 2].map(|()| admit(&rollback_detector, 1, 1, 0).unwrap());
        for connection in connections {
            assert_eq!(
                admit(&rollback_detector, 2, 2, 9).err(),
                Some(Answer::Twice)
            );
            assert!(
                rollback_detector.hears_another(NODE, 2)
                    && !rollback_detector.hears_another(NODE, 1)
            );
            drop(connection);
        }
        admit(&rollback_detector, 2, 2, 9).unwrap();
    }

    #[test]
    fn starts_are_counted_and_a_file_without_them_is_read() {
        let folder = tempfile::tempdir().unwrap();
        let own = PrivateDir::open(folder.path()).unwrap();
        assert_eq!([(); 2].map(|()| count_start(&own, false).unwrap()), [1, 2]);
        own.replace(FILE, br#"{"1000000000000000":[700,1]}"#)
            .unwrap();
        let rollback_detector = open(&folder, false);
        assert!(
            admit(&rollback_detector, 2, 1, 699).is_err()
                && admit(&rollback_detector, 2, 1, 700).is_ok()
        );
    }

    /// Otherwise the peers would reject the node permanently, and blame its WAL.
    #[test]
    fn a_lost_count_of_starts_does_not_restart_silently() {
        let folder = tempfile::tempdir().unwrap();
        let own = PrivateDir::open(folder.path()).unwrap();
        let refusal = || count_start(&own, false).unwrap_err().to_string();
        own.replace(FILE, br#"{"1000000000000000":[700,1,4]}"#)
            .unwrap();
        assert!(refusal().contains(STARTS), "it is missing");
        own.replace(STARTS, b"x").unwrap();
        assert!(refusal().contains(STARTS), "it is damaged");
        assert_eq!(count_start(&own, true).unwrap(), 1);
    }

    /// A node whose disk is full cannot count its start, and the tail of a log may not be synced yet.
    #[test]
    fn a_node_is_accepted_with_the_same_start_and_without_its_unsynced_entries() {
        let folder = tempfile::tempdir().unwrap();
        let rollback_detector = open(&folder, false);
        admit(&rollback_detector, 1, 5, 900).unwrap();
        rollback_detector.heard(NODE, 700);
        admit(&rollback_detector, 2, 5, 700).unwrap();
    }

    #[test]
    fn a_new_process_and_a_restore_are_written_down_at_once() {
        let folder = tempfile::tempdir().unwrap();
        let rollback_detector = open(&folder, false);
        for start in [5, 6] {
            admit(&rollback_detector, start, start, 0).unwrap();
            rollback_detector.write(0).unwrap();
        }
        let older = || admit(&open(&folder, false), 1, 5, 0).err();
        assert_eq!(older(), Some(Answer::Lost));
        open(&folder, true);
        assert_eq!(older(), None);
    }

    #[test]
    fn a_write_that_failed_is_tried_again() {
        let folder = tempfile::tempdir().unwrap();
        let (rollback_detector, in_the_way) = (open(&folder, false), folder.path().join(FILE));
        rollback_detector.heard(NODE, 700);
        std::fs::create_dir(&in_the_way).unwrap();
        assert!(rollback_detector.write(0).is_err());
        std::fs::remove_dir(&in_the_way).unwrap();
        rollback_detector.write(10_000).unwrap();
        assert_eq!(
            admit(&open(&folder, false), 1, 1, 699).err(),
            Some(Answer::Lost)
        );
    }
}
