//! The fields of `ChatCluster.spec` that decide when a member is removed or replaced.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// When a pod may be removed.
#[derive(Clone, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ScaleIn {
    /// The share of each remaining volume, in percent, that must still be free after it has received the shards of the removed pods. A scale-in waits until that is so.
    #[schemars(range(min = 0, max = 90))]
    pub min_free_percent: i32,
}

impl Default for ScaleIn {
    fn default() -> Self {
        Self {
            min_free_percent: 20,
        }
    }
}

/// When a member that has failed is replaced.
#[derive(Clone, Debug, Deserialize, JsonSchema, PartialEq, Serialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Failover {
    /// How long a member may be unreachable before the operator deletes its claim and pod and rebuilds its shards on an empty volume: at least `10s`, such as `10m`. With `Never`, a member is replaced only when a person deletes its claim. The operator waits for as long as one of those shards lacks a healthy quorum on other pods.
    #[schemars(length(max = 32), extend("x-kubernetes-validations" = [{
        "rule": "self == 'Never' || (self.matches('^([0-9]+([.][0-9]+)?(s|m|h))+$') && duration(self) >= duration('10s'))",
        "message": "failover.replaceAfter must be Never, or a duration of at least 10s with the units s, m or h, such as 10m."
    }]))]
    pub replace_after: String,
}

impl Default for Failover {
    fn default() -> Self {
        Self {
            replace_after: "Never".into(),
        }
    }
}
