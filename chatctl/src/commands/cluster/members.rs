//! `chatctl cluster add`, `replace`, `decommission` and `rebalance`, which start moves.

use std::time::Duration;

use chat_admin::{
    AddNodeRequest, DecommissionRequest, Placement, PlacementChange, PlacementNode, PreviewRequest,
    RebalanceRequest,
};
use chat_client::admin::{Admin, AdminError};
use clap::Args;
use tokio::time::{Instant, sleep};

use super::moves::{POLL_INTERVAL, Pace, failure, follow};
use crate::{
    commands::status::admin,
    failure::{FAILED, Failure},
    options::{Format, Global},
    output,
};

#[derive(Args, Debug)]
pub(crate) struct AddOptions {
    /// The peer address of each waiting node, such as chatd-4:7445.
    #[arg(required = true, value_name = "ADDRESS")]
    addresses: Vec<String>,
    /// The failure domain of the nodes, instead of their `peer.zone`.
    #[arg(long)]
    zone: Option<String>,
    /// A new replication factor, such as 3 when a single node grows into three.
    #[arg(long, value_name = "REPLICAS", conflicts_with = "no_rebalance")]
    replication: Option<u32>,
    /// Admit the nodes, but move no replicas to them.
    #[arg(long)]
    no_rebalance: bool,
    #[command(flatten)]
    pace: Pace,
}

#[derive(Args, Debug)]
pub(crate) struct ReplaceOptions {
    /// The lost member, by ID, name or peer address.
    node: String,
    /// The peer address of the waiting node, if it is not the lost member's.
    #[arg(long, value_name = "ADDRESS")]
    with: Option<String>,
    /// The failure domain of the new node, instead of its `peer.zone`.
    #[arg(long)]
    zone: Option<String>,
    #[command(flatten)]
    pace: Pace,
}

#[derive(Args, Debug)]
pub(crate) struct DecommissionOptions {
    /// The members, by ID, name or peer address. Name all of them at once, so that no replica moves
    /// twice.
    #[arg(required = true, value_name = "NODE")]
    nodes: Vec<String>,
    /// The share of each remaining node's disk that must stay free. The default is 10 % or 1 GiB,
    /// whichever is less.
    #[arg(long, value_name = "PERCENT")]
    min_free_percent: Option<u8>,
    #[command(flatten)]
    pace: Pace,
}

#[derive(Args, Debug)]
pub(crate) struct RebalanceOptions {
    /// A new replication factor.
    #[arg(long, value_name = "REPLICAS")]
    replication: Option<u32>,
    /// Confirm a lower replication factor, which deletes replicas.
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    pace: Pace,
}

pub(super) async fn add(global: &Global, options: AddOptions) -> Result<(), Failure> {
    let admin = admin(global).await?;
    let dry_run = options.pace.dry_run;
    refuse_lower_replication(&admin, options.replication).await?;
    let request = |address| AddNodeRequest {
        address,
        zone: options.zone.clone(),
        replaces: None,
        dry_run,
    };
    let requests: Vec<_> = options.addresses.into_iter().map(request).collect();
    let mut last = None;
    for request in &requests {
        let change = admin.add_node(request).await.map_err(failure)?;
        let node = output::clean(change.node.as_deref().unwrap_or_default());
        let verb = if dry_run { "would become" } else { "is" };
        let address = output::clean(&request.address);
        output::remark(&format!("node {node} at {address} {verb} a member"));
        last = Some(change);
    }
    let mut change = last.expect("an address is required");
    if !options.no_rebalance && dry_run {
        let mut request = PreviewRequest::default();
        (request.add, request.replication) = (requests, options.replication);
        match admin.preview(&request).await {
            Ok(preview) => {
                change = PlacementChange {
                    node: change.node,
                    ..preview
                }
            }
            Err(AdminError::Refused { status: 404, .. }) => {
                output::remark("this node's version cannot preview the moves");
                if global.output == Format::Table {
                    return Ok(());
                }
            }
            Err(error) => return Err(failure(error)),
        }
    } else if !options.no_rebalance {
        let request = RebalanceRequest {
            replication: options.replication,
            dry_run,
        };
        change = rebalance_when_linked(global, &admin, &request).await?;
    }
    follow(global, &admin, change, options.pace).await
}

/// Repeats a rebalance while a target does not answer, until the timeout. Waiting for one answer is not
/// enough, because a new member's link can close again, for example when its feature level rises.
async fn rebalance_when_linked(
    global: &Global,
    admin: &Admin,
    request: &RebalanceRequest,
) -> Result<PlacementChange, Failure> {
    let deadline = Instant::now() + Duration::from_secs(global.timeout);
    loop {
        match admin.rebalance(request).await {
            Err(AdminError::Refused { status: 502, .. }) if Instant::now() < deadline => {
                sleep(POLL_INTERVAL).await;
            }
            result => return result.map_err(failure),
        }
    }
}

