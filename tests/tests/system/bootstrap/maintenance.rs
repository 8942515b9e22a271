//! The admin API as an operator uses it: status, can-stop, drain, tokens, zones and readiness.

use std::{fs, net::SocketAddr, time::Duration};

use anyhow::{Result, bail, ensure};
use chat_admin::{BootstrapRequest, DrainRequest, ErrorCode, Phase};
use chat_client::{
    Client, Config, Token, Trust,
    admin::{Admin, AdminError},
};
use chat_tests::{
    chatter::Chatter,
    http,
    members::{Members, TOKEN, admin, discovers},
    node::Node,
    programs::exits,
    wait::{TIMEOUT, eventually},
};
use tokio::time::sleep;

use super::get;

const NAMES: [&str; 3] = ["a", "b", "c"];
const READ_TOKEN: &str = "a token for monitoring";

fn with_token(node: &Node, token: &str) -> Admin {
    Admin::new(&node.admin().to_string(), Some(token.into()))
}

fn set(node: &mut Node, setting: &str) {
    *node.options_mut() = node.options().clone().set(&[setting]);
}

async fn until_safe(node: &Node) -> Result<()> {
    eventually(async || {
        let verdict = admin(node).can_stop().await?;
        ensure!(verdict.safe, "{verdict:?}");
        Ok(())
    })
    .await
}

fn refusal<T: std::fmt::Debug>(result: Result<T, AdminError>) -> Result<(u16, String)> {
    match result {
        Err(AdminError::Refused { status, text, .. }) => Ok((status, text)),
        other => bail!("not refused: {other:?}"),
    }
}

