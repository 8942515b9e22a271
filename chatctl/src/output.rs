//! All output of `chatctl`: tables and JSON lines on standard output, and remarks and errors on
//! standard error.
//!
//! All text is escaped, because a server or another user may send characters that control the
//! terminal, reverse the writing direction or are invisible ([`is_hidden`]). Text output shows them
//! as `\\u{1b}`. JSON output uses JSON escapes, so a script reads the original text.

use std::{
    io::{IsTerminal, Write},
    time::Duration,
};

use chat_client::{
    DetailedEvent, EventDetails,
    frame::{self, Content, Event, content, event::What, group_change::Kind as Change},
    ids::{ConversationId, MsgId},
};
use comfy_table::{ContentArrangement, Table, presets};
use indicatif::{ProgressBar, ProgressStyle};
use jiff::civil;
use serde_json::Value;

use crate::{failure::Failure, options::Format};

/// Prints a table with one title per column.
pub(crate) fn table(titles: &[&str], rows: Vec<Vec<String>>) {
    let mut table = Table::new();
    table
        .load_style(presets::NOTHING)
        .set_content_arrangement(ContentArrangement::Disabled)
        .set_header(titles.iter().map(|title| title.to_uppercase()));
    for row in rows {
        // Cells are escaped before the column widths are computed.
        table.add_row(row.iter().map(|cell| clean(cell)));
    }
    for line in table.lines() {
        // The table has a space before its first column.
        say(line.trim_prefix(' ').trim_end());
    }
}

/// Prints the result of a command as a line or as JSON.
pub(crate) fn result(format: Format, line: &str, value: &Value) {
    match format {
        Format::Json => json(value),
        Format::Table => say(line),
    }
}

/// One JSON value on a line.
pub(crate) fn json(value: &Value) {
    print(&json_line(value));
}

/// Serializes a value with hidden characters escaped. They can occur only inside JSON strings.
fn json_line(value: &Value) -> String {
    use std::fmt::Write as _;
    let mut line = String::new();
    for character in value.to_string().chars() {
        if is_hidden(character) {
            for unit in character.encode_utf16(&mut [0; 2]) {
                write!(line, "\\u{unit:04x}").expect("a string takes what comes");
            }
        } else {
            line.push(character);
        }
    }
    line
}

/// Prints a line on standard output.
pub(crate) fn say(line: &str) {
    print(&clean(line));
}

/// Prints a line on standard error, where it does not disturb scripts.
pub(crate) fn remark(line: &str) {
    print_stderr(&clean(line));
}

/// Writes to standard error, and ignores a closed stream.
fn print_stderr(line: &str) {
    drop(writeln!(std::io::stderr(), "{line}"));
}

/// A writer that escapes log lines and prints them on standard error.
pub(crate) struct Log;

