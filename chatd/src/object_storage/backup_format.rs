//! The objects of a backup: their names, their checksums, their encryption and the manifest.

pub(crate) mod encryption;
pub(super) mod layout;
pub(crate) mod manifest;
