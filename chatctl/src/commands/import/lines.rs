//! Reads records from JSON Lines.

use std::io::{self, BufRead as _, BufReader, Read};

use super::{
    plan::Plan,
    record::{Place, cause},
};
use crate::failure::Failure;

/// The longest line. It holds a channel with the most members, who have the longest names.
const MAX_LINE_BYTES: u64 = 16 << 20;

pub(super) fn read(input: impl Read, file: String, plan: &mut Plan<'_>) -> Result<(), Failure> {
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
            Some(_) => match serde_json::from_slice(text) {
                Ok(record) => plan.add(&place, record)?,
                Err(error) => plan.malformed(&place, &cause(&error))?,
            },
        }
    }
}
