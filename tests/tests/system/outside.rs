//! A cluster as an operator sees it: `chatctl cluster`, metrics, the admin port from another machine, and
//! `--dev --nodes 3`.

use std::{fs, path::Path, process::Command};

use anyhow::{Context as _, Result, ensure};
use chat_tests::{
    cluster,
    network::Network,
    node::{Node, Options, binary, signal},
    port::own_ports,
    programs::{Running, exits},
    scratch,
    skip::or_skip,
    wait::{TIMEOUT, poll},
};
use rustix::process::Signal;
use serde_json::Value;

/// These tests watch leaders and their failover.
fn options() -> Options {
    Options::default()
        .with_production_thresholds()
        .with_fixed_leaders()
}

/// The exit code, and all that it said.
fn chatctl(folder: &Path, words: &str) -> Result<(i32, String)> {
    let mut command = Command::new(binary("chatctl")?);
    command.args(["--state", "state"]).args(words.split(' '));
    chat_tests::programs::output(command.current_dir(folder))
}

fn prints(folder: &Path, words: &str, code: i32, text: &str) -> Result<()> {
    exits(chatctl(folder, words)?, code, &[text]).context(words.to_owned())
}

fn eventually_prints(node: &Node, words: &str, code: i32, text: &str) -> Result<()> {
    poll(TIMEOUT, || prints(node.folder(), words, code, text))
}

fn as_alice(node: &Node, words: &str) -> Result<()> {
    let words = format!("--server {} --as alice {words}", node.websocket());
    prints(node.folder(), &words, 0, "")
}

fn sum(nodes: &[Node], metric: &str) -> Result<f64> {
    nodes.iter().map(|node| Ok(node.metric(metric)?)).sum()
}

#[test]
fn a_node_reports_shards_that_it_has_no_replica_of() -> Result<()> {
    let folder = scratch::folder()?;
    let place = |shard: usize| [[0, 1, 2], [1, 2, 3], [3, 2, 1]][shard].to_vec();
    let nodes = cluster::configure_placed(folder.path(), vec![options(); 4], 2, place)?;
    let mut nodes = (nodes.into_iter().map(Node::spawn)).collect::<Result<Vec<_>>>()?;
    // Who is asked first will be gone.
    let admins = format!("--admin {},{}", nodes[3].admin(), nodes[0].admin());
    let status = format!("{admins} cluster status");
    eventually_prints(&nodes[0], &status, 0, "3 healthy, 0 degraded")?;

    nodes[3].kill();
    as_alice(&nodes[0], "send bob hello")?;
    eventually_prints(
        &nodes[0],
        &status,
        5,
        "1 healthy, 2 degraded, 0 unavailable",
    )?;
    nodes[0].wait_until(TIMEOUT, |node| {
        let (_, printed) = chatctl(node.folder(), &format!("{admins} -o json cluster shards"))?;
        let groups: Vec<Value> = serde_json::from_str(&printed).context(printed)?;
        let replicas = groups.iter().filter_map(|it| it["replicas"].as_array());
        let mut gone = replicas.flatten().filter(|it| it["state"] == "unreachable");
        Ok(gone
            .any(|it| it["lag_entries"].as_u64() > Some(0) && it["lag_bytes"].as_u64() > Some(0)))
    })?;

    // It hangs, and the others are shown all the same.
    signal(nodes[2].process().context("it runs")?, Signal::STOP);
    eventually_prints(
        &nodes[0],
        &status,
        1,
        "0 healthy, 1 degraded, 2 unavailable",
    )?;
    let doctor = format!("{admins} --server {} doctor", nodes[0].websocket());
    eventually_prints(&nodes[0], &doctor, 5, "2 of 3 have no leader")
}

#[test]
fn metrics_follow_a_failover_and_the_way_back() -> Result<()> {
    let mut nodes = cluster::three(&options())?;
    let comes_to = |nodes: &[Node], metric: &str, is_so: &dyn Fn(f64) -> bool| {
        let waited = nodes[0].wait_until(TIMEOUT, |_| Ok(is_so(sum(nodes, metric)?)));
        waited.context(metric.to_owned())
    };
    comes_to(&nodes[2..], "chatd_shard_leader", &|led| led == 3.0)?;
    let rising = [
        "chatd_shard_term",
        "chatd_elections_total",
        "chatd_read_index_rounds_total",
    ];
    let before = rising.map(|metric| sum(&nodes[..2], metric));
    nodes[2].kill();
    as_alice(&nodes[0], "send bob hello")?;
    as_alice(&nodes[0], "conversations")?;
    comes_to(&nodes[..2], "chatd_shard_leader", &|led| led == 9.0)?;
    for (metric, before) in rising.into_iter().zip(before) {
        let before = before?;
        comes_to(&nodes[..2], metric, &|now| now > before)?;
    }
    let lags = ["chatd_follower_lag_entries", "chatd_follower_lag_bytes"];
    for metric in lags {
        comes_to(&nodes[..2], metric, &|lag| lag > 0.0)?;
    }
    let transfers = sum(&nodes[..2], "chatd_leader_transfers_total")?;
    nodes[2].restart()?;
    comes_to(&nodes[..2], "chatd_leader_transfers_total", &|now| {
        now > transfers
    })?;
    for metric in lags {
        comes_to(&nodes, metric, &|lag| lag == 0.0)?;
    }
    Ok(())
}