pub(super) async fn replace(global: &Global, options: ReplaceOptions) -> Result<(), Failure> {
    let admin = admin(global).await?;
    let placement = admin.placement().await.map_err(failure)?;
    if placement.removed.contains(&options.node) {
        output::remark("that node is already removed; `chatctl cluster moves` shows what is left");
        return Ok(());
    }
    let old = find(&placement, &options.node)?;
    let request = AddNodeRequest {
        address: options.with.unwrap_or_else(|| old.address.clone()),
        zone: options.zone,
        replaces: Some(old.node.clone()),
        dry_run: options.pace.dry_run,
    };
    let change = admin.add_node(&request).await.map_err(failure)?;
    let new = change.node.as_deref().unwrap_or_default();
    let verb = if change.applied {
        "replaces"
    } else {
        "would replace"
    };
    output::remark(&output::clean(&format!(
        "node {new} {verb} node {}",
        old.node
    )));
    follow(global, &admin, change, options.pace).await
}

pub(super) async fn decommission(
    global: &Global,
    options: DecommissionOptions,
) -> Result<(), Failure> {
    let admin = admin(global).await?;
    let placement = admin.placement().await.map_err(failure)?;
    let mut nodes = Vec::new();
    for name in options
        .nodes
        .iter()
        .filter(|it| !placement.removed.contains(it))
    {
        nodes.push(find(&placement, name)?.node.clone());
    }
    // A removed node stops answering, so the node that is asked goes last.
    let asked = admin.status().await.map_err(failure)?.node;
    nodes.sort_by_key(|node| *node == asked);
    let Some((first, with)) = nodes.split_first() else {
        output::remark("those nodes are already removed");
        return Ok(());
    };
    let request = DecommissionRequest {
        with: with.to_vec(),
        min_free_percent: options.min_free_percent,
        dry_run: options.pace.dry_run,
    };
    let change = admin.decommission(first, &request).await.map_err(failure)?;
    let is_empty = change.placement.moves.is_empty();
    follow(global, &admin, change, options.pace).await?;
    if options.pace.dry_run {
        return Ok(());
    }
    if options.pace.no_wait && !is_empty {
        output::remark("repeat this command when the moves have ended, to remove the nodes");
        return Ok(());
    }
    let placement = admin.placement().await.map_err(failure)?;
    for node in &nodes {
        if placement.member(node).is_some_and(|member| !member.leaving) {
            let text = format!("the decommission of node {node} was cancelled");
            return Err(Failure::new(FAILED, output::clean(&text)));
        }
        admin.remove_node(node).await.map_err(failure)?;
        let text = format!(
            "node {node} is removed: stop it. Delete its data directory once `chatctl cluster status` is healthy, unless media.url or backup.url is inside it"
        );
        output::remark(&output::clean(&text));
    }
    Ok(())
}

pub(super) async fn rebalance(global: &Global, options: RebalanceOptions) -> Result<(), Failure> {
    let admin = admin(global).await?;
    if !options.yes && !options.pace.dry_run {
        refuse_lower_replication(&admin, options.replication).await?;
    }
    let request = RebalanceRequest {
        replication: options.replication,
        dry_run: options.pace.dry_run,
    };
    let change = admin.rebalance(&request).await.map_err(failure)?;
    follow(global, &admin, change, options.pace).await
}

async fn refuse_lower_replication(admin: &Admin, wanted: Option<u32>) -> Result<(), Failure> {
    let current = admin.placement().await.map_err(failure)?.replication;
    match wanted {
        Some(wanted) if wanted < current => {
            let text = format!(
                "lowering the replication factor from {current} to {wanted} deletes replicas"
            );
            Err(Failure::usage(text).hint(format!(
                "confirm it with `chatctl cluster rebalance --replication {wanted} --yes`"
            )))
        }
        _ => Ok(()),
    }
}

/// The one member that has this ID, name, peer address, host, or first label of its host name.
fn find<'a>(placement: &'a Placement, text: &str) -> Result<&'a PlacementNode, Failure> {
    let matches = |member: &&PlacementNode| {
        let address = member.address.as_str();
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        let label = host
            .split('.')
            .next()
            .filter(|it| it.parse::<u8>().is_err());
        let mut names = [&member.node, &member.name, address, host]
            .into_iter()
            .chain(label);
        names.any(|name| name.eq_ignore_ascii_case(text.trim()))
    };
    let found: Vec<_> = placement.nodes.iter().filter(matches).collect();
    let cause = match found[..] {
        [member] => return Ok(member),
        [] => "names no member",
        _ => "names several members",
    };
    let text = format!("{} {cause}", output::clean(text));
    Err(Failure::usage(text).hint("`chatctl cluster nodes` lists the IDs and addresses"))
}
