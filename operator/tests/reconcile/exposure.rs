//! Load balancers, IP families and the route of the Gateway API.

use chat_admin::ClusterRole;
use serde_json::{Value, json};

use crate::{
    apps::config,
    fake::{World, api::policy_managed_by},
    rig::{Rig, named},
};

#[tokio::test]
async fn each_service_gets_its_own_options_and_only_ipv6_restarts_pods() {
    let mut rig = Rig::with(json!({"serverApi": {"enabled": true}})).await;
    let service = json!({
        "type": "LoadBalancer", "mode": "Split",
        "loadBalancerClass": "public", "loadBalancerSourceRanges": ["203.0.113.0/24"],
        "annotations": {"a": "both", "b": "both"},
        "websocketAnnotations": {"a": "tcp"}, "quicAnnotations": {"b": "udp"},
    });
    rig.change(json!({
        "listeners": {"service": service, "nodesServiceAnnotations": {"a": "nodes"}},
        "serverApi": {"service": {"type": "LoadBalancer", "loadBalancerClass": "private", "loadBalancerSourceRanges": ["10.0.0.0/8"]}},
    }))
    .await;
    for (name, expected) in [
        (
            "chat",
            json!([{"a": "tcp", "b": "both"}, "public", ["203.0.113.0/24"]]),
        ),
        (
            "chat-quic",
            json!([{"a": "both", "b": "udp"}, "public", ["203.0.113.0/24"]]),
        ),
        ("chat-api", json!([{}, "private", ["10.0.0.0/8"]])),
        ("chat-nodes", json!([{"a": "nodes"}, null, null])),
    ] {
        let service = rig.get("services", name);
        let (annotations, spec) = (&service["metadata"]["annotations"], &service["spec"]);
        let found = json!([
            annotations,
            spec["loadBalancerClass"],
            spec["loadBalancerSourceRanges"]
        ]);
        assert_eq!(found, expected, "{name}");
    }
    assert!(rig.restarts().is_empty());

    rig.change(json!({"listeners": {"service": {"ipFamilyPolicy": "PreferDualStack"}}}))
        .await;
    assert_eq!(config(&rig)["listen"], json!(["0.0.0.0:7443", "[::]:7443"]));
    rig.change(json!({"serverApi": {"service": {"ipFamilies": ["IPv6"]}}}))
        .await;
    assert_eq!(config(&rig)["api"]["listen"], "[::]:7446");
    let spec = |name| rig.get("services", name)["spec"].take();
    assert_eq!(spec("chat-quic")["ipFamilyPolicy"], "PreferDualStack");
    assert_eq!(spec("chat-api")["ipFamilies"], json!(["IPv6"]));
}

#[tokio::test]
async fn a_route_keeps_the_port_without_tls_internal_and_goes_with_its_field() {
    let mut rig = Rig::running().await;
    let mut route = json!({"parentRefs": [{"name": "public", "sectionName": "https"}], "hostnames": ["chat.example.com"]});
    let service = json!({"type": "LoadBalancer", "mode": "Split", "loadBalancerClass": "public"});
    rig.change(json!({"listeners": {"port": 443, "httpRoute": route, "service": service}}))
        .await;
    route["rules"] = json!([{"backendRefs": [{"name": "chat", "port": 443}]}]);
    assert_eq!(rig.get("httproutes", "chat")["spec"], route);
    let tcp = rig.get("services", "chat")["spec"].take();
    assert_eq!(
        json!([
            tcp["type"],
            tcp["loadBalancerClass"],
            tcp["ports"][0]["appProtocol"]
        ]),
        json!(["ClusterIP", null, "kubernetes.io/ws"])
    );
    assert_eq!(config(&rig)["tls"]["allow_plain"], true);

    rig.change(json!({"listeners": null})).await;
    assert!(rig.names("httproutes").is_empty());
    assert_eq!(config(&rig)["tls"]["allow_plain"], false);
}

#[tokio::test]
async fn a_route_for_all_listeners_stops_no_pod_and_serves_only_if_the_spec_allows_it() {
    let mut rig = Rig::running().await;
    let route = |allow: Value| json!({"httpRoute": {"parentRefs": [{"name": "public"}], "allowPlainHttp": allow}});
    rig.change(json!({"listeners": route(Value::Null)})).await;
    rig.assert_condition("Stalled", "True RouteWithoutTls", "allowPlainHttp");
    assert!(rig.names("httproutes").is_empty() && rig.restarts().is_empty());
    rig.change(json!({"listeners": route(true.into())})).await;
    assert_eq!(rig.restarts().len(), 3);

    // This is the upgrade of a cluster whose route an earlier operator has created.
    rig.change(json!({"listeners": route(Value::Null), "version": "2"}))
        .await;
    rig.assert_condition("SpecValid", "False RouteWithoutTls", "sectionName");
    assert_eq!(
        (rig.names("httproutes").len(), rig.restarts().len()),
        (1, 3)
    );
}

