//! The answer of an app's hook to a session.

use chat_proto::{error::Refusal, frame};

use crate::base::codec::{codec_enum, codec_protobuf};

/// The hook's decision about a message.
#[derive(Clone, Debug, PartialEq)]
pub enum Verdict {
    /// The message is sent as it is.
    Allow,
    /// The message is sent with this content.
    Replace(frame::Content),
    /// The message gets this error, unless an earlier attempt has committed it.
    Refuse(Refusal),
}

codec_enum!(Verdict {
    1 = Allow,
    2 = Replace(content),
    3 = Refuse(refusal),
});

codec_protobuf!(frame::Content);
