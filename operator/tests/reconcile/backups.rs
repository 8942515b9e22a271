//! The buckets of a cluster: the backup schedule, the restore of a backup, and media files.

use chat_admin::{Backup, BackupJobState, BackupVerification};
use serde_json::{Value, json};

use crate::{
    apps::{config, mounted_at},
    fake::{World, buckets::Stored, merge, text},
    rig::{Rig, named},
};

pub(crate) fn bucket(prefix: &str) -> Value {
    json!({
        "url": format!("s3://chat/{prefix}"),
        "endpoint": "https://s3.example.com",
        "credentialsSecretRef": {"name": "s3"},
    })
}

/// The rig's clock starts at 2027-01-15T08:00:00Z.
pub(crate) async fn with_keys(spec: Value) -> Rig {
    let mut world = World::new();
    let keys = json!({"AWS_ACCESS_KEY_ID": "aWQ=", "AWS_SECRET_ACCESS_KEY": "a2V5", "ca": "Y2E="});
    world.put(&named("secrets", "s3"), json!({"data": keys}));
    let mut rig = Rig::new(world);
    rig.change(spec).await;
    rig
}

/// A cluster that is creating its first backup, unless `fields` remove the schedule.
async fn daily(fields: Value) -> Rig {
    let mut backup = json!({"destination": bucket("backups"), "schedule": "0 2 * * *"});
    merge(&mut backup, &fields);
    with_keys(json!({"backup": backup})).await
}

impl World {
    /// Ends the running job. Without an error, the destination of a node gets the backup if it answers.
    pub(crate) fn end_backup(&mut self, error: Option<&str>) {
        let pod = self
            .processes
            .values()
            .next()
            .expect("a node runs")
            .pod
            .clone();
        let mut job = self.backups.job.take().expect("a backup has started");
        job.ended_ms = Some(self.now.as_millisecond().unsigned_abs());
        let listing = self.list_backups(&pod);
        job.error = error.map(str::to_owned).or_else(|| listing.err());
        job.state = BackupJobState::Failed;
        if job.error.is_none() {
            job.state = BackupJobState::Succeeded;
            let backup = Backup {
                id: job.backup.clone(),
                label: job.label.clone(),
                created_ms: job.started_ms,
                ..Backup::default()
            };
            let url = text(&self.settings(&pod)["backup"]["url"]).to_owned();
            let key = self.backup_key(&pod);
            self.buckets
                .entry(url)
                .or_default()
                .push(Stored { backup, key });
            self.backups.last_success = Some(job.clone());
        }
        self.backups.last_attempt = Some(job.clone());
        self.backups.job = Some(job);
    }
}

pub(crate) async fn end_backup(rig: &mut Rig, error: Option<&str>) {
    rig.world().end_backup(error);
    rig.settle().await;
}

/// The nodes take a backup by themselves.
pub(crate) async fn automatic_backup(rig: &mut Rig) {
    rig.world().begin_backup("");
    end_backup(rig, None).await;
}

fn labels(rig: &Rig) -> Vec<String> {
    let requests = rig.world().backup_requests.clone();
    requests.into_iter().map(|it| it.label).collect()
}

#[tokio::test]
async fn each_time_of_the_schedule_gets_one_backup_and_missed_times_share_one() {
    let mut rig = daily(json!({"retention": {"count": 7, "age": "30d"}})).await;
    assert_eq!(labels(&rig), ["scheduled 2027-01-15T02:00:00Z"]);
    let request = rig.world().backup_requests[0].clone();
    assert_eq!(
        (request.keep_last, request.max_age_s),
        (Some(7), Some(30 * 86_400))
    );
    assert_eq!(rig.condition("BackupHealthy"), "Unknown NoBackupYet");
    assert_eq!(rig.status()["backup"]["running"], "b1");
    end_backup(&mut rig, None).await;
    rig.assert_condition("BackupHealthy", "True BackupSucceeded", "b1");
    let status = rig.status()["backup"].take();
    assert_eq!(status["nextScheduledAt"], "2027-01-16T02:00:00Z");
    assert!(status["running"].is_null());

    rig.restart_operator("chatd:1");
    rig.after_minutes(17 * 60).await;
    assert_eq!(labels(&rig).len(), 1);
    rig.after_minutes(60).await;
    assert_eq!(labels(&rig)[1..], ["scheduled 2027-01-16T02:00:00Z"]);
    assert_eq!(rig.condition("BackupHealthy"), "True BackupSucceeded");

    // The backup hangs for three days, and no other one starts beside it.
    rig.after_minutes(3 * 24 * 60).await;
    rig.assert_condition("BackupHealthy", "False BackupOverdue", "2027-01-16T02:00");
    end_backup(&mut rig, None).await;
    assert_eq!(labels(&rig)[2..], ["scheduled 2027-01-19T02:00:00Z"]);
    end_backup(&mut rig, None).await;
    rig.assert_condition("BackupHealthy", "True BackupSucceeded", "b3");
    assert_eq!((labels(&rig).len(), rig.restarts().len()), (3, 0));
}

