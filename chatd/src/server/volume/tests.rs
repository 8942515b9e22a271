use super::*;
use crate::settings::{Sources, load};

fn settings(pairs: &[(&str, u64)]) -> Settings {
    let flag = |key: &str, value: String| (key.to_owned(), value, "--set".to_owned());
    let given = pairs
        .iter()
        .map(|(key, value)| flag(key, value.to_string()));
    let sources = Sources {
        flags: given.chain([flag("dev", "true".into())]).collect(),
        ..Sources::default()
    };
    load(&sources).unwrap()
}

/// File size, budget, stop and resume thresholds and ballast in MiB, and the pool's files.
fn sizes(pairs: &[(&str, u64)], file_system_mib: u64) -> Result<([u64; 5], usize)> {
    let settings = settings(pairs);
    let shards = settings.cluster.shards;
    let options = derive(&settings, Some(file_system_mib * MIB), shards)?;
    fits(&settings, &options, shards)?;
    let bytes = [
        options.file_bytes,
        options.budget_bytes,
        options.stop_free_bytes,
        options.resume_free_bytes,
        options.ballast_bytes * u64::from(options.ballast_files),
    ];
    Ok((bytes.map(|bytes| bytes / MIB), options.pool_files))
}

#[test]
fn defaults_follow_the_file_system_and_stop_growing_at_8_gib() {
    assert_eq!(sizes(&[], 224).unwrap(), ([4, 32, 16, 32, 16], 1));
    assert_eq!(sizes(&[], 974).unwrap(), ([8, 128, 32, 64, 16], 2));
    for large in [7_900, 1 << 30] {
        assert_eq!(sizes(&[], large).unwrap(), ([64, 1024, 256, 512, 128], 2));
    }
}

#[test]
fn the_smaller_of_the_declared_volume_and_the_file_system_counts() {
    let small = sizes(&[], 1_024).unwrap();
    let declared = |mib| [("log.volume_bytes", mib * MIB)];
    assert_eq!(sizes(&declared(1_024), 500_000).unwrap(), small);
    assert_eq!(sizes(&declared(500_000), 1_024).unwrap(), small);
}

#[test]
fn explicit_settings_win_and_the_defaults_adapt_to_them() {
    let with = |key, mib| sizes(&[(key, mib * MIB)], 974).unwrap().0;
    assert_eq!(with("log.file_bytes", 64), [64, 384, 32, 64, 16]);
    assert_eq!(with("log.budget_bytes", 24), [4, 24, 32, 64, 16]);
    assert_eq!(with("log.stop_free_bytes", 100), [8, 128, 100, 100, 16]);
    assert_eq!(with("log.resume_free_bytes", 10), [8, 128, 10, 10, 16]);
    assert_eq!(with("log.ballast_bytes", 0), [8, 128, 32, 64, 0]);
    assert_eq!(sizes(&[("log.pool_files", 5)], 974).unwrap().1, 5);
}

#[test]
fn files_grow_for_many_shards_and_large_frames_while_the_volume_allows() {
    let file_mib = |pair, mib| sizes(&[pair], mib).map(|sizes| sizes.0[0]);
    assert_eq!(file_mib(("cluster.shards", 256), 256).unwrap(), 16);
    assert_eq!(file_mib(("limits.frame_bytes", MIB), 256).unwrap(), 8);
    assert_eq!(file_mib(("cluster.shards", 1_024), 974).unwrap(), 64);
    let error = file_mib(("cluster.shards", 1_024), 256).unwrap_err();
    assert!(error.to_string().contains("1024 shards needs 384 MiB"));
}

#[test]
fn a_volume_below_the_minimum_needs_explicit_sizes() {
    let error = sizes(&[], 128).unwrap_err().to_string();
    assert!(error.contains("has 128 MiB, but chatd needs a volume of at least 256 MiB"));
    let error = sizes(&[("log.volume_bytes", 255 * MIB)], 974).unwrap_err();
    assert!(error.to_string().starts_with("`log.volume_bytes` is"));
    let explicit = [("log.file_bytes", 4 * MIB), ("log.stop_free_bytes", 0)];
    assert_eq!(sizes(&explicit, 128).unwrap().0, [4, 32, 0, 32, 16]);
}

#[test]
fn the_budget_grows_with_the_shards_on_a_large_volume() {
    let budget_mib =
        |shards, gib: u64| sizes(&[("cluster.shards", shards)], gib << 10).unwrap().0[1];
    assert_eq!(
        [8, 128, 1_024].map(|it| budget_mib(it, 4_000)),
        [1_024, 2_048, 4_096]
    );
    assert_eq!([10, 128].map(|it| budget_mib(1_024, it)), [1_024, 2_048]);
}

#[test]
fn the_log_of_a_default_node_has_room_for_doublings_and_keeps_its_files_after_them() {
    let settings = settings(&[]);
    for (mib, shards) in [
        (224, 64),
        (974, 128),
        (1_950, 256),
        (3_900, 512),
        (7_900, 1_024),
    ] {
        let [first, later] = [settings.cluster.shards, shards]
            .map(|it| derive(&settings, Some(mib * MIB), it).unwrap());
        assert_eq!(fits(&settings, &first, shards), Ok(()));
        assert_eq!(first.file_bytes, later.file_bytes);
    }
}
