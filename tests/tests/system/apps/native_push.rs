//! Tests notifications through APNs and FCM on real nodes, with the providers on loopback.

mod providers;

use std::{fs, net::TcpListener, path::Path, time::Duration};

use anyhow::Result;
use chat_tests::{
    node::{Node, Options},
    programs::{blocks, stdout},
    scratch,
    socket::Socket,
    wait::until,
};
use chat_wire::{
    frame::{self, Body, NativePush, push_subscribe::To},
    limits::{DISPLAY_NAME_BYTES, NAME_BYTES},
};
use serde_json::{Value, json};

use self::providers::{
    APNS_KEY, BUSY, DEAD, FCM_KEY, MAX_PAYLOAD_BYTES, Providers, Push, SMALL, UNLUCKY,
};
use super::backend::{self, Api, Endpoint, message, text};

const PAGE: &str = "apps/native-push.md";

/// The options of a node with the settings of the manual's page, which talks only to the loopback providers.
fn options(folder: &Path, providers: &Providers, more: &[&str]) -> (Options, Api) {
    let written = blocks(PAGE, Some("Set up"), "sh").unwrap().concat();
    let mut settings = vec!["cluster.shards=2"];
    settings.extend(written.split_whitespace().filter(|it| it.contains('=')));
    settings.extend(more);
    settings.extend(providers.settings.iter().map(String::as_str));
    let (mut options, api) = backend::options(folder, &settings);
    options.folder = Some(folder.to_owned());
    (options, api)
}

/// Subscribes one device of the user for each provider and token.
fn subscribe(node: &Node, user: &str, tokens: &[(&str, &str)]) {
    for (device, &(provider, token)) in (1..).zip(tokens) {
        let (provider, token) = (provider.into(), token.into());
        let to = Some(To::Native(NativePush { provider, token }));
        let (mut socket, _) = Socket::device(node, user, device);
        let answer = socket.ask(2, Body::PushSubscribe(frame::PushSubscribe { to }));
        assert!(matches!(answer, Body::Done(_)), "{answer:?}");
    }
}

fn both(token: &str) -> [(&str, &str); 2] {
    [("apns", token), ("fcm", token)]
}

/// The requests for a token at APNs and at FCM.
fn requests(providers: &Providers, token: &str) -> [Vec<Push>; 2] {
    both(token).map(|wanted| {
        let all = providers.pushes().into_iter();
        all.filter(|it| (it.provider, &*it.device) == wanted)
            .collect()
    })
}

fn statuses(providers: &Providers, token: &str) -> [Vec<u16>; 2] {
    requests(providers, token).map(|all| all.iter().map(|it| it.status).collect())
}

/// The attempts with an outcome at APNs and at FCM.
fn attempts(node: &Node, outcome: &str) -> [u32; 2] {
    let (status, metrics) = backend::admin(node, "GET", "/metrics", &Value::Null);
    assert_eq!(status, 200, "{metrics}");
    ["apns", "fcm"].map(|provider| {
        let name = format!("chatd_{provider}_attempts_total{{reason=\"{outcome}\"}} ");
        let count = text(&metrics).lines().find_map(|it| it.strip_prefix(&name));
        count.map_or(0, |it| it.parse().unwrap())
    })
}

fn edit(file: &Path, change: impl FnOnce(String) -> String) {
    fs::write(file, change(fs::read_to_string(file).unwrap())).unwrap();
}

