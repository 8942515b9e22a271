//! The parts of docs/reference/protocol/ that are generated: frames from the schema with its
//! comments, the table of errors, the limits.
//!
//! Each stands between two markers. `CHAT_WIRE_WRITE_DOCS=1` rewrites what is between
//! them; without it a difference fails the test.

use std::{collections::BTreeSet, env, fmt::Write as _, fs, path::PathBuf};

use bytes::Bytes;
use chat_proto::{
    codec::{Encoding, decode, encode},
    error::Code,
    limits::{self, Limits},
};
use prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto,
    field_descriptor_proto::{Label, Type},
};

use crate::generator::SCHEMA;

/// The first message of each section of the schema, and the topic whose page lists that section.
/// A new topic needs a page with markers in `docs/reference/protocol/frames/`.
const SECTIONS: &[(&str, &str)] = &[
    ("Hello", "sessions"),
    ("Target", "sending"),
    ("EventBatch", "receiving"),
    ("Member", "groups"),
    ("PresenceSubscribe", "presence"),
    ("Edit", "edits"),
    ("Block", "blocking"),
    ("DevicesGet", "accounts"),
    ("PushSubscribe", "push-notifications"),
    ("KeyPackagesPut", "encryption"),
    ("VoiceListen", "push-to-talk"),
    ("MediaCreate", "media"),
    ("GroupHead", "groups"),
    ("PermissionsGet", "permissions"),
    ("Report", "moderation"),
    ("Search", "search"),
    ("ThreadsGet", "threads"),
    ("UnreadGet", "lookups"),
];

fn page(name: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join(format!("../docs/reference/protocol/{name}.md"))
}

fn check(name: &str, generated: &str) {
    let text = fs::read_to_string(page(name)).expect("the page exists");
    let begin = format!("<!-- generated: {name} -->\n");
    let end = format!("<!-- end: {name} -->");
    let from = text.find(&begin).expect("a begin marker") + begin.len();
    let to = text.find(&end).expect("an end marker");
    if text[from..to] == *generated {
        return;
    }
    assert!(
        env::var_os("CHAT_WIRE_WRITE_DOCS").is_some(),
        "the page {name}.md of the protocol differs from the code: run \
         `CHAT_WIRE_WRITE_DOCS=1 cargo test -p chat-wire --test frames reference`"
    );
    let text = [&text[..from], generated, &text[to..]].concat();
    fs::write(page(name), text).expect("the page can be written");
}

/// The comment before what a path of descriptor numbers names.
fn comment(path: &[i32]) -> String {
    let info = SCHEMA.file[0]
        .source_code_info
        .as_ref()
        .expect("the schema keeps its comments");
    info.location
        .iter()
        .find(|location| location.path == path)
        .map(|location| location.leading_comments())
        .unwrap_or_default()
        .split_whitespace()
        .collect::<Vec<_>>()
        .join(" ")
}

/// The topic whose page lists a message. `Frame` precedes the first section and has none.
fn topic_of(name: &str) -> Option<&'static str> {
    let mut topic = None;
    for message in &SCHEMA.file[0].message_type {
        if let Some((_, next)) = SECTIONS.iter().find(|(first, _)| *first == message.name()) {
            topic = Some(*next);
        }
        if message.name() == name {
            return topic;
        }
    }
    None
}

/// The name of a field's message or enum, without its package.
fn type_name(field: &FieldDescriptorProto) -> &str {
    field.type_name().rsplit('.').next().unwrap_or_default()
}

/// A field's type as the tables show it. A message is a link to its definition.
fn kind(field: &FieldDescriptorProto) -> String {
    let name = type_name(field);
    let one = match field.r#type() {
        Type::Message => {
            let topic = topic_of(name).expect("the message is in a section");
            format!("[{name}]({topic}.md#{})", name.to_lowercase())
        }
        Type::Enum => name.to_owned(),
        other => format!("{other:?}").to_lowercase(),
    };
    match field.label() {
        Label::Repeated => format!("list of {one}"),
        _ => one,
    }
}

fn fields(out: &mut String, message: &DescriptorProto, path: &[i32]) {
    if message.field.is_empty() {
        out.push_str("No fields.\n\n");
        return;
    }
    out.push_str("| field | no. | type | |\n| --- | --- | --- | --- |\n");
    for (at, field) in (0..).zip(&message.field) {
        let mut content = comment(&[path, &[2, at]].concat());
        if let Some(oneof) = field.oneof_index.filter(|_| !field.proto3_optional()) {
            let name = message.oneof_decl[usize::try_from(oneof).expect("an index")].name();
            content = format!("({name}: one of these) {content}");
        }
        if field.proto3_optional() {
            content = format!("(optional) {content}");
        }
        writeln!(
            out,
            "| `{}` | {} | {} | {} |",
            field.json_name(),
            field.number(),
            kind(field),
            content.trim()
        )
        .expect("a String grows");
    }
    out.push('\n');
}

