//! The proof that a command was authorized.

/// Only `authorize` creates this, and a command cannot answer a client without it.
#[derive(Debug)]
pub(crate) struct Permit(pub(super) ());
