//! Measures search in a large inbox, in a large channel and in the replay corpus, and what it costs other users.

#[cfg(feature = "compare")]
mod postgres;
pub(crate) mod scale;

use std::time::Instant;

use anyhow::{Context as _, Result, bail, ensure};
use bytes::Bytes;
use chat_proto::frame::{self, Body, Frame, target::To};
use chat_tests::dataset::Dataset;
use prost::Message as _;
use tokio::task::JoinSet;

use super::corpus;
use crate::{
    link::{Link, Transport},
    loads::{channel, paced, text::replay_corpus},
    node,
    report::{Threshold, at_most, median, print_median},
    service::{Chat, names},
    stored, turns,
};

const COMMON: &str = "the";
const RARE: &str = "dinosaur";
const ABSENT: &str = "xylophonist";
const RESULTS: usize = 20;
const ROUNDS: usize = 7;
/// They write the inbox and the channel, and later search that channel without pause.
const MEMBERS: usize = 20;

/// The command line of `bench search`.
#[derive(clap::Args)]
pub(crate) struct Plan {
    /// Messages in the inbox.
    #[arg(long, value_name = "SIZE", value_parser = stored::parse_size, default_value = "100k")]
    inbox: u64,
    /// Messages in the channel.
    #[arg(long, value_name = "SIZE", value_parser = stored::parse_size, default_value = "1M")]
    channel: u64,
}

/// Prints the figures.
///
/// # Errors
/// If a search fails, or does not cover its log.
pub(crate) async fn run(plan: &Plan) -> Result<()> {
    let corpus = replay_corpus()?;
    large(plan, &corpus).await?;
    replayed(&corpus).await
}

async fn large(plan: &Plan, corpus: &Dataset) -> Result<()> {
    let mut nodes = [node::start(None, &[]).await?];
    let (chat, members) = (Chat::at(&nodes)?, names("member", MEMBERS));
    let group = channel::create(&chat, &members).await?;
    let texts = corpus::messages(corpus);
    for (to, count) in [
        (To::Name("reader".into()), plan.inbox),
        (To::Group(group), plan.channel),
    ] {
        let numbered = texts.iter().cycle().take(count.try_into()?).enumerate();
        let messages = numbered.map(|(at, it)| (at % MEMBERS, to.clone(), it.2.to_owned()));
        corpus::send_all(&chat, &members, messages).await?;
    }
    stored::flushed_bytes(&mut nodes).await?;
    let chat = Chat::at(&nodes)?;
    for (what, user, word, (found, size), bar) in [
        (
            "a common word in the inbox",
            "reader",
            COMMON,
            (RESULTS, 0),
            20.0,
        ),
        (
            "an absent word in the inbox",
            "reader",
            ABSENT,
            (0, plan.inbox),
            300.0,
        ),
        (
            "an absent word in the channel",
            &members[0],
            ABSENT,
            (0, plan.channel),
            2_000.0,
        ),
    ] {
        let (times, outcome) = timed(&chat, user, word).await?;
        ensure!(
            outcome.0 == found && outcome.1 >= size,
            "{what}: {outcome:?}"
        );
        Threshold::at_most(what, "ms", (bar, bar)).print(&times);
    }
    let mut p99_ms = [Vec::new(), Vec::new()];
    for side in turns::order(2, ROUNDS) {
        let mut searchers = JoinSet::<Result<()>>::new();
        for name in &members[..side * MEMBERS] {
            let mut link = open(&chat, name).await?;
            searchers.spawn(async move {
                loop {
                    search(&mut link, ABSENT).await?;
                }
            });
        }
        p99_ms[side].push(paced::round(&chat, 1_000.0, 3).await?.p99_ms);
        if let Some(ended) = searchers.try_join_next() {
            ended??;
        }
    }
    print_median("delivery p99 at 1000/s", "ms", &p99_ms[0]);
    print_median("the same while 20 users search", "ms", &p99_ms[1]);
    at_most(
        "the second against the first",
        "×",
        2.0,
        median(&p99_ms[1]) / median(&p99_ms[0]),
    );
    Ok(())
}

/// Searches the largest inbox of the corpus.
async fn replayed(corpus: &Dataset) -> Result<()> {
    let messages = corpus::messages(corpus);
    let mut sizes = vec![0; corpus.people.len()];
    for person in messages.iter().flat_map(|it| [it.0, it.1]) {
        sizes[person] += 1;
    }
    let (person, size) = sizes
        .into_iter()
        .enumerate()
        .max_by_key(|it| it.1)
        .context("no people")?;
    print_median("corpus: the largest inbox", "messages", &[f64::from(size)]);
    let mut nodes = [node::start(None, &[]).await?];
    corpus::send(&Chat::at(&nodes)?, corpus).await?;
    let each = stored::flushed_bytes(&mut nodes).await? / messages.len() as f64;
    print_median("corpus, chatd: a message", "bytes", &[each]);
    let (chat, people) = (Chat::at(&nodes)?, names("person", corpus.people.len()));
    for word in [COMMON, RARE, ABSENT] {
        let (times, (found, _)) = timed(&chat, &people[person], word).await?;
        print_median(
            &format!("corpus, chatd: {found} results for {word}"),
            "ms",
            &times,
        );
    }
    #[cfg(feature = "compare")]
    postgres::run(&messages, person)?;
    Ok(())
}

async fn open(chat: &Chat, user: &str) -> Result<Link> {
    Ok(
        Link::open(&chat.targets[0], Transport::WebSocket, user, 1, None)
            .await?
            .0,
    )
}

/// The milliseconds of each round, and the outcome of the last.
async fn timed(chat: &Chat, user: &str, word: &str) -> Result<(Vec<f64>, (usize, u64))> {
    let (mut link, mut times, mut outcome) = (open(chat, user).await?, Vec::new(), (0, 0));
    for _ in 0..ROUNDS {
        let started = Instant::now();
        outcome = search(&mut link, word).await?;
        times.push(started.elapsed().as_secs_f64() * 1e3);
    }
    Ok((times, outcome))
}

/// Searches until the first page of results is full. Returns the results and the entries that were scanned.
async fn search(link: &mut Link, word: &str) -> Result<(usize, u64)> {
    let (mut cursors, mut found, mut scanned) = (vec![Bytes::new()], 0, 0);
    while let Some(cursor) = cursors.pop().filter(|_| found < RESULTS) {
        let (query, limit) = (word.to_owned(), (RESULTS - found).try_into()?);
        link.grant_page();
        link.queue_any(&Frame::new(
            1,
            Body::Search(frame::Search {
                query,
                cursor,
                limit,
                ..Default::default()
            }),
        ));
        link.flush().await?;
        let page = loop {
            match Frame::decode(link.frame().await?)?.body {
                Some(Body::SearchPage(page)) => break page,
                Some(Body::Error(error)) => bail!("a search was refused: {error:?}"),
                _ => {}
            }
        };
        (found, scanned) = (found + page.events.len(), scanned + page.scanned);
        cursors.extend(
            page.others
                .into_iter()
                .chain(page.more.then_some(page.next)),
        );
    }
    Ok((found, scanned))
}
