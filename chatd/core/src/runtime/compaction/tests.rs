use super::layout::{Hold, Layout, Pending, merged};
use super::retention::Retention;
use super::steps::Step;
use super::tiers::Limits;
use super::*;
use crate::replication::store::memory::MemoryStore;
use crate::replication::store::{MergePlan, Row, Run, RunId};
use crate::schema::command::compaction::Expire;
use crate::schema::rows::removed::{self, Ids, Removed};
use crate::shard::leader::tail_cache::CACHED_MS;

const MIB: u64 = 1 << 20;
const HOUR_MS: u64 = 3_600_000;

fn run(position: u64, bytes: u64) -> Run {
    Run {
        id: RunId { position, level: 0 },
        bytes,
        segments: 1,
        highest_ms: Some(position * HOUR_MS),
    }
}

/// Runs of 1 MiB at the positions 1, 2, 3 …, flushed at these hours.
fn layout(hours: &[u64]) -> Layout {
    let runs: Vec<_> = (1..).zip(hours).map(|(at, _)| run(at, MIB)).collect();
    Layout {
        flushed: runs.len() as u64,
        stored: runs.clone(),
        planned: runs,
        flush_times: (1..).zip(hours.iter().map(|it| it * HOUR_MS)).collect(),
        ..Layout::default()
    }
}

/// Merges for as long as the policy wants to, and returns the bytes written.
fn settle(runs: &mut Vec<Run>) -> u64 {
    let mut written = 0;
    while let Some(window) = tiers::choose(runs, Limits::default(), |_| true) {
        let plan = MergePlan {
            inputs: runs[window.clone()].iter().map(|run| run.id).collect(),
            expire_ids_before_ms: None,
        };
        let output = merged(plan.output().unwrap(), &runs[window.clone()]);
        written += output.bytes;
        runs.splice(window, [output]);
    }
    written
}

#[test]
fn a_growing_shard_keeps_few_runs_and_rewrites_each_byte_about_three_times() {
    let (mut runs, mut flushed, mut written) = (Vec::new(), 0, 0);
    for position in 1..=2_000 {
        let bytes = MIB / 2 + chat_proto::ids::mix64(position) % MIB;
        runs.push(run(position, bytes));
        flushed += bytes;
        let (due, now_written) = (
            tiers::due_bytes(&runs, Limits::default()),
            settle(&mut runs),
        );
        assert_eq!(due == 0, now_written == 0, "after {position} flushes");
        written += now_written;
        let small = runs.iter().filter(|run| run.bytes < 64 * MIB).count();
        assert!(small <= 24, "{small} small runs after {position} flushes");
    }
    assert!(written <= 3 * flushed, "{written} of {flushed}");
}

/// A node with 2 TB has 32 GB in each of 64 shards.
#[test]
fn a_shard_of_a_node_with_2_tb_has_fewer_than_30_runs() {
    let (mut runs, mut flushed, mut written, mut most) = (Vec::new(), 0, 0, 0);
    for position in (1..).take_while(|position| position * MIB / 2 < 32 << 30) {
        let bytes = MIB / 4 + chat_proto::ids::mix64(position) % (MIB / 2);
        runs.push(run(position, bytes));
        flushed += bytes;
        written += settle(&mut runs);
        most = most.max(runs.len());
    }
    println!("{most} runs at most, {written} bytes merged of {flushed}");
    assert!(most < 30 && written <= 7 * flushed);
}

#[test]
fn runs_that_purge_rounds_have_rewritten_many_times_are_still_merged() {
    let mut runs: Vec<_> = (1..=8).map(|at| run(at, MIB)).collect();
    runs.iter_mut().for_each(|run| run.id.level = 200);
    settle(&mut runs);
    assert_eq!(runs.len(), 1);
}

