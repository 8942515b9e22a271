//! Checks the direction of dependencies, between crates by their manifests and within a crate by its paths.

use std::collections::{BTreeMap, BTreeSet};

use crate::tree::{CRATES, SOURCES, Source, has_word, read};

/// What a crate may use of this workspace, and what of the outside it must not.
const ARROWS: &[(&str, &[&str], &[&str])] = &[
    ("chat-proto", &[], &["tokio", "quinn", "rand", "rustix"]),
    (
        "chat-wire",
        &["chat-proto"],
        &["tokio", "quinn", "rand", "rustix"],
    ),
    ("chat-admin", &["chat-input"], &["tokio", "kube"]),
    ("chat-input", &[], &["tokio"]),
    ("chat-picture", &["chat-wire"], &["tokio"]),
    ("chat-net", &["chat-input"], &["quinn"]),
    ("chat-objects", &["chat-input", "chat-net"], &["quinn"]),
    (
        "chat-app",
        &[
            "chat-client",
            "chat-e2ee",
            "chat-picture",
            "chat-proto",
            "chat-wire",
        ],
        &[],
    ),
    ("chat-ffi", &["chat-app"], &[]),
    (
        "chat-e2ee",
        &["chat-client", "chat-proto", "chat-wire"],
        &[],
    ),
    ("chat-voice", &["chat-client", "chat-wire"], &[]),
    ("logstore-types", &[], &["rustix", "libc"]),
    (
        "logstore",
        &["logstore-types"],
        &["tokio", "raft", "rand", "prost"],
    ),
    (
        "chatd-core",
        &["chat-proto", "logstore-types"],
        &["tokio", "quinn", "rand", "rustix", "logstore", "uuid"],
    ),
    (
        "chat-node",
        &["chatd-core", "chat-proto", "logstore"],
        &[
            "tokio",
            "quinn",
            "rand",
            "rustix",
            "crossbeam-channel",
            "tracing",
        ],
    ),
    (
        "chatd",
        &[
            "chat-admin",
            "chatd-core",
            "chat-input",
            "chat-net",
            "chat-node",
            "chat-objects",
            "chat-proto",
            "logstore",
        ],
        &["chat-client", "mls-rs", "raft", "kube", "k8s-openapi"],
    ),
    (
        "chat-client",
        &[
            "chat-admin",
            "chat-input",
            "chat-net",
            "chat-proto",
            "chat-wire",
        ],
        &["raft", "logstore"],
    ),
    (
        "chatctl",
        &[
            "chat-admin",
            "chat-client",
            "chat-e2ee",
            "chat-input",
            "chat-net",
            "chat-picture",
            "chat-voice",
            "chat-wire",
            "logstore",
        ],
        &["raft", "kube", "k8s-openapi"],
    ),
    (
        "chat-operator",
        &["chat-admin", "chat-client", "chat-input"],
        &["raft"],
    ),
    (
        "chat-e2e",
        &["chat-admin", "chat-client", "chat-tests", "chat-wire"],
        &[],
    ),
    // It times the planner of chatd-core.
    (
        "bench",
        &[
            "chat-admin",
            "chat-app",
            "chat-e2ee",
            "chat-client",
            "chatd-core",
            "chat-proto",
            "chat-tests",
            "chat-wire",
        ],
        &[],
    ),
    (
        "bench-engines",
        &["chat-node", "chatd", "chatd-core", "logstore"],
        &[],
    ),
    ("xtask", &[], &["tokio"]),
    (
        "chat-tests",
        &[
            "chat-admin",
            "chat-client",
            "chatd-core",
            "chat-e2ee",
            "chat-objects",
            "chat-voice",
            "chat-wire",
            "chatd",
            "logstore",
        ],
        &[],
    ),
];

/// The crates that the product is built on, and who needs them.
const NEEDED: &[(&str, &[&str])] = &[
    ("tokio", &["chatd", "chat-client"]),
    ("quinn", &["chatd", "chat-client"]),
    ("rustls", &["chatd", "chat-client"]),
    ("crc32fast", &["logstore"]),
    ("memmap2", &["logstore"]),
    ("serde_yaml", &["chatd"]),
    ("tracing", &["chatd", "chat-client"]),
];

/// What only some modules of a crate may name: (crate's folder, crate, modules).
const RESTRICTED_IMPORTS: &[(&str, &str, &[&str])] = &[
    // The shards' threads watch the engine's calls; the server opens the directory; backups copy segments.
    (
        "chatd",
        "logstore",
        &[
            "object_storage/backup",
            "object_storage/backup_format",
            "shards",
            "server",
        ],
    ),
    ("chatd/core", "raft", &["replication/replica"]),
    ("logstore", "memmap2", &["mmap"]),
];

