//! Tests with real threads of the switches into and out of inline mode.

use std::sync::Mutex;

use logstore::storage::observed::Observed;
use logstore::storage::observed::Observer;

use super::*;

/// The log thread's calls to the disk wait while somebody holds the lock.
#[derive(Default)]
struct Hang {
    lock: Mutex<()>,
    is_reached: AtomicBool,
}

impl Observer for Hang {
    fn begins(&self) {
        if std::thread::current().name() == Some("log") && self.lock.try_lock().is_err() {
            self.is_reached.store(true, Ordering::Release);
            drop(self.lock.lock());
        }
    }

    fn ends(&self) {}
}

#[test]
fn shards_go_on_when_the_disk_hangs_under_the_thread_that_steps_them() {
    let hang = Arc::new(Hang::default());
    let disk = Observed::new(Arc::new(SimulatedDisk::new()), Arc::<Hang>::clone(&hang));
    let node = ready(open_on(Arc::new(disk), 1 << 20));
    let (ann, _) = node.attach("ann", None);
    let hangs = hang.lock.lock().unwrap();
    node.send(&ann, "ann", "bob", 1);
    while !hang.is_reached.load(Ordering::Acquire) {
        std::thread::yield_now();
    }
    node.shards.shared.sleepers.set_inline(true);
    // A pass that had begun may answer the first.
    assert!((0..3).all(|_| node.shards.status().silent_threads == 0));
    // It was healthy all the same, and whoever restarted nodes in turns went on to the next.
    let load = &node.shards.shared.load;
    assert!(load.disk_hangs(clock::mono_ms() + 5_000));
    while !node.shards.disk_hangs() {
        std::thread::park_timeout(Duration::from_millis(100));
    }
    let status = node.shards.status();
    assert!(!status.ready && status.serves_most() && status.problems()[0].contains("disk"));
    assert!(ann.mailbox().take().is_none(), "SENT before its sync");
    drop(hangs);
    assert!(matches!(next(&ann), ToSession::Sent { req: 1, .. }));
    node.join.stop();
}

#[test]
fn answers_keep_their_order_however_often_the_shards_change_threads() {
    const SENDS: u32 = 500;
    let node = ready(open_on(Arc::new(SimulatedDisk::new()), 1 << 20));
    let (ann, _) = node.attach("ann", None);
    let mut answered = 0;
    for number in 1..=SENDS {
        node.shards.shared.sleepers.set_inline(number % 2 == 0);
        node.send(&ann, "ann", "bob", number);
        while number % 5 == 0 && answered < number {
            if let ToSession::Sent { req, .. } = next(&ann) {
                answered += 1;
                assert_eq!(req, answered);
            }
        }
    }
    node.join.stop();
}
