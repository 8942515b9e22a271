//! Reads a Slack export: the lists of users and conversations, and a file for each conversation and day.

mod accounts;
mod body;
mod directory;

use std::collections::{BTreeMap, BTreeSet};

use chat_wire::limits::{EMOJI_BYTES, NAME_BYTES, REACTIONS};
use indicatif::ProgressBar;
use serde_json::{Value, value::RawValue};
use unicode_normalization::UnicodeNormalization as _;

use super::{
    export::{self, Export},
    fit::{self, label},
    markup,
    plan::{Counts, EARLIEST, Plan},
    record::{Message, Name, Place, Reaction, Record, cause},
    time::Time,
};
use crate::{failure::Failure, output};
pub(super) use accounts::Accounts;
use directory::Directory;

const PUBLIC: &str = "channels.json";
const PRIVATE: &str = "groups.json";
const DIRECT: &str = "dms.json";
const USER_LISTS: [&str; 2] = ["org_users.json", "users.json"];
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

/// The most files that are named when they are left out.
const MAX_NAMED: usize = 20;
/// The largest file that is tested for being blank or `null`.
const MAX_EMPTY_BYTES: u64 = 64;
/// What a mention shows in place of an erased name.
const ERASED: &str = "[erased]";
/// The log of installed apps, which every export has and which holds no message.
const APP_LOG: &str = "integration_logs.json";

/// An entry of one of the lists of conversations.
struct Listed<'a> {
    root: &'a str,
    list: &'static str,
    place: Place,
    entry: Value,
}

/// The conversations that claim each folder.
type Folders = BTreeMap<String, Vec<Target>>;

