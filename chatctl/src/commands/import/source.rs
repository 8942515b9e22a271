//! Recognizes the format of an input, and gives each of its files to the reader of that format.

use std::{
    fs::File,
    io::{self, Read},
    path::Path,
};

use encoding_rs_io::DecodeReaderBytesBuilder;
use indicatif::ProgressBar;
use serde_json::{Map, Value};

use super::{
    export::{Export, has_extension},
    lines,
    plan::Plan,
    sendbird,
    service::{Archive, Service},
    slack, stream,
};
use crate::{failure::Failure, output};

/// The start of a file, from which its format is recognized.
const HEAD_BYTES: u64 = 256 << 10;
/// The levels of zip files that are opened within the input.
const MAX_NESTING: usize = 2;
/// The most files that are named when they are left out.
const MAX_NAMED: usize = 20;
/// The fields that only one service has. The first of them in a file decides, because custom data can have any.
const MARKERS: [(&str, Service); 11] = [
    ("channel_url", Service::Sendbird),
    ("active_users", Service::Sendbird),
    ("group_channels", Service::Sendbird),
    ("open_channels", Service::Sendbird),
    ("has_ever_logged_in", Service::Sendbird),
    ("cid", Service::Stream),
    ("channel_role", Service::Stream),
    ("latest_reactions", Service::Stream),
    ("online", Service::Stream),
    ("item", Service::Stream),
    ("payload", Service::Stream),
];

/// An input whose format is known.
pub(super) enum Source {
    Slack(Export),
    /// A folder or a zip file of Stream Chat or Sendbird.
    Files(Export),
    /// JSON Lines, or one file of Stream Chat or Sendbird.
    File(Text<'static>),
}

/// The text of a file, in UTF-8.
pub(super) struct Text<'a> {
    pub(super) name: String,
    service: Option<Service>,
    pub(super) input: Box<dyn Read + 'a>,
}

impl<'a> Text<'a> {
    fn open(name: String, bytes: impl Read + 'a) -> Result<Self, Failure> {
        let mut input = DecodeReaderBytesBuilder::new()
            .utf8_passthru(true)
            .strip_bom(true)
            .build(bytes);
        let mut head = Vec::new();
        (input.by_ref().take(HEAD_BYTES).read_to_end(&mut head))
            .map_err(|error| Failure::usage(format!("{name}: {error}")))?;
        Ok(Self {
            name,
            service: recognize(&String::from_utf8_lossy(&head)),
            input: Box::new(io::Cursor::new(head).chain(input)),
        })
    }

    /// Returns whether the file has any record.
    fn read(self, archive: &mut Archive, plan: &mut Plan<'_>) -> Result<bool, Failure> {
        match archive.service {
            Service::Stream => stream::read(self.input, &self.name, archive, plan),
            Service::Sendbird => sendbird::read(self.input, &self.name, archive, plan),
        }
    }
}

/// The service that has written a file with this start. Invalid JSON does not prevent that, so that its reader names it.
fn recognize(head: &str) -> Option<Service> {
    let first = head.trim_start().lines().next()?;
    if serde_json::from_str(first).is_ok_and(|it| is_own_record(&it)) {
        return None;
    }
    let found = MARKERS.iter().filter_map(|(field, service)| {
        let quoted = format!("\"{field}\"");
        let mut places = head.match_indices(&quoted).map(|it| it.0);
        let at = places.find(|at| head[at + quoted.len()..].trim_start().starts_with(':'))?;
        Some((at, *service))
    });
    found.min_by_key(|it| it.0).map(|it| it.1)
}

/// Whether a line is a record of JSON Lines. A line of Stream Chat has only its `type` and an object.
fn is_own_record(line: &Map<String, Value>) -> bool {
    let own = ["name", "from", "user", "id"];
    let is_name = |field| line.get(field).is_some_and(|it| !it.is_object());
    line.contains_key("type") && !line.contains_key("cid") && own.into_iter().any(is_name)
}

fn refuse_csv(name: &str) -> Failure {
    Failure::usage(format!("{name}: CSV cannot be imported"))
        .hint("request the export again with the format `json`")
}

