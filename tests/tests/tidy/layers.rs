//! Checks the layers of `chatd-core`: the features stand on the rest, and on each other without a cycle.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    arrows::{Module, arrows, find_cycle, of_crate},
    tree::has_word,
};

const CORE: &str = "chatd/core";

/// The only files that may name a feature from outside the features.
const DISPATCH_TABLES: &[&str] = &[
    "command",
    "command/outbox",
    "features",
    "features/acting",
    "features/caches",
    "features/follow_up",
    "features/leader",
    "features/lookup",
    "features/outbox",
    "features/scan",
    "features/screening",
    "host/requests",
    "message/between_shards",
    "message/parts",
    "peer/schema",
    "peer/service_schema",
    "request",
    "request/reads",
    "request/reroute",
    "service",
    "session/parts",
];

/// The files outside `access/` that may open a body, each with the reason why it needs no `visible`.
const OPEN_BODIES: &[(&str, &str)] = &[
    ("conversation/fact", "it indexes the command's own body"),
    (
        "features/groups/apply/roster",
        "it reads the kind of the command's own body",
    ),
    (
        "features/groups/naming",
        "it completes a request before it is proposed",
    ),
    ("features/import/apply", "it compares two client ids"),
    (
        "features/moderation/read",
        "a report has its own copy and its own mask",
    ),
    ("features/search/scan", "it returns only positions"),
    (
        "host/delivery/effects",
        "nothing has changed an event that was just appended",
    ),
    ("session/hook", "it reads the session's own request"),
    ("shard/redaction", "it removes content from the disk"),
];

fn is_table(module: &Module) -> bool {
    DISPATCH_TABLES.contains(&&*module.join("/"))
}

fn feature_of(module: &Module) -> Option<Module> {
    (module.first()? == "features" && !is_table(module)).then(|| module[..2].to_vec())
}

#[test]
fn only_dispatch_tables_name_features_from_outside() {
    let arrows = arrows(CORE);
    assert_eq!(
        arrows.keys().filter(|it| is_table(it)).count(),
        DISPATCH_TABLES.len()
    );
    for (file, used) in arrows
        .iter()
        .filter(|(it, _)| !is_table(it) && feature_of(it).is_none())
    {
        let is_model = ["access", "conversation", "rows"].contains(&&*file[0]);
        let above = used
            .iter()
            .find(|it| feature_of(it).is_some() || is_model && it[0] == "features");
        assert_eq!(
            above, None,
            "{file:?} names a feature: move what both need to conversation/ or rows/, or use a dispatch table"
        );
    }
}

#[test]
fn feature_folders_form_no_cycle() {
    let mut folders: BTreeMap<Module, BTreeSet<Module>> = BTreeMap::new();
    for (file, used) in arrows(CORE) {
        if let Some(own) = feature_of(&file) {
            let others = used.iter().filter_map(feature_of).filter(|it| *it != own);
            folders.entry(own.clone()).or_default().extend(others);
        }
    }
    assert!(folders.values().any(|it| !it.is_empty()));
    let mut done = BTreeSet::new();
    for folder in folders.keys() {
        assert_eq!(
            find_cycle(folder, &folders, &mut Vec::new(), &mut done),
            None
        );
    }
}

#[test]
fn bodies_are_opened_in_access_or_with_a_reason() {
    let opening =
        of_crate(CORE).filter(|it| has_word(&it.code, "body::open") && it.modules[0] != "access");
    assert_eq!(
        BTreeSet::from_iter(opening.map(|it| it.modules.join("/"))),
        BTreeSet::from_iter(OPEN_BODIES.iter().map(|it| it.0.to_owned())),
        "read a stored event through access::visible"
    );
}

/// Rows are written through `Changes`, so this keeps every write of a feature in one place.
#[test]
fn only_the_apply_files_of_a_feature_write_rows() {
    let of_features = of_crate(CORE).filter(|it| feature_of(&it.modules).is_some());
    let mut writers = of_features
        .filter(|it| has_word(&it.code, "mut Changes"))
        .peekable();
    assert!(writers.peek().is_some(), "the type has another name now");
    for source in writers {
        let is_apply = source.modules.get(2).is_some_and(|it| it == "apply");
        assert!(
            is_apply,
            "{}: only apply.rs and apply/ write rows",
            source.path
        );
    }
}
