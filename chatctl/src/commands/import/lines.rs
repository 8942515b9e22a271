//! Reads records from JSON Lines, in UTF-8 or, after a byte order mark, in UTF-16.

use std::{
    fs::File,
    io::{self, BufRead as _, BufReader, Read},
    path::Path,
};

use encoding_rs_io::DecodeReaderBytesBuilder;
use indicatif::ProgressBar;

use super::{
    plan::Plan,
    record::{Place, cause},
};
use crate::commands::app_move::file::is_for_nodes;
use crate::failure::Failure;

/// The longest line. It holds a channel with the most members, who have the longest names.
const MAX_LINE_BYTES: u64 = 16 << 20;

pub(super) fn read(
    path: &Path,
    is_export: bool,
    plan: &mut Plan<'_>,
    bar: &ProgressBar,
) -> Result<(), Failure> {
    let unreadable = |error: io::Error| Failure::usage(format!("{}: {error}", path.display()));
    let input: Box<dyn Read> = if path == Path::new("-") {
        Box::new(io::stdin())
    } else {
        let file = File::open(path).map_err(unreadable)?;
        bar.set_length(file.metadata().map_err(unreadable)?.len());
        Box::new(bar.wrap_read(file))
    };
    let mut input = BufReader::with_capacity(
        64 << 10,
        DecodeReaderBytesBuilder::new()
            .utf8_passthru(true)
            .strip_bom(true)
            .build(input),
    );
    let (mut place, mut line) = (
        Place {
            file: path.display().to_string(),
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
                return Err(Failure::usage(format!("{place}: a file of `chatctl export` is read twice, and cannot come through a pipe"))
                    .hint("unpack it to a file, and name that"));
            }
            Some(_) => match serde_json::from_slice(text) {
                Ok(record) => plan.add(&place, record)?,
                Err(error) => plan.malformed(&place, &cause(&error))?,
            },
        }
    }
}
