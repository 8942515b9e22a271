//! The fields of `ChatCluster.spec` that decide how clients connect: Services, TLS and tokens.

use std::collections::BTreeMap;

use k8s_openapi::api::networking::v1::NetworkPolicyPeer;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::exposure::{Exposure, HttpRoute, ip_families_rule, load_balancer_rule};

/// How clients reach the cluster.
#[derive(Clone, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(default, rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-validations" = [{
    "rule": "!(has(self.ingress) || has(self.httpRoute)) || self.service.type == 'ClusterIP' || self.service.mode == 'Split'",
    "message": "With listeners.ingress or listeners.httpRoute the pods accept WebSocket without TLS, which must not be exposed. Use service.type ClusterIP, or service.mode Split to expose only QUIC."
}]))]
pub struct Listeners {
    /// The port of the Service, for WebSocket over TCP and QUIC over UDP.
    #[schemars(range(min = 1, max = 65535))]
    pub port: i32,
    /// The Service for clients.
    pub service: Service,
    /// An Ingress for WebSocket. The ingress controller terminates TLS, and the pods then also accept WebSocket without TLS.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ingress: Option<Ingress>,
    /// A route of the Gateway API for WebSocket, media files and the web chat. The Gateway terminates TLS, and the pods then also accept WebSocket without TLS.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub http_route: Option<HttpRoute>,
    /// Annotations of the headless Service `<name>-nodes`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub nodes_service_annotations: BTreeMap<String, String>,
}

impl Listeners {
    /// Whether a proxy terminates the TLS of WebSocket connections.
    pub(crate) const fn is_behind_proxy(&self) -> bool {
        self.ingress.is_some() || self.http_route.is_some()
    }
}

impl Default for Listeners {
    fn default() -> Self {
        Self {
            port: 7443,
            service: Service::default(),
            ingress: None,
            http_route: None,
            nodes_service_annotations: BTreeMap::new(),
        }
    }
}

/// The Service for clients.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(default, rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-validations" = [{
    "rule": "!has(self.externalTrafficPolicy) || self.type != 'ClusterIP'",
    "message": "externalTrafficPolicy needs the type LoadBalancer or NodePort. Remove it, or change the type."
}, load_balancer_rule(), ip_families_rule()]))]
pub struct Service {
    /// The type of the Service.
    #[serde(rename = "type")]
    pub kind: ServiceType,
    /// `Mixed` creates one Service for TCP and UDP. `Split` moves UDP to a second Service, `<name>-quic`, for load balancers that cannot mix protocols.
    pub mode: ServiceMode,
    /// The external traffic policy of the Service. The default is `Local`, which preserves the client addresses that per-address rate limits depend on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub external_traffic_policy: Option<TrafficPolicy>,
    /// Annotations of the Service, or of both in the mode `Split`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
    /// Further annotations of the Service that carries WebSocket. They override `annotations`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub websocket_annotations: BTreeMap<String, String>,
    /// Further annotations of the Service that carries QUIC. They override the others.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub quic_annotations: BTreeMap<String, String>,
    /// The load balancer and the IP families.
    #[serde(flatten)]
    pub exposure: Exposure,
}

/// The type of a Kubernetes Service.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub enum ServiceType {
    /// The Service is reachable inside Kubernetes only.
    #[default]
    ClusterIP,
    /// The Service has a port on every Kubernetes node.
    NodePort,
    /// The Service has an external load balancer.
    LoadBalancer,
}

/// Whether TCP and UDP share a Service.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub enum ServiceMode {
    /// One Service has both protocols.
    #[default]
    Mixed,
    /// Each protocol has its own Service.
    Split,
}

/// The external traffic policy of a Service.
#[derive(Clone, Copy, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
pub enum TrafficPolicy {
    /// Traffic goes only to pods on the Kubernetes node that received it.
    Local,
    /// Traffic goes to any pod.
    Cluster,
}

/// An Ingress for WebSocket.
#[derive(Clone, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Ingress {
    /// The host name that clients use.
    #[schemars(length(min = 1, max = 253))]
    pub host: String,
    /// The ingress class. When it is unset, the default class is used.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub class_name: Option<String>,
    /// The Secret with the certificate that the ingress controller presents. When it is unset, the controller uses its default certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls_secret_name: Option<String>,
    /// Annotations of the Ingress. They override those with which the operator lets uploads pass nginx.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
}

