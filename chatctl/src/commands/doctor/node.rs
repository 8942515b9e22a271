//! Checks a node through its admin port: liveness, readiness, disk, version and shards.

use chat_admin::{Cause, ErrorCode, Finding, Overview, Phase};
use chat_client::admin::Admin;

use super::{Report, Verdict, causes, cluster, panicked, upgrade};
use crate::{commands::status, failure::Failure, options::Global};

/// Returns the admin client if the port has answered.
pub(super) async fn look(global: &Global, report: &mut Report) -> Result<Option<Admin>, Failure> {
    let admin = status::admin(global).await?;
    match admin.healthy().await {
        Ok(answer) if answer.status == 200 => report.good("admin port", admin.address()),
        Ok(answer) => report.bad(
            "admin port",
            format!("HTTP {}: {}", answer.status, answer.text.trim()),
            "read the node's log: the node is terminating or hung",
        ),
        Err(error) => {
            report.add(
                "admin port",
                Verdict::Odd,
                error.to_string(),
                "check that the node is running, and that --admin matches its --admin-listen",
            );
            return Ok(None);
        }
    }
    let overview = admin.overview().await;
    let metrics = admin.metrics().await;
    let has_corrupt_segment = metrics
        .as_ref()
        .is_ok_and(|answer| super::segments::any_corrupt(&answer.text));
    let phase = admin.status().await.ok().map(|status| status.phase);
    match admin.readiness().await {
        Ok(answer) if answer.ready => report.good("node is ready", "its shards are served"),
        Ok(answer) => report.bad(
            "node is ready",
            answer.text.trim().to_owned(),
            unready_advice(
                answer.code,
                phase,
                has_corrupt_segment,
                overview.as_ref().ok(),
            ),
        ),
        Err(error) => report.bad("node is ready", error.to_string(), "read the node's log"),
    }
    match overview {
        Ok(cluster) => {
            cluster::look(&cluster, report);
            upgrade::look(&cluster, report);
            own_checks(&cluster, report);
            let is_own = |it: &Finding| it.node.as_ref() == Some(&cluster.local.node);
            let is_new = |it: &Finding| match it.cause {
                Cause::ClockSkew => false,
                Cause::DiskFull => !is_own(it),
                _ => true,
            };
            causes::look(&admin, &cluster, is_new, report).await;
        }
        // The check of readiness has said why such a node has no status.
        Err(_) if matches!(phase, Some(Phase::Removed | Phase::Starting)) => {}
        Err(error) => report.bad(
            "node status",
            error.to_string(),
            "if the admin port needs a token, pass it with --admin-token-file",
        ),
    }
    if let Ok(answer) = metrics {
        ahead_check(&answer.text, report);
        super::segments::look(&answer.text, report);
    }
    Ok(Some(admin))
}

/// The overview is missing without a token, and the code is missing from an older node.
fn unready_advice(
    code: Option<ErrorCode>,
    phase: Option<Phase>,
    has_corrupt_segment: bool,
    overview: Option<&Overview>,
) -> &'static str {
    let is_damaged = |cluster: &Overview| {
        let node = &cluster.local;
        !node.down.is_empty() || node.shards.iter().any(|shard| shard.stopped.is_some())
    };
    if phase == Some(Phase::Removed) {
        "stop the node, and keep its data directory until the cluster is healthy and lacks no messages or files; to use the machine again, start it with a new data directory, and run `chatctl cluster add` against a member"
    } else if overview.is_some_and(causes::is_left_out) {
        causes::LEFT_OUT
    } else if code == Some(ErrorCode::AwaitingBootstrap) || overview.is_some_and(|it| it.joining) {
        "`chatctl cluster nodes` lists the nodes that await bootstrap; see docs/operations/running.md"
    } else if has_corrupt_segment {
        "see \"Corrupt segment\" in docs/operations/troubleshooting.md"
    } else if let Some(cluster) = overview.filter(|it| is_damaged(it)) {
        replica_advice(cluster)
    } else if code == Some(ErrorCode::Draining) {
        "restart the node, or cancel the drain with `chatctl cluster undrain`"
    } else {
        "wait if the node is starting; otherwise the checks below name the cause"
    }
}

fn replica_advice(cluster: &Overview) -> &'static str {
    if cluster.local.last_panic.is_some() {
        "see \"Crash loop\" in docs/operations/troubleshooting.md if the shard has panicked, and \"Corrupt WAL\" otherwise"
    } else if cluster.nodes.len() > 1 {
        "leave the node running: the other replicas repair or rebuild this one"
    } else {
        "stop the node and run `chatctl inspect --verify`"
    }
}

/// Reports devices that were refused because their cursor is ahead of this node.
fn ahead_check(metrics: &str, report: &mut Report) {
    let line = metrics.lines().find(|line| {
        line.starts_with("chatd_connections_closed_total") && line.contains("\"STALE_LEADER\"")
    });
    let refused = line.and_then(|line| line.rsplit(' ').next()?.parse::<f64>().ok());
    if let Some(refused) = refused.filter(|refused| *refused > 0.0) {
        report.bad(
            "devices' cursors",
            format!("{refused} connections had a cursor ahead of this node: STALE_LEADER"),
            "if its data directory was restored from a backup, stop the node and run `chatctl \
             inspect --restored`; otherwise the node has lost data",
        );
    }
}

fn own_checks(cluster: &Overview, report: &mut Report) {
    let node = &cluster.local;
    if node.disk_full {
        report.bad(
            "node takes messages",
            "the disk is full: every send is refused",
            "grow the volume or free space on it: the node accepts messages again once \
             `log.resume_free_bytes` are free (by default 1/16 of the volume, 32 MiB to 512 MiB)",
        );
    } else {
        report.good("node takes messages", "the disk has free space");
    }
    if let Some(failed) = &node.failed {
        report.bad(
            "node's log",
            failed.clone(),
            "a write or sync failed: stop the node, and copy its data directory to a sound disk; a restart recovers what was acknowledged",
        );
    }
    if let Some(version) = Some(&node.version).filter(|version| !version.is_empty()) {
        let own = env!("CARGO_PKG_VERSION");
        if version == own {
            report.good("version", format!("{version}, like this chatctl"));
        } else {
            report.add(
                "version",
                Verdict::Odd,
                format!("the node is {version}, this chatctl is {own}"),
                "use the chatctl of the node's version if the output looks wrong",
            );
        }
    }
    if let Some(last) = &node.last_panic {
        panicked(report, &last.reason, last.unix_ms);
    }
    for down in &node.down {
        report.bad(
            "shard",
            format!("{} is down: {}", down.shard, down.reason),
            replica_advice(cluster),
        );
    }
}