#[tokio::test]
async fn lower_limits_delete_no_backup_until_a_person_confirms_them() {
    async fn next_limits(rig: &mut Rig) -> Value {
        rig.after_minutes(24 * 60).await;
        end_backup(rig, None).await;
        let request = rig.world().backup_requests.last().cloned().unwrap();
        json!([request.keep_last, request.max_age_s.map(|it| it / 86_400)])
    }
    let mut rig = daily(json!({"retention": {"count": 7}})).await;
    end_backup(&mut rig, None).await;
    let retention = |count: i32, age: Option<&str>| json!({"backup": {"retention": {"count": count, "age": age}}});
    for lower in [retention(2, None), retention(9, Some("3d"))] {
        rig.change(lower).await;
        assert_eq!(next_limits(&mut rig).await, json!([7, 0]));
    }
    rig.confirm("FieldsIgnored").await;
    assert_eq!(next_limits(&mut rig).await, json!([9, 3]));
    // A higher limit applies at once, and the earlier confirmation does not cover its rollback.
    for age in ["30d", "3d"] {
        rig.change(retention(9, Some(age))).await;
        assert_eq!(next_limits(&mut rig).await, json!([9, 30]));
    }
}

#[tokio::test]
async fn a_failure_is_reported_until_a_retry_succeeds() {
    let mut rig = daily(json!({})).await;
    end_backup(&mut rig, Some("the store refused the credentials")).await;
    rig.assert_condition("BackupHealthy", "False BackupFailed", "credentials");
    assert!(rig.has_event("BackupFailed", "credentials"));
    assert_eq!(rig.condition("Progressing"), "False Complete");
    rig.after_minutes(9).await;
    assert_eq!(labels(&rig).len(), 1);
    rig.after_minutes(1).await;
    assert_eq!(labels(&rig)[1..], ["retry of job 1"]);
    assert_eq!(rig.condition("BackupHealthy"), "False BackupFailed");
    end_backup(&mut rig, None).await;
    assert_eq!(rig.condition("BackupHealthy"), "True BackupSucceeded");
    assert!(rig.status()["backup"]["lastFailure"].is_null());
}

#[tokio::test]
async fn a_request_starts_one_backup_wherever_the_operator_stops() {
    let mut first = daily(json!({"retention": {"count": 1}})).await;
    end_backup(&mut first, None).await;
    first.set(&json!({"backup": {"requestedAt": "now", "retention": {"count": 2}}}));
    let stops = first.settle_and_collect_stops().await;
    assert!(stops.len() > 2);
    for (point, mut rig) in stops.into_iter().enumerate() {
        rig.settle().await;
        assert_eq!(labels(&rig)[1..], ["requested now"], "stop {point}");
    }
    assert!(first.status()["backup"]["requestedAt"].is_null());
    end_backup(&mut first, None).await;
    assert_eq!(first.status()["backup"]["requestedAt"], "now");
    first.after_minutes(24 * 60).await;
    end_backup(&mut first, None).await;
    assert_eq!(labels(&first)[2..], ["scheduled 2027-01-16T02:00:00Z"]);
    assert!(first.restarts().is_empty());
}

#[tokio::test]
async fn the_first_backup_waits_until_every_pod_has_the_destination() {
    let mut rig = with_keys(json!({})).await;
    assert_eq!(rig.condition("BackupHealthy"), "False NoBackups");
    assert_eq!(rig.status()["problem"], "NoBackups");
    let plain = config(&rig);
    let backup = json!({"destination": bucket("backups"), "schedule": "@daily"});
    rig.set(&json!({"backup": backup}));
    rig.until_a_drain_begins().await;
    assert_eq!(rig.condition("BackupHealthy"), "Unknown WaitingForRestart");
    assert!(labels(&rig).is_empty());
    rig.settle().await;
    assert_eq!((labels(&rig).len(), rig.restarts().len()), (1, 3));
    assert_eq!(config(&rig)["backup"]["url"], "s3://chat/backups");
    end_backup(&mut rig, None).await;
    assert!(rig.status()["problem"].is_null());
    rig.change(json!({"backup": null})).await;
    assert_eq!(config(&rig), plain);
    assert_eq!(rig.condition("BackupHealthy"), "False BackupsRemoved");
    assert!(rig.status()["backup"].is_null());
}

