//! Holds back new sessions until the node knows which apps are suspended.

use std::sync::{Arc, OnceLock};

use chat_proto::ids::ShardId;
use chatd_core::rpc::session::ToSession;
use chatd_core::session::AppRateLimiter;
use tokio::sync::SetOnce;

/// The gate of one node. It holds nothing back unless it is installed.
#[derive(Default)]
pub(crate) struct AppGate {
    limiter: OnceLock<Arc<AppRateLimiter>>,
    opened: SetOnce<()>,
}

impl AppGate {
    pub(crate) fn install(&self, limiter: Arc<AppRateLimiter>) {
        self.limiter.get_or_init(|| limiter);
    }

    /// Records that the limiter has the apps' limits.
    pub(crate) fn open(&self) {
        self.opened.set(()).ok();
    }

    pub(crate) fn is_open(&self) -> bool {
        self.opened.initialized()
    }

    pub(crate) async fn until_open(&self) {
        self.opened.wait().await;
    }

    /// The answer to a session that may not attach. It repeats its request as it does without a leader, so the
    /// suspension that its handshake could not know is checked here.
    pub(super) fn refusal(&self, app: &str, shard: ShardId) -> Option<ToSession> {
        let limiter = self.limiter.get()?;
        if !self.is_open() {
            return Some(ToSession::NotLed(shard));
        }
        limiter.check_not_suspended(app).err().map(ToSession::Close)
    }
}