/// The certificate that clients see.
#[derive(Clone, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(default, rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-validations" = [
    {
        "rule": "has(self.secretName) == (self.mode == 'Secret')",
        "message": "tls.secretName and tls.mode Secret belong together. Set both or neither."
    },
    {
        "rule": "has(self.issuerRef) == (self.mode == 'CertManager')",
        "message": "tls.issuerRef and tls.mode CertManager belong together. Set both or neither."
    }
]))]
pub struct Tls {
    /// Who issues the certificate: the operator (`SelfSigned`), cert-manager (`CertManager`), or you (`Secret`).
    pub mode: TlsMode,
    /// The Secret with `tls.crt` and `tls.key`, for the mode `Secret`.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = OBJECT_NAME), length(max = 253))]
    pub secret_name: Option<String>,
    /// The cert-manager issuer, for the mode `CertManager`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub issuer_ref: Option<IssuerRef>,
    /// The names under which clients reach the cluster. A self-signed certificate also covers the names of the Service. A certificate from cert-manager covers those only when this list is empty.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 100),
        inner(
            regex(pattern = r"^(\*\.)?[A-Za-z0-9]([-.A-Za-z0-9]*[A-Za-z0-9])?$"),
            length(max = 253)
        )
    )]
    pub dns_names: Vec<String>,
    /// The lifetime of the certificates that the operator issues or requests, from `3m` to `8760h`. The operator renews its certificates after two thirds of it. cert-manager requires at least `1h`.
    #[schemars(length(max = 32), extend("x-kubernetes-validations" = [{
        "rule": "self.matches('^([0-9]+([.][0-9]+)?(s|m|h))+$') && duration(self) >= duration('3m') && duration(self) <= duration('8760h')",
        "message": "tls.duration must be a duration from 3m to 8760h. Write days as hours, such as 2160h."
    }]))]
    pub duration: String,
}

pub(super) const OBJECT_NAME: &str = r"^[a-z0-9]([-.a-z0-9]*[a-z0-9])?$";

impl Default for Tls {
    fn default() -> Self {
        Self {
            mode: TlsMode::SelfSigned,
            secret_name: None,
            issuer_ref: None,
            dns_names: Vec::new(),
            duration: "2160h".into(),
        }
    }
}

/// The issuer of the certificate that clients see.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub enum TlsMode {
    /// The operator issues it from a certificate authority of its own.
    SelfSigned,
    /// cert-manager issues it.
    CertManager,
    /// A Secret holds it.
    Secret,
}

/// A cert-manager issuer.
#[derive(Clone, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
pub struct IssuerRef {
    /// The name of the issuer.
    pub name: String,
    /// The kind of the issuer. cert-manager's default is `Issuer`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// The API group of the issuer. cert-manager's default is `cert-manager.io`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
}

/// The verification of client tokens.
#[derive(Clone, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(default)]
pub struct Auth {
    /// The public keys of your identity provider. When it is unset, the operator creates a signing key in the Secret `<name>-signing-key`, and `chatctl token` issues tokens from it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub jwks: Option<Jwks>,
    /// The audience that a token's `aud` claim must name.
    #[schemars(length(min = 1))]
    pub audience: String,
    /// The issuer that a token's `iss` claim must name. `jwks.url` needs it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub issuer: Option<String>,
}

impl Default for Auth {
    fn default() -> Self {
        Self {
            jwks: None,
            audience: "chat".into(),
            issuer: None,
        }
    }
}

/// The source of a JSON Web Key Set.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(default, rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-validations" = [
    {
        "rule": "has(self.url) != has(self.secretRef)",
        "message": "Set exactly one of auth.jwks.url and auth.jwks.secretRef."
    },
    {
        "rule": "!has(self.caSecretRef) || has(self.url)",
        "message": "auth.jwks.caSecretRef verifies auth.jwks.url. Set the URL, or remove caSecretRef."
    }
]))]
pub struct Jwks {
    /// The HTTPS address of the key set.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 2048), extend("x-kubernetes-validations" = [{
        "rule": "self.startsWith('https://')",
        "message": "auth.jwks.url must start with https://, because these keys decide who may log in."
    }]))]
    pub url: Option<String>,
    /// A Secret with the key set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret_ref: Option<SecretKey>,
    /// A Secret with the CA certificates (PEM) that verify `url`, in place of the public ones.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ca_secret_ref: Option<SecretKey>,
}

/// One entry of a Secret in the namespace of the cluster.
#[derive(Clone, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
pub struct SecretKey {
    /// The name of the Secret.
    #[schemars(regex(pattern = OBJECT_NAME), length(max = 253))]
    pub name: String,
    /// The key of the entry in the Secret.
    pub key: String,
}

/// The NetworkPolicy of the pods.
#[derive(Clone, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub struct NetworkPolicy {
    /// Whether the operator creates a NetworkPolicy. It opens the client port to everyone, the peer port to the cluster's own pods, and the admin port to those pods and the operator.
    pub enabled: bool,
    /// Further sources that may connect to the admin port, such as Prometheus. Each entry is a NetworkPolicy peer.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub admin_from: Vec<NetworkPolicyPeer>,
    /// The sources that may connect to the server API. Each entry is a NetworkPolicy peer. When the list is empty, they are the pods of this namespace, or everyone if the API's Service is a `LoadBalancer` or `NodePort`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub server_api_from: Vec<NetworkPolicyPeer>,
}

impl Default for NetworkPolicy {
    fn default() -> Self {
        Self {
            enabled: true,
            admin_from: Vec::new(),
            server_api_from: Vec::new(),
        }
    }
}
