//! Removed claims and replaced keys do not stay behind.

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value, json};

use super::backup::block;
use crate::{
    chat::Chat,
    harness::{Harness, three_pods},
    kube::{eventually, output, text},
};

const TOKENS_PAGE: &str = "docs/kubernetes/tls-and-tokens.md";

fn with_server_api() -> Value {
    let mut spec = three_pods();
    spec["shards"] = json!({"count": 4});
    spec["serverApi"] = json!({"enabled": true});
    spec
}

/// The options with which chatctl calls the server API of the first pod.
fn as_backend(chat: &Chat) -> Result<String> {
    let key = chat.chatctl("api-key create --app default --name backend --scope all")?;
    Ok(format!(
        "--api https://localhost:7446 --ca-file /etc/chatd/tls/ca.crt --api-key {}",
        key.trim()
    ))
}

pub(super) fn scale_in(harness: &mut Harness) -> Result<()> {
    let mut spec = with_server_api();
    (spec["replicas"], spec["scaleIn"]) = (4.into(), json!({"minFreePercent": 0}));
    spec["storage"]["reclaim"] = json!({"onScaleIn": "Retain"});
    spec["settings"] = json!({"erase": {"deadline_s": 60}});
    let chat = harness.cluster(&spec)?;
    chat.as_user("frank", "send bob a-text-of-frank")?;
    chat.scale(3)?;
    chat.wait_for("DataLeftBehind", true, "data-chat-3")?;
    chat.wait_healthy()?;

    let backend = as_backend(&chat)?;
    let erasure = chat.chatctl(&format!(
        "--output json user erase frank --messages --yes {backend}"
    ))?;
    let id = serde_json::from_str::<Value>(&erasure)?["id"].take();
    let wait_for = |stage: &str| {
        eventually(&format!("the erasure to be {stage}"), || {
            let receipt = chat.chatctl(&format!(
                "--output json user receipt {} {backend}",
                text(&id)
            ))?;
            ensure!(
                serde_json::from_str::<Value>(&receipt)?["stage"] == stage,
                "{receipt}"
            );
            Ok(())
        })
    };
    wait_for("purged")?;
    chat.patch(&json!({"storage": {"reclaim": null}}))?;
    wait_for("complete")?;
    ensure!(chat.claims()?.len() == 3, "the claim is left");
    chat.wait_for("DataLeftBehind", false, "")
}

pub(super) fn leaked_key(harness: &mut Harness) -> Result<()> {
    let chat = harness.cluster(&with_server_api())?;
    let pods = chat.pods()?;
    let key = chat.chatctl("api-key create --app default --name backend --scope all")?;
    let issue = || {
        let commands = format!(
            r#"address=$(kubectl get pod chat-0 --output='jsonpath={{.status.podIP}}')
               curl --silent --show-error --fail --insecure --noproxy '*' --header 'Authorization: Bearer {}' \
                 --json '{{}}' "https://$address:7446/server/v1/apps/default/users/bob/tokens""#,
            key.trim()
        );
        let answer: Value = serde_json::from_str(&output(&mut chat.kube.shell(&commands), "")?)?;
        Ok::<_, anyhow::Error>(answer["token"].as_str().context("no token")?.to_owned())
    };
    let connects = |token: &str| {
        chat.chatctl(&format!(
            "--server wss://localhost:7443 --ca-file /etc/chatd/tls/ca.crt --state /var/lib/chatd/bob --token {token} conversations"
        ))
    };
    let leaked = issue()?;
    connects(&leaked)?;

    output(
        &mut chat.kube.shell(&block(TOKENS_PAGE, "delete configmap")?),
        "",
    )?;
    eventually("the leaked key to be refused", || {
        let refusal = connects(&leaked).err().context("its token is accepted")?;
        ensure!(format!("{refusal:#}").contains("token"), "{refusal:#}");
        Ok(())
    })?;
    eventually("the API to sign with the new key", || connects(&issue()?))?;
    chat.expect_untouched(&pods)
}
