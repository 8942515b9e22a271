//! `chatctl listen`: prints incoming events, resuming from the device's cursor.

use std::{pin::pin, time::Duration};

use chat_client::{
    Client, DetailedEvent, EventDetails, Events, Extras, Incoming, Start,
    frame::{Event, PresenceState, Receipt, content::Kind, event::What},
    ids::{ConversationId, MsgId},
};
use clap::Args;
use serde_json::{Value, json};

use crate::{
    connect,
    device::Device,
    failure::{Failure, UNKNOWN},
    names::Known,
    options::{Format, Global},
    output,
};

/// How often the device's cursor is saved.
const SAVE: Duration = Duration::from_secs(1);

#[derive(Args, Debug)]
pub(crate) struct Options {
    /// Start at the first event of the inbox, ignoring the device's cursor.
    #[arg(long, conflicts_with = "from")]
    all: bool,
    /// Start after this event.
    #[arg(long, value_name = "INBOX_SEQ")]
    from: Option<u64>,
    /// Exit after this many events.
    #[arg(long, value_name = "N", value_parser = crate::options::count::<u64>)]
    count: Option<u64>,
    /// Count only the messages with exactly this text for --count.
    #[arg(long, value_name = "TEXT", requires = "count")]
    text: Option<String>,
    /// Fail with exit code 6 unless --count events arrive within this time after connecting.
    #[arg(
        long,
        value_name = "SECONDS",
        requires = "count",
        value_parser = |text: &str| crate::options::seconds(text, 1..=86_400)
    )]
    within: Option<u64>,
    /// Exit once all events that were in the inbox at the start are printed. Channels are not waited for.
    #[arg(long)]
    until_now: bool,
    /// Mark the printed messages as seen.
    #[arg(long)]
    mark_seen: bool,
}

pub(crate) async fn run(global: &Global, options: Options) -> Result<(), Failure> {
    let person = connect::person(global)?;
    let mut device = Device::named(global, &person.name)?;
    let mut config = connect::config(global, person.token, device.id());
    config.device_name = connect::device_name(global);
    config.start = match (options.all, options.from, device.state()) {
        (true, ..) => Start::From(0),
        (false, Some(from), _) => Start::From(from),
        (false, None, Some(state)) => Start::Saved(state),
        (false, None, None) => Start::Fresh,
    };
    let is_new = config.start == Start::Fresh;
    config.heartbeat = Some(connect::HEARTBEAT);
    let (client, mut events) = connect::connect(global, config).await?;
    let following = follow(global, &options, is_new, &client, &mut events, &mut device);
    let done = match options.within {
        None => following.await,
        Some(seconds) => tokio::time::timeout(Duration::from_secs(seconds), following)
            .await
            .unwrap_or_else(|_| {
                let message = format!("the expected events did not arrive within {seconds} s");
                Err(Failure::new(UNKNOWN, message))
            }),
    };
    client.close().await;
    device.save(client.state())?;
    done
}

async fn follow(
    global: &Global,
    options: &Options,
    is_new: bool,
    client: &Client,
    events: &mut Events,
    device: &mut Device,
) -> Result<(), Failure> {
    let mut printed = 0_u64;
    let mut head = None;
    let mut names = Known::default();
    let mut save = tokio::time::interval(SAVE);
    // One listener serves the whole loop, so that a signal during printing is not lost.
    let mut interrupted = pin!(tokio::signal::ctrl_c());
    loop {
        let incoming = tokio::select! {
            incoming = events.recv_with_extras() => incoming,
            _ = save.tick() => {
                device.save(client.state())?;
                continue;
            }
            signal = &mut interrupted => {
                signal?;
                break;
            }
        };
        let Some((incoming, details, extras)) = incoming else {
            break;
        };
        if let Incoming::Connected(connected) = &incoming {
            // Up to the first head that was told, unless a restore has begun another inbox.
            if head.is_none_or(|(generation, _)| generation != connected.generation) {
                head = Some((connected.generation, connected.inbox_head));
            }
            if is_new && connected.inbox_head > 0 && printed == 0 && global.output == Format::Table
            {
                output::remark(&format!(
                    "(a new device: {} earlier events are not shown; --all shows them)",
                    connected.inbox_head
                ));
            }
        }
        if let Incoming::Closed(error) = incoming {
            return Err(error.into());
        }
        show(
            global.output,
            client,
            &mut names,
            &incoming,
            details,
            extras,
        )
        .await?;
        if let Incoming::Event(event) | Incoming::ChannelEvent(event) = &incoming {
            let has_wanted_text = |it: &String| has_text(event, it);
            printed += u64::from(options.text.as_ref().is_none_or(has_wanted_text));
            if options.mark_seen {
                client.mark(ConversationId(event.conversation), event.msg_id);
            }
        }
        let enough = options.count.is_some_and(|count| printed >= count);
        // A cursor of another generation says nothing: GAP comes, and begins this one.
        let state = client.state();
        let now = options.until_now
            && head.is_some_and(|(generation, head)| {
                state.generation == generation && state.inbox_seq >= head
            });
        if enough || now {
            break;
        }
    }
    device.save(client.state())
}

