//! Renders the assumptions, the unit costs and the results of `bench capacity` as Markdown tables.

use chatd_core::replication::topology::MoveLimits;

use super::{
    costs::Costs,
    features::{CHANNEL_MEMBERS, CHANNEL_ONLINE, CONTACTS},
    model::{
        Assumptions, CACHED_HOURS, GIB, HEARTBEAT_SECONDS, MAX_UTILIZATION, PURGE_DAYS, Sizing,
        USER_BYTES, WRITE_AMPLIFICATION,
    },
    planner::Planned,
};

/// All tables. `plans` has the planner's result for each change from one number of nodes to another.
pub(super) fn render(
    given: &Assumptions,
    costs: &Costs,
    sizing: &Sizing,
    plans: &[(usize, usize, Planned)],
) -> String {
    let tables = [
        cluster(given, sizing),
        resources(sizing),
        cpu(sizing),
        assumptions(given),
        unit_costs(costs),
        planner(given, plans),
    ];
    tables.join("\n")
}

/// A section with one table. The cells of a row are separated by ` | `.
fn table(heading: &str, intro: &str, head: &str, rows: impl IntoIterator<Item = String>) -> String {
    let rule = vec!["---"; head.split(" | ").count()].join(" | ");
    let rows = [head.to_owned(), rule].into_iter().chain(rows);
    let rows: Vec<_> = rows.map(|row| format!("| {row} |\n")).collect();
    format!("## {heading}\n\n{intro}\n\n{}", rows.concat())
}

/// Three significant digits, or all digits before the point.
fn figure(value: f64) -> String {
    let decimals = usize::from(value < 100.0) + usize::from(value < 10.0);
    format!("{value:.decimals$}")
}

fn count(value: f64) -> String {
    let suffixes = [(1e9, "B"), (1e6, "M"), (1e3, "k")].into_iter();
    let mut fitting = suffixes.filter(|(factor, _)| value >= *factor);
    let (factor, suffix) = fitting.next().unwrap_or((1.0, ""));
    format!("{}{suffix}", (value / factor * 10.0).round() / 10.0)
}

fn cluster(given: &Assumptions, sizing: &Sizing) -> String {
    let (nodes, shards) = (sizing.nodes as f64, f64::from(given.shards));
    let per_node = sizing.stored_bytes / nodes;
    let hours = per_node / MoveLimits::DEFAULT.bytes_per_second as f64 / 3_600.0;
    let rows = [
        format!("Nodes | {}, in three zones", sizing.nodes),
        format!(
            "Each node | {} cores, {} GiB of memory, {} GB of disk at {} MB/s and {} IOPS, {} Gbit/s",
            given.cores,
            given.memory_gib,
            given.disk_gb,
            given.disk_mb_per_second,
            count(given.disk_iops.into()),
            given.network_gbit
        ),
        format!(
            "Inbox events | {} a day, {} a second at the peak",
            count(sizing.events_per_day),
            count(sizing.peak_events_per_second)
        ),
        format!(
            "Connections of a node | {}, or {} while a zone is down",
            count(given.connections as f64 / nodes),
            count(given.connections as f64 / nodes * 1.5)
        ),
        format!(
            "Shards | {}, of {} GB each",
            given.shards,
            figure(sizing.stored_bytes / 3.0 / shards / 1e9)
        ),
        format!(
            "Replacing a node at the default bandwidth limit | {} GB in {} hours",
            figure(per_node / 1e9),
            figure(hours)
        ),
    ];
    let intro = format!(
        "This cluster serves {} daily users, {} connections and {} messages a day.",
        count(given.users as f64),
        count(given.connections as f64),
        count(given.messages as f64)
    );
    table("Result", &intro, "Figure | Value", rows)
}

fn resources(sizing: &Sizing) -> String {
    let rows = sizing.resources.iter().map(|it| {
        let per_node = it.demand / sizing.nodes as f64;
        format!(
            "{} | {} {unit} | {} {unit} | {:.0} % | {}",
            it.name,
            figure(it.demand),
            figure(per_node),
            100.0 * per_node / it.supply,
            it.nodes,
            unit = it.unit
        )
    });
    let intro =
        "The resource that needs the most nodes decides. The figures are those of the peak.";
    let head = "Resource | Cluster | One node | Utilization | Nodes that it needs";
    table("Resources", intro, head, rows)
}

fn cpu(sizing: &Sizing) -> String {
    let rows = sizing
        .cores
        .map(|(work, cores)| format!("{work} | {}", figure(cores)));
    let intro = "The cluster's CPU at the peak goes to this work.";
    table("CPU", intro, "Work | Cores", rows)
}

