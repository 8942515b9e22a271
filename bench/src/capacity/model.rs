//! The arithmetic from a workload and the unit costs to the size of a cluster. docs/operations/capacity.md explains it.

use super::costs::Costs;
use crate::stored::parse_size;

const SECONDS_PER_DAY: f64 = 86_400.0;
pub(super) const GIB: f64 = (1_u64 << 30) as f64;
/// One replica of each shard is in each zone.
const ZONES: usize = 3;
const REPLICAS: f64 = ZONES as f64;
/// A direct message is an event in the inboxes of its receiver and its sender.
const EVENTS_PER_DIRECT_MESSAGE: f64 = 2.0;
/// The share of each resource that may be used at the peak while one zone is down.
pub(super) const MAX_UTILIZATION: f64 = 0.7;
/// The assumed rows of a user that are no messages: profile, devices and cursors.
pub(super) const USER_BYTES: f64 = 2_048.0;
/// The assumed number of times that flushes and merges write a stored byte.
pub(super) const WRITE_AMPLIFICATION: f64 = 4.0;
/// The page cache should hold the messages of this many hours.
pub(super) const CACHED_HOURS: f64 = 2.0;
pub(super) const HEARTBEAT_SECONDS: f64 = 25.0;
/// A quarter of the default of `erase.deadline_s`.
pub(super) const PURGE_DAYS: f64 = 7.5;

/// The workload, and the machine of one node.
#[derive(clap::Args)]
pub(super) struct Assumptions {
    /// Daily active users.
    #[arg(long, value_name = "SIZE", value_parser = parse_size, default_value = "100M")]
    pub(super) users: u64,
    /// Concurrent connections at the peak.
    #[arg(long, value_name = "SIZE", value_parser = parse_size, default_value = "2M")]
    pub(super) connections: u64,
    /// Messages a day.
    #[arg(long, value_name = "SIZE", value_parser = parse_size, default_value = "1000M")]
    pub(super) messages: u64,
    /// The percentage of messages that go to a group.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(..=100))]
    pub(super) group_percent: u32,
    /// The members of an average group message's group.
    #[arg(long, default_value_t = 8)]
    pub(super) group_members: u32,
    /// Connections that a user opens in a day.
    #[arg(long, default_value_t = 5)]
    pub(super) connects: u32,
    /// History pages that a user reads in a day.
    #[arg(long, default_value_t = 5)]
    pub(super) pages: u32,
    /// Messages of channels that a user gets in a day while online.
    #[arg(long, default_value_t = 5)]
    pub(super) channel_messages: u32,
    /// Pushes and webhooks for a user in a day.
    #[arg(long, default_value_t = 5)]
    pub(super) pushes: u32,
    /// The percentage of inbox events, connects and history pages that find their inbox only on disk.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(..=100))]
    pub(super) cold_percent: u32,
    /// The percentage of connections that use QUIC.
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u32).range(..=100))]
    pub(super) quic_percent: u32,
    /// The peak rate as a multiple of the daily average.
    #[arg(long, default_value_t = 3, value_parser = at_least_one())]
    pub(super) peak: u32,
    /// How long messages are kept.
    #[arg(long, default_value_t = 30, value_parser = at_least_one())]
    pub(super) retention_days: u32,
    /// The number of shards of the modelled cluster. The unit costs are measured with 64.
    #[arg(long, default_value_t = 1_024, value_parser = clap::value_parser!(u16).range(1..4_096))]
    pub(super) shards: u16,
    /// The cores of a node.
    #[arg(long, default_value_t = 8, value_parser = at_least_one())]
    pub(super) cores: u32,
    /// The memory of a node, in GiB.
    #[arg(long, default_value_t = 32, value_parser = at_least_one())]
    pub(super) memory_gib: u32,
    /// The disk of a node, in GB.
    #[arg(long, default_value_t = 4_000, value_parser = at_least_one())]
    pub(super) disk_gb: u32,
    /// The write throughput of that disk, in MB a second.
    #[arg(long, default_value_t = 500, value_parser = at_least_one())]
    pub(super) disk_mb_per_second: u32,
    /// The random reads of that disk in a second.
    #[arg(long, default_value_t = 50_000, value_parser = at_least_one())]
    pub(super) disk_iops: u32,
    /// The network of a node, in Gbit a second in each direction.
    #[arg(long, default_value_t = 10, value_parser = at_least_one())]
    pub(super) network_gbit: u32,
}

fn at_least_one() -> clap::builder::RangedI64ValueParser<u32> {
    clap::value_parser!(u32).range(1..)
}

