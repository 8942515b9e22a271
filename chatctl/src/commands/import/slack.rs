//! Reads a Slack export: the lists of users and conversations, and a file for each conversation and day.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use chat_wire::limits::{DISPLAY_NAME_BYTES, EMOJI_BYTES, NAME_BYTES, REACTIONS};
use indicatif::ProgressBar;
use serde_json::{Value, json, value::RawValue};
use unicode_normalization::UnicodeNormalization as _;

use super::{
    export::Export,
    markup,
    plan::{Plan, Terms},
    record::{Group, Message, Name, Place, Reaction, Record, User, cause},
    time::Time,
};
use crate::failure::Failure;

const PUBLIC: &str = "channels.json";
const PRIVATE: &str = "groups.json";
const DIRECT: &str = "dms.json";
const LISTS: [&str; 4] = [PUBLIC, PRIVATE, "mpims.json", DIRECT];
/// The subtypes that are messages of a user or a bot. The others are notices, or records of edits.
const MESSAGE_SUBTYPES: [&str; 7] = [
    "",
    "bot_message",
    "me_message",
    "file_share",
    "file_comment",
    "thread_broadcast",
    "reply_broadcast",
];

/// The end of a text that is longer than the server takes.
const CUT: &str = " [shortened]";

/// Where the messages of a folder go.
enum Target {
    Group(Name),
    Direct(Name, Name),
}

/// The names of users by their ids.
#[derive(Default)]
struct Users(HashMap<String, Name>);

impl Users {
    /// A user of another workspace is in no list, and is named by the id.
    fn name(&self, id: &str) -> Name {
        self.0
            .get(id)
            .cloned()
            .unwrap_or_else(|| Name(id.to_owned()))
    }

    fn names(&self, ids: &Value) -> Vec<Name> {
        each(ids)
            .filter_map(Value::as_str)
            .map(|id| self.name(id))
            .collect()
    }
}

fn each(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// The first text that is not empty at these JSON pointers.
fn text<'a>(value: &'a Value, pointers: &[&str]) -> Option<&'a str> {
    pointers
        .iter()
        .find_map(|it| value.pointer(it)?.as_str().filter(|it| !it.is_empty()))
}

fn label(text: &str, bytes: usize) -> String {
    text[..text.floor_char_boundary(bytes)].replace(char::is_control, " ")
}

pub(super) fn read(
    mut export: Export,
    plan: &mut Plan<'_>,
    bar: &ProgressBar,
) -> Result<(), Failure> {
    // An export that was packed again has a folder around it, and one of Enterprise Grid has one for each workspace.
    let roots = export
        .files
        .keys()
        .filter_map(|name| LISTS.iter().find_map(|list| name.strip_suffix(list)));
    let roots: BTreeSet<_> = roots
        .filter(|it| it.is_empty() || it.ends_with('/'))
        .map(String::from)
        .collect();
    if roots.is_empty() {
        let other = format!(
            "{} is not a Slack export: it has no {PUBLIC}",
            export.display("")
        );
        return Err(Failure::usage(other).hint("for JSON Lines, name the file"));
    }
    let in_roots = |lists: &'static [&'static str]| {
        roots
            .iter()
            .flat_map(move |root| lists.iter().map(move |list| (root, *list)))
    };
    bar.set_length(export.files.values().map(|it| it.1).sum());
    let (mut users, mut folders) = (Users::default(), BTreeMap::new());
    let (mut owners, mut groups, mut channels) = (HashMap::new(), BTreeSet::new(), HashMap::new());
    for (root, list) in in_roots(&["org_users.json", "users.json"]) {
        entries(&mut export, &format!("{root}{list}"), plan, |user| {
            let (id, name) = text(user, &["/id"])
                .zip(text(user, &["/name", "/id"]))
                .ok_or("a user has no `id`")?;
            // Two users with one name must not become one account.
            let is_free = owners
                .entry(name.to_owned())
                .or_insert_with(|| id.to_owned())
                == id;
            let name = if is_free { name } else { id };
            users.0.insert(id.to_owned(), Name(name.to_owned()));
            Ok(Some(Record::User(User {
                name: Name(name.to_owned()),
                display_name: text(
                    user,
                    &["/profile/display_name", "/profile/real_name", "/real_name"],
                )
                .map(|it| label(it, DISPLAY_NAME_BYTES)),
                avatar_url: text(user, &["/profile/image_192", "/profile/image_72"])
                    .map(String::from),
                custom: None,
            })))
        })?;
    }
    if users.0.is_empty() {
        let nameless = format!(
            "{} has no users.json with the names of its users",
            export.display("")
        );
        return Err(Failure::usage(nameless));
    }
    for (root, list) in in_roots(&LISTS) {
        entries(&mut export, &format!("{root}{list}"), plan, |entry| {
            let id = text(entry, &["/id"]).ok_or("a conversation has no `id`")?;
            let (target, record) = conversation(&users, list, id, entry)?;
            let name = text(entry, &["/name"]).unwrap_or(id);
            // Slack hides the name of a private channel from readers who are not its members.
            if list == PUBLIC {
                channels.insert(id.to_owned(), name.to_owned());
            }
            // macOS decomposes the accents in the names of folders.
            folders.insert(format!("{root}{name}").nfc().collect::<String>(), target);
            Ok(record.filter(|_| groups.insert(id.to_owned())))
        })?;
    }
    let terms = plan.terms;
    for (name, (_, bytes)) in export.files.clone() {
        bar.inc(bytes);
        let Some((folder, day)) = name.rsplit_once('/') else {
            continue;
        };
        // Other files, such as canvases, are not named after a day.
        if day
            .trim_end_matches(".json")
            .parse::<jiff::civil::Date>()
            .is_err()
        {
            continue;
        }
        match folders.get(&folder.nfc().collect::<String>()) {
            Some(target) => entries(&mut export, &name, plan, |entry| {
                Ok(message(&users, &channels, target, entry, terms)?.map(Record::Message))
            })?,
            // The comments on a file or a canvas.
            None if matches!(
                folder.rsplit('/').next().and_then(|it| it.get(..3)),
                Some("FC:" | "FC_")
            ) =>
            {
                plan.counts.skipped += 1
            }
            None => plan.malformed(
                &Place {
                    file: export.display(&name),
                    line: 1,
                },
                "no list of conversations has this folder: add it there, or remove it",
            )?,
        }
    }
    Ok(())
}

