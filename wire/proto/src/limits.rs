//! The limits of the protocol, both on what a client may send and on what the server sends.

/// Longest frame a client may send, in bytes.
pub const FRAME_BYTES: u32 = 256 * 1024;
/// Longest frame the server sends: one event alone, in JSON.
pub const SERVER_FRAME_BYTES: u32 = 1024 * 1024;
/// Longest encoded content of a message, in bytes.
pub const CONTENT_BYTES: u32 = 64 * 1024;
/// Events in one EVENT frame.
pub const EVENT_BATCH: usize = 256;
/// Encoded bytes in one EVENT or PAGE, unless a single event is longer.
pub const EVENT_BATCH_BYTES: usize = 128 * 1024;
/// Entries in one PAGE of history, conversations, members or marks.
pub const PAGE: u32 = 200;
/// Longest name of a user, app or group, in bytes.
pub const NAME_BYTES: usize = crate::event::MAX_NAME_BYTES;
/// Longest token in HELLO or REAUTH by default, in bytes. A token with 200 group ids has about
/// 12 KiB.
pub const TOKEN_BYTES: usize = 32 * 1024;
/// Longest type of a custom content, in bytes.
pub const CUSTOM_TYPE_BYTES: usize = 128;
/// Longest address of a media reference, in bytes.
pub const MEDIA_URL_BYTES: usize = 2048;
/// Files in one message.
pub const MESSAGE_FILES: usize = 10;
/// The most uploaded files that one message names, with thumbnails, links and `fields`.
pub const NAMED_FILES: usize = 100;
/// Bytes of the app's own fields of a message, as JSON.
pub const MESSAGE_FIELDS_BYTES: usize = 16 * 1024;
/// Nesting of those fields.
pub const MESSAGE_FIELDS_DEPTH: usize = 32;
/// Longest emoji of a reaction, in bytes. The longest emoji sequences have 35.
pub const EMOJI_BYTES: usize = 64;
/// Different emoji in the reactions to one message. All of them must fit into one row.
pub const REACTIONS: usize = 50;
/// The reactions of one user to one message of a group.
pub const OWN_REACTIONS: usize = 25;
/// The bytes of a signal's data.
pub const SIGNAL_BYTES: usize = 4096;
/// Users whom one user has blocked.
pub const BLOCKED_USERS: u32 = 10_000;
/// A user whom more users block is treated as blocked by everybody in groups.
pub const BLOCKERS: usize = 20_000;
/// The most groups and channels that a user can ever create.
pub const CREATED_GROUPS: u32 = 10_000;
/// The longest pause of slow mode, in seconds.
pub const SLOW_MODE_SECONDS: u32 = 86_400;
/// Bytes of the reason of a report, a ban or a mute.
pub const REASON_BYTES: usize = 1_000;
/// Bytes of a group's custom data.
pub const GROUP_CUSTOM_BYTES: usize = 3_072;
/// Bans and mutes of one group.
pub const GROUP_SANCTIONS: u32 = 10_000;
/// The most removals that are remembered for a group. The oldest ones are forgotten first.
pub const GROUP_REMOVALS: u32 = 10_000;
/// Longest query of a search, in bytes.
pub const QUERY_BYTES: usize = 512;
/// Words and phrases in the query of a search.
pub const QUERY_TERMS: usize = 32;
/// Pinned messages of a group, and of each user in a direct conversation.
pub const PINS: usize = 50;
/// The unread mentions of one conversation that are counted.
pub const MENTIONS_COUNTED: usize = 100;
/// Unresolved reports by one user in one shard.
pub const OPEN_REPORTS: u32 = 100;
/// The most revoked devices that are remembered for a user. The oldest one is forgotten first.
pub const REVOKED_DEVICES: usize = 1_000;
/// The most tokens that are remembered for a device. The one that expires first is forgotten first.
pub const DEVICE_TOKENS: usize = 16;
/// The same for all revoked devices of a user.
pub const REVOKED_TOKENS: usize = 160;
/// The most evicted or signed-out devices of a user whose tokens are remembered.
pub const FORMER_DEVICES: usize = 32;
/// A deleted key of the account data is reported for at least this many later changes.
pub const ACCOUNT_DATA_DELETIONS: u32 = 1_000;
/// Members of a channel.
pub const CHANNEL_MEMBERS: u32 = 100_000;
/// Channels of one user that get live messages and unread counts.
pub const CHANNELS_LISTED: usize = 1_000;
/// The longest time that a speaker holds the floor, in ms.
pub const FLOOR_MS: u64 = 60_000;
/// The time without audio after which a speaker loses the floor, in ms.
pub const FLOOR_SILENCE_MS: u64 = 2_000;
/// Longest packet of audio, in bytes. Its frame fits into a QUIC datagram on every path.
pub const VOICE_PACKET_BYTES: usize = 1_000;
/// The bytes of audio per second from one speaker.
pub const VOICE_BYTES_A_SECOND: u64 = 16_000;
/// Audio that has waited in the server's queues for longer than this is dropped, in ms.
pub const VOICE_LATE_MS: u64 = 200;
/// The length of the salt in a FLOOR_REQUEST for an encrypted group, in bytes.
pub const VOICE_SALT_BYTES: usize = 16;
/// Conversations that one session listens to.
pub const VOICE_CONVERSATIONS: usize = 32;
/// Sessions that listen to one conversation.
pub const VOICE_LISTENERS: usize = 4_096;
/// Longest key package, in bytes. One of cipher suite 1 has about 280.
pub const KEY_PACKAGE_BYTES: usize = 1024;
/// Unclaimed key packages of one device.
pub const KEY_PACKAGES: usize = 100;
/// Devices of one user that have key packages.
pub const ENCRYPTION_DEVICES: usize = 50;
/// Devices in an encrypted group, and also its members.
pub const ENCRYPTED_GROUP_DEVICES: usize = 250;
/// Longest MLS commit together with its welcome, in bytes.
pub const HANDSHAKE_BYTES: usize = 192 * 1024;
/// The `scheme` of encrypted content that is an MLS message.
pub const SCHEME_MLS: u32 = 1;
/// Conversations in `only` of one CONVERSATIONS request.
pub const CONVERSATIONS_A_REQUEST: u32 = 100;
/// The conversations other than channels that UNREAD counts, the most recent first.
pub const CONVERSATIONS_COUNTED: usize = 10_000;
/// Users in one PROFILES request.
pub const PROFILES_A_REQUEST: u32 = 100;
/// Longest display name, in bytes.
pub const DISPLAY_NAME_BYTES: usize = 256;
/// Longest address of an avatar, in bytes.
pub const AVATAR_URL_BYTES: usize = 1536;
/// Longest custom field of a profile, in bytes.
pub const PROFILE_CUSTOM_BYTES: usize = 2048;
/// Longest key of account data, in bytes.
pub const ACCOUNT_DATA_KEY_BYTES: usize = 64;
/// Longest value of account data, in bytes.
pub const ACCOUNT_DATA_VALUE_BYTES: usize = 4000;
/// Keys with a value in one user's account data.
pub const ACCOUNT_DATA_KEYS: u32 = 10_000;
/// Protobuf fields, or JSON values, in one frame from a client.
pub const FRAME_FIELDS: usize = 8 * 1024;
/// Nesting of one frame.
pub const FRAME_DEPTH: usize = 16;
/// How far ahead of the server's clock a client id may be dated, in ms.
pub const ID_AHEAD_MS: u64 = 10 * 60 * 1000;
/// How far ahead of the server's clock any `after` is honoured, in ms. This and the next limit are
/// rules of the state machine, so changing either needs a new format of log entries.
pub const AFTER_AHEAD_MS: u64 = 5_000;
/// How far ahead of the server's clock `after` is honoured if it names an existing message of the
/// conversation, in ms.
pub const AFTER_KNOWN_AHEAD_MS: u64 = 30_000;
/// What a client may send before WELCOME, in bytes: over TCP after the upgrade request, and
/// over QUIC on the session stream.
pub const HELLO_BYTES: u32 = 40 * 1024;
/// Time for HELLO to arrive, from the first byte of the connection, in ms.
pub const HELLO_TIMEOUT_MS: u64 = 5_000;
/// The lowest and highest protocol version of this build.
pub const VERSIONS: std::ops::RangeInclusive<u32> = 1..=1;

