//! The table of row families. It generates the table of docs/internals/rows.md.
//!
//! Each entry has the number, the constant, and then the [owner](Owner), [feature](Feature),
//! [expiry](Expiry), [erasure](super::Erasure), [export](Export), [division](super::Division) and [move](WhenMoved).
//! Its comment gives the sub-key and the value.
//! Numbers in keys are big-endian. Values are protobuf messages, so that fields can be added.

use super::{Expiry, Export, Family, Mask, Owner, WhenMoved};
use crate::base::level::Feature;

macro_rules! families {
    ($(
        $(#[doc = $layout:literal])+
        $number:literal $name:ident: $owner:ident, $feature:expr, $expiry:ident, [$($erasure:expr),+], $export:expr, $division:expr, $moves:ident;
    )*) => {
        $($(#[doc = $layout])+ pub const $name: u8 = $number;)*

        /// Every family, by rising number.
        pub const ALL: &[Family] = {
            use {super::Division::*, super::Erasure::*, Export::*, Feature::*};
            &[$(Family {
                number: $number,
                name: stringify!($name),
                layout: concat!($($layout),+),
                owner: Owner::$owner,
                feature: $feature,
                expiry: Expiry::$expiry,
                erasure: &[$($erasure),+],
                export: $export,
                division: $division,
                moves: WhenMoved::$moves,
            }),*]
        };
    };
}

families! {
    /// No sub-key. The user, the app, the name, created_ms, tokens_not_before_ms, the ban and the mute. The inbox exists if
    /// this row does.
    0 PROFILE: User, None, Never, [WithInbox], As("profile"), WithOwner, Carried;
    /// `device u64`. The cursor and seen_ms.
    1 DEVICE: User, None, Never, [WithInbox], As("device"), WithOwner, Carried;
    /// No sub-key. seq, marks_version, oldest_seq, dedup_before_ms, newest_ms, operation_seq, blocks,
    /// push, created_groups and mention_id.
    2 HEAD: User, None, Never, [WithInbox, Keeps("the counters")], Internal, WithOwner, Carried;
    /// `conversation u64 · user u64`. delivered, seen and version.
    3 MARK: User, None, Never, [WithInbox, Keeps("the id and the marks, in the inboxes of peers")], Omitted, WithOwner, Carried;
    /// `version u64`. The conversation and the user of the mark that this version changed.
    4 MARK_VERSION: User, None, Never, [WithInbox, Keeps("the id, in the inboxes of peers")], Internal, WithOwner, Carried;
    /// `conversation u64`. The name, whether a group is encrypted, since_id, and a group's avatar and name_origin.
    5 CONVERSATION: User, None, Never, [WithInbox, Masked(Mask::Name(0)), Keeps("the id, and the name unless the messages are erased too")], As("group"), WithOwner, Carried;
    /// No sub-key. display_name, avatar_url, custom and version.
    6 PROFILE_FIELDS: User, Some(Accounts), Never, [WithInbox], As("profile"), WithOwner, Carried;
    /// `device u64`. revoked_ms and is_sign_out.
    7 REVOKED_DEVICE: User, Some(Accounts), Never, [WithInbox], Omitted, WithOwner, Carried;
    /// `device u64`. The device, its push subscription and since_ms.
    8 PUSH: User, Some(Push), Never, [WithInbox], Omitted, WithOwner, Carried;
    /// `00` if the owner blocks or `01` if the owner is blocked, then `user u64`. The name.
    10 BLOCK: User, Some(Blocks), Never, [WithInbox, Masked(Mask::Name(1)), Keeps("the blocks of others, with the name unless the messages are erased too")], As("block"), WithOwner, Carried;
    /// `device u64`. The name. It is not in the device row, which every ACK rewrites. The row with a further `01` has the
    /// reason and the times of the device's last failed notification.
    11 DEVICE_NAME: User, Some(Accounts), Never, [WithInbox], As("device"), WithOwner, Carried;
    /// `conversation u64` and the first 16 bytes of BLAKE3(key). The value and its version; a deleted key
    /// keeps its row for a limited number of changes. The row without a sub-key has the newest version, the
    /// number of keys, and the version up to which deleted keys are forgotten.
    12 DATUM: User, Some(Accounts), Never, [WithInbox, Keeps("the version")], As("account_data"), WithOwner, Carried;
    /// `version u64`. The conversation and the key that this version changed.
    13 DATUM_VERSION: User, Some(Accounts), Never, [WithInbox], As("account_data"), WithOwner, Carried;
    /// `group u64`. joined_seq, joined_id, sees_earlier and the inbox_seq of the join to a channel.
    14 MEMBERSHIP: User, Some(Channels), Never, [WithInbox], As("group"), WithOwner, Carried;
    /// `id u64`. The secret, size, type, name, multipart id, created_ms, state, due_ms, reports,
    /// is_withdrawn, may_expire, used_ms, group, references, is_counted, changed_at and changed_ms of an uploaded file. If a later upload takes the id of a withdrawn
    /// file, the secret follows that file's id in the key.
    15 FILE: User, Some(Media), Never, [WithInbox], As("file"), WithOwner, Carried;
    /// No sub-key. The bytes, files, unfinished uploads and withdrawn bytes. A user without files has no row.
    16 MEDIA_USAGE: User, Some(Media), Never, [WithInbox], Internal, WithOwner, Derived;
    /// The first 16 bytes of BLAKE3 over a file's address and the key of a referrer that names it. No value.
    17 FILE_REFERENCE: User, Some(FileReferences), Never, [WithInbox], Internal, WithOwner, Carried;
    /// No sub-key. Each device with key packages, and a digest of its signature key.
    18 ENCRYPTING_DEVICES: User, Some(Encryption), Never, [WithInbox], Omitted, WithOwner, Carried;
    /// `device u64 · number u64`. A package; a claimed one stays while its claim is remembered. The row
    /// with only `device u64` has first, next, the last-resort package, the generation, and digests of the
    /// latest request and of the last 32 claims.
    19 KEY_PACKAGE: User, Some(Encryption), Never, [WithInbox], Omitted, WithOwner, Carried;
    /// `group u64`. No value.
    20 ENCRYPTED_GROUP: User, Some(Encryption), Never, [WithInbox], Internal, WithOwner, Carried;
    /// No sub-key. The time at which a foreground session last began or ended.
    21 LAST_SEEN: User, Some(LastSeen), Never, [WithInbox], Omitted, WithOwner, Carried;
    /// `device u64`. The digest and the expiry of the tokens that a current or former device has used. The row without a sub-key has those of
    /// the revoked devices, and revoked_ms.
    24 TOKENS: User, Some(DeviceTokens), Never, [WithInbox], Omitted, WithOwner, Carried;
    /// No sub-key. The app, the source, the log indexes and the newest event of an inbox or group that was imported from another cluster.
    25 ORIGIN: UserOrGroup, Some(AppMoves), Never, [WithInbox], Internal, WithOwner, Derived;
    /// `inbox_seq u64`. The event header (`wire/proto/src/event.rs`), with a body.
    32 EVENT: User, None, WithRun, [WithInbox, Masked(Mask::InboxEvent), Keeps("the id, and the name and the text unless the messages are erased too")], As("event"), WithOwner, Carried;
    /// `conversation u64 · msg_id u64`. The inbox_seq of a message from another user.
    40 INCOMING: User, None, WithRun, [WithInbox, Keeps("the id, in the inboxes of peers")], Internal, WithOwner, Carried;
    /// `conversation u64 · msg_id u64`. The inbox_seq of an own message or of a group change.
    41 OWN: User, None, WithRun, [WithInbox, Keeps("the id, in the inboxes of peers")], Internal, WithOwner, Carried;
    /// `conversation u64 · msg_id u64`. The inbox_seq of the deletion of an incoming message.
    42 WITHDRAWN: User, Some(Edits), WithRun, [WithInbox, Keeps("the id, in the inboxes of peers")], Internal, WithOwner, Carried;
    /// `list u64 · msg_id u64`. The group_seq. Other groups than channels have only the lists of hidden messages,
    /// and from level 5 `list u64 · user u64` of those who have hidden one message.
    43 CHANNEL_INDEX: Group, Some(Channels), WithRun, [Keeps("the id, in the lists of own and hidden messages")], Internal, WithOwner, Carried;
    /// `list u64 · msg_id u64` of a reply. A thread has a list with the numbers of its replies and one of the deleted
    /// replies, and a conversation has one with the root of each reply.
    44 THREAD_INDEX: UserOrGroup, Some(Threads), WithRun, [WithInbox, Keeps("the ids of messages")], Internal, WithOwner, Carried;
    /// `conversation u64 · msg_id u64`. as_of_seq, edit_seq, edit_id, deleted, hidden, blocked, counted_at,
    /// dropped_edit_id, lacks_text and a count for each emoji.
    48 OVERLAY: UserOrGroup, Some(Edits), WithRun, [WithInbox, Masked(Mask::Counts), Keeps("the counts of a message with over 1,000 reactions")], As("event"), WithOwner, Carried;
    /// `conversation u64 · msg_id u64 · user u64`. That user's emoji and latest erasure, and digests of the
    /// texts that the backend has removed.
    49 REACTIONS: UserOrGroup, Some(Edits), WithRun, [WithInbox, Masked(Mask::Reactions), Keeps("the id, in other logs")], As("event"), WithOwner, Carried;
    /// `group_seq u64 · user u64` of a member who left then, for deletions and edits. joined_seq.
    50 DEPARTURE: Group, Some(Edits), WithRun, [Keeps("the id")], Internal, WithOwner, Carried;
    /// `group u64 · msg_id u64`. The event header of the message's newest edit, with a body. A channel has its
    /// edits in its log instead.
    51 GROUP_EDIT: Group, Some(Permissions), WithRun, [Masked(Mask::GroupEdit), Keeps("the id, and the name and the text unless the messages are erased too")], As("event"), WithOwner, Carried;
    /// `user u64 · 0 u64`. When the member last sent a message in slow mode.
    52 LAST_POST: Group, Some(Permissions), WithRun, [Keeps("the id and the time")], Internal, WithOwner, Carried;
    /// `conversation u64 · msg_id u64` of a thread's root. is_indexed. Each reply writes it again.
    53 THREAD: UserOrGroup, Some(Threads), WithRun, [WithInbox, Keeps("the ids of messages")], Internal, WithOwner, Carried;
    /// `conversation u64 · msg_id u64 · user u64` of a thread's root and a reader. seen, takes_part and erasure.
    54 THREAD_MARK: UserOrGroup, Some(Threads), WithRun, [WithInbox, Keeps("the id and the mark, at groups")], Omitted, WithOwner, Carried;
    /// `conversation u64 · 0 u64`. The msg_id, seq, pinned_by and pinned_ms of each pinned message.
    /// An inbox also has `conversation u64 · 1 u64`, which is that list without the effect of a block.
    55 PINS: UserOrGroup, Some(Pins), WithRun, [WithInbox, Keeps("the id, in other logs")], Omitted, WithOwner, Carried;
    /// `conversation u64 · msg_id u64` in an inbox, or `user u64 · msg_id u64` in a channel. The sender, and the id
    /// of the edit that has the mention.
    56 MENTION: UserOrGroup, Some(Mentions), WithRun, [WithInbox, Keeps("the id, in other logs")], Internal, WithOwner, Carried;
    /// `user u64 · msg_id u64 · group u64` of a thread's root and a user who takes part. No value. It is written with each mark.
    57 FOLLOWED_THREAD: Shard, Some(Lookups), WithRun, [Keeps("the id")], Internal, ById(16), Derived;
    /// `0 u64 · msg_id u64 · conversation u64` of a direct thread's root. No value. Each reply writes it again.
    58 DIRECT_THREAD: User, Some(Lookups), WithRun, [WithInbox, Keeps("the id, in the inboxes of peers")], Internal, WithOwner, Carried;
    /// `sender u64 · client id`. The first answer: seq, msg_id and digest, and for a group change also
    /// name, name_origin, members, role and epoch. It has the log position if the id was admitted below an id floor that
    /// lies in the future.
    64 DEDUP: UserOrGroup, None, WithId, [WithInbox, Masked(Mask::Digest), Keeps("the id, at receivers and groups")], Internal, WithOwner, Carried;
    /// No sub-key. group, app, name, creator, created_ms, epoch, members, owners, shards, dedup_before_ms,
    /// channel, commit_needed, named_id, permissions, sanctions, is_deleted, deleted_through, names_through, avatar, knows_former_members, doublings, is_direct, reserved, removals and name_origin.
    96 GROUP: Group, None, Never, [Masked(Mask::GroupName), Keeps("the id of its creator, and a name that users chose")], Omitted, WithOwner, Carried;
    /// `member's inbox key u64`. user, name, role, joined_seq, joined_id and sees_earlier.
    97 MEMBER: Group, None, Never, [WithMembership], Omitted, WithOwner, Carried;
    /// `member's inbox key u64`. delivered and seen.
    98 MEMBER_MARK: Group, None, Never, [Keeps("the inbox key and the marks")], Omitted, WithOwner, Carried;
    /// No sub-key. The seq and msg_id of the newest entry, and the generation in which the members were last sent.
    99 GROUP_HEAD: Group, None, Never, [NotPersonal], Internal, WithOwner, Carried;
    /// `shard u16`. The group_seq of the channel's last join or leave in that shard.
    100 MEMBERS_SENT: Group, Some(Channels), Never, [NotPersonal], Internal, WithOwner, Stays;
    /// `group u64`. The group_seq of the channel's last join or leave that this shard has applied, and has_diverged.
    101 MEMBERS_APPLIED: Shard, Some(Channels), Never, [NotPersonal], Internal, Copied, Stays;
    /// `member's inbox key u64`. user and is_listed, and of each device its key digest, joined_epoch,
    /// to_remove and to_add.
    102 MEMBER_DEVICES: Group, Some(Encryption), Never, [Keeps("the id and key digests, until a commit removes the devices")], Omitted, WithOwner, Carried;
    /// `user u64` of anyone who has left the group, for deletions of messages that have expired here.
    /// From level 5, the first and the last id of each of up to 16 ended memberships.
    103 FORMER_MEMBER: Group, Some(Privacy), Never, [Keeps("the id")], Internal, WithOwner, Carried;
    /// `user u64`, then `00` for a mute or `01` for a ban. The name, the reason, since_ms, until_ms, by_server, the
    /// author, and the latest erasures of both before it.
    104 SANCTION: Group, Some(Moderation), Never, [Masked(Mask::Sanction), Keeps("the id and the times, which still hold")], Omitted, WithOwner, Carried;
    /// No sub-key. external_id, custom, and a digest of the members with whom the group was created.
    105 GROUP_DATA: Group, Some(Directory), Never, [Keeps("what the backend has set")], Omitted, WithOwner, Carried;
    /// No sub-key. The same value as PINS, which it replaces in groups. Members can have a message for longer than the home.
    106 GROUP_PINS: Group, Some(OwnCopies), Never, [Keeps("the id")], Omitted, WithOwner, Carried;
    /// `user u64` of a user whose last membership somebody else has ended. The id of that removal.
    107 REMOVAL: Group, Some(Removals), Never, [Keeps("the id, which cannot join")], Omitted, WithOwner, Carried;
    /// `group_seq u64`. The event header, with a body. Members of a channel read it, and those of other
    /// groups read their inboxes.
    112 GROUP_LOG: Group, None, WithRun, [Masked(Mask::GroupEvent), Keeps("the id, and the name and the text unless the messages are erased too")], As("event"), WithOwner, Carried;
    /// `group u64 · member's inbox key u64`. user, app, name and earlier_before_id.
    120 ROSTER: Shard, None, Never, [WithMembership], As("group"), ByKey(8), Carried;
    /// `destination u16 · row u64`. sum_bytes and the effect, with the body of a message or a change.
    121 OUTBOX: Shard, None, Never, [Drained], Internal, Emptied, Stays;
    /// `destination u16`. last, confirmed, sum_bytes, confirmed_bytes, shift, handshake and cut.
    122 OUTBOX_STATE: Shard, None, Never, [NotPersonal], Internal, ParentOnly, Stays;
    /// `destination u16 · target u64 · user u64`. delivered and seen.
    123 PENDING_MARK: Shard, None, Never, [Keeps("the id and the marks, until their destination confirms them")], Internal, Emptied, Stays;
    /// `source u16`. The incarnation, applied and since_ms of that shard's outbox.
    124 SOURCE: Shard, None, Never, [NotPersonal], Internal, ParentOnly, Stays;
    /// The first byte of the sub-key selects settings, placement, topology, compaction, backup or purge
    /// state.
    125 SETTINGS: Shard, None, Never, [NotPersonal], Internal, Copied, Stays;
    /// No sub-key. The highest msg_id, and up to 8 unused ranges below it.
    126 LAST: Shard, None, Never, [NotPersonal], Internal, Copied, Stays;
    /// No sub-key. incarnation, earlier and since_ms.
    127 INCARNATION: Shard, None, Never, [NotPersonal], Internal, Copied, Stays;
    /// `queue u64 · number u64`. The type, generation, doublings, time, sender, and recipient or group, with the body
    /// for a webhook. Queue 1 holds possible push notifications, and each endpoint has its own.
    128 QUEUED_EVENT: Shard, Some(Webhooks), Never, [Masked(Mask::QueuedEvent), Keeps("the id, and the name and the text unless the messages are erased too")], Omitted, WithEvent, Stays;
    /// `queue u64`. last, the cursor of first attempts, version, bytes, retrying, dead, dropped, gaps, undivided_from, and two
    /// lower bounds for scans.
    129 QUEUE: Shard, Some(Webhooks), Never, [NotPersonal], Internal, Copied, Stays;
    /// `queue u64 · number u64`. attempts, since_ms, due_ms, error, wait_ms and the finished devices.
    130 RETRY: Shard, Some(Webhooks), Never, [NotPersonal], Internal, WithEvent, Stays;
    /// `queue u64 · due_ms u64 · number u64`. No value.
    131 RETRY_BY_TIME: Shard, Some(Webhooks), Never, [NotPersonal], Internal, WithEvent, Stays;
    /// `queue u64 · number u64`. The same value as a retry.
    132 DEAD_LETTER: Shard, Some(Webhooks), Never, [NotPersonal], Internal, WithEvent, Stays;
    /// `id u64`. app, name, scopes, hash and created_ms. Only shard 0 has it.
    133 API_KEY: Shard, Some(ServerApi), Never, [NotPersonal], Internal, SystemOnly, Listed;
    /// `id u64`. app, name, URL, secret, event types and retry_ms. Only shard 0 has it.
    134 ENDPOINT: Shard, Some(Webhooks), Never, [NotPersonal], Internal, SystemOnly, Listed;
    /// `list u64 · user u64 · id u64`. The user and the id of a file. The list is the due_ms of a file that is being
    /// uploaded or deleted. For a file that ends with its messages, it is its group, and 2^62 plus used_ms while it has no references.
    135 MEDIA_REMOVAL: Shard, Some(Media), Never, [Drained], Internal, ById(8), Derived;
    /// `hash of the app u64`. app, version, mode, pause_ms, weights, squared gradients, sends, sums of
    /// reciprocal ranks and the ids of the last changes. Only shard 0 has it.
    137 RANKING_MODEL: Shard, Some(Ranking), Never, [NotPersonal], Internal, SystemOnly, Listed;
    /// `shard u16`. The job number, the bytes and the name of the uploaded segment list. Only shard 0 has
    /// it.
    138 BACKUP_PROGRESS: Shard, Some(Backups), Never, [NotPersonal], Internal, SystemOnly, Stays;
    /// `inbox key u64`. erasure, is_closed, tokens_not_before_ms, the message ids up to which the inbox and
    /// the user's messages are erased, the last erasure that deleted the inbox, is_vacant, taken_after,
    /// free_ms, the number of erasures, keeps_sanctions_from, texts_erasure, and the times of the ban and the mute in the app.
    139 ERASED_USER: Shard, Some(Erasure), Never, [Keeps("the inbox key, the cutoffs and the times of a ban or mute")], Internal, Copied, Carried;
    /// `inbox key u64 · position u64`. No value.
    140 INBOX_FLOOR: Shard, Some(Erasure), Never, [Keeps("the inbox key")], Internal, Copied, Stays;
    /// `00 · id u64` is an erasure with the time of each stage, `01 · user u64 · id u64` marks it as open,
    /// `02 · round u64` has the end of a purge round, `03` has the newest erasure and round, and
    /// `04 · user u64 · key u64` has the erasure that answered an idempotency key. Only shard 0 has it.
    141 ERASURE: Shard, Some(Erasure), Never, [Keeps("the app and the id, for the receipt")], Internal, SystemOnly, Stays;
    /// The first 16 bytes of BLAKE3(push token). The digest, and the inbox key, device and since_ms of the
    /// subscription that owns the token.
    150 PUSH_TOKEN: Shard, Some(Privacy), Never, [Drained], Omitted, ByKey(0), Derived;
    /// No sub-key. The inbox key up to which the tokens of older subscriptions are claimed.
    151 PUSH_TOKEN_SCAN: Shard, Some(Privacy), Never, [NotPersonal], Internal, Copied, Stays;
    /// `hash of the app u64`. What the app's users may not do, which rights the backend has set, and the version. Every shard has a copy.
    152 APP_POLICY: Shard, Some(Permissions), Never, [NotPersonal], Internal, Copied, Carried;
    /// `hash of the app u64 · msg_id u64 · reporter u64 · conversation u64`. The author, both names, the reason,
    /// created_ms, is_verified, edited_ms, files, revisions, doublings and the latest erasure of each user, with the message as its body. It stays until
    /// it is resolved.
    153 REPORT: Shard, Some(Moderation), Never, [Masked(Mask::Report), Keeps("the ids")], Omitted, WithMessage, Carried;
    /// `reporter u64`. The number of that user's reports in this shard since its last doubling, and the user's latest erasure.
    154 REPORT_COUNT: Shard, Some(Moderation), Never, [Keeps("the id, until the reports are resolved, or for ever if the shards double before")], Internal, Copied, Stays;
    /// `group u64`. The message ids up to which the group's events and its names are deleted.
    155 DELETED_GROUP: Shard, Some(Moderation), Never, [NotPersonal], Internal, Copied, Carried;
    /// `hash of the app u64 · list u64 · created_ms u64 · id u64` of a user, a group, or a user with a ban or mute.
    /// No value.
    156 DIRECTORY: Shard, Some(Directory), Never, [BesideInbox], Internal, ById(24), Derived;
    /// No sub-key. The inbox key up to which older users and groups are listed. It is deleted when all are.
    157 DIRECTORY_SCAN: Shard, Some(Directory), Never, [NotPersonal], Internal, Copied, Stays;
    /// `inbox key u64 · id u64 · home's inbox key u64 · sender's inbox key u64` of a message or a value that names files. Under
    /// the home's key: addresses, author, position, version, readers and weight. A row without a value lists a message under its author.
    160 FILE_REFERRER: Shard, Some(FileReferences), Never, [Keeps("the ids and addresses, for as long as the message")], Internal, ByKey(16), Carried;
    /// `position u64 · body offset u64` of a command that has stored a body with files, or `2^62 + ms u64 · version u64 · home u64 · sender u64`
    /// of a message that the scan has found. The referrer, the version and the reader.
    161 FILE_COPY: Shard, Some(FileReferences), Never, [Keeps("the ids, until the run expires")], Internal, Copied, Derived;
    /// `inbox key u64` of an erased user or a deleted group whose referrers are being ended. position and next.
    162 FILE_RELEASE: Shard, Some(FileReferences), Never, [Keeps("the inbox key, until the next sweep")], Internal, Copied, Stays;
    /// No sub-key. since_ms and next, while the shard searches its rows from before level 7 for files.
    169 FILE_SCAN: Shard, Some(FileReferences), Never, [Keeps("an inbox key, until the next page")], Internal, Copied, Stays;
    /// `hash of the app u64`. The source, the exports whose import has begun and finished, and whether one is under way.
    170 APP_IMPORT: Shard, Some(AppMoves), Never, [NotPersonal], Internal, Copied, Stays;
}

/// The declaration of a family, or `None` if no family has this number.
#[must_use]
pub fn of(number: u8) -> Option<&'static Family> {
    let at = ALL.binary_search_by_key(&number, |family| family.number);
    ALL.get(at.ok()?)
}
