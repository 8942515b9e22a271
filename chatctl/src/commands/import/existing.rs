//! Asks the server about what it has already: erased names, and the messages of earlier imports.

use std::collections::{BTreeMap, BTreeSet};

use chat_client::ids::MsgId;
use serde_json::{Value, json};

use super::{
    plan::{EARLIEST, MESSAGES},
    record::{Message, Name, Place},
    requests::{BATCH, RETRIES, Terms, call, key_of_message, next_stamp, post},
    spool::{Cursor, Spool},
    time::Time,
};
use crate::{
    failure::{FAILED, Failure},
    output,
    server_api::{Api, encode},
};

/// The most groups that a dry run names.
const MAX_NAMED: usize = 20;

/// Lets the server check parts, and returns the position and the message of each fault that has this code.
async fn find_faults(
    api: &Api,
    parts: &[Value],
    code: &str,
) -> Result<BTreeMap<usize, String>, Failure> {
    let mut found = BTreeMap::new();
    for (at, batch) in parts.chunks(BATCH).enumerate() {
        let mut answer = Value::Null;
        for _ in 0..RETRIES {
            answer = post(api, "/import/check", json!({"parts": batch})).await?;
            let mut faults = answer["faults"].as_array().into_iter().flatten();
            if !faults.any(|it| it["error"]["retryable"] == true) {
                break;
            }
            tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        }
        for fault in answer["faults"].as_array().into_iter().flatten() {
            let (error, index) = (&fault["error"], fault["index"].as_u64());
            let message = output::clean(error["message"].as_str().unwrap_or_default());
            if error["retryable"] == true {
                return Err(Failure::new(FAILED, message).hint("run the same command again"));
            }
            let index = index.and_then(|it| usize::try_from(it).ok());
            let index = index.filter(|it| error["code"] == code && *it < batch.len());
            found.extend(index.map(|it| (at * BATCH + it, message)));
        }
    }
    Ok(found)
}

/// Returns those of the names that were ever erased.
pub(super) async fn find_erased(
    api: &Api,
    terms: Terms,
    names: &BTreeSet<Name>,
) -> Result<BTreeSet<Name>, Failure> {
    if !terms.is_complete() {
        return Ok(BTreeSet::new());
    }
    let parts: Vec<_> = names.iter().map(|it| json!({"name": it})).collect();
    let faults = find_faults(api, &parts, "NOT_FOUND").await?;
    let erased = (0..).zip(names).filter(|(at, _)| faults.contains_key(at));
    Ok(erased.map(|(_, name)| name.clone()).collect())
}

/// Fails if an existing group would refuse the first or the last of its messages.
pub(super) async fn check_places(
    api: &Api,
    terms: Terms,
    spool: &Spool<'_>,
    erased: &BTreeSet<Name>,
) -> Result<(), Failure> {
    if !terms.is_complete() {
        return Ok(());
    }
    let ends = list_ends(spool, erased)?;
    let to_part = |(_, it): &(Place, Message)| {
        json!({"message": {
            "from": it.from, "to": {"external_id": it.group}, "ts_ms": it.time.ms(),
            "key": key_of_message(it, 0), "content": {"text": "?"},
        }})
    };
    let parts: Vec<_> = ends.iter().map(to_part).collect();
    let mut groups = BTreeSet::new();
    for (at, cause) in find_faults(api, &parts, "CONFLICT").await? {
        let (place, message) = &ends[at];
        if groups.insert(&message.group) && groups.len() <= MAX_NAMED {
            output::remark(&format!("{place}: {cause}"));
        }
    }
    match groups.len() {
        0 => Ok(()),
        count => Err(Failure::new(
            FAILED,
            format!("the server would refuse messages of {count} groups"),
        )),
    }
}

/// The first and the last message of each group, among those that must be stored and begin their millisecond.
fn list_ends(spool: &Spool<'_>, erased: &BTreeSet<Name>) -> Result<Vec<(Place, Message)>, Failure> {
    let (mut cursor, mut ends) = (Cursor::<(Place, Message)>::new(MESSAGES), Vec::new());
    let (mut group, mut stamp, mut start) = (None, None, 0);
    while let Some((place, message)) = cursor.next(spool)? {
        if message.group != group {
            (group, stamp, start) = (message.group.clone(), None, ends.len());
        }
        stamp = Some(next_stamp(stamp, message.time.ms()));
        let is_required = !message.optional && !erased.contains(&message.from);
        if group.is_some() && is_required && stamp == Some((message.time.ms(), 0)) {
            ends.truncate(start + 1);
            ends.push((place, message));
        }
    }
    Ok(ends)
}

/// Returns the stamp of the root of a Slack reply, if an earlier import has stored it and `reader` sees it.
pub(super) async fn find_root(
    api: &Api,
    reader: &Name,
    reply: &Message,
    root: Time,
) -> Result<Option<Value>, Failure> {
    // The lowest bit of a direct message's counter says who wrote it.
    let (conversation, counters) = match (&reply.group, &reply.to) {
        _ if !(EARLIEST..reply.time).contains(&root) => return Ok(None),
        (Some(id), _) => (format!("external:{}", encode(&id.0)), 1),
        (None, to) => (
            format!("user:{}", encode(&to.as_ref().unwrap_or(reader).0)),
            2,
        ),
    };
    let path = format!(
        "/users/{}/conversations/{conversation}/messages?limit=1&cursor={}",
        encode(&reader.0),
        MsgId::imported(root.ms(), counters).0
    );
    let page = match call(api, "GET", &path, None).await {
        Err(failure) if failure.is_transient => return Err(failure),
        // The conversation can be new, and the key need not have the scope `messages:read`.
        page => page.unwrap_or_default(),
    };
    let found = &page["items"][0];
    let from = found["sender"]["name"].as_str().filter(|it| !it.is_empty());
    let from = from.filter(|_| reply.group.is_none()).unwrap_or(&reader.0);
    let stamp = json!({"from": from, "ts_ms": root.ms(), "ordinal": 0});
    let is_root = found["ts_ms"] == root.ms() && found["change"].is_null();
    Ok(is_root.then_some(stamp))
}
