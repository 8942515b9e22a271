//! The admin routes with the types of [`chat_admin`].
//!
//! A node that is older than a route refuses it with HTTP 404.

use chat_admin::{
    BootstrapRequest, BootstrapResponse, CanStop, Diagnosis, DrainRequest, DrainStatus, ErrorCode,
    FinalizeRequest, FinalizeStatus, Overview, Refusals, RetentionChange, RetentionOutcome,
    RetentionPause, RetentionRequest, RetentionStatus, ShardSegments, Status,
};
use serde::Serialize;

use super::{Admin, AdminError, BOOTSTRAP_TIMEOUT, CLUSTER, TIMEOUT};

const DRAIN: &str = "/v1/drain";
const RETENTION: &str = "/v1/retention";
const RETENTION_PAUSE: &str = "/v1/retention/pause";

/// The result of `/readyz`.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Readiness {
    /// Whether the node answered 200.
    pub ready: bool,
    /// Why the node is not ready. Older nodes send no code.
    pub code: Option<ErrorCode>,
    /// The reasons for people, one on each line.
    pub text: String,
}

impl Admin {
    /// Asks whether the node is ready. This needs no token.
    ///
    /// # Errors
    /// [`AdminError`] if there was no answer.
    pub async fn readiness(&self) -> Result<Readiness, AdminError> {
        let (answer, code) = self.within(TIMEOUT, ("GET", "/readyz", "")).await?;
        Ok(Readiness {
            ready: answer.status == 200,
            code,
            text: answer.text,
        })
    }

    /// Returns the state of this node alone, in any phase.
    ///
    /// # Errors
    /// [`AdminError`].
    pub async fn status(&self) -> Result<Status, AdminError> {
        self.call("GET", "/v1/status", "").await
    }

    /// Returns why this node has refused clients, and the validity of its certificates.
    ///
    /// # Errors
    /// [`AdminError`].
    pub async fn refusals(&self) -> Result<Refusals, AdminError> {
        self.call("GET", "/v1/refusals", "").await
    }

    /// Returns the whole cluster as this node sees it.
    ///
    /// # Errors
    /// [`AdminError`], with HTTP 503 while the node is starting.
    pub async fn overview(&self) -> Result<Overview, AdminError> {
        self.call("GET", CLUSTER, "").await
    }

    /// Returns what is wrong with the cluster, and how to repair it.
    ///
    /// # Errors
    /// [`AdminError`], with HTTP 503 unless the node's shards run.
    pub async fn diagnosis(&self) -> Result<Diagnosis, AdminError> {
        self.call("GET", "/v1/diagnosis", "").await
    }

    /// Returns the retention limits of the cluster, and how much it stores.
    ///
    /// # Errors
    /// [`AdminError`], with HTTP 503 while shard 0 has no leader.
    pub async fn retention(&self) -> Result<RetentionStatus, AdminError> {
        self.call("GET", RETENTION, "").await
    }

    /// Changes the retention limits of the cluster, or asks what a change would delete.
    ///
    /// # Errors
    /// [`AdminError`], with HTTP 400 for a bad value, and 409 if the change needs confirmation or
    /// the cluster is not finalized.
    pub async fn set_retention(
        &self,
        request: &RetentionRequest,
    ) -> Result<RetentionChange, AdminError> {
        Ok(self.change_retention(request).await?.change)
    }

    /// Does the same as [`Self::set_retention`], and also returns why the estimate may be too low.
    ///
    /// # Errors
    /// Those of that method.
    pub async fn change_retention(
        &self,
        request: &RetentionRequest,
    ) -> Result<RetentionOutcome, AdminError> {
        self.call("PUT", RETENTION, &json(request)).await
    }

    /// Returns whether retention is paused, as it is after a restore.
    ///
    /// # Errors
    /// [`AdminError`], with HTTP 503 while shard 0 has no leader.
    pub async fn retention_pause(&self) -> Result<RetentionPause, AdminError> {
        match self.call("GET", RETENTION_PAUSE, "").await {
            // An older node has no such route.
            Err(AdminError::Refused { status: 404, .. }) => Ok(RetentionPause::default()),
            answer => answer,
        }
    }

