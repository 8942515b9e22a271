//! Tests the cut of one shard in memory, and what a restore makes of it.

use bytes::Bytes;
use chat_proto::ids::ShardId;

use super::*;
use crate::runtime::fixtures::world::World;
use crate::schema::command::Command;
use crate::schema::command::compaction::RunName;
use crate::schema::command::places::{
    DiskNames, MediaFound, MediaPlace, MediaSearched, Places, SeenPlaces,
};
use crate::schema::settings::Bootstrap;
use crate::shard::restore;

const SHARD: ShardId = ShardId(1);

fn apply(world: &mut World, command: impl Into<Command>) {
    world.apply(SHARD, command, &Bytes::new());
}

/// A shard that has begun a backup, and its cut.
fn with_cut() -> (World, CutRow) {
    let mut world = World::new(1);
    apply(&mut world, BackupJob::default());
    let jobs = state(&world.stores[&SHARD]).unwrap();
    let number = jobs.running().unwrap().number;
    apply(&mut world, Cut { number });
    let cut = open_cut(&world.stores[&SHARD]).unwrap().unwrap();
    (world, cut)
}

#[test]
fn a_repeated_cut_stays_where_it_was() {
    let (mut world, cut) = with_cut();
    apply(&mut world, Cut { number: cut.number });
    assert_eq!(open_cut(&world.stores[&SHARD]), Ok(Some(cut)));
}

#[test]
fn a_merge_of_the_last_run_of_a_cut_overwrites_it() {
    let (mut world, cut) = with_cut();
    for (number, position, overwrites) in [(1, cut.position + 1, false), (2, cut.position, true)] {
        let merge = Merge {
            number,
            inputs: vec![RunName { position, level: 0 }],
            rewrite_through: position,
            trims: false,
        };
        apply(&mut world, merge);
        let cut = last_cut(&world.stores[&SHARD]).unwrap();
        assert_eq!(cut.is_overwritten, overwrites);
    }
}

#[test]
fn a_restored_shard_has_no_backup_under_way() {
    let (mut world, cut) = with_cut();
    let writes = restore::writes(&world.stores[&SHARD], &Bootstrap::default(), true);
    world.write(SHARD, writes.unwrap());
    // A new leader would cut the shard again, if the backup had not ended.
    apply(&mut world, Cut { number: cut.number });
    assert_eq!(open_cut(&world.stores[&SHARD]), Ok(None));
}

#[test]
fn a_restored_cluster_remembers_the_oldest_backup() {
    let (mut world, _) = with_cut();
    apply(&mut world, Bootstrap::default());
    let writes = restore::writes(&world.stores[&SHARD], &Bootstrap::default(), true);
    world.write(SHARD, writes.unwrap());
    let jobs = state(&world.stores[&SHARD]).unwrap();
    assert_eq!((jobs.job, jobs.oldest_backup_ms), (None, world.ts_ms));
}

#[test]
fn backups_in_an_earlier_destination_count_until_an_operator_forgets_them() {
    let mut world = World::new(1);
    let first_ms = world.ts_ms;
    let back_up = |world: &mut World, token, destination| {
        apply(
            world,
            BackupJob {
                token,
                destination,
                ..BackupJob::default()
            },
        );
        let number = state(&world.stores[&SHARD]).unwrap().job.unwrap().number;
        let oldest_backup_ms = Some(world.ts_ms);
        apply(
            world,
            EndBackupJob {
                number,
                oldest_backup_ms,
                ..EndBackupJob::default()
            },
        );
        world.ts_ms += 1;
        state(&world.stores[&SHARD]).unwrap().elsewhere_ms
    };
    let elsewhere =
        [(1, 7), (2, 7), (3, 8), (4, 9)].map(|(token, to)| back_up(&mut world, token, to));
    assert_eq!(elsewhere, [0, 0, first_ms + 1, first_ms + 1]);
    let forget = |world: &mut World, only| {
        let only_destination = Some(only);
        apply(
            world,
            EndBackupJob {
                only_destination,
                ..EndBackupJob::default()
            },
        );
        let jobs = state(&world.stores[&SHARD]).unwrap();
        (jobs.elsewhere_ms, jobs.oldest_backup_ms)
    };
    assert_eq!(forget(&mut world, 9), (0, first_ms + 3));
    // The destination has changed again, and has no backup yet.
    assert_eq!(forget(&mut world, 10), (0, 0));
    assert_eq!(back_up(&mut world, 5, 10), 0);
}