#[test]
fn a_round_rewrites_the_runs_that_hold_removed_texts_and_its_last_one() {
    let rewritten = |to_rewrite: Option<&[u64]>| {
        let mut layout = layout(&[1; 7]);
        // The stored runs 3 and 4 are about to be merged.
        layout.planned.remove(2);
        layout.erasure.rewrite_through = 6;
        if let Some(all) = to_rewrite {
            layout.skips = layout::Skips::AllBut(all.iter().map(|at| run(*at, 0).id).collect());
        }
        Vec::from_iter(std::iter::from_fn(|| {
            layout.erasure.planned_through = layout.next_rewrite()?.inputs[0].position;
            Some(layout.erasure.planned_through)
        }))
    };
    assert_eq!(rewritten(None), [1, 2, 4, 5, 6]);
    assert_eq!(rewritten(Some(&[])), [6]);
    assert_eq!(rewritten(Some(&[1, 3, 7])), [1, 4, 6]);
}

#[test]
fn dry_runs_choose_the_runs_of_a_round_and_count_only_for_that_round() {
    let (mut layout, mut findings) = (layout(&[1; 7]), Findings::default());
    layout.flushed = 7;
    for (through, affected, expected) in [(5, 2, [2, 5]), (6, 1, [1, 6])] {
        (
            layout.erasure.rewrite_through,
            layout.erasure.planned_through,
        ) = (through, 0);
        let mut rewritten = Vec::new();
        while layout.erasure.has_unplanned_rewrites() {
            if let Some(request) = layout.follow(findings) {
                assert_eq!(layout.next_rewrite(), None);
                findings.record(request, request.run.id.position == affected);
            } else {
                layout.erasure.planned_through = layout.next_rewrite().unwrap().inputs[0].position;
                rewritten.push(layout.erasure.planned_through);
            }
        }
        assert_eq!(rewritten, expected);
    }
}

/// A follower may differ in a run that is clean on the leader, and rewrites only what the leader plans.
#[test]
fn a_full_round_also_plans_the_runs_that_are_clean_on_the_leader() {
    let first_rewritten = [false, true].map(|is_full_round| {
        let round = vec![Ids {
            first: 0,
            last: i64::MAX,
            deletions: 1,
        }];
        let header = prost::Message::encode_to_vec(&Removed {
            round,
            is_full_round,
            ..Removed::default()
        })
        .into();
        let mut store = MemoryStore::default();
        store.overwrite([(removed::key(), Row { header, body: None })]);
        let mut findings = Findings::default();
        findings.record(
            DryRun {
                run: run(2, MIB),
                through: 3,
            },
            false,
        );
        let mut layout = layout(&[1; 3]);
        layout.erasure.rewrite_through = 3;
        let (layout, _) = layout.skipping_clean_runs(&store, findings).unwrap();
        layout.next_rewrite().unwrap().inputs[0].position
    });
    assert_eq!(first_rewritten, [3, 1]);
}

#[test]
fn a_backlog_of_thousands_of_runs_is_worked_off_in_wide_merges() {
    let mut runs: Vec<_> = (1..=3_000).map(|at| run(at, MIB)).collect();
    let written = settle(&mut runs);
    assert!(runs.len() <= 16, "{} runs", runs.len());
    assert!(written <= 2 * 3_000 * MIB);
}

/// Choosing each merge in turn would take hours for so many runs.
#[test]
fn the_backlog_counts_each_run_once() {
    let backlog = layout(&vec![1; 640_000]).backlog_bytes(Limits::default());
    assert_eq!(backlog, 640_000 * MIB);
}

#[test]
fn a_wrong_date_on_one_run_neither_deletes_young_runs_nor_keeps_old_ones() {
    let expiring = |hours: &[u64]| {
        let retention = Retention::new(10 * HOUR_MS, 0, 1);
        layout(hours).expiring_bytes(retention, 100 * HOUR_MS) / MIB
    };
    assert_eq!(expiring(&[80, 90, 91, 99]), 2);
    assert_eq!(expiring(&[80, 95, 1, 99]), 1);
    assert_eq!(expiring(&[80, 9_000, 85, 99]), 3);
    assert_eq!(expiring(&[80, 9_000, 95]), 1);
}

#[test]
fn paused_limits_expire_nothing() {
    use crate::schema::settings::RETENTION_PAUSED;
    for (age_ms, bytes) in [(HOUR_MS, 0), (0, MIB)] {
        let expiring = |pause: u64| {
            let retention = Retention::new(age_ms | pause, bytes | pause, 1);
            layout(&[1, 2, 3]).expiring_bytes(retention, 100 * HOUR_MS)
        };
        assert!(expiring(0) > 0);
        assert_eq!(expiring(RETENTION_PAUSED), 0);
    }
}

