//! The messages with which a replica fetches a replacement for a corrupt segment.

use bytes::Bytes;

/// One message of a repair. Any of them may be lost: the replica that repairs repeats its request,
/// and then asks another peer. `request` numbers one attempt, and every answer repeats it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RepairMessage {
    /// Asks for a segment.
    Ask {
        /// The number of the attempt.
        request: u64,
        /// The segment's id, which encodes its name.
        segment: u64,
        /// The digest of its content.
        digest: [u8; 16],
    },
    /// Lists the segment, or all segments if the peer has merged it.
    Offer {
        /// The number of the attempt.
        request: u64,
        /// A snapshot list, as the engine encodes it.
        list: Bytes,
    },
    /// Asks for the next piece of an offered segment.
    Want {
        /// The number of the attempt.
        request: u64,
        /// The segment's id.
        segment: u64,
        /// The first byte of the piece in the file.
        offset: u64,
    },
    /// Answers [`Self::Want`].
    Piece {
        /// The number of the attempt.
        request: u64,
        /// The segment's id.
        segment: u64,
        /// The first byte of the piece in the file.
        offset: u64,
        /// The bytes of the piece.
        piece: Bytes,
    },
    /// The peer has no intact copy.
    Unavailable {
        /// The number of the attempt.
        request: u64,
    },
    /// A file that the peer sent, for a repair or a snapshot, was not accepted. The peer verifies
    /// its own copy.
    Suspect {
        /// The segment's id.
        segment: u64,
    },
}