/// The cases share one node, because each notification waits five seconds for an acknowledgement.
#[test]
fn devices_are_notified_and_each_error_of_a_provider_has_its_effect() -> Result<()> {
    let folder = scratch::folder()?;
    let providers = Providers::start(folder.path());
    let (options, api) = options(
        folder.path(),
        &providers,
        &["push.native_apps=default", "push.native_preview=true"],
    );
    let (node, backend) = (Node::start_with(options)?, Endpoint::start(200));
    let other = Api {
        app: "other".into(),
        ..api.clone()
    };
    for api in [&api, &other] {
        let endpoint = json!({"url": backend.url, "events": ["push.needed"]});
        api.put("/webhooks/push", endpoint);
    }
    let (witness, endless) = (format!("{BUSY}02"), "a".repeat(2_048));
    let malformed = [("apns", "no/hex"), ("apns", &*endless)];
    let tokens = [both("b0b0"), both(BUSY), both(SMALL), malformed];
    subscribe(&node, "bob", &tokens.concat());
    let tokens = [
        ("apns", DEAD),
        ("fcm", DEAD),
        ("apns", &witness),
        ("apns", UNLUCKY),
    ];
    subscribe(&node, "dave", &tokens);
    subscribe(&node, "erin", &both("e1e1"));
    subscribe(&node, "bob@other", &[("apns", "0770")]);

    let alice = api.put("/users/alice", json!({"display_name": "Alice Adams"}));
    let say = |from: &str, group: &str, to: &str, text: &str| {
        let group = json!({"name": group, "owner": from, "members": [to]});
        let id = api.post("/groups", group)["id"].take();
        let new = json!({"from": from, "to": {"group": id}, "content": {"text": text}});
        (id, api.post("/messages", new)["id"].take())
    };
    let mut unread = message("carol", "bob", "It counts in the badge.");
    unread["silent"] = true.into();
    api.post("/messages", unread);
    let (group, id) = say("alice", "Climbing", "bob", "Saturday?");
    let longest = ["\"".repeat(DISPLAY_NAME_BYTES), "\\".repeat(NAME_BYTES)];
    api.put("/users/quoter", json!({"display_name": longest[0]}));
    say("quoter", &longest[1], "erin", &"\u{1}".repeat(4_000));
    // In one conversation, the newer message could end the retries of the older one.
    for from in ["alice", "carol"] {
        api.post("/messages", message(from, "dave", "hello"));
    }
    other.post("/messages", message("carol", "bob", "elsewhere"));
    until("the throttled notifications are delivered", || {
        attempts(&node, "delivered") == [6, 3]
    });

    let [apns, fcm] = requests(&providers, "b0b0").map(|all| all[0].body.clone());
    let alert = json!({"title": "Alice Adams", "subtitle": "Climbing", "body": "Saturday?"});
    let aps = json!({"alert": alert, "badge": 2, "sound": "default", "thread-id": group, "mutable-content": 1});
    let data = json!({"conversation": group, "msg_id": id, "sender": alice["id"]});
    let with = |key: &str, value: Value| {
        let mut data = data.clone();
        data[key] = value;
        data
    };
    assert_eq!(apns, with("aps", aps));
    let shown = json!({"title": "Climbing", "body": "Alice Adams: Saturday?"});
    assert_eq!(fcm["message"]["notification"], shown);
    assert_eq!(fcm["message"]["data"], with("badge", "2".into()));
    assert_eq!(fcm["message"]["apns"]["payload"]["aps"]["badge"], 2);

    // Only the throttled devices were in the second attempt.
    assert_eq!(statuses(&providers, "b0b0"), [[200], [200]]);
    assert_eq!(statuses(&providers, SMALL), [[413], [400]]);
    assert_eq!(statuses(&providers, BUSY), [[429, 200], [429, 200]]);
    let [_, throttled] = requests(&providers, BUSY);
    // A retry replaces no other notification.
    let tag = |at: usize| throttled[at].body["message"]["android"]["notification"]["tag"].clone();
    assert!(tag(0) == group && tag(1) != group);
    assert!(throttled[1].at - throttled[0].at >= Duration::from_secs(1));
    assert_eq!(attempts(&node, "rejected"), [3, 1]);

    // Both of Dave's messages were retried for the witness, and neither for a dead token.
    assert_eq!(statuses(&providers, &witness)[0].len(), 4);
    assert_eq!(attempts(&node, "gone"), [1, 1]);
    for (found, gone) in statuses(&providers, DEAD).into_iter().zip([410, 404]) {
        assert!(found[0] == gone && found.len() <= 2, "{found:?}");
    }

    // A server error holds back its own notification, even while that is retried for the witness, and no other.
    assert_eq!(statuses(&providers, UNLUCKY)[0], [500, 429, 200]);
    let [unlucky, _] = requests(&providers, UNLUCKY);
    assert_ne!(unlucky[0].body["msg_id"], unlucky[2].body["msg_id"]);

    let [apns, fcm] = requests(&providers, "e1e1").map(|all| all[0].clone());
    let alert = json!({"title": longest[0], "subtitle": longest[1], "body": "\u{1}".repeat(256)});
    assert_eq!(apns.body["aps"]["alert"], alert);
    assert!(apns.bytes.max(fcm.bytes) <= MAX_PAYLOAD_BYTES);

    backend.wait_for("the other app gets push.needed", |_| true);
    for needed in backend.received() {
        assert_eq!(needed.json()["data"]["token"], "0770");
    }
    assert!(requests(&providers, "0770")[0].is_empty());

    subscribe(&node, "finn", &both("f1f1"));
    say("@server", "News", "finn", "Welcome");
    until("the server's own message is delivered", || {
        requests(&providers, "f1f1").iter().all(|it| !it.is_empty())
    });
    let [apns, fcm] = requests(&providers, "f1f1").map(|all| all[0].body.clone());
    let shown = json!({"title": "News", "body": "Welcome"});
    assert_eq!(
        [&apns["aps"]["alert"], &fcm["message"]["notification"]],
        [&shown; 2]
    );
    Ok(())
}

