//! What the Rust client does behind a relay. The tests check the counts of each outcome, and `bench networks`
//! prints its time.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use chat_client::{
    Client, Config, Content, Events, Incoming, Start, Target, Token, Trust, ids::ConversationId,
};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use tokio::time::timeout;

use super::{Conditions, Relay};
use crate::node::Node;

/// The bytes of a waiting message.
const MESSAGE_BYTES: usize = 300;
/// The users who write a backlog.
const SENDERS: usize = 20;
/// A step that takes longer has failed.
const TIMEOUT: Duration = Duration::from_secs(90);

/// How a scenario has ended.
#[derive(Debug)]
pub struct Outcome {
    /// The time that the user has waited.
    pub time: Duration,
    /// The sessions that began.
    pub sessions: u64,
    /// The events that had arrived by then.
    pub events: u64,
}

impl Outcome {
    fn since(began: Instant, client: &Client) -> Self {
        let counts = client.statistics();
        Self {
            time: began.elapsed(),
            sessions: counts.connects,
            events: counts.events,
        }
    }
}

/// Puts messages from 20 users into an inbox.
///
/// # Errors
/// If a message is refused.
pub async fn fill(node: &Node, user: &str, messages: usize) -> Result<()> {
    let text = "x".repeat(MESSAGE_BYTES);
    for sender in 0..SENDERS {
        let (sender, _) = node.connect(&format!("{user}-sender-{sender}")).await?;
        let sends = stream::iter(0..messages / SENDERS).map(|_| send(&sender, user, &text));
        sends.buffer_unordered(128).try_collect::<Vec<_>>().await?;
    }
    Ok(())
}

async fn send(from: &Client, to: &str, text: &str) -> Result<i64> {
    let pending = from.send(Target::name(to), Content::text(text)).await?;
    Ok(timeout(TIMEOUT, pending).await.context("no SENT")??.msg_id)
}

async fn receive(events: &mut Events, msg_id: i64) -> Result<()> {
    loop {
        match timeout(TIMEOUT, events.recv())
            .await
            .context("no delivery")?
        {
            Some(Incoming::Event(event)) if event.msg_id == msg_id => return Ok(()),
            Some(Incoming::Closed(error)) => bail!(error),
            _ => {}
        }
    }
}

/// A user's device behind a relay.
pub struct Phone {
    /// The device's network.
    pub relay: Relay,
    /// The library's defaults, except that the device resumes at the start of its inbox.
    pub config: Config,
    /// Another user, who has a perfect network.
    friend: Client,
}

impl Phone {
    /// `scheme` is `quic://`, `wss://`, or empty for both.
    ///
    /// # Errors
    /// If the node or the relay fails.
    pub async fn new(
        node: &Node,
        user: &str,
        scheme: &str,
        conditions: Conditions,
    ) -> Result<Self> {
        let relay = Relay::start(node.address(), conditions).await?;
        let endpoint = format!("{scheme}{}", relay.address()).parse()?;
        let mut config = Config::new(endpoint, Token::dev(user), relay.address().port().into());
        (config.trust, config.start) = (Trust::CaFile(node.certificate()), Start::From(0));
        let (friend, _) = node.connect(&format!("friend-{}", config.device)).await?;
        Ok(Self {
            relay,
            config,
            friend,
        })
    }

    /// Connects, reads the list of conversations and sends a message. The time includes all three.
    ///
    /// # Errors
    /// If one of them fails.
    pub async fn first_screen(&self) -> Result<Outcome> {
        let began = Instant::now();
        let (client, _) = Client::connect(self.config.clone()).await?;
        let list = async { Ok(client.conversations(bytes::Bytes::new(), 0).await?) };
        let friend = self.friend.name();
        tokio::try_join!(list, send(&client, &friend, "hello"))?;
        Ok(Outcome::since(began, &client))
    }

    /// Sends one long message.
    ///
    /// # Errors
    /// If it gets no SENT.
    pub async fn upload(&self, bytes: usize) -> Result<Outcome> {
        let (client, _) = Client::connect(self.config.clone()).await?;
        let began = Instant::now();
        send(&client, &self.friend.name(), &"x".repeat(bytes)).await?;
        Ok(Outcome::since(began, &client))
    }

    /// Lets the connection become idle, calls `disturb`, and receives a message of this size.
    ///
    /// # Errors
    /// If the message does not arrive.
    pub async fn delivery(
        &self,
        bytes: usize,
        disturb: impl FnOnce(&Relay, &Client),
    ) -> Result<Outcome> {
        let (client, mut events) = Client::connect(self.config.clone()).await?;
        tokio::time::sleep(Duration::from_secs(1)).await;
        let began = Instant::now();
        disturb(&self.relay, &client);
        let msg_id = send(&self.friend, &client.name(), &"x".repeat(bytes)).await?;
        receive(&mut events, msg_id).await?;
        Ok(Outcome::since(began, &client))
    }

    /// Shows a conversation while the backlog arrives, and gets a new message there after `pause`.
    ///
    /// # Errors
    /// If the message does not overtake the backlog.
    pub async fn open_conversation(&self, pause: Duration) -> Result<Outcome> {
        let (client, mut events) = Client::connect(self.config.clone()).await?;
        tokio::spawn(async move { while events.recv().await.is_some() {} });
        let written = async {
            tokio::time::sleep(pause).await;
            anyhow::Ok((
                Instant::now(),
                send(&self.friend, &client.name(), "new").await?,
            ))
        };
        let shown = client.read_ahead(ConversationId(self.friend.user().0), 0);
        let (written, shown) = tokio::join!(written, timeout(TIMEOUT, shown));
        let ((began, msg_id), shown) = (written?, shown??.context("the backlog came first")?);
        ensure!(shown[0].event.msg_id == msg_id, "another message is shown");
        Ok(Outcome::since(began, &client))
    }
}
