//! Corrupt segments: how they are injected, and that every replica ends up with intact ones.

use logstore::{inspect, plant::Plant, storage::Storage as _};

use super::*;

/// The scrub finds everything within two passes, and a repair takes a few round trips.
const REPAIRED_WITHIN_MS: u64 = 40_000;

/// The shard of the tests below.
const SHARD: ShardId = ShardId(1);

/// The kind of corruption that is injected into a file.
#[derive(Clone, Copy, Debug)]
enum Harm {
    FlippedByte,
    /// A start notices this one.
    FlippedFooter,
    Removed,
    /// It is listed in `faults`, as after SIGBUS.
    Fenced,
}

impl World {
    /// Corrupts a segment on one replica, or on all but one. Each shard has a replica that is
    /// spared, so an intact copy of the segment, or a run merged from it, always exists.
    pub(super) fn corrupt_a_segment(&mut self) {
        let shard = ShardId(self.chance.index(self.placed.len()) as u16);
        let mut victims = self.placed[usize::from(shard.0)].clone();
        // Relatives share files, so they spare the same node.
        let root = self.map.lineage(shard).last().unwrap();
        let spared = victims.remove(usize::from(root.0) % victims.len());
        let ids = self.segment_ids(spared, shard);
        if ids.is_empty() || victims.is_empty() {
            return;
        }
        let id = self.chance.pick(&ids);
        if self.chance.permille(500) {
            victims = vec![self.chance.pick(&victims)];
        }
        for at in victims {
            use Harm::{Fenced, FlippedByte, FlippedFooter, Removed};
            let harms = [FlippedByte, FlippedByte, FlippedFooter, Removed, Fenced];
            let harm = self.chance.pick(&harms);
            if self.harm(at, shard, id, harm) && self.chance.permille(200) {
                self.stop(at, SimulatedDisk::kill);
            }
        }
    }

    fn segment_ids(&self, at: usize, shard: ShardId) -> Vec<u64> {
        let segments = self.nodes[at].store(shard).into_iter();
        let segments = segments.flat_map(logstore::shard::Shard::segments);
        segments.map(|meta| meta.id()).collect()
    }

    /// Returns false if the node does not hold the segment, or its file is harmed already.
    fn harm(&mut self, at: usize, shard: ShardId, id: u64, harm: Harm) -> bool {
        let process = &mut self.nodes[at];
        let file = process.store(shard).and_then(|store| {
            let meta = store.segments().find(|meta| meta.id() == id)?;
            Some((meta.path_in(store.key()), meta.file_bytes as usize))
        });
        let is_new = |(path, _): &(String, usize)| !process.harmed.contains(path);
        let Some((path, len)) = file.filter(is_new) else {
            return false;
        };
        let disk = &process.disk;
        // The file may have been harmed under a relative's path, and a second flip would restore it.
        if self.map.doublings() > 0 && !inspect::verify(disk, &path).is_ok_and(|it| it.is_empty()) {
            return false;
        }
        let result = match harm {
            Harm::FlippedByte => disk.flip(&path, self.chance.index(len), 0xff),
            Harm::FlippedFooter => disk.flip(&path, len - 50, 1),
            Harm::Removed => disk.remove(&path).and_then(|()| disk.sync_dir("segments")),
            Harm::Fenced => disk.flip(&path, len / 2, 1).and_then(|()| {
                let file = disk.open("faults").or_else(|_| disk.create("faults"))?;
                file.write_at(format!("\n{path}\n").as_bytes(), file.len()?)
            }),
        };
        trace::note(at, || format!("FAULT {harm:?} {path}: {result:?}"));
        process.has_corrupt_segments = true;
        if result.is_ok() {
            process.harmed.insert(path);
            self.happened.once(Event::CorruptSegment);
        }
        if matches!(harm, Harm::Fenced) {
            self.stop(at, SimulatedDisk::kill);
        }
        result.is_ok()
    }

    /// With nobody's help every harmed file leaves its replica, every replica runs, and all
    /// segments on all disks are intact.
    pub(super) fn await_repairs(&mut self) {
        trace::heading("all nodes are healthy, and repair their segments");
        self.heal();
        self.until(REPAIRED_WITHIN_MS, false, |world| {
            let mut replicas = (0..)
                .zip(&world.placed)
                .flat_map(|(shard, nodes)| nodes.iter().map(move |at| (ShardId(shard), *at)));
            replicas.find_map(|(shard, at)| {
                let why = world.nodes[at].unrepaired(shard)?;
                Some(format!("repair: shard {shard} on n{at} {why}"))
            })
        });
        for (at, node) in self.nodes.iter().enumerate() {
            let stores = (0..=self.map.count()).filter_map(|it| node.store(ShardId(it)));
            for store in stores {
                for path in store.segments().map(|meta| meta.path_in(store.key())) {
                    let findings = inspect::verify(&node.disk, &path);
                    assert!(
                        findings.is_ok_and(|findings| findings.is_empty()),
                        "repair: {path} on n{at} is corrupt"
                    );
                }
            }
        }
    }

