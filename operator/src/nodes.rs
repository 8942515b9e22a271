//! The operator's client for the admin API of chatd nodes.

use std::time::Duration;

use chat_admin::{
    AddNodeRequest, BackupReport, BackupRequest, Backups, BootstrapRequest, CanStop,
    DecommissionRequest, DrainRequest, FinalizeRequest, Health, Overview, Placement,
    RebalanceRequest, Refusals, RemovedDisks, RetentionOutcome, RetentionRequest, RetentionStatus,
    SplitRequest, SplitStatus, Status,
};
use chat_client::admin::{Admin, AdminError};
use futures_util::{FutureExt as _, future::BoxFuture};

use crate::cluster::ADMIN_PORT;

/// A node that hangs must not delay the work on the others for long.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
const BOOTSTRAP_TIMEOUT: Duration = Duration::from_secs(30);
/// The node asks all others for their versions, and then waits for the shards.
const FINALIZE_TIMEOUT: Duration = Duration::from_secs(10);
/// The node asks all others for their free space, and then commits the change.
const MEMBERSHIP_TIMEOUT: Duration = Duration::from_secs(15);
/// The node lists the backups, or commits the start of one and does not wait for its end.
const BACKUP_TIMEOUT: Duration = Duration::from_secs(10);
/// The time for a leadership transfer to finish before a leaderless shard is believed.
const TRANSFER_PAUSE: Duration = Duration::from_millis(700);

/// How one node is reached. The operator connects by IP address, since DNS lags behind a restart.
#[derive(Clone)]
pub struct Target {
    /// The IP address of the pod.
    pub ip: String,
    /// The name that the node's certificate must have.
    pub server_name: String,
    /// The certificates (PEM) of the authorities that may have issued it.
    pub authorities: String,
    /// The admin token.
    pub token: String,
}

/// The answer of a node, or why there is none.
pub type Reply<'a, T> = BoxFuture<'a, Result<T, String>>;

/// A change of the members or of the placement. Repeating one does no harm.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum MembershipChange {
    /// Admits a waiting node, which may replace a member.
    Add(AddNodeRequest),
    /// Spreads the shards over the members.
    Rebalance(RebalanceRequest),
    /// Starts to empty the member with this ID, and those that the request names.
    Decommission(String, DecommissionRequest),
    /// Keeps the leaving member with this ID.
    CancelDecommission(String),
    /// Removes the empty member with this ID for good.
    Remove(String),
    /// Doubles the shards until they reach a number.
    Split(SplitRequest),
}

/// The answer of a node that will not make a change until the state of the cluster is different.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Refusal {
    /// Whether the cause is too little free disk space.
    pub lacks_space: bool,
    /// The node's explanation.
    pub text: String,
}

/// The calls that the operator makes to nodes.
pub trait Nodes: Send + Sync {
    /// Asks for the node's own state.
    fn status<'a>(&'a self, node: &'a Target) -> Reply<'a, Status>;
    /// Asks for the node's view of the whole cluster.
    fn overview<'a>(&'a self, node: &'a Target) -> Reply<'a, Overview>;
    /// Asks whether every shard keeps its quorum without the node.
    fn can_stop<'a>(&'a self, node: &'a Target) -> Reply<'a, CanStop>;
    /// Starts or cancels the transfer of the node's leaderships. Its clients stay connected.
    fn set_draining<'a>(&'a self, node: &'a Target, draining: bool) -> Reply<'a, ()>;
    /// Asks what the node has refused its clients, and for the state of its certificates.
    fn refusals<'a>(&'a self, node: &'a Target) -> Reply<'a, Refusals>;
    /// Finalizes an upgrade.
    fn finalize<'a>(&'a self, node: &'a Target) -> Reply<'a, ()>;
    /// Asks for the retention limits. A node that is too old for them counts as not finalized.
    fn retention<'a>(&'a self, node: &'a Target) -> Reply<'a, RetentionStatus>;
    /// Asks whether retention is paused, as it is after a restore.
    fn is_retention_paused<'a>(&'a self, node: &'a Target) -> Reply<'a, bool>;
    /// Changes the retention limits, or asks what a change would delete.
    fn set_retention<'a>(
        &'a self,
        node: &'a Target,
        request: &'a RetentionRequest,
    ) -> Reply<'a, RetentionOutcome>;
    /// Asks for the cluster's newest backup jobs and its role.
    fn backup_report<'a>(&'a self, node: &'a Target) -> Reply<'a, BackupReport>;
    /// The backups in the destination. A node lists them before its bootstrap too.
    fn backups<'a>(&'a self, node: &'a Target) -> Reply<'a, Backups>;
    /// Declares that the cluster replaces the one that it was restored from.
    fn promote<'a>(&'a self, node: &'a Target) -> Reply<'a, ()>;
    /// Starts a backup, which the cluster completes by itself.
    fn start_backup<'a>(&'a self, node: &'a Target, request: &'a BackupRequest) -> Reply<'a, ()>;
    /// Names the claims of removed nodes, which keep erasures from being complete.
    fn set_removed_disks<'a>(&'a self, node: &'a Target, disks: &'a RemovedDisks) -> Reply<'a, ()>;
    /// Bootstraps a cluster of the named nodes.
    fn bootstrap<'a>(&'a self, node: &'a Target, request: &'a BootstrapRequest) -> Reply<'a, ()>;
    /// Asks for the members and the placement of the shards.
    fn placement<'a>(&'a self, node: &'a Target) -> Reply<'a, Placement>;
    /// Asks for the running or the last split.
    fn split_status<'a>(&'a self, node: &'a Target) -> Reply<'a, SplitStatus>;
    /// Changes the members or the placement, or tries the change in a dry run.
    fn change_membership<'a>(
        &'a self,
        node: &'a Target,
        change: &'a MembershipChange,
    ) -> Reply<'a, Result<(), Refusal>>;
}

