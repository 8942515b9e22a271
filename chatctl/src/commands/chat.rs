//! `chatctl chat`: a line-based chat for any terminal. Typed messages are queued on disk, so they
//! survive a server outage and the exit of this process.

use std::{
    collections::{HashSet, VecDeque},
    time::Duration,
};

use chat_client::{
    Client, Content, DetailedEvent, EventDetails, Events, HistoryFrom, Incoming, Queue, SendError,
    Start, Target,
    frame::{Event, Receipt, Sent, event::What},
    ids::{ClientId, ConversationId, MsgId},
};
use clap::Args;
use serde_json::json;
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    task::JoinSet,
};

use crate::{
    connect,
    device::Device,
    failure::{Failure, UNKNOWN},
    names::{self, Typed},
    options::{Format, Global},
    output,
};

/// The most messages that wait for the server. Input blocks beyond this.
const QUEUE: usize = 1000;
/// How many of this process's messages are remembered, so that their sent copies are not shown.
const OWN: usize = 1000;

#[derive(Args, Debug)]
pub(crate) struct Options {
    /// The conversation: a user's name, `user:ID`, `group:NAME`, or a group id.
    with: Typed,
    /// The number of earlier messages to show first.
    #[arg(long, default_value_t = 10, value_parser = crate::options::count::<u32>)]
    history: u32,
}

struct Chat<'a> {
    format: Format,
    options: &'a Options,
    client: Client,
    target: Target,
    conversation: ConversationId,
    /// Messages that were shown from the history, and whose events are therefore skipped.
    shown: HashSet<i64>,
    own: VecDeque<ClientId>,
    /// Whether the loss of the connection has been reported.
    away: bool,
    pending: JoinSet<(ClientId, Result<Sent, SendError>)>,
}

pub(crate) async fn run(global: &Global, options: Options) -> Result<(), Failure> {
    let person = connect::person(global)?;
    let mut device = Device::named(global, &person.name)?;
    let mut config = connect::config(global, person.token, device.id());
    config.device_name = connect::device_name(global);
    config.queue = Queue::Disk {
        path: device.queue(),
        bound: QUEUE,
    };
    config.start = device.state().map_or(Start::Fresh, Start::Saved);
    config.heartbeat = Some(connect::HEARTBEAT);
    let (client, mut events) = connect::connect(global, config).await?;
    let done = talk(global, &options, &client, &mut events).await;
    device.save(client.state())?;
    client.close().await;
    device.save(client.state())?;
    let unsent = done?;
    if unsent == 0 {
        Ok(())
    } else {
        Err(
            Failure::new(UNKNOWN, format!("{unsent} messages have no answer yet"))
                .hint("they are kept: the next `chatctl chat` of this device sends them"),
        )
    }
}

/// Runs until the user quits or the session ends. Returns the number of unanswered messages.
async fn talk(
    global: &Global,
    options: &Options,
    client: &Client,
    events: &mut Events,
) -> Result<usize, Failure> {
    let mut chat = Chat {
        format: global.output,
        target: names::target(client, &options.with).await?,
        conversation: names::conversation(client, &options.with).await?,
        options,
        client: client.clone(),
        shown: HashSet::new(),
        own: VecDeque::new(),
        away: false,
        pending: JoinSet::new(),
    };
    chat.begin().await?;

    let mut lines = BufReader::new(tokio::io::stdin()).split(b'\n');
    let result: Result<(), Failure> = loop {
        tokio::select! {
            line = lines.next_segment() => match line?.as_deref().map(chat_input::text::decode) {
                Some(Ok(line)) if line.trim() == "/quit" => break Ok(()),
                Some(Ok(line)) => chat.send(line.trim_end_matches('\r').to_owned()).await?,
                Some(Err(_)) => output::remark("(not sent: the line is not UTF-8 text)"),
                None => break Ok(()),
            },
            incoming = events.recv_with_details() => match incoming {
                Some((Incoming::Closed(error), _)) => break Err(error.into()),
                Some((incoming, details)) => chat.show(&incoming, details)?,
                None => break Ok(()),
            },
            Some(done) = chat.pending.join_next() => {
                if let Ok((id, answer)) = done {
                    chat.answered(id, answer);
                }
            }
            signal = tokio::signal::ctrl_c() => {
                signal?;
                break Ok(());
            }
        }
    };
    let unsent = chat.finish(Duration::from_secs(global.timeout)).await;
    result.map(|()| unsent)
}

