//! What support and moderators read through the server API: devices, the delivery of a message, and a group's log.

pub(crate) mod read;