/// The conversation whose messages are in a folder.
struct Target {
    id: String,
    /// The two users of a direct conversation.
    pair: Option<(Name, Name)>,
    /// By the `ts` of each pinned message that is still to come, the id of the user who has pinned it.
    pins: BTreeMap<String, Option<String>>,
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

/// The folders that hold the lists of conversations.
fn find_roots(export: &Export) -> BTreeSet<String> {
    // An export that was packed again has a folder around it, and one of Enterprise Grid has one for each workspace.
    let roots = export
        .files
        .keys()
        .filter_map(|name| LISTS.iter().find_map(|list| name.strip_suffix(list)));
    roots
        .filter(|it| it.is_empty() || it.ends_with('/'))
        // A file that a user has uploaded can have any name, and must not decide who has access.
        .filter(|it| !it.contains("__uploads/") && !it.ends_with("/attachments/"))
        .map(String::from)
        .collect()
}

/// The files that have the name of a list of conversations. An export without any is not from Slack.
pub(super) fn find_lists(export: &Export) -> Vec<String> {
    let roots = find_roots(export);
    let names = roots
        .iter()
        .flat_map(|root| LISTS.map(|list| format!("{root}{list}")));
    names.filter(|it| export.files.contains_key(it)).collect()
}

/// Every name that the import can give to a listed user or a member. [`read`] names what is malformed.
pub(super) fn list_names(export: &mut Export) -> Result<BTreeSet<Name>, Failure> {
    let mut names = BTreeSet::new();
    for root in find_roots(export) {
        for list in USER_LISTS.iter().chain(&LISTS) {
            let all = parse_list(export, &format!("{root}{list}"))?;
            let users = each(&all).filter(|_| USER_LISTS.contains(list));
            let own = users.flat_map(|it| [&it["id"], &it["name"]]);
            let members = each(&all).flat_map(|it| each(&it["members"]));
            let found = own.chain(members).filter_map(Value::as_str);
            names.extend(found.map(|it| Name(label(it, NAME_BYTES))));
        }
    }
    Ok(names)
}

/// Returns null for a list that is missing or malformed.
fn parse_list(export: &mut Export, name: &str) -> Result<Value, Failure> {
    if !export.files.contains_key(name) {
        return Ok(Value::Null);
    }
    Ok(serde_json::from_str(&export.text(name)?.0).unwrap_or_default())
}

pub(super) fn read(
    mut export: Export,
    accounts: Accounts,
    plan: &mut Plan<'_>,
    bar: &ProgressBar,
) -> Result<(), Failure> {
    let roots = find_roots(&export);
    bar.set_length(export.files.values().map(|it| it.1).sum());
    let mut directory = Directory::new(accounts);
    read_users(&mut export, &roots, &mut directory, plan)?;
    let (mut folders, listed) = read_conversations(&mut export, &roots, &mut directory, plan)?;
    let mut unread = 0;
    for (name, (_, bytes)) in export.files.clone() {
        bar.inc(bytes);
        let (folder, file) = name.split_at(name.rfind('/').map_or(0, |at| at + 1));
        if roots.contains(folder) && (LISTS.contains(&file) || USER_LISTS.contains(&file)) {
            continue;
        }
        if let Some(target) = find_target(&mut folders, folder, file) {
            read_day(&mut export, &name, &mut directory, target, plan)?;
            continue;
        }
        plan.counts.leave_out("JSON files", 1);
        if file != APP_LOG && unread < MAX_NAMED {
            unread += 1;
            let why = "is left out, because it is not a day of exactly one listed conversation";
            bar.suspend(|| output::remark(&format!("{} {why}", export.display(&name))));
        }
    }
    let pins = folders.values().flatten().map(|it| it.pins.len()).sum();
    plan.counts.leave_out("pins", pins);
    // The groups come last, because a message can reveal a user who must not join the public ones.
    let guests: BTreeMap<_, _> = roots
        .iter()
        .map(|it| (&**it, directory.guests(it)))
        .collect();
    for it in listed {
        if let Some(group) = directory.group(it.root, it.list, &it.entry, &guests[it.root], plan) {
            plan.add(&it.place, Record::Group(group))?;
        }
    }
    Ok(())
}

fn read_users(
    export: &mut Export,
    roots: &BTreeSet<String>,
    directory: &mut Directory,
    plan: &mut Plan<'_>,
) -> Result<(), Failure> {
    let mut users = Vec::new();
    for (root, list) in roots
        .iter()
        .flat_map(|root| USER_LISTS.map(|list| (root, list)))
    {
        entries(export, &format!("{root}{list}"), plan, |place, user, _| {
            users.push((root, place.clone(), user));
            Ok(())
        })?;
    }
    // Whoever signs in with a name is its active user.
    users.sort_by_key(|it| it.2["deleted"] == true);
    let mut active = BTreeSet::new();
    for (root, place, user) in users {
        match directory.add_user(root, &user, &mut plan.counts) {
            Ok(account) => {
                // A user can be active in one workspace and deactivated in another. The active entry comes first.
                if user["deleted"] != true {
                    active.insert(account.name.clone());
                } else if !active.contains(&account.name) && directory.is_new(&account.name) {
                    plan.ban(&account.name, "deactivated in Slack", None)?;
                }
                plan.add(&place, Record::User(account))?;
            }
            Err(cause) => plan.malformed(&place, &cause)?,
        }
    }
    if directory.users.is_empty() {
        plan.check_errors()?;
        let nameless = format!(
            "{} has no users.json with the names of its users",
            export.display("")
        );
        return Err(Failure::usage(nameless));
    }
    Ok(())
}

/// Returns the conversations of each folder, and one entry for each conversation.
fn read_conversations<'a>(
    export: &mut Export,
    roots: &'a BTreeSet<String>,
    directory: &mut Directory,
    plan: &mut Plan<'_>,
) -> Result<(Folders, Vec<Listed<'a>>), Failure> {
    let mut all = Vec::new();
    // The members of a conversation that is listed twice are those of its private entry.
    for list in LISTS.into_iter().rev() {
        for root in roots {
            entries(export, &format!("{root}{list}"), plan, |place, entry, _| {
                let place = place.clone();
                all.push(Listed {
                    root,
                    list,
                    place,
                    entry,
                });
                Ok(())
            })?;
        }
    }
    let private = all
        .iter()
        .filter(|it| directory::is_private(it.list, &it.entry));
    let private = private.filter_map(|it| it.entry["id"].as_str());
    directory.private.extend(private.map(String::from));
    let (mut folders, mut ids, mut listed) = (Folders::new(), BTreeSet::new(), Vec::new());
    for it in all {
        match claim_folder(&it, directory, &mut folders) {
            Ok(id) if ids.insert(id.clone()) => listed.push(it),
            Ok(_) => {}
            Err(cause) => plan.malformed(&it.place, cause)?,
        }
    }
    Ok((folders, listed))
}

