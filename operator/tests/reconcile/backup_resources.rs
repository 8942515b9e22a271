//! `ChatBackup`: a request for a backup, and the list of those that exist.

use serde_json::json;

use crate::{
    backups::{automatic_backup, bucket, end_backup, with_keys},
    fake::text,
    rig::Rig,
};

async fn cluster() -> Rig {
    with_keys(json!({"backup": {"destination": bucket("backups")}})).await
}

fn request(rig: &Rig, name: &str, cluster: &str) {
    let resource = json!({"apiVersion": "chat.dev/v1alpha1", "kind": "ChatBackup", "spec": {"cluster": cluster}});
    rig.put("chatbackups", name, resource);
}

/// What `kubectl get chatbackups` shows.
fn list(rig: &Rig) -> Vec<String> {
    let all = rig.world().all("chatbackups").into_iter();
    let line = |name, status: &serde_json::Value| {
        format!("{name} {} {}", text(&status["phase"]), text(&status["id"]))
    };
    all.map(|(key, it)| line(key.2, &it["status"]).trim().to_owned())
        .collect()
}

#[tokio::test]
async fn each_request_gets_one_backup_and_every_backup_is_listed_once() {
    let mut rig = cluster().await;
    automatic_backup(&mut rig).await;
    for (name, cluster) in [("first", "chat"), ("foreign", "other"), ("second", "chat")] {
        request(&rig, name, cluster);
    }
    rig.settle().await;
    assert_eq!(
        list(&rig),
        [
            "chat-b1 Completed b1",
            "first Running b2",
            "foreign",
            "second Pending"
        ]
    );
    end_backup(&mut rig, None).await;
    end_backup(&mut rig, Some("the bucket is full")).await;
    assert_eq!(
        list(&rig),
        [
            "chat-b1 Completed b1",
            "first Completed b2",
            "foreign",
            "second Failed b3"
        ]
    );
    assert_eq!(
        rig.get("chatbackups", "second")["status"]["message"],
        "the bucket is full"
    );

    rig.world().buckets.clear();
    automatic_backup(&mut rig).await;
    assert_eq!(
        list(&rig),
        [
            "chat-b4 Completed b4",
            "first Deleted b2",
            "foreign",
            "second Failed b3"
        ]
    );
    assert_eq!(rig.world().backup_requests.len(), 2);
    rig.delete_cluster().await;
    assert_eq!(rig.names("chatbackups"), ["first", "foreign", "second"]);
}

#[tokio::test]
async fn a_request_finds_its_backup_wherever_the_operator_stops() {
    let mut first = cluster().await;
    request(&first, "now", "chat");
    let stops = first.settle_and_collect_stops().await;
    assert!(stops.len() > 2);
    for (point, mut rig) in stops.into_iter().enumerate() {
        if rig.world().backups.job.is_none() {
            rig.settle().await;
        }
        // The next operator sees only a later job.
        rig.world().end_backup(None);
        automatic_backup(&mut rig).await;
        assert_eq!(
            list(&rig),
            ["chat-b2 Completed b2", "now Completed b1"],
            "stop {point}"
        );
    }
}

#[tokio::test]
async fn a_request_fails_without_a_destination_that_the_cluster_may_write_to() {
    let (plain, copy) = (Rig::running().await, cluster().await);
    copy.world().backup_report.read_only = Some("this cluster is a copy".into());
    for (mut rig, cause) in [(plain, "no spec.backup"), (copy, "is a copy")] {
        request(&rig, "now", "chat");
        rig.settle().await;
        assert_eq!(list(&rig), ["now Failed"]);
        assert!(text(&rig.get("chatbackups", "now")["status"]["message"]).contains(cause));
    }
}

#[tokio::test]
async fn a_request_waits_for_the_destination_that_is_added_with_it() {
    let mut rig = with_keys(json!({})).await;
    request(&rig, "now", "chat");
    rig.change(json!({"backup": {"destination": bucket("backups")}}))
        .await;
    assert_eq!(list(&rig), ["now Running b1"]);
}
