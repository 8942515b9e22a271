//! Checks the table of families against the storage engine and the manual.

use logstore_types::key::Shape;

use super::*;
use crate::base::level::Level;
use crate::replication::store::Key;

#[test]
fn numbers_rise_and_so_are_unique() {
    assert!(family::ALL.is_sorted_by(|a, b| a.number < b.number));
}

#[test]
fn the_declared_expiry_is_that_of_the_engine() {
    for family in family::ALL {
        let key = Key::first(1, family.number);
        let expiry = match key.shape() {
            Shape::Dedup => Expiry::WithId,
            _ if key.expires_with_run() => Expiry::WithRun,
            _ => Expiry::Never,
        };
        assert_eq!(family.expiry, expiry, "{}", family.name);
    }
}

/// The engine deletes every row under the inbox key of an erased user, and no other.
#[test]
fn exactly_the_rows_of_users_are_deleted_with_the_inbox() {
    for family in family::ALL {
        let is_of_user = matches!(family.owner, Owner::User | Owner::UserOrGroup);
        let is_deleted = family.erasure.contains(&Erasure::WithInbox);
        assert_eq!(is_deleted, is_of_user, "{}", family.name);
    }
}

/// The engine divides all rows outside inbox 0 by their inbox keys.
#[test]
fn exactly_the_rows_of_users_and_groups_follow_their_owner() {
    for family in family::ALL {
        let follows = family.division == Division::WithOwner;
        assert_eq!(follows, family.owner != Owner::Shard, "{}", family.name);
    }
}

fn table() -> String {
    let mut table =
        "| Family | Owner | Level | Sub-key and value | Expiry | Erasure | Export | Doubling | Move |\n"
            .to_owned();
    table += "| --- | --- | --- | --- | --- | --- | --- | --- | --- |\n";
    for family in family::ALL {
        let name = family.name.to_lowercase().replace('_', " ");
        let owner = match family.owner {
            Owner::User => "user",
            Owner::Group => "group",
            Owner::UserOrGroup => "user or group",
            Owner::Shard => "shard",
        };
        let level = family.feature.map_or(Level::INITIAL, Feature::since);
        let expiry = match family.expiry {
            Expiry::Never => "never",
            Expiry::WithRun => "with its run",
            Expiry::WithId => "by its client id",
        };
        let erasure = family.erasure.iter().map(|erasure| match erasure {
            Erasure::NotPersonal => "not personal".into(),
            Erasure::WithInbox | Erasure::BesideInbox => "deleted".into(),
            Erasure::WithMembership => "deleted with the membership".into(),
            Erasure::Drained => "drained".into(),
            Erasure::Masked(_) => "masked".into(),
            Erasure::Keeps(what) => format!("keeps {what}"),
        });
        let erasure = erasure.collect::<Vec<String>>().join("; ");
        let export = match family.export {
            Export::As(line) => format!("`{line}`"),
            Export::Internal => "internal".into(),
            Export::Omitted => "omitted".into(),
        };
        let division = match family.division {
            Division::WithOwner => "owner's".into(),
            Division::ByKey(offset) => format!("by the key at byte {offset}"),
            Division::ById(offset) => format!("by the id at byte {offset}"),
            Division::WithMessage => "with its message".into(),
            Division::WithEvent => "with its event".into(),
            Division::Copied => "copied".into(),
            Division::Emptied => "drained".into(),
            Division::ParentOnly => "parent only".into(),
            Division::SystemOnly => "shard 0 only".to_owned(),
        };
        let moves = format!("{:?}", family.moves).to_lowercase();
        let (number, layout) = (family.number, family.layout.trim());
        table += &format!(
            "| {number} {name} | {owner} | {level} | {layout} | {expiry} | {erasure} | {export} | {division} | {moves} |\n"
        );
    }
    table
}

#[test]
fn the_manual_has_the_table_of_families() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/internals/rows.md");
    let page = std::fs::read_to_string(path).unwrap();
    let (before, rest) = page.split_at(page.find("| Family |").unwrap());
    let expected = format!(
        "{before}{}{}",
        table(),
        &rest[rest.find("\n\n").unwrap() + 1..]
    );
    if std::env::var_os("CHAT_TESTS_WRITE_DOCS").is_some() {
        return std::fs::write(path, expected).unwrap();
    }
    assert!(
        page == expected,
        "{path} is out of date: run `cargo xtask generate`"
    );
}
