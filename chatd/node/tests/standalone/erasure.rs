//! Runs the production procedures of erasures and purge rounds against a node.

use std::{
    cell::RefCell,
    pin::pin,
    task::{Context, Poll, Waker},
};

use chat_node::message::ToLog;
use chat_proto::{
    error::Refusal,
    frame::{self, Body},
    ids::{InboxKey, ShardId, UserId},
};
use chatd_core::features::erasure::procedure::{self, Cluster};
use chatd_core::rpc::service::erasure::{Found, Query};
use chatd_core::rpc::service::{Call, Reply};
use chatd_core::schema::command::erasure::Erasure;

use crate::{
    clients::{APP, user},
    node::{Node, data_shards},
};

/// Each method runs the node until it has its answer, so no future is ever pending.
struct OneNode<'a>(RefCell<&'a mut Node>);

impl Cluster for OneNode<'_> {
    fn shards(&self) -> Vec<ShardId> {
        data_shards().collect()
    }

    fn home(&self, key: InboxKey) -> ShardId {
        self.0.borrow().running.map.shard_of(key)
    }

    async fn call(&self, calls: Vec<(ShardId, Call)>) -> Result<Vec<Found>, Refusal> {
        let one = |(shard, call)| match self.0.borrow_mut().call(shard, call) {
            Reply::Erasure(found) => *found,
            other => panic!("{other:?}"),
        };
        Ok(calls.into_iter().map(one).collect())
    }

    async fn all<F: Future>(&self, tasks: Vec<F>) -> Vec<F::Output> {
        let mut results = Vec::new();
        for task in tasks {
            results.push(task.await);
        }
        results
    }

    async fn change_group(&self, _app: &str, mut frame: Body) -> Result<(), Refusal> {
        let mut node = self.0.borrow_mut();
        match &mut frame {
            Body::GroupRole(frame::GroupRole { op_id, .. })
            | Body::GroupRemove(frame::GroupRemove { op_id, .. }) => *op_id = node.id(),
            other => panic!("{other:?}"),
        }
        node.act_all(vec![("@server".into(), frame)]);
        Ok(())
    }

    async fn delete_media(&self, _user: UserId, _erased_ms: u64) -> Result<(), Refusal> {
        Ok(())
    }

    async fn purge_nodes(&self, round: u64) -> Vec<String> {
        let mut node = self.0.borrow_mut();
        for shard in data_shards() {
            node.until(|node| {
                node.worker()
                    .layout(shard)
                    .filter(|it| it.has_rewritten(round))
            });
        }
        node.to_log.push_back(ToLog::Purge(round));
        node.until(|node| (node.running.log.purged_round() >= round).then_some(()));
        Vec::new()
    }

    async fn pause(&self) {
        self.0.borrow_mut().run(100);
    }
}

fn finish<T>(procedure: impl Future<Output = Result<T, Refusal>>) -> T {
    match pin!(procedure).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(result) => result.unwrap(),
        Poll::Pending => unreachable!("the node runs inside each call"),
    }
}

impl Node {
    /// Erases a user with all messages, up to the point at which only a purge round is missing.
    pub(crate) fn erase(&mut self, name: &str) {
        let new = Erasure {
            app: APP.into(),
            user: user(name),
            messages: true,
            requested_ms: self.now.unix_ms,
            ..Erasure::default()
        };
        let cluster = OneNode(RefCell::new(self));
        let erasure = finish(procedure::request(&cluster, new));
        finish(procedure::remove(&cluster, erasure));
    }

    /// Runs a purge round to its end.
    pub(crate) fn purge(&mut self) {
        let cluster = OneNode(RefCell::new(self));
        let ledger = finish(procedure::ask(&cluster, Query::Open)).ledger;
        assert!(finish(procedure::purge(&cluster, &ledger, true)));
    }
}