/// Converts each entry of a file that holds a JSON array, if the export has that file.
fn entries(
    export: &mut Export,
    name: &str,
    plan: &mut Plan<'_>,
    mut convert: impl FnMut(&Value) -> Result<Option<Record>, &'static str>,
) -> Result<(), Failure> {
    if !export.files.contains_key(name) {
        return Ok(());
    }
    let (text, mut place, mut counted) = (
        export.text(name)?,
        Place {
            file: export.display(name),
            line: 1,
        },
        0,
    );
    let entries: Vec<&RawValue> = match serde_json::from_str(&text) {
        Ok(entries) => entries,
        Err(error) => {
            return plan.malformed(
                &Place {
                    line: error.line(),
                    ..place
                },
                &cause(&error),
            );
        }
    };
    for entry in entries {
        let at = entry.get().as_ptr().addr() - text.as_ptr().addr();
        (place.line, counted) = (place.line + text[counted..at].matches('\n').count(), at);
        match serde_json::from_str(entry.get())
            .map_err(|it| cause(&it))
            .and_then(|it| Ok(convert(&it)?))
        {
            Ok(Some(record)) => plan.add(&place, record)?,
            Ok(None) => plan.counts.skipped += u64::from(!name.ends_with(DIRECT)),
            Err(cause) => plan.malformed(&place, &cause)?,
        }
    }
    Ok(())
}

fn conversation(
    users: &Users,
    list: &str,
    id: &str,
    entry: &Value,
) -> Result<(Target, Option<Record>), &'static str> {
    let members = users.names(&entry["members"]);
    if list == DIRECT {
        let (one, other) = members
            .first()
            .zip(members.last())
            .ok_or("a direct conversation has no `members`")?;
        return Ok((Target::Direct(one.clone(), other.clone()), None));
    }
    let creator = text(entry, &["/creator"]).map(|id| users.name(id));
    let owner = creator
        .clone()
        .filter(|it| members.contains(it))
        .or(members.first().cloned())
        .or(creator);
    let (channel, is_archived) = (
        list == PUBLIC || list == PRIVATE,
        entry["is_archived"] == true,
    );
    let name = if channel {
        text(entry, &["/name"]).unwrap_or(id).to_owned()
    } else {
        members
            .iter()
            .map(|it| &*it.0)
            .collect::<Vec<_>>()
            .join(", ")
    };
    let permissions = json!({"open": list == PUBLIC, "earlier_history": true, "add": "members", "post": if is_archived { "backend" } else { "members" }});
    let group = Group {
        id: Name(id.to_owned()),
        name: label(if name.is_empty() { id } else { &name }, NAME_BYTES),
        owner: owner.unwrap_or_else(|| Name("slackbot".into())),
        members,
        channel,
        time: serde_json::from_value(entry["created"].clone())
            .ok()
            .filter(|it| *it != Time(0)),
        custom: None,
        permissions: channel.then_some(permissions),
    };
    Ok((Target::Group(group.id.clone()), Some(Record::Group(group))))
}

