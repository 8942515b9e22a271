//! The listener's side: it turns FLOOR and VOICE frames into bursts with a start, packets and an end.
//!
//! Datagrams are not ordered with the session's stream. Packets that overtake the start of their burst
//! are kept for it, and an end waits briefly for the packets that it has overtaken.

use std::{collections::VecDeque, time::Duration};

use bytes::Bytes;
use chat_proto::frame::Body;
use chat_wire::{
    error::Code,
    frame::{self, floor::End},
    ids::ConversationId,
    limits::{FLOOR_SILENCE_MS, VOICE_LATE_MS},
};
use tokio::{sync::mpsc, time::Instant};

use super::cipher::{Cipher, KEY_BYTES};
use crate::{Client, Refused, RequestError, voice_hub::Signal};

/// The most packets that wait for the start of their burst. The oldest is dropped.
const EARLY_PACKETS: usize = 50;
/// How long an end waits for the last packets.
const TAIL: Duration = Duration::from_millis(VOICE_LATE_MS);
/// A burst without packets or an end for this long has lost its leader.
const BURST_TIMEOUT: Duration = Duration::from_millis(2 * FLOOR_SILENCE_MS);

/// What a listener hears.
#[derive(Clone, Debug, PartialEq)]
pub enum Heard {
    /// A burst begins, or was under way. If `salt` is not empty, its packets are skipped until
    /// [`Listener::decrypt_with`] is called.
    Started(Box<frame::Floor>),
    /// A packet of the burst. Packets may be missing or out of order.
    Packet {
        /// Its place in the burst, in steps of 20 ms.
        seq: u32,
        /// The Opus packet.
        data: Bytes,
    },
    /// The burst is over.
    Ended(End),
}

#[derive(Debug)]
struct Burst {
    grant: (u64, u64),
    /// One more than the highest packet number so far.
    packets: u32,
    /// The announced end, with the number of packets before it.
    end: Option<(End, u32)>,
    until: Instant,
}

/// Orders the frames of one conversation into bursts.
#[derive(Debug, Default)]
struct Bursts {
    current: Option<Burst>,
    /// The newest grant that is known. Older ones are stale.
    newest: (u64, u64),
    early: VecDeque<frame::Voice>,
    ready: VecDeque<Heard>,
}

impl Bursts {
    fn floor(&mut self, now: Instant, floor: Box<frame::Floor>) {
        let grant = (floor.term, floor.grant);
        let is_held = floor.speaker != 0 && floor.end() == End::None;
        if let Some(burst) = self.current.as_mut().filter(|it| it.grant == grant) {
            if !is_held && burst.end.is_none() {
                burst.end = Some((floor.end(), floor.packets));
                burst.until = now + TAIL;
                self.end_if_complete();
            }
            return;
        }
        if grant < self.newest || floor.end() != End::None {
            return;
        }
        self.newest = grant;
        self.end();
        if is_held && !floor.mine {
            self.current = Some(Burst {
                grant,
                packets: 0,
                end: None,
                until: now + BURST_TIMEOUT,
            });
            self.ready.push_back(Heard::Started(floor));
            for voice in std::mem::take(&mut self.early) {
                self.voice(now, voice);
            }
        }
    }

    fn voice(&mut self, now: Instant, voice: frame::Voice) {
        let grant = (voice.term, voice.grant);
        if let Some(burst) = self.current.as_mut().filter(|it| it.grant == grant) {
            burst.packets = burst.packets.max(voice.seq.saturating_add(1));
            if burst.end.is_none() {
                burst.until = now + BURST_TIMEOUT;
            }
            let (seq, data) = (voice.seq, voice.data);
            self.ready.push_back(Heard::Packet { seq, data });
            self.end_if_complete();
        } else if grant > self.newest {
            if self.early.len() == EARLY_PACKETS {
                self.early.pop_front();
            }
            self.early.push_back(voice);
        }
    }

    fn end_if_complete(&mut self) {
        let is_complete = |it: &Burst| it.end.is_some_and(|(_, packets)| it.packets >= packets);
        if self.current.as_ref().is_some_and(is_complete) {
            self.end();
        }
    }

    fn end(&mut self) {
        if let Some(burst) = self.current.take() {
            let end = burst
                .end
                .map(|(end, _)| end)
                .filter(|end| *end != End::None);
            self.ready.push_back(Heard::Ended(end.unwrap_or(End::Lost)));
        }
    }
}

/// Listens to one conversation, also after a reconnection. Dropping it stops the listening.
#[derive(Debug)]
pub struct Listener {
    client: Client,
    conversation: u64,
    signals: mpsc::Receiver<Signal>,
    bursts: Bursts,
    /// The current session has not been asked to listen.
    must_ask: bool,
    is_removed: bool,
    /// The burst that the application is reading is encrypted.
    is_encrypted: bool,
    requires_encryption: bool,
    cipher: Option<Cipher>,
}