/// Reaches nodes over HTTPS.
#[derive(Clone, Copy, Debug)]
pub struct HttpNodes;

fn admin(node: &Target) -> Admin {
    let host = if node.ip.contains(':') {
        format!("[{}]", node.ip)
    } else {
        node.ip.clone()
    };
    Admin::new(
        &format!("https://{host}:{ADMIN_PORT}"),
        Some(node.token.clone()),
    )
    .with_server_name(&node.server_name)
    .trusting_pem(&node.authorities)
}

async fn within<T>(
    limit: Duration,
    call: impl Future<Output = Result<T, AdminError>>,
) -> Result<T, String> {
    match tokio::time::timeout(limit, call).await {
        Ok(answer) => answer.map_err(|error| error.to_string()),
        Err(_) => Err(format!("there was no answer within {} s", limit.as_secs())),
    }
}

impl Nodes for HttpNodes {
    fn set_removed_disks<'a>(&'a self, node: &'a Target, disks: &'a RemovedDisks) -> Reply<'a, ()> {
        async {
            let answer = within(BACKUP_TIMEOUT, admin(node).set_removed_disks(disks)).await;
            answer.map(drop)
        }
        .boxed()
    }

    fn backups<'a>(&'a self, node: &'a Target) -> Reply<'a, Backups> {
        async { within(BACKUP_TIMEOUT, admin(node).backups()).await }.boxed()
    }

    fn promote<'a>(&'a self, node: &'a Target) -> Reply<'a, ()> {
        async {
            within(BACKUP_TIMEOUT, admin(node).promote())
                .await
                .map(drop)
        }
        .boxed()
    }

    fn refusals<'a>(&'a self, node: &'a Target) -> Reply<'a, Refusals> {
        async { within(REQUEST_TIMEOUT, admin(node).refusals()).await }.boxed()
    }

    fn placement<'a>(&'a self, node: &'a Target) -> Reply<'a, Placement> {
        async { within(REQUEST_TIMEOUT, admin(node).placement()).await }.boxed()
    }

    fn split_status<'a>(&'a self, node: &'a Target) -> Reply<'a, SplitStatus> {
        async { within(REQUEST_TIMEOUT, admin(node).split_status()).await }.boxed()
    }

    fn change_membership<'a>(
        &'a self,
        node: &'a Target,
        change: &'a MembershipChange,
    ) -> Reply<'a, Result<(), Refusal>> {
        let call = async move {
            let admin = admin(node);
            let answer = match change {
                MembershipChange::Add(request) => admin.add_node(request).await.map(drop),
                MembershipChange::Rebalance(request) => admin.rebalance(request).await.map(drop),
                MembershipChange::Decommission(id, request) => {
                    admin.decommission(id, request).await.map(drop)
                }
                MembershipChange::CancelDecommission(id) => {
                    admin.cancel_decommission(id).await.map(drop)
                }
                MembershipChange::Remove(id) => admin.remove_node(id).await.map(drop),
                MembershipChange::Split(request) => admin.split(request).await.map(drop),
            };
            let is_split = matches!(change, MembershipChange::Split(_));
            match answer {
                Err(AdminError::Refused { status: 404, .. }) if is_split => Ok(Err(Refusal {
                    lacks_space: false,
                    text: "this version cannot split, so raise spec.version".to_owned(),
                })),
                Err(AdminError::Refused {
                    status: status @ (400 | 409 | 507),
                    text,
                    ..
                }) => Ok(Err(Refusal {
                    lacks_space: status == 507,
                    text: text.trim().trim_end_matches('.').to_owned(),
                })),
                answer => answer.map(Ok),
            }
        };
        within(MEMBERSHIP_TIMEOUT, call).boxed()
    }

    fn status<'a>(&'a self, node: &'a Target) -> Reply<'a, Status> {
        async { within(REQUEST_TIMEOUT, admin(node).status()).await }.boxed()
    }

    fn overview<'a>(&'a self, node: &'a Target) -> Reply<'a, Overview> {
        async {
            let admin = admin(node);
            let first = within(REQUEST_TIMEOUT, admin.overview()).await?;
            if first.count_shards(Health::Unavailable) == 0 {
                return Ok(first);
            }
            tokio::time::sleep(TRANSFER_PAUSE).await;
            let mut second = within(REQUEST_TIMEOUT, admin.overview()).await?;
            for (group, earlier) in second.groups.iter_mut().zip(&first.groups) {
                if group.health == Health::Unavailable {
                    group.health = earlier.health;
                }
            }
            Ok(second)
        }
        .boxed()
    }

    fn can_stop<'a>(&'a self, node: &'a Target) -> Reply<'a, CanStop> {
        async { within(REQUEST_TIMEOUT, admin(node).can_stop()).await }.boxed()
    }

    fn retention<'a>(&'a self, node: &'a Target) -> Reply<'a, RetentionStatus> {
        let ask = async {
            match admin(node).retention().await {
                Err(AdminError::Refused { status: 404, .. }) => Ok(RetentionStatus::default()),
                answer => answer,
            }
        };
        within(REQUEST_TIMEOUT, ask).boxed()
    }

    fn is_retention_paused<'a>(&'a self, node: &'a Target) -> Reply<'a, bool> {
        let ask = async { Ok(admin(node).retention_pause().await?.paused) };
        within(REQUEST_TIMEOUT, ask).boxed()
    }

    fn set_retention<'a>(
        &'a self,
        node: &'a Target,
        request: &'a RetentionRequest,
    ) -> Reply<'a, RetentionOutcome> {
        async { within(REQUEST_TIMEOUT, admin(node).change_retention(request)).await }.boxed()
    }

    fn backup_report<'a>(&'a self, node: &'a Target) -> Reply<'a, BackupReport> {
        async { within(REQUEST_TIMEOUT, admin(node).backup_report()).await }.boxed()
    }

    fn start_backup<'a>(&'a self, node: &'a Target, request: &'a BackupRequest) -> Reply<'a, ()> {
        async {
            let answer = within(BACKUP_TIMEOUT, admin(node).create_backup(request)).await;
            answer.map(drop)
        }
        .boxed()
    }

    fn set_draining<'a>(&'a self, node: &'a Target, draining: bool) -> Reply<'a, ()> {
        async move {
            let admin = admin(node);
            let answer = if draining {
                within(
                    REQUEST_TIMEOUT,
                    admin.drain(DrainRequest { clients: false }),
                )
                .await
            } else {
                within(REQUEST_TIMEOUT, admin.undrain()).await
            };
            answer.map(drop)
        }
        .boxed()
    }

    fn finalize<'a>(&'a self, node: &'a Target) -> Reply<'a, ()> {
        async {
            let request = FinalizeRequest::default();
            let answer = within(FINALIZE_TIMEOUT, admin(node).finalize(&request)).await;
            answer.map(drop)
        }
        .boxed()
    }

    fn bootstrap<'a>(&'a self, node: &'a Target, request: &'a BootstrapRequest) -> Reply<'a, ()> {
        async {
            within(BOOTSTRAP_TIMEOUT, admin(node).bootstrap(request))
                .await
                .map(drop)
        }
        .boxed()
    }
}
