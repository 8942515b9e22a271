use std::sync::Arc;

use chat_proto::ids::{NodeId, ShardId};
use chatd_core::base::time::Now;
use chatd_core::replication::replica::DurableReply;
use chatd_core::rpc::peer::ToNode;
use chatd_core::rpc::request::ToShard;
use chatd_core::rpc::session::ToSession;
use chatd_core::runtime::ToHost;
use chatd_core::schema::command::BatchBuilder;
use chatd_core::schema::command::compaction::Flush;
use logstore::{
    cache::BlockCache,
    key::{Key, Value, Write},
    log_index::{LogEntry, LogIndex},
    replicas::ReplicaKey,
    segment::{Compression, MapLimits, SegmentFiles, SegmentOptions},
    shard::Shard,
    storage::simulated::SimulatedDisk,
};

use super::*;
use crate::{
    log_writer,
    message::{ToFlusher, ToLog, ToWorker},
    peers::tests::{of_replica, read},
    startup::{Hooks, Node, open, tests::cluster_config},
    worker,
};

mod rounds;

const SHARD: ShardId = ShardId(2);
const B: NodeId = NodeId(2);

/// A replica on a disk of its own.
struct Replica {
    disk: SimulatedDisk,
    shard: Shard,
}

impl Replica {
    fn new() -> Self {
        let disk = SimulatedDisk::new();
        let storage = Arc::new(disk.clone());
        let files = SegmentFiles::new(storage, BlockCache::new(1 << 20), MapLimits::default());
        let key = ReplicaKey {
            shard: SHARD.0,
            replica: 1,
        };
        let options = SegmentOptions {
            compression: Compression::None,
            ..SegmentOptions::default()
        };
        let shard = Shard::open(key, LogIndex::new(), 0, &[], &files.unwrap(), options);
        Self {
            disk,
            shard: shard.unwrap(),
        }
    }

    /// Writes so many rows, and flushes.
    fn flush(&mut self, rows: u64) {
        self.flush_filled(rows, 1);
    }

    fn flush_filled(&mut self, rows: u64, byte: u8) {
        for row in 0..=rows {
            let position = self.shard.log().last_position() + 1;
            let entry = LogEntry {
                position,
                term: 1,
                kind: 0,
                payload: Bytes::new(),
            };
            self.shard.log_mut().append([entry]).unwrap();
            if row == rows {
                assert!(self.shard.freeze(position));
                continue;
            }
            let write = Write {
                key: Key::new(position, 0, b""),
                value: Some(Value {
                    header: vec![byte; 1000].into(),
                    body: None,
                }),
            };
            self.shard.apply(position, vec![write]);
        }
        let flushed = self.shard.flush_job().unwrap().run().unwrap();
        drop(self.shard.install(flushed));
    }

    /// What it offers to the other one, if it is time.
    fn offers(&self, outgoing: &mut Outgoing, now_ms: u64) -> Option<Bytes> {
        let first = self.shard.log().first_position();
        match outgoing.offer(now_ms, (SHARD, B), first, || self.shard.snapshot())? {
            Segments::Offer { list } => Some(list),
            other => panic!("{other:?}"),
        }
    }
}

fn wanted(message: &Segments) -> (u64, Wanted) {
    let Segments::Want {
        position,
        segment,
        offset,
    } = *message
    else {
        panic!("{message:?}")
    };
    (position, Wanted { segment, offset })
}

/// What its worker says next, with all that was asked for durable.
fn durable(node: &mut Node, now: Now, out: &mut Vec<worker::FromWorker>) {
    let mut output = Vec::new();
    for to in out.extract_if(.., |output| matches!(output, worker::FromWorker::Log(_))) {
        if let worker::FromWorker::Log(to) = to {
            node.log.take(now.mono_ms, to, &mut output);
        }
    }
    node.log.commit(&mut output).unwrap();
    for output in output {
        if let log_writer::FromLog::Worker(_, to) = output {
            node.workers[0].take(now, to, out);
        }
    }
}

