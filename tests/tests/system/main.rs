//! Tests of real `chatd` and `chatctl` processes. They are one program, so that they are linked once and
//! wait side by side.

/// Panics unless a text contains each of the parts.
macro_rules! assert_contains {
    ($text:expr, $($part:expr),+) => {{
        let text = &$text;
        $(assert!(text.contains($part), "{:?} is not in: {text}", $part);)+
    }};
}

/// Returns an error unless a text contains each of the parts.
macro_rules! ensure_contains {
    ($text:expr, $($part:expr),+) => {{
        let text = &$text;
        $(anyhow::ensure!(text.contains($part), "{:?} is not in: {text}", $part);)+
    }};
}

/// A closure that returns the content of one variant of an enum, and `None` for the others.
macro_rules! variant {
    ($variant:path) => {
        |value| match value {
            $variant(content) => Some(content),
            _ => None,
        }
    };
}

mod apps;
mod bootstrap;
mod chatctl;
mod client_example;
mod closing;
mod cluster;
mod crowd;
mod dataset;
mod deployment;
mod durability;
mod edge;
mod faults;
mod first_screen;
mod histories;
mod limits;
mod membership;
mod messages;
mod networks;
mod outside;
mod presence;
mod python_client;
mod replay;
mod replicas;
