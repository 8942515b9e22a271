//! What each variant of `/readyz` requires of a running node.

use super::drain::DrainState;
use crate::shards::NodeStatus;

/// A variant of `/readyz`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Probe {
    /// Every local replica has caught up and has a leader.
    Strict,
    /// Most shards have a leader. One shard without a quorum must not remove every node from a
    /// load balancer.
    Clients,
    /// As `Clients`, but a graceful shutdown does not fail it. kube-proxy flushes the UDP conntrack
    /// entries of an endpoint that stops serving, which would cut QUIC sessions before GOAWAY.
    Serving,
}

/// Why the probe fails, one sentence each. The list is empty if it passes.
pub(super) fn problems(
    probe: Probe,
    status: &NodeStatus,
    mut drain: DrainState,
    has_keys: bool,
) -> Vec<String> {
    drain.stopping &= probe != Probe::Serving;
    let mut why = Vec::new();
    if !has_keys {
        why.push("no keys for tokens yet: check auth.jwks_url and the log".to_owned());
    }
    if drain.stopping {
        why.push("draining: this node is about to stop".to_owned());
    } else if drain.refuses_clients() {
        why.push("draining: this node refuses clients until `chatctl cluster undrain`".to_owned());
    }
    if probe != Probe::Strict && why.is_empty() && status.serves_most() {
        return why;
    }
    why.extend(status.problems());
    if why.is_empty() && !status.ready {
        why.push("not ready yet".into());
    }
    why
}

#[cfg(test)]
mod tests {
    use chat_admin::{DownShard, DrainRequest, ShardReport};

    use super::*;

    fn unready(status: &NodeStatus, stopping: bool, has_keys: bool) -> Option<String> {
        let requested = None;
        let drain = DrainState {
            requested,
            stopping,
        };
        let why = problems(Probe::Strict, status, drain, has_keys);
        (!why.is_empty()).then(|| why.join("\n") + "\n")
    }

    #[test]
    fn only_the_serving_probe_passes_during_a_shutdown_and_none_during_a_client_drain() {
        for (clients, stopping, expected) in [
            (None, true, [false, false, true]),
            (Some(false), false, [true; 3]),
            (Some(false), true, [false, false, true]),
            (Some(true), false, [false; 3]),
            (Some(true), true, [false; 3]),
        ] {
            let requested = clients.map(|clients| DrainRequest { clients });
            let drain = DrainState {
                requested,
                stopping,
            };
            let passes = [Probe::Strict, Probe::Clients, Probe::Serving]
                .map(|probe| problems(probe, &status(), drain, true).is_empty());
            assert_eq!(passes, expected, "{drain:?}");
        }
    }

    fn status() -> NodeStatus {
        NodeStatus {
            node: "1".into(),
            epoch: 1,
            generation: 1,
            ready: true,
            disk_full: false,
            failed: None,
            shards: vec![ShardReport {
                serves: true,
                caught_up: true,
                ..ShardReport::default()
            }],
            down: Vec::new(),
            corrupt: Vec::new(),
            silent_threads: 0,
            disk_hangs: false,
            owes_generation: false,
        }
    }

    #[test]
    fn readiness_names_a_full_wal_as_its_reason() {
        let after = |no_room_ms| {
            let report = ShardReport {
                serves: true,
                caught_up: true,
                no_room_ms,
                ..Default::default()
            };
            let node = NodeStatus {
                shards: vec![report],
                ..status()
            };
            unready(&node, false, true)
        };
        assert_eq!(after(4_999), None);
        assert!(after(5_000).unwrap().contains("the WAL has no free space"));
    }

    #[test]
    fn readiness_names_what_is_missing() {
        assert_eq!(unready(&status(), false, true), None);
        assert!(unready(&status(), true, true).unwrap().contains("draining"));
        let keyless = unready(&status(), false, false).unwrap();
        assert!(keyless.contains("no keys for tokens"), "{keyless}");
        let down = DownShard {
            shard: 7,
            reason: "positions 3 to 5 are damaged".into(),
        };
        let damaged = NodeStatus {
            ready: false,
            down: vec![down],
            ..status()
        };
        assert_eq!(
            unready(&damaged, false, true).unwrap(),
            "shard 7 is down: positions 3 to 5 are damaged\n"
        );
        let silent = NodeStatus {
            ready: false,
            silent_threads: 1,
            ..status()
        };
        assert!(
            unready(&silent, false, true)
                .unwrap()
                .contains("1 shard threads do not answer")
        );
    }
}
