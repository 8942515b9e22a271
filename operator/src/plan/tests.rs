//! Tables of observations, and the size and the step that are planned for each.

use chat_admin::{
    ClusterNode, Health, Move, Overview, Phase, Placement, PlacementNode, RaftGroup, Replica,
    ReplicaState, ShardPlacement, Status,
};
use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, from_value, json};

use super::{Action, Progress, Step, replace, scale, size::size};
use crate::{
    cluster::Cluster,
    member::Member,
    nodes::{MembershipChange, Refusal},
    object::{AWAITS_SHARDS, CLUSTER_ID, NODE_ID, REMOVED},
    observed::Observed,
};

/// Changes a healthy cluster into the case of one row.
type Change = fn(&mut Case);

struct Case {
    cluster: Cluster,
    observed: Observed,
}

impl Case {
    /// Pod `chat-N` runs node `nN`, and the first three nodes hold the only shard.
    fn healthy(pods: usize, replicas: usize) -> Self {
        let cluster = Cluster {
            name: "chat".into(),
            namespace: "apps".into(),
            uid: "uid".into(),
            generation: None,
            annotations: std::collections::BTreeMap::new(),
            spec: from_value(json!({"replicas": replicas, "storage": {"storageClassName": ""}}))
                .unwrap(),
            status: from_value(json!({"clusterId": "c"})).unwrap(),
            default_image: "chatd:1".into(),
            shards: 1,
            has_earlier_template: false,
            has_earlier_backup: false,
            operator_namespace: "chat-system".into(),
        };
        let voters: Vec<_> = (0..3).map(|it| format!("n{it}")).collect();
        let replicas = voters.iter().map(|node| Replica {
            node: node.clone(),
            state: ReplicaState::Follower,
            ..Replica::default()
        });
        let group = RaftGroup {
            health: Health::Healthy,
            replicas: replicas.collect(),
            ..RaftGroup::default()
        };
        let shard = ShardPlacement {
            voters,
            ..ShardPlacement::default()
        };
        let observed = Observed {
            now: Timestamp::from_second(3600).unwrap(),
            overview: Some(Overview {
                groups: vec![group],
                ..Overview::default()
            }),
            placement: Some(Placement {
                revision: 1,
                replication: 3,
                shards: vec![shard],
                ..Placement::default()
            }),
            ..Observed::default()
        };
        let mut case = Self { cluster, observed };
        for ordinal in 0..pods {
            let node = format!("n{ordinal}");
            case.add_pod(
                &node,
                Phase::Running,
                &json!({CLUSTER_ID: "c", NODE_ID: node}),
            );
            let seen = ClusterNode {
                node: node.clone(),
                answers: true,
                ..ClusterNode::default()
            };
            case.overview().nodes.push(seen);
            let address = format!("chat-{ordinal}.chat-nodes:7445");
            let member = PlacementNode {
                node,
                address,
                replicas: 1,
                desired_replicas: 1,
                ..PlacementNode::default()
            };
            case.placement().nodes.push(member);
        }
        case
    }

    fn overview(&mut self) -> &mut Overview {
        self.observed.overview.as_mut().unwrap()
    }

    fn placement(&mut self) -> &mut Placement {
        self.observed.placement.as_mut().unwrap()
    }

    fn status(&mut self, ordinal: usize) -> &mut Status {
        self.observed.members[ordinal].status.as_mut().unwrap()
    }

    fn add_claim(&mut self, ordinal: usize, annotations: &Value) {
        let metadata = json!({"name": format!("data-chat-{ordinal}"), "annotations": annotations});
        let claim = json!({"metadata": metadata, "status": {"phase": "Bound"}});
        self.observed.claims.push(from_value(claim).unwrap());
    }

    fn add_pod(&mut self, node: &str, phase: Phase, annotations: &Value) {
        let ordinal = self.observed.members.len();
        self.add_claim(ordinal, annotations);
        let pod = json!({"status": {"conditions": [{"type": "Ready", "status": "True"}]}});
        self.observed.members.push(Member {
            name: format!("chat-{ordinal}"),
            pod: from_value(pod).unwrap(),
            status: Some(Status {
                node: node.into(),
                phase,
                level: 3,
                ready: true,
                ..Status::default()
            }),
            ..Member::default()
        });
    }

    /// The node leaves and holds nothing, and the first `confirmations` pods know that.
    fn empty(&mut self, ordinal: usize, confirmations: usize) {
        let node = &mut self.placement().nodes[ordinal];
        (node.leaving, node.replicas, node.desired_replicas) = (true, 0, 0);
        for member in &mut self.observed.members[..confirmations] {
            member.emptied_nodes.push(format!("n{ordinal}"));
        }
    }

    fn down(&mut self, ordinal: usize, minutes: i64) {
        let since = Timestamp::from_second(3600 - 60 * minutes).unwrap();
        self.observed.members[ordinal].status = None;
        self.observed.members[ordinal].unhealthy_since = Some(since);
        self.overview().nodes[ordinal].answers = false;
        if let Some(replica) = self.overview().groups[0].replicas.get_mut(ordinal) {
            replica.state = ReplicaState::Unreachable;
        }
        let since = since.to_string();
        let status =
            json!({"name": format!("chat-{ordinal}"), "state": "Down", "downSince": since});
        self.cluster
            .status
            .members
            .push(from_value(status).unwrap());
    }

