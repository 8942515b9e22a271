//! A model of chatd's admin API. A node's ID is the UID of its claim.

use chat_admin::{
    BackupReport, BackupRequest, Backups, BootstrapRequest, CanStop, ClusterNode, ClusterRole,
    Health, Overview, Phase, Placement, RaftGroup, Refusals, RemovedDisks, Replica, ReplicaState,
    RetentionChange, RetentionOutcome, RetentionRequest, RetentionStatus, ShardPlacement,
    SplitStatus, Status,
};
use chat_operator::nodes::{MembershipChange, Nodes, Refusal, Reply, Target};
use serde_json::Value;

use super::{Fake, Key, World, key, text};

/// A process accepts clients after one tick, and has caught up after this many.
const CATCH_UP_TICKS: u32 = 3;
/// The feature level of every image but those with the tags `old` and `next`.
pub(super) const LEVEL: u32 = 3;
const STORED_BYTES: u64 = 4 << 30;

#[derive(Clone, Debug, Default)]
pub(crate) struct Volume {
    /// The ID of the cluster whose data it holds.
    pub(crate) cluster: Option<String>,
    pub(crate) level: u32,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Fault {
    /// The admin port answers neither the operator nor the kubelet, but the node still votes.
    AdminPortHangs,
    /// The node passes its probes, but answers the operator too late.
    Busy,
    /// The node reaches no other node.
    Isolated,
    /// A drain transfers no leadership.
    KeepsLeaderships,
    /// A segment is corrupt, so the node votes and serves but is not ready.
    Corrupt,
    /// The node is ready, but counts towards no quorum.
    DiskFull,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Process {
    pub(crate) pod: Key,
    pub(super) volume: String,
    pub(super) age: u32,
    pub(crate) draining: bool,
    pub(crate) fault: Option<Fault>,
    leaders: usize,
    supported_level: u32,
}

impl Process {
    pub(super) fn new(pod: Key, volume: String, supported_level: u32) -> Self {
        Self {
            supported_level,
            pod,
            volume,
            age: 0,
            draining: false,
            fault: None,
            leaders: 0,
        }
    }

    pub(super) fn advance(&mut self, is_member: bool) {
        self.age = CATCH_UP_TICKS.min(self.age + u32::from(is_member));
        self.leaders = if self.draining && self.fault != Some(Fault::KeepsLeaderships) {
            self.leaders.saturating_sub(1)
        } else {
            2
        };
    }

    pub(super) fn has_caught_up(&self) -> bool {
        self.age >= CATCH_UP_TICKS && self.fault != Some(Fault::Isolated)
    }

    pub(super) fn passes_probe(&self) -> bool {
        self.age > 0 && !matches!(self.fault, Some(Fault::AdminPortHangs | Fault::Isolated))
    }
}

impl World {
    pub(crate) fn node_placement(&self, process: &Process) -> Option<&Placement> {
        let cluster = self.volumes[&process.volume].cluster.as_ref()?;
        self.outdated
            .get(&process.pod.2)
            .or(self.clusters.get(cluster))
    }

    fn members(&self, process: &Process) -> Vec<&String> {
        let nodes = self
            .node_placement(process)
            .into_iter()
            .flat_map(|it| &it.nodes);
        nodes.map(|it| &it.node).collect()
    }

    pub(super) fn process_of(&self, id: &str) -> Option<&Process> {
        self.processes.values().find(|it| it.volume == id)
    }

    fn others_are_healthy(&self, process: &Process) -> bool {
        let mut others = self
            .members(process)
            .into_iter()
            .filter(|id| **id != process.volume);
        others.all(|id| {
            self.process_of(id)
                .is_some_and(|it| it.has_caught_up() && !it.draining)
        })
    }

    fn fellow_voters_can_write(&self, process: &Process) -> bool {
        let shards = self
            .node_placement(process)
            .into_iter()
            .flat_map(|it| &it.shards);
        let own = shards.filter(|it| it.voters.contains(&process.volume));
        let can_write =
            |it: &Process| it.has_caught_up() && !it.draining && it.fault != Some(Fault::DiskFull);
        own.flat_map(|it| &it.voters)
            .all(|id| *id == process.volume || self.process_of(id).is_some_and(can_write))
    }

    /// Records the deletion of a pod, and whether a real cluster would have suffered.
    pub(super) fn judge_deletion(&mut self, pod: &Value) {
        let Some(process) = self.processes.remove(text(&pod["status"]["podIP"])) else {
            return;
        };
        let name = &process.pod.2;
        self.restarts.push(name.clone());
        if self.members(&process).len() > 1 {
            let cluster = text(&pod["metadata"]["labels"]["app.kubernetes.io/instance"]);
            let budget = &self.objects[&key("poddisruptionbudgets", &process.pod.1, cluster)];
            let faults = [
                (
                    !self.others_are_healthy(&process),
                    "another node was not healthy",
                ),
                (process.leaders > 0, "it led shards"),
                (
                    budget["spec"]["maxUnavailable"] != 0
                        || !budget["spec"]["selector"]["matchExpressions"].is_null(),
                    "evictions were allowed",
                ),
            ];
            let faults = faults.into_iter().filter(|(happened, _)| *happened);
            self.violations
                .extend(faults.map(|(_, fault)| format!("{name} was deleted while {fault}")));
        }
    }

    pub(crate) fn node_status(&self, process: &Process) -> Status {
        let cluster = self.volumes[&process.volume].cluster.clone();
        let is_restoring = self.is_restoring && !self.downloaded.contains(&process.pod.2);
        let own = self
            .node_placement(process)
            .and_then(|it| it.member(&process.volume));
        let advice = "this node is awaiting bootstrap: run chatctl cluster bootstrap";
        Status {
            problems: Vec::from_iter(cluster.is_none().then(|| advice.to_owned())),
            node: process.volume.clone(),
            phase: match cluster {
                Some(_) if is_restoring => Phase::Starting,
                Some(_) => Phase::Running,
                None => Phase::AwaitingBootstrap,
            },
            cluster,
            level: self.volumes[&process.volume].level,
            supported_level: process.supported_level,
            ready: process.has_caught_up()
                && !is_restoring
                && process.fault != Some(Fault::Corrupt),
            replicas: own.map_or(0, |it| it.replicas),
            draining: process.draining,
            leaders: process.leaders,
            leads_system_shard: process.pod.2.ends_with("-0"),
            ..Status::default()
        }
    }

    pub(crate) fn node_overview(&self, process: &Process) -> Overview {
        let Some(placement) = self.node_placement(process) else {
            return Overview::default();
        };
        let group = |shard: &ShardPlacement| {
            let running = shard
                .voters
                .iter()
                .filter(|id| self.process_of(id).is_some());
            let has_leader =
                2 * running.count() > shard.voters.len() && process.fault != Some(Fault::Isolated);
            let replica = |id: &String| Replica {
                node: id.clone(),
                state: match self.process_of(id) {
                    None => ReplicaState::Unreachable,
                    Some(_) if !has_leader => ReplicaState::Leaderless,
                    Some(it) if it.has_caught_up() => ReplicaState::Follower,
                    Some(_) => ReplicaState::Behind,
                },
                ..Replica::default()
            };
            let replicas: Vec<_> = shard.voters.iter().map(replica).collect();
            let health = match replicas.iter().all(|it| it.state == ReplicaState::Follower) {
                true => Health::Healthy,
                false if has_leader => Health::Degraded,
                false => Health::Unavailable,
            };
            RaftGroup {
                shard: shard.shard,
                health,
                replicas,
                ..RaftGroup::default()
            }
        };
        let groups: Vec<_> = placement.shards.iter().map(group).collect();
        let nodes = placement.nodes.iter().map(|it| ClusterNode {
            node: it.node.clone(),
            address: it.address.clone(),
            answers: self.process_of(&it.node).is_some(),
            replicas: it.replicas,
            problems: (self.process_of(&it.node))
                .filter(|it| it.fault == Some(Fault::DiskFull))
                .map(|_| vec!["its disk is full".to_owned()]),
            ..ClusterNode::default()
        });
        Overview {
            health: groups.iter().map(|it| it.health).max(),
            nodes: nodes.collect(),
            groups,
            ..Overview::default()
        }
    }

    /// Raises the nodes to the highest level that all of them support.
    fn raise_level(&mut self, nodes: &[String]) {
        let supported = |id: &String| self.process_of(id).map_or(0, |it| it.supported_level);
        let level = nodes.iter().map(supported).min().unwrap_or(0);
        for id in nodes {
            let volume = self.volumes.get_mut(id).expect("a node has a volume");
            volume.level = volume.level.max(level);
        }
    }

    /// What `chatctl cluster finalize` does.
    pub(crate) fn finalize(&mut self) {
        let nodes: Vec<_> = self
            .processes
            .values()
            .map(|it| it.volume.clone())
            .collect();
        let is_fit = |it: &Process| it.supported_level >= LEVEL && self.others_are_healthy(it);
        if !self.processes.values().all(is_fit) {
            let harm = "the upgrade was finalized while a node was old or unhealthy";
            self.violations.push(harm.into());
        }
        self.raise_level(&nodes);
        for placement in self.clusters.values_mut() {
            placement.revision = placement.revision.max(1);
        }
    }

    pub(crate) fn bootstrap(&mut self, request: &BootstrapRequest) {
        let zones = request
            .nodes
            .iter()
            .map(|id| request.zones.get(id).cloned().unwrap_or_default());
        self.bootstraps.push(zones.collect());
        self.raise_level(&request.nodes);
        for id in &request.nodes {
            let volume = self
                .volumes
                .get_mut(id)
                .expect("the request names existing nodes");
            if volume.cluster.replace(request.nodes[0].clone()).is_some() {
                self.violations
                    .push(format!("a bootstrap named {id}, which held a cluster"));
            }
        }
        self.create_cluster(request);
    }
}

impl Fake {
    fn ask<T: Send + 'static>(
        &self,
        node: &Target,
        write: Option<&str>,
        answer: impl FnOnce(&mut World, &Process) -> T,
    ) -> Reply<'static, T> {
        if let Some(name) = write.filter(|_| write == self.world().refused_request) {
            return Box::pin(std::future::ready(Err(format!("{name} is refused"))));
        }
        let answer = self.world().call(write.map(str::to_owned), |world| {
            let process = world.processes.get(&node.ip)?.clone();
            (![Some(Fault::AdminPortHangs), Some(Fault::Busy)].contains(&process.fault))
                .then(|| answer(world, &process))
        });
        Box::pin(std::future::ready(
            answer.ok_or_else(|| "connection refused".to_owned()),
        ))
    }
}

