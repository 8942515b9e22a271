//! The fields of `ChatCluster.spec` for an application's backend and users: the server API,
//! webhooks, push notifications and the web chat.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    access::{SecretKey, ServiceType},
    exposure::{Exposure, ip_families_rule, load_balancer_rule},
};

const APPLE_ID: &str = "^[A-Za-z0-9]{10}$";

/// The HTTPS API for an application's backend.
#[derive(Clone, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ServerApi {
    /// Whether the nodes serve the API behind the Service `<name>-api`, with the certificate that clients see. A change starts a rolling restart.
    pub enabled: bool,
    /// The port of the Service.
    #[schemars(range(min = 1, max = 65535))]
    pub port: i32,
    /// The Service of the API.
    pub service: ServerApiService,
    /// A Secret with the Ed25519 key (PEM) that signs the tokens which the API issues. When it is unset, the API uses the operator's signing key, or issues no tokens if `auth.jwks` is set. The nodes read the key when they start.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub signing_key_secret_ref: Option<SecretKey>,
}

impl Default for ServerApi {
    fn default() -> Self {
        Self {
            enabled: false,
            port: 7446,
            service: ServerApiService::default(),
            signing_key_secret_ref: None,
        }
    }
}

/// The Service of the server API.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(default)]
#[schemars(extend("x-kubernetes-validations" = [load_balancer_rule(), ip_families_rule()]))]
pub struct ServerApiService {
    /// The type of the Service.
    #[serde(rename = "type")]
    pub kind: ServiceType,
    /// Annotations of the Service.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
    /// The load balancer and the IP families.
    #[serde(flatten)]
    pub exposure: Exposure,
}

/// The addresses that webhooks may have.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Webhooks {
    /// Whether a webhook may use `http://` or a private address, such as a Service in Kubernetes. Link-local and metadata addresses are always refused.
    pub allow_private: bool,
    /// A Secret with the CA certificates (PEM) that verify webhook endpoints, Web Push services, APNs and FCM, in place of the public ones.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub ca_secret_ref: Option<SecretKey>,
}

/// Notifications through Web Push, APNs and FCM.
#[derive(Clone, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("x-kubernetes-validations" = [
    {
        "rule": "has(self.contact) || has(self.apns) || has(self.fcm)",
        "message": "push needs at least one of contact (for Web Push), apns and fcm."
    },
    {
        "rule": "has(self.contact) || !has(self.vapidKeySecretRef)",
        "message": "push.vapidKeySecretRef needs push.contact, which turns on Web Push."
    }
]))]
pub struct Push {
    /// Turns on Web Push. It is the `mailto:` or `https:` URL at which push services can contact you.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 256), extend("x-kubernetes-validations" = [{
        "rule": "self.startsWith('mailto:') || self.startsWith('https://')",
        "message": "push.contact must start with mailto: or https://, such as mailto:ops@example.com."
    }]))]
    pub contact: Option<String>,
    /// A Secret with the VAPID key (P-256, PEM). When it is unset, the operator creates a key in the Secret `<name>-vapid-key`. The nodes read the key when they start, and a new key invalidates all subscriptions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vapid_key_secret_ref: Option<SecretKey>,
    /// Turns on notifications to iOS apps through the Apple Push Notification service.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub apns: Option<Apns>,
    /// Turns on notifications to Android apps through Firebase Cloud Messaging.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fcm: Option<Fcm>,
    /// The apps to which the APNs and FCM credentials belong, or `*` for all. When it is empty, they serve the app `default`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(inner(length(min = 1)))]
    pub native_apps: Vec<String>,
    /// The APNs and FCM credentials of single apps, which replace `apns` and `fcm` for them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 200))]
    pub credentials: Vec<PushCredentials>,
    /// Whether APNs and FCM notifications show the start of the text, which the providers can then read. The default is false, and true before chatd 0.1.7.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub native_preview: Option<bool>,
}

/// The push credentials of one app. It has `apns`, `fcm` or both.
#[derive(Clone, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
#[schemars(extend("x-kubernetes-validations" = [{
    "rule": "has(self.apns) || has(self.fcm)",
    "message": "An entry of push.credentials needs apns or fcm."
}]))]
pub struct PushCredentials {
    /// The app.
    #[schemars(length(max = 128), regex(pattern = r"^[^;]+$"))]
    pub app: String,
    /// The name that a device gives after its provider, as in `apns:sandbox`. Without it, the credentials serve the devices that give none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32), regex(pattern = r"^[-A-Za-z0-9._]+$"))]
    pub name: Option<String>,
    /// The credentials for iOS.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub apns: Option<Apns>,
    /// The credentials for Android.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fcm: Option<Fcm>,
}

/// The credentials of an iOS app.
#[derive(Clone, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Apns {
    /// A Secret with the `.p8` file of an APNs authentication key. The nodes read the key when they start.
    pub key_secret_ref: SecretKey,
    /// The ID of that key, which has 10 letters and digits.
    #[schemars(regex(pattern = APPLE_ID))]
    pub key_id: String,
    /// The ID of the Apple developer team, which has 10 letters and digits.
    #[schemars(regex(pattern = APPLE_ID))]
    pub team_id: String,
    /// The bundle ID of the app, such as `com.example.chat`.
    #[schemars(regex(pattern = r"^[-A-Za-z0-9.]+$"))]
    pub topic: String,
    /// Whether the nodes use Apple's sandbox server, which development builds of an app need.
    #[serde(default)]
    pub sandbox: bool,
}

/// The credentials of a Firebase project.
#[derive(Clone, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Fcm {
    /// A Secret with the JSON key of a service account that may send with Firebase Cloud Messaging. The nodes read the key when they start.
    pub key_secret_ref: SecretKey,
}

/// The built-in web chat.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(default)]
pub struct Web {
    /// Whether the client port serves the web chat at `/`.
    pub enabled: bool,
}