#[tokio::test]
async fn a_bad_schedule_is_named_and_nothing_of_its_spec_applies() {
    let mut rig = daily(json!({"schedule": null})).await;
    for schedule in ["daily", "", "0 0 2 * * *", "0 25 * * *", "0 0 31 2 *"] {
        rig.change(json!({"backup": {"schedule": schedule}})).await;
        rig.assert_condition("SpecValid", "False InvalidSchedule", "five fields");
        assert_eq!(rig.condition("BackupHealthy"), "False InvalidSchedule");
    }
    assert!(labels(&rig).is_empty());
    rig.change(json!({"version": "2"})).await;
    assert_eq!(rig.images(), ["chatd:1"; 3]);
}

#[tokio::test]
async fn a_schedule_that_matches_once_in_decades_is_valid() {
    let mut rig = daily(json!({})).await;
    for weekday in 0..7 {
        // Only a 29 February is the fifth such weekday of its month.
        let schedule = format!("0 0 * 2 {weekday}#5");
        rig.change(json!({"backup": {"schedule": schedule}})).await;
        let condition = rig.condition("SpecValid");
        assert!(condition.starts_with("True"), "{schedule}: {condition}");
    }
}

#[tokio::test]
async fn a_long_restore_is_no_failure_and_keeps_its_source() {
    let mut rig = with_keys(json!({"reconcile": "Paused"})).await;
    rig.world().is_restoring = true;
    let bootstrap = json!({"source": bucket("backups"), "backup": "b7"});
    rig.change(json!({"reconcile": null, "bootstrap": bootstrap}))
        .await;
    let restore = config(&rig)["restore"].take();
    assert_eq!(restore["url"], "s3://chat/backups");
    assert_eq!(restore["backup"], "b7");
    rig.after_minutes(600).await;
    rig.assert_condition("Progressing", "True Restoring", "b7");
    rig.change(json!({"bootstrap": null})).await;
    assert_eq!(rig.condition("SpecValid"), "False RestoreUnfinished");
    assert!(rig.restarts().is_empty());
    rig.world().is_restoring = false;
    rig.settle().await;
    assert_eq!(rig.condition("Progressing"), "False Complete");
    assert!(config(&rig)["restore"].is_null());
}

#[tokio::test]
async fn media_gets_its_bucket_keys_and_limits() {
    let mut rig = with_keys(json!({})).await;
    let mut media = json!({
        "bucket": bucket("media"),
        "cdnUrl": "https://cdn.example.com",
        "maxFileSize": "100Mi",
    });
    media["bucket"]["caSecretRef"] = json!({"name": "s3", "key": "missing"});
    rig.change(json!({"media": media})).await;
    rig.assert_condition("SpecValid", "False SecretNotFound", "spec.media.bucket");
    assert!(rig.restarts().is_empty());
    rig.change(json!({"media": {"bucket": {"caSecretRef": {"key": "ca"}}}}))
        .await;
    let mut media = config(&rig)["media"].take();
    for setting in ["s3_access_key_file", "s3_secret_key_file", "s3_ca_file"] {
        media[setting] = mounted_at(&rig, &media[setting]).into();
    }
    let expected = json!({
        "url": "s3://chat/media",
        "s3_endpoint": "https://s3.example.com",
        "s3_access_key_file": "s3/AWS_ACCESS_KEY_ID",
        "s3_secret_key_file": "s3/AWS_SECRET_ACCESS_KEY",
        "s3_ca_file": "s3/ca",
        "cdn_url": "https://cdn.example.com",
        "file_bytes": 100 << 20,
    });
    assert_eq!(media, expected);
    // A policy without egress rules lets the pods reach any bucket.
    let policy = rig.get("networkpolicies", "chat");
    assert_eq!(policy["spec"]["policyTypes"], json!(["Ingress"]));
    rig.change(json!({"settings": {"media": {"url": "/tmp"}}}))
        .await;
    rig.assert_condition("SpecValid", "False InvalidSettings", "spec.media.bucket");
}