/// The bounds an operator can set; WELCOME carries them to clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Longest frame a client may send, in bytes.
    pub frame_bytes: u32,
    /// Longest encoded content of a message, in bytes.
    pub content_bytes: u32,
    /// SENDs a second of one device, sustained.
    pub sends_per_second: u32,
    /// SENDs of one device at once.
    pub sends_burst: u32,
    /// Users whose presence one session follows.
    pub presence_subscriptions: u32,
    /// Members of a group.
    pub group_members: u32,
    /// Devices of a user. A further device replaces the least recently seen one.
    pub devices: u32,
    /// Users mentioned in a message.
    pub mentions: u32,
    /// Entries in a PAGE.
    pub history_page: u32,
    /// Requests of one session that wait for an answer; one more is OVERLOADED.
    pub in_flight: u32,
    /// Events a session takes before it grants more, unless HELLO says otherwise.
    pub event_credits: u32,
    /// Bulk frames a session takes before it grants more.
    pub bulk_credits: u32,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            frame_bytes: FRAME_BYTES,
            content_bytes: CONTENT_BYTES,
            sends_per_second: 100,
            sends_burst: 200,
            presence_subscriptions: 1_000,
            group_members: 1_024,
            devices: 20,
            mentions: 100,
            history_page: PAGE,
            in_flight: 256,
            event_credits: 512,
            bulk_credits: 16,
        }
    }
}
