//! `bench corpus`: the bytes on disk for each message of the replay corpus.

use std::{path::PathBuf, sync::Arc, time::Instant};

use anyhow::{Context as _, Result, bail};
use chat_tests::dataset::Dataset;
use chat_wire::frame::target::To;
use tokio::{
    sync::{Semaphore, mpsc},
    task::JoinSet,
};

use crate::{
    loads::text::replay_corpus,
    message, node,
    report::print_median,
    service::{Chat, Device, Received, Session as _, names, open_all},
    stored,
};

const IN_FLIGHT: u8 = 128;
/// The corpus fills too few memtables of the default size for a merge. With these settings most of it is
/// merged, as most data of a large node is.
const MERGED: &[&str] = &["cluster.shards=4", "shards.flush_bytes=1048576"];

/// The flags of `bench corpus`.
#[derive(clap::Args)]
pub(crate) struct Plan {
    /// The binary to measure, instead of the `chatd` beside this one.
    #[arg(long, value_name = "PATH")]
    chatd: Option<PathBuf>,
}

/// Runs the command.
///
/// # Errors
/// If the corpus is unavailable, or a send is refused.
pub(crate) async fn run(plan: &Plan) -> Result<()> {
    let corpus = replay_corpus()?;
    for (label, settings) in [("default settings", &[][..]), ("merged", MERGED)] {
        let mut nodes = [node::start(plan.chatd.as_deref(), settings).await?];
        let messages = send(&Chat::at(&nodes)?, &corpus).await?;
        let each = stored::flushed_bytes(&mut nodes).await? / messages as f64;
        print_median(&format!("corpus, {label}: a message"), "bytes", &[each]);
    }
    Ok(())
}

/// Sends the corpus, and returns the number of its messages.
pub(super) async fn send(chat: &Chat, corpus: &Dataset) -> Result<usize> {
    let people = names("person", corpus.people.len());
    let to = |(from, to, text): (usize, usize, &str)| {
        (from, To::Name(people[to].clone()), text.to_owned())
    };
    send_all(chat, &people, messages(corpus).into_iter().map(to)).await
}

/// The sender, the receiver and the text of each message, in the order of their times. A message that nobody
/// answered goes to the next person.
pub(super) fn messages(corpus: &Dataset) -> Vec<(usize, usize, &str)> {
    let mut messages = Vec::new();
    for conversation in &corpus.conversations {
        for said in conversation
            .messages
            .iter()
            .filter(|it| !it.text.is_empty())
        {
            let mut senders = conversation.messages.iter().map(|it| it.sender);
            let other = senders.find(|it| *it != said.sender);
            messages.push((
                said,
                other.unwrap_or(said.sender + 1) as usize % corpus.people.len(),
            ));
        }
    }
    messages.sort_by_key(|(said, _)| said.at_s);
    let messages = messages.into_iter();
    messages
        .map(|(said, to)| (said.sender as usize, to, &*said.text))
        .collect()
}

/// Sends messages, each from the person with its index, and returns their number.
pub(super) async fn send_all(
    chat: &Chat,
    people: &[String],
    messages: impl Iterator<Item = (usize, To, String)>,
) -> Result<usize> {
    let (room, mut sessions) = (Arc::new(Semaphore::new(IN_FLIGHT.into())), JoinSet::new());
    let mut queues = Vec::new();
    for device in open_all(chat, people, 0).await? {
        let (queue, queued) = mpsc::channel(IN_FLIGHT.into());
        sessions.spawn(serve(device, queued, Arc::clone(&room)));
        queues.push(queue);
    }
    let all = async {
        let mut count = 0;
        for (from, to, text) in messages {
            room.acquire().await?.forget();
            queues[from].send((to, text)).await?;
            count += 1;
        }
        drop(room.acquire_many(IN_FLIGHT.into()).await?);
        Ok(count)
    };
    tokio::select! {
        biased;
        failed = sessions.join_next() => {
            failed.context("the corpus is empty")???;
            bail!("a session has ended")
        }
        sent = all => sent,
    }
}

async fn serve(
    mut device: Device,
    mut queued: mpsc::Receiver<(To, String)>,
    room: Arc<Semaphore>,
) -> Result<()> {
    let origin = Instant::now();
    for req in 1.. {
        tokio::select! {
            Some((to, text)) = queued.recv() => {
                // Real clients fill the end of the id with random bytes, which do not compress.
                let random = chat_wire::ids::mix64(message::stamp(origin));
                device.link.queue(&message::send_text(req, to, text, random));
            }
            received = device.next() => match received? {
                Received::Sent => room.add_permits(1),
                Received::Refused(why) => bail!("a send was refused: {why}"),
                Received::Messages(..) | Received::Other => {}
            },
        }
        device.flush().await?;
    }
    Ok(())
}
