//! Tests that the limits of users and apps apply across the cluster, whichever nodes their devices use.

use std::{
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, bail, ensure};
use chat_tests::{
    cluster, frames,
    node::{Node, Options},
    scratch,
    socket::Socket,
    wait::TIMEOUT,
};
use chat_wire::frame::{Body, Error};

/// Three nodes, of which the last is to lead all shards.
fn start(folder: &tempfile::TempDir, limits: &str) -> anyhow::Result<Vec<Node>> {
    let options = Options::with_file(format!("limits: {limits}\n")).with_fixed_leaders();
    let configured =
        cluster::configure_placed(folder.path(), vec![options; 3], 8, |_| vec![2, 0, 1])?;
    cluster::start_each(configured)
}

/// Sends a message as often as it takes, and waits as it is told. What it was told.
fn retry_until_accepted(socket: &mut Socket) -> anyhow::Result<Vec<Error>> {
    let send = frames::text(2, "bob", "hello").body.context("a SEND")?;
    let (began, mut refusals) = (Instant::now(), Vec::new());
    loop {
        match socket.ask(2, send.clone()) {
            Body::Sent(_) => return Ok(refusals),
            Body::Error(error) if error.retryable && began.elapsed() < TIMEOUT => {
                thread::sleep(Duration::from_millis(error.retry_after_ms.into()));
                refusals.push(error);
            }
            other => bail!("{other:?}"),
        }
    }
}

/// A slow machine only makes fewer pass.
#[test]
fn a_user_with_a_device_on_each_node_passes_the_limit_and_a_fifth_at_most_across_a_failover()
-> anyhow::Result<()> {
    const EACH: u32 = 60;
    let folder = scratch::folder()?;
    let limits = "{sends_per_second: 50, sends_burst: 50, user_devices: 1}";
    let mut nodes = start(&folder, limits)?;
    let mut devices: Vec<_> = (1..)
        .zip(&nodes)
        .map(|(at, node)| Socket::device(node, "alice", at).0)
        .collect();
    let send =
        |socket: &mut Socket| (0..EACH).try_for_each(|_| retry_until_accepted(socket).map(drop));
    let all_send = |devices: &mut [Socket]| {
        thread::scope(|scope| {
            let sending = devices.iter_mut().map(|it| scope.spawn(|| send(it)));
            let sending: Vec<_> = sending.collect();
            sending
                .into_iter()
                .try_for_each(|it| it.join().expect("the node stays"))
        })
    };
    let began = Instant::now();
    all_send(&mut devices)?;
    nodes[2].kill();
    all_send(&mut devices[..2])?;
    let allowed = 50.0 * (1.0 + began.elapsed().as_secs_f64());
    let times = f64::from(5 * EACH) / allowed;
    eprintln!("{times:.2} times the limit");
    ensure!(times <= 1.2, "{times:.2} times the limit");
    Ok(())
}

/// With all of the limit it would be told to wait a third of a second at most.
#[test]
fn the_limit_of_an_app_is_divided_by_the_nodes_that_live() -> anyhow::Result<()> {
    let folder = scratch::folder()?;
    let nodes = start(&folder, "{app_sends_per_second: 3}")?;
    let _bob = Socket::device(&nodes[1], "bob", 1);
    let (mut alice, began) = (Socket::device(&nodes[0], "alice", 1).0, Instant::now());
    let is_a_third = |it: &Error| it.message.contains("app") && it.retry_after_ms > 600;
    while !retry_until_accepted(&mut alice)?.iter().any(is_a_third) {
        ensure!(began.elapsed() < TIMEOUT, "it has more than its part");
    }
    Ok(())
}