    fn delete_claim(&mut self, ordinal: usize) {
        self.observed.claims[ordinal].metadata.deletion_timestamp =
            from_value(json!("1970-01-01T00:00:00Z")).unwrap();
    }

    /// An empty node runs in the pod of a member that is down.
    fn wait_in(&mut self, ordinal: usize) {
        let status = Status {
            node: "new".into(),
            phase: Phase::AwaitingBootstrap,
            ..Status::default()
        };
        self.observed.members[ordinal].status = Some(status);
    }
}

/// The reason and the actions of a step, in one line.
fn summary(step: Option<Step>) -> String {
    let Some(step) = step else {
        return String::new();
    };
    let head = match step.progress {
        Progress::Working(finding) => finding.reason.to_owned(),
        Progress::Blocked(finding) => format!("blocked: {}", finding.reason),
        other => format!("{other:?}"),
    };
    let actions = step.actions.into_iter().map(|action| match action {
        Action::Patch { name, .. } => format!("mark {name}"),
        Action::Delete { name, .. } => format!("delete {name}"),
        Action::ForceDeletePod { name, .. } => format!("kill {name}"),
        Action::ChangeMembership(change) => match change {
            MembershipChange::Add(request) => request
                .replaces
                .map_or("add".into(), |old| format!("replace {old}")),
            MembershipChange::Rebalance(request) => format!("rebalance {:?}", request.replication),
            MembershipChange::Decommission(id, request) => {
                format!("decommission {id} {}", request.with.join(" "))
                    .trim()
                    .into()
            }
            MembershipChange::CancelDecommission(id) => format!("keep {id}"),
            MembershipChange::Split(request) => format!("split {request:?}"),
            MembershipChange::Remove(id) => format!("remove {id}"),
        },
        other => format!("{other:?}"),
    });
    [head]
        .into_iter()
        .chain(actions)
        .collect::<Vec<_>>()
        .join(", ")
}

#[test]
fn the_stateful_set_grows_onto_empty_volumes_and_shrinks_past_confirmed_pods() {
    // The pods, spec.replicas, the case, and the size.
    #[rustfmt::skip]
    let rows: &[(usize, usize, Change, usize)] = &[
        (3, 5, |_| {}, 5),
        (3, 5, |it| it.placement().revision = 0, 3),
        (3, 5, |it| it.observed.placement = None, 3),
        (3, 5, |it| it.add_claim(3, &json!({})), 5),
        (3, 5, |it| it.add_claim(4, &json!({REMOVED: "true"})), 4),
        (3, 5, |it| it.add_claim(3, &json!({CLUSTER_ID: "other"})), 3),
        (3, 5, |it| { it.add_claim(3, &json!({NODE_ID: "x"})); it.placement().removed.push("x".into()); }, 3),
        (3, 5, |it| { it.add_claim(3, &json!({})); it.delete_claim(3); }, 3),
        (5, 3, |_| {}, 5),
        (5, 3, |it| it.empty(4, 3), 4),
        (5, 3, |it| it.empty(4, 2), 5),
        (5, 3, |it| it.empty(3, 3), 5),
        (5, 3, |it| { it.empty(3, 3); it.empty(4, 3); }, 3),
        (5, 3, |it| { it.empty(4, 3); it.status(1).ready = false; }, 5),
        (5, 3, |it| { it.empty(4, 3); it.placement().nodes[4].replicas = 1; }, 5),
        (5, 3, |it| it.placement().nodes.truncate(3), 5),
        (5, 5, |it| it.empty(4, 5), 5),
        (5, 5, |it| it.observed.members.truncate(2), 5),
        (3, 3, |it| it.add_pod("new", Phase::AwaitingBootstrap, &json!({})), 3),
    ];
    for (row, (pods, replicas, change, expected)) in rows.iter().enumerate() {
        let mut case = Case::healthy(*pods, *replicas);
        change(&mut case);
        assert_eq!(size(&case.cluster, &case.observed), *expected, "row {row}");
    }
}

