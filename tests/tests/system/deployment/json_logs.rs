//! With `logging.format: json`, every line on standard output and standard error is JSON.

use anyhow::{Context as _, Result};
use chat_tests::{
    node::{Node, Options},
    wait::TIMEOUT,
};
use serde_json::Value;

use crate::deployment::with_settings;

fn options(more: &[&str]) -> Options {
    let common = ["logging.format=json", "log.volume_bytes=268435456"];
    with_settings(&[&common, more].concat())
}

/// The `fields` of each line of the node's output.
fn events(node: &Node) -> Result<Vec<Value>> {
    let parse = |line: &str| {
        let event: Value = serde_json::from_str(line).with_context(|| line.to_owned())?;
        assert!(event["timestamp"].is_string() && event["level"].is_string());
        Ok(event["fields"].clone())
    };
    node.log().lines().map(parse).collect()
}

/// The last message of a node that ends by itself with this exit code.
fn last_message(options: Options, exit_code: i32) -> Result<String> {
    let mut node = Node::spawn(options)?;
    assert_eq!(node.wait_exit(TIMEOUT)?.code(), Some(exit_code));
    let events = events(&node)?;
    let fatal = events.iter().find(|event| event["exit_code"] == exit_code);
    Ok(fatal.context("no line has the exit code")?["message"].to_string())
}

#[test]
fn the_start_announcement_is_json() -> Result<()> {
    let mut node = Node::start_with(options(&[]))?;
    assert!(node.terminate()?.success());
    let address = node.address().to_string();
    assert!(
        events(&node)?
            .iter()
            .any(|event| event["listen"] == address)
    );
    Ok(())
}

#[test]
fn a_filter_names_a_module_by_its_old_or_its_new_path() -> Result<()> {
    for (filter, is_logged) in [
        ("chatd::overload=info", true),
        ("chatd::edge::overload=info", true),
        ("chatd::backup=info", false),
    ] {
        let mut node = Node::start_with(options(&[&format!(
            "logging.filter={filter},chatd::server=info"
        )]))?;
        assert!(node.terminate()?.success());
        assert_eq!(
            node.log().contains("the memory budget is set"),
            is_logged,
            "{filter}"
        );
    }
    Ok(())
}

#[test]
fn fatal_errors_are_json_whatever_the_filter() -> Result<()> {
    for (setting, exit_code, expected) in [
        ("edge.workers=many", 2, "`edge.workers`"),
        ("logging.filter=chatd=loud", 2, "`logging.filter`"),
        ("auth.jwks_file=missing", 1, "cannot read the key set"),
    ] {
        let message = last_message(options(&["logging.filter=off", setting]), exit_code)?;
        assert_contains!(message, expected);
    }
    Ok(())
}

#[cfg(debug_assertions)]
#[test]
fn a_panic_is_reported_as_json() -> Result<()> {
    let planted = Options {
        environment: vec![("CHATD_PLANTED_PANIC".into(), "thread:flush".into())],
        ..options(&[])
    };
    let message = last_message(planted, 70)?;
    assert_contains!(message, "flush panicked at");
    Ok(())
}
