//! The server API, webhooks, push and the web chat: their settings, keys, Service and policy.

use serde_json::{Value, json};

use crate::{fake::text, rig::Rig};

pub(crate) fn config(rig: &Rig) -> Value {
    let pod = rig.get("pods", "chat-0");
    let map = rig.get(
        "configmaps",
        text(&pod["metadata"]["annotations"]["chat.dev/config"]),
    );
    serde_yaml::from_str(text(&map["data"]["chatd.yaml"])).expect("the configuration is YAML")
}

/// The Secret and its entry that a pod finds at `path`.
pub(crate) fn mounted_at(rig: &Rig, path: &Value) -> String {
    let spec = rig.get("pods", "chat-0")["spec"].take();
    let (folder, file) = text(path).rsplit_once('/').expect("a path");
    let find = |list: &Value, field: &str, value: &str| {
        let mut items = list.as_array().into_iter().flatten();
        items.find(|it| it[field] == value).cloned().expect(value)
    };
    let mount = find(&spec["containers"][0]["volumeMounts"], "mountPath", folder);
    let secret = find(&spec["volumes"], "name", text(&mount["name"]))["secret"].take();
    let item = find(&secret["items"], "path", file);
    let (name, key) = (text(&secret["secretName"]), text(&item["key"]));
    assert!(rig.get("secrets", name)["data"][key].is_string());
    format!("{name}/{key}")
}

fn api_rule(rig: &Rig) -> Value {
    rig.get("networkpolicies", "chat")["spec"]["ingress"][3].clone()
}

#[tokio::test]
async fn the_features_are_turned_on_and_off_by_one_rolling_restart_each() {
    let mut rig = Rig::running().await;
    let plain = config(&rig);
    rig.change(json!({
        "serverApi": {"enabled": true},
        "webhooks": {"allowPrivate": true},
        "push": {"contact": "mailto:ops@example.com"},
        "web": {"enabled": true},
    }))
    .await;
    let file = config(&rig);
    assert_eq!(file["api"]["listen"], "0.0.0.0:7446");
    assert_eq!(file["webhooks"]["allow_private"], true);
    assert_eq!(file["push"]["contact"], "mailto:ops@example.com");
    assert_eq!(file["edge"]["web"], true);
    assert_eq!(
        mounted_at(&rig, &file["api"]["signing_key_file"]),
        "chat-signing-key/key.pem"
    );
    assert_eq!(
        mounted_at(&rig, &file["push"]["vapid_key_file"]),
        "chat-vapid-key/key.pem"
    );
    assert_eq!(
        rig.get("services", "chat-api")["spec"]["ports"][0]["port"],
        7446
    );
    assert_eq!(rig.restarts().len(), 3);

    rig.change(json!({"serverApi": null, "webhooks": null, "push": null, "web": null}))
        .await;
    assert_eq!((config(&rig), rig.restarts().len()), (plain, 6));
    assert!(rig.get("services", "chat-api").is_null() && api_rule(&rig).is_null());
}

#[tokio::test]
async fn the_policy_follows_the_service_and_neither_restarts_a_pod() {
    let mut rig = Rig::with(json!({"serverApi": {"enabled": true}})).await;
    let ports = json!([{"port": 7446, "protocol": "TCP"}]);
    assert_eq!(
        api_rule(&rig),
        json!({"ports": ports, "from": [{"podSelector": {}}]})
    );
    rig.change(json!({"serverApi": {"port": 443, "service": {"type": "LoadBalancer"}}}))
        .await;
    assert_eq!(api_rule(&rig), json!({"ports": ports}));
    let office = json!([{"ipBlock": {"cidr": "192.0.2.0/24"}}]);
    rig.change(json!({"networkPolicy": {"serverApiFrom": office}}))
        .await;
    assert_eq!(api_rule(&rig)["from"], office);
    assert!(rig.restarts().is_empty());
}

#[tokio::test]
async fn a_key_from_the_spec_must_exist_before_a_pod_restarts() {
    let mut rig = Rig::running().await;
    let key = json!({"name": "mine", "key": "token.pem"});
    rig.change(json!({"serverApi": {"enabled": true, "signingKeySecretRef": key}}))
        .await;
    rig.assert_condition(
        "SpecValid",
        "False SecretNotFound",
        "spec.serverApi.signingKeySecretRef",
    );
    assert!(rig.restarts().is_empty());
    let secret = json!({"data": {"token.pem": "a2V5"}});
    rig.put("secrets", "mine", secret);
    rig.settle().await;
    let path = config(&rig)["api"]["signing_key_file"].take();
    assert_eq!(mounted_at(&rig, &path), "mine/token.pem");
}

#[tokio::test]
async fn with_an_identity_provider_the_api_gets_no_signing_key() {
    let auth = json!({"jwks": {"url": "https://accounts.example.com/jwks.json"}});
    let rig = Rig::with(json!({"auth": auth, "serverApi": {"enabled": true}})).await;
    assert_eq!(config(&rig)["api"], json!({"listen": "0.0.0.0:7446"}));
}