fn assumptions(given: &Assumptions) -> String {
    let rows = [
        "Text of a message | as in the replay corpus | fixed".to_owned(),
        format!(
            "Group messages | {} %, to {} members | `--group-percent`, `--group-members`",
            given.group_percent, given.group_members
        ),
        format!(
            "A user's day | {} connects and {} history pages | `--connects`, `--pages`",
            given.connects, given.pages
        ),
        format!(
            "A user also gets | {} channel messages and {} pushes | `--channel-messages`, `--pushes`",
            given.channel_messages, given.pushes
        ),
        format!("Presence | every connect subscribes to {CONTACTS} contacts | fixed"),
        format!(
            "Inboxes that are only on disk | {} % of events, connects and pages | `--cold-percent`",
            given.cold_percent
        ),
        format!("Purge rounds | rewrite all data every {PURGE_DAYS} days | fixed"),
        format!(
            "QUIC connections | {} % | `--quic-percent`",
            given.quic_percent
        ),
        format!("Heartbeat of a connection | every {HEARTBEAT_SECONDS} s | fixed"),
        format!("Peak rate | {} × the daily average | `--peak`", given.peak),
        format!(
            "Retention | {} days | `--retention-days`",
            given.retention_days
        ),
        format!("Other rows of a user | {USER_BYTES} bytes | fixed"),
        format!("Writes of a stored byte by flushes and merges | {WRITE_AMPLIFICATION} | fixed"),
        format!("Page cache | the messages of {CACHED_HOURS} hours | fixed"),
        format!(
            "Highest utilization, with one zone down | {:.0} % | fixed",
            100.0 * MAX_UTILIZATION
        ),
    ];
    let intro = "These values are assumed and not measured.";
    table("Assumptions", intro, "Assumption | Value | Flag", rows)
}

fn unit_costs(costs: &Costs) -> String {
    let operation = |name: &str, cpu_us: f64, bytes: f64| {
        format!("{name} | {cpu_us:.0} µs of CPU, {bytes:.0} bytes of network")
    };
    let kib = |name: &str, bytes: f64| format!("{name} | {} KiB of memory", figure(bytes / 1024.0));
    let message = format!("Two inbox events, at {:.0} messages a second", costs.rate);
    let cpu = |name: &str, cpu_us: f64| format!("{name} | {cpu_us:.0} µs of CPU");
    let features = &costs.features;
    let channel =
        format!("A delivery in a channel of {CHANNEL_MEMBERS} with {CHANNEL_ONLINE} online");
    let rows = [
        operation(&message, costs.message_cpu_us, costs.message_network_bytes),
        cpu(
            "Two inbox events in a node's busiest thread",
            costs.message_thread_us,
        ),
        format!(
            "Two inbox events on disk | {:.0} bytes written in total, {:.0} bytes stored on each replica",
            costs.message_written_bytes, costs.message_stored_bytes
        ),
        operation(
            "A connect with TLS",
            costs.connect_cpu_us,
            costs.connect_network_bytes,
        ),
        operation(
            "A history page of 50 messages",
            costs.page_cpu_us,
            costs.page_network_bytes,
        ),
        operation("A heartbeat", costs.ping_cpu_us, costs.ping_network_bytes),
        cpu("A presence subscription", features.presence_cpu_us),
        cpu(&channel, features.channel_cpu_us),
        cpu(
            "A webhook, which also stands for a push",
            features.push_cpu_us,
        ),
        cpu(
            "A purge round, for each KB on one replica",
            1e3 * features.purge_cpu_us,
        ),
        format!(
            "An inbox that is only on disk | {:.0} µs more CPU, {} disk reads",
            features.cold_cpu_us,
            figure(features.cold_disk_reads)
        ),
        kib(
            "An idle WebSocket session with TLS",
            costs.websocket_session_bytes,
        ),
        kib("An idle QUIC session", costs.quic_session_bytes),
        format!(
            "A loaded node without sessions | {} GiB of memory",
            figure(costs.node_memory_bytes / GIB)
        ),
    ];
    let build = if cfg!(debug_assertions) {
        "an unoptimised build, which overstates CPU"
    } else {
        "an optimised build"
    };
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    let intro = format!(
        "These costs were measured with {build}, on {cores} cores that the servers and the load share."
    );
    table("Unit costs", &intro, "Unit | Cost", rows)
}

fn planner(given: &Assumptions, plans: &[(usize, usize, Planned)]) -> String {
    let rows = plans.iter().map(|(from, to, it)| {
        let [fewest, most] = it.replicas;
        format!(
            "{from} to {to} | {} ms | {} | {} | {fewest} to {most}",
            figure(it.ms()),
            it.moved,
            it.minimum
        )
    });
    let intro = format!(
        "The planner places {} shards with three replicas.",
        given.shards
    );
    let head = "Nodes | Time | Replicas moved | Minimum | Replicas of a node afterwards";
    table("Plans", &intro, head, rows)
}
