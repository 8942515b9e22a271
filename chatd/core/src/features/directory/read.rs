//! Reads a shard's part of a list, and finds the users and groups that are not listed yet.

use chat_proto::ids::{ConversationId, UserId};

use crate::replication::store::{Direction, Range, ReadRows, Unreadable};
use crate::rpc::service::Reply;
use crate::schema::command::directory::Backfill;
use crate::schema::rows::directory::{self, Entry, List, Listed, Scan};
use crate::schema::rows::group::{Group, group_key};
use crate::schema::rows::keys::{self, Values as _};
use crate::schema::rows::{family, keys::Profile};

/// The inboxes and groups that one command lists.
const BACKFILL_INBOXES: usize = 256;

/// The newest entries below a cursor.
pub(crate) fn page(
    store: &impl ReadRows,
    app: u64,
    list: List,
    below: Option<Entry>,
    limit: usize,
) -> Result<Listed, Unreadable> {
    let highest = below.unwrap_or(Entry {
        created_ms: u64::MAX,
        id: u64::MAX,
    });
    let found = store.range(&Range {
        direction: Direction::Falling,
        ..keys::headers(
            directory::key(app, list, Entry::default()),
            directory::key(app, list, highest),
            limit + 1,
        )
    })?;
    let entries = found.iter().map(|(key, _)| Entry {
        created_ms: key.number(16),
        id: key.number(24),
    });
    Ok(Listed {
        entries: entries.filter(|it| *it != highest).take(limit).collect(),
        is_incomplete: store.has(&directory::scan_key())?,
    })
}

/// The next step in listing older users and groups, or `None` if nothing is left to do.
pub(crate) fn unlisted(store: &impl ReadRows) -> Result<Option<Backfill>, Unreadable> {
    let Some(Scan { mut through }) = store.load(&directory::scan_key())? else {
        return Ok(None);
    };
    let mut inboxes = Vec::new();
    while through < u64::MAX && inboxes.len() < BACKFILL_INBOXES {
        let next = keys::next_inbox(store, through)?;
        inboxes.extend(next);
        through = next.unwrap_or(u64::MAX);
    }
    Ok(Some(Backfill { inboxes, through }))
}

/// The next apps that have an entry. An entry has only a hash, so the name comes from its user or group.
pub(crate) fn apps(store: &impl ReadRows, from: u64) -> Result<Reply, Unreadable> {
    /// The apps of one page, and the entries that are tried for each. After a split, some belong to another shard.
    const APPS: usize = 64;
    const TRIED: usize = 32;
    let (mut names, mut next) = (Vec::new(), Some(from));
    for _ in 0..APPS {
        let Some(from) = next else { break };
        let entries = store.range(&Range {
            from: directory::key(from, List::Users, Entry::default()),
            ..keys::all(keys::SHARD, family::DIRECTORY, &[], TRIED)
        })?;
        let app = entries.first().map(|(key, _)| key.number(0));
        next = app.and_then(|it| it.checked_add(1));
        for (key, _) in entries.iter().take_while(|it| Some(it.0.number(0)) == app) {
            let id = key.number(24);
            let name = match ConversationId(id).group() {
                Some(group) => store.load::<Group>(&group_key(group))?.map(|it| it.app),
                None => store
                    .load::<Profile>(&keys::profile(UserId(id).key()))?
                    .map(|it| it.app),
            };
            if let Some(name) = name.filter(|it| !it.is_empty()) {
                names.push(String::from_utf8_lossy(&name).into_owned());
                break;
            }
        }
    }
    Ok(Reply::Apps { names, next })
}