#[test]
fn the_manuals_commands_notify_without_a_preview_after_the_provider_tokens_expire() -> Result<()> {
    let folder = scratch::folder()?;
    let providers = Providers::start(folder.path());
    // The key files are as a Windows editor saves them, and one has passed through a second JSON encoder.
    edit(&folder.path().join(FCM_KEY), |it| {
        it.replace("\\n", "\\\\n")
    });
    for name in [APNS_KEY, FCM_KEY] {
        let windows = |it: String| format!("\u{feff}{}", it.replace('\n', "\r\n"));
        edit(&folder.path().join(name), windows);
    }
    let (options, api) = options(folder.path(), &providers, &[]);
    let node = Node::start_with(options)?;
    until("both credentials are checked", || {
        providers.pushes().len() == 2
    });
    assert_eq!(providers.pushes()[1].body["validate_only"], true);
    providers.expire_tokens();

    let script = blocks(PAGE, Some("Register a token"), "sh")?.concat();
    stdout(&mut node.shell("--timeout 60", &script)?)?;
    let delivered = |provider| {
        let is_it = |it: &Push| it.provider == provider && it.status == 200;
        providers.pushes().into_iter().skip(2).find(is_it)
    };
    until("both devices are notified", || {
        attempts(&node, "delivered") == [1, 1]
    });
    let (apns, fcm) = (delivered("apns").unwrap(), delivered("fcm").unwrap());
    assert_eq!(statuses(&providers, &apns.device)[0], [403, 200]);
    assert_eq!(statuses(&providers, &fcm.device)[1], [401, 200]);
    let shown = json!({"title": "alice", "body": "New message"});
    assert_eq!(apns.body["aps"]["alert"], shown);
    assert_eq!(fcm.body["message"]["notification"], shown);
    assert!(!format!("{:?}", providers.pushes()).contains("noon"));
    assert!(!api.chatctl(&node, &["doctor"]).contains("native push"));
    Ok(())
}

#[test]
fn a_malformed_key_stops_the_start_and_doctor_shows_refused_credentials() -> Result<()> {
    let folder = scratch::folder()?;
    let providers = Providers::start(folder.path());
    let account = fs::read_to_string(folder.path().join(FCM_KEY))?;
    let mut with_ec_key: Value = serde_json::from_str(&account)?;
    let rsa = text(&with_ec_key["private_key"]).to_owned();
    with_ec_key["private_key"] = fs::read_to_string(folder.path().join(APNS_KEY))?.into();
    let client_file = json!({"project_info": {"project_id": "example-chat"}}).to_string();
    for (setting, content, cause) in [
        ("push.apns_key_file", &*rsa, "not a P-256 key"),
        ("push.apns_key_file", &rsa[..200], "truncated"),
        ("push.fcm_key_file", &account[..400], "not valid JSON"),
        ("push.fcm_key_file", &client_file, "google-services.json"),
        ("push.fcm_key_file", &with_ec_key.to_string(), "not an RSA"),
    ] {
        let own = scratch::folder()?;
        for name in [APNS_KEY, FCM_KEY] {
            fs::copy(folder.path().join(name), own.path().join(name))?;
        }
        fs::write(own.path().join("wrong"), content)?;
        let (options, _) = options(own.path(), &providers, &[&format!("{setting}=wrong")]);
        let error = Node::start_with(options).err().unwrap().to_string();
        let is_clear = error.contains(&format!("{setting}: wrong")) && error.contains(cause);
        assert!(is_clear && !error.contains(&rsa[100..140]), "{error}");
    }

    let unknown = |it: String| it.replace("chatd@", "deleted@");
    edit(&folder.path().join(FCM_KEY), unknown);
    let wrong_team = ["push.apns_team_id=WRONG12345"];
    let (options, api) = options(folder.path(), &providers, &wrong_team);
    let node = Node::start_with(options)?;
    until("both checks have failed", || {
        node.log().matches("native notifications fail").count() == 2
    });
    let found = api.chatctl(&node, &["doctor"]);
    for part in [
        "APNs notifications fail: HTTP 403 InvalidProviderToken",
        "push.apns_team_id",
        "FCM notifications fail: the token server answers HTTP 400 invalid_grant",
        "push.fcm_key_file",
    ] {
        assert!(found.contains(part), "{part}: {found}");
    }
    Ok(())
}

