//! Gathers what a reader of a Slack message saw, in Slack's markup: its text, blocks, attachments and files.

use serde_json::Value;

use super::{Directory, each, text};
use crate::commands::import::plan::Counts;

/// The fields of a block or an attachment that Slack shows, in their order, each with the field of its link.
const SHOWN: [(&str, &str); 23] = [
    ("pretext", ""),
    ("author_name", "author_link"),
    ("label", ""),
    ("title", "title_link"),
    ("title_url", ""),
    ("subtitle", ""),
    ("text", "url"),
    ("body", ""),
    ("description", ""),
    ("fields", ""),
    ("blocks", ""),
    ("child_blocks", ""),
    ("elements", ""),
    ("element", ""),
    ("rows", ""),
    ("accessory", ""),
    ("actions", ""),
    ("placeholder", ""),
    ("options", ""),
    ("alt_text", "image_url"),
    ("video_url", ""),
    ("caption", ""),
    ("footer", ""),
];

/// The whole text of a message. Files are only named, because their URLs need a Slack token.
pub(super) fn gather(entry: &Value, directory: &Directory, counts: &mut Counts) -> String {
    let own = text(entry, &["/text"]).unwrap_or_default();
    let mut lines = vec![own.to_owned()];
    // Slack repeats what a person has typed as rich text.
    let is_new = |it: &&Value| own.is_empty() || it["type"] != "rich_text" || !is_within(it, own);
    let blocks = each(&entry["blocks"]).filter(is_new).map(render);
    lines.extend(blocks.filter(|it| !has_phrase(own, it)));
    for attachment in each(&entry["attachments"]) {
        if text(attachment, &["/author_id"])
            .is_some_and(|id| directory.is_erased(&directory.name(id)))
        {
            counts.leave_out("quotes of erased users", 1);
            continue;
        }
        let source = text(attachment, &["/original_url", "/from_url"]).map(escape_url);
        let is_linked = source.as_ref().is_some_and(|it| own.contains(it.as_str()));
        let is_message = attachment["is_share"] == true || attachment["is_msg_unfurl"] == true;
        if is_linked && !is_message && entry["bot_id"].is_null() {
            counts.leave_out("previews of links", 1);
            continue;
        }
        let mut shown = render(attachment);
        if shown.is_empty() {
            shown = render(&attachment["fallback"]);
        }
        let source = source.filter(|it| !is_linked && !shown.contains(it.as_str()));
        lines.push(shown);
        lines.extend(source.map(|it| format!("<{it}>")));
        lines.extend(each(&attachment["files"]).map(|it| name_file(it, counts)));
    }
    // An old export has a single `file`.
    let is_old = entry["subtype"] == "file_share" && entry["files"].is_null();
    for file in each(&entry["files"]).chain(entry.get("file").filter(|_| is_old)) {
        lines.push(name_file(file, counts));
    }
    join(lines, "\n")
}

fn name_file(file: &Value, counts: &mut Counts) -> String {
    counts.leave_out("files", 1);
    let name = text(file, &["/name", "/title"]).unwrap_or("not exported");
    format!("[file: {}]", escape(name))
}

/// Whether `whole` has this text, and not only within a longer word.
fn has_phrase(whole: &str, phrase: &str) -> bool {
    whole.match_indices(phrase).any(|(at, _)| {
        !whole[..at].ends_with(char::is_alphanumeric)
            && !whole[at + phrase.len()..].starts_with(char::is_alphanumeric)
    })
}

/// Whether a message has text in one of the basic places, which every version of this command reads.
pub(super) fn has_basic_text(entry: &Value) -> bool {
    text(entry, &["/text"]).is_some()
        || each(&entry["blocks"]).any(|it| text(it, &["/text/text"]).is_some())
        || each(&entry["attachments"])
            .filter(|it| it["is_share"] == true || it["from_url"].is_null())
            .any(|it| text(it, &["/text", "/fallback", "/title"]).is_some())
        || each(&entry["files"]).next().is_some()
        || entry["subtype"] == "file_share" && entry.get("file").is_some()
}

/// Whether `whole` has every word of a rich text.
fn is_within(rich: &Value, whole: &str) -> bool {
    let own = text(rich, &["/text", "/url"]).unwrap_or_default();
    let mut words = own.split(|it: char| !it.is_alphanumeric());
    words.all(|it| whole.contains(it)) && each(&rich["elements"]).all(|it| is_within(it, whole))
}

/// The markup of a block, an attachment or a part of one. The JSON parser bounds the depth.
fn render(value: &Value) -> String {
    match value {
        Value::String(markup) => return markup.clone(),
        Value::Number(number) => return number.to_string(),
        Value::Array(parts) => return join(parts.iter().map(render), "\n"),
        Value::Null | Value::Bool(_) => return String::new(),
        Value::Object(_) => {}
    }
    let field = |name: &str| value[name].as_str().unwrap_or_default();
    let elements = || each(&value["elements"]).map(render);
    match field("type") {
        "text" if value["style"]["code"] == true => format!("`{}`", escape(field("text"))),
        "text" | "raw_text" => escape(field("text")),
        "plain_text" | "markdown" => field("text").replace('<', "&lt;"),
        "link" => link(escape(field("text")), field("url")),
        "emoji" => format!(":{}:", field("name")),
        "user" => format!("<@{}>", field("user_id")),
        "channel" => format!("<#{}>", field("channel_id")),
        "usergroup" => format!("@{}", field("usergroup_id")),
        "broadcast" => format!("@{}", field("range")),
        "date" => render(value.get("fallback").unwrap_or(&value["timestamp"])),
        "call" => {
            let part = |pointer| text(&value["call"]["v1"], &[pointer]).unwrap_or_default();
            link(escape(part("/name")), part("/join_url"))
        }
        "table" => {
            let row = |cells| each(cells).map(render).collect::<Vec<_>>().join(" | ");
            join(each(&value["rows"]).map(row), "\n")
        }
        "rich_text_section" => join(elements(), ""),
        "rich_text_quote" => format!("&gt; {}", join(elements(), "")),
        "rich_text_preformatted" => format!("```{}```", join(elements(), "")),
        "rich_text_list" => join(elements().map(|it| format!("• {it}")), "\n"),
        // The `value` of a field is shown, but that of a button or an option is the app's secret.
        "" if value["text"].is_null() && !value["value"].is_null() => {
            join([render(&value["title"]), render(&value["value"])], ": ")
        }
        _ => {
            let parts = SHOWN.map(|(name, target)| link(render(&value[name]), field(target)));
            join(parts, "\n")
        }
    }
}

fn link(label: String, target: &str) -> String {
    match escape_url(target).replace('|', "%7C") {
        target if target.is_empty() => label,
        target if label.is_empty() || label == target => format!("<{target}>"),
        target => format!("{label} (<{target}>)"),
    }
}

/// Slack escapes the ampersands in some addresses, and not in others.
fn escape_url(url: &str) -> String {
    escape(&url.replace("&amp;", "&"))
}

fn escape(text: &str) -> String {
    text.replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
}

fn join(parts: impl IntoIterator<Item = String>, separator: &str) -> String {
    let parts: Vec<_> = parts.into_iter().filter(|it| !it.is_empty()).collect();
    parts.join(separator)
}