fn probes(node: &Node) -> Result<[u16; 3]> {
    let status = |path| node.get(path).map(|(status, _)| status);
    Ok([
        status("/readyz")?,
        status("/readyz?clients")?,
        status("/readyz?serving")?,
    ])
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drain_under_traffic_loses_nothing_blocks_other_stops_and_is_reversible() -> Result<()> {
    let mut all = Members::named(&NAMES)?;
    all.options.stress_transfers = false;
    let nodes = all.bootstrap(3).await?;
    let run = |node, words: &str| all.chatctl(Some(node), &words.split(' ').collect::<Vec<_>>());
    let mut chatter = Chatter::begin(&nodes).await?;
    until_safe(&nodes[1]).await?;

    exits(
        run(&nodes[0], "cluster drain --keep-clients")?,
        0,
        &["it leads 0 shards"],
    )?;
    let status = admin(&nodes[0]).status().await?;
    ensure!(status.draining && status.connections > 0, "{status:?}");
    ensure!(probes(&nodes[0])? == [200; 3]);
    let (code, output) = run(&nodes[1], "cluster can-stop")?;
    let reason = format!("127.0.0.1:{} is draining", all.ports[0]);
    ensure!(code == 5 && output.contains(&reason), "{output}");
    let (code, output) = run(&nodes[1], "cluster drain")?;
    ensure!(
        code == 5 && !admin(&nodes[1]).status().await?.draining,
        "{output}"
    );
    until_safe(&nodes[0]).await?;
    chatter.await_progress().await?;

    exits(
        run(&nodes[0], "-o json cluster drain")?,
        0,
        &[r#""connections":0"#],
    )?;
    ensure!(probes(&nodes[0])? == [503; 3]);
    ensure!(admin(&nodes[0]).readiness().await?.code == Some(ErrorCode::Draining));
    let connect = async || {
        let config = Config::new(nodes[0].websocket().parse()?, Token::dev("late"), 1);
        anyhow::Ok(Client::connect(config).await?)
    };
    let refused = tokio::time::timeout(Duration::from_secs(1), connect()).await;
    ensure!(!matches!(refused, Ok(Ok(_))), "a client was admitted");
    chatter.await_progress().await?;

    exits(
        run(
            &nodes[0],
            &format!("--admin {} cluster undrain", nodes[1].admin()),
        )?,
        2,
        &["acts on one node"],
    )?;
    exits(run(&nodes[0], "cluster undrain")?, 0, &[])?;
    nodes[0].wait_until(TIMEOUT, |node| Ok(probes(node)? == [200; 3]))?;
    connect().await?;
    until_safe(&nodes[1]).await?;
    chatter.finish().await?;
    nodes[0].wait_until(TIMEOUT, |node| Ok(node.json("/v1/status")?["leaders"] == 3))
}

/// Polls strict readiness on `ports` while `during` runs, and returns every failure.
fn readiness_failures(
    ports: &[SocketAddr],
    during: impl FnOnce() -> Result<()> + Send,
) -> Result<Vec<String>> {
    std::thread::scope(|scope| {
        let (during, mut failures) = (scope.spawn(during), Vec::new());
        while !during.is_finished() {
            for port in ports {
                let (status, why) = http::probe(*port, "/readyz")?;
                failures.extend((status != 200).then_some(why));
            }
            std::thread::sleep(Duration::from_millis(5));
        }
        during.join().expect("it does not panic")?;
        Ok(failures)
    })
}

#[tokio::test(flavor = "multi_thread")]
async fn during_a_roll_the_others_stay_ready_and_cannot_stop_until_the_node_has_caught_up()
-> Result<()> {
    let mut all = Members::named(&NAMES)?;
    all.options.stress_transfers = false;
    let mut nodes = all.bootstrap(3).await?;
    for _ in NAMES {
        nodes.rotate_left(1);
        let [rolled, other, third] = &mut nodes[..] else {
            bail!("there are three nodes");
        };
        until_safe(rolled).await?;
        let stop = || rolled.terminate().map(drop);
        let failures = readiness_failures(&[other.admin(), third.admin()], stop)?;
        ensure!(failures.is_empty(), "{failures:?}");
        let verdict = admin(other).can_stop().await?;
        let names_it = verdict
            .reasons
            .iter()
            .any(|it| it.contains("is unreachable"));
        ensure!(!verdict.safe && names_it, "{verdict:?}");

        rolled.launch()?;
        until_safe(other).await?;
        // The admin port reuses a status for 100 ms.
        sleep(Duration::from_millis(110)).await;
        let local = admin(rolled).overview().await?.local;
        let caught_up = local.shards.iter().filter(|shard| shard.caught_up);
        ensure!(caught_up.count() == 9, "{local:?}");
        rolled.wait_ready(TIMEOUT)?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_that_share_a_certificate_bootstrap_with_zones_through_any_node() -> Result<()> {
    let all = Members::named(&["a"; 3])?;
    let hosts = ["127.0.0.1", "127.0.0.2", "127.0.0.3"];
    let addresses = hosts.iter().zip(&all.ports);
    let addresses: Vec<_> = addresses
        .map(|(host, port)| format!("{host}:{port}"))
        .collect();
    let mut nodes = Vec::new();
    for (at, address) in addresses.iter().enumerate() {
        let mut node = Node::prepare(all.member(at))?;
        set(&mut node, &format!("peer.listen={address}"));
        set(&mut node, &format!("peer.advertise={address}"));
        set(&mut node, &format!("cluster.join={}", addresses.join(",")));
        node.launch()?;
        nodes.push(node);
    }
    for node in &nodes {
        discovers(node, 3)?;
    }
    // The node with the lowest ID coordinates, so the last one has to forward the request.
    nodes.sort_by_key(|node| node.number().ok());
    let request = |key: &str| BootstrapRequest {
        nodes: hosts.map(String::from).into(),
        zones: [
            (hosts[0].into(), "east".into()),
            (key.into(), "west".into()),
        ]
        .into(),
    };
    let (status, text) = refusal(admin(&nodes[2]).bootstrap(&request("b")).await)?;
    ensure!(
        status == 400 && text.contains("not an entry of `nodes`"),
        "{text}"
    );
    let mut members = admin(&nodes[2]).bootstrap(&request(hosts[1])).await?.nodes;
    members.sort_by_key(|member| member.address.clone());
    let zones: Vec<_> = members.iter().filter_map(|it| it.zone.as_deref()).collect();
    ensure!(zones == ["east", "west", "zone-a"], "{zones:?}");

    until_safe(&nodes[0]).await?;
    let (_, table) = all.chatctl(Some(&nodes[0]), &["cluster", "nodes"])?;
    for host in hosts {
        ensure!(table.split_whitespace().any(|cell| cell == host), "{table}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_of_one_node_answers_in_one_shape_in_every_phase() -> Result<()> {
    let all = Members::named(&["a"])?;
    let file = |name| all.folder().join("peer-certs").join(name);
    let mut node = Node::prepare(all.member(0))?;
    set(&mut node, "cluster.replicas=1");
    set(
        &mut node,
        &format!("admin.certificate={}", file("a.pem").display()),
    );
    set(
        &mut node,
        &format!("admin.key={}", file("a-key.pem").display()),
    );
    set(&mut node, "admin.hosts=a");
    node.launch()?;
    discovers(&node, 1)?;
    let tls = Admin::new(&format!("https://{}", node.admin()), Some(TOKEN.into()));
    let tls = tls.trusting(Trust::CaFile(file("peer-ca.pem")));
    let wrong = tls.clone().with_server_name("b").status().await;
    ensure!(matches!(wrong, Err(AdminError::Tls { .. })), "{wrong:?}");
    let admin = tls.with_server_name("a");

    let fields = |node: &Node| {
        let mut fields = Vec::new();
        for path in ["/v1/status", "/v1/cluster", "/v1/drain", "/v1/can-stop"] {
            let serde_json::Value::Object(answer) = get(node, path)? else {
                bail!("{path} is not an object");
            };
            fields.extend(answer.keys().cloned());
        }
        Ok(fields)
    };
    let before = fields(&node)?;
    let status = admin.status().await?;
    ensure!(status.phase == Phase::AwaitingBootstrap && status.cluster.is_none() && !status.ready);
    ensure!(admin.readiness().await?.code == Some(ErrorCode::AwaitingBootstrap));
    ensure!(admin.can_stop().await?.safe);
    ensure!(admin.metrics().await?.text.contains("\nchatd_ready 0\n"));

    let request = BootstrapRequest {
        nodes: vec!["a".into()],
        ..BootstrapRequest::default()
    };
    let cluster = admin.bootstrap(&request).await?.cluster_id();
    node.wait_ready(TIMEOUT)?;
    ensure!(fields(&node)? == before);
    ensure!(!admin.can_stop().await?.safe);
    let words = ["--timeout", "1", "cluster", "drain"];
    exits(all.chatctl(Some(&node), &words)?, 6, &["it leads 9 shards"])?;
    ensure!(admin.metrics().await?.text.contains("\nchatd_draining 1\n"));

    node.terminate()?;
    node.restart()?;
    let status = admin.status().await?;
    ensure!(status.phase == Phase::Running && status.cluster == Some(cluster));
    ensure!(status.ready && !status.draining && status.leads_system_shard);
    ensure!((status.leaders, status.replicas) == (9, 9), "{status:?}");
    let metrics = admin.metrics().await?.text;
    for name in [
        "ready",
        "serving",
        "disk_free_bytes",
        "disk_total_bytes",
        "memory_used_bytes",
        "memory_limit_bytes",
        concat!("build_info{version=\"", env!("CARGO_PKG_VERSION"), "\"}"),
        "certificate_expiry_timestamp_seconds{certificate=\"client\"}",
        "certificate_expiry_timestamp_seconds{certificate=\"peer\"}",
        "certificate_expiry_timestamp_seconds{certificate=\"admin\"}",
    ] {
        let prefix = format!("chatd_{name} ");
        let value = metrics.lines().find_map(|line| line.strip_prefix(&prefix));
        ensure!(value.is_some_and(|value| value != "0"), "{name}: {value:?}");
    }
    let openapi = get(&node, "/v1/openapi.json")?;
    for method in ["get", "post", "delete"] {
        ensure!(
            openapi["paths"]["/v1/drain"][method].is_object(),
            "{method}"
        );
    }
    for reference in openapi.to_string().split("#/components/schemas/").skip(1) {
        let name = reference.split('"').next().unwrap_or_default();
        ensure!(openapi["components"]["schemas"][name].is_object(), "{name}");
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_read_only_token_changes_nothing_and_both_tokens_are_reloaded() -> Result<()> {
    let all = Members::named(&["a"])?;
    fs::write(
        all.folder().join("read-token"),
        format!("\u{feff}{READ_TOKEN}\r\n"),
    )?;
    let mut node = Node::prepare(all.member(0))?;
    set(
        &mut node,
        &format!(
            "admin.read_token_file={}",
            all.folder().join("read-token").display()
        ),
    );
    node.launch()?;
    discovers(&node, 1)?;
    let reader = with_token(&node, READ_TOKEN);
    ensure!(reader.can_stop().await?.safe && reader.metrics().await?.status == 200);
    for (status, text) in [
        refusal(reader.drain(DrainRequest::default()).await)?,
        refusal(reader.undrain().await)?,
        refusal(reader.bootstrap(&BootstrapRequest::default()).await)?,
    ] {
        ensure!(status == 403 && text.contains("read-only"), "{text}");
    }
    ensure!(!reader.status().await?.draining);

    fs::write(all.folder().join("token"), "short")?;
    node.wait_for_log("at least 16 bytes")?;
    fs::write(
        all.folder().join("read-token"),
        "another token for monitoring",
    )?;
    eventually(async || {
        Ok(with_token(&node, "another token for monitoring")
            .status()
            .await?)
    })
    .await?;
    ensure!(refusal(reader.status().await)?.0 == 401);
    admin(&node).undrain().await?;
    ensure!(node.log().matches("line of admin.token_file").count() == 1);

    fs::write(all.folder().join("token"), "another token of an operator")?;
    eventually(async || {
        Ok(with_token(&node, "another token of an operator")
            .status()
            .await?)
    })
    .await?;
    ensure!(refusal(admin(&node).undrain().await)?.0 == 401);
    Ok(())
}
