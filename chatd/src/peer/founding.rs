//! Makes a cluster of new data directories on one machine: each gets its number and key, and then all of
//! them the same record. What was cut off in the middle is done again by the next start.

use std::net::SocketAddr;

use chat_core::placement::plan::plan;

use super::record::{Member, Record, RecordError};
use crate::folder::Folder;

/// In every certificate.
const NAME: &str = "chatd-peer";
const NODE: &str = "NODE";

/// Founds a cluster of these nodes, with the addresses at which they listen for each other, unless
/// that was done before.
///
/// # Errors
/// [`RecordError`], also if it was founded with other nodes or addresses.
pub(crate) fn found(
    nodes: &[(Folder, SocketAddr)],
    shards: u16,
    copies: u16,
) -> Result<(), RecordError> {
    let mut known = None;
    for (folder, _) in nodes {
        let record = Record::read(folder)?;
        if let (Some(record), Some(known)) = (&record, &known)
            && record != known
        {
            return Err(RecordError::wrong(folder, "it is of another cluster"));
        }
        known = known.or(record);
    }
    let record = match known {
        Some(record) => {
            let addresses = record.nodes.iter().map(|member| member.address.clone());
            if !addresses.eq(nodes.iter().map(|(_, address)| address.to_string())) {
                let other = format!(
                    "it was founded with {} nodes at other ports: start it with the same --nodes and --listen",
                    record.nodes.len()
                );
                return Err(RecordError::wrong(&nodes[0].0, &other));
            }
            record
        }
        None => {
            let members = nodes.iter().map(|(folder, address)| join(folder, *address));
            let members = members.collect::<Result<Vec<_>, _>>()?;
            let zones = vec![""; members.len()];
            let placement = plan(&zones, usize::from(shards) + 1, copies.into());
            Record::new("dev".into(), shards, members, placement)
        }
    };
    for (folder, _) in nodes {
        if Record::read(folder)?.is_some() {
            continue;
        }
        if !record.has(folder)? {
            let forgotten = "this node's data is gone, and the others count on what it had \
                             acknowledged: put the directory back as it was, or found a new cluster \
                             in another one";
            return Err(RecordError::wrong(folder, forgotten));
        }
        record.write(folder)?;
    }
    Ok(())
}

/// A node of its own number, with a key that nobody else has.
fn join(folder: &Folder, address: SocketAddr) -> Result<Member, RecordError> {
    let made = rcgen::generate_simple_self_signed(vec![NAME.to_owned()]);
    let made = made.map_err(|error| RecordError::wrong(folder, &error.to_string()))?;
    let node = format!("{:016x}", rand::random::<u64>().max(1));
    folder.replace(NODE, format!("{node}\n").as_bytes())?;
    Record::write_key(folder, &made.signing_key.serialize_pem())?;
    Ok(Member {
        node,
        address: address.to_string(),
        certificate: Some(made.cert.pem()),
        ..Member::default()
    })
}
