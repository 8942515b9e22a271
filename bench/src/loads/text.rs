//! Message texts for the loads that fill a disk. Their compressibility decides how much is stored.

use std::sync::LazyLock;

use anyhow::{Result, bail};
use chat_tests::dataset::{self, Dataset, Origin};
use chat_wire::ids::mix64;

use crate::service::TEXT_BYTES;

const VOCABULARY_WORDS: u64 = 5_000;
/// Far longer than a segment block, so that two messages of one block rarely overlap.
const CORPUS_BYTES: usize = 4 << 20;

static CORPUS: LazyLock<String> = LazyLock::new(corpus);

/// The content of the stored messages.
#[derive(Clone, Copy, Debug, Default, clap::ValueEnum)]
pub(crate) enum Text {
    /// Random words with the skewed frequencies of a language.
    #[default]
    Words,
    /// One repeated letter, which compresses to almost nothing.
    Repeated,
}

impl Text {
    /// Returns [`TEXT_BYTES`] of text, chosen by `random`.
    pub(crate) fn sample(self, random: u64) -> String {
        match self {
            Self::Words => CORPUS[pick(random, CORPUS_BYTES - TEXT_BYTES)..][..TEXT_BYTES].into(),
            Self::Repeated => "x".repeat(TEXT_BYTES),
        }
    }
}

/// The real conversations of the dataset replay.
///
/// # Errors
/// If they cannot be downloaded. The generated sample has other sizes, so it is no substitute.
pub(crate) fn replay_corpus() -> Result<Dataset> {
    match dataset::obtain(&chat_tests::node::workspace().join(".cache"))? {
        (dataset, Origin::Package) => Ok(dataset),
        (_, Origin::Sample { why }) => bail!("the replay corpus is unavailable: {why}"),
    }
}

/// Maps a random number to an index below `count`.
pub(crate) fn pick(random: u64, count: usize) -> usize {
    usize::try_from(random % count as u64).expect("it is below a usize")
}

fn corpus() -> String {
    let mut corpus = String::new();
    for draw in 1.. {
        if corpus.len() >= CORPUS_BYTES {
            break;
        }
        // Every doubling of the rank is about equally likely, which approximates Zipf's law.
        let random = mix64(draw);
        let ranks = (VOCABULARY_WORDS >> (random % 11)).max(1);
        let rank = (random >> 8) % ranks + 1;
        let spelling = mix64(rank).to_le_bytes();
        let letters = spelling.iter().take(2 + rank.ilog2() as usize / 2);
        corpus.extend(letters.map(|byte| char::from(b'a' + byte % 26)));
        corpus.push(' ');
    }
    corpus
}
