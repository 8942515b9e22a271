//! Writes audio to a listener unless the listener is behind, and counts what push-to-talk does.

use chat_proto::frame::Body;
use chatd_core::session::{Input, VoiceOutput};

use super::transport::Transport;
use crate::shards::mailboxes::Mailbox;
use crate::telemetry::metrics::Reason;
use crate::telemetry::metrics::voice::VoiceMetrics;

/// Audio is dropped while a stream has refused more than this, which is about 200 ms of speech.
const BEHIND_BYTES: usize = 1024;

/// Whether an input is a VOICE frame, the only one that a datagram may carry.
pub(super) const fn is_audio(input: &Input) -> bool {
    matches!(input, Input::Frame(frame) if matches!(frame.body, Some(Body::Voice(_))))
}

/// Carries out a session's output. The transport is missing once the connection closes.
pub(super) fn carry_out(
    output: VoiceOutput,
    transport: Option<&mut impl Transport>,
    mailbox: &Mailbox,
    metrics: &VoiceMetrics,
) {
    match output {
        VoiceOutput::Write(bytes) => {
            let Some(transport) = transport else { return };
            if transport.send_datagram(&bytes) {
                metrics.datagrams.inc();
            } else if mailbox.held() > BEHIND_BYTES {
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