/// One of three nodes for whose replica segments have arrived, up to this position; and what its worker is
/// told of that.
fn arrived(now: Now) -> (Node, u64, ToWorker) {
    let mut node = open(&cluster_config(&SimulatedDisk::new()), now, Hooks::NONE).unwrap();
    let (mut sender, mut from) = (Replica::new(), Outgoing::default());
    sender.flush(3);
    let (list, mut out) = (sender.offers(&mut from, OFFER_MS).unwrap(), Vec::new());
    let payload = |output| ToWorker::Segments(NodeId(8), SHARD, output);
    node.workers[0].take(now, payload(Segments::Offer { list }), &mut out);
    let arrived = loop {
        node.workers[0].step(now, &mut out);
        match out.pop().expect("it goes on") {
            worker::FromWorker::Segments(_, _, output) => {
                let (position, wanted) = wanted(&output);
                let copying = from.wants(OFFER_MS, SHARD, B, position, wanted).unwrap();
                let (_, piece) = copying.read().unwrap();
                node.workers[0].take(now, payload(piece), &mut out);
            }
            worker::FromWorker::Flusher(ToFlusher::Write(writing)) => {
                match writing.write().unwrap() {
                    all @ Written::All(_) => break ToWorker::Written(SHARD, all),
                    more => node.workers[0].take(now, ToWorker::Written(SHARD, more), &mut out),
                }
            }
            _ => {}
        }
    };
    (node, sender.shard.flushed(), arrived)
}

/// The second node's replica says something to the first one's.
fn peer(kind: u8, [log_term, position]: [u64; 2], entry: Option<(u64, &[u8])>) -> ToWorker {
    let numbers = [308, 307, 5, log_term, position, 0];
    match of_replica(SHARD, kind, numbers, entry) {
        ToNode::Replica(shard, message) => ToWorker::Host(ToHost::Peer { shard, message }),
        other => panic!("{other:?}"),
    }
}

fn acknowledges(out: &[worker::FromWorker], position: u64) -> bool {
    let mut promises = out.iter().filter_map(|output| match output {
        worker::FromWorker::Peer(_, SHARD, message) => message.promise(),
        _ => None,
    });
    promises.any(|it| matches!(it, DurableReply::Has { position: at, .. } if at == position))
}

/// It said that it had them, and a power cut took them back: it could never vote again.
#[test]
fn a_replica_takes_over_what_has_arrived_when_the_log_says_so_durably() {
    let now = Now::default();
    let (mut node, position, arrived) = arrived(now);
    let [mut first, mut second] = [Vec::new(), Vec::new()];
    node.workers[0].take(now, peer(3, [1, position], None), &mut first);
    node.workers[0].step(now, &mut first);
    node.workers[0].take(now, arrived, &mut second);
    node.workers[0].step(now, &mut second);
    // Meanwhile whoever asks is sent to the others.
    let asks = ToShard {
        shard: SHARD,
        epoch: 1,
        ..read(NodeId(7), 1)
    };
    let (worker, mut told) = (&mut node.workers[0], Vec::new());
    worker.take(now, ToWorker::Host(ToHost::Session(asks)), &mut told);
    worker.step(now, &mut told);
    let is_sent = |output: &_| matches!(output, worker::FromWorker::Session(_, ToSession::NotLed(shard)) if *shard == SHARD);
    assert!(told.iter().any(is_sent));
    let is_here = |node: &Node| node.workers[0].host().store(SHARD).is_some();
    for (mut output, taken_over) in [(first, false), (second, true)] {
        durable(&mut node, now, &mut output);
        assert_eq!(is_here(&node), taken_over);
    }
}

/// It had voted in the pass that made it what had arrived. When both were durable the copy that began anew
/// took the vote for something of its own, and acknowledged entries before they were on its disk.
#[test]
fn a_replica_that_has_taken_over_segments_acknowledges_only_what_is_durable() {
    let now = Now::default();
    let (mut node, position, arrived) = arrived(now);
    let mut out = Vec::new();
    node.workers[0].take(now, peer(3, [1, position], None), &mut out);
    node.workers[0].take(now, arrived, &mut out);
    node.workers[0].step(now, &mut out);
    durable(&mut node, now, &mut out);
    let entry = peer(1, [1, position], Some((5, b"")));
    node.workers[0].take(now, entry, &mut out);
    node.workers[0].step(now, &mut out);
    assert!(
        !acknowledges(&out, position + 1),
        "the disk has not written it"
    );
    durable(&mut node, now, &mut out);
    node.workers[0].step(now, &mut out);
    assert!(acknowledges(&out, position + 1));
}

/// Another node had begun to lead meanwhile, and its log went back far enough. What it had sent beyond the
/// segments was cut, although it counted on it.
#[test]
fn segments_that_come_late_cut_nothing_that_a_replica_has_acknowledged() {
    let now = Now::default();
    let (mut node, position, arrived) = arrived(now);
    let mut out = Vec::new();
    for before in 0..=position {
        let term = if before == position { 5 } else { 1 };
        let entry = peer(1, [before.min(1), before], Some((term, b"")));
        node.workers[0].take(now, entry, &mut out);
    }
    node.workers[0].step(now, &mut out);
    durable(&mut node, now, &mut out);
    node.workers[0].step(now, &mut out);
    assert!(acknowledges(&out, position + 1));
    node.workers[0].take(now, arrived, &mut out);
    node.workers[0].step(now, &mut out);
    durable(&mut node, now, &mut out);
    let store = node.workers[0].host().store(SHARD).unwrap();
    assert_eq!(store.shard().log().last_position(), position + 1);
}