impl Nodes for Fake {
    fn refusals<'a>(&'a self, node: &'a Target) -> Reply<'a, Refusals> {
        self.ask(node, None, |world, process| {
            let mut answer = world
                .refusals
                .get(&process.pod.2)
                .cloned()
                .unwrap_or_default();
            answer
                .certificates
                .extend(world.served_certificate(&process.pod));
            answer
        })
    }

    fn placement<'a>(&'a self, node: &'a Target) -> Reply<'a, Placement> {
        let answer = self.ask(node, None, |world, process| {
            world
                .node_placement(process)
                .filter(|_| process.supported_level >= LEVEL)
                .cloned()
        });
        Box::pin(async { answer.await?.ok_or_else(|| "no such route".to_owned()) })
    }

    fn change_membership<'a>(
        &'a self,
        node: &'a Target,
        change: &'a MembershipChange,
    ) -> Reply<'a, Result<(), Refusal>> {
        let write = match change {
            MembershipChange::Add(_) => Some("add"),
            MembershipChange::Rebalance(request) => (!request.dry_run).then_some("rebalance"),
            MembershipChange::Decommission(_, request) => {
                (!request.dry_run).then_some("decommission")
            }
            MembershipChange::CancelDecommission(_) => Some("cancel"),
            MembershipChange::Remove(_) => Some("remove"),
            MembershipChange::Split(request) => (!request.dry_run).then_some("split"),
        };
        self.ask(node, write, |world, process| {
            world.change_membership(process, change, write.is_some())
        })
    }

    fn split_status<'a>(&'a self, node: &'a Target) -> Reply<'a, SplitStatus> {
        self.ask(node, None, |world, process| world.split_status(process))
    }

    fn status<'a>(&'a self, node: &'a Target) -> Reply<'a, Status> {
        self.ask(node, None, |world, process| world.node_status(process))
    }

    fn overview<'a>(&'a self, node: &'a Target) -> Reply<'a, Overview> {
        self.ask(node, None, |world, process| world.node_overview(process))
    }

    fn can_stop<'a>(&'a self, node: &'a Target) -> Reply<'a, CanStop> {
        self.ask(node, None, |world, process| CanStop {
            safe: !world.refuses_to_stop
                && world.members(process).len() > 1
                && world.fellow_voters_can_write(process),
            reasons: vec!["A shard would lose its quorum.".into()],
        })
    }

    fn retention<'a>(&'a self, node: &'a Target) -> Reply<'a, RetentionStatus> {
        self.ask(node, None, |world, _| RetentionStatus {
            retention: world.retention,
            finalized: !world.lacks_retention,
            stored_bytes: STORED_BYTES,
        })
    }

    fn is_retention_paused<'a>(&'a self, node: &'a Target) -> Reply<'a, bool> {
        self.ask(node, None, |world, _| world.is_retention_paused)
    }

    fn set_retention<'a>(
        &'a self,
        node: &'a Target,
        request: &'a RetentionRequest,
    ) -> Reply<'a, RetentionOutcome> {
        self.ask(
            node,
            (!request.dry_run).then_some("retention"),
            |world, process| {
                assert!(request.confirm && !world.lacks_retention);
                let previous = world.retention;
                let retention =
                    previous.changed_by(request, world.split_status(process).shards.into());
                let retention = retention.expect("the operator sends valid limits");
                if !request.dry_run {
                    world.retention = retention;
                }
                let stored_bytes = if world.lacks_segments {
                    0
                } else {
                    STORED_BYTES
                };
                let kept = Some(retention.size_bytes).filter(|bytes| *bytes > 0);
                let change = RetentionChange {
                    previous,
                    retention,
                    applied: !request.dry_run,
                    stored_bytes,
                    deleted_bytes: kept.map_or(0, |kept| stored_bytes.saturating_sub(kept)),
                };
                RetentionOutcome::new(change, kept.map(|_| "the limits may delete more".into()))
            },
        )
    }

    fn backups<'a>(&'a self, node: &'a Target) -> Reply<'a, Backups> {
        let answer = self.ask(node, None, |world, process| {
            world.list_backups(&process.pod)
        });
        Box::pin(async { answer.await? })
    }

    fn backup_report<'a>(&'a self, node: &'a Target) -> Reply<'a, BackupReport> {
        self.ask(node, None, |world, process| {
            world.backup_report(&process.pod)
        })
    }

    fn set_removed_disks<'a>(&'a self, node: &'a Target, disks: &'a RemovedDisks) -> Reply<'a, ()> {
        self.ask(node, Some("removed disks"), |world, _| {
            world.removed_disks.clone_from(&disks.disks)
        })
    }

    fn promote<'a>(&'a self, node: &'a Target) -> Reply<'a, ()> {
        self.ask(node, Some("promote"), |world, _| {
            world.backup_report.role = ClusterRole::Successor;
        })
    }

    fn start_backup<'a>(&'a self, node: &'a Target, request: &'a BackupRequest) -> Reply<'a, ()> {
        self.ask(node, Some("backup"), |world, _| {
            world.backup_requests.push(request.clone());
            world.begin_backup(&request.label);
        })
    }

    fn set_draining<'a>(&'a self, node: &'a Target, draining: bool) -> Reply<'a, ()> {
        self.ask(node, Some("drain"), |world, process| {
            let annotations = &world.objects[&process.pod]["metadata"]["annotations"];
            if draining && annotations["chat.dev/drain-started"].is_null() {
                let harm = "a drain began that a new operator would take for a person's";
                world.violations.push(harm.into());
            }
            world
                .processes
                .get_mut(&node.ip)
                .expect("it was asked")
                .draining = draining;
        })
    }

    fn finalize<'a>(&'a self, node: &'a Target) -> Reply<'a, ()> {
        self.ask(node, Some("finalize"), |world, _| world.finalize())
    }

    fn bootstrap<'a>(&'a self, node: &'a Target, request: &'a BootstrapRequest) -> Reply<'a, ()> {
        if let Some(refusal) = self.world().bootstrap_refusal {
            return Box::pin(std::future::ready(Err(refusal.to_owned())));
        }
        self.ask(node, Some("bootstrap"), |world, _| world.bootstrap(request))
    }
}
