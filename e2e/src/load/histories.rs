//! Reads every history of the replay's people with a device that was not there before.

use std::{io, sync::Arc};

use anyhow::{Context as _, Result};
use chat_client::{
    Client, HistoryFrom, Network, Start,
    frame::{Event, content::Kind, event::What},
    ids::ConversationId,
};
use chat_tests::{checker::body_hash, replay::cast::Server};
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;

/// The replay itself uses the devices 1 and 2.
const DEVICE: u64 = 3;
const READERS: usize = 16;

/// A message of the replay, as a history shows it.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub(crate) struct Message {
    /// The number of its line in the plan.
    pub(crate) line: u32,
    pub(crate) sender: u64,
    /// The hash of its text.
    pub(crate) body: u64,
}

/// The messages of each conversation of one person, oldest first.
pub(crate) type Histories = Vec<Vec<Message>>;

pub(super) async fn print(server: Server) -> Result<()> {
    let names: Vec<String> = serde_json::from_reader(io::stdin().lock())?;
    let (network, gate) = (Network::default(), Arc::new(Semaphore::new(READERS)));
    let mut readers = Vec::new();
    for (person, name) in (0..).zip(&names) {
        let mut config = server.config(person, name, DEVICE, &network);
        config.start = Start::Fresh;
        let gate = Arc::clone(&gate);
        readers.push(tokio::spawn(async move {
            let _turn = gate.acquire().await?;
            let (client, _) = Client::connect(config).await?;
            let histories = histories(&client).await;
            client.close().await;
            histories.with_context(|| format!("the histories of person {person}"))
        }));
    }
    let mut all = Vec::new();
    for reader in readers {
        all.push(reader.await??);
    }
    println!("{}", serde_json::to_string(&all)?);
    Ok(())
}

async fn histories(client: &Client) -> Result<Histories> {
    let mut all = Vec::new();
    let mut page = client.conversations(Vec::new().into(), 0).await?;
    loop {
        for conversation in &page.conversations {
            all.push(history(client, ConversationId(conversation.conversation)).await?);
        }
        if !page.more {
            return Ok(all);
        }
        page = client.conversations(page.next, 0).await?;
    }
}

async fn history(client: &Client, conversation: ConversationId) -> Result<Vec<Message>> {
    let (mut messages, mut after) = (Vec::new(), 0);
    loop {
        let from = HistoryFrom::After(after);
        let page = client.history(conversation, from, 0).await?;
        for event in &page.events {
            messages.extend(message(event)?);
        }
        if !page.more {
            return Ok(messages);
        }
        after = page.next;
    }
}

/// `None` for a change of a group. The replay ends each client message ID with the line's number.
fn message(event: &Event) -> Result<Option<Message>> {
    let Some(What::Message(message)) = &event.what else {
        return Ok(None);
    };
    let line = message.client_msg_id.last_chunk();
    let body = match message.content.as_ref().and_then(|it| it.kind.as_ref()) {
        Some(Kind::Text(text)) => body_hash(text.as_bytes()),
        _ => 0,
    };
    Ok(Some(Message {
        line: u32::from_be_bytes(*line.context("a message has no client ID")?),
        sender: event.sender,
        body,
    }))
}
