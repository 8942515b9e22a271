//! A load that keeps group messages and sent copies in flight, and the check of its restored histories.
//!
//! Each person sends the numbers 0, 1, 2 … both to one group and to the next person.

use std::{collections::BTreeMap, time::Duration};

use anyhow::{Context as _, Result, ensure};
use chat_client::{
    Client, Config, Content, HistoryFrom, Incoming, Start, State, Target, Token,
    frame::{content::Kind, event::What},
    ids::{ConversationId, GroupId, UserId},
};
use chat_tests::{members::eventually, node::Node, wait::TIMEOUT};
use tokio::{sync::watch, task::JoinHandle, time::timeout};

use crate::messages::next;

const PEOPLE: [&str; 4] = ["ann", "bob", "cat", "dan"];
const PACE: Duration = Duration::from_millis(10);
/// How many numbers each person sends before [`Load::advances`] returns.
const STEP: u64 = 20;

/// What a restore must hold.
#[derive(Debug, serde::Deserialize, serde::Serialize)]
pub(super) struct Acknowledged {
    group: u64,
    /// By person, how many numbers were acknowledged.
    counts: Vec<u64>,
}

pub(super) struct Load {
    group: GroupId,
    stop: watch::Sender<bool>,
    counts: Vec<watch::Receiver<u64>>,
    people: Vec<JoinHandle<Result<State>>>,
}

fn config(nodes: &[Node], person: usize, device: u64) -> Result<Config> {
    let endpoint = |at: usize| nodes[(person + at) % nodes.len()].websocket().parse();
    let mut config = Config::new(endpoint(0)?, Token::dev(PEOPLE[person]), device);
    config.others = (1..nodes.len()).map(endpoint).collect::<Result<_, _>>()?;
    config.backoff.longest_ms = 200;
    Ok(config)
}

impl Load {
    pub(super) async fn begin(nodes: &[Node]) -> Result<Self> {
        let mut clients = Vec::new();
        for person in 0..PEOPLE.len() {
            clients.push(Client::connect(config(nodes, person, 1)?).await?);
        }
        let others = PEOPLE[1..].iter().map(ToString::to_string).collect();
        let group = GroupId(clients[0].0.group_create("all", others).await?.group);
        let (stop, mut counts, mut people) = (watch::Sender::new(false), Vec::new(), Vec::new());
        for (person, (client, mut events)) in clients.into_iter().enumerate() {
            let (count, stop) = (watch::Sender::new(0), stop.subscribe());
            counts.push(count.subscribe());
            people.push(tokio::spawn(async move {
                let partner = Target::name(PEOPLE[(person + 1) % PEOPLE.len()]);
                let mut pace = tokio::time::interval(PACE);
                let send = async {
                    while !*stop.borrow() {
                        pace.tick().await;
                        let text = Content::text(count.borrow().to_string());
                        let to_group = client.send(group.into(), text.clone()).await?;
                        client.send(partner.clone(), text).await?.await?;
                        to_group.await?;
                        count.send_modify(|count| *count += 1);
                    }
                    anyhow::Ok(())
                };
                tokio::select! {
                    sent = send => sent?,
                    () = async { while events.recv().await.is_some() {} } => {}
                }
                let state = client.state();
                client.close().await;
                Ok(state)
            }));
        }
        Ok(Self {
            group,
            stop,
            counts,
            people,
        })
    }

    /// Waits until everybody has sent more, and returns what is acknowledged then.
    pub(super) async fn advances(&self) -> Result<Acknowledged> {
        let wanted: Vec<_> = self.counts.iter().map(|it| *it.borrow() + STEP).collect();
        for (mut count, wanted) in self.counts.iter().cloned().zip(wanted) {
            timeout(TIMEOUT, count.wait_for(|count| *count >= wanted)).await??;
        }
        Ok(Acknowledged {
            group: self.group.0,
            counts: self.counts.iter().map(|it| *it.borrow()).collect(),
        })
    }

    /// Ends the load, and returns the state of the first person's device.
    pub(super) async fn end(self) -> Result<State> {
        self.stop.send_replace(true);
        let mut states = Vec::new();
        for person in self.people {
            states.push(timeout(TIMEOUT, person).await???);
        }
        Ok(states.remove(0))
    }
}

/// Checks that the first person's device of the old cluster is told to reload.
pub(super) async fn gets_gap(node: &Node, state: State) -> Result<()> {
    let mut config = config(std::slice::from_ref(node), 0, 1)?;
    config.start = Start::Saved(state);
    let (client, mut events) = Client::connect(config).await?;
    let first = next(&mut events, |incoming| match incoming {
        Incoming::Gap { .. } | Incoming::Event(_) => Some(incoming),
        _ => None,
    });
    let first = first.await?;
    ensure!(matches!(first, Incoming::Gap { .. }), "{first:?}");
    client
        .send(Target::name("eve"), Content::text("back"))
        .await?
        .await?;
    client.close().await;
    Ok(())
}

/// The messages of a conversation, as their sender and number.
async fn history(client: &Client, of: ConversationId) -> Result<Vec<(UserId, u64)>> {
    let (mut after, mut messages) = (0, Vec::new());
    loop {
        let page = client.history(of, HistoryFrom::After(after), 0).await?;
        let Some(last) = page.events.last() else {
            return Ok(messages);
        };
        after = last.msg_id;
        for event in page.events {
            if let Some(What::Message(message)) = event.what
                && let Some(Kind::Text(text)) = message.content.and_then(|it| it.kind)
            {
                messages.push((UserId(event.sender), text.parse()?));
            }
        }
    }
}

/// Checks that everybody has the same histories, in which no number is missing or doubled. The
/// outboxes that were in flight at the cut have to drain first.
pub(super) async fn is_restored(node: &Node, acknowledged: &Acknowledged) -> Result<()> {
    let mut clients = Vec::new();
    for person in 0..PEOPLE.len() {
        clients.push(Client::connect(config(std::slice::from_ref(node), person, 2)?).await?);
    }
    let histories = eventually(node, "equal histories", async |_| {
        let group = history(&clients[0].0, ConversationId(acknowledged.group)).await?;
        let mut direct = Vec::new();
        for (person, (own, _)) in clients.iter().enumerate() {
            let partner = &clients[(person + 1) % PEOPLE.len()].0;
            let sent = history(own, ConversationId(partner.user().0)).await?;
            ensure!(history(partner, ConversationId(own.user().0)).await? == sent);
            ensure!(history(own, ConversationId(acknowledged.group)).await? == group);
            direct.extend(sent);
        }
        Ok(Some([group, direct]))
    });
    for messages in histories.await? {
        let mut counts = BTreeMap::new();
        for (sender, number) in messages {
            let count = counts.entry(sender).or_insert(0);
            ensure!(number == *count, "{number} is where {count} should be");
            *count += 1;
        }
        for ((client, _), acknowledged) in clients.iter().zip(&acknowledged.counts) {
            let count = counts.get(&client.user()).context("no message")?;
            ensure!(
                count >= acknowledged,
                "{count} of {acknowledged} messages are there"
            );
        }
    }
    for (client, _) in clients {
        client.close().await;
    }
    Ok(())
}
