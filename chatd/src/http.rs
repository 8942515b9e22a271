//! The two HTTP APIs: the admin port for operators, and the server API for backends.

pub(crate) mod admin;
pub(crate) mod api;
mod api_key;
