//! Reads records from JSON Lines.

use std::io::{self, BufRead as _, BufReader, Read};

use serde_json::Value;

use super::{
    plan::Plan,
    record::{Place, Record, cause},
};
use crate::commands::app_move::file::is_for_nodes;
use crate::failure::Failure;

/// The longest line. It holds a channel with the most members, who have the longest names.
const MAX_LINE_BYTES: u64 = 16 << 20;

pub(super) fn read(
    input: impl Read,
    file: String,
    is_export: bool,
    plan: &mut Plan<'_>,
) -> Result<(), Failure> {
    let unreadable = |error: io::Error| Failure::usage(format!("{file}: {error}"));
    let mut input = BufReader::with_capacity(64 << 10, input);
    let (mut place, mut line) = (
        Place {
            file: file.clone(),
            line: 0,
        },
        Vec::new(),
    );
    loop {
        line.clear();
        place.line += 1;
        match input
            .by_ref()
            .take(MAX_LINE_BYTES)
            .read_until(b'\n', &mut line)
            .map_err(unreadable)? as u64
        {
            0 => return Ok(()),
            MAX_LINE_BYTES => {
                return Err(
                    Failure::usage(format!("{place}: a line must be shorter than 16 MiB"))
                        .hint("write one record on each line"),
                );
            }
            _ => {}
        }
        // Files that were concatenated have a byte order mark each.
        let text = line
            .strip_prefix("\u{feff}".as_bytes())
            .unwrap_or(&line)
            .trim_ascii();
        match text.first() {
            None => {}
            Some(b'[') if place.line == 1 => {
                return Err(Failure::usage(format!(
                    "{place}: this is a JSON array, not JSON Lines"
                ))
                .hint("convert it with `jq -c '.[]'`, or name the whole Slack export"));
            }
            Some(0x1f) if place.line == 1 => {
                return Err(Failure::usage(format!("{place}: the file is compressed"))
                    .hint("use `zcat FILE | chatctl import -`"));
            }
            // The command has counted what an export loses with these lines.
            Some(_) if is_export && is_for_nodes(text) => {}
            Some(_) if place.line == 1 && is_for_nodes(text) => {
                return Err(Failure::usage(format!(
                    "{place}: this file of `chatctl export` is damaged, or comes through a pipe"
                ))
                .hint("name the file as the export has written it"));
            }
            Some(_) => match serde_json::from_slice(text) {
                Ok(Record::Group(mut group)) if group.members.is_empty() => {
                    // A record that only introduces its messages says nothing about the members.
                    let fields: Value = serde_json::from_slice(text).unwrap_or_default();
                    group.replace &= !(fields["members"].is_null() && fields["replace"].is_null());
                    plan.add(&place, Record::Group(group))?;
                }
                Ok(record) => plan.add(&place, record)?,
                Err(error) => plan.malformed(&place, &cause(&error))?,
            },
        }
    }
}
