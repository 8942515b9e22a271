//! The trace of a run: a hash of every byte that is written to a disk or sent to a node or client, and
//! optionally a sequence diagram with one line per node. It is thread-local, because a run is one thread.

use std::{cell::Cell, fmt::Debug};

use chat_proto::{frame::Frame, ids::mix64};
use chatd_core::rpc::peer::ToNode;
use xxhash_rust::xxh3::xxh3_64;

/// Between the lines of two nodes.
const COLUMNS: usize = 6;
/// Characters that are shown of a message.
const SHOWN: usize = 160;

thread_local! {
    static HASH: Cell<u64> = const { Cell::new(0) };
    static NOW_MS: Cell<u64> = const { Cell::new(0) };
    /// The nodes of the diagram; 0 if none is drawn.
    static DRAWN: Cell<usize> = const { Cell::new(0) };
}

pub(crate) fn begin() {
    HASH.set(0);
    NOW_MS.set(0);
}

/// The diagram is printed from now on.
pub(crate) fn draw(nodes: usize) {
    DRAWN.set(nodes);
    let names = (0..nodes).map(|at| format!("{:<COLUMNS$}", format!("n{at}")));
    println!("    ms  {}", names.collect::<String>());
}

pub(crate) fn set_time(now_ms: u64) {
    NOW_MS.set(now_ms);
}

/// These bytes go to a place now.
pub(crate) fn bytes(place: u64, bytes: &[u8]) {
    let parts = [NOW_MS.get(), place, xxh3_64(bytes)];
    HASH.set(
        parts
            .iter()
            .fold(HASH.get(), |hash, part| mix64(hash ^ part)),
    );
}

pub(crate) fn hash() -> u64 {
    HASH.get()
}

/// Something happens at a node.
pub(crate) fn note(at: usize, text: impl FnOnce() -> String) {
    arrow(at, at, text);
}

/// Something happens to all nodes.
pub(crate) fn heading(text: &str) {
    if DRAWN.get() > 0 {
        let line = "=".repeat((DRAWN.get() - 1) * COLUMNS + 1);
        println!("{:>6}  {line}  {text}", NOW_MS.get());
    }
}

/// Something arrives.
pub(crate) fn arrow(from: usize, to: usize, text: impl FnOnce() -> String) {
    if DRAWN.get() > 0 {
        println!(
            "{:>6}  {}  {}",
            NOW_MS.get(),
            lanes(DRAWN.get(), from, to),
            text()
        );
    }
}

fn lanes(nodes: usize, from: usize, to: usize) -> String {
    let (from, to) = (from * COLUMNS, to * COLUMNS);
    let sign = |column: usize| match column {
        _ if column == from => '*',
        _ if from < to && column + 1 == to => '>',
        _ if to < from && column == to + 1 => '<',
        _ if from.min(to) < column && column < from.max(to) => '-',
        _ if column.is_multiple_of(COLUMNS) => '|',
        _ => ' ',
    };
    (0..=(nodes - 1) * COLUMNS).map(sign).collect()
}

/// What a node says, in one line.
pub(crate) fn describe(to_node: &ToNode) -> String {
    match to_node {
        ToNode::Replica(shard, message) => format!("s{shard} {message}"),
        ToNode::Segments(shard, to_node) => format!("s{shard} {}", short(to_node)),
        ToNode::Shard(it) => format!("s{} to s{} {}", it.from, it.to, short(&it.payload)),
        ToNode::Request(to) => format!("s{} is asked {}", to.shard, short(&to.request)),
        ToNode::Session(id, told) => format!("session {} is told {}", id.number, short(told)),
        other => short(other),
    }
}

/// What a client says or hears, in one line.
pub(crate) fn frame(frame: &Frame) -> String {
    format!(
        "#{} {}",
        frame.req,
        frame.body.as_ref().map(short).unwrap_or_default()
    )
}

fn short(what: &impl Debug) -> String {
    format!("{what:?}").chars().take(SHOWN).collect()
}

#[test]
fn an_arrow_runs_from_its_sender_to_its_receiver() {
    assert_eq!(lanes(3, 0, 2), "*---------->|");
    assert_eq!(lanes(3, 1, 0), "|<----*     |");
    assert_eq!(lanes(3, 2, 2), "|     |     *");
}
