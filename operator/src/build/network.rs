//! The Services, the Ingress, the HTTPRoute, the NetworkPolicy and the cert-manager Certificate.

use kube::{ResourceExt as _, api::DynamicObject};
use serde_json::{Value, json};

use crate::{
    cluster::{ADMIN_PORT, API_PORT, CLIENT_PORT, Cluster, NODE, PEER_PORT},
    crd::{Exposure, ServiceMode, ServiceType, TrafficPolicy},
    object::{Kind, MANAGED_BY_LABEL, NAME_LABEL, OPERATOR, Object, label},
    observed::Observed,
    restore,
};

/// By default, the two controllers that are built on nginx refuse a body above 1 MiB, and hold it back until it is
/// complete. The nodes check the size of each part, and can resume an upload only from the bytes that they have.
const UPLOAD_ANNOTATIONS: [(&str, &str); 3] = [
    ("nginx.ingress.kubernetes.io/proxy-body-size", "0"),
    ("nginx.ingress.kubernetes.io/proxy-request-buffering", "off"),
    ("nginx.org/client-max-body-size", "0"),
];

/// The objects of this module that the spec asks for. A copy gets none that could take its source's clients.
pub(crate) fn objects(cluster: &Cluster, observed: &Observed) -> Vec<Object> {
    // A cluster that has data and a public address may have users, and its address would not come back.
    if !restore::may_be_copy(cluster, observed)
        || (is_public(observed) && restore::has_data(cluster, observed))
    {
        return as_specified(cluster, observed);
    }
    let mut copy = cluster.clone();
    let (listeners, api) = (&mut copy.spec.listeners, &mut copy.spec.server_api.service);
    let service = &mut listeners.service;
    (service.kind, api.kind) = (ServiceType::ClusterIP, ServiceType::ClusterIP);
    // Controllers such as external-dns take host names from annotations.
    for annotations in [
        &mut service.annotations,
        &mut service.websocket_annotations,
        &mut service.quic_annotations,
        &mut listeners.nodes_service_annotations,
        &mut api.annotations,
    ] {
        annotations.clear();
    }
    (listeners.ingress, listeners.http_route) = (None, None);
    as_specified(&copy, observed)
}

fn is_public(observed: &Observed) -> bool {
    observed.objects.iter().any(|((kind, _), live)| {
        let is_public = match kind {
            Kind::Service => live.data["spec"]["type"]
                .as_str()
                .is_some_and(|it| it != "ClusterIP"),
            kind => matches!(kind, Kind::Ingress | Kind::HTTPRoute),
        };
        is_public && label(&live.metadata, MANAGED_BY_LABEL) == Some(OPERATOR)
    })
}

fn as_specified(cluster: &Cluster, observed: &Observed) -> Vec<Object> {
    let mut objects = vec![nodes_service(cluster)];
    objects.extend(client_services(cluster));
    objects.extend(api_service(cluster));
    // Kubernetes keeps a policy that an apply omits, so the operator resets the one that it set.
    for service in &mut objects {
        let live = observed.get(Kind::Service, &service.name);
        let spec = &mut service.manifest["spec"];
        if spec["ipFamilyPolicy"].is_null() && live.is_some_and(owns_ip_family_policy) {
            spec["ipFamilyPolicy"] = "SingleStack".into();
        }
    }
    objects.extend(ingress(cluster));
    objects.extend(http_route(cluster));
    objects.extend(network_policy(cluster));
    objects.extend(certificate(cluster));
    objects
}

/// Whether only the operator manages the field. Whoever changes it by hand becomes its manager.
fn owns_ip_family_policy(service: &DynamicObject) -> bool {
    let entries = service.managed_fields().iter().filter(|entry| {
        let fields = entry.fields_v1.as_ref();
        fields.is_some_and(|it| it.0["f:spec"]["f:ipFamilyPolicy"].is_object())
    });
    entries.map(|it| it.manager.as_deref()).eq([Some(OPERATOR)])
}

