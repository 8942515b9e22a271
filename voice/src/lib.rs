//! Reads, writes and encodes the audio of push-to-talk.
