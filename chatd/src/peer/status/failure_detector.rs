//! The failure detector for a peer's connection. It counts reads that timed out, not wall-clock time.
//! A reader that was itself starved or paused therefore loses only one read, and reads again before
//! it declares the peer down.

use std::time::Duration;

use anyhow::{Result, ensure};
use bytes::BytesMut;
use tokio::{
    io::{AsyncRead, AsyncReadExt as _},
    time::timeout,
};

/// The interval between a node's heartbeats.
pub(in crate::peer) const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(250);
/// An unresponsive peer is declared down after this time, at about which Raft also gives up on a leader.
/// Requests that were forwarded to it are refused 300 ms later.
const FAILURE_TIMEOUT: Duration = Duration::from_millis(1_500);
/// The first message takes longer, because it waits for the reverse connection and the start-up
/// fence.
const FIRST_MESSAGE_TIMEOUT: Duration = Duration::from_secs(6);

/// Tracks how much longer one inbound connection may stay silent.
pub(in crate::peer) struct FailureDetector {
    left: Duration,
}

impl FailureDetector {
    pub(in crate::peer) fn new() -> Self {
        Self {
            left: crate::base::grace::extend(FIRST_MESSAGE_TIMEOUT),
        }
    }

    /// Whether the peer counts as down.
    pub(in crate::peer) const fn is_too_long(&self) -> bool {
        self.left.is_zero()
    }

    /// Reads whatever arrives within a time of at most one [`HEARTBEAT_INTERVAL`]. Returns false at the end of the
    /// stream.
    ///
    /// # Errors
    /// If the read fails, or the peer now counts as down.
    pub(in crate::peer) async fn read(
        &mut self,
        stream: &mut (impl AsyncRead + Unpin),
        arrived: &mut BytesMut,
        within: Duration,
    ) -> Result<bool> {
        if let Ok(read) = timeout(within, stream.read_buf(arrived)).await {
            self.left = crate::base::grace::extend(FAILURE_TIMEOUT);
            return Ok(read? > 0);
        }
        self.left = self.left.saturating_sub(within);
        ensure!(!self.is_too_long(), "the peer's heartbeats timed out");
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncWriteExt as _, duplex};

    use super::*;

    #[tokio::test]
    async fn silence_is_detected_in_time_and_not_confused_with_a_starved_reader() {
        let ((mut there, mut here), mut arrived) = (duplex(8), BytesMut::new());
        let mut failure_detector = FailureDetector::new();
        let mut read = async || {
            failure_detector
                .read(&mut here, &mut arrived, HEARTBEAT_INTERVAL)
                .await
        };
        there.write_u8(1).await.unwrap();
        read().await.unwrap();
        let (starved, ()) = tokio::join!(read(), async {
            std::thread::sleep(FAILURE_TIMEOUT + HEARTBEAT_INTERVAL)
        });
        assert!(starved.unwrap());
        there.write_u8(2).await.unwrap();
        let mut beats = 0;
        while read().await.is_ok() {
            beats += 1;
        }
        assert_eq!(beats, 6);
    }

    #[tokio::test]
    async fn the_first_word_may_take_longer_and_short_reads_count_as_short() {
        let ((_there, mut here), mut arrived) = (duplex(8), BytesMut::new());
        let (mut failure_detector, within) = (FailureDetector::new(), Duration::from_millis(1));
        assert!(
            failure_detector
                .read(&mut here, &mut arrived, within)
                .await
                .unwrap()
        );
        assert_eq!(failure_detector.left + within, FIRST_MESSAGE_TIMEOUT);
    }
}