#[tokio::test]
async fn a_refused_route_leaves_the_earlier_entrance_as_it_is() {
    let service = json!({"type": "LoadBalancer", "mode": "Split"});
    for listeners in [
        json!({"service": service}),
        json!({"ingress": {"host": "chat.example.com"}}),
    ] {
        let mut rig = Rig::with(json!({"listeners": listeners})).await;
        let entrance = |rig: &Rig| ["services", "ingresses"].map(|it| rig.get(it, "chat"));
        let before = entrance(&rig);
        let route = json!({"parentRefs": [{"name": "public"}]});
        rig.change(json!({"listeners": {"ingress": null, "httpRoute": route}}))
            .await;
        assert_eq!(rig.condition("SpecValid"), "False RouteWithoutTls");
        assert_eq!(entrance(&rig), before);
    }
}

#[tokio::test]
async fn a_lost_node_is_replaced_while_a_route_is_refused() {
    let mut rig = Rig::with_failover().await;
    let node = rig.node("chat-1");
    rig.change(json!({"listeners": {"httpRoute": {"parentRefs": [{"name": "public"}]}}}))
        .await;
    rig.kill_node_of("chat-1");
    rig.settle().await;
    rig.after_minutes(11).await;
    assert_ne!(rig.node("chat-1"), node);
    assert_eq!(rig.replicas(), [65; 3]);
    assert_eq!(rig.status()["readyReplicas"], 3);
}

#[tokio::test]
async fn an_ingress_lets_the_parts_of_uploads_pass_nginx() {
    let size = "nginx.ingress.kubernetes.io/proxy-body-size";
    let rig = Rig::with(json!({
        "listeners": {"ingress": {"host": "chat.example.com", "annotations": {size: "64m"}}},
        "media": {"bucket": {"url": "s3://chat/media"}},
    }))
    .await;
    let annotations = rig.get("ingresses", "chat")["metadata"]["annotations"].take();
    assert_eq!(annotations[size], "64m");
    assert_eq!(
        annotations["nginx.ingress.kubernetes.io/proxy-request-buffering"],
        "off"
    );
    assert_eq!(annotations["nginx.org/client-max-body-size"], "0");
}

#[tokio::test]
async fn a_refused_service_or_route_stops_no_backup_or_replacement_but_keeps_tls_on() {
    for (plural, kind) in [("services", "Service"), ("httproutes", "HTTPRoute")] {
        let mut rig = Rig::with(json!({
            "listeners": {"service": {"type": "LoadBalancer", "mode": "Split"}},
            "backup": {"destination": {"url": "s3://chat/backups"}},
            "failover": {"replaceAfter": "10m"},
        }))
        .await;
        let template = |rig: &Rig| rig.get("statefulsets", "chat")["spec"]["template"].take();
        let (before, node) = (template(&rig), rig.node("chat-1"));
        rig.world().refused = Some(named(plural, "chat"));
        let listeners = json!({"service": null, "httpRoute": {"parentRefs": [{"name": "public", "sectionName": "https"}]}});
        rig.change(json!({"listeners": listeners})).await;
        rig.change(json!({"backup": {"requestedAt": "now"}})).await;
        assert_eq!(rig.world().backup_requests.len(), 1);

        rig.kill_node_of("chat-1");
        rig.settle().await;
        rig.now += std::time::Duration::from_secs(601);
        rig.until_step("ReplacingMember").await;
        let message = format!("{kind} chat: may not change");
        rig.assert_condition("Progressing", "False ApplyFailed", &message);
        assert_eq!(rig.condition("ReplacementBlocked"), "False NotBlocked");
        rig.settle().await;
        assert!(rig.has_event("MemberReplaced", &node));
        assert_eq!(rig.replicas(), [65; 3]);
        rig.assert_condition("UpgradeBlocked", "True ApplyFailed", &message);
        assert_eq!(template(&rig), before);
        assert!(rig.names("httproutes").is_empty());
        assert!(rig.get("services", "chat-quic").is_object());
        assert_eq!(rig.get("services", "chat")["spec"]["type"], "LoadBalancer");

        let deleted = json!({"metadata": {"deletionTimestamp": rig.now.to_string()}});
        rig.patch("services", "chat", &deleted);
        rig.world().stalled.insert("services".into());
        rig.world().refused = None;
        rig.settle().await;
        assert_eq!(template(&rig), before);
        rig.remove("services", "chat");
        rig.settle().await;
        assert_eq!(rig.condition("Progressing"), "False Complete");
        assert_eq!(config(&rig)["tls"]["allow_plain"], true);
    }
}

