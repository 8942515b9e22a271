//! Finds out, before an import changes anything, whether it would undo an erasure of the importing cluster.

use std::collections::BTreeMap;
use std::path::Path;

use chat_client::ids::UserId;
use serde::{Deserialize, Serialize};

use super::file::Lines;
use crate::failure::{FAILED, Failure};

/// A user who has rows in an export, but no account.
#[derive(Deserialize, Serialize)]
pub(super) struct WithoutAccount {
    inbox: u64,
    /// The id up to which the user's messages count as erased, if the source has erased that user.
    messages_through: Option<i64>,
}

/// A user whom the importing cluster has erased.
#[derive(Deserialize)]
pub(super) struct ErasedHere {
    inbox: u64,
    messages_through: i64,
    /// Whether the export is older than the erasure, or lacks the start of the history.
    needs_new_export: bool,
}

#[derive(Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
enum Line {
    User {
        name: String,
    },
    Rows {
        without_account: Vec<WithoutAccount>,
    },
}

/// Refuses an export that has more of these users than their erasures have left.
pub(super) fn check(
    path: &Path,
    app: &str,
    erased: &[ErasedHere],
    may_restore: bool,
) -> Result<(), Failure> {
    if erased.is_empty() {
        return Ok(());
    }
    let erased = BTreeMap::from_iter(erased.iter().map(|it| (it.inbox, it)));
    let (mut lines, mut undone, mut needs_new_export) = (Lines::open(path)?, Vec::new(), false);
    while let Some(line) = lines.next()? {
        let (name, users) = match serde_json::from_slice(line) {
            Ok(Line::User { name }) => {
                let inbox = UserId::of(app, &name).key().0;
                (Some(name), vec![(inbox, None)])
            }
            Ok(Line::Rows { without_account }) => {
                let users = without_account.iter();
                (
                    None,
                    users.map(|it| (it.inbox, it.messages_through)).collect(),
                )
            }
            Err(_) => continue,
        };
        for (inbox, covered) in users {
            if let Some(here) = erased.get(&inbox)
                && (here.needs_new_export || !may_restore && covered < Some(here.messages_through))
            {
                needs_new_export |= here.needs_new_export;
                undone.push(name.clone());
            }
        }
    }
    if undone.is_empty() {
        return Ok(());
    }
    let (count, name) = (undone.len(), undone.into_iter().flatten().next());
    let example = name.map_or(String::new(), |it| format!(", such as {it:?}"));
    let (cause, hint) = if needs_new_export {
        (
            "only a whole export that is newer than their erasure can have users who were erased in this cluster",
            "export the whole app again, and import it with --replace",
        )
    } else {
        (
            "the export would bring back data of users who were erased in this cluster",
            "add --restore-erased if you want that, for example after `app delete`; otherwise erase them in the source too, with their messages if those are erased here, and export again",
        )
    };
    Err(Failure::new(FAILED, format!("{cause}: {count}{example}")).hint(hint))
}
