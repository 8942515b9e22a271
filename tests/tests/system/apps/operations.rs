//! Edits, deletions, reactions and blocks on a cluster of three nodes, with the Rust client, a client
//! that announces no capability, and `chatctl`.

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use chat_client::{
    Client, Code, Config, Content, Encoding, Events, HistoryFrom, Incoming, RequestError, Start,
    Target, Token,
    frame::{self, Body, Event, content::Kind, event::What},
    ids::ConversationId,
    overlay,
};
use chat_tests::{
    cluster,
    node::{Node, Options},
    programs::output,
    socket::Socket,
    wait::TIMEOUT,
};

const DELETED: &str = "[This message was deleted.]";

/// A device, and the messages that it has built from its events.
struct Device {
    client: Client,
    events: Events,
    received: Vec<Event>,
}

impl Device {
    async fn connect(node: &Node, name: &str, device: u64) -> anyhow::Result<Self> {
        let mut config = Config::new(node.websocket().parse()?, Token::dev(name), device);
        config.start = Start::From(0);
        let (client, events) = Client::connect(config).await?;
        Ok(Self {
            client,
            events,
            received: Vec::new(),
        })
    }

    fn id(&self) -> ConversationId {
        self.client.user().into()
    }

    async fn send_text(&self, to: ConversationId, text: &str) -> anyhow::Result<i64> {
        let pending = self.client.send(Target::from(to), Content::text(text));
        Ok(pending.await?.await?.msg_id)
    }

    fn live(&self, with: ConversationId) -> Vec<Event> {
        let mut messages: Vec<Event> = Vec::new();
        for event in self.received.iter().filter(|it| it.conversation == with.0) {
            for message in &mut messages {
                overlay::apply(message, event, self.client.user().0);
            }
            messages.extend(text(event).map(|_| event.clone()));
        }
        messages.retain(|message| !message.hidden);
        messages.sort_by_key(|message| message.msg_id);
        messages
    }

    /// Waits until the conversation reads as expected, and checks that its history does too.
    async fn sees(&mut self, with: ConversationId, expected: &[&str]) -> anyhow::Result<()> {
        let name = self.client.name();
        while described(&self.live(with)) != expected {
            let incoming = tokio::time::timeout(TIMEOUT, self.events.recv()).await;
            let incoming = incoming
                .with_context(|| format!("{name} has {:?}", described(&self.live(with))))?;
            if let Incoming::Event(event) = incoming.context("the client has ended")? {
                self.received.push(event);
            }
        }
        let page = self.client.history(with, HistoryFrom::After(0), 0).await?;
        assert_eq!(described(&page.events), expected, "the history of {name}");
        Ok(())
    }
}

fn text(event: &Event) -> Option<String> {
    let Some(What::Message(message)) = &event.what else {
        return None;
    };
    match message.content.as_ref()?.kind.as_ref()? {
        Kind::Text(text) => Some(text.clone()),
        Kind::System(system) => Some(format!("[{}]", system.text)),
        _ => None,
    }
}

/// Each message as its text, a `~` if it was edited, and its reactions.
fn described(events: &[Event]) -> Vec<String> {
    let one = |event: &Event| {
        let edited = (event.edited_ms != 0).then(|| "~".to_owned());
        let reactions = event
            .reactions
            .iter()
            .map(|it| format!(" {}{}", it.emoji, it.count));
        Some(
            [text(event)?]
                .into_iter()
                .chain(edited)
                .chain(reactions)
                .collect(),
        )
    };
    events.iter().filter_map(one).collect()
}

