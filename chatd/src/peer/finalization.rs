//! Finalization on one node: the check of all members' versions, and the durable feature level.
//!
//! `chatd_core::base::level` explains how the level of one node spreads to the cluster.

use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use chat_node::bootstrap::is_called;
use chat_proto::ids::NodeId;
use chatd_core::base::level::{Level, NodeLevel};
use futures_util::future::join_all;
use hyper::StatusCode;
use tokio::time::timeout;

use super::membership::cluster_config::{self, ClusterConfig, Member};
use super::membership::discovery::NodeInfo;
use super::membership::{Membership, Refused, refused};
use super::status::fan_out;
use crate::base::private_dir::PrivateDir;

/// How long a member may take to report its version.
const VERSION_TIMEOUT: Duration = Duration::from_secs(3);

/// The feature level of a data directory. The value in memory never exceeds the one on disk.
#[derive(Debug)]
pub(crate) struct DirectoryLevel {
    path: PathBuf,
    level: NodeLevel,
    /// Serializes writes of the file.
    writing: Mutex<()>,
}

impl DirectoryLevel {
    /// Creates the handle for a data directory. The level is 0 until it is loaded.
    pub(crate) fn new(path: &Path) -> Self {
        Self {
            path: path.to_owned(),
            level: NodeLevel::default(),
            writing: Mutex::new(()),
        }
    }

    /// Reads the level from the directory, and returns the handle that hosts and links follow.
    pub(crate) fn load(&self) -> Result<NodeLevel> {
        self.level
            .raise(cluster_config::level(&PrivateDir::open(&self.path)?)?);
        Ok(self.level.clone())
    }

    pub(crate) fn get(&self) -> Level {
        self.level.get()
    }

    /// Makes older binaries refuse the directory, and then lets this node use the level.
    pub(crate) async fn raise(self: &Arc<Self>, level: Level) -> Result<()> {
        if level <= self.get() {
            return Ok(());
        }
        let this = Arc::clone(self);
        let raised = tokio::task::spawn_blocking(move || this.write(level)).await?;
        raised.inspect_err(|error| {
            let error = format!("{error:#}");
            tracing::error!(error, "the data directory cannot be finalized");
        })
    }

    fn write(&self, level: Level) -> Result<()> {
        ensure!(
            level <= Level::SUPPORTED,
            "the cluster is at feature level {level}, and this chatd supports {}: upgrade it",
            Level::SUPPORTED
        );
        let _writing = self.writing.lock().unwrap_or_else(PoisonError::into_inner);
        if self.get() < level {
            cluster_config::finalize(&PrivateDir::open(&self.path)?, level).context(
                "the feature level cannot be written: check the disk and its free space",
            )?;
            self.level.raise(level);
            tracing::info!(
                level = level.0,
                "raised the feature level of the data directory"
            );
        }
        Ok(())
    }
}

/// Checks that every member supports this release's level, or is down and declared `dead`.
pub(crate) async fn check_members(membership: &Membership, dead: &[String]) -> Result<(), Refused> {
    let record = membership.joined().await;
    let dead = dead.iter().map(|name| named(&record, name));
    let dead = dead.collect::<Result<BTreeSet<_>, _>>()?;
    let members = record.members();
    let others = members.iter().filter(|(id, _)| *id != membership.node());
    let asked = others.map(|(id, member)| async move {
        (*id, member, supported_level(membership, member).await)
    });
    let (mut old, mut silent, mut down) = (Vec::new(), Vec::new(), BTreeSet::new());
    for (id, member, answer) in join_all(asked).await {
        let name = format!("node {} at {}", member.node, member.address);
        match answer {
            Ok(level) if Level(level) >= Level::SUPPORTED => {}
            Ok(_) => old.push(name),
            Err(_) if dead.contains(&id) => drop(down.insert(id.0)),
            Err(why) => silent.push(format!("{name} ({why})")),
        }
    }
    if !old.is_empty() {
        let text = format!(
            "an older version of chatd still runs on {}: upgrade it, then finalize",
            old.join(" and ")
        );
        return Err(refused(StatusCode::CONFLICT, text));
    }
    if !silent.is_empty() {
        let text = format!(
            "no version was reported by {}: start it, or declare it dead with `chatctl cluster \
             finalize --dead NODE`",
            silent.join(" and ")
        );
        return Err(refused(StatusCode::BAD_GATEWAY, text));
    }
    check_quorums(&record, &down)
}

async fn supported_level(membership: &Membership, member: &Member) -> Result<u32, String> {
    let node_info = timeout(
        VERSION_TIMEOUT,
        fan_out::get::<NodeInfo>(membership, member, "/node"),
    )
    .await;
    let node_info =
        node_info.map_err(|_| format!("it does not answer within {VERSION_TIMEOUT:?}"))??;
    if node_info.node != member.node {
        return Err(format!("node {} answers there instead", node_info.node));
    }
    Ok(node_info.supported_level)
}

/// The member that an operator names by ID, name or address.
pub(super) fn named(record: &ClusterConfig, name: &str) -> Result<NodeId, Refused> {
    let fits = |it: &Member| is_called(name, &it.node, it.name.as_deref(), &it.address);
    let found: Vec<_> = record
        .members()
        .into_iter()
        .filter(|(_, it)| fits(it))
        .collect();
    let how_many = match found[..] {
        [(id, _)] => return Ok(id),
        [] => "no member",
        _ => "more than one member",
    };
    let text = format!("{how_many} is called {name}: use an ID from `chatctl cluster nodes`");
    Err(refused(StatusCode::BAD_REQUEST, text))
}

/// Fails unless every shard keeps a quorum. Finalizing without one would give up the rollback and gain nothing.
fn check_quorums(record: &ClusterConfig, down: &BTreeSet<u64>) -> Result<(), Refused> {
    let lacking = record.topology().shards.iter().position(|shard| {
        let voters = &shard.reported.voters;
        let up = voters.iter().filter(|it| !down.contains(&it.node)).count();
        2 * up <= voters.len()
    });
    lacking.map_or(Ok(()), |shard| {
        let text = format!("shard {shard} has no quorum without the dead nodes: start one of them");
        Err(refused(StatusCode::CONFLICT, text))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_can_be_declared_dead_only_while_every_shard_keeps_a_quorum() {
        let member = |node: u64| Member {
            node: format!("{node:016x}"),
            ..Member::default()
        };
        let (members, placement) = ((1..=4).map(member), vec![vec![0, 1, 2], vec![1, 2, 3]]);
        let record = ClusterConfig::new(String::new(), 1, members.collect(), placement);
        assert_eq!(check_quorums(&record, &[1, 4].into()), Ok(()));
        let refusal = check_quorums(&record, &[3, 4].into()).unwrap_err();
        assert!(refusal.text.starts_with("shard 1 has no quorum"));
    }

    #[test]
    fn a_level_that_this_binary_lacks_is_not_written() {
        let path = tempfile::tempdir().unwrap();
        let directory = DirectoryLevel::new(path.path());
        directory.write(Level(Level::SUPPORTED.0 + 1)).unwrap_err();
        assert_eq!(directory.load().unwrap().get(), Level::INITIAL);
    }
}
