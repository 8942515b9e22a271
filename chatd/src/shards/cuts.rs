//! The questions that a backup asks of the shard threads.

use chat_node::worker::OpenCut;
use chat_proto::ids::ShardId;
use tokio::task::spawn_blocking;

use super::Shards;
use super::shared::ToThread;

impl Shards {
    /// The open cuts of the shards that are led here. Those of a thread that is too busy to answer are left out.
    pub(crate) async fn open_cuts(&self) -> Vec<OpenCut> {
        let shared = self.shared.clone();
        let asked = spawn_blocking(move || {
            let ask = |thread| shared.ask(thread, ToThread::OpenCuts);
            let cuts = (0..shared.threads()).filter_map(ask);
            cuts.flatten().collect::<Vec<_>>()
        });
        asked.await.unwrap_or_default()
    }

    /// Whether a shard is led here, and its thread answers.
    pub(crate) async fn leads(&self, shard: ShardId) -> bool {
        let shared = self.shared.clone();
        let question = move |answer| ToThread::Leads(shard, answer);
        let asked = spawn_blocking(move || shared.ask(shared.thread_of(shard), question));
        matches!(asked.await, Ok(Some(true)))
    }
}