/// The request for a token and the one that sends must together end before the queue attempts the notification again.
#[test]
fn a_silent_token_server_gets_only_its_share_of_an_attempt() -> Result<()> {
    let folder = scratch::folder()?;
    let providers = Providers::start(folder.path());
    let silent = TcpListener::bind("127.0.0.1:0")?;
    let file = folder.path().join(FCM_KEY);
    let mut account: Value = serde_json::from_slice(&fs::read(&file)?)?;
    account["token_uri"] = format!("https://{}/token", silent.local_addr()?).into();
    fs::write(file, account.to_string())?;
    let (options, api) = options(folder.path(), &providers, &[]);
    let node = Node::start_with(options)?;
    until("the check has failed", || {
        node.log().contains("native notifications fail")
    });
    let found = api.chatctl(&node, &["doctor"]);
    let cause = "FCM notifications fail: the token server has not answered within 5s";
    assert!(found.contains(cause), "{found}");
    Ok(())
}

#[test]
fn doctor_shows_refused_tokens_and_devices_that_nothing_notifies() -> Result<()> {
    let folder = scratch::folder()?;
    let providers = Providers::start(folder.path());
    let (options, api) = options(folder.path(), &providers, &[]);
    let node = Node::start_with(options)?;
    let other = Api {
        app: "other".into(),
        ..api.clone()
    };
    subscribe(&node, "bob", &[("apns", "0000"), ("fcm", SMALL)]);
    subscribe(&node, "bob@other", &[("apns", "0770")]);
    for api in [&api, &other] {
        api.post("/messages", message("alice", "bob", "hello"));
    }
    until("both are refused", || attempts(&node, "rejected") == [1, 1]);
    let devices = || api.get("/users/bob/devices").to_string();
    until("the devices show it", || {
        devices().contains("BadDeviceToken") && devices().contains("INVALID_ARGUMENT")
    });
    assert!(!devices().contains("\"0000\""));
    for part in [
        "APNs notifications fail: HTTP 400 BadDeviceToken",
        "FCM notifications fail: HTTP 400 INVALID_ARGUMENT",
        "push.needed (other) notifications fail",
    ] {
        until(part, || api.chatctl(&node, &["doctor"]).contains(part));
    }
    Ok(())
}

#[test]
fn a_data_only_subscription_gets_no_notification_and_takes_over_its_token() -> Result<()> {
    let folder = scratch::folder()?;
    let providers = Providers::start(folder.path());
    let (options, api) = options(folder.path(), &providers, &["push.native_preview=true"]);
    let node = Node::start_with(options)?;
    subscribe(&node, "carol", &[("fcm", "b0b0"), ("fcm", "c0c0")]);
    subscribe(&node, "bob", &[("fcm-data", "b0b0")]);
    let [_, sent] = ["carol", "bob"].map(|to| api.post("/messages", message("alice", to, to)));
    until("both are notified", || {
        ["b0b0", "c0c0"]
            .iter()
            .all(|it| !requests(&providers, it)[1].is_empty())
    });
    let [_, all] = requests(&providers, "b0b0");
    let (body, data) = (all[0].body.to_string(), &all[0].body["message"]["data"]);
    assert!(
        all.len() == 1 && all[0].status == 200 && !body.contains("notification"),
        "{body}"
    );
    assert_eq!(
        [&data["title"], &data["body"], &data["msg_id"]],
        [&json!("alice"), &json!("bob"), &sent["id"]]
    );
    assert_eq!(all[0].body["message"]["android"]["priority"], "high");
    Ok(())
}

#[test]
fn an_app_uses_only_its_own_credentials_and_a_device_can_name_some() -> Result<()> {
    let folder = scratch::folder()?;
    let providers = Providers::start(folder.path());
    let own = format!(
        "push.credentials=app=shop; fcm_key_file={FCM_KEY}, app=blog; name=beta; fcm_key_file={FCM_KEY}"
    );
    let (options, api) = options(
        folder.path(),
        &providers,
        &["push.native_apps=default,shop", &own],
    );
    let (node, backend) = (Node::start_with(options)?, Endpoint::start(200));
    subscribe(
        &node,
        "bob@shop",
        &[("fcm", "5a"), ("fcm:beta", "5b"), ("apns", "5c")],
    );
    subscribe(&node, "bob@blog", &[("fcm-data:beta", "6a"), ("fcm", "6b")]);
    for app in ["shop", "blog"] {
        let api = Api {
            app: app.into(),
            ..api.clone()
        };
        api.put(
            "/webhooks/push",
            json!({"url": backend.url, "events": ["push.needed"]}),
        );
        api.post("/messages", message("alice", "bob", "hello"));
    }
    until("the others are left to the backends", || {
        backend.received().len() == 3
    });
    let mut tokens = Vec::from_iter(providers.pushes().into_iter().map(|it| it.device));
    // The checks of the credentials have no device, or one of zeros.
    tokens.retain(|it| it.len() == 2);
    tokens.sort();
    assert_eq!(tokens, ["5a", "6a"]);
    Ok(())
}