impl Write for Log {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        for line in String::from_utf8_lossy(bytes).lines() {
            print_stderr(&clean(line));
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

/// Prints a line, and exits quietly if the pipe is closed, as after `| head`.
fn print(line: &str) {
    let mut out = std::io::stdout().lock();
    if writeln!(out, "{line}").and_then(|()| out.flush()).is_err() {
        std::process::exit(0);
    }
}

/// Converts a value whose serialization cannot fail.
pub(crate) fn value(of: &impl serde::Serialize) -> Result<Value, Failure> {
    serde_json::to_value(of)
        .map_err(|error| Failure::new(crate::failure::FAILED, error.to_string()))
}

/// Whether a character is invisible, or changes how other characters are displayed.
pub(crate) fn is_hidden(character: char) -> bool {
    character.is_control()
        || matches!(
            character,
            // A hyphen that shows only at a line's end, joiners of graphemes.
            '\u{ad}' | '\u{34f}'
            // Fillers and blanks of scripts that look like nothing, and Mongolian's separators.
            | '\u{115f}' | '\u{1160}' | '\u{17b4}' | '\u{17b5}' | '\u{180b}'..='\u{180f}'
            | '\u{2800}' | '\u{3164}' | '\u{ffa0}'
            // Marks, embeddings, overrides and isolates of the direction of writing.
            | '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{206f}'
            // Of no width; separators of lines; operators that are not seen.
            | '\u{200b}'..='\u{200d}' | '\u{2028}' | '\u{2029}' | '\u{2060}'..='\u{2065}' | '\u{feff}'
            // Annotations, what has no meaning, and marks of shorthand and of music.
            | '\u{70f}' | '\u{fff0}'..='\u{fffb}' | '\u{110bd}' | '\u{110cd}' | '\u{13430}'..='\u{1345f}'
            | '\u{16fe4}' | '\u{1bca0}'..='\u{1bca3}' | '\u{1d159}' | '\u{1d173}'..='\u{1d17a}'
            // Tags, and selectors of variants, which can carry a text of their own.
            | '\u{fe00}'..='\u{fe0f}' | '\u{e0000}'..='\u{e0fff}'
        )
}

/// Whether a variation selector visibly turns the preceding symbol into an emoji, as in ❤️.
const fn makes_picture(before: char, selector: char) -> bool {
    selector == '\u{fe0f}' && matches!(before, '\u{2190}'..='\u{27bf}' | '\u{2900}'..='\u{2bff}')
}

/// Escapes untrusted text into one line. Hidden characters are shown as their code points.
pub(crate) fn clean(text: &str) -> String {
    use std::fmt::Write as _;
    let mut line = String::with_capacity(text.len());
    let mut before = '\0';
    for character in text.chars() {
        let seen = makes_picture(before, character);
        before = character;
        match character {
            '\n' => line.push('⏎'),
            '\t' => line.push(' '),
            selector if seen => line.push(selector),
            hidden if is_hidden(hidden) => {
                write!(line, "\\u{{{:x}}}", u32::from(hidden)).expect("a string takes what comes");
            }
            other => line.push(other),
        }
    }
    line
}

/// Formats a content as one line.
pub(crate) fn content(content: Option<&Content>) -> String {
    match content.and_then(|content| content.kind.as_ref()) {
        Some(content::Kind::Text(text)) => clean(text),
        Some(content::Kind::Media(media)) => {
            let caption = clean(&media.caption);
            format!(
                "[{} {}] {caption}",
                clean(&media.mime_type),
                clean(&media.url)
            )
            .trim_end()
            .to_owned()
        }
        Some(content::Kind::System(system)) => format!("[{}]", clean(&system.text)),
        Some(content::Kind::Custom(custom)) => {
            format!("[{}, {} bytes]", clean(&custom.r#type), custom.data.len())
        }
        Some(content::Kind::Encrypted(encrypted)) => {
            format!("[encrypted, {} bytes]", encrypted.data.len())
        }
        None => "[empty]".to_owned(),
    }
}

/// Formats an event as one line, without its sender.
pub(crate) fn what(event: &Event) -> String {
    match &event.what {
        Some(What::Message(message)) => content(message.content.as_ref()) + &overlay(event),
        Some(What::Operation(it)) => operation(it),
        Some(What::GroupChange(change)) => {
            let names: Vec<_> = change
                .members
                .iter()
                .map(|member| match member.name.as_str() {
                    // Older stored changes carry no names.
                    "" => format!("user {}", member.user),
                    name => clean(name),
                })
                .collect();
            let names = names.join(", ");
            match change.kind() {
                Change::Created => format!("* created the group {}", clean(&change.name)),
                Change::Added if matches!(&change.members[..], [it] if it.user == event.sender) => {
                    "* joined".to_owned()
                }
                Change::Added => format!("* added {names}"),
                Change::Removed => format!("* removed {names}"),
                Change::Left => "* left".to_owned(),
                Change::Renamed => format!("* renamed the group to {}", clean(&change.name)),
                Change::Role => change.members.first().map_or_else(String::new, |member| {
                    format!("* made {names} {}", role(member.role()))
                }),
                Change::Unspecified => match &change.mls {
                    Some(mls) if mls.commit.is_empty() => "* asked for the keys for a device",
                    Some(mls) if mls.reset => "* reset the encryption",
                    Some(_) => "* changed the keys",
                    None => "* changed the permissions or the picture",
                }
                .to_owned(),
            }
        }
        None if event.hidden => "[deleted with its group]".to_owned(),
        None => "[something newer than this chatctl]".to_owned(),
    }
}

/// What operations have added to a message: ` (edited) [👍 2]`.
fn overlay(event: &Event) -> String {
    let edited = (event.edited_ms != 0).then(|| " (edited)".to_owned());
    let reactions = event.reactions.iter();
    let reactions = reactions.map(|it| format!(" [{} {}]", clean(&it.emoji), it.count));
    edited.into_iter().chain(reactions).collect()
}

fn operation(operation: &frame::Operation) -> String {
    use frame::operation::Kind;
    let target = format!("message {}", operation.target);
    match &operation.kind {
        Some(Kind::Edited(it)) if it.content.is_none() => format!("* edited {target}"),
        Some(Kind::Edited(it)) => format!("* edited {target}: {}", content(it.content.as_ref())),
        Some(Kind::Deleted(it)) if it.for_everyone => format!("* deleted {target}"),
        Some(Kind::Deleted(_)) => format!("* deleted {target} from own devices"),
        Some(Kind::Reacted(it)) if it.removed => {
            format!("* took back {} on {target}", clean(&it.emoji))
        }
        Some(Kind::Reacted(it)) => format!("* reacted with {} to {target}", clean(&it.emoji)),
        None => format!("* changed {target}"),
    }
}

pub(crate) const fn role(role: frame::Role) -> &'static str {
    match role {
        frame::Role::Owner => "owner",
        frame::Role::Admin => "admin",
        frame::Role::Member => "member",
        frame::Role::Unspecified => "-",
    }
}

/// `12:34:56 alice: hello`. The conversation's `place` and the message's thread follow the sender.
pub(crate) fn line(event: &Event, details: EventDetails, place: &str) -> String {
    let time = clock(MsgId(event.msg_id).unix_ms());
    format!("{time} {}", sender_and_text(event, details, place))
}

/// Like [`line()`], with the message's id and its date.
pub(crate) fn dated_line(it: &DetailedEvent, place: &str) -> String {
    let (id, text) = (
        it.event.msg_id,
        sender_and_text(&it.event, it.details, place),
    );
    format!("{id} {} {text}", time(MsgId(id).unix_ms()))
}

/// The place and the thread precede the text, so that the text cannot forge them.
fn sender_and_text(event: &Event, details: EventDetails, place: &str) -> String {
    let thread = match details.thread {
        0 => String::new(),
        root => format!(" [thread {root}]"),
    };
    let text = match (&event.what, details.pinned) {
        (Some(What::Operation(it)), Some(true)) => format!("* pinned message {}", it.target),
        (Some(What::Operation(it)), Some(false)) => format!("* unpinned message {}", it.target),
        _ => what(event),
    };
    format!("{}{place}{thread}: {text}", clean(&event.sender_name))
}

/// The sender and the start of an event, for a table's cell.
pub(crate) fn preview(event: &Event) -> String {
    let text: String = what(event).chars().take(40).collect();
    format!("{}: {text}", clean(&event.sender_name))
}

/// `person` or `group`.
pub(crate) const fn kind(conversation: u64) -> &'static str {
    match ConversationId(conversation).group() {
        Some(_) => "group",
        None => "person",
    }
}

/// `2026-01-31 12:34:56Z`.
pub(crate) fn time(unix_ms: u64) -> String {
    // jiff ends with the year 9999, but the calendar repeats every 400 years.
    const CYCLE_MS: u64 = 146_097 * 86_400_000;
    let date = civil::date(1970, 1, 1).at(0, 0, 0, 0) + Duration::from_millis(unix_ms % CYCLE_MS);
    let year = u64::from(date.year().unsigned_abs()) + unix_ms / CYCLE_MS * 400;
    format!("{year}-{}Z", date.strftime("%m-%d %H:%M:%S"))
}

/// `12:34:56`, in UTC.
pub(crate) fn clock(unix_ms: u64) -> String {
    let seconds = unix_ms / 1000 % 86_400;
    format!(
        "{:02}:{:02}:{:02}",
        seconds / 3600,
        seconds / 60 % 60,
        seconds % 60
    )
}

/// A duration in its two largest units, such as `1h 59m`.
pub(crate) fn duration(ms: u64) -> String {
    let seconds = ms / 1_000;
    let parts = [
        (seconds / 86_400, 'd'),
        (seconds / 3_600 % 24, 'h'),
        (seconds / 60 % 60, 'm'),
        (seconds % 60, 's'),
    ];
    let first = parts.iter().position(|(count, _)| *count > 0).unwrap_or(3);
    let shown = parts[first..].iter().take(2);
    let shown = shown.filter(|(count, _)| *count > 0 || seconds == 0);
    let shown: Vec<_> = shown
        .map(|(count, unit)| format!("{count}{unit}"))
        .collect();
    shown.join(" ")
}

/// `1.5 GiB`.
pub(crate) fn bytes(count: u64) -> String {
    const UNITS: [&str; 5] = ["B", "KiB", "MiB", "GiB", "TiB"];
    let mut unit = 0;
    let mut whole = count;
    let mut rest = 0;
    while whole >= 1024 && unit + 1 < UNITS.len() {
        rest = whole % 1024 * 10 / 1024;
        whole /= 1024;
        unit += 1;
    }
    if unit == 0 {
        format!("{whole} B")
    } else {
        format!("{whole}.{rest} {}", UNITS[unit])
    }
}

/// A progress bar of `length` steps on standard error. It is hidden in non-interactive use.
pub(crate) fn bar(format: Format, length: u64, what: &'static str) -> ProgressBar {
    if format == Format::Json || !std::io::stderr().is_terminal() {
        return ProgressBar::hidden();
    }
    let bar = ProgressBar::new(length);
    if let Ok(style) = ProgressStyle::with_template("{msg} {wide_bar} {pos}/{len} {eta}") {
        bar.set_style(style);
    }
    bar.set_message(what);
    bar.enable_steady_tick(Duration::from_millis(200));
    bar
}

/// A progress bar of bytes. Its caller sets the length, the position and the message.
pub(crate) fn byte_bar(format: Format) -> ProgressBar {
    let bar = bar(format, 0, "");
    if let Ok(style) = ProgressStyle::with_template("{wide_bar} {bytes}/{total_bytes}, {msg}") {
        bar.set_style(style);
    }
    bar
}

/// Counts work whose total is not known. It prints the count every five seconds.
pub(crate) struct Progress {
    what: &'static str,
    done: u64,
    shown: std::time::Instant,
}

impl Progress {
    pub(crate) fn new(what: &'static str) -> Self {
        Self {
            what,
            done: 0,
            shown: std::time::Instant::now(),
        }
    }