impl Chat<'_> {
    async fn begin(&mut self) -> Result<(), Failure> {
        if self.options.history > 0 {
            let limit = self.options.history.min(200);
            let page = self
                .client
                .history_with_details(self.conversation, HistoryFrom::Before(0), limit)
                .await;
            // A conversation that does not exist yet has no history.
            for it in page.into_iter().flat_map(|page| page.items).rev() {
                self.shown.insert(it.event.msg_id);
                self.event(&it)?;
            }
        }
        if self.format == Format::Table {
            output::remark(&format!(
                "(you are {}; type a line and press Enter; /quit or Ctrl-D ends)",
                output::clean(&self.client.name())
            ));
        }
        Ok(())
    }

    async fn send(&mut self, line: String) -> Result<(), Failure> {
        if line.trim().is_empty() {
            return Ok(());
        }
        let pending = match self
            .client
            .send(self.target.clone(), Content::text(line))
            .await
        {
            Ok(pending) => pending,
            // A text that is too long: the chat goes on.
            Err(error @ SendError::Refused { .. }) => {
                output::remark(&format!("(not sent: {error})"));
                return Ok(());
            }
            Err(error) => return Err(error.into()),
        };
        let id = pending.id();
        if self.own.len() >= OWN {
            self.own.pop_front();
        }
        self.own.push_back(id);
        self.pending.spawn(async move { (id, pending.await) });
        Ok(())
    }

    fn answered(&self, id: ClientId, answer: Result<Sent, SendError>) {
        match (self.format, answer) {
            (Format::Table, Ok(sent)) => {
                output::say(&format!(
                    "  ✓ {}",
                    output::clock(MsgId(sent.msg_id).unix_ms())
                ));
            }
            (Format::Json, Ok(sent)) => output::json(&json!({"sent": {
                "clientMsgId": id.to_string(),
                "msgId": sent.msg_id.to_string(),
            }})),
            (_, Err(SendError::Closed)) => {}
            (_, Err(error)) => output::remark(&format!("(not sent: {error})")),
        }
    }

    fn event(&self, it: &DetailedEvent) -> Result<(), Failure> {
        match self.format {
            Format::Json => output::json(&json!({"event": output::value(it)?})),
            Format::Table => output::say(&output::line(&it.event, it.details, "")),
        }
        Ok(())
    }

    fn show(&mut self, incoming: &Incoming, details: EventDetails) -> Result<(), Failure> {
        match incoming {
            Incoming::Event(event) | Incoming::ChannelEvent(event)
                if event.conversation == self.conversation.0 =>
            {
                if event.sender != self.client.user().0 {
                    self.client.mark(self.conversation, event.msg_id);
                }
                if !self.shown.remove(&event.msg_id) && !self.is_own(event) {
                    self.event(&DetailedEvent::new(event.clone(), details))?;
                }
            }
            Incoming::Event(event) | Incoming::ChannelEvent(event)
                if self.format == Format::Table && event.sender != self.client.user().0 =>
            {
                output::say(&format!("(elsewhere) {}", output::line(event, details, "")));
            }
            Incoming::GroupDeleted(group)
                if group.0 == self.conversation.0 && self.format == Format::Table =>
            {
                output::say("(the group was deleted)");
            }
            Incoming::Receipt(receipt) => self.receipt(receipt)?,
            Incoming::Gap { .. } if self.format == Format::Table => {
                output::say("(earlier events are no longer in the inbox: see `chatctl history`)");
            }
            Incoming::Typing(typing)
                if typing.on
                    && typing.conversation == self.conversation.0
                    && self.format == Format::Table =>
            {
                output::say("(typing …)");
            }
            Incoming::Connected(connected) if self.format == Format::Table => {
                self.away = false;
                output::remark(&format!("(connected over {})", connected.transport));
            }
            Incoming::Disconnected { reason, .. }
                if self.format == Format::Table && !std::mem::replace(&mut self.away, true) =>
            {
                output::remark(&format!(
                    "(the connection is lost: {reason}; reconnecting, and you can keep typing)"
                ));
            }
            _ => {}
        }
        Ok(())
    }

    fn receipt(&self, receipt: &Receipt) -> Result<(), Failure> {
        if receipt.conversation != self.conversation.0 || receipt.user == self.client.user().0 {
            return Ok(());
        }
        match self.format {
            Format::Json => output::json(&json!({"receipt": output::value(receipt)?})),
            Format::Table => {
                // DELIVERED is what one expects; SEEN is news.
                if receipt.seen_up_to > 0 {
                    output::say(&format!(
                        "  seen up to {}",
                        output::clock(MsgId(receipt.seen_up_to).unix_ms())
                    ));
                }
            }
        }
        Ok(())
    }

    /// Whether the event is the sent copy of a message typed here.
    fn is_own(&self, event: &Event) -> bool {
        let Some(What::Message(message)) = &event.what else {
            return false;
        };
        event.sender == self.client.user().0
            && ClientId::from_slice(&message.client_msg_id).is_some_and(|id| self.own.contains(&id))
    }

    /// Waits for the unanswered messages, and returns how many remain after `limit`.
    async fn finish(&mut self, limit: Duration) -> usize {
        let deadline = tokio::time::Instant::now() + limit;
        while !self.pending.is_empty() {
            match tokio::time::timeout_at(deadline, self.pending.join_next()).await {
                Ok(Some(Ok((id, answer)))) => self.answered(id, answer),
                Ok(Some(Err(_))) => {}
                Ok(None) | Err(_) => break,
            }
        }
        self.pending.len()
    }
}