#[tokio::test]
async fn no_backup_starts_until_every_pod_encrypts_and_thins_as_the_spec_says() {
    let mut rig = daily(json!({"schedule": null, "retention": {"count": 10}})).await;
    let changes = [
        json!({"encryptionKeysSecretRef": {"name": "s3", "key": "ca"}}),
        json!({"retention": {"count": 12, "hourly": 24}}),
        json!({"retention": {"daily": 30}}),
    ];
    for (number, mut change) in changes.into_iter().enumerate() {
        change["requestedAt"] = number.to_string().into();
        rig.set(&json!({"backup": change}));
        rig.until_a_drain_begins().await;
        assert_eq!(labels(&rig).len(), number);
        rig.settle().await;
        end_backup(&mut rig, None).await;
    }
    let backup = config(&rig)["backup"].take();
    let kept = ["keep_last", "keep_hourly", "keep_daily"].map(|it| &backup[it]);
    assert_eq!(kept, [12, 24, 30]);
    assert_eq!(mounted_at(&rig, &backup["encryption_keys_file"]), "s3/ca");

    rig.patch("secrets", "s3", &json!({"data": {"ca": "bmV3"}}));
    rig.settle().await;
    assert_eq!(rig.restarts().len(), 9);
}

#[tokio::test]
async fn each_provider_gets_only_its_own_settings() {
    let (key, endpoint) = (json!({"name": "s3", "key": "ca"}), "http://127.0.0.1:1");
    let rig = with_keys(json!({
        "media": {"bucket": {"url": "az://chat", "storageAccount": "shop", "endpoint": endpoint, "keySecretRef": key}},
        "backup": {"destination": {"url": "s3://chat", "kmsKeyId": "k"}},
        "bootstrap": {"source": {"url": "gs://chat", "endpoint": endpoint, "keySecretRef": key}, "encryptionKeysSecretRef": key},
    })).await;
    let expected = json!({
        "media": {"url": "az://chat", "azure_account": "shop", "azure_endpoint": endpoint, "azure_key_file": "s3/ca"},
        "backup": {"url": "s3://chat", "s3_kms_key_id": "k"},
        "restore": {"url": "gs://chat", "backup": "latest", "gcs_endpoint": endpoint, "gcs_key_file": "s3/ca", "encryption_keys_file": "s3/ca"},
    });
    for (section, expected) in expected.as_object().unwrap() {
        let mut found = config(&rig)[section].take();
        for (name, value) in found.as_object_mut().unwrap() {
            if name.ends_with("_file") {
                *value = mounted_at(&rig, value).into();
            }
        }
        assert_eq!(found, *expected);
    }
}

#[tokio::test]
async fn a_failed_verification_is_reported_until_one_succeeds() {
    let mut rig = daily(json!({"verifyInterval": "7d"})).await;
    assert_eq!(config(&rig)["backup"]["verify_interval_s"], 7 * 86_400);
    let mut verification = BackupVerification::default();
    verification.backup = "b1".into();
    verification.error = Some("a segment of shard 2 is damaged".into());
    rig.world().backup_report.verification = Some(verification.clone());
    end_backup(&mut rig, None).await;
    rig.assert_condition("BackupHealthy", "False VerificationFailed", "shard 2");
    assert!(rig.has_event("VerificationFailed", "b1"));

    verification.error = None;
    rig.world().backup_report.verification = Some(verification);
    rig.change(json!({"backup": {"verifyInterval": "Never"}}))
        .await;
    assert_eq!(rig.condition("BackupHealthy"), "True BackupSucceeded");
    assert_eq!(rig.status()["backup"]["lastVerification"]["id"], "b1");
    assert_eq!(config(&rig)["backup"]["verify_interval_s"], 0);
}

#[tokio::test]
async fn the_backups_of_another_cluster_are_reported() {
    let mut rig = daily(json!({})).await;
    assert_eq!(rig.condition("ForeignBackups"), "False NoneFound");
    rig.world().backup_report.other_clusters = vec!["00c0ffee".into()];
    rig.settle().await;
    rig.assert_condition("ForeignBackups", "True OtherClusterFound", "00c0ffee");
    assert!(rig.has_event("OtherClusterFound", "00c0ffee"));
    rig.change(json!({"backup": null})).await;
    assert_eq!(rig.condition("ForeignBackups"), " ");
}

