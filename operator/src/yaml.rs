//! Writes YAML. This is the operator's only use of `serde_yaml`, which is deprecated upstream.

/// Formats a JSON value as a YAML document.
pub(crate) fn to_string(value: &serde_json::Value) -> String {
    serde_yaml::to_string(value).expect("every JSON value is valid YAML")
}