    pub(crate) fn add(&mut self, count: usize) {
        self.done += count as u64;
        if self.shown.elapsed().as_secs() >= 5 {
            self.shown = std::time::Instant::now();
            remark(&format!("{} {} so far", self.done, self.what));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn dates_are_those_of_the_calendar() {
        for (unix_ms, text) in [
            (0, "1970-01-01 00:00:00Z"),
            (951_782_399_000, "2000-02-28 23:59:59Z"),
            (951_825_600_000, "2000-02-29 12:00:00Z"),
            (1_735_689_600_000, "2025-01-01 00:00:00Z"),
            (4_107_542_399_999, "2100-02-28 23:59:59Z"),
            (u64::MAX, "584556019-04-03 14:25:51Z"),
        ] {
            assert_eq!(time(unix_ms), text);
        }
    }

    #[test]
    fn messages_cannot_control_the_terminal() {
        assert_eq!(
            clean("a\u{1b}[2Jb\r\n\u{202e}c"),
            "a\\u{1b}[2Jb\\u{d}⏎\\u{202e}c"
        );
        assert_eq!(clean("grüße 👋🏽 ❤\u{fe0f}"), "grüße 👋🏽 ❤\u{fe0f}");
        assert_eq!(clean("bob\u{fe0f}"), "bob\\u{fe0f}");
    }

    /// The hidden characters, listed independently of `is_hidden`.
    fn dangerous() -> impl Iterator<Item = char> {
        let ranges: [(u32, u32); 30] = [
            (0x00, 0x1f),
            (0x7f, 0x9f),
            (0xad, 0xad),
            (0x34f, 0x34f),
            (0x61c, 0x61c),
            (0x115f, 0x1160),
            (0x70f, 0x70f),
            (0x1_10bd, 0x1_10bd),
            (0x1_10cd, 0x1_10cd),
            (0x1_3430, 0x1_345f),
            (0x1_6fe4, 0x1_6fe4),
            (0x1_d159, 0x1_d159),
            (0x17b4, 0x17b5),
            (0x180b, 0x180f),
            (0x2800, 0x2800),
            (0x3164, 0x3164),
            (0xfe00, 0xfe0f),
            (0xffa0, 0xffa0),
            (0xfff0, 0xfff8),
            (0x1_bca0, 0x1_bca3),
            (0x1_d173, 0x1_d17a),
            (0x200b, 0x200f),
            (0x2028, 0x202e),
            (0x2060, 0x206f),
            (0xfeff, 0xfeff),
            (0xfff9, 0xfffb),
            (0xe_0000, 0xe_007f),
            (0xe_0100, 0xe_01ef),
            (0xe_0080, 0xe_00ff),
            (0xe_01f0, 0xe_0fff),
        ];
        ranges
            .into_iter()
            .flat_map(|(from, to)| from..=to)
            .filter_map(char::from_u32)
    }

    #[test]
    fn every_hidden_character_is_shown_by_its_number_and_reads_the_same_in_json() {
        let all: HashSet<char> = dangerous().collect();
        for character in &all {
            let character = *character;
            let text = format!("a{character}b\"\\");
            let line = clean(&text);
            assert!(!line.chars().any(is_hidden), "{line:?}");
            assert!(
                character == '\n'
                    || character == '\t'
                    || line.contains(&format!("{:x}", u32::from(character))),
                "{line}"
            );
            let value = serde_json::json!({ text.as_str(): [&text] });
            let line = json_line(&value);
            assert!(!line.chars().any(|at| all.contains(&at)), "{line:?}");
            assert_eq!(serde_json::from_str::<Value>(&line).unwrap(), value);
        }
        assert!(all.len() > 4_000);
        // And nothing else is touched: what people write stays readable.
        for code in 0..=0x2_ffff {
            let Some(character) = char::from_u32(code) else {
                continue;
            };
            assert_eq!(is_hidden(character), all.contains(&character), "{code:x}");
        }
    }

    #[test]
    fn no_other_file_prints() {
        fn sources(folder: &std::path::Path, found: &mut Vec<std::path::PathBuf>) {
            for entry in std::fs::read_dir(folder).unwrap() {
                let path = entry.unwrap().path();
                if path.is_dir() {
                    sources(&path, found);
                } else {
                    found.push(path);
                }
            }
        }
        let mut found = Vec::new();
        sources(
            &std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("src"),
            &mut found,
        );
        assert!(found.len() > 20);
        for path in found.iter().filter(|path| !path.ends_with("output.rs")) {
            let text = std::fs::read_to_string(path).unwrap();
            for way in ["println!", "eprint", "print!(", "stdout().", "stderr()."] {
                assert!(!text.contains(way), "{} has {way}", path.display());
            }
        }
    }

    #[test]
    fn a_change_of_a_group_is_told_by_names_and_by_ids_only_without_them() {
        let reported = |kind: Change, name: &str| {
            what(&Event {
                what: Some(What::GroupChange(frame::GroupChange {
                    kind: kind.into(),
                    members: vec![frame::Member {
                        user: 7,
                        name: name.into(),
                        role: frame::Role::Admin.into(),
                    }],
                    name: "hikers".into(),
                    channel: false,
                    mls: None,
                })),
                ..Event::default()
            })
        };
        for (kind, text) in [
            (Change::Created, "* created the group hikers"),
            (Change::Added, "* added carol"),
            (Change::Removed, "* removed carol"),
            (Change::Left, "* left"),
            (Change::Renamed, "* renamed the group to hikers"),
            (Change::Role, "* made carol admin"),
        ] {
            assert_eq!(reported(kind, "carol"), text);
        }
        assert_eq!(reported(Change::Removed, ""), "* removed user 7");
    }

    #[test]
    fn sizes_are_readable() {
        for (count, text) in [
            (0, "0 B"),
            (1023, "1023 B"),
            (1536, "1.5 KiB"),
            (1 << 30, "1.0 GiB"),
        ] {
            assert_eq!(bytes(count), text);
        }
    }
}
