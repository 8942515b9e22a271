//! Checks that the documents match the repository: their links and anchors resolve, the
//! paths that they name exist, and the code map covers every major folder.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    markdown::{anchors, code_words, links},
    tree::{CRATES, FILES, File, SOURCES, read, root},
};

/// A folder with at least this many source files needs an entry in the code map.
const MAPPED_FOLDER_MIN_FILES: usize = 5;

fn pages() -> impl Iterator<Item = &'static File> {
    FILES.iter().filter(|file| file.path.ends_with(".md"))
}

/// The folders at the root of the repository, without hidden ones.
fn top_level_folders() -> BTreeSet<&'static str> {
    FILES
        .iter()
        .filter_map(|file| file.path.split_once('/'))
        .map(|(folder, _)| folder)
        .filter(|folder| !folder.starts_with('.') && !folder.starts_with("chatd-"))
        .collect()
}

#[test]
fn every_link_leads_to_a_file_and_its_anchor_to_a_heading() {
    let mut broken = Vec::new();
    for page in pages() {
        let own = root().join(&page.path);
        for link in links(&page.text) {
            if link.contains("://") {
                continue;
            }
            let (path, anchor) = link.split_once('#').unwrap_or((&link, ""));
            let target = match path {
                "" => own.clone(),
                _ => own.parent().expect("a file has a folder").join(path),
            };
            if !target.exists() {
                broken.push(format!("{}: {link}: no such file", page.path));
            } else if !anchor.is_empty() {
                let text = std::fs::read_to_string(&target).unwrap_or_default();
                if !anchors(&text).contains(anchor) {
                    broken.push(format!("{}: {link}: no such heading", page.path));
                }
            }
        }
    }
    assert!(broken.is_empty(), "{broken:#?}");
}

/// A word in a code span or code block is taken for a path if it begins with a top-level folder.
#[test]
fn every_path_that_a_page_names_exists() {
    let folders = top_level_folders();
    let is_path = |word: &&String| {
        word.split_once('/')
            .is_some_and(|(first, _)| folders.contains(first))
    };
    let mut missing = Vec::new();
    for page in pages() {
        for path in code_words(&page.text).iter().filter(is_path) {
            // Of a pattern such as `crds/examples/*.yaml`, the folder must exist.
            let fixed = match path.split_once(['*', '{', '<']) {
                Some((before, _)) => before.rsplit_once('/').map_or("", |(folder, _)| folder),
                None => path,
            };
            if !root().join(fixed).exists() {
                missing.push(format!("{} names {path}", page.path));
            }
        }
    }
    assert!(missing.is_empty(), "{missing:#?}");
}

#[test]
fn every_document_that_a_source_names_is_there() {
    let in_name = |c: char| c.is_ascii_alphanumeric() || "/_-.".contains(c);
    let mut missing = Vec::new();
    for source in SOURCES.iter() {
        let text = read(&source.path);
        let named = text
            .split(|c| !in_name(c))
            .map(|word| word.trim_end_matches('.'))
            .filter(|word| word.starts_with("docs/") && word.ends_with(".md"));
        missing.extend(
            named
                .filter(|name| !root().join(name).exists())
                .map(|name| format!("{} names {name}", source.path)),
        );
    }
    assert!(missing.is_empty(), "{missing:#?}");
}

#[test]
fn the_code_map_names_every_crate_and_major_folder() {
    let mut sizes: BTreeMap<&str, usize> = BTreeMap::new();
    for source in SOURCES.iter().filter(|source| !source.is_test) {
        let (folder, _) = source.path.rsplit_once('/').expect("it is in a crate");
        *sizes.entry(folder).or_default() += 1;
    }
    // The entry of a crate covers its `src` folder.
    sizes.retain(|folder, files| *files >= MAPPED_FOLDER_MIN_FILES && !folder.ends_with("/src"));
    let mut wanted = top_level_folders();
    wanted.extend(CRATES.iter().map(|(folder, _)| *folder));
    wanted.extend(sizes.keys());

    let named = code_words(&read("docs/internals/code-map.md"));
    wanted.retain(|folder| !named.contains(&format!("{folder}/")));
    assert!(
        wanted.is_empty(),
        "add these to docs/internals/code-map.md, each with a trailing slash: {wanted:#?}"
    );
}

/// Runs `.ci/run` with a shell function in place of cargo, which would start this suite again.
#[test]
fn ci_runs_all_tests_and_ends_with_a_total_even_if_they_cannot_start() {
    let passes = "echo '2 passed, 0 failed, 1 skipped'";
    let fails = "echo '5 passed, 3 failed, 0 skipped'; false";
    for (suite, total) in [
        (passes, "2 passed, 0 failed, 1 skipped"),
        (fails, "5 passed, 3 failed, 0 skipped"),
        ("false", "0 passed, 1 failed, 0 skipped"),
    ] {
        let cargo = format!("cargo() {{ [[ $* == 'xtask test --all' ]] && {suite}; }}");
        let output = std::process::Command::new("bash")
            .args(["-c", &format!("{cargo}; export -f cargo; bash .ci/run")])
            .current_dir(root())
            .output()
            .unwrap();
        let printed = String::from_utf8(output.stdout).unwrap();
        assert_eq!(printed.lines().last(), Some(total));
        assert_eq!(output.status.success(), suite == passes);
    }
}