#[test]
fn runs_from_before_finalization_count_their_age_from_the_first_dated_flush() {
    let mut layout = layout(&[1, 2, 95]);
    layout.flush_times.drain(..2);
    let retention = Retention::new(10 * HOUR_MS, 0, 1);
    assert_eq!(layout.expiring_bytes(retention, 104 * HOUR_MS), 0);
    assert_eq!(layout.expiring_bytes(retention, 105 * HOUR_MS), 3 * MIB);
}

#[test]
fn a_size_limit_expires_the_oldest_runs_but_no_recent_ids() {
    let now_ms = 3 * HOUR_MS + CACHED_MS;
    let retention = Retention::new(0, 8 * MIB, 4);
    let step = layout(&[3; 5]).next_step(Limits::default(), retention, now_ms, now_ms);
    let expire = Expire {
        number: 1,
        through: 3,
        ids_before_ms: now_ms - 600_000,
    };
    assert_eq!(step, Some(Step::Expire(expire)));
}

#[test]
fn a_size_limit_spares_runs_that_a_cache_may_still_serve() {
    let expired_through = |hours: &[u64], now_ms| {
        let expire = layout(hours).expire(Retention::new(0, 2 * MIB, 1), now_ms);
        expire.map(|it| it.through)
    };
    let now_ms = 3 * HOUR_MS + CACHED_MS;
    assert_eq!(expired_through(&[3; 5], now_ms - 1), None);
    assert_eq!(expired_through(&[1, 3, 3, 3, 3], now_ms - 1), Some(1));
    assert_eq!(expired_through(&[3; 5], now_ms), Some(3));
    // A date from a clock that ran ahead does not suspend the limit.
    assert_eq!(expired_through(&[9_000; 5], now_ms), Some(3));
}

#[test]
fn an_exceeded_size_limit_leaves_an_eighth_free_so_that_the_next_flush_fits() {
    let retention = Retention::new(0, 32 * MIB, 1);
    assert_eq!(layout(&[1; 32]).expiring_bytes(retention, HOUR_MS), 0);
    assert_eq!(layout(&[1; 33]).expiring_bytes(retention, HOUR_MS), 5 * MIB);
}

#[test]
fn messages_keep_a_quarter_of_the_size_limit_when_other_state_fills_it() {
    let mut layout = layout(&[1; 5]);
    layout.planned[0].bytes = 100 * MIB;
    (
        layout.progress.expired_through,
        layout.progress.purged_through,
    ) = (1, 1);
    let retention = Retention::new(0, 8 * MIB, 1);
    assert_eq!(layout.expiring_bytes(retention, HOUR_MS), 2 * MIB);
}

#[test]
fn a_backup_holds_its_runs_until_the_disk_is_full() {
    let step = |layout: &Layout, through, is_disk_full| {
        let held = layout.clone().holding(Hold::new(through, is_disk_full));
        held.next_step(Limits::default(), Retention::default(), 0, 0)
    };
    let mut layout = layout(&[1; 10]);
    let after_cut = step(&layout, 2, false);
    assert!(matches!(after_cut, Some(Step::Merge(merge)) if merge.inputs[0].position == 3));
    assert_eq!(step(&layout, 3, false), None);
    layout.progress.expired_through = 3;
    assert_eq!(step(&layout, 3, false), None);
    assert!(matches!(step(&layout, 3, true), Some(Step::Purge(_))));
}

#[test]
fn a_leader_that_has_not_flushed_the_planned_runs_plans_nothing() {
    let mut layout = layout(&[1; 8]);
    let step = |it: &Layout| it.next_step(Limits::default(), Retention::default(), 0, 0);
    assert!(matches!(step(&layout), Some(Step::Merge(_))));
    layout.progress.planned_through = 9;
    assert_eq!(step(&layout), None);
}