#[test]
fn the_first_node_of_a_restore_decides_the_role_and_only_a_promoted_copy_takes_over() {
    let mut world = World::new(1);
    let restored = |generation, role: Role| {
        BackupStep::Restored(Provenance {
            generation,
            role: role.into(),
            ..Provenance::default()
        })
    };
    for (step, role) in [
        (restored(7, Role::Copy), Role::Copy),
        (restored(7, Role::Owner), Role::Copy),
        (BackupStep::TakeOver(()), Role::Copy),
        (BackupStep::Promote(false), Role::Successor),
        (BackupStep::Promote(false), Role::Successor),
        (BackupStep::TakeOver(()), Role::Owner),
        (restored(7, Role::Copy), Role::Owner),
        (BackupStep::Promote(false), Role::Owner),
        (restored(3, Role::Unconfirmed), Role::Unconfirmed),
        (BackupStep::Promote(false), Role::Owner),
    ] {
        apply(&mut world, BackupUpdate { step: Some(step) });
        let provenance = state(&world.stores[&SHARD]).unwrap().provenance;
        assert_eq!(provenance.unwrap().role(), role);
    }
}

#[test]
fn a_promotion_ends_an_inherited_doubt_and_a_search_that_began_earlier_does_not_count() {
    let mut world = World::new(1);
    let restored = |generation, role: Role, source_may_run| {
        BackupStep::Restored(Provenance {
            generation,
            role: role.into(),
            source_may_run,
            has_erased_files: true,
            ..Provenance::default()
        })
    };
    for (step, may_keep_files, must_search) in [
        (restored(1, Role::Owner, true), true, true),
        (BackupStep::FilesKept(()), true, true),
        (BackupStep::Promote(false), false, true),
        (BackupStep::FilesErased(true), false, true),
        (BackupStep::FilesErased(false), false, false),
        (restored(2, Role::Owner, true), true, true),
        (restored(3, Role::Successor, false), true, true),
        (BackupStep::TakeOver(()), true, true),
        (restored(4, Role::Unconfirmed, false), true, true),
        (BackupStep::FilesKept(()), true, true),
        (BackupStep::Promote(false), false, true),
    ] {
        apply(&mut world, BackupUpdate { step: Some(step) });
        let now = state(&world.stores[&SHARD]).unwrap().provenance.unwrap();
        assert_eq!(now.may_keep_files(), may_keep_files, "{now:?}");
        assert_eq!(now.has_erased_files, must_search, "{now:?}");
    }
}

/// Applies a step a millisecond after the last, and returns the places and the removed disks.
fn step(world: &mut World, step: BackupStep) -> (Places, Vec<String>) {
    world.ts_ms += 1;
    apply(world, BackupUpdate { step: Some(step) });
    let jobs = state(&world.stores[&SHARD]).unwrap();
    (jobs.places.unwrap(), jobs.removed_disks)
}

fn disks(names: &[String]) -> BackupStep {
    let names = names.to_vec();
    BackupStep::RemovedDisks(DiskNames { names })
}

fn moved(digest: u64, leaves_files: bool) -> BackupStep {
    let url = "é".repeat(1_000);
    BackupStep::MediaFound(MediaFound {
        place: MediaPlace { digest, url },
        leaves_files,
        ..MediaFound::default()
    })
}

