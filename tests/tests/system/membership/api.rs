//! Tests the refusals of the placement routes, and changes of the cluster's settings.

use anyhow::{Result, ensure};
use chat_admin::{
    ClusterSettings, DecommissionRequest, PlacementRequest, RebalanceRequest, ShardPlacement,
};
use chat_client::{Content, Target, admin::Admin};
use chat_tests::members::{Members, admin, eventually, settled};

use super::is_refused;

#[tokio::test(flavor = "multi_thread")]
async fn an_unsafe_change_is_refused_and_changes_nothing() -> Result<()> {
    let members = Members::new(2, 4)?;
    let mut nodes = members.bootstrap(3).await?;
    nodes.push(members.add(&nodes[0], 3).await?);
    let ids: Vec<_> = nodes
        .iter()
        .map(|it| it.number())
        .collect::<Result<_, _>>()?;
    let api = admin(&nodes[0]);
    let before = settled(&nodes[0]).await?;
    let place = |revision, desired: &[&str]| PlacementRequest {
        revision,
        shards: vec![ShardPlacement {
            shard: 1,
            desired: desired.iter().map(|id| (*id).to_owned()).collect(),
            ..ShardPlacement::default()
        }],
    };
    let (now, [a, b, c, d]) = (before.revision, [0, 1, 2, 3].map(|at| ids[at].as_str()));
    for (request, status, cause) in [
        (place(now - 1, &[a, b, d]), 409, "read it again"),
        (place(now, &[a, b, "abc"]), 404, "is not a member"),
        (place(now, &[a, b, "node-3"]), 404, "is not a node ID"),
        (place(now, &[a, b, b]), 400, "twice"),
        (place(now, &[]), 400, "replication factor"),
    ] {
        is_refused(api.set_placement(&request).await, status, cause)?;
    }
    is_refused(api.remove_node(c).await, 409, "decommission")?;
    let two = DecommissionRequest {
        with: vec![d.to_owned()],
        ..DecommissionRequest::default()
    };
    is_refused(api.decommission(c, &two).await, 409, "add a node first")?;
    let stranger = Admin::new(&nodes[0].admin().to_string(), Some("x".repeat(20)));
    let rebalance = RebalanceRequest::default();
    is_refused(stranger.rebalance(&rebalance).await, 401, "token")?;
    nodes[3].kill();
    is_refused(api.rebalance(&rebalance).await, 502, "would receive")?;
    nodes[3].restart()?;
    nodes[2].kill();
    let single = RebalanceRequest {
        replication: Some(1),
        dry_run: false,
    };
    eventually(&nodes[0], "the refusal of one replica", async |api| {
        is_refused(api.rebalance(&single).await, 409, "lose its quorum").map(Some)
    })
    .await?;
    ensure!(api.placement().await? == before);

    nodes[2].restart()?;
    eventually(&nodes[0], "the compare-and-set", async |api| {
        Ok(Some(api.set_placement(&place(now, &[d, a, b])).await?))
    })
    .await?;
    let after = settled(&nodes[0]).await?;
    ensure!(after.shards[1].voters.contains(&ids[3]) && after.revision == now + 1);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_changed_setting_is_enforced_by_every_shard() -> Result<()> {
    let members = Members::new(2, 3)?;
    let nodes = members.bootstrap(3).await?;
    let too_many = ClusterSettings {
        group_members: Some(5000),
        ..ClusterSettings::default()
    };
    let refused = admin(&nodes[0]).set_settings(&too_many).await;
    is_refused(refused, 400, "cluster.group_members")?;
    let change = ClusterSettings {
        known_users_only: Some(true),
        moves_per_node: Some(5),
        ..ClusterSettings::default()
    };
    let changed = admin(&nodes[1]).set_settings(&change).await?;
    ensure!(changed.devices == Some(20) && changed.moves_per_node == Some(5));

    let (alice, _events) = nodes[2].connect("alice").await?;
    eventually(&nodes[2], "the refusal of unknown users", async |api| {
        ensure!(api.settings().await? == changed);
        for _ in 0..8 {
            let unknown = Target::name(
                format!("{:?}", std::time::Instant::now())
                    .replace(|it: char| !it.is_ascii_digit(), ""),
            );
            let sent = alice.send(unknown, Content::text("hello")).await?.await;
            ensure!(sent.is_err(), "{sent:?}");
        }
        Ok(Some(()))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_changes_that_name_no_revision_all_apply() -> Result<()> {
    let members = Members::new(2, 4)?;
    let mut nodes = members.bootstrap(3).await?;
    nodes.push(members.add(&nodes[0], 3).await?);
    let (api, spare) = (admin(&nodes[0]), nodes[3].number()?);
    let leave = DecommissionRequest::default();
    for round in 5..10 {
        let count = ClusterSettings {
            moves_per_node: Some(round),
            ..ClusterSettings::default()
        };
        let rate = ClusterSettings {
            move_bytes_per_second: Some(u64::from(round) << 20),
            ..ClusterSettings::default()
        };
        tokio::try_join!(
            api.set_settings(&count),
            api.set_settings(&rate),
            api.decommission(&spare, &leave),
        )?;
        let now = api.settings().await?;
        ensure!(now.moves_per_node == count.moves_per_node);
        ensure!(now.move_bytes_per_second == rate.move_bytes_per_second);
        let placement = api.placement().await?;
        ensure!(placement.member(&spare).is_some_and(|it| it.leaving));
        api.cancel_decommission(&spare).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn of_concurrent_changes_that_conflict_only_one_applies() -> Result<()> {
    let members = Members::new(2, 4)?;
    let mut nodes = members.bootstrap(3).await?;
    nodes.push(members.add(&nodes[0], 3).await?);
    let (api, before) = (admin(&nodes[0]), settled(&nodes[0]).await?);
    let rotate = async |by| {
        let mut shard = before.shards[1].clone();
        shard.desired.rotate_left(by);
        let (revision, shards) = (before.revision, vec![shard]);
        api.set_placement(&PlacementRequest { revision, shards })
            .await
    };
    let (first, second) = tokio::join!(rotate(1), rotate(2));
    ensure!(first.is_ok() != second.is_ok(), "{first:?}, {second:?}");
    is_refused(first.and(second), 409, "read it again")?;

    let ids = [nodes[2].number()?, nodes[3].number()?];
    let leave = DecommissionRequest::default();
    let (first, second) = tokio::join!(
        api.decommission(&ids[0], &leave),
        api.decommission(&ids[1], &leave)
    );
    ensure!(first.is_ok() != second.is_ok(), "{first:?}, {second:?}");
    is_refused(first.and(second), 409, "add a node first")
}
