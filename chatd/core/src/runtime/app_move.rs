//! Orders the steps of an export and of an import. All progress is in the shards, so any node can repeat a procedure from
//! its start. The cluster's map must not change during one: a caller repeats it after a doubling.

pub mod export;
pub mod import;

use bytes::Bytes;
use chat_proto::{
    error::{Code, Refusal},
    ids::ShardId,
};

use super::file_sweep::Service;
use crate::rpc::service::app_move::MoveReply;
use crate::rpc::service::{Call, Query, Reply};
use crate::schema::command::app_move::{AppMove, MoveStep};
use crate::schema::settings::subscription::Subscription;

/// How often a procedure pauses for a flush before it fails.
const PAUSES: usize = 80;

/// One export of an app, at the cluster that writes it or at the one that imports it.
#[derive(Clone, Debug)]
pub struct Move<C> {
    /// The cluster.
    pub cluster: C,
    /// The app.
    pub app: String,
    /// The id of the export.
    pub export: u64,
}

impl<C: Service> Move<C> {
    async fn call(&self, shard: ShardId, call: Call) -> Result<MoveReply, Refusal> {
        match self.cluster.call_shard(shard, call).await? {
            Reply::Move(reply) => Ok(*reply),
            _ => Err(Refusal::new(
                Code::Internal,
                "a shard gave an answer of the wrong kind",
            )),
        }
    }

    async fn step(
        &self,
        shard: ShardId,
        step: MoveStep,
        body: Bytes,
    ) -> Result<MoveReply, Refusal> {
        let command = AppMove {
            app: self.app.clone(),
            export: self.export,
            step: Some(step),
        };
        self.call(shard, Call::Move(Box::new(command), body)).await
    }

    async fn step_everywhere(&self, step: MoveStep) -> Result<Vec<MoveReply>, Refusal> {
        let mut steps = Vec::new();
        for shard in self.cluster.shards() {
            steps.push(self.step(shard, step.clone(), Bytes::new()));
        }
        self.cluster.all(steps).await.into_iter().collect()
    }

    async fn state(&self, shard: ShardId) -> Result<MoveReply, Refusal> {
        let (app, export) = (Subscription::hash_of(&self.app), self.export);
        self.call(shard, Call::Read(Query::Move { app, export }))
            .await
    }

    /// Waits until a shard's state shows that it has flushed.
    async fn await_flush(
        &self,
        shard: ShardId,
        has_flushed: fn(&MoveReply) -> bool,
    ) -> Result<MoveReply, Refusal> {
        for _ in 0..PAUSES {
            let state = self.state(shard).await?;
            if has_flushed(&state) {
                return Ok(state);
            }
            self.cluster.pause().await;
        }
        Err(Refusal::new(
            Code::Unavailable,
            format!("shard {shard} does not flush"),
        ))
    }
}