/// Names of a manifest's section, with or without those of tests.
fn dependencies(folder: &str, section: &str) -> BTreeSet<String> {
    let manifest = read(&format!("{folder}/Cargo.toml"));
    let mut names = BTreeSet::new();
    let mut inside = false;
    for line in manifest.lines() {
        if line.starts_with('[') {
            inside = line.trim() == format!("[{section}]");
        } else if inside && let Some((name, _)) = line.split_once('=') {
            names.insert(name.trim().trim_end_matches(".workspace").to_owned());
        }
    }
    names
}

#[test]
fn crates_use_only_those_below_them() {
    let ours: BTreeSet<&str> = CRATES.iter().map(|(_, package)| *package).collect();
    for (folder, package) in CRATES {
        let (_, may, must_not) = ARROWS
            .iter()
            .find(|(name, ..)| name == package)
            .unwrap_or_else(|| panic!("{package} is not in ARROWS: say what it may use"));
        for used in dependencies(folder, "dependencies") {
            let used = used.as_str();
            assert!(
                !ours.contains(used) || may.contains(&used),
                "{package} must not use {used}: the arrows of ARCHITECTURE.md do not allow it"
            );
            assert!(!must_not.contains(&used), "{package} must not use {used}");
        }
    }
}

#[test]
fn every_crate_of_the_brief_is_used_where_it_is_needed() {
    for (needed, by) in NEEDED {
        for package in *by {
            let (folder, _) = CRATES
                .iter()
                .find(|(_, name)| name == package)
                .expect("a crate of the workspace");
            assert!(
                dependencies(folder, "dependencies").contains(*needed),
                "{package} is to be built on {needed}"
            );
            assert!(
                of_crate(folder).any(|source| has_word(&source.code, needed)),
                "{package} depends on {needed} and does not use it"
            );
        }
    }
}

/// Dev-dependencies count for tests alone (resolver 3), so no `cargo build` has the feature.
#[test]
fn bugs_are_planted_for_tests_only() {
    let folders = CRATES.iter().map(|(folder, _)| format!("{folder}/"));
    let (mut section, mut planted) = (String::new(), 0);
    for folder in folders.chain([String::new()]) {
        let manifest = read(&format!("{folder}Cargo.toml"));
        for line in manifest.lines() {
            if line.starts_with('[') {
                line.trim().clone_into(&mut section);
            } else if line.contains("\"plant\"") {
                assert_eq!(section, "[dev-dependencies]", "{folder}Cargo.toml: {line}");
                planted += 1;
            }
        }
    }
    assert!(planted > 0, "the feature has another name now");
}

pub(crate) fn of_crate(folder: &str) -> impl Iterator<Item = &'static Source> {
    SOURCES
        .iter()
        .filter(move |source| source.home == folder && !source.is_test)
}

/// A module as its path below the crate's root.
pub(crate) type Module = Vec<String>;

/// The paths that a source names by `crate::` and `super::`, from the crate's root.
pub(crate) fn named_paths(source: &Source) -> Vec<Module> {
    let part = |c: char| c.is_alphanumeric() || c == '_' || c == ':';
    let mut paths = Vec::new();
    for (at, _) in source.code.match_indices("crate::") {
        let before = &source.code[..at];
        // A visibility names a module without using it.
        if !before.ends_with(part) && !before.ends_with("pub(in ") {
            expand(&source.code[at + "crate::".len()..], &[], &mut paths);
        }
    }
    for (at, _) in source.code.match_indices("super::") {
        if source.code[..at].ends_with(part) {
            continue;
        }
        let (mut rest, mut base) = (&source.code[at..], source.modules.as_slice());
        while let Some(shorter) = rest.strip_prefix("super::") {
            rest = shorter;
            base = &base[..base.len().saturating_sub(1)];
        }
        expand(rest, base, &mut paths);
    }
    paths
}

/// `a::{b::c, d}` below a base: a path for each leaf. Returns the bytes it read.
fn expand(text: &str, base: &[String], into: &mut Vec<Module>) -> usize {
    if let Some(group) = text.strip_prefix('{') {
        let mut at = 0;
        loop {
            at += group[at..].len() - group[at..].trim_start_matches([' ', '\n', ',']).len();
            if at >= group.len() || group[at..].starts_with('}') {
                return at + 2;
            }
            let read = expand(&group[at..], base, into);
            at += read;
            // ` as name` and the like.
            at += group[at..].find([',', '}']).unwrap_or(0);
        }
    }
    let word: String = text
        .chars()
        .take_while(|c| c.is_alphanumeric() || *c == '_')
        .collect();
    let mut path = base.to_vec();
    path.push(word.clone());
    let rest = &text[word.len()..];
    match rest.strip_prefix("::") {
        Some(rest) if !word.is_empty() && !rest.starts_with('<') => {
            word.len() + 2 + expand(rest, &path, into)
        }
        _ => {
            into.push(path);
            word.len().max(1)
        }
    }
}