#[tokio::test]
async fn a_removed_ip_family_policy_is_reset_unless_a_person_has_set_it() {
    let spec = |policy: Option<&str>| {
        let service = json!({"ipFamilyPolicy": policy});
        json!({"listeners": {"service": service}, "serverApi": {"enabled": true, "service": service}})
    };
    let policies = |rig: &Rig| {
        ["chat", "chat-api"].map(|it| rig.get("services", it)["spec"]["ipFamilyPolicy"].take())
    };
    let mut rig = Rig::with(spec(Some("PreferDualStack"))).await;
    rig.change(spec(None)).await;
    assert_eq!(policies(&rig), ["SingleStack"; 2]);
    assert_eq!(config(&rig)["listen"], "0.0.0.0:7443");

    let patch = json!({
        "metadata": {"managedFields": policy_managed_by("kubectl-patch")},
        "spec": {"ipFamilyPolicy": "PreferDualStack"},
    });
    rig.patch("services", "chat", &patch);
    rig.settle().await;
    assert_eq!(policies(&rig), ["PreferDualStack", "SingleStack"]);
}

#[tokio::test]
async fn a_refused_spec_opens_no_port_and_a_valid_one_only_after_the_last_plain_pod() {
    let ingress = json!({"ingress": {"host": "chat.example.com"}});
    let mut rig = Rig::with(json!({"listeners": ingress, "retention": {"age": "30d"}})).await;
    let state = |rig: &Rig| {
        let kind = rig.get("services", "chat")["spec"]["type"].take();
        let retention = rig.world().retention.to_string();
        json!([kind, rig.names("ingresses"), retention])
    };
    let before = state(&rig);
    let listeners = json!({"ingress": null, "service": {"type": "LoadBalancer"}});
    let settings = json!({"edge": {"no_such_setting": 1}});
    rig.change(json!({"listeners": listeners, "retention": null, "settings": settings}))
        .await;
    assert_eq!(rig.condition("SpecValid"), "False InvalidSettings");
    assert_eq!(state(&rig), before);

    rig.set(&json!({"settings": null}));
    rig.settle_unless(|it| it.restarts().len() == 3).await;
    assert_eq!(state(&rig)[0], "ClusterIP");
    rig.settle().await;
    assert_eq!(state(&rig), json!(["LoadBalancer", [], "off"]));
}

#[tokio::test]
async fn a_copy_gets_no_public_address_until_it_has_replaced_its_source() {
    let public = json!({"type": "LoadBalancer", "annotations": {"external-dns.alpha.kubernetes.io/hostname": "chat.example.com"}});
    let mut service = public.clone();
    service["mode"] = "Split".into();
    let mut rig = Rig::new(World::new());
    rig.world().backup_report.role = ClusterRole::Copy;
    rig.set(&json!({
        "bootstrap": {"source": {"url": "s3://chat/backups"}},
        "listeners": {"service": service, "ingress": {"host": "chat.example.com"}},
        "serverApi": {"enabled": true, "service": public},
    }));
    let is_public = |rig: &Rig| {
        let objects = json!(rig.world().all("services")).to_string();
        let admits_all = rig.get("networkpolicies", "chat")["spec"]["ingress"][3]["from"].is_null();
        [
            objects.contains("LoadBalancer"),
            objects.contains("example.com"),
            !rig.names("ingresses").is_empty(),
            admits_all,
        ]
    };
    assert!(
        rig.settle_unless(|it| is_public(it)[..3].contains(&true))
            .await
    );
    assert_eq!(is_public(&rig), [false; 4]);
    rig.change(json!({"bootstrap": {"mode": "Replacement"}}))
        .await;
    assert_eq!(is_public(&rig), [false; 4]);
    rig.world().backup_report.role = ClusterRole::Owner;
    rig.settle().await;
    assert_eq!(is_public(&rig), [true; 4]);
}

#[tokio::test]
async fn the_port_stays_internal_if_the_first_pod_gets_tls_before_the_others() {
    let mut rig = Rig::with(json!({"listeners": {"ingress": {"host": "chat.example.com"}}})).await;
    rig.set(&json!({"listeners": {"ingress": null, "service": {"type": "LoadBalancer"}}}));
    rig.until_a_drain_begins().await;
    rig.remove("pods", "chat-0");
    let is_public = |rig: &Rig| rig.get("services", "chat")["spec"]["type"] == "LoadBalancer";
    rig.settle_unless(is_public).await;
    let config = |pod| rig.get("pods", pod)["metadata"]["annotations"]["chat.dev/config"].take();
    assert!(is_public(&rig));
    assert_eq!(["chat-1", "chat-2"].map(config), ["chat-0"; 2].map(config));
}