/// The names of the client Services, as clients inside Kubernetes use them.
pub(crate) fn internal_names(cluster: &Cluster) -> Vec<String> {
    let mut names = cluster.service_names(&cluster.name);
    if cluster.spec.listeners.service.mode == ServiceMode::Split {
        names.extend(cluster.service_names(&cluster.quic_service()));
    }
    if cluster.spec.server_api.enabled {
        names.extend(cluster.service_names(&cluster.api_service()));
    }
    names
}

fn nodes_service(cluster: &Cluster) -> Object {
    let metadata = json!({"annotations": cluster.spec.listeners.nodes_service_annotations});
    let manifest = json!({"metadata": metadata, "spec": {
        "clusterIP": "None",
        // Nodes must find each other before they can become ready.
        "publishNotReadyAddresses": true,
        "selector": cluster.pod_labels(NODE),
        "ports": [
            {"name": "admin", "port": ADMIN_PORT, "protocol": "TCP"},
            {"name": "peer", "port": PEER_PORT, "protocol": "TCP"},
        ],
    }});
    cluster.object(Kind::Service, &cluster.nodes_service(), manifest)
}

/// Kubernetes accepts the fields of a load balancer only in a Service of that type.
fn service_spec(cluster: &Cluster, kind: ServiceType, exposure: &Exposure, ports: Value) -> Value {
    let mut spec = json!(exposure);
    if kind != ServiceType::LoadBalancer {
        spec["loadBalancerClass"] = Value::Null;
        spec["loadBalancerSourceRanges"] = Value::Null;
    }
    spec["type"] = json!(kind);
    spec["selector"] = cluster.pod_labels(NODE);
    spec["ports"] = ports;
    spec
}

fn client_services(cluster: &Cluster) -> Vec<Object> {
    let listeners = &cluster.spec.listeners;
    let wanted = &listeners.service;
    let port = |name: &str, protocol: &str| json!({"name": name, "port": listeners.port, "targetPort": CLIENT_PORT, "protocol": protocol});
    let (mut tcp, udp) = (port("websocket", "TCP"), port("quic", "UDP"));
    tcp["appProtocol"] = json!(listeners.http_route.as_ref().map(|it| &it.app_protocol));
    let websocket = (tcp, wanted.websocket_annotations.clone());
    let quic = (udp, wanted.quic_annotations.clone());
    let service = |name: &str, kind: ServiceType, transports: Vec<(Value, _)>| {
        let (mut ports, mut annotations) = (Vec::new(), wanted.annotations.clone());
        for (port, mut own) in transports {
            ports.push(port);
            annotations.append(&mut own);
        }
        let policy = wanted
            .external_traffic_policy
            .unwrap_or(TrafficPolicy::Local);
        let mut spec = service_spec(cluster, kind, &wanted.exposure, ports.into());
        spec["externalTrafficPolicy"] = json!((kind != ServiceType::ClusterIP).then_some(policy));
        let manifest = json!({"metadata": {"annotations": annotations}, "spec": spec});
        cluster.object(Kind::Service, name, manifest)
    };
    if wanted.mode == ServiceMode::Mixed {
        return vec![service(&cluster.name, wanted.kind, vec![websocket, quic])];
    }
    // Behind a proxy the TCP port accepts connections without TLS, so it stays internal.
    let tcp_kind = if listeners.is_behind_proxy() {
        ServiceType::ClusterIP
    } else {
        wanted.kind
    };
    vec![
        service(&cluster.name, tcp_kind, vec![websocket]),
        service(&cluster.quic_service(), wanted.kind, vec![quic]),
    ]
}

fn api_service(cluster: &Cluster) -> Option<Object> {
    let api = &cluster.spec.server_api;
    // The name selects only the pods that have been restarted with this port.
    let ports =
        json!([{"name": "https", "port": api.port, "targetPort": "api", "protocol": "TCP"}]);
    let manifest = json!({
        "metadata": {"annotations": api.service.annotations},
        "spec": service_spec(cluster, api.service.kind, &api.service.exposure, ports),
    });
    api.enabled
        .then(|| cluster.object(Kind::Service, &cluster.api_service(), manifest))
}