/// Its log was damaged, and wrote nothing for it any more: it voted and acknowledged what was on no disk.
#[test]
fn a_stopped_replica_does_not_restart_from_segments_in_transit() {
    for was_taken_out in [false, true] {
        let now = Now::default();
        let (mut node, position, arrived) = arrived(now);
        let mut out = Vec::new();
        node.workers[0].take(now, arrived, &mut out);
        if was_taken_out {
            node.workers[0].step(now, &mut out);
            assert!(node.workers[0].host().store(SHARD).is_none());
        }
        let stop = ToHost::CannotFlush {
            shard: SHARD,
            reason: "damaged".into(),
        };
        let entry = peer(1, [1, position], Some((5, b"")));
        for to in [ToWorker::Host(stop), entry] {
            node.workers[0].take(now, to, &mut out);
            node.workers[0].step(now, &mut out);
            durable(&mut node, now, &mut out);
        }
        node.workers[0].step(now, &mut out);
        assert!(!acknowledges(&out, position + 1));
        let mut sent = out.iter();
        assert!(sent.any(|it| matches!(it, worker::FromWorker::Stopped(SHARD, _))));
    }
}

/// Both nodes that were left stayed above their cap, and let nobody in until the third was back.
#[test]
fn entries_kept_for_a_down_node_are_released_when_memory_is_short() {
    let mut now = Now::default();
    let mut node = open(&cluster_config(&SimulatedDisk::new()), now, Hooks::NONE).unwrap();
    let mut flush = BatchBuilder::new(0, 0);
    flush.push(&Flush {}.into(), &[]);
    let (flush, mut out) = (flush.finish(), Vec::new());
    for (position, behind_term, payload) in [(1, 0, &[][..]), (2, 5, &flush[..])] {
        let numbers = [308, 307, 5, behind_term, position - 1, position];
        let append = of_replica(SHARD, 1, numbers, Some((5, payload)));
        let ToNode::Replica(shard, message) = append else {
            unreachable!()
        };
        let append = ToWorker::Host(ToHost::Peer { shard, message });
        node.workers[0].take(now, append, &mut out);
    }
    for _ in 0..3 {
        now.mono_ms += 200;
        node.workers[0].step(now, &mut out);
        durable(&mut node, now, &mut out);
    }
    let flushed = out.into_iter().find_map(|output| match output {
        worker::FromWorker::Flusher(ToFlusher::Flush(job)) => job.run().ok(),
        _ => None,
    });
    let mut is_cut_after = |to| {
        let (worker, mut out) = (&mut node.workers[0], Vec::new());
        worker.take(now, to, &mut out);
        worker.step(now, &mut out);
        let is_cut =
            |output: &_| matches!(output, worker::FromWorker::Log(ToLog::Compacted { .. }));
        out.iter().any(is_cut)
    };
    assert!(!is_cut_after(ToWorker::Flushed(flushed.unwrap().into())));
    assert!(is_cut_after(ToWorker::Host(ToHost::MemoryShort)));
}

/// Its leader would send them, or offer them, for ever.
#[test]
fn a_replica_whose_log_has_what_is_offered_asks_for_nothing_and_tells_its_leader() {
    let now = Now::default();
    let mut node = open(&cluster_config(&SimulatedDisk::new()), now, Hooks::NONE).unwrap();
    let (mut sender, mut out) = (Replica::new(), Vec::new());
    sender.flush(3);
    let position = sender.shard.flushed();
    for before in 0..position {
        let entry = peer(1, [before.min(1), before], Some((1, b"")));
        node.workers[0].take(now, entry, &mut out);
    }
    node.workers[0].step(now, &mut out);
    durable(&mut node, now, &mut out);
    node.workers[0].step(now, &mut out);
    // Its acknowledgements are lost.
    out.clear();
    let list = sender.offers(&mut Outgoing::default(), OFFER_MS).unwrap();
    let offer = ToWorker::Segments(NodeId(8), SHARD, Segments::Offer { list });
    node.workers[0].take(now, offer, &mut out);
    assert!(matches!(
        out[..],
        [worker::FromWorker::Segments(_, _, Segments::Has { .. })]
    ));
    node.workers[0].take(now, peer(5, [0, 0], None), &mut out);
    node.workers[0].step(now, &mut out);
    assert!(acknowledges(&out, position));
}
