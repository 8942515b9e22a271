//! Moves leaders in the background during `cargo xtask stress`, which exposes tests that assume that they stay.

use std::{
    sync::mpsc::{self, RecvTimeoutError},
    thread,
    time::Duration,
};

use crate::{
    http,
    node::{Node, Options, authorization},
};

/// How long a node gives its shards away.
const DRAIN: Duration = Duration::from_millis(300);
const PAUSE: Duration = Duration::from_secs(2);

pub(super) fn are_wanted(options: &Options) -> bool {
    options.stress_transfers && std::env::var_os("CHAT_TESTS_STRESS").is_some()
}

/// Drains the nodes of their leaderships in turn, until all of them are dropped. They need the admin token.
pub(super) fn start(nodes: &mut [Node]) {
    let (alive, dropped) = mpsc::sync_channel(0);
    let ports: Vec<_> = nodes.iter().map(Node::admin).collect();
    for node in nodes {
        node.transfers = Some(alive.clone());
    }
    thread::spawn(move || {
        let headers = authorization() + "Content-Type: application/json\r\n";
        let steps = [
            ("POST", r#"{"clients":false}"#, DRAIN),
            ("DELETE", "", PAUSE),
        ];
        for port in ports.into_iter().cycle() {
            for (method, body, pause) in steps {
                // The test may have stopped this node.
                drop(http::request(
                    port,
                    method,
                    "/v1/drain",
                    &headers,
                    body.as_bytes(),
                ));
                if dropped.recv_timeout(pause) != Err(RecvTimeoutError::Timeout) {
                    return;
                }
            }
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{cluster, wait::TIMEOUT};

    #[test]
    fn each_node_loses_its_leaderships_in_turn() -> anyhow::Result<()> {
        let options = Options::default().with_admin_token().with_fixed_leaders();
        let mut nodes = cluster::three(&options)?;
        start(&mut nodes);
        for node in &nodes {
            node.wait_until(TIMEOUT, |node| Ok(cluster::led(node)? == 0))?;
        }
        Ok(())
    }
}
