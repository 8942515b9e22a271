//! Tests members that restart with another peer address.

use anyhow::{Result, ensure};
use chat_tests::{
    chatter::Chatter,
    members::{Members, advises, eventually, settled},
    node::{Node, all_ready},
    programs::copy_directory,
    wait::TIMEOUT,
};

use super::runbooks::{follow, shell};

/// Waits until the topology of the first node has each node at the address with this index.
async fn are_stored(members: &Members, nodes: &[Node], indexes: [usize; 3]) -> Result<()> {
    eventually(&nodes[0], "the new addresses", async |admin| {
        let placement = admin.placement().await?;
        for (node, index) in nodes.iter().zip(indexes) {
            let member = placement.member(&node.number()?);
            ensure!(member.is_some_and(|it| it.address == members.address(index)));
        }
        Ok(Some(()))
    })
    .await
}

#[tokio::test(flavor = "multi_thread")]
async fn one_member_and_then_all_of_them_change_their_addresses() -> Result<()> {
    let members = Members::new(1, 6)?;
    let mut nodes = members.bootstrap(3).await?;
    let mut chatter = Chatter::begin(&nodes).await?;

    // Nothing listens at the advertised address.
    nodes[2].kill();
    let (old, wrong) = (members.address(2), members.address(4));
    *nodes[2].options_mut() = members.member(3).set(&[&format!("peer.advertise={wrong}")]);
    nodes[2].launch()?;
    let cause = format!("its peer.advertise is {wrong}, but the cluster knows it as {old}");
    advises(&nodes[2], &[&cause])?;
    eventually(&nodes[2], "the reason in the log", async |_| {
        Ok(nodes[2]
            .log()
            .contains("does not reach it at")
            .then_some(()))
    })
    .await?;
    are_stored(&members, &nodes, [0, 1, 2]).await?;

    nodes[2].kill();
    let mut copy = Node::prepare(members.member(4))?;
    copy_directory(nodes[2].data(), copy.data())?;
    *nodes[2].options_mut() = members.member(3);
    nodes[2].restart()?;
    are_stored(&members, &nodes, [0, 1, 3]).await?;
    let printed = follow(&members, &nodes[0], "Change a peer address", &[]).await?;
    ensure_contains!(printed, &members.address(3));
    chatter.await_progress().await?;

    // A process on a copy of the data directory announces itself, and the peers stay with the original.
    copy.launch()?;
    copy.wait_until(TIMEOUT, |it| Ok(it.log().contains("is not stored yet")))?;
    let doctor = shell(&members, &nodes[0], "chatctl doctor", &[])?;
    let doctor = String::from_utf8(doctor.stdout)?;
    ensure!(!doctor.contains("its peer.advertise"), "{doctor}");
    copy.kill();

    // No quorum is left at its stored addresses, and two members swap theirs.
    nodes.iter_mut().for_each(Node::kill);
    for (node, index) in nodes.iter_mut().zip([1, 0, 5]) {
        *node.options_mut() = members.member(index);
        node.launch()?;
    }
    all_ready(&mut nodes)?;
    are_stored(&members, &nodes, [1, 0, 5]).await?;
    settled(&nodes[0]).await?;
    chatter.await_progress().await?;
    chatter.finish().await
}