/// A crate's files, and which of the others each uses: by a path, or by a method that the other
/// adds to a type of a third. With `follows_names`, a name that is reached through a re-export or an imported module
/// counts for the file that has it.
pub(crate) fn arrows(folder: &str, follows_names: bool) -> BTreeMap<Module, BTreeSet<Module>> {
    let sources: Vec<_> = of_crate(folder)
        .filter(|source| source.modules.first().is_some_and(|first| first != "bin"))
        .collect();
    let files: BTreeSet<_> = sources.iter().map(|source| &source.modules).collect();
    let mut defined: BTreeMap<&str, usize> = BTreeMap::new();
    for name in sources.iter().flat_map(|source| functions(&source.code)) {
        *defined.entry(name).or_default() += 1;
    }
    let mut added: BTreeMap<&str, &Module> = BTreeMap::new();
    for source in &sources {
        let blocks = implemented_types(&source.code).into_iter();
        let names = blocks.flat_map(|(_, block)| functions(block));
        let only_here = names.filter(|name| defined[name] == 1);
        added.extend(only_here.map(|name| (name, &source.modules)));
    }
    let exporters = sources.iter().filter(|_| follows_names);
    let exports: BTreeMap<_, _> = exporters.flat_map(|it| re_exports(it)).collect();
    let mut arrows = BTreeMap::new();
    for source in &sources {
        let mut paths = named_paths(source);
        if follows_names {
            paths.extend(paths_through_imports(source, &paths));
        }
        let paths = paths.into_iter().filter_map(|path| {
            let prefixes = (1..=path.len()).map(|length| &path[..length]);
            let path = prefixes
                .filter_map(|it| exports.get(it))
                .next_back()
                .unwrap_or(&path);
            let modules = (1..=path.len()).rev().map(|length| path[..length].to_vec());
            modules.into_iter().find(|module| files.contains(module))
        });
        // Methods are added only within a top-level module. Elsewhere the name is that of another method.
        let is_near = |used: &&Module| used[0] == source.modules[0];
        let called = calls(&source.code).filter_map(|name| added.get(name).copied());
        let called = called.filter(is_near).cloned();
        let used = paths.chain(called).filter(|used| *used != source.modules);
        arrows.insert(source.modules.clone(), used.collect());
    }
    arrows
}

/// The paths that begin with an imported name, such as `features::pins::read` after `use crate::features`.
fn paths_through_imports(source: &Source, imports: &[Module]) -> Vec<Module> {
    let mut paths = Vec::new();
    for import in imports {
        let import = import.strip_suffix(&["self".to_owned()]).unwrap_or(import);
        let head = format!("{}::", import.last().expect("a path has a name"));
        for (at, _) in source.code.match_indices(&head).filter(|_| head != "::") {
            if !source.code[..at].ends_with(|c: char| c.is_alphanumeric() || "_:".contains(c)) {
                expand(&source.code[at + head.len()..], import, &mut paths);
            }
        }
    }
    paths
}

/// The names that a source re-exports from its own folder, each with its longer path.
fn re_exports(source: &Source) -> Vec<(Module, Module)> {
    let mut paths = Vec::new();
    for keyword in ["\npub use ", "\npub(crate) use ", "\npub(super) use "] {
        for rest in source.code.split(keyword).skip(1) {
            expand(
                rest.trim_start_matches("self::"),
                &source.modules,
                &mut paths,
            );
        }
    }
    let short = |path: &Module| [&source.modules, &path[path.len() - 1..]].concat();
    paths.into_iter().map(|it| (short(&it), it)).collect()
}

fn word(text: &str) -> &str {
    let end = text.find(|c: char| !c.is_alphanumeric() && c != '_');
    &text[..end.unwrap_or(text.len())]
}

fn functions(code: &str) -> impl Iterator<Item = &str> {
    code.match_indices("fn ")
        .map(|(at, _)| word(&code[at + 3..]))
}

/// Names that are called as methods.
fn calls(code: &str) -> impl Iterator<Item = &str> {
    let named = code.match_indices('.').map(|(at, _)| &code[at + 1..]);
    named
        .map(|rest| (word(rest), rest))
        .filter(|(name, rest)| !name.is_empty() && rest[name.len()..].starts_with('('))
        .map(|(name, _)| name)
}

