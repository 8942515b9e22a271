//! Permissions: what the users of an app may do, who may do what in a group, slow mode, and the messages
//! from before a member's join. `access::permissions` has the rules that read them.

pub(crate) mod apply;
pub(crate) mod earlier;
pub(crate) mod request;
#[cfg(test)]
mod tests;
