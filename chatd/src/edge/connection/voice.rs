//! Carries a connection's audio: it reads the speaker's datagrams, and writes packets to a listener
//! unless the listener is behind.

use std::task::{Context, Poll};

use chat_core::{
    message::Now,
    session::{Input, Output, VoiceOutput},
};
use chat_wire::frame::{Body, Frame};

use super::{Connection, Phase};
use crate::{edge::transport::Transport, metrics::Reason};

/// Datagrams in one turn.
const TURN_DATAGRAMS: usize = 64;
/// Audio is dropped while a stream has refused more than this, which is about 200 ms of speech.
const BEHIND_BYTES: usize = 1024;

impl<T: Transport> Connection<T> {
    /// Takes the datagrams that have arrived. They are read only while the session uses push-to-talk, so
    /// that other connections need no memory for waiting on them.
    pub(super) fn take_datagrams(
        &mut self,
        cx: &mut Context<'_>,
        now: Now,
        out: &mut Vec<Output>,
    ) -> bool {
        for taken in 0..TURN_DATAGRAMS {
            let is_wanted = self.session.uses_voice() && self.phase == Phase::Open;
            let Some(transport) = &mut self.transport else {
                return taken > 0;
            };
            let Poll::Ready(bytes) = transport.poll_datagram(cx, is_wanted) else {
                return taken > 0;
            };
            self.heard_ms = now.mono_ms;
            self.session.comes(bytes.len());
            match self.decode(&bytes) {
                input @ Input::Frame(Frame {
                    body: Some(Body::Voice(_)),
                    ..
                }) => self.step(now, input, out),
                // Other frames depend on their order, which datagrams do not keep.
                _ => self.session.alive(now),
            }
        }
        true
    }

    pub(super) fn carry_out_voice(&mut self, output: VoiceOutput) {
        let metrics = &self.shared.metrics.voice;
        match output {
            VoiceOutput::Write(bytes) => {
                let (Phase::Open, Some(transport)) = (self.phase, &mut self.transport) else {
                    return;
                };
                if transport.send_datagram(&bytes) {
                    metrics.datagrams.inc();
                } else if self.registration.mailbox().held() > BEHIND_BYTES {
                    return metrics.count_dropped("slow_client");
                } else {
                    transport.queue(bytes, false);
                }
                metrics.sent.inc();
            }
            VoiceOutput::Received => {
                metrics.received.inc();
            }
            VoiceOutput::Dropped(reason) => metrics.count_dropped(reason),
            VoiceOutput::Floor(reason) => {
                metrics.floors.get_or_create(&Reason { reason }).inc();
            }
        }
    }
}
