//! The messages that a backend is still writing. Their pieces are signals, so nothing of them is stored.

use std::{
    collections::BTreeMap,
    time::{Duration, Instant},
};

use serde::Deserialize;

/// A stream ends after this time without a piece.
const SILENCE: Duration = Duration::from_secs(30);
const MAX_STREAMS: usize = 256;
const MAX_TEXT_BYTES: usize = 256 << 10;

/// A message that is still being written. Show it below the entries. The finished message replaces it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "ffi", derive(uniffi::Record))]
#[non_exhaustive]
pub struct StreamedMessage {
    /// The user in whose name it is written.
    pub sender: u64,
    /// The id that the backend has given it.
    pub id: String,
    /// The text so far.
    pub text: String,
}

#[derive(Deserialize)]
struct Piece {
    id: String,
    offset: usize,
    text: String,
    #[serde(default)]
    thread: Option<String>,
}

struct Stream {
    /// It is `None` once the message has arrived, so that a late piece shows nothing.
    text: Option<String>,
    thread: i64,
    ends: Instant,
}

/// The streams by conversation, sender and id.
#[derive(Default)]
pub(crate) struct Streams(BTreeMap<(u64, u64, String), Stream>);

impl Streams {
    fn open(&mut self, key: (u64, u64, String)) -> Option<&mut Stream> {
        if self.0.len() >= MAX_STREAMS && !self.0.contains_key(&key) {
            let finished = self.0.iter().find(|it| it.1.text.is_none())?.0.clone();
            self.0.remove(&finished);
        }
        let ends = Instant::now() + SILENCE;
        let stream = self.0.entry(key).or_insert_with(|| Stream {
            text: Some(String::new()),
            thread: 0,
            ends,
        });
        stream.ends = ends;
        Some(stream)
    }

    /// Adds what a piece has beyond the known text. After a gap, the backend's next repetition continues it.
    pub(crate) fn add(&mut self, conversation: u64, sender: u64, data: &str) -> Option<()> {
        let piece: Piece = serde_json::from_str(data).ok()?;
        let stream = self.open((conversation, sender, piece.id))?;
        stream.thread = piece.thread.and_then(|it| it.parse().ok()).unwrap_or(0);
        let text = stream
            .text
            .as_mut()
            .filter(|it| it.len() < MAX_TEXT_BYTES)?;
        text.push_str(piece.text.get(text.len().checked_sub(piece.offset)?..)?);
        Some(())
    }

    /// Ends the stream that a message names in its fields.
    pub(crate) fn finish(&mut self, conversation: u64, sender: u64, fields: &str) -> Option<()> {
        let fields: serde_json::Value = serde_json::from_str(fields).ok()?;
        self.open((conversation, sender, fields["stream"].as_str()?.into()))?
            .text = None;
        Some(())
    }

    /// Returns whether a shown stream has ended.
    pub(crate) fn expire(&mut self, now: Instant) -> bool {
        let ended = self.0.extract_if(.., |_, it| it.ends <= now);
        ended.filter(|it| it.1.text.is_some()).count() > 0
    }

    /// The streams of a thread, or with 0 of the whole conversation.
    pub(crate) fn shown(&self, conversation: u64, thread: i64) -> Vec<StreamedMessage> {
        let own = self
            .0
            .iter()
            .filter(|(key, it)| key.0 == conversation && (thread == 0 || it.thread == thread));
        let shown = own.filter_map(|((_, sender, id), it)| {
            let text = it.text.clone().filter(|it| !it.is_empty())?;
            Some(StreamedMessage {
                sender: *sender,
                id: id.clone(),
                text,
            })
        });
        shown.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stream_waits_at_a_gap_and_ends_with_its_message_or_in_silence() {
        let mut streams = Streams::default();
        let add = |streams: &mut Streams, sender, offset: usize, text: &str| {
            streams.add(
                7,
                sender,
                &serde_json::json!({"id": "a", "offset": offset, "text": text}).to_string(),
            );
            Vec::from_iter(streams.shown(7, 0).into_iter().map(|it| it.text))
        };
        assert_eq!(add(&mut streams, 1, 3, "late"), [""; 0]);
        assert_eq!(add(&mut streams, 1, 0, "né"), ["né"]);
        assert_eq!(add(&mut streams, 1, 9, "gap"), ["né"]);
        assert_eq!(add(&mut streams, 1, 0, "née "), ["née "]);
        assert_eq!(add(&mut streams, 1, 0, "n"), ["née "]);
        assert_eq!(add(&mut streams, 2, 0, "other"), ["née ", "other"]);
        streams.finish(7, 1, r#"{"stream": "a"}"#);
        assert_eq!(add(&mut streams, 1, 0, "née again"), ["other"]);
        assert!(!streams.expire(Instant::now()) && streams.expire(Instant::now() + SILENCE));
        assert_eq!(streams.shown(7, 0), []);
    }
}