    /// A cluster that has chatted until shard 1 has the same oldest segment everywhere. The
    /// scrub is off, so only what a test does finds corruption.
    fn with_segments(seed: u64, nodes: usize, bug: Option<Bug>) -> (Self, u64) {
        let mut scenario = Scenario::by_hand(seed, nodes, &[]);
        scenario.faults.push((Fault::CorruptSegment, 0));
        let mut world = Self::new(scenario, bug);
        world.set_scrub_rate(0);
        world.until(30_000, true, |world| {
            let oldest = |at| world.segment_ids(at, SHARD).first().copied();
            let agree = (0..nodes).all(|at| oldest(at).is_some() && oldest(at) == oldest(0));
            (!agree).then(|| "nothing is flushed".to_owned())
        });
        world.come_to_rest();
        world.agree_on_every_row();
        let id = world.segment_ids(0, SHARD)[0];
        (world, id)
    }

    fn set_scrub_rate(&mut self, bytes_per_second: u64) {
        for node in &mut self.nodes {
            node.set_scrub_rate(bytes_per_second);
        }
    }

    fn corruption_report(&self, at: usize) -> String {
        let corrupt = self.nodes[at].worker(SHARD).unwrap().corrupt_segments();
        corrupt.iter().map(ToString::to_string).collect()
    }
}

impl Process {
    fn unrepaired(&self, shard: ShardId) -> Option<String> {
        let (Some(store), Some(status)) = (self.store(shard), self.status(shard)) else {
            return Some("does not run".into());
        };
        let mut paths = store.segments().map(|meta| meta.path_in(store.key()));
        let harmed = paths.find(|path| self.harmed.contains(path));
        let stopped = status.stopped.map(|why| format!("stays stopped: {why}"));
        harmed.map(|path| format!("still has {path}")).or(stopped)
    }
}

/// Node 0 finds its copy corrupt when it starts, and asks node 1 first. Node 1 does not know yet
/// that its own copy is corrupt too.
fn repair_beside_a_peer_with_a_corrupt_copy(bug: Option<Bug>) {
    let (mut world, id) = World::with_segments(1, 3, bug);
    assert!(world.harm(0, SHARD, id, Harm::FlippedFooter));
    assert!(world.harm(1, SHARD, id, Harm::FlippedByte));
    world.stop(0, SimulatedDisk::kill);
    world.await_repairs();
    assert_eq!(world.happened().count(Event::Repair), 2);
    assert!(world.happened().count(Event::Resumed) > 0);
    world.chat(500);
    world.come_to_rest();
    world.agree_on_every_row();
}

#[test]
fn a_corrupt_copy_from_a_peer_is_rejected_and_both_replicas_are_repaired() {
    repair_beside_a_peer_with_a_corrupt_copy(None);
}

#[test]
#[should_panic(expected = "repair: a corrupt file is accepted")]
fn a_repair_that_accepts_a_file_by_name_alone_is_found() {
    repair_beside_a_peer_with_a_corrupt_copy(Some(Bug::Disk(Plant::RepairsByNameAlone)));
}

#[test]
fn a_segment_without_an_intact_copy_is_reported_until_one_is_put_back() {
    for (nodes, expected) in [(1, "No other replica exists"), (3, "it has no intact copy")] {
        let (mut world, id) = World::with_segments(2, nodes, None);
        let intact = world.nodes[0].disk.duplicate();
        (0..nodes).for_each(|at| assert!(world.harm(at, SHARD, id, Harm::FlippedByte)));
        world.set_scrub_rate(SCRUB_BYTES_PER_SECOND);
        world.until(REPAIRED_WITHIN_MS, false, |world| {
            let mut reports = (0..nodes).map(|at| world.corruption_report(at));
            reports.find(|report| !report.contains(expected))
        });
        let path = world.nodes[0].harmed.pop_first().unwrap();
        let bytes = intact.bytes(&path).unwrap();
        world.nodes[0].disk.overwrite(&path, 0, &bytes).unwrap();
        world.await_repairs();
        world.until(REPAIRED_WITHIN_MS, false, |world| {
            let mut reports = (0..nodes).map(|at| world.corruption_report(at));
            reports.find(|report| !report.is_empty())
        });
    }
}

#[test]
fn a_replica_that_was_down_while_its_peers_merged_its_corrupt_segment_catches_up() {
    let (mut world, _) = World::with_segments(3, 3, None);
    let id = *world.segment_ids(0, SHARD).last().unwrap();
    assert!(world.harm(0, SHARD, id, Harm::Removed));
    world.begin(Fault::Kill, 0, u64::MAX);
    world.until(60_000, true, |world| {
        let holder = (1..3).find(|at| world.segment_ids(*at, SHARD).contains(&id));
        holder.map(|at| format!("n{at} does not merge the segment"))
    });
    world.await_repairs();
    assert_eq!(world.happened().count(Event::RepairByMergedRun), 1);
    world.chat(500);
    world.come_to_rest();
    world.agree_on_every_row();
}
