//! Registry and plan as the rows of the system shard have them, for operators.

use chat_core::{command::RegisteredNode, shard::settings, store::ReadRows};
use serde_json::{Value, json};

/// Reads them from a copy of the system shard.
///
/// # Errors
/// Why they are not known here, for people.
pub(super) fn read(system: Option<&impl ReadRows>) -> Result<Value, String> {
    let system = system.ok_or("no copy of shard 0 runs on this node: ask one that has it")?;
    let rows = settings::registry(system).map_err(|error| error.to_string())?;
    let none = "shard 0 has no registry here: it is not applied yet, or the node began alone or with an older version";
    let (registry, plan) = rows.ok_or(none)?;
    let hex = |number: u64| format!("{number:016x}");
    let node = |node: &RegisteredNode| {
        json!({
            "node": hex(node.node), "name": node.name, "zone": node.zone, "version": node.version,
            "peer_address": node.peer_address, "client_address": node.client_address,
            "admin_address": node.admin_address,
        })
    };
    let plan = plan.iter().map(|shard| {
        let voters = shard.voters.iter();
        let voters = voters.map(|it| json!({"node": hex(it.node), "replica": hex(it.replica)}));
        voters.collect::<Value>()
    });
    let nodes: Value = registry.nodes.iter().map(node).collect();
    Ok(json!({"name": registry.name, "nodes": nodes, "plan": plan.collect::<Value>()}))
}