#[test]
fn scaling_takes_one_step_at_a_time() {
    #[rustfmt::skip]
    let rows: &[(usize, usize, Change, &str)] = &[
        (3, 3, |_| {}, ""),
        (3, 4, |it| it.add_pod("new", Phase::AwaitingBootstrap, &json!({})), "AddingMembers, mark data-chat-3, add"),
        (3, 4, |it| it.add_pod("new", Phase::Starting, &json!({})), "WaitingForPod"),
        (3, 4, |it| it.add_claim(3, &json!({REMOVED: "true"})), "DeletingVolumes, delete data-chat-3"),
        (3, 3, |it| it.add_claim(3, &json!({REMOVED: "true"})), "DeletingVolumes, delete data-chat-3"),
        (3, 3, |it| { it.cluster.spec.storage.reclaim.on_scale_in = from_value(json!("Retain")).unwrap(); it.add_claim(3, &json!({REMOVED: "true"})); }, ""),
        (3, 4, |it| it.add_claim(3, &json!({CLUSTER_ID: "other"})), "blocked: VolumeInUse"),
        (3, 4, |it| { it.placement().revision = 0; (0..3).for_each(|n| it.status(n).level = 0); }, "blocked: NeedsFinalize"),
        (3, 3, |it| it.placement().replication = 1, "Rebalancing, rebalance Some(3)"),
        (4, 4, |it| { it.observed.claims.pop(); it.add_claim(3, &json!({AWAITS_SHARDS: "true"})); }, "Rebalancing, rebalance None, mark data-chat-3"),
        (3, 3, |it| it.placement().moves.push(Move::default()), "MovingShards"),
        (3, 1, |_| {}, "blocked: TooFewReplicas"),
        (11, 9, |_| {}, "Decommissioning, decommission n10 n9"),
        (5, 3, |it| it.down(4, 1), "Decommissioning, decommission n4 n3"),
        (5, 3, |it| it.down(1, 1), "WaitingForPod"),
        (5, 3, |it| it.observed.refusal = Some(Refusal { lacks_space: true, text: String::new() }), "blocked: InsufficientSpace"),
        (4, 3, |it| it.empty(3, 2), "ConfirmingRemoval"),
        (4, 4, |it| it.empty(3, 4), "CancellingScaleIn, mark data-chat-3, keep n3"),
        (4, 3, |it| { it.empty(3, 3); it.observed.departing = it.observed.members.split_off(3); }, "StoppingPods"),
        (4, 3, |it| { it.empty(3, 3); it.observed.members.truncate(3); }, "RemovingMember, remove n3"),
    ];
    for (row, (pods, replicas, change, expected)) in rows.iter().enumerate() {
        let mut case = Case::healthy(*pods, *replicas);
        change(&mut case);
        assert_eq!(
            summary(scale::plan(&case.cluster, &case.observed)),
            *expected,
            "row {row}"
        );
    }
}

#[test]
fn a_member_is_replaced_only_when_it_is_gone_and_its_shards_can_spare_it() {
    const DISCARD: &str = "ReplacingMember, delete data-chat-1, kill chat-1";
    const AT_RISK: &str = "blocked: QuorumAtRisk";
    // Each case starts with chat-1 down for ten minutes.
    #[rustfmt::skip]
    let rows: &[(Change, &str)] = &[
        (|_| {}, DISCARD),
        (|it| it.cluster.spec.failover.replace_after = "11m".into(), ""),
        (|it| it.cluster.spec.failover.replace_after = "Never".into(), ""),
        (|it| it.cluster.status.members.clear(), ""),
        (|it| it.overview().nodes[1].linked = true, ""),
        (|it| it.observed.overview = None, ""),
        (|it| it.overview().groups[0].health = Health::Unavailable, ""),
        (|it| it.placement().nodes[1].leaving = true, ""),
        (|it| it.observed.claims[1].metadata.creation_timestamp = from_value(json!("1970-01-01T00:59:00Z")).unwrap(), ""),
        (|it| it.placement().revision = 0, "blocked: NeedsFinalize"),
        (|it| it.overview().groups[0].replicas[2].state = ReplicaState::Behind, AT_RISK),
        (|it| it.status(2).ready = false, AT_RISK),
        (|it| it.delete_claim(2), AT_RISK),
        (|it| it.placement().shards[0].voters = vec!["n1".into()], AT_RISK),
        (|it| it.placement().shards[0].voters.push("gone".into()), AT_RISK),
        (|it| {
            let state = json!({"terminated": {"exitCode": 137, "reason": "OOMKilled"}});
            let container = json!({"name": "chatd", "image": "", "imageID": "", "ready": false, "restartCount": 9, "state": state});
            it.observed.members[1].pod = from_value(json!({"status": {"containerStatuses": [container]}})).unwrap();
        }, "blocked: SpecSuspected"),
        (|it| it.delete_claim(1), "ReplacingMember, kill chat-1"),
        (|it| it.wait_in(1), DISCARD),
        (|it| { it.wait_in(1); it.observed.claims[1].metadata.annotations = None; }, "ReplacingMember, mark data-chat-1, replace n1"),
        (|it| { it.placement().nodes.remove(1); }, ""),
        (|it| { it.placement().nodes.remove(1); it.placement().removed.push("n1".into()); }, DISCARD),
    ];
    for (row, (change, expected)) in rows.iter().enumerate() {
        let mut case = Case::healthy(3, 3);
        case.cluster.spec.failover.replace_after = "10m".into();
        case.down(1, 10);
        change(&mut case);
        let Case { cluster, observed } = &case;
        let blocked =
            || replace::blocker(cluster, observed).map(|it| Step::idle(Progress::Blocked(it)));
        assert_eq!(
            summary(replace::plan(cluster, observed).or_else(blocked)),
            *expected,
            "row {row}"
        );
    }
}