#[test]
fn a_pending_purge_holds_up_the_next_purge_but_not_the_merges_of_younger_runs() {
    let mut layout = layout(&[1; 9]);
    layout.planned[0].id.level = 1;
    (
        layout.progress.expired_through,
        layout.progress.purged_through,
    ) = (1, 1);
    layout.pending.push(Pending {
        plan: MergePlan {
            inputs: vec![layout.stored[0].id],
            expire_ids_before_ms: Some(0),
        },
        bytes: MIB,
        is_ready: true,
        frees_space: true,
        number: 1,
        rewrite_through: 0,
        is_format_2: true,
        has_large_parts: true,
        keeps: None,
        epoch: 0,
    });
    let step = layout.next_step(Limits::default(), Retention::default(), 0, 0);
    assert!(matches!(step, Some(Step::Merge(merge)) if merge.inputs.len() == 8));
    (
        layout.progress.expired_through,
        layout.progress.planned_through,
    ) = (3, 3);
    let step = |it: &Layout| it.next_step(Limits::default(), Retention::new(0, MIB, 1), 0, 0);
    assert_eq!(step(&layout), None);
    layout.pending.clear();
    assert!(matches!(step(&layout), Some(Step::Purge(merge)) if merge.inputs.len() == 2));
}

#[test]
fn a_purge_of_an_older_run_waits_for_the_rewrite_that_reads_it_and_lends_it_the_reserve() {
    let mut layout = layout(&[1; 4]);
    let plans = [(1, 3), (0, 0), (3, 0)].into_iter().zip(1..);
    let pending = plans.map(|((run, rewrite_through), number)| Pending {
        plan: MergePlan {
            inputs: vec![layout.stored[run].id],
            expire_ids_before_ms: (run == 0).then_some(0),
        },
        bytes: MIB,
        is_ready: true,
        frees_space: run == 0,
        number,
        rewrite_through,
        is_format_2: true,
        has_large_parts: true,
        keeps: None,
        epoch: 0,
    });
    layout.pending = pending.collect();
    layout.order_rewrites();
    let states = Vec::from_iter(
        layout
            .pending
            .iter()
            .map(|it| (it.is_ready, it.frees_space)),
    );
    assert_eq!(states, [(true, true), (false, true), (true, false)]);
}

/// Four runs from before a split, and one from after it.
fn untrimmed() -> Layout {
    let mut layout = layout(&[1; 5]);
    (layout.trimming.epoch, layout.trimming.split_at) = (2, 5);
    layout
}

#[test]
fn trimming_takes_one_run_at_a_time_and_waits_for_a_backup_even_on_a_full_disk() {
    let trimmed =
        |layout: Layout| match layout.next_step(Limits::default(), Retention::default(), 0, 0) {
            Some(Step::Merge(merge)) if merge.trims => {
                Vec::from_iter(merge.inputs.iter().map(|run| run.position))
            }
            _ => Vec::new(),
        };
    assert!(trimmed(untrimmed().holding(Hold::new(5, true))).is_empty());
    let mut layout = untrimmed();
    for position in 1..=4 {
        assert_eq!(layout.trimmed_epoch(), None);
        assert_eq!(trimmed(layout.clone()), [position]);
        layout.trimming.planned_through = position;
    }
    assert_eq!(layout.trimmed_epoch(), Some(2));
}

#[test]
fn the_size_limit_counts_twice_until_the_runs_are_trimmed() {
    let (mut layout, retention) = (untrimmed(), Retention::new(0, 6 * MIB, 2));
    assert_eq!(layout.expiring_bytes(retention, HOUR_MS), 0);
    layout.trimming.planned_through = 4;
    assert_eq!(layout.expiring_bytes(retention, HOUR_MS), 2 * MIB);
}

#[test]
fn no_share_deletes_what_the_even_one_keeps() {
    let even = Retention::new(0, 32 * MIB, 4);
    let expiring = |mib| layout(&[1; 24]).expiring_bytes(even.with_share(mib * MIB), HOUR_MS) / MIB;
    assert_eq!([0, 4, 8, 16, 24].map(expiring), [17, 17, 17, 10, 0]);
}

#[test]
fn a_shard_above_its_even_share_merges_only_runs_that_are_small_beside_the_newer_ones() {
    let retention = Retention::new(0, 512 * MIB, 64).with_share(u64::MAX);
    let step = |runs| layout(&vec![1; runs]).next_step(Limits::default(), retention, 0, 0);
    assert_eq!(step(35), None);
    assert!(matches!(step(36), Some(Step::Merge(it)) if it.inputs[0].position == 1));
}
