//! Tests the bound on the bytes that wait for the shard threads.

use chatd_core::rpc::between_shards::{OutboxItem, ShardMessage, ShardPayload};
use chatd_core::schema::command::outbox::Deliver;

use super::*;

#[test]
fn a_stalled_thread_takes_requests_up_to_half_of_the_bytes_and_replication_up_to_all() {
    const BODY_BYTES: usize = 1 << 20;
    let node = Stepped::new(6);
    let (shards, session) = (&node.parts.shards, node.sessions.open());
    let (shard, body) = (ShardId(1), Bytes::from(vec![0; BODY_BYTES]));
    let submit = |req| {
        let session = session.mailbox().session();
        let request = Request::Report {
            origin: Origin { session, req },
            report: Box::default(),
            body: body.clone(),
        };
        shards
            .submit_here(ToShard {
                shard,
                epoch: 1,
                request,
            })
            .is_ok()
    };
    let taken = (1..100).filter(|req| submit(*req)).count();
    assert_eq!(taken, MAX_QUEUED_BYTES / 2 / BODY_BYTES + 1);
    for _ in 0..100 {
        let item = OutboxItem {
            deliver: Deliver::default(),
            body: body.clone(),
        };
        let message = ShardMessage {
            epoch: 1,
            from: ShardId(2),
            to: shard,
            payload: ShardPayload::Outbox(vec![item]),
        };
        shards.tell(shard, ToWorker::Host(ToHost::Shard(message.into())));
    }
    assert_eq!(
        shards.queued_bytes().div_ceil(BODY_BYTES),
        MAX_QUEUED_BYTES / BODY_BYTES + 1
    );
}

#[test]
fn a_thread_returns_the_bytes_that_it_takes() {
    let mut node = Stepped::new(6);
    let (ann, _) = node.attach("ann");
    let origin = Origin {
        session: ann.mailbox().session(),
        req: 1,
    };
    let request = Request::Report {
        origin,
        report: Box::default(),
        body: "text".into(),
    };
    let shard = ShardId(1);
    assert!(
        node.parts
            .shards
            .submit_here(ToShard {
                shard,
                epoch: 1,
                request
            })
            .is_ok()
    );
    assert_eq!(node.parts.shards.queued_bytes(), 4);
    node.run(10);
    assert_eq!(node.parts.shards.queued_bytes(), 0);
}
