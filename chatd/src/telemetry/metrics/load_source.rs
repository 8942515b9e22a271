//! Names what a node throttles, as the labels of a metric and in its status.

use std::fmt;

use chatd_core::runtime::Throttled;
use prometheus_client::encoding::EncodeLabelSet;
use serde::{Deserialize, Serialize};

use super::catalog::LabelNames;

/// Something that offers more load than the cluster takes.
#[derive(
    Clone,
    Debug,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    EncodeLabelSet,
    Deserialize,
    Serialize,
)]
#[serde(default)]
pub struct LoadSource {
    pub(crate) app: String,
    /// `group`, `sender`, `import` or `backend`.
    pub(crate) kind: String,
    /// The decimal id of the group or the sender, or empty.
    pub(crate) id: String,
}

impl From<Throttled> for LoadSource {
    fn from(throttled: Throttled) -> Self {
        let (kind, id) = match (throttled.group, throttled.sender) {
            (Some(group), _) if throttled.is_import => ("import", group.0.to_string()),
            (Some(group), _) => ("group", group.0.to_string()),
            (_, Some(sender)) => ("sender", sender.0.to_string()),
            _ => ("import", String::new()),
        };
        let app = throttled.app;
        let kind = kind.into();
        Self { app, kind, id }
    }
}

impl fmt::Display for LoadSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { app, kind, id } = self;
        let space = if id.is_empty() { "" } else { " " };
        write!(f, "the {kind}{space}{id} of the app {app:?}")
    }
}

impl LabelNames for LoadSource {
    const LABELS: &'static [&'static str] = &["app", "kind", "id"];
}