#[test]
fn a_valid_list_of_removed_disks_replaces_the_last_one() {
    let mut world = World::new(1);
    let most = Vec::from_iter((0..100).map(|it| format!("{it:0253}")));
    assert_eq!(step(&mut world, disks(&most)).1, most);
    let (places, names) = step(&mut world, disks(&most[7..8]));
    assert_eq!(names, most[7..8]);
    assert_eq!(places.disk_count, 1);
    for invalid in [
        vec!["a".to_owned(); 101],
        vec!["a".repeat(254)],
        vec![String::new()],
        vec!["a\n".to_owned()],
    ] {
        assert_eq!(step(&mut world, disks(&invalid)).1, names);
    }
    assert_eq!(step(&mut world, disks(&[])), (Places::default(), vec![]));
}

#[test]
fn an_earlier_media_storage_counts_until_an_operator_forgets_it() {
    let mut world = World::new(1);
    let mut earlier = |digest, leaves_files| {
        let (places, _) = step(&mut world, moved(digest, leaves_files));
        assert!(places.encoded_len() <= 4_096);
        assert_eq!(places.earlier_media.is_empty(), places.media_left_ms == 0);
        Vec::from_iter(places.earlier_media.iter().map(|it| it.digest))
    };
    assert_eq!(earlier(1, true), [0; 0]);
    assert_eq!(earlier(2, false), [0; 0]);
    assert_eq!(earlier(3, true), [2]);
    assert_eq!(earlier(3, true), [2]);
    assert_eq!(earlier(0, true), [2]);
    assert_eq!(earlier(2, true), [3]);
    (4..9).for_each(|it| drop(earlier(it, true)));
    assert_eq!(earlier(9, true), [4, 5, 6, 7, 8]);

    step(&mut world, disks(&["disk".to_owned()]));
    let forget = EndBackupJob {
        only_destination: Some(0),
        ..EndBackupJob::default()
    };
    let BackupStep::MediaFound(mut found) = moved(9, true) else {
        unreachable!()
    };
    found.needs_search = true;
    step(&mut world, BackupStep::MediaFound(found));
    apply(&mut world, forget.clone());
    let searched = MediaSearched {
        digest: 9,
        lacks_files: false,
    };
    assert!(
        step(&mut world, BackupStep::MediaSearched(searched))
            .0
            .earlier_media_may_hold(u64::MAX)
    );
    apply(&mut world, forget);
    let (places, names) = step(&mut world, BackupStep::FirstUpload(()));
    assert!(!places.earlier_media_may_hold(u64::MAX) && places.disk_count == 0);
    assert!(places.has_files && names.is_empty() && places.media.unwrap().digest == 9);
}

#[test]
fn a_place_that_the_operator_has_not_seen_is_not_forgotten() {
    let mut world = World::new(1);
    apply(
        &mut world,
        BackupJob {
            destination: 7,
            ..BackupJob::default()
        },
    );
    for digest in [1, 2] {
        step(&mut world, moved(digest, true));
    }
    step(&mut world, BackupStep::Verified(Verified::default()));
    step(&mut world, disks(&["a".to_owned(), "b".to_owned()]));
    let mut is_forgotten = |destination, earlier_media: &[u64], disks: &str| {
        let seen = SeenPlaces {
            destination,
            earlier_media: earlier_media.into(),
            disks: disks.chars().map(String::from).collect(),
        };
        let (only_destination, seen) = (Some(0), Some(seen));
        apply(
            &mut world,
            EndBackupJob {
                only_destination,
                seen,
                ..EndBackupJob::default()
            },
        );
        let jobs = state(&world.stores[&SHARD]).unwrap();
        [
            jobs.removed_disks.is_empty(),
            jobs.places.unwrap().earlier_media.is_empty(),
            jobs.verified.is_none(),
        ]
    };
    assert_eq!(is_forgotten(7, &[1], "a"), [false; 3]);
    assert_eq!(is_forgotten(7, &[], "ab"), [false; 3]);
    assert_eq!(is_forgotten(8, &[1], "ab"), [false; 3]);
    assert_eq!(is_forgotten(7, &[1], "abc"), [true; 3]);
}
