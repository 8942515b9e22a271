//! Grows a node to its next size, and measures sends, memory and disk writes on the way.

use std::{
    sync::{Arc, atomic::Ordering::Relaxed},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};
use tokio::time::sleep;

use super::figures::Figure;
use crate::{
    loads::fill::Fill,
    node::{self, Node},
    report::median,
    service::Chat,
    stored::{self, BACKLOG, MERGED, PROGRESS_EVERY},
    usage::{self, ThreadTimes},
};

const SAMPLE_EVERY: Duration = Duration::from_millis(100);
const MIB: f64 = 1024.0 * 1024.0;

/// The node's counters at one moment of the load.
#[derive(Clone, Copy)]
struct Sample {
    at: Instant,
    messages: u64,
    cpu_seconds: f64,
    anonymous_bytes: f64,
}

impl Sample {
    fn cpu_us_since(&self, before: &Self) -> f64 {
        (self.cpu_seconds - before.cpu_seconds) * 1e6 / (self.messages - before.messages) as f64
    }

    fn rate_since(&self, before: &Self) -> f64 {
        (self.messages - before.messages) as f64 / (self.at - before.at).as_secs_f64()
    }
}

/// The load of one growing node, across its restarts.
pub(super) struct Writes {
    fill: Arc<Fill>,
    size: u64,
    /// [`usage::written_bytes`] of the node's killed processes.
    written_before: [f64; 2],
}

impl Writes {
    pub(super) const fn new(fill: Arc<Fill>) -> Self {
        Self {
            fill,
            size: 0,
            written_before: [0.0; 2],
        }
    }

    /// Keeps the counters that end with the node's process.
    pub(super) fn before_kill(&mut self, node: &Node) -> Result<()> {
        self.written_before = self.written(node)?;
        Ok(())
    }

    fn written(&self, node: &Node) -> Result<[f64; 2]> {
        let now = usage::written_bytes(node::process(node)?)?;
        Ok([0, 1].map(|it| self.written_before[it] + now[it]))
    }

    /// Measures the second half of the way from an empty node to `size`. Merges come in bursts, so
    /// a shorter window would hold either too many or none. The window starts and ends with an
    /// empty compaction backlog.
    pub(super) async fn grow_to(&mut self, node: &Node, size: u64) -> Result<Vec<(Figure, f64)>> {
        self.load(node, size / 2).await?;
        stored::wait_for_compaction(node).await?;
        let retried = self.fill.counts.retried.load(Relaxed);
        let process = [node::process(node)?];
        let times = || ["compaction", "flush", "shards"].map(|it| ThreadTimes::named(&process, it));
        let times_before = times();
        let samples = self.load(node, size).await?;
        let waited = stored::wait_for_compaction(node).await?;
        let compacted = self.sample(node)?;
        let (first, last) = (&samples[0], &samples[samples.len() - 1]);
        let (times, messages) = (times(), (last.messages - first.messages) as f64);
        let busiest_us = |at: usize| times[at].most_since(&times_before[at]) * 1e6 / messages;
        let last_tenth = samples.iter().rfind(|it| it.messages <= size - size / 10);
        let last_tenth = last_tenth.context("no sample before the last tenth")?;
        let memory: Vec<_> = samples.iter().map(|it| it.anonymous_bytes / MIB).collect();
        let (files, stored_bytes) = stored::segment_files(node)?;
        let [written, dirtied] = self.written(node)?;
        let retried = self.fill.counts.retried.load(Relaxed) - retried;
        Ok(vec![
            (Figure::SegmentFiles, files),
            (Figure::Stored, stored_bytes / MIB),
            (Figure::SendCpu, compacted.cpu_us_since(first)),
            (Figure::SendCpuAtEnd, last.cpu_us_since(last_tenth)),
            (Figure::MergeThreadCpu, busiest_us(0)),
            (Figure::FlushThreadCpu, busiest_us(1)),
            (Figure::ShardThreadCpu, busiest_us(2)),
            (Figure::SendRate, last.rate_since(first)),
            (Figure::Retried, retried as f64),
            (Figure::CompactionWait, waited.as_secs_f64()),
            (Figure::Backlog, stored::metric(node, BACKLOG).await? / MIB),
            (Figure::Merged, stored::metric(node, MERGED).await? / MIB),
            (Figure::WriteAmplification, written / stored_bytes),
            (Figure::DirtiedAmplification, dirtied / stored_bytes),
            (Figure::RssAnon, median(&memory)),
            (Figure::RssAnonPeak, memory.into_iter().fold(0.0, f64::max)),
        ])
    }

    /// Sends until the node holds `size` messages. Returns at least the first and the last sample.
    async fn load(&mut self, node: &Node, size: u64) -> Result<Vec<Sample>> {
        let chat = Chat::at(std::slice::from_ref(node))?;
        let mut samples = vec![self.sample(node)?];
        tokio::select! {
            filled = self.fill.run(&chat, self.size..size) => filled?,
            failed = self.watch(node, &mut samples) => failed?,
        }
        self.size = size;
        samples.push(self.sample(node)?);
        Ok(samples)
    }

    /// Takes samples and reports the progress on standard error, until it is dropped.
    async fn watch(&self, node: &Node, samples: &mut Vec<Sample>) -> Result<()> {
        let mut reported = samples[0];
        loop {
            sleep(SAMPLE_EVERY).await;
            let sample = self.sample(node)?;
            samples.push(sample);
            if sample.at >= reported.at + PROGRESS_EVERY {
                eprintln!(
                    "stored {}: {:.0}/s, {:.1} µs a send, {} segment files, backlog {:.0} MiB",
                    sample.messages,
                    sample.rate_since(&reported),
                    sample.cpu_us_since(&reported),
                    stored::segment_files(node)?.0,
                    stored::metric(node, BACKLOG).await? / MIB,
                );
                reported = sample;
            }
        }
    }

    fn sample(&self, node: &Node) -> Result<Sample> {
        Ok(Sample {
            at: Instant::now(),
            messages: self.fill.counts.acknowledged.load(Relaxed),
            cpu_seconds: node::cpu_seconds(node)?,
            anonymous_bytes: node::anonymous_bytes(node)?,
        })
    }
}