fn values(out: &mut String, one: &EnumDescriptorProto) {
    let values: Vec<_> = one
        .value
        .iter()
        .map(|value| format!("`{}` {}", value.name(), value.number()))
        .collect();
    writeln!(out, "{}: {}.\n", one.name(), values.join(", ")).expect("a String grows");
}

/// The fields of `Frame` whose messages belong to a topic.
fn frames_of(topic: &str) -> Vec<&'static FieldDescriptorProto> {
    let frame = &SCHEMA.file[0].message_type[0];
    assert_eq!(frame.name(), "Frame");
    frame
        .field
        .iter()
        .filter(|field| topic_of(type_name(field)) == Some(topic))
        .collect()
}

/// The table of a topic's frames, followed by the definitions of its messages.
fn describe_topic(topic: &str) -> String {
    let mut out = String::from("| frame | no. in `Frame` | message |\n| --- | --- | --- |\n");
    for field in frames_of(topic) {
        let (name, number) = (field.json_name(), field.number());
        writeln!(out, "| `{name}` | {number} | {} |", kind(field)).expect("a String grows");
    }
    out.push('\n');
    for (at, message) in (0..).zip(&SCHEMA.file[0].message_type) {
        if topic_of(message.name()) != Some(topic) {
            continue;
        }
        writeln!(out, "## {}\n", message.name()).expect("a String grows");
        let content = comment(&[4, at]);
        assert!(
            !content.is_empty(),
            "{} has no comment in the schema",
            message.name()
        );
        writeln!(out, "{content}\n").expect("a String grows");
        fields(&mut out, message, &[4, at]);
        for one in &message.enum_type {
            values(&mut out, one);
        }
    }
    out
}

#[test]
fn the_frames_in_the_page_are_those_of_the_schema() {
    let file = &SCHEMA.file[0];
    assert_eq!(
        file.message_type[1].name(),
        SECTIONS[0].0,
        "a message before the first section would be on no page"
    );
    let topics: BTreeSet<&str> = SECTIONS.iter().map(|(_, topic)| *topic).collect();
    let mut out = String::from("| page | frames |\n| --- | --- |\n");
    for topic in topics {
        check(&format!("frames/{topic}"), &describe_topic(topic));
        let names: Vec<_> = frames_of(topic)
            .iter()
            .map(|field| format!("`{}`", field.json_name()))
            .collect();
        let names = names.join(", ");
        writeln!(out, "| [{topic}](frames/{topic}.md) | {names} |").expect("a String grows");
    }
    out.push_str("\n## Enums\n\n");
    for one in &file.enum_type {
        values(&mut out, one);
    }
    check("frames", &out);
}

#[test]
fn the_errors_in_the_page_are_those_of_the_code() {
    let mut out = String::from(
        "| code | name | retry | WebSocket closes with | |\n| --- | --- | --- | --- | --- |\n",
    );
    for code in Code::ALL {
        let (number, close) = (code.number(), code.websocket_close());
        let retry = if code.retryable() { "yes" } else { "no" };
        let (name, meaning) = (code.name(), code.meaning());
        writeln!(out, "| {number} | {name} | {retry} | {close} | {meaning} |").expect("it grows");
    }
    check("errors", &out);
}

