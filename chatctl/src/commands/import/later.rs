//! Refuses an input that would give the groups of an earlier import the wrong members: an older export, or another source.

use chat_client::ids::MsgId;
use futures_util::future::try_join_all;
use serde_json::Value;

use super::{
    plan::{self, Counts, EARLIEST, GROUPS, MESSAGES},
    record::{Group, Message, Place},
    requests::{ORDINALS, Terms, call},
    spool::Spool,
};
use crate::{
    failure::{FAILED, Failure},
    output,
    server_api::{Api, encode},
};

/// The most groups that are named.
const MAX_NAMED: usize = 20;
const GROUPS_AT_ONCE: usize = 16;
/// The newest events of a group that are searched for an imported one. A group without any is in use, and no import changes it.
const NEWEST_EVENTS: usize = 50;

const OLDER: &str = "the group has a message that is later than the whole input";
const OTHER: &str = "a group with this id exists, and was created at another time";

/// Fails if the input is older than an earlier import, or if its ids are those of other groups.
pub(super) async fn check(
    api: &Api,
    terms: Terms,
    spool: &Spool<'_>,
    counts: &Counts,
) -> Result<(), Failure> {
    if !terms.is_complete() || spool.first::<Value>(GROUPS, "")?.is_none() {
        return Ok(());
    }
    // Messages that overflow their millisecond are stored in later ones.
    let overflow_ms = counts.messages / u64::from(ORDINALS);
    let as_of_ms = counts.as_of_ms().map(|ms| ms + overflow_ms);
    match count_conflicts(api, spool, as_of_ms).await {
        Err(failure) if failure.is_forbidden => {
            let unchecked =
                "this import cannot notice an older export or the group ids of another source";
            output::remark(&format!("{unchecked}: {}", failure.message()));
            Ok(())
        }
        Err(failure) => Err(failure),
        Ok(0) => Ok(()),
        Ok(count) => {
            let cause = format!(
                "the input does not continue the earlier import of {count} groups, and nothing was imported"
            );
            Err(Failure::new(FAILED, cause)
                .hint("import the newest export, and give each source its own --id-prefix"))
        }
    }
}

/// Compares the app's groups with the input's, and names the first that conflict.
async fn count_conflicts(
    api: &Api,
    spool: &Spool<'_>,
    as_of_ms: Option<u64>,
) -> Result<usize, Failure> {
    let (mut count, mut cursor) = (0, Some(String::new()));
    while let Some(after) = cursor {
        let path = format!("/groups?limit=200&cursor={}", encode(&after));
        let page = call(api, "GET", &path, None).await?;
        for groups in items(&page).chunks(GROUPS_AT_ONCE) {
            let conflicts = groups
                .iter()
                .map(|it| find_conflict(api, spool, it, as_of_ms));
            for (place, cause) in try_join_all(conflicts).await?.into_iter().flatten() {
                count += 1;
                if count <= MAX_NAMED {
                    output::remark(&format!("{place}: {cause}"));
                }
            }
        }
        cursor = page["next_cursor"].as_str().map(String::from);
    }
    Ok(count)
}

fn items(page: &Value) -> &[Value] {
    page["items"].as_array().map_or(&[], Vec::as_slice)
}

/// The record that has the id of an existing group and must not change it, with the reason.
async fn find_conflict(
    api: &Api,
    spool: &Spool<'_>,
    existing: &Value,
    as_of_ms: Option<u64>,
) -> Result<Option<(Place, &'static str)>, Failure> {
    let id = existing["external_id"].as_str().unwrap_or_default();
    let Some((place, group)) = spool.get::<(Place, Group)>(&format!("{GROUPS}{id}"))? else {
        return Ok(None);
    };
    let path = format!(
        "/groups/external:{}/messages?limit={NEWEST_EVENTS}",
        encode(id)
    );
    let page = match call(api, "GET", &path, None).await {
        Err(failure) if failure.is_missing => return Ok(None),
        page => page?,
    };
    let is_imported = |event: &&Value| {
        let id = event["id"].as_str().and_then(|it| it.parse().ok());
        id.is_some_and(|it| MsgId(it).is_imported())
    };
    let mut imported = items(&page).iter().filter(is_imported).peekable();
    if imported.peek().is_some() && has_other_time(spool, &group, existing)? {
        return Ok(Some((place, OTHER)));
    }
    let newest = imported.find(|it| it["content"].is_object());
    let newest_ms = newest.and_then(|it| it["ts_ms"].as_u64());
    Ok((as_of_ms.is_some() && newest_ms > as_of_ms).then_some((place, OLDER)))
}

/// Whether an existing group was created at a time that the record cannot explain.
fn has_other_time(spool: &Spool<'_>, group: &Group, existing: &Value) -> Result<bool, Failure> {
    let Some((time, created_ms)) = group.time.zip(existing["created_ms"].as_u64()) else {
        return Ok(false);
    };
    // An earlier record without a `time` has created the group in 1980, or just before its first message.
    let conversation = plan::conversation(&group.id, None, Some(&group.id));
    let next_ms = format!("{MESSAGES}{conversation}{:012x}", created_ms + 1);
    let precedes_message = spool.first::<(Place, Message)>(&next_ms, "")?.is_some();
    // A first message in the millisecond of the creation moves that to the one before.
    let explained = [time.ms(), time.ms() - 1, EARLIEST.ms()];
    Ok(!explained.contains(&created_ms) && !precedes_message)
}
