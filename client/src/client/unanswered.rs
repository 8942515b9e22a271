//! Commands that nobody waits for, which push-to-talk sends from code that cannot wait.

use chat_proto::frame::Body;

use super::Client;
use crate::{shared::Command, voice_hub::VoiceHub};

impl Client {
    pub(crate) fn voice_hub(&self) -> &VoiceHub {
        &self.handle.shared.voice
    }

    /// Queues a command, or drops it if the queue is full.
    pub(crate) fn try_command(&self, command: Command) {
        drop(self.handle.commands.try_send(command));
    }

    /// Makes a request on the current connection, and ignores its answer.
    pub(crate) fn request_unawaited(&self, body: Body) {
        let (answer, _) = tokio::sync::oneshot::channel();
        let body = Box::new(body);
        self.try_command(Command::Request { body, answer });
    }
}