/// Notes a conversation's folder, name and members, and returns its id.
fn claim_folder(
    Listed {
        root, list, entry, ..
    }: &Listed<'_>,
    directory: &mut Directory,
    folders: &mut Folders,
) -> Result<String, &'static str> {
    let id = text(entry, &["/id"]).ok_or("a conversation has no `id`")?;
    let name = text(entry, &["/name"]).unwrap_or(id);
    if !directory.private.contains(id) {
        directory.channels.insert(id.to_owned(), name.to_owned());
    }
    for member in each(&entry["members"]).filter_map(Value::as_str) {
        directory.note_stranger(member);
    }
    let members = directory.names(&entry["members"]);
    let pair = members.first().cloned().zip(members.last().cloned());
    if *list == DIRECT && pair.is_none() {
        return Err("a direct conversation has no `members`");
    }
    let pins = each(&entry["pins"]).filter_map(|it| {
        Some((
            text(it, &["/id"])?.to_owned(),
            text(it, &["/user"]).map(String::from),
        ))
    });
    // macOS decomposes the accents in the names of folders.
    let folder: String = format!("{root}{name}/").nfc().collect();
    let targets = folders.entry(folder).or_default();
    if targets.iter().all(|it| it.id != id) {
        targets.push(Target {
            id: id.to_owned(),
            pair: pair.filter(|_| *list == DIRECT),
            pins: pins.collect(),
        });
    }
    Ok(id.to_owned())
}

/// The conversation of which a file is a day.
fn find_target<'a>(folders: &'a mut Folders, folder: &str, file: &str) -> Option<&'a mut Target> {
    // Other files, such as canvases, are not named after a day.
    file.trim_end_matches(".json")
        .parse::<jiff::civil::Date>()
        .ok()?;
    let mut key: String = folder.nfc().collect();
    if !folders.contains_key(&key) {
        let at = folder
            .trim_end_matches('/')
            .rfind('/')
            .map_or(0, |at| at + 1);
        let repaired = export::repair_name(&folder[at..])?;
        key = folder[..at].chars().chain(repaired.chars()).nfc().collect();
    }
    // A folder that two conversations claim could give one the messages of the other.
    match folders.get_mut(&key)?.as_mut_slice() {
        [target] => Some(target),
        _ => None,
    }
}

fn read_day(
    export: &mut Export,
    name: &str,
    directory: &mut Directory,
    target: &mut Target,
    plan: &mut Plan<'_>,
) -> Result<(), Failure> {
    if export.files[name].1 <= MAX_EMPTY_BYTES && matches!(export.text(name)?.0.trim(), "" | "null")
    {
        plan.counts.leave_out("JSON files", 1);
        return Ok(());
    }
    entries(export, name, plan, |place, entry, plan| {
        let profile = &entry["user_profile"];
        let author =
            text(&entry, &["/user"]).filter(|_| profile.is_object() && entry["bot_id"].is_null());
        if let Some(id) = author.filter(|id| directory.note_stranger(id))
            && directory.described_strangers.insert(id.to_owned())
        {
            let user = directory::build_stranger(directory.name(id), profile);
            plan.add(place, Record::User(user))?;
        }
        match message(directory, target, &entry, plan) {
            Ok(Some(message)) => plan.add(place, Record::Message(message))?,
            Ok(None) => plan.counts.skipped += 1,
            Err(kind) => plan.counts.leave_out(kind, 1),
        }
        Ok(())
    })
}

/// Visits each entry of a file that holds a JSON array, if the export has that file.
fn entries(
    export: &mut Export,
    name: &str,
    plan: &mut Plan<'_>,
    mut visit: impl FnMut(&Place, Value, &mut Plan<'_>) -> Result<(), Failure>,
) -> Result<(), Failure> {
    if !export.files.contains_key(name) {
        return Ok(());
    }
    let ((text, broken), mut place, mut counted) = (
        export.text(name)?,
        Place {
            file: export.display(name),
            line: 1,
        },
        0,
    );
    plan.counts.leave_out("broken characters", broken);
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
        match serde_json::from_str(entry.get()) {
            Ok(entry) => visit(&place, entry, plan)?,
            Err(error) => plan.malformed(&place, &cause(&error))?,
        }
    }
    Ok(())
}

