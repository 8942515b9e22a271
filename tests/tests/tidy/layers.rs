//! Checks the layers of the core and of the daemon: imports point down, and folders form no cycle.
//! Tests are no part of a layer, because they drive it through the runtime.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    arrows::{Module, arrows, find_cycle, implemented_types, named_paths, of_crate},
    tree::has_word,
};

const CORE: &str = "chatd/core";

/// The top-level modules of a crate, lowest first.
const LAYERS: [(&str, &str); 2] = [
    (
        CORE,
        "base replication schema access rpc shard session features runtime",
    ),
    (
        "chatd",
        "base settings telemetry shards object_storage peer workers edge http server",
    ),
];

/// The files outside `access/` that may open a body, each with the reason why it needs no `visible`.
const OPEN_BODIES: &[(&str, &str)] = &[
    ("shard/fact", "it indexes the command's own body"),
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
    (
        "features/media/scan",
        "it passes only the addresses of files to the shard",
    ),
    ("features/search/scan", "it returns only positions"),
    (
        "runtime/leader/effects",
        "nothing has changed an event that was just appended",
    ),
    ("session/hook", "it reads the session's own request"),
    ("shard/redaction", "it removes content from the disk"),
];

#[test]
fn no_import_points_to_a_higher_layer() {
    for (folder, layers) in LAYERS {
        let layers = Vec::from_iter(layers.split(' '));
        // The crate's root stands above all layers, so its re-exports hide nothing.
        let rank = |path: &Module| layers.iter().position(|it| *it == path[0]);
        let mut found = BTreeSet::new();
        for source in of_crate(folder).filter(|it| !it.modules.is_empty()) {
            found.insert(source.modules[0].as_str());
            for used in named_paths(source) {
                let is_glob = matches!(&used[..], [.., of, all] if all.is_empty() && of.starts_with(char::is_lowercase));
                assert!(!is_glob, "{} hides its imports in a glob", source.path);
                assert!(
                    rank(&used).is_some() && rank(&used) <= rank(&source.modules),
                    "{} uses {}: move what it needs down, or the code that needs it up",
                    source.path,
                    used.join("::")
                );
            }
        }
        assert_eq!(found, BTreeSet::from_iter(layers));
    }
}

/// A lower layer could call such a method without any import.
#[test]
fn no_layer_adds_methods_to_the_types_of_another() {
    for (folder, _) in LAYERS {
        for source in of_crate(folder) {
            let imports = named_paths(source);
            for (name, _) in implemented_types(&source.code) {
                assert!(
                    name.starts_with(char::is_uppercase),
                    "{}: an impl names its type by a path: import the type",
                    source.path
                );
                let foreign = imports.iter().find(|it| {
                    it[0] != source.modules[0] && it.last().is_some_and(|it| it == name)
                });
                assert_eq!(foreign, None, "{}: write a function instead", source.path);
            }
        }
    }
}

/// An entry of a folder is a file `x.rs` together with its own folder `x/`.
#[test]
fn the_entries_of_a_folder_form_no_cycle() {
    for folder in [CORE, "chatd/node", "chatd", "e2e"] {
        let mut entries: BTreeMap<Module, BTreeSet<Module>> = BTreeMap::new();
        for (file, used) in arrows(folder, true) {
            for used in used {
                let shared = file.iter().zip(&used).take_while(|(a, b)| a == b).count();
                if shared < file.len().min(used.len()) {
                    entries.entry(used[..=shared].to_vec()).or_default();
                    let from = entries.entry(file[..=shared].to_vec()).or_default();
                    from.insert(used[..=shared].to_vec());
                }
            }
        }
        assert!(!entries.is_empty(), "{folder} has no imports");
        let mut done = BTreeSet::new();
        for entry in entries.keys() {
            let cycle = find_cycle(entry, &entries, &mut Vec::new(), &mut done);
            assert_eq!(cycle, None, "in {folder}");
        }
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
    let of_features = of_crate(CORE).filter(|it| it.path.contains("/features/"));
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