/// The types of other files to which a file adds methods, each with its block.
pub(crate) fn implemented_types(code: &str) -> Vec<(&str, &str)> {
    let mut added = Vec::new();
    for block in code.split("\nimpl").skip(1) {
        let block = block.split("\n}\n").next().unwrap_or(block);
        let head = block.split('{').next().unwrap_or(block);
        // `<S: Store> Name<'_, S>`
        let mut depth = 0;
        let name = head.trim_start_matches(|c: char| {
            depth += i32::from(c == '<') - i32::from(c == '>');
            depth > 0 || !c.is_alphabetic()
        });
        let name = word(name);
        let is_own = ["struct", "enum", "trait"]
            .iter()
            .any(|kind| has_word(code, &format!("{kind} {name}")));
        if !head.contains(" for ") && !is_own {
            added.push((name, block));
        }
    }
    added
}

pub(crate) fn find_cycle(
    at: &Module,
    arrows: &BTreeMap<Module, BTreeSet<Module>>,
    way: &mut Vec<Module>,
    done: &mut BTreeSet<Module>,
) -> Option<String> {
    if let Some(begin) = way.iter().position(|module| module == at) {
        let names = way[begin..]
            .iter()
            .chain([at])
            .map(|module| module.join("/"));
        return Some(names.collect::<Vec<_>>().join(" → "));
    }
    if !done.insert(at.clone()) {
        return None;
    }
    way.push(at.clone());
    let found = arrows[at]
        .iter()
        .find_map(|next| find_cycle(next, arrows, way, done));
    way.pop();
    found
}

#[test]
fn a_file_stands_above_all_that_it_uses() {
    let mut circles = Vec::new();
    for (folder, package) in CRATES {
        let arrows = arrows(folder, false);
        let mut done = BTreeSet::new();
        for module in arrows.keys() {
            if let Some(found) = find_cycle(module, &arrows, &mut Vec::new(), &mut done) {
                circles.push(format!("{package}: {found}"));
            }
        }
    }
    assert!(circles.is_empty(), "arrows run in circles: {circles:#?}");
}

#[test]
fn restricted_crates_are_imported_only_by_their_modules() {
    for (folder, used, allowed_modules) in RESTRICTED_IMPORTS {
        for source in of_crate(folder) {
            let module = source.modules.join("/");
            let names = has_word(&source.code, &format!("{used}::"))
                || source.code.contains(&format!("use {used}"));
            assert!(
                !names
                    || allowed_modules
                        .iter()
                        .any(|it| format!("{module}/").starts_with(&format!("{it}/"))),
                "{}: only {allowed_modules:?} may name {used}",
                source.path
            );
        }
    }
}

#[test]
fn the_walk_over_paths_finds_them() {
    let found = |code: &str, modules: &[&str]| {
        let source = Source {
            path: String::new(),
            home: "wire",
            modules: modules.iter().map(|module| (*module).to_owned()).collect(),
            code: code.to_owned(),
            code_and_tests: String::new(),
            is_test: false,
        };
        let paths = named_paths(&source);
        let paths: Vec<_> = paths.iter().map(|path| path.join("/")).collect();
        paths.join(" ")
    };
    assert_eq!(
        found("use crate::{a::{b, c as x}, d, e::F};", &["x"]),
        "a/b a/c d e/F"
    );
    assert_eq!(found("fn f() -> crate::g::H<u8> {}", &["x"]), "g/H");
    assert_eq!(found("pub(in crate::x) fn f() {}", &["x", "y"]), "");
    assert_eq!(
        found("use super::a; use super::super::{b, c};", &["x", "y"]),
        "x/a b c"
    );
    let (a, b) = (vec!["a".to_owned()], vec!["b".to_owned()]);
    let arrows = BTreeMap::from([
        (a.clone(), BTreeSet::from([b.clone()])),
        (b, BTreeSet::from([a.clone()])),
    ]);
    let found = find_cycle(&a, &arrows, &mut Vec::new(), &mut BTreeSet::new());
    assert_eq!(found.as_deref(), Some("a → b → a"));
}

#[test]
fn methods_that_a_file_adds_to_a_type_of_another_are_its_own() {
    let code = "\nimpl<S: Store> Leading<'_, S> {\n    fn one() {}\n    pub fn two<T>() {}\n}\n\
                \nstruct Own;\nimpl Own {\n    fn three() {}\n}\n\
                \nimpl Trait for Other {\n    fn four() {}\n}\n";
    let blocks = implemented_types(code).into_iter();
    assert!(
        blocks
            .flat_map(|(_, block)| functions(block))
            .eq(["one", "two"])
    );
    let called: Vec<_> = calls("a.one(); b.field; c::two(); x.three::<T>(); 1.0").collect();
    assert_eq!(called, ["one"]);
}