#[tokio::test]
async fn the_vapid_key_outlives_the_resource() {
    let spec = json!({"push": {"contact": "mailto:ops@example.com"}});
    let mut rig = Rig::with(spec.clone()).await;
    let key = rig.get("secrets", "chat-vapid-key")["data"]["key.pem"].take();
    assert!(key.is_string());
    rig.delete_cluster().await;
    rig.change(spec).await;
    assert_eq!(rig.get("secrets", "chat-vapid-key")["data"]["key.pem"], key);
}

fn apns(entry: &str) -> Value {
    json!({
        "keySecretRef": {"name": "push-keys", "key": entry},
        "keyId": "0123456789", "teamId": "DEF123GHIJ", "topic": "com.example.chat",
    })
}

fn fcm(entry: &str) -> Value {
    json!({"keySecretRef": {"name": "push-keys", "key": entry}})
}

fn put_push_keys(rig: &Rig) {
    let data = json!({"apns.p8": "a2V5", "fcm.json": "e30=", "next.json": "e30="});
    rig.put("secrets", "push-keys", json!({"data": data}));
}

#[tokio::test]
async fn native_push_takes_its_keys_from_a_secret_and_needs_no_vapid_key() {
    let mut rig = Rig::running().await;
    put_push_keys(&rig);
    let mut push = json!({
        "apns": apns("apns.p8"), "fcm": fcm("fcm.json"),
        "nativeApps": ["shop"], "nativePreview": false,
    });
    push["apns"]["sandbox"] = true.into();
    rig.change(json!({"push": push})).await;
    let mut push = config(&rig)["push"].take();
    for setting in ["apns_key_file", "fcm_key_file"] {
        push[setting] = mounted_at(&rig, &push[setting]).into();
    }
    let expected = json!({
        "apns_key_file": "push-keys/apns.p8",
        "apns_key_id": "0123456789",
        "apns_team_id": "DEF123GHIJ",
        "apns_topic": "com.example.chat",
        "apns_url": "https://api.sandbox.push.apple.com",
        "fcm_key_file": "push-keys/fcm.json",
        "native_apps": ["shop"],
        "native_preview": false,
    });
    assert_eq!((push, rig.restarts().len()), (expected, 3));
    assert!(rig.get("secrets", "chat-vapid-key").is_null());

    rig.change(json!({"push": {"fcm": fcm("next.json")}})).await;
    let path = config(&rig)["push"]["fcm_key_file"].take();
    assert_eq!(mounted_at(&rig, &path), "push-keys/next.json");
    assert_eq!(rig.restarts().len(), 6);
}

#[tokio::test]
async fn web_push_gets_no_native_setting_until_a_provider_is_added() {
    let mut rig = Rig::with(json!({"push": {"contact": "mailto:ops@example.com"}})).await;
    rig.change(json!({"push": {"nativeApps": ["shop"], "nativePreview": false}}))
        .await;
    let mut expected = json!({
        "contact": "mailto:ops@example.com",
        "vapid_key_file": "/etc/chatd/vapid-key/file.pem",
    });
    assert_eq!(config(&rig)["push"], expected);
    assert!(rig.restarts().is_empty());

    put_push_keys(&rig);
    let push = json!({"fcm": fcm("fcm.json"), "nativeApps": null, "nativePreview": null});
    rig.change(json!({"push": push})).await;
    expected["fcm_key_file"] = "/etc/chatd/fcm-key/key.json".into();
    assert_eq!(config(&rig)["push"], expected);
}

#[tokio::test]
async fn a_missing_native_push_key_is_named_and_restarts_no_pod() {
    let mut rig = Rig::running().await;
    rig.change(json!({"push": {"apns": apns("apns.p8"), "fcm": fcm("other")}}))
        .await;
    let message = "spec.push.apns.keySecretRef names, does not exist";
    rig.assert_condition("SpecValid", "False SecretNotFound", message);
    put_push_keys(&rig);
    rig.settle().await;
    let message = "spec.push.fcm.keySecretRef names, has no text entry other";
    rig.assert_condition("SpecValid", "False SecretNotFound", message);
    assert!(rig.restarts().is_empty());

    rig.change(json!({"push": {"fcm": null}})).await;
    assert_eq!(rig.restarts().len(), 3);
    assert!(config(&rig)["push"]["apns_url"].is_null());
}

#[tokio::test]
async fn each_app_can_have_push_credentials_of_its_own() {
    let mut rig = Rig::running().await;
    put_push_keys(&rig);
    let credentials = json!([{"app": "shop", "fcm": fcm("fcm.json")}, {"app": "shop", "name": "beta", "apns": apns("apns.p8")}]);
    rig.change(json!({"push": {"credentials": credentials}}))
        .await;
    let (fcm, apns) = (
        "/etc/chatd/fcm-key-0/key.json",
        "/etc/chatd/apns-key-1/key.p8",
    );
    let expected = [
        format!("app=shop; fcm_key_file={fcm}"),
        format!(
            "app=shop; name=beta; apns_key_file={apns}; apns_key_id=0123456789; apns_team_id=DEF123GHIJ; apns_topic=com.example.chat; apns_url=https://api.push.apple.com"
        ),
    ];
    assert_eq!(config(&rig)["push"], json!({"credentials": expected}));
    assert_eq!(
        [fcm, apns].map(|it| mounted_at(&rig, &it.into())),
        ["push-keys/fcm.json", "push-keys/apns.p8"]
    );
    assert_eq!(rig.restarts().len(), 3);
}