impl Client {
    /// Starts listening to a conversation. An earlier listener of that conversation ends.
    ///
    /// # Errors
    /// [`RequestError`], with NOT_MEMBER for a group of others.
    pub async fn listen_to_voice(
        &self,
        conversation: ConversationId,
    ) -> Result<Listener, RequestError> {
        let mut listener = Listener {
            client: self.clone(),
            conversation: conversation.0,
            signals: self.voice_hub().subscribe(conversation.0),
            bursts: Bursts::default(),
            must_ask: true,
            is_removed: false,
            is_encrypted: false,
            requires_encryption: false,
            cipher: None,
        };
        listener.ask().await?;
        Ok(listener)
    }
}

impl Listener {
    /// Waits for the next thing to hear. The future may be dropped without losing anything.
    ///
    /// # Errors
    /// [`RequestError`], with NOT_MEMBER once the user has left the group, and `Closed` when the client
    /// has ended. After `TimedOut` the call can be repeated.
    pub async fn next(&mut self) -> Result<Heard, RequestError> {
        loop {
            while let Some(received) = self.bursts.ready.pop_front() {
                if let Some(received) = self.open(received) {
                    return Ok(received);
                }
            }
            if self.is_removed {
                let removed = "you are no longer a member of the group";
                return Err(RequestError::Refused(Refused::new(
                    Code::NotMember,
                    removed.to_owned(),
                )));
            }
            if self.must_ask {
                self.ask().await?;
            }
            let signal = match self.bursts.current.as_ref().map(|burst| burst.until) {
                Some(until) => tokio::time::timeout_at(until, self.signals.recv()).await,
                None => Ok(self.signals.recv().await),
            };
            match signal {
                Ok(signal) => self.take(signal.ok_or(RequestError::Closed)?),
                Err(_) => self.bursts.end(),
            }
        }
    }

    /// Skips the packets of bursts that are not encrypted, which only a dishonest server would send to an
    /// encrypted group.
    pub const fn require_encryption(&mut self) {
        self.requires_encryption = true;
    }

    /// Sets the key of the burst that has just started. Packets that it does not open are skipped.
    pub fn decrypt_with(&mut self, key: &[u8; KEY_BYTES]) {
        self.cipher = Some(Cipher::new(key));
    }

    /// Asks the session to listen. The answer also comes through the queue, in order with other frames.
    async fn ask(&mut self) -> Result<(), RequestError> {
        self.client.ask(self.listen_frame(false)).await?;
        self.must_ask = false;
        Ok(())
    }

    const fn listen_frame(&self, stop: bool) -> Body {
        let conversation = self.conversation;
        Body::VoiceListen(frame::VoiceListen { conversation, stop })
    }

    fn take(&mut self, signal: Signal) {
        match signal {
            Signal::Floor(floor) if floor.removed => {
                self.bursts.end();
                self.is_removed = true;
            }
            Signal::Floor(floor) => self.bursts.floor(Instant::now(), floor),
            Signal::Voice(voice) => self.bursts.voice(Instant::now(), voice),
            Signal::Disconnected => {
                self.bursts.end();
                // A restore may have lowered the terms.
                self.bursts.newest = (0, 0);
                self.bursts.early.clear();
                self.must_ask = true;
            }
        }
    }

    fn open(&mut self, received: Heard) -> Option<Heard> {
        match received {
            Heard::Started(ref floor) => {
                (self.is_encrypted, self.cipher) = (!floor.salt.is_empty(), None);
                Some(received)
            }
            Heard::Packet { seq, data } if self.is_encrypted || self.requires_encryption => {
                let data = self.cipher.as_ref()?.open(seq, &data)?;
                Some(Heard::Packet { seq, data })
            }
            other => Some(other),
        }
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        self.signals.close();
        if self.client.voice_hub().unsubscribe(self.conversation) {
            self.client.request_unawaited(self.listen_frame(true));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packets_that_overtake_or_trail_their_burst_are_heard_and_stale_ones_are_not() {
        let (mut bursts, now) = (Bursts::default(), Instant::now());
        let voice = |term, seq| frame::Voice {
            term,
            grant: 1,
            seq,
            ..frame::Voice::default()
        };
        let mut floor = Box::new(frame::Floor::default());
        (floor.term, floor.grant, floor.speaker) = (2, 1, 9);
        let started = Heard::Started(floor.clone());
        bursts.voice(now, voice(2, 0));
        bursts.floor(now, floor.clone());
        bursts.voice(now, voice(1, 7));
        floor.packets = 2;
        floor.set_end(End::Released);
        bursts.floor(now, floor);
        bursts.voice(now, voice(2, 1));
        let [first, second] = [0, 1].map(|seq| Heard::Packet {
            seq,
            data: Bytes::new(),
        });
        assert_eq!(
            bursts.ready,
            [started, first, second, Heard::Ended(End::Released)]
        );
    }
}