#[test]
#[expect(clippy::too_many_lines, reason = "a table")]
fn the_limits_in_the_page_are_those_of_the_code() {
    let limits = Limits::default();
    let rows: &[(&str, u64, &str)] = &[
        (
            "client frame",
            limits.frame_bytes.into(),
            "bytes; `frameBytes`; FRAME_TOO_LARGE",
        ),
        (
            "server frame",
            limits::SERVER_FRAME_BYTES.into(),
            "bytes, for a single event; others as the next row",
        ),
        (
            "EVENT or PAGE",
            limits::EVENT_BATCH_BYTES as u64,
            "bytes, unless one event is longer",
        ),
        ("events in an EVENT", limits::EVENT_BATCH as u64, ""),
        (
            "a frame's fields or JSON values",
            limits::FRAME_FIELDS as u64,
            "MALFORMED",
        ),
        (
            "frame nesting",
            limits::FRAME_DEPTH as u64,
            "levels; MALFORMED",
        ),
        (
            "message content",
            limits.content_bytes.into(),
            "protobuf bytes; `contentBytes`; CONTENT_TOO_LARGE",
        ),
        (
            "name of a user, app or group",
            limits::NAME_BYTES as u64,
            "bytes of UTF-8, no control characters; INVALID_ARGUMENT",
        ),
        (
            "channel members",
            limits::CHANNEL_MEMBERS.into(),
            "LIMIT_EXCEEDED",
        ),
        (
            "a user's followed channels",
            limits::CHANNELS_LISTED as u64,
            "others get no heads or unread counts",
        ),
        (
            "conversations in `only`",
            limits::CONVERSATIONS_A_REQUEST.into(),
            "LIMIT_EXCEEDED",
        ),
        (
            "conversations that UNREAD counts",
            limits::CONVERSATIONS_COUNTED as u64,
            "older ones do not count",
        ),
        (
            "users in PROFILES",
            limits::PROFILES_A_REQUEST.into(),
            "LIMIT_EXCEEDED",
        ),
        (
            "display name",
            limits::DISPLAY_NAME_BYTES as u64,
            "bytes; LIMIT_EXCEEDED",
        ),
        (
            "avatar URL",
            limits::AVATAR_URL_BYTES as u64,
            "bytes; LIMIT_EXCEEDED",
        ),
        (
            "a profile's `custom`",
            limits::PROFILE_CUSTOM_BYTES as u64,
            "bytes; LIMIT_EXCEEDED",
        ),
        (
            "account data key",
            limits::ACCOUNT_DATA_KEY_BYTES as u64,
            "bytes; INVALID_ARGUMENT",
        ),
        (
            "account data value",
            limits::ACCOUNT_DATA_VALUE_BYTES as u64,
            "bytes; LIMIT_EXCEEDED",
        ),
        (
            "a user's account data keys",
            limits::ACCOUNT_DATA_KEYS.into(),
            "LIMIT_EXCEEDED",
        ),
        (
            "token",
            limits::TOKEN_BYTES as u64,
            "bytes; `auth.token_bytes`; BAD_TOKEN",
        ),
        (
            "custom content type",
            limits::CUSTOM_TYPE_BYTES as u64,
            "bytes; INVALID_ARGUMENT",
        ),
        (
            "files in a message",
            limits::MESSAGE_FILES as u64,
            "LIMIT_EXCEEDED",
        ),
        (
            "uploaded files that a message names anywhere",
            limits::NAMED_FILES as u64,
            "LIMIT_EXCEEDED",
        ),
        (
            "a message's `fields`",
            limits::MESSAGE_FIELDS_BYTES as u64,
            "bytes; LIMIT_EXCEEDED",
        ),
        (
            "group picture URL",
            limits::AVATAR_URL_BYTES as u64,
            "bytes; INVALID_ARGUMENT",
        ),
        (
            "media URL",
            limits::MEDIA_URL_BYTES as u64,
            "bytes; INVALID_ARGUMENT",
        ),
        (
            "a reaction's emoji",
            limits::EMOJI_BYTES as u64,
            "bytes of UTF-8, no control characters; INVALID_ARGUMENT",
        ),
        (
            "different emoji on a message",
            limits::REACTIONS as u64,
            "LIMIT_EXCEEDED",
        ),
        (
            "reactions of one user to a group's message",
            limits::OWN_REACTIONS as u64,
            "LIMIT_EXCEEDED",
        ),
        (
            "signal data bytes",
            limits::SIGNAL_BYTES as u64,
            "CONTENT_TOO_LARGE",
        ),
        (
            "users whom a user blocks",
            limits::BLOCKED_USERS.into(),
            "LIMIT_EXCEEDED",
        ),
        (
            "users who block a user",
            limits::BLOCKERS as u64,
            "in groups, everybody counts as blocking that user",
        ),
        (
            "groups and channels that a user ever creates",
            limits::CREATED_GROUPS.into(),
            "LIMIT_EXCEEDED",
        ),
        (
            "a group's `custom` bytes",
            limits::GROUP_CUSTOM_BYTES as u64,
            "LIMIT_EXCEEDED",
        ),
        (
            "a group's bans and mutes",
            limits::GROUP_SANCTIONS.into(),
            "LIMIT_EXCEEDED",
        ),
        (
            "a group's removals",
            limits::GROUP_REMOVALS.into(),
            "the oldest are forgotten",
        ),
        (
            "search query bytes",
            limits::QUERY_BYTES as u64,
            "LIMIT_EXCEEDED",
        ),
        (
            "search query terms",
            limits::QUERY_TERMS as u64,
            "LIMIT_EXCEEDED",
        ),
        (
            "pins of a group, or of one user in a direct conversation",
            limits::PINS as u64,
            "LIMIT_EXCEEDED",
        ),
        (
            "a user's unresolved reports per shard",
            limits::OPEN_REPORTS.into(),
            "LIMIT_EXCEEDED",
        ),
        (
            "a user's revoked devices",
            limits::REVOKED_DEVICES as u64,
            "the oldest is forgotten, sign-outs first",
        ),
        (
            "a device's tokens",
            limits::DEVICE_TOKENS as u64,
            "the first to expire is forgotten",
        ),
        (
            "a user's revoked tokens",
            limits::REVOKED_TOKENS as u64,
            "older ones that expire earlier are refused",
        ),
        (
            "former devices with tokens",
            limits::FORMER_DEVICES as u64,
            "the first to expire is forgotten",
        ),
        (
            "changes after a deleted key of account data",
            limits::ACCOUNT_DATA_DELETIONS.into(),
            "the deletion may be forgotten",
        ),
        (
            "a device's plain SENDs per second",
            limits.sends_per_second.into(),
            "`sendsPerSecond`; RATE_LIMITED",
        ),
        (
            "a device's plain SENDs at once",
            limits.sends_burst.into(),
            "`sendsBurst`; RATE_LIMITED",
        ),
        (
            "unanswered requests",
            limits.in_flight.into(),
            "`inFlight`; OVERLOADED",
        ),
        (
            "a session's presence subscriptions",
            limits.presence_subscriptions.into(),
            "`presenceSubscriptions`; LIMIT_EXCEEDED",
        ),
        (
            "group members",
            limits.group_members.into(),
            "`groupMembers`; LIMIT_EXCEEDED",
        ),
        (
            "a user's devices",
            limits.devices.into(),
            "`devices`; one is evicted (R26)",
        ),
        (
            "mentions in a message",
            limits.mentions.into(),
            "`mentions`; LIMIT_EXCEEDED",
        ),
        (
            "PAGE entries",
            limits.history_page.into(),
            "`historyPage`; a page is cut",
        ),
        (
            "events before the first CREDIT",
            limits.event_credits.into(),
            "`credits.events`",
        ),
        (
            "PAGEs before the first CREDIT",
            limits.bulk_credits.into(),
            "`credits.bulk`",
        ),
        (
            "a client id ahead of the server's clock",
            limits::ID_AHEAD_MS,
            "ms; EXPIRED_ID",
        ),
        (
            "`after` ahead of the server's clock",
            limits::AFTER_AHEAD_MS,
            "ms; more counts only for a message of the conversation",
        ),
        (
            "the same, for such a message",
            limits::AFTER_KNOWN_AHEAD_MS,
            "ms; more does not count",
        ),
        (
            "client input before WELCOME",
            limits::HELLO_BYTES.into(),
            "bytes; `auth.token_bytes` plus 8 KiB; FRAME_TOO_LARGE",
        ),
        (
            "wait for HELLO",
            limits::HELLO_TIMEOUT_MS,
            "ms; HELLO_TIMEOUT",
        ),
    ];
    let mut out = String::from(
        "| what | default | unit; field of `limits`; what happens beyond |\n| --- | --- | --- |\n",
    );
    for (what, default, content) in rows {
        writeln!(out, "| {what} | {default} | {content} |").expect("a String grows");
    }
    check("limits", &out);
}

#[test]
fn the_recorded_session_in_the_page_is_read_without_a_field_left_over() {
    let text = fs::read_to_string(page("example-session")).expect("the page exists");
    let mut frames = 0;
    for line in text.lines() {
        let Some(json) = line.strip_prefix("→ ").or(line.strip_prefix("← ")) else {
            continue;
        };
        let bytes = Bytes::copy_from_slice(json.as_bytes());
        let frame = decode(Encoding::Json, &bytes, 1 << 20).expect(line);
        assert!(frame.body.is_some(), "{line}");
        // A client may write defaults. The server does not, so what it said is written
        // the same again, unless the page has a field that is none.
        if line.starts_with('←') {
            let again = encode(Encoding::Json, &frame);
            assert_eq!(std::str::from_utf8(&again), Ok(json));
        }
        frames += 1;
    }
    assert!(frames > 15, "the session is in the page");
}
