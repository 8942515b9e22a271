//! Tests threads, pins and mentions through the Rust client, an import and the commands of the manual.

use std::{
    io::{BufRead as _, BufReader},
    process::Stdio,
};

use anyhow::{Context as _, Result, ensure};
use chat_client::{
    Content, HistoryFrom, Incoming, Message, Target,
    ids::{ConversationId, GroupId},
};
use chat_tests::{node::Node, programs::Running, scratch, wait::TIMEOUT};

use super::{backend::one_node, manual::run_page};

#[test]
fn the_page_runs_as_written_and_an_import_makes_threads() -> Result<()> {
    let afterwards = r#"chatctl --as alice thread list group:team -o json
        chatctl --as alice thread show group:team 12345  # fails with NOT_FOUND
        chatctl --as carol conversations -o json
        chatctl --as carol listen --all --until-now
        chatctl --as carol listen --all --until-now -o json
        chatctl --as carol audit
        chatctl --as alice thread list group:plans
        line() { echo '{"type": "message", "from": "dan", "to": "eve", "time": '156000000$1', "id": '$1', "thread": '$2', "text": "old '$1'"}'; }
        { line 1 1; line 2 1; line 3 2; line 4 9; } | chatctl import -
        chatctl --as dan thread list eve
        typo=$(chatctl --as dan send eve --mention eve teh | awk '{ print $NF }')
        chatctl --as dan edit eve "$typo" --mention eve the
        echo "edited: $(chatctl --as eve conversations | grep -o '(@1)')"
        aside=$(chatctl --as bob e2ee send group:plans --reply-to "$root" "in no thread" | awk '{ print $NF }')
        chatctl --as alice pin group:plans "$aside"
        chatctl --as alice block bob
        echo "pinned:" $(chatctl --as alice pins group:plans | cut -d ' ' -f 4)
        chatctl --as alice unpin group:plans "$aside"
        dropped=$(chatctl --as bob e2ee send group:plans --thread "$root" Monday | awk '{ print $NF }')
        chatctl --as alice group permissions plans --pin members
        echo "blocked: $(chatctl --as alice e2ee history group:plans --thread "$root" | cut -d ' ' -f 3-)."
        chatctl --as bob pin group:plans "$dropped"
        chatctl --as alice unblock bob
        echo "unblocked: $(chatctl --as alice pins group:plans | cut -d ' ' -f 4)."
        chatctl --as bob group leave plans
        chatctl --as bob search Friday --in group:plans  # fails with the group is encrypted"#;
    let output = run_page("apps/threads.md", afterwards)?;
    let output = output.split_whitespace().collect::<Vec<_>>().join(" ");
    for part in [
        "alice: Where shall we meet? 2 2 carol: I will be late",
        "bob: At the station",
        r#""unread":"0""#,
        "Z alice: Where shall we meet?",
        "(@1)",
        r#""mentions":1"#,
        "bob: Friday",
        "bytes] 1 1 bob: [encrypted",
        "bob [group team] [thread ",
        "alice [group team]: * pinned message",
        "bob [group team]: * unpinned message",
        r#""pinned":{"removed":true}"#,
        "1 replies have no earlier parent",
        "dan: old 1 2 0 dan: old 3",
        "`chatctl history --ids` shows",
        "blocked: alice: Which day? bob: Friday.",
        "unblocked: alice:.",
        "pinned: bob: alice:",
        "edited: (@1)",
    ] {
        ensure_contains!(output, part);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_live_events_of_a_channel_tell_their_thread_and_their_pin() -> Result<()> {
    let folder = scratch::folder()?;
    let (node, _) = one_node(folder.path(), &[]);
    let (alice, _) = node.connect("alice").await?;
    let (bob, mut events) = node.connect("bob").await?;
    let channel = alice
        .channel_create("news", vec!["bob".into()])
        .await?
        .group;
    let message = |text| Message::new(Target::Group(GroupId(channel)), Content::text(text));
    let root = alice.send_message(message("root")).await?.await?.msg_id;
    let reply = alice
        .send_in_thread(root, message("reply"))
        .await?
        .await?
        .msg_id;
    alice.pin(ConversationId(channel), reply).await?;

    let mut seen = Vec::new();
    while seen.len() < 3 {
        let incoming = tokio::time::timeout(TIMEOUT, events.recv_with_details()).await?;
        if let (Incoming::ChannelEvent(_), details) = incoming.context("the client has ended")? {
            seen.push((details.thread, details.pinned));
        }
    }
    assert_eq!(seen, [(0, None), (root, None), (0, Some(true))]);
    let pins = bob.pins(ConversationId(channel)).await?;
    let pins: Vec<_> = (pins.iter())
        .map(|it| {
            (
                it.message.event.msg_id,
                it.message.details.thread,
                it.pinned_by,
            )
        })
        .collect();
    ensure!(pins == [(reply, root, alice.user())], "{pins:?}");

    // The client returns the bulk credit of each page, or the 17th would never come.
    for _ in 0..17 {
        let channel = ConversationId(channel);
        assert_eq!(bob.pins(channel).await?.len(), 1);
        assert_eq!(bob.threads(channel, 0, 0).await?.items.len(), 1);
        let page = bob.thread(channel, root, HistoryFrom::After(0), 0).await?;
        assert_eq!(page.replies.items.len(), 1);
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn chatctl_chat_names_threads_and_pins() -> Result<()> {
    let node = Node::start()?;
    let (alice, _) = node.connect("alice").await?;
    let message = |text| Message::new(Target::name("bob"), Content::text(text));
    let sent = alice.send_message(message("root")).await?.await?;
    let root = sent.msg_id;
    alice.send_in_thread(root, message("reply")).await?.await?;

    let mut chat = node.chatctl()?;
    chat.args(["--as", "bob", "chat", "alice"])
        .stderr(Stdio::null());
    let mut chat = Running(chat.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?);
    let lines = BufReader::new(chat.0.stdout.take().context("its output is piped")?).lines();
    let mut events = lines.map_while(Result::ok).filter(|it| it.contains(": "));
    let reply = events.nth(1).context("the history has two messages")?;
    alice.pin(ConversationId(sent.conversation), root).await?;
    let pin = events.next().context("the pin arrives")?;
    ensure_contains!(pin, &format!("alice: * pinned message {root}"));
    ensure_contains!(reply, &format!("alice [thread {root}]: reply"));
    Ok(())
}
