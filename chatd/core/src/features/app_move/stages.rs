//! The keys that each stage of an inbox covers.

use chat_proto::ids::InboxKey;

use crate::features::media;
use crate::replication::store::Key;
use crate::schema::command::app_move::Stage;
use crate::schema::rows::{WhenMoved, family, keys};

/// The stages of one inbox, in their order.
pub(super) const OF_INBOX: [Stage; 5] = [
    Stage::State,
    Stage::Postings,
    Stage::Events,
    Stage::Overlays,
    Stage::Referrers,
];

/// The lowest and the highest key of a stage. `app` is the hash of the app.
pub(super) fn bounds(stage: Stage, app: u64, inbox: InboxKey, is_group: bool) -> (Key, Key) {
    let (first, last) = match (stage, is_group) {
        (Stage::Reports, _) => {
            let all = keys::all(keys::SHARD, family::REPORT, &app.to_be_bytes(), 0);
            return (all.from, all.to);
        }
        (Stage::Referrers, _) => {
            let all = media::rows::listings(inbox.0, 0);
            return (all.from, all.to);
        }
        (Stage::State, false) => (0, 31),
        (Stage::State, true) => (96, 111),
        (Stage::Postings, _) => (40, 47),
        (Stage::Events, false) => (32, 39),
        (Stage::Events, true) => (112, 119),
        (Stage::Overlays, _) => (48, 95),
    };
    (Key::first(inbox.0, first), Key::last(inbox.0, last))
}

/// Whether an export has the rows of a family.
pub(super) fn is_carried(family: u8) -> bool {
    family::of(family).is_some_and(|it| it.moves == WhenMoved::Carried)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema::rows::Owner;

    #[test]
    fn an_export_reads_every_family_that_is_declared_as_carried() {
        let is_read = |family: u8, is_group| {
            let mut all = OF_INBOX.iter().chain([&Stage::Reports]);
            all.any(|stage| {
                let (from, to) = bounds(*stage, 1, InboxKey(1), is_group);
                (from.family..=to.family).contains(&family)
            })
        };
        // These go with a conversation's row, with an opening and with the export's first line.
        let apart = [
            family::ROSTER,
            family::ERASED_USER,
            family::DELETED_GROUP,
            family::APP_POLICY,
        ];
        for it in family::ALL
            .iter()
            .filter(|it| it.moves == WhenMoved::Carried)
        {
            let is_covered = match it.owner {
                Owner::User => is_read(it.number, false),
                Owner::Group => is_read(it.number, true),
                Owner::UserOrGroup => is_read(it.number, false) && is_read(it.number, true),
                Owner::Shard => is_read(it.number, false) || apart.contains(&it.number),
            };
            assert!(is_covered, "no stage reads {}", it.name);
        }
    }
}