fn code<T>(result: Result<T, RequestError>) -> Option<Code> {
    match result {
        Err(RequestError::Refused(refused)) => refused.code,
        _ => None,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn operations_look_the_same_on_every_device_and_survive_the_loss_of_a_node()
-> anyhow::Result<()> {
    let mut nodes = cluster::three(&Options::default())?;
    let mut ann = Device::connect(&nodes[0], "ann", 1).await?;
    let mut bob = Device::connect(&nodes[1], "bob", 1).await?;
    let group = ann
        .client
        .group_create("hikers", vec!["bob".into()])
        .await?;
    let group = ConversationId(group.group);
    for (at_ann, at_bob) in [(bob.id(), ann.id()), (group, group)] {
        let mut ids = Vec::new();
        for text in ["helo", "secret", "boring"] {
            ids.push(ann.send_text(at_ann, text).await?);
        }
        bob.sees(at_bob, &["helo", "secret", "boring"]).await?;
        let edit = |text| Content::text(text);
        ann.client.edit(at_ann, ids[0], edit("hello"), &[]).await?;
        ann.client
            .edit(at_ann, ids[1], edit("secret too"), &[])
            .await?;
        bob.client.react(at_bob, ids[0], "👍").await?;
        bob.client.react(at_bob, ids[0], "🎉").await?;
        // The second round runs while the remaining nodes elect leaders.
        if at_ann == group {
            nodes[2].kill();
        }
        ann.client.react(at_ann, ids[0], "👍").await?;
        bob.client.unreact(at_bob, ids[0], "🎉").await?;
        ann.client.delete_for_everyone(at_ann, ids[1]).await?;
        bob.client.delete_for_me(at_bob, ids[2]).await?;
        let foreign = bob.client.edit(at_bob, ids[0], edit("mine"), &[]).await;
        assert_eq!(code(foreign), Some(Code::NotAllowed));
        let deleted = ann.client.edit(at_ann, ids[1], edit("back"), &[]).await;
        assert_eq!(code(deleted), Some(Code::MessageDeleted));
        ann.sees(at_ann, &["hello~ 👍2", DELETED, "boring"]).await?;
        bob.sees(at_bob, &["hello~ 👍2", DELETED]).await?;
    }
    let mut tablet = Device::connect(&nodes[0], "bob", 2).await?;
    for with in [ann.id(), group] {
        tablet.sees(with, &["hello~ 👍2", DELETED]).await?;
    }
    let reported = format!("{:?}", tablet.received);
    ensure!(
        !reported.contains("secret") && !reported.contains("boring"),
        "{reported}"
    );
    let list = tablet
        .client
        .conversations(Bytes::new(), 0)
        .await?
        .conversations;
    let entry = |it: &frame::Conversation| (it.unread, it.last_event.as_ref().and_then(text));
    assert_eq!(
        list.iter().map(entry).collect::<Vec<_>>(),
        vec![(1, Some(DELETED.to_owned())); 2]
    );
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_client_without_capabilities_keeps_a_gapless_inbox_and_reads_the_results()
-> anyhow::Result<()> {
    let nodes = cluster::three(&Options::default())?;
    let ann = Device::connect(&nodes[0], "ann", 1).await?;
    let old = |device: u64, encoding| {
        let hello = frame::Hello {
            device,
            ..frame::Hello::default()
        };
        Socket::attach(
            &nodes[usize::from(encoding == Encoding::Json) + 1],
            encoding,
            "bob",
            hello,
        )
    };
    let (binary, welcome) = old(1, Encoding::Proto);
    let (json, _) = old(2, Encoding::Json);
    ensure!(welcome.capabilities.contains(&"edits".to_owned()));
    let bob = ConversationId(welcome.user);
    let (first, second) = (
        ann.send_text(bob, "helo").await?,
        ann.send_text(bob, "secret").await?,
    );
    ann.client
        .edit(bob, first, Content::text("hello"), &[])
        .await?;
    ann.client.delete_for_everyone(bob, second).await?;
    ann.send_text(bob, "bye").await?;
    for mut socket in [binary, json] {
        let mut events = Vec::new();
        while events.len() < 5 {
            if let Some(Body::Event(batch)) = socket.next().body {
                events.extend(batch.events);
            }
        }
        let events: Vec<_> = events
            .iter()
            .map(|it| (it.inbox_seq, it.what.is_some()))
            .collect();
        assert_eq!(
            events,
            [(1, true), (2, true), (3, false), (4, false), (5, true)]
        );
        let get = frame::HistoryGet {
            conversation: ann.id().0,
            ..frame::HistoryGet::default()
        };
        let Body::HistoryPage(page) = socket.ask(2, Body::History(get)) else {
            anyhow::bail!("no page");
        };
        let texts: Vec<_> = page.events.iter().filter_map(text).collect();
        assert_eq!(texts, ["bye", DELETED, "hello"]);
    }
    Ok(())
}

/// Runs `chatctl` as a user, and returns its exit code and its output.
fn chatctl(node: &Node, user: &str, arguments: &str) -> anyhow::Result<(i32, String)> {
    output(
        node.chatctl()?
            .args(["--as", user])
            .args(arguments.split(' ')),
    )
}

#[test]
fn chatctl_edits_deletes_reacts_and_blocks() -> anyhow::Result<()> {
    let nodes = cluster::three(&Options::default())?;
    let run = |user: &str, arguments: &str| {
        let (code, printed) = chatctl(&nodes[usize::from(user == "bob")], user, arguments)?;
        ensure!(code == 0, "{arguments} as {user}: {printed}");
        Ok(printed)
    };
    let send = |text: &str| -> anyhow::Result<String> {
        let printed = run("ann", &format!("send bob {text}"))?;
        // A slow send also prints what it waits for.
        let id = printed
            .split_whitespace()
            .rfind(|it| it.len() > 12 && it.parse::<i64>().is_ok());
        Ok(id.context("no id")?.to_owned())
    };
    let [first, second, third] = [send("helo")?, send("secret")?, send("boring")?];
    cluster::quiesce(&nodes)?;
    run("ann", &format!("edit bob {first} hello there"))?;
    run("bob", &format!("react ann {first} 👍"))?;
    run("ann", &format!("delete bob {second} --everyone"))?;
    run("bob", &format!("delete ann {third}"))?;
    let (code, printed) = chatctl(&nodes[2], "bob", &format!("edit ann {first} mine"))?;
    ensure!(
        code != 0 && printed.contains("only the author"),
        "{printed}"
    );
    run("bob", "block ann")?;
    ensure!(run("bob", "blocked")?.contains("ann"));
    send("dropped")?;
    run("bob", "unblock ann")?;
    ensure!(!run("bob", "blocked")?.contains("ann"));
    send("sorry")?;
    cluster::quiesce(&nodes)?;
    let history = run("bob", "history ann")?;
    let lines: Vec<_> = history
        .lines()
        .filter_map(|line| Some(line.split_once("ann: ")?.1))
        .collect();
    assert_eq!(lines, ["hello there (edited) [👍 1]", DELETED, "sorry"]);
    let received = run("bob", "listen --all --until-now")?;
    ensure_contains!(received, &format!("* reacted with 👍 to message {first}"));
    run("bob", "audit")?;
    Ok(())
}
