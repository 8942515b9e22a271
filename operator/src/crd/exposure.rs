//! The fields that put a Service behind a load balancer or a Gateway.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// The load balancer and the IP families of a Service.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Exposure {
    /// The controller that provides the load balancer. Kubernetes cannot change it in an existing load balancer, so delete the Service after a change.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 317))]
    pub load_balancer_class: Option<String>,
    /// At most 200 networks from which the load balancer accepts connections. When the list is empty, it accepts all.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 200), inner(length(max = 49)), extend("x-kubernetes-validations" = [{
        "rule": "self.all(range, isCIDR(range))",
        "message": "Write each of loadBalancerSourceRanges as a network, such as 203.0.113.0/24 or 203.0.113.7/32."
    }]))]
    pub load_balancer_source_ranges: Vec<String>,
    /// The IP families, as in a Service. Turning IPv6 on or off starts a rolling restart.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 2))]
    pub ip_families: Vec<IpFamily>,
    /// The IP family policy, as in a Service. Both dual-stack policies turn IPv6 on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ip_family_policy: Option<IpFamilyPolicy>,
}

impl Exposure {
    /// Whether connections may reach the pods over IPv6.
    pub(crate) fn has_ipv6(&self) -> bool {
        self.ip_families.contains(&IpFamily::IPv6)
            || (self.ip_family_policy).is_some_and(|it| it != IpFamilyPolicy::SingleStack)
    }
}

pub(super) fn load_balancer_rule() -> Value {
    json!({
        "rule": "self.type == 'LoadBalancer' || (!has(self.loadBalancerClass) && (!has(self.loadBalancerSourceRanges) || size(self.loadBalancerSourceRanges) == 0))",
        "message": "loadBalancerClass and loadBalancerSourceRanges need the type LoadBalancer. Remove them, or change the type."
    })
}

pub(super) fn ip_families_rule() -> Value {
    json!({
        "rule": "!has(self.ipFamilies) || size(self.ipFamilies) < 2 || (self.ipFamilies[0] != self.ipFamilies[1] && has(self.ipFamilyPolicy) && self.ipFamilyPolicy != 'SingleStack')",
        "message": "Two ipFamilies must differ, and need the ipFamilyPolicy PreferDualStack or RequireDualStack."
    })
}

/// A version of the Internet Protocol.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub enum IpFamily {
    /// Version 4.
    IPv4,
    /// Version 6.
    IPv6,
}

/// How many IP families a Service has.
#[derive(Clone, Copy, Debug, Deserialize, Eq, JsonSchema, PartialEq, Serialize)]
pub enum IpFamilyPolicy {
    /// It has one.
    SingleStack,
    /// It has both if Kubernetes does.
    PreferDualStack,
    /// It must have both.
    RequireDualStack,
}

/// An HTTPRoute of the Gateway API.
#[derive(Clone, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct HttpRoute {
    /// The Gateways that serve the route, from 1 to 32.
    #[schemars(length(min = 1, max = 32))]
    pub parent_refs: Vec<GatewayRef>,
    /// Allows a Gateway without a `sectionName`, so that its listeners without TLS serve the route too.
    #[serde(default)]
    pub allow_plain_http: bool,
    /// At most 16 host names that clients use. When the list is empty, the route has those of the Gateway's listener.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(
        length(max = 16),
        inner(
            regex(pattern = r"^(\*\.)?[a-z0-9]([-.a-z0-9]*[a-z0-9])?$"),
            length(max = 253)
        )
    )]
    pub hostnames: Vec<String>,
    /// The `appProtocol` of the Service's port, by which some Gateways turn on WebSocket.
    #[serde(default = "websocket_protocol")]
    #[schemars(length(min = 1))]
    pub app_protocol: String,
    /// Annotations of the HTTPRoute.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
}

fn websocket_protocol() -> String {
    "kubernetes.io/ws".into()
}

/// A Gateway, or one of its listeners.
#[derive(Clone, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct GatewayRef {
    /// The name of the Gateway.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,
    /// The namespace of the Gateway. The default is that of the cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    /// The name of an HTTPS listener. It is required unless `allowPlainHttp` is set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub section_name: Option<String>,
}