#[tokio::test]
async fn beside_the_backups_of_another_cluster_the_schedule_waits_for_a_request() {
    let mut rig = daily(json!({"schedule": null})).await;
    rig.world().backup_report.other_clusters = vec!["00c0ffee".into()];
    rig.change(json!({"backup": {"schedule": "@daily"}})).await;
    assert!(labels(&rig).is_empty());
    rig.assert_condition("BackupHealthy", "False DestinationInUse", "requestedAt");
    assert_eq!(rig.condition("Stalled"), "False Complete");
    rig.change(json!({"backup": {"requestedAt": "now"}})).await;
    end_backup(&mut rig, None).await;
    rig.after_minutes(24 * 60).await;
    assert_eq!(labels(&rig).len(), 2);
}

#[tokio::test]
async fn a_restore_that_missed_the_backups_fails_the_release_and_ignores_an_old_request() {
    let mut rig = with_keys(json!({"reconcile": "Paused"})).await;
    rig.world().backup_report.other_clusters = vec!["00c0ffee".into()];
    rig.change(json!({
        "reconcile": null,
        "backup": {"destination": bucket("backups"), "requestedAt": "last year"},
        "bootstrap": {"source": bucket("bakcups"), "optional": true},
    }))
    .await;
    rig.after_minutes(6).await;
    assert!(labels(&rig).is_empty());
    assert_eq!(rig.condition("Stalled"), "True DestinationInUse");
    assert_eq!(rig.status()["backup"]["requestedAt"], "last year");
    // Another reason of `BackupHealthy` does not make a new request stale.
    rig.change(json!({"backup": {"schedule": "never"}})).await;
    rig.change(json!({"backup": {"requestedAt": "now"}})).await;
    assert!(labels(&rig).is_empty(), "a refused spec has applied");
    rig.change(json!({"backup": {"schedule": null}})).await;
    end_backup(&mut rig, None).await;
    assert_eq!(labels(&rig), ["requested now"]);
    assert_eq!(rig.condition("Stalled"), "False Complete");
}

#[tokio::test]
async fn a_first_backup_that_failed_is_not_repeated_beside_the_backups_of_another_cluster() {
    for fields in [json!({}), json!({"requestedAt": "last year"})] {
        let mut rig = daily(fields).await;
        end_backup(&mut rig, Some("the keys are refused")).await;
        rig.world().backup_report.other_clusters = vec!["00c0ffee".into()];
        rig.after_minutes(60).await;
        assert_eq!(labels(&rig).len(), 1);
        rig.assert_condition("BackupHealthy", "False DestinationInUse", "are refused");
    }
}

#[tokio::test]
async fn a_related_cluster_that_writes_to_the_same_buckets_is_reported() {
    let mut rig = daily(json!({})).await;
    assert_eq!(rig.condition("BucketsShared"), "False NotShared");
    rig.world().backup_report.shared_with = vec!["00c0ffee".into()];
    rig.settle().await;
    rig.assert_condition("BucketsShared", "True RelatedClusterRuns", "00c0ffee");
    assert!(rig.has_event("RelatedClusterRuns", "00c0ffee"));
}

#[tokio::test]
async fn an_upgrade_is_finalized_only_after_a_backup() {
    let mut rig = daily(json!({"retention": {"count": 7}})).await;
    end_backup(&mut rig, None).await;
    rig.change(json!({"version": "next"})).await;
    rig.assert_condition("Progressing", "True BackingUp", "chatctl cluster finalize");
    assert_eq!(rig.world().backup_requests[1].keep_last, Some(8));

    end_backup(&mut rig, Some("the bucket is full")).await;
    rig.assert_condition("Progressing", "False BackupFailed", "the bucket is full");
    rig.after_minutes(10).await;
    assert!(labels(&rig)[2].ends_with("retry of job 2"));
    assert_eq!(rig.status()["featureLevel"], 3);

    end_backup(&mut rig, None).await;
    assert_eq!(rig.status()["featureLevel"], 4);
    assert_eq!(labels(&rig).len(), 3);
}

#[tokio::test]
async fn an_upgrade_after_a_rollback_takes_a_backup_of_its_own() {
    let mut rig = daily(json!({})).await;
    end_backup(&mut rig, None).await;
    rig.change(json!({"version": "next"})).await;
    rig.change(json!({"update": {"finalize": "Manual"}})).await;
    end_backup(&mut rig, None).await;
    rig.change(json!({"version": "earlier"})).await;
    rig.change(json!({"version": "next", "update": {"finalize": "Automatic"}}))
        .await;
    assert_eq!(rig.status()["featureLevel"], 3);
    assert_eq!(labels(&rig).len(), 3);
}
