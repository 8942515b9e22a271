//! The life of a cluster: growing volumes, neighbours, deletion, adoption and certificate renewal.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use serde_json::{Value, json};

use crate::{
    chat::Chat,
    harness::{Harness, three_pods},
    kube::{consistently, eventually, text},
    skip::Skip,
};

/// The shortest lifetime that the CRD accepts.
const CERTIFICATE_LIFETIME: Duration = Duration::from_secs(180);

pub(super) fn volume_growth(harness: &mut Harness) -> Result<()> {
    let chat = harness.shared()?;
    let claims = chat.claims()?;
    let class = text(&claims[0]["spec"]["storageClassName"]);
    ensure!(
        chat.kube.get(&format!("storageclass/{class}"))?["allowVolumeExpansion"] == true,
        Skip(format!("the storage class {class} cannot expand volumes"))
    );
    harness.with_clients(|_, chat, _| {
        chat.patch(&json!({"storage": {"size": "2Gi"}}))?;
        eventually("the claims to grow", || {
            for claim in chat.claims()? {
                let capacity = &claim["status"]["capacity"];
                ensure!(capacity["storage"] == "2Gi", "one has {capacity}");
            }
            Ok(())
        })?;
        ensure!(
            uids(&chat.claims()?) == uids(&claims),
            "a claim was replaced"
        );
        Ok(())
    })
}

pub(super) fn two_clusters(harness: &mut Harness) -> Result<()> {
    harness.with_clients(|harness, chat, _| {
        let pods = chat.pods()?;
        let single = Chat::new(&chat.kube, "single");
        let storage = json!({"size": "1Gi", "reclaim": {"onDelete": "Delete"}});
        single.apply(&json!({"replicas": 1, "storage": storage}))?;
        let single_pod = single.wait_healthy()?;
        // Each cluster has its own CA and key, so a client that reached the other would fail.
        let clients = harness.clients(&single)?;
        single.rollout_restart()?;
        single.wait_rolled(&single_pod)?;
        clients.finish()?;
        single.confirm("FieldsIgnored", true)?;
        single.wait_for("FieldsIgnored", false, "")?;
        single.delete()?;
        eventually("the claim to be deleted with its cluster", || {
            ensure!(single.claims()?.is_empty(), "it still exists");
            Ok(())
        })?;
        chat.expect_untouched(&pods)
    })
}

/// The clients keep their tokens and their CA certificate from before the deletion.
pub(super) fn delete_and_adopt(harness: &mut Harness) -> Result<()> {
    harness.with_clients(|_, chat, _| {
        let (spec, claims) = (chat.get()?["spec"].take(), chat.claims()?);
        chat.delete()?;

        let mut smaller = spec.clone();
        smaller["replicas"] = 1.into();
        smaller["storage"]["reclaim"]["onDelete"] = "Delete".into();
        chat.apply(&smaller)?;
        chat.wait_for("SpecValid", false, "replicas")?;
        ensure!(chat.pods()?.is_empty(), "a pod started on the old volumes");
        chat.delete()?;

        chat.apply(&spec)?;
        chat.wait_healthy()?;
        ensure!(
            uids(&chat.claims()?) == uids(&claims),
            "a claim was replaced"
        );
        Ok(())
    })
}

pub(super) fn certificate_rotation(harness: &mut Harness) -> Result<()> {
    let mut spec = three_pods();
    spec["tls"] = json!({"duration": format!("{}m", CERTIFICATE_LIFETIME.as_secs() / 60)});
    let chat = harness.cluster(&spec)?;
    let first_expired = Instant::now() + CERTIFICATE_LIFETIME;
    let certificate = |suffix: &str| -> Result<Value> {
        let mut secret = chat.kube.get(&format!("secret/{}-{suffix}", chat.name))?;
        Ok(secret["data"]["tls.crt"].take())
    };
    let first = [certificate("tls")?, certificate("node-tls")?];
    let (pods, clients) = (chat.pods()?, harness.clients(&chat)?);

    consistently(first_expired - Instant::now(), || {
        chat.expect("Ready", true)
    })?;
    ensure!(
        certificate("tls")? != first[0] && certificate("node-tls")? != first[1],
        "a certificate has expired without being renewed"
    );
    chat.expect_untouched(&pods)?;
    let report = clients.progress()?;
    ensure!(
        report.disconnects == 0,
        "connections were dropped: {report:?}"
    );
    // A restarted pod and the checker's new devices need handshakes, which only the renewed
    // certificates can pass.
    chat.kill_and_recover(&pods[0])?;
    clients.finish().map(drop)
}

fn uids(objects: &[Value]) -> Vec<&Value> {
    objects.iter().map(|it| &it["metadata"]["uid"]).collect()
}
