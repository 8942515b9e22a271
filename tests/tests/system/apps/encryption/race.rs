//! Races the commits of four devices on three nodes, while the leader of the group's home is killed.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use chat_client::ids::MsgId;
use chat_e2ee::Plaintext;
use chat_tests::{cluster::leads, scratch};
use futures_util::{StreamExt as _, stream::FuturesUnordered};
use tokio::task::block_in_place;

use super::{open, read};
use crate::apps::signed_in::Cluster;

const DEVICES: u64 = 4;

/// In each round, every device sends a message and a commit for the same epoch, and retries until both are
/// accepted. A kill comes when the first device of its round has won and the others are still trying.
async fn race(commits: u64, rounds_per_kill: u64) -> Result<()> {
    let (mut cluster, keys) = (Cluster::start()?, scratch::folder()?);
    let names: Vec<_> = (0..DEVICES).map(|it| format!("racer {it}")).collect();
    let mut devices = Vec::new();
    for (node, name) in names.iter().enumerate() {
        devices.push(open(cluster.config(node, name, 1)?, keys.path()).await?);
    }
    let group = devices[0].create_group("race", &names).await?;
    let first = devices[0].send(group, Plaintext::text("start")).await?;
    let home = MsgId(first.msg_id).shard().0;
    let (mut epochs, mut sent) = (BTreeSet::new(), BTreeSet::from(["start".to_owned()]));
    let mut kills = 0;
    for round in 1..=commits / DEVICES {
        let is_fatal = round % rounds_per_kill == 0;
        let leader = is_fatal.then(|| block_in_place(|| leads(&cluster.nodes, home)));
        let mut victim = leader.transpose()?;
        let killed = victim;
        let racing = devices.drain(..).enumerate().map(|(at, mut device)| {
            tokio::spawn(async move {
                let text = format!("{round}.{at}");
                device.send(group, Plaintext::text(&text)).await?;
                let epoch = device.update_keys(group).await?;
                anyhow::Ok((device, epoch, text))
            })
        });
        let mut racing: FuturesUnordered<_> = racing.collect();
        while let Some(finished) = racing.next().await {
            if let Some(victim) = victim.take() {
                cluster.nodes[victim].kill();
                kills += 1;
            }
            let (device, epoch, text) = finished??;
            ensure!(epochs.insert(epoch), "two commits started epoch {epoch}");
            sent.insert(text);
            devices.push(device);
        }
        let mut secrets = BTreeSet::new();
        for device in &mut devices {
            device.sync(group).await?;
            secrets.insert(device.export_voice_secret(group, b"", 32)?);
        }
        let reached: Vec<_> = secrets.iter().map(|(epoch, _)| *epoch).collect();
        ensure!(
            reached == [1 + round * DEVICES],
            "a fork in round {round}: {reached:?}"
        );
        if let Some(killed) = killed {
            block_in_place(|| cluster.nodes[killed].restart())?;
        }
    }
    let agreed = read(&mut devices[0], group).await?;
    ensure!(
        agreed.len() == sent.len() && agreed.iter().all(|it| sent.contains(it)),
        "{agreed:?}"
    );
    for device in &mut devices {
        ensure!(read(device, group).await? == agreed);
        ensure!(
            device
                .transcript(group)?
                .iter()
                .all(|it| it.problem.is_none())
        );
    }
    println!(
        "{} commits, {} messages, {kills} leader kills, no fork",
        epochs.len(),
        sent.len()
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn racing_commits_with_a_leader_kill_cause_no_fork() -> Result<()> {
    race(20, 3).await
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "it takes minutes: cargo xtask mls"]
async fn a_thousand_racing_commits_with_leader_kills_cause_no_fork() -> Result<()> {
    race(1000, 20).await
}
