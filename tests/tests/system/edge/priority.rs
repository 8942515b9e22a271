//! The CPU priority of a node's threads, as Linux reports it.

use std::fs;

use chat_tests::node::Node;

use crate::edge::dev;

/// The niceness of the thread with this name, once it runs.
fn niceness(node: &Node, name: &str) -> Option<i32> {
    let mut threads = fs::read_dir(format!("/proc/{}/task", node.process().unwrap())).unwrap();
    threads.find_map(|thread| {
        let stat = fs::read_to_string(thread.ok()?.path().join("stat")).ok()?;
        let (_, fields) = stat.split_once(&format!("({name}) "))?;
        fields.split(' ').nth(16)?.parse().ok()
    })
}

#[test]
fn transfers_and_compaction_yield_to_requests() {
    let node = dev(&[]);
    let normal = rustix::process::nice(0).unwrap();
    for (name, above) in [
        ("transfer", 10),
        ("compaction", 5),
        ("shards-0", 0),
        ("log", 0),
    ] {
        node.until(|| niceness(&node, name) == Some((normal + above).min(19)));
    }
}
