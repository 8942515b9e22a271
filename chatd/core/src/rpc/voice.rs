//! The messages of push-to-talk between a session and the home of a conversation.

use std::sync::Arc;

use bytes::Bytes;
use chat_proto::{
    frame,
    ids::{ConversationId, SessionId, UserId},
};

use crate::base::codec::{codec_enum, codec_protobuf, codec_struct};

/// A request about a conversation's floor.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VoiceCall {
    /// The user's app. Groups of another app are not found.
    pub app: String,
    /// The peer or the group, as the user names it.
    pub conversation: ConversationId,
    /// The requested action.
    pub verb: VoiceVerb,
}

/// What a session asks of a conversation's home.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum VoiceVerb {
    /// Starts listening. Answered by FLOOR.
    Listen,
    /// Stops listening. Answered by DONE.
    Unlisten,
    /// Asks for the floor. Answered by FLOOR.
    Request {
        /// The user's name, which listeners are shown.
        name: String,
        /// In an encrypted group, the epoch from which the key is derived.
        epoch: u64,
        /// In an encrypted group, the speaker's random input to the key.
        salt: Bytes,
    },
    /// Gives up the floor. Answered by DONE.
    Release {
        /// The Raft term of the grant.
        term: u64,
        /// The number of the grant within that term.
        grant: u64,
    },
}

/// One packet of audio on its way from the speaker to the listeners. It may be dropped anywhere.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Packet {
    /// The user who speaks.
    pub speaker: UserId,
    /// When the speaker's node received it, on that node's monotonic clock. Other nodes compare only
    /// the times of one grant with each other, so clock skew does not matter.
    pub received_ms: u64,
    /// The frame as the speaker sent it.
    pub voice: frame::Voice,
}

/// The one copy of a packet for all listeners on a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Audio {
    /// The packet, which the listeners share.
    pub packet: Arc<Packet>,
    /// The listeners on that node besides the addressed session. The node passes the packet to each.
    pub others: Vec<SessionId>,
}

impl Audio {
    /// Splits the copy for a node into one for each listener, starting with the addressed session.
    pub fn split(self, addressed: SessionId) -> impl Iterator<Item = (SessionId, Self)> {
        let Self { packet, others } = self;
        [addressed].into_iter().chain(others).map(move |session| {
            let packet = Arc::clone(&packet);
            let others = Vec::new();
            (session, Self { packet, others })
        })
    }
}

codec_struct! {
    VoiceCall { app, conversation, verb }
    Packet { speaker, received_ms, voice }
    Audio { packet, others }
}

codec_enum!(VoiceVerb {
    1 = Listen,
    2 = Unlisten,
    3 = Request { name, epoch, salt },
    4 = Release { term, grant },
});

codec_protobuf!(frame::Voice);