    /// Resumes retention, which then deletes the messages beyond its limits.
    ///
    /// # Errors
    /// [`AdminError`], with HTTP 503 while shard 0 has no leader.
    pub async fn resume_retention(&self) -> Result<RetentionPause, AdminError> {
        self.call("DELETE", RETENTION_PAUSE, "").await
    }

    /// Returns the segment digests of every replica of a shard.
    ///
    /// # Errors
    /// [`AdminError`].
    pub async fn shard_segments(&self, shard: u16) -> Result<ShardSegments, AdminError> {
        let path = format!("/v1/shards/{shard}/segments");
        self.call("GET", &path, "").await
    }

    /// Asks whether this node can stop without costing a shard its quorum.
    ///
    /// # Errors
    /// [`AdminError`].
    pub async fn can_stop(&self) -> Result<CanStop, AdminError> {
        self.call("GET", "/v1/can-stop", "").await
    }

    /// Starts a drain, or changes whether it includes clients, and returns at once.
    ///
    /// # Errors
    /// [`AdminError`].
    pub async fn drain(&self, request: DrainRequest) -> Result<DrainStatus, AdminError> {
        self.call("POST", DRAIN, &json(&request)).await
    }

    /// Returns the progress of a drain.
    ///
    /// # Errors
    /// [`AdminError`].
    pub async fn drain_status(&self) -> Result<DrainStatus, AdminError> {
        self.call("GET", DRAIN, "").await
    }

    /// Ends a drain. The node accepts clients again, and its leaderships return.
    ///
    /// # Errors
    /// [`AdminError`].
    pub async fn undrain(&self) -> Result<DrainStatus, AdminError> {
        self.call("DELETE", DRAIN, "").await
    }

    /// Finalizes an upgrade, which cannot be undone. Repeating the call reports the progress.
    ///
    /// # Errors
    /// [`AdminError`], with HTTP 409 if a node runs an older version, and 502 if a node that is not
    /// declared dead does not answer.
    pub async fn finalize(&self, request: &FinalizeRequest) -> Result<FinalizeStatus, AdminError> {
        self.call("POST", "/v1/finalize", &json(request)).await
    }

    /// Bootstraps a cluster, waiting up to 60 s. Repeating the call with the same nodes succeeds.
    ///
    /// # Errors
    /// [`AdminError`], with HTTP 400 if a node is not found or its settings differ, 409 if a node
    /// belongs to another cluster, and 502 if a node does not answer.
    pub async fn bootstrap(
        &self,
        request: &BootstrapRequest,
    ) -> Result<BootstrapResponse, AdminError> {
        let body = json(request);
        let (answer, _) = self
            .within(BOOTSTRAP_TIMEOUT, ("POST", CLUSTER, &body))
            .await?;
        self.value(CLUSTER, answer)
    }
}

pub(super) fn json(request: &impl Serialize) -> String {
    serde_json::to_string(request).expect("a request has only string keys")
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
        net::TcpListener,
    };

    use super::*;

    #[tokio::test]
    async fn the_server_name_is_sent_as_host_and_the_error_code_is_read() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let admin = Admin::new(&address.to_string(), None).with_server_name("chat-nodes");
        // Spawning also proves that the future is `Send`.
        let asked = tokio::spawn(async move { admin.readiness().await });
        let mut stream = BufReader::new(listener.accept().await.unwrap().0);
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            assert_ne!(stream.read_line(&mut head).await.unwrap(), 0);
        }
        let host = format!("\r\nhost: chat-nodes:{}\r\n", address.port());
        assert!(head.contains(&host), "{head}");
        let answer = b"HTTP/1.0 503 x\r\nChatd-Error-Code: awaiting_bootstrap\r\n\r\nwait";
        stream.write_all(answer).await.unwrap();
        drop(stream);
        let readiness = asked.await.unwrap().unwrap();
        assert_eq!((readiness.ready, &*readiness.text), (false, "wait"));
        assert_eq!(readiness.code, Some(ErrorCode::AwaitingBootstrap));
    }
}
