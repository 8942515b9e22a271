//! Runs the commands of `docs/apps/encryption.md` as they are written.

use anyhow::{Result, ensure};
use chat_tests::{
    node::Node,
    programs::{blocks, stdout},
    scratch,
};

#[test]
fn the_page_on_encryption_runs_as_written() -> Result<()> {
    let (node, folder) = (Node::start()?, scratch::folder()?);
    let run = |script: &str| stdout(node.shell("--timeout 120", script)?.current_dir(&folder));
    let blocks = blocks("apps/encryption.md", None, "sh")?;
    let printed = blocks
        .iter()
        .map(|it| run(it))
        .collect::<Result<Vec<_>>>()?;
    let [first, numbers, group, phone, reset] = &printed[..] else {
        anyhow::bail!("the page has {} blocks", printed.len());
    };
    ensure_contains!(first, "alice: the code is 7319");
    let numbers: Vec<_> = numbers
        .lines()
        .filter(|it| it.starts_with("safety"))
        .collect();
    ensure!(
        numbers.len() == 2 && numbers[0] == numbers[1],
        "{numbers:?}"
    );
    for line in [
        "we ship on Friday",
        "[file plan.txt, 18 B] the plan",
        "looks good (edited) [👍 1]",
        "of carol can no longer read",
        "alice: carol cannot read this",
    ] {
        ensure!(group.contains(line), "{line}: {group}");
    }
    ensure!(
        phone.contains("alice: hello, new phone") && !phone.contains("the code is"),
        "{phone}"
    );
    ensure_contains!(reset, "new keys from epoch");

    let removed = run("chatctl --as carol e2ee history group:launch")?;
    ensure!(
        removed.contains("looks good") && !removed.contains("cannot read"),
        "{removed}"
    );
    let received = run(
        "chatctl --as bob e2ee send group:launch after the reset > /dev/null
        chatctl --as alice --output json e2ee listen --count 6",
    )?;
    ensure_contains!(received, r#""text":"after the reset""#);
    // The commands that know nothing of encryption keep working, and cannot add plaintext.
    let plain =
        run("chatctl --as bob history group:launch; ! chatctl --as bob send group:launch hi 2>&1")?;
    ensure_contains!(plain, "[encrypted, ", "takes no plaintext");
    Ok(())
}
