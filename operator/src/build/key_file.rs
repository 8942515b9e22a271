//! Describes how a key or certificate gets from a Secret into a setting of the nodes.

use crate::crd::SecretKey;

/// An entry of a Secret that the nodes read as a file.
pub(crate) struct KeyFile {
    pub(crate) volume: String,
    /// The name of the one file in the volume.
    pub(crate) name: &'static str,
    /// Its setting. One without a section is a field of `push.credentials`.
    pub(super) setting: String,
    pub(crate) entry: SecretKey,
    /// The spec field that names the Secret. It is `None` for a Secret of the operator.
    pub(crate) field: Option<&'static str>,
}

impl KeyFile {
    /// Where the pods find the file.
    pub(super) fn path(&self) -> String {
        format!("/etc/chatd/{}/{}", self.volume, self.name)
    }
}
