//! Tests concurrent bootstraps, and crashes during a bootstrap.

use super::*;

#[test]
fn concurrent_bootstraps_that_share_a_node_never_form_two_clusters() -> anyhow::Result<()> {
    let names = ["a", "b", "c", "d", "e"];
    let all = Members::named(&names)?;
    let nodes = all.all_waiting()?;
    // The shared node has the highest number, so the coordinators are two.
    let mut order: Vec<_> = (0..names.len()).collect();
    order.sort_by_key(|at| nodes[*at].number().ok());
    let sets = [[0, 2, 4], [1, 3, 4]].map(|set| set.map(|at| order[at]));
    let call = |set: &[usize; 3]| bootstrap(&all, &nodes[set[0]], &set.map(|at| names[at]));
    let [one, other] = std::thread::scope(|scope| {
        let calls = sets.each_ref().map(|set| scope.spawn(|| call(set)));
        calls.map(|call| call.join().expect("it does not panic"))
    });
    let (won, lost) = match (one?, other?) {
        ((0, _), (1, why)) if why.contains(" cluster ") => (sets[0], sets[1]),
        ((1, why), (0, _)) if why.contains(" cluster ") => (sets[1], sets[0]),
        both => anyhow::bail!("{both:?}"),
    };
    let is_member = |node: &Node| node.data().join("CLUSTER").exists();
    for at in won {
        nodes[at].wait_until(TIMEOUT, |node| Ok(is_member(node)))?;
    }
    ensure!(!is_member(&nodes[lost[0]]) && !is_member(&nodes[lost[1]]));
    Ok(())
}

#[test]
fn a_second_bootstrap_changes_nothing_and_a_node_that_belongs_elsewhere_is_refused()
-> anyhow::Result<()> {
    let names = ["a", "b", "c", "d", "e"];
    let all = Members::named(&names)?;
    let mut nodes = all.all_waiting()?;
    exits(bootstrap(&all, &nodes[0], &names[..3])?, 0, &[])?;
    all_ready(&mut nodes[..3])?;
    let read = || -> anyhow::Result<Value> {
        let mut record: Value =
            serde_json::from_slice(&fs::read(nodes[2].data().join("CLUSTER"))?)?;
        // The node caches the topology in this file whenever it learns a new revision.
        record["topology"].take();
        Ok(record)
    };
    let record = read()?;
    exits(bootstrap(&all, &nodes[2], &names[..3])?, 0, &[])?;
    exits(
        bootstrap(&all, &nodes[3], &names[2..])?,
        1,
        &["c already belongs to cluster"],
    )?;
    ensure!(read()? == record);
    for node in &nodes[3..] {
        ensure!(!node.data().join("CLUSTER").exists());
    }
    Ok(())
}

/// Only the coordinator knows whether it has written the cluster configuration.
#[test]
fn a_reservation_survives_crashes_until_its_coordinator_returns_unconfigured() -> anyhow::Result<()>
{
    let names = ["a", "b", "c", "d"];
    let all = Members::named(&names)?;
    let mut nodes = all.all_waiting()?;
    let coordinator = (0..3).min_by_key(|at| nodes[*at].number().ok());
    let coordinator = coordinator.context("there are three")?;
    // It gets all promises, and cannot write its record.
    let obstacle = nodes[coordinator].data().join("CLUSTER.new");
    fs::create_dir(&obstacle)?;
    let (status, output) = bootstrap(&all, &nodes[3], &names[..3])?;
    ensure!(status != 0 && output.contains("CLUSTER.new"), "{output}");
    nodes.iter_mut().for_each(Node::kill);
    fs::remove_dir(obstacle)?;
    let others: Vec<_> = (0..4).filter(|at| *at != coordinator).collect();
    let named: Vec<_> = others.iter().map(|at| names[*at]).collect();
    others.iter().try_for_each(|at| nodes[*at].launch())?;
    discovers(&nodes[3], 3)?;
    exits(bootstrap(&all, &nodes[3], &named)?, 1, &["start that node"])?;
    nodes[coordinator].launch()?;
    discovers(&nodes[3], 4)?;
    exits(bootstrap(&all, &nodes[3], &named)?, 0, &[])?;
    others
        .iter()
        .try_for_each(|at| nodes[*at].wait_ready(TIMEOUT))
}

#[test]
fn the_cluster_configuration_spreads_without_its_coordinator() -> anyhow::Result<()> {
    let names = ["a", "b", "c"];
    let all = Members::named(&names)?;
    let mut nodes = all.all_waiting()?;
    nodes.sort_by_key(|node| node.number().ok());
    let obstacle = nodes[2].data().join("CLUSTER.new");
    fs::create_dir(&obstacle)?;
    exits(bootstrap(&all, &nodes[0], &names)?, 0, &[])?;
    nodes[1].wait_until(TIMEOUT, |node| Ok(node.data().join("CLUSTER").exists()))?;
    nodes.iter_mut().for_each(Node::kill);
    fs::remove_dir(obstacle)?;
    nodes[1..].iter_mut().try_for_each(Node::launch)?;
    all_ready(&mut nodes[1..])
}
