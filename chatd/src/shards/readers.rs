//! The reader threads: see [`chat_node::reader`]. They wait for the disk, and tell shard
//! threads when it has answered.

use std::{sync::Arc, thread::JoinHandle};

use chat_node::reader::Read;
use crossbeam_channel::Receiver;

use super::shared::{Shared, StartError};
use crate::watch::{self, Role};

/// Reader threads: they wait for the disk, which does better with several at once.
const READERS: u16 = 4;

/// The threads, each on the one queue.
pub(super) fn start(
    queue: &Receiver<Read>,
    shared: &Arc<Shared>,
) -> Result<Vec<JoinHandle<()>>, StartError> {
    let start = |number| {
        let (queue, to) = (queue.clone(), Arc::clone(shared));
        shared.spawn(Role::Reader(number), Arc::default(), move || {
            run(&queue, &to)
        })
    };
    (0..READERS).map(start).collect()
}

/// Runs until nobody can ask any more.
fn run(queue: &Receiver<Read>, shared: &Arc<Shared>) {
    while let Ok(next) = watch::receive(queue) {
        read(next, shared);
    }
}

/// Reads what is asked for, and says so.
pub(super) fn read(read: Read, shared: &Shared) {
    let (shard, warmed) = read.run();
    shared.tell(shard, warmed);
}