/// Otherwise each missing message would be counted three times.
#[test]
fn the_scrub_runs_only_on_leaders() -> Result<()> {
    const EVENTS: &str = "chatd_audit_blocks_total";
    let nodes = cluster::three(&options())?;
    as_alice(&nodes[0], "send bob hello")?;
    nodes[0].wait_until(TIMEOUT, |_| Ok(sum(&nodes, EVENTS)? > 0.0))?;
    // One that has something to walk through is left without a majority.
    let has_walked = |node: &Node| node.metric(EVENTS).is_ok_and(|events| events > 0.0);
    let node = nodes.into_iter().find(has_walked).context("one has")?;
    node.wait_until(
        TIMEOUT,
        |node| Ok(node.metric("chatd_shard_leader")? == 0.0),
    )?;
    let after_a_round = || {
        let rounds = || node.metric("chatd_audit_rounds_total");
        let before = rounds()?;
        node.wait_until(TIMEOUT, |_| Ok(rounds()? > before))?;
        anyhow::Ok(node.metric(EVENTS)?)
    };
    ensure!(
        after_a_round()? == after_a_round()?,
        "it walks, and leads nothing"
    );
    Ok(())
}

#[test]
fn from_another_machine_the_admin_token_travels_in_tls() -> Result<()> {
    let name = "from_another_machine_the_admin_token_travels_in_tls";
    let Some(network) = or_skip(name, Network::new(1)) else {
        return Ok(());
    };
    let mut node = Node::prepare(Options {
        wrapper: network.wrapper(0),
        host: network.address(0),
        settings: Some("admin: {token_file: token}".into()),
        ..Options::default()
    })?;
    let (folder, admin) = (node.folder().to_owned(), node.admin());
    let made = rcgen::generate_simple_self_signed(vec![admin.ip().to_string()])?;
    fs::write(folder.join("cert.pem"), made.cert.pem())?;
    fs::write(folder.join("key.pem"), made.signing_key.serialize_pem())?;
    fs::write(folder.join("token"), "a token of an operator")?;
    let ask = |scheme: &str, words: &str, code, text: &str| {
        let files = "--admin-token-file token --admin-ca-file cert.pem";
        prints(
            &folder,
            &format!("--admin {scheme}{admin} {files} {words}"),
            code,
            text,
        )
    };
    node.restart()?;
    ask("", "status", 1, "admin.certificate")?;
    ask("http://", "status", 0, "shards")?;
    ask("http://", "cluster bootstrap a b c", 1, "HTTP 403")?;

    node.kill();
    let tls = "admin: {token_file: token, certificate: cert.pem, key: key.pem}";
    node.options_mut().settings = Some(tls.into());
    // Probes still get through without TLS.
    node.restart()?;
    ask("", "status", 0, "shards")?;
    ask("http://", "status", 1, "HTTP 403")?;
    ask(
        "https://",
        "cluster bootstrap a b c",
        1,
        "this node is standalone",
    )?;
    let without_token = format!("--admin {admin} --admin-ca-file cert.pem status");
    prints(&folder, &without_token, 4, "HTTP 401")?;
    let another = format!("--admin https://{admin} --admin-ca-file data/tls/cert.pem status");
    prints(&folder, &another, 1, "invalid peer certificate")
}

#[test]
fn three_nodes_in_one_process_say_once_what_to_type_and_end_together() -> Result<()> {
    let mut alone = Node::start_with(options())?;
    alone.kill();
    let (folder, first) = (alone.folder(), own_ports(23)?);
    let chatd = |words: &str| {
        let mut command = Command::new(binary("chatd")?);
        command.args(["--dev", "--set=cluster.shards=4"]);
        command.envs(Options::default().variables());
        command.arg(format!("--listen=127.0.0.1:{first}"));
        command.arg(format!("--admin-listen=127.0.0.1:{}", first + 1));
        command.args(words.split(' ')).current_dir(folder);
        let printed = fs::File::create(folder.join("said"))?;
        anyhow::Ok(Running(
            command
                .stdout(printed.try_clone()?)
                .stderr(printed)
                .spawn()?,
        ))
    };
    let printed = || fs::read_to_string(folder.join("said")).unwrap_or_default();
    let mut three = chatd("--nodes=3 --data=three")?;
    let announced = alone.wait_until(TIMEOUT, |_| Ok(printed().contains("cluster status")));
    announced.with_context(printed)?;
    ensure!(printed().matches("WARNING").count() == 1, "{}", printed());
    let status = format!("--admin 127.0.0.1:{} cluster status", first + 21);
    eventually_prints(&alone, &status, 0, "3 of 3 answer")?;
    let at = |port| format!("--ca-file three/tls/cert.pem --server wss://127.0.0.1:{port}");
    prints(
        folder,
        &format!("{} --as alice send bob hello", at(first + 10)),
        0,
        "",
    )?;
    prints(
        folder,
        &format!("{} --as bob history alice", at(first + 20)),
        0,
        "hello",
    )?;
    signal(three.0.id(), Signal::INT);
    ensure!(three.0.wait()?.success(), "{}", printed());

    for (words, refusal) in [
        ("--data=three", "start it with --dev --nodes"),
        ("--nodes=3 --data=data", "a standalone node"),
    ] {
        let mut refused = chatd(words)?;
        alone
            .wait_until(TIMEOUT, |_| Ok(printed().contains(refusal)))
            .with_context(printed)?;
        ensure!(refused.0.wait()?.code() == Some(1));
    }
    Ok(())
}
