//! Extracts links, heading anchors and code from Markdown. It understands what the pages use:
//! inline links, `#` headings, single-backtick code spans and backtick fences.

use std::collections::BTreeSet;

/// Splits a page into the lines outside fenced blocks and the lines inside them.
fn split_fences(page: &str) -> (Vec<&str>, Vec<&str>) {
    let (mut outside, mut inside) = (Vec::new(), Vec::new());
    let mut is_fenced = false;
    for line in page.lines() {
        if line.trim_start().starts_with("```") {
            is_fenced = !is_fenced;
        } else if is_fenced {
            inside.push(line);
        } else {
            outside.push(line);
        }
    }
    (outside, inside)
}

/// The targets of all links and images outside code.
pub(crate) fn links(page: &str) -> Vec<String> {
    let text = split_fences(page).0.join("\n");
    let prose: String = text.split('`').step_by(2).collect();
    prose
        .split("](")
        .skip(1)
        .filter_map(|rest| rest.split_once(')'))
        .map(|(target, _)| target.to_owned())
        .collect()
}

/// The anchors of all headings, as GitHub derives them. A repeated one gets `-1`, `-2` and so on.
pub(crate) fn anchors(page: &str) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    for line in split_fences(page).0 {
        let title = line.trim_start_matches('#');
        if title == line || !title.starts_with(' ') {
            continue;
        }
        let mut slug = title.trim().to_lowercase().replace(' ', "-");
        slug.retain(|c| c.is_alphanumeric() || "-_".contains(c));
        let (mut anchor, mut repeats) = (slug.clone(), 0);
        while !anchors.insert(anchor) {
            repeats += 1;
            anchor = format!("{slug}-{repeats}");
        }
    }
    anchors
}

/// The words in code spans and code blocks, split at characters that no path or pattern has.
pub(crate) fn code_words(page: &str) -> BTreeSet<String> {
    let (outside, inside) = split_fences(page);
    let text = outside.join("\n");
    let in_word = |c: char| c.is_ascii_alphanumeric() || "/_-.*{<".contains(c);
    let spans = text.split('`').skip(1).step_by(2);
    spans
        .chain(inside)
        .flat_map(|code| code.split(|c| !in_word(c)))
        .map(|word| word.trim_end_matches('.').to_owned())
        .filter(|word| !word.is_empty())
        .collect()
}

#[test]
fn code_has_no_links_or_headings_and_prose_has_no_paths() {
    let page = "# The `/readyz` probe\n\
                See [`a`](a.md#b), client/server and `x[0](y) wire/c.rs`.\n\
                ```sh\n# comment\ncat wire/d.rs\n```\n\
                ## Limits, again\n\
                ## Limits, again\n";
    assert_eq!(links(page), ["a.md#b"]);
    assert_eq!(
        Vec::from_iter(anchors(page)),
        ["limits-again", "limits-again-1", "the-readyz-probe"]
    );
    let mut paths = code_words(page);
    paths.retain(|word| word.contains('/'));
    assert_eq!(Vec::from_iter(paths), ["/readyz", "wire/c.rs", "wire/d.rs"]);
}