/// Converts an entry of a day. A notice gives `None`, and a message that is left out gives its kind as the error.
fn message(
    users: &Directory,
    target: &mut Target,
    entry: &Value,
    plan: &mut Plan<'_>,
) -> Result<Option<Message>, &'static str> {
    let (terms, now, counts) = (plan.terms, plan.now, &mut plan.counts);
    let subtype = text(entry, &["/subtype"]).unwrap_or_default();
    let is_message = MESSAGE_SUBTYPES.contains(&subtype);
    // A notice, a huddle or a deleted message can be part of a thread.
    let is_in_thread = (entry["thread_ts"].is_string() || entry["reply_count"].as_u64() > Some(0))
        && !subtype.starts_with("message_");
    if !is_message && !is_in_thread {
        return Ok(None);
    }
    let time = |field: &str| serde_json::from_value::<Time>(entry[field].clone()).ok();
    let sent = time("ts").filter(|it| (EARLIEST..=now).contains(it));
    let sent = sent.ok_or("messages without a valid time")?;
    // A bot chooses its name freely, and must not get that of a user.
    let bot = || {
        let name =
            text(entry, &["/username", "/bot_profile/name", "/bot_id"]).unwrap_or("slackbot");
        Name(label(&format!("bot:{name}"), NAME_BYTES))
    };
    let author = text(entry, &["/user", "/comment/user"]);
    let mut from = author.map_or_else(bot, |id| users.name(id));
    let (mut body, mut mentions) = read_text(users, entry, counts);
    if body.is_empty() {
        if !is_in_thread {
            return Ok(None);
        }
        body = "[no text]".into();
    }
    counts.truncate("mentions", &mut mentions, terms.mentions);
    let (to, group) = match &target.pair {
        None => (None, Some(Name(target.id.clone()))),
        Some((one, other)) => {
            // Only its two users can write in a direct conversation.
            if from != *one && from != *other {
                // The erasure of a person would not find a quote in the message of another.
                if author.is_some_and(|id| !users.is_bot(id)) || users.is_erased(&from) {
                    return Err("messages of third users in direct conversations");
                }
                (body, from) = (format!("[{}] {body}", from.0), one.clone());
            }
            (Some(if from == *one { other } else { one }.clone()), None)
        }
    };
    // The limit includes the text's tag and length.
    fit::shorten(&mut body, terms.content_bytes.saturating_sub(4), counts);
    let may_act = |it: &Name| to.as_ref().is_none_or(|to| it == to || *it == from);
    let reactions = read_reactions(users, entry, may_act, counts);
    let listed = text(entry, &["/ts"]).and_then(|ts| target.pins.remove(ts));
    let is_pinned = listed.is_some() || each(&entry["pinned_to"]).any(|it| *it == target.id);
    let pinned_by = is_pinned.then(|| {
        let listed = listed.flatten();
        let id = listed
            .as_deref()
            .or(text(entry, &["/pinned_info/pinned_by"]));
        id.map(|id| users.name(id))
            .filter(may_act)
            .unwrap_or_else(|| from.clone())
    });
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
        pinned_by,
        optional: !is_message || !body::has_basic_text(entry),
    }))
}

/// The plain text of a message and the users that it mentions, without the names that were erased.
fn read_text(directory: &Directory, entry: &Value, counts: &mut Counts) -> (String, Vec<Name>) {
    let name = |id: &str| {
        let name = Some(directory.name(id)).filter(|it| !directory.is_erased(it));
        name.unwrap_or_else(|| Name(ERASED.into()))
    };
    let markup = body::gather(entry, directory, counts);
    let (text, mut mentions) = markup::plain(&markup, name, &directory.channels);
    mentions.retain(|it| it.0 != ERASED);
    (text, mentions)
}

fn read_reactions(
    directory: &Directory,
    entry: &Value,
    may_react: impl Fn(&Name) -> bool,
    counts: &mut Counts,
) -> Vec<Reaction> {
    let mut reactions: Vec<Reaction> = Vec::new();
    for reaction in each(&entry["reactions"]) {
        let name = text(reaction, &["/name"]).unwrap_or_default();
        let mut users = directory.names(&reaction["users"]);
        // Slack does not name every user of a frequent reaction.
        let count = reaction["count"]
            .as_u64()
            .and_then(|it| usize::try_from(it).ok());
        let count = count.unwrap_or(0).max(users.len());
        users.retain(|it| may_react(it) && !name.is_empty() && reactions.len() < REACTIONS);
        counts.leave_out("reactions", count - users.len());
        if users.is_empty() {
            continue;
        }
        let custom = format!(":{}:", label(name, EMOJI_BYTES - 2));
        let emoji = markup::emoji(name).unwrap_or(&custom);
        // Version 0.1.4 stores a reaction by GitHub's names, and without its skin tone.
        let earlier = markup::github_emoji(name).unwrap_or(&custom);
        reactions.push(Reaction {
            emoji: emoji.to_owned(),
            users,
            replaces: (earlier != emoji).then(|| earlier.to_owned()),
        });
    }
    // A reaction that one of the same users has made in its own right stays.
    let own: BTreeSet<(String, Name)> = reactions
        .iter()
        .flat_map(|it| it.users.iter().map(|user| (it.emoji.clone(), user.clone())))
        .collect();
    for Reaction {
        users, replaces, ..
    } in &mut reactions
    {
        replaces.take_if(|it| {
            users
                .iter()
                .any(|user| own.contains(&(it.clone(), user.clone())))
        });
    }
    reactions
}

#[cfg(test)]
mod tests;