/// One resource of the cluster.
pub(super) struct Resource {
    pub(super) name: &'static str,
    pub(super) unit: &'static str,
    /// What the workload needs at its peak.
    pub(super) demand: f64,
    /// What a node has for it.
    pub(super) supply: f64,
    /// The nodes that this resource alone requires.
    pub(super) nodes: usize,
}

/// The size of a cluster.
pub(super) struct Sizing {
    pub(super) events_per_day: f64,
    pub(super) peak_events_per_second: f64,
    /// Of all replicas.
    pub(super) stored_bytes: f64,
    /// The cores that each kind of work takes at the peak.
    pub(super) cores: [(&'static str, f64); 9],
    pub(super) resources: [Resource; 7],
    pub(super) nodes: usize,
}

/// Computes the cluster for a workload.
pub(super) fn size(given: &Assumptions, costs: &Costs) -> Sizing {
    let (users, connections) = (given.users as f64, given.connections as f64);
    let in_groups = f64::from(given.group_percent) / 100.0;
    // A group message is an event at the group's home, and one in the inbox of each member.
    let events_per_message = (1.0 - in_groups) * EVENTS_PER_DIRECT_MESSAGE
        + in_groups * (f64::from(given.group_members) + 1.0);
    let events_per_day = given.messages as f64 * events_per_message;
    let at_peak = |per_day: f64| per_day / SECONDS_PER_DAY * f64::from(given.peak);
    // The measured costs are those of two events, as in a direct message.
    let messages_per_day = events_per_day / EVENTS_PER_DIRECT_MESSAGE;
    let messages = at_peak(messages_per_day);
    let connects = at_peak(users * f64::from(given.connects));
    let pages = at_peak(users * f64::from(given.pages));
    let pings = connections / HEARTBEAT_SECONDS;

    let network_bytes = messages * costs.message_network_bytes
        + connects * costs.connect_network_bytes
        + pages * costs.page_network_bytes
        + pings * costs.ping_network_bytes;
    let stored_per_message = REPLICAS * costs.message_stored_bytes;
    let stored_bytes = messages_per_day * f64::from(given.retention_days) * stored_per_message
        + users * USER_BYTES * REPLICAS;
    let purged_bytes = stored_bytes / PURGE_DAYS / SECONDS_PER_DAY;
    let written_bytes = purged_bytes
        + messages * (costs.message_written_bytes + WRITE_AMPLIFICATION * stored_per_message);
    // The measured cost is that of all replicas, and only the leader reads for a connect or a page.
    let reads = at_peak(events_per_day) + (connects + pages) / REPLICAS;
    let cold = reads * f64::from(given.cold_percent) / 100.0;
    let (features, per_user) = (&costs.features, |count| at_peak(users * f64::from(count)));
    let cores = [
        ("Messages", messages * costs.message_cpu_us),
        ("Connects", connects * costs.connect_cpu_us),
        ("History pages", pages * costs.page_cpu_us),
        ("Heartbeats", pings * costs.ping_cpu_us),
        // Idle subscriptions cost at most as much as the heartbeats of their sessions.
        (
            "Presence",
            connects * features.presence_cpu_us + pings * costs.ping_cpu_us,
        ),
        (
            "Channels",
            per_user(given.channel_messages) * features.channel_cpu_us,
        ),
        ("Pushes", per_user(given.pushes) * features.push_cpu_us),
        ("Purges", purged_bytes / REPLICAS * features.purge_cpu_us),
        ("Cold reads", cold * features.cold_cpu_us),
    ]
    .map(|(work, us)| (work, us / 1e6));
    let cpu = cores.iter().map(|(_, cores)| cores).sum();
    let quic = f64::from(given.quic_percent) / 100.0;
    let session_bytes =
        quic * costs.quic_session_bytes + (1.0 - quic) * costs.websocket_session_bytes;
    let cached_bytes = messages_per_day * CACHED_HOURS / 24.0 * stored_per_message;
    let memory_bytes = connections * session_bytes + cached_bytes;

    // The load of a lost zone moves to the other two, but its replicas stay where they are.
    let resource = |name, unit, demand: f64, supply: f64, zones: usize| Resource {
        name,
        unit,
        demand,
        supply,
        nodes: ZONES * whole(demand / (supply * MAX_UTILIZATION) / zones as f64),
    };
    let memory = f64::from(given.memory_gib) - costs.node_memory_bytes / GIB;
    let (disk, disk_rate) = (
        f64::from(given.disk_gb) / 1e3,
        given.disk_mb_per_second.into(),
    );
    let network = given.network_gbit.into();
    let resources = [
        resource("CPU", "cores", cpu, given.cores.into(), 2),
        resource("Memory", "GiB", memory_bytes / GIB, memory.max(0.1), 2),
        resource("Disk space", "TB", stored_bytes / 1e12, disk, 3),
        resource("Disk writes", "MB/s", written_bytes / 1e6, disk_rate, 3),
        resource(
            "Disk reads",
            "IOPS",
            cold * features.cold_disk_reads,
            given.disk_iops.into(),
            3,
        ),
        resource("Network", "Gbit/s", network_bytes * 8e-9, network, 2),
        resource(
            "Busiest thread",
            "cores",
            messages * REPLICAS * costs.message_thread_us / 1e6,
            1.0,
            2,
        ),
    ];
    Sizing {
        events_per_day,
        peak_events_per_second: at_peak(events_per_day),
        stored_bytes,
        cores,
        nodes: resources.iter().map(|it| it.nodes).fold(ZONES, usize::max),
        resources,
    }
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "a small positive number of nodes"
)]
fn whole(nodes: f64) -> usize {
    nodes.ceil().max(1.0) as usize
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::capacity::features::Features;

    #[derive(Parser)]
    struct Flags {
        #[command(flatten)]
        given: Assumptions,
    }

    const COSTS: Costs = Costs {
        rate: 0.0,
        message_cpu_us: 400.0,
        message_thread_us: 0.0,
        message_network_bytes: 0.0,
        message_written_bytes: 0.0,
        message_stored_bytes: 700.0,
        connect_cpu_us: 0.0,
        connect_network_bytes: 0.0,
        ping_cpu_us: 0.0,
        ping_network_bytes: 0.0,
        page_cpu_us: 0.0,
        page_network_bytes: 0.0,
        websocket_session_bytes: 0.0,
        quic_session_bytes: 0.0,
        node_memory_bytes: 0.0,
        features: Features {
            presence_cpu_us: 0.0,
            channel_cpu_us: 0.0,
            push_cpu_us: 0.0,
            purge_cpu_us: 0.0,
            cold_cpu_us: 0.0,
            cold_disk_reads: 0.0,
        },
    };

    /// 3.4B events cost as much as 1.7B direct messages: 23.6 cores at the peak, and 107.7 TB in 30 days.
    #[test]
    fn the_scarcest_resource_decides_and_each_zone_gets_equally_many_nodes() {
        let nodes = |flags: &[&str]| {
            let sizing = size(
                &Flags::parse_from([&["bench"], flags].concat()).given,
                &COSTS,
            );
            let [cpu, _, disk, ..] = &sizing.resources;
            [cpu.nodes, disk.nodes, sizing.nodes]
        };
        assert_eq!(nodes(&[]), [9, 39, 39]);
        assert_eq!(nodes(&["--retention-days=1", "--cores=2"]), [27, 3, 27]);
    }

    /// At the peak the replicas apply 177,083 messages a second, which take 8.9 cores of such threads.
    #[test]
    fn more_cores_do_not_help_a_busy_thread() {
        let given = Flags::parse_from([
            "bench",
            "--retention-days=1",
            "--cores=64",
            "--memory-gib=256",
        ])
        .given;
        let costs = Costs {
            message_thread_us: 50.0,
            ..COSTS
        };
        assert_eq!([COSTS, costs].map(|it| size(&given, &it).nodes), [3, 21]);
    }

    /// At the peak there are 17,361 connects, pushes and channel messages a second each, and 25,926 cold reads.
    /// A round reads 35.9 TB in 648,000 s.
    #[test]
    fn each_feature_adds_its_rate_times_its_cost() {
        let features = Features {
            presence_cpu_us: 1_000.0,
            channel_cpu_us: 100.0,
            push_cpu_us: 200.0,
            purge_cpu_us: 0.1,
            cold_cpu_us: 1_000.0,
            cold_disk_reads: 10.0,
        };
        let given = Flags::parse_from(["bench"]).given;
        let sizing = size(&given, &Costs { features, ..COSTS });
        let cores = sizing.cores.map(|(_, cores)| format!("{cores:.1}"));
        assert_eq!(cores[4..], ["17.4", "1.7", "3.5", "5.5", "25.9"]);
        let [cpu, .., reads, _, _] = &sizing.resources;
        assert_eq!([cpu.nodes, reads.nodes], [21, 9]);
    }
}
