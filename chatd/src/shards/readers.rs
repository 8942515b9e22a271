//! The reader and search threads, which run the blocking reads of [`chat_node::reader`] and notify the shard
//! threads.

use std::{sync::Arc, thread::JoinHandle};

use chat_node::reader::Read;
use crossbeam_channel::Receiver;

use super::priority;
use super::shared::{Shared, StartError};
use crate::base::watchdog::{self, Role};

/// The reader threads for each shard thread. A disk is faster with several concurrent reads.
const READERS: usize = 4;

/// Spawns the readers, and one search thread for every two shard threads. Each kind shares one queue.
pub(super) fn start(
    reads: &Receiver<Read>,
    scans: &Receiver<Read>,
    shard_threads: usize,
    shared: &Arc<Shared>,
) -> Result<Vec<JoinHandle<()>>, StartError> {
    let readers = (0..).map(|it| (Role::Reader(it), reads, 0));
    let searchers = (0..).map(|it| (Role::Search(it), scans, priority::SEARCH));
    let start = |(role, queue, niceness): (_, &Receiver<Read>, _)| {
        let (queue, to) = (queue.clone(), Arc::clone(shared));
        shared.spawn(role, Arc::default(), move || {
            priority::lower(niceness);
            run(&queue, &to);
        })
    };
    readers
        .take(READERS * shard_threads)
        .chain(searchers.take(shard_threads.div_ceil(2)))
        .map(start)
        .collect()
}

/// Runs until all senders are dropped.
fn run(queue: &Receiver<Read>, shared: &Arc<Shared>) {
    while let Ok(next) = watchdog::receive(queue) {
        read(next, shared);
    }
}

/// Runs one read and notifies its shard.
pub(super) fn read(read: Read, shared: &Shared) {
    let (shard, warmed) = read.run();
    shared.tell(shard, warmed);
}
