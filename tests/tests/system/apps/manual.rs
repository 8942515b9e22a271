//! Runs the shell blocks of a page of the manual against a node of its own.

use anyhow::{Result, ensure};
use chat_tests::{
    programs::{blocks, stdout},
    scratch,
};

use super::backend::one_node;

/// Runs a command that must fail, and whose output must have the text `$1`.
const FAILS: &str = r#"fails() {
    wanted=$1; shift
    if said=$("$@" 2>&1); then echo "it succeeded: $*" >&2; exit 1; fi
    case $said in *"$wanted"*) echo "$said" ;; *) echo "$*: $said" >&2; exit 1 ;; esac
}"#;

/// Runs the `sh` blocks of a page below `docs/` and then `afterwards` in one shell, and returns the output.
/// A line that ends in `# fails with TEXT` must fail and print that text, and every other must succeed.
pub(crate) fn run_page(page: &str, afterwards: &str) -> Result<String> {
    let folder = scratch::folder()?;
    let (node, api) = one_node(folder.path(), &[]);
    let (address, written) = (api.address.to_string(), blocks(page, None, "sh")?.concat());
    ensure!(!written.is_empty(), "{page} has no commands");
    let mut script = vec![FAILS.to_owned()];
    script.push(r#"curl() { command curl --silent --show-error --fail-with-body "$@"; }"#.into());
    for line in written.lines().chain(afterwards.lines()) {
        let line = line.replace("127.0.0.1:7446", &address);
        script.push(match line.split_once("# fails with ") {
            Some((command, text)) => format!("fails '{text}' {command}"),
            None => line,
        });
    }
    let mut shell = node.shell("--timeout 60", &script.join("\n"))?;
    shell.env("CHATCTL_API", address).current_dir(&folder);
    stdout(&mut shell)
}