/// The rule of the NetworkPolicy for the server API. A rule without `from` admits everyone.
fn api_rule(cluster: &Cluster) -> Option<Value> {
    let api = &cluster.spec.server_api;
    let from = match &cluster.spec.network_policy.server_api_from[..] {
        [] if api.service.kind == ServiceType::ClusterIP => json!([{"podSelector": {}}]),
        [] => Value::Null,
        peers => json!(peers),
    };
    api.enabled
        .then(|| json!({"ports": [{"port": API_PORT, "protocol": "TCP"}], "from": from}))
}

fn ingress(cluster: &Cluster) -> Option<Object> {
    let ingress = cluster.spec.listeners.ingress.as_ref()?;
    let backend = json!({"service": {"name": cluster.name, "port": {"name": "websocket"}}});
    let mut annotations = ingress.annotations.clone();
    for (key, value) in cluster.spec.media.iter().flat_map(|_| UPLOAD_ANNOTATIONS) {
        annotations
            .entry(key.into())
            .or_insert_with(|| value.into());
    }
    let manifest = json!({
        "metadata": {"annotations": annotations},
        "spec": {
            "ingressClassName": ingress.class_name,
            "tls": [{"hosts": [ingress.host], "secretName": ingress.tls_secret_name}],
            "rules": [{
                "host": ingress.host,
                "http": {"paths": [{"path": "/", "pathType": "Prefix", "backend": backend}]},
            }],
        },
    });
    Some(cluster.object(Kind::Ingress, &cluster.name, manifest))
}

fn http_route(cluster: &Cluster) -> Option<Object> {
    let listeners = &cluster.spec.listeners;
    let route = listeners.http_route.as_ref()?;
    let manifest = json!({
        "metadata": {"annotations": route.annotations},
        "spec": {
            "parentRefs": route.parent_refs,
            "hostnames": route.hostnames,
            "rules": [{"backendRefs": [{"name": cluster.name, "port": listeners.port}]}],
        },
    });
    Some(cluster.object(Kind::HTTPRoute, &cluster.name, manifest))
}

fn network_policy(cluster: &Cluster) -> Option<Object> {
    let policy = &cluster.spec.network_policy;
    let nodes = json!({"podSelector": {"matchLabels": cluster.pod_labels(NODE)}});
    let operator = json!({
        "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": cluster.operator_namespace}},
        "podSelector": {"matchLabels": {NAME_LABEL: OPERATOR}},
    });
    let mut admin_from = vec![nodes.clone(), operator];
    admin_from.extend(policy.admin_from.iter().map(|peer| json!(peer)));
    let port = |port: u16, protocol: &str| json!({"port": port, "protocol": protocol});
    let mut rules = vec![
        json!({"ports": [port(CLIENT_PORT, "TCP"), port(CLIENT_PORT, "UDP")]}),
        json!({"ports": [port(PEER_PORT, "TCP")], "from": [nodes]}),
        json!({"ports": [port(ADMIN_PORT, "TCP")], "from": admin_from}),
    ];
    rules.extend(api_rule(cluster));
    let manifest = json!({"spec": {
        "podSelector": nodes["podSelector"],
        "policyTypes": ["Ingress"],
        "ingress": rules,
    }});
    policy
        .enabled
        .then(|| cluster.object(Kind::NetworkPolicy, &cluster.name, manifest))
}

fn certificate(cluster: &Cluster) -> Option<Object> {
    let tls = &cluster.spec.tls;
    let issuer = tls.issuer_ref.as_ref()?;
    // Public issuers refuse a request that contains internal names.
    let names = if tls.dns_names.is_empty() {
        internal_names(cluster)
    } else {
        tls.dns_names.clone()
    };
    let name = cluster.issued_tls_secret();
    let manifest = json!({"spec": {
        "secretName": name,
        "secretTemplate": {"labels": cluster.labels()},
        "issuerRef": issuer,
        "dnsNames": names,
        "duration": tls.duration,
    }});
    Some(cluster.object(Kind::Certificate, &name, manifest))
}