impl Source {
    pub(super) fn open(path: &Path, bar: &ProgressBar) -> Result<Self, Failure> {
        if let Some(mut export) = Export::open(path)? {
            // A file of another service can have the name of one of Slack's lists.
            for name in slack::find_lists(&export) {
                let text = Text::open(export.display(&name), export.reader(&name)?)?;
                if text.service.is_none() {
                    drop(text);
                    return Ok(Self::Slack(export));
                }
            }
            return Ok(Self::Files(export));
        }
        let name = path.display().to_string();
        if has_extension(&name, &["csv"]) {
            return Err(refuse_csv(&name));
        }
        if path == Path::new("-") {
            return Text::open(name, io::stdin()).map(Self::File);
        }
        let unreadable = |error: io::Error| Failure::usage(format!("{name}: {error}"));
        let file = File::open(path).map_err(unreadable)?;
        bar.set_length(file.metadata().map_err(unreadable)?.len());
        Text::open(name, bar.wrap_read(file)).map(Self::File)
    }
}

/// Reads one file. `earlier_history` is the value of that option.
pub(super) fn read_file(
    text: Text<'_>,
    earlier_history: Option<bool>,
    plan: &mut Plan<'_>,
) -> Result<(), Failure> {
    let Some(service) = text.service else {
        return lines::read(text.input, text.name, false, plan);
    };
    let mut archive = Archive::new(service);
    text.read(&mut archive, plan)?;
    archive.finish(earlier_history, plan)
}

/// Reads all files of a folder or a zip file as one export.
pub(super) fn read_files(
    mut export: Export,
    earlier_history: Option<bool>,
    plan: &mut Plan<'_>,
    bar: &ProgressBar,
) -> Result<(), Failure> {
    let mut service = None;
    visit(
        &mut export,
        MAX_NESTING,
        &ProgressBar::hidden(),
        &mut |text| {
            match (service, text.service) {
                (Some(first), Some(other)) if first != other => {
                    let mixed = format!(
                        "{} is from {other}, and other files are from {first}",
                        text.name
                    );
                    return Err(
                        Failure::usage(mixed).hint("import each service from its own folder")
                    );
                }
                _ => service = service.or(text.service),
            }
            Ok(())
        },
    )?;
    let Some(service) = service else {
        let unknown = format!(
            "{} is not an export of Slack, Stream Chat or Sendbird",
            export.display("")
        );
        return Err(Failure::usage(unknown)
            .hint("a Slack export has a channels.json; for JSON Lines, name the file"));
    };
    let (mut archive, mut unread) = (Archive::new(service), 0);
    bar.set_length(export.all_files().map(|it| it.1).sum());
    let others = visit(&mut export, MAX_NESTING, bar, &mut |text| {
        let name = text.name.clone();
        if !text.read(&mut archive, plan)? {
            unread += 1;
            if unread <= MAX_NAMED {
                bar.suspend(|| output::remark(&format!("{name} has no record of {service}")));
            }
        }
        Ok(())
    })?;
    for name in others.iter().take(MAX_NAMED) {
        bar.suspend(|| {
            output::remark(&format!(
                "{name} is not read: it is no .json, .jsonl or .zip file"
            ))
        });
    }
    plan.counts.leave_out("JSON files", unread);
    plan.counts.leave_out("files of other types", others.len());
    archive.finish(earlier_history, plan)
}

/// Opens each JSON file of an export, and of the zip files in it. Returns the names of the other files.
fn visit(
    export: &mut Export,
    nesting: usize,
    bar: &ProgressBar,
    each: &mut dyn FnMut(Text<'_>) -> Result<(), Failure>,
) -> Result<Vec<String>, Failure> {
    let mut others = Vec::new();
    for (name, bytes) in export.all_files().collect::<Vec<_>>() {
        let shown = export.display(&name);
        if has_extension(&name, &["json", "jsonl", "ndjson"]) {
            each(Text::open(shown, export.reader(&name)?)?)?;
        } else if has_extension(&name, &["csv"]) {
            return Err(refuse_csv(&shown));
        } else if has_extension(&name, &["zip"]) && nesting > 0 {
            let mut inner = export.open_zip(&name)?;
            others.extend(visit(
                &mut inner,
                nesting - 1,
                &ProgressBar::hidden(),
                each,
            )?);
        } else if has_extension(&name, &["zip", "gz", "tgz"]) {
            return Err(Failure::usage(format!("{shown} is compressed")).hint("unpack it first"));
        } else {
            others.push(shown);
        }
        bar.inc(bytes);
    }
    Ok(others)
}