fn has_text(event: &Event, wanted: &str) -> bool {
    let Some(What::Message(message)) = &event.what else {
        return false;
    };
    let kind = message.content.as_ref().and_then(|it| it.kind.as_ref());
    matches!(kind, Some(Kind::Text(text)) if text == wanted)
}

async fn show(
    format: Format,
    client: &Client,
    names: &mut Known,
    incoming: &Incoming,
    details: EventDetails,
    extras: Extras,
) -> Result<(), Failure> {
    if format == Format::Json {
        if let Some(line) = as_json(incoming, details, extras)? {
            output::json(&line);
        }
        return Ok(());
    }
    match incoming {
        Incoming::ChannelGap { group, .. } => {
            let name = output::clean(&names.name(client, group.0).await);
            output::say(&format!("(earlier messages of {name} have expired)"));
        }
        Incoming::GroupDeleted(group) => {
            let name = output::clean(&names.name(client, group.0).await);
            output::say(&format!("(the group {name} was deleted)"));
        }
        Incoming::Event(event) | Incoming::ChannelEvent(event) => {
            let place = names.place(client, event).await;
            output::say(&output::line(event, details, &place));
        }
        Incoming::Gap { oldest, head } => output::say(&format!(
            "(events up to {head} are no longer in the inbox, the oldest is {oldest}: \
             see `chatctl conversations` and `chatctl history`)"
        )),
        Incoming::Receipt(receipt) => {
            if let Some(line) = receipt_line(client, names, receipt).await {
                output::say(&line);
            }
        }
        Incoming::Presence(presence) => output::say(&format!(
            "({} is {})",
            names.name(client, presence.user).await,
            if presence.state() == PresenceState::Online {
                "here"
            } else {
                "away"
            }
        )),
        Incoming::Typing(typing) if typing.on => {
            let name = names.name(client, typing.user).await;
            output::say(&format!("({name} types)"));
        }
        Incoming::Connected(connected) => output::remark(&format!(
            "(connected as {} over {})",
            output::clean(&connected.name),
            connected.transport
        )),
        Incoming::Disconnected { reason, retry_in } => output::remark(&format!(
            "(the connection is lost: {reason}; trying again in {} ms)",
            retry_in.as_millis()
        )),
        Incoming::TokenExpiring { within } => {
            output::remark(&format!("(the token ends in {} s)", within.as_secs()));
        }
        _ => {}
    }
    Ok(())
}

/// Formats another user's receipt. The user's own receipts are not shown.
async fn receipt_line(client: &Client, names: &mut Known, receipt: &Receipt) -> Option<String> {
    if receipt.user == client.user().0 {
        return None;
    }
    let (verb, up_to) = if receipt.seen_up_to > 0 && receipt.seen_up_to >= receipt.delivered_up_to {
        ("has seen", receipt.seen_up_to)
    } else {
        ("has received", receipt.delivered_up_to)
    };
    if up_to == 0 {
        return None;
    }
    let name = names.name(client, receipt.user).await;
    let time = output::clock(MsgId(up_to).unix_ms());
    Some(format!("({name} {verb} everything up to {time})"))
}

fn as_json(
    incoming: &Incoming,
    details: EventDetails,
    extras: Extras,
) -> Result<Option<Value>, Failure> {
    Ok(Some(match incoming {
        Incoming::ChannelGap { group, next_seq } => {
            json!({"channelGap": {"group": group.to_string(), "nextSeq": next_seq.to_string()}})
        }
        Incoming::GroupDeleted(group) => json!({"groupDeleted": {"group": group.to_string()}}),
        Incoming::AccountData(entry) => json!({"accountData": output::value(entry)?}),
        Incoming::Event(event) | Incoming::ChannelEvent(event) => {
            json!({"event": output::value(&DetailedEvent::new(event.clone(), details).with_extras(extras))?})
        }
        Incoming::Gap { oldest, head } => {
            json!({"gap": {"oldest": oldest.to_string(), "head": head.to_string()}})
        }
        Incoming::Receipt(receipt) => json!({"receipt": output::value(receipt)?}),
        Incoming::Presence(presence) => json!({"presence": output::value(presence)?}),
        Incoming::Typing(typing) => json!({"typing": output::value(typing)?}),
        Incoming::Signal(it) => json!({"signal": {
            "conversation": it.conversation.0.to_string(),
            "user": it.user.to_string(),
            "type": it.kind,
            "data": it.data,
        }}),
        Incoming::Connected(connected) => json!({"connected": {
            "user": connected.user.to_string(),
            "name": connected.name,
            "generation": connected.generation,
            "inboxHead": connected.inbox_head.to_string(),
            "transport": connected.transport.to_string(),
        }}),
        Incoming::Disconnected { reason, .. } => json!({"disconnected": {"reason": reason}}),
        _ => return Ok(None),
    }))
}