fn message(
    users: &Users,
    channels: &HashMap<String, String>,
    target: &Target,
    entry: &Value,
    terms: Terms,
) -> Result<Option<Message>, &'static str> {
    if !MESSAGE_SUBTYPES.contains(&text(entry, &["/subtype"]).unwrap_or_default()) {
        return Ok(None);
    }
    let time = |field: &str| serde_json::from_value::<Time>(entry[field].clone()).ok();
    let sent = time("ts").ok_or("a message has no valid `ts`")?;
    // A bot chooses its name freely, and must not get that of a user.
    let bot = || {
        let name =
            text(entry, &["/username", "/bot_profile/name", "/bot_id"]).unwrap_or("slackbot");
        Name(label(&format!("bot:{name}"), NAME_BYTES))
    };
    let mut from = text(entry, &["/user", "/comment/user"]).map_or_else(bot, |id| users.name(id));
    let (mut body, mut mentions) = markup::plain(&body(entry), |id| users.name(id), channels);
    if body.is_empty() {
        return Ok(None);
    }
    mentions.truncate(terms.mentions);
    let (to, group) = match target {
        Target::Group(id) => (None, Some(id.clone())),
        Target::Direct(one, other) => {
            // Only its two users can write in a direct conversation.
            if from != *one && from != *other {
                (body, from) = (format!("[{}] {body}", from.0), one.clone());
            }
            (Some(if from == *one { other } else { one }.clone()), None)
        }
    };
    // The limit includes the text's tag and length.
    let most = terms.content_bytes.saturating_sub(4);
    if body.len() > most {
        body.replace_range(
            body.floor_char_boundary(most.saturating_sub(CUT.len()))..,
            CUT,
        );
    }
    let mut reactions: Vec<Reaction> = Vec::new();
    for reaction in each(&entry["reactions"]) {
        let name = text(reaction, &["/name"]).ok_or("a reaction has no `name`")?;
        let emoji = markup::emoji(name).map_or_else(
            || format!(":{}:", label(name, EMOJI_BYTES - 2)),
            String::from,
        );
        let mut users = users.names(&reaction["users"]);
        users.retain(|it| to.as_ref().is_none_or(|to| it == to || *it == from));
        reactions.push(Reaction { emoji, users });
    }
    reactions.truncate(REACTIONS);
    let id = |time: Time| Name(time.0.to_string());
    Ok(Some(Message {
        id: Some(id(sent)),
        from,
        to,
        group,
        time: sent,
        text: Some(body),
        content: None,
        reply_to: None,
        thread: time("thread_ts").map(id),
        mentions,
        reactions,
    }))
}

/// The text of a message and of its attachments, and the names of its files. Their URLs need a Slack token.
fn body(entry: &Value) -> String {
    let mut lines: Vec<_> = text(entry, &["/text"])
        .into_iter()
        .map(String::from)
        .collect();
    if lines.is_empty() {
        lines.extend(
            each(&entry["blocks"])
                .filter_map(|it| text(it, &["/text/text"]))
                .map(String::from),
        );
    }
    // The preview of a link adds nothing to the link.
    let attached =
        each(&entry["attachments"]).filter(|it| it["is_share"] == true || it["from_url"].is_null());
    lines.extend(
        attached
            .filter_map(|it| text(it, &["/text", "/fallback", "/title"]))
            .map(String::from),
    );
    // An old export has a single `file`.
    let is_old = entry["subtype"] == "file_share" && entry["files"].is_null();
    let files = each(&entry["files"]).chain(entry.get("file").filter(|_| is_old));
    lines.extend(files.map(|it| {
        format!(
            "[file: {}]",
            text(it, &["/name", "/title"]).unwrap_or("not exported")
        )
    }));
    lines.join("\n")
}

#[cfg(test)]
mod tests;
