//! Reads a JSON file of Sendbird's data export. It lists users or channels, or has one channel with its messages.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::Read,
};

use serde::{Deserialize, de::IgnoredAny};

use super::{
    parts::{self, Part, Reader},
    plan::Plan,
    record::{Name, Place, or_default},
    service::{
        Access, Account, Archive, Attachment, Channel, FOREVER, Member, Omission, Post, Role,
        Service, Vote, optional_time,
    },
    time::Time,
};
use crate::failure::Failure;

/// The `custom_type` of the notices that somebody has joined or left.
const AUTOMATIC_NOTICE: &str = "SENDBIRD:AUTO_EVENT_MESSAGE";
/// What Sendbird's own components put before the short name of an emoji.
const EMOJI_PREFIX: &str = "sendbird_emoji_";

struct File<'a> {
    archive: &'a mut Archive,
    has_records: bool,
}

/// Returns whether the file has any record.
pub(super) fn read(
    input: impl Read,
    name: &str,
    archive: &mut Archive,
    plan: &mut Plan<'_>,
) -> Result<bool, Failure> {
    let mut file = File {
        archive,
        has_records: false,
    };
    parts::read(input, name, &mut file, plan)?;
    Ok(file.has_records)
}

impl Reader for File<'_> {
    fn is_list(&self, key: &str) -> bool {
        key == "messages" || key.ends_with("users") || key.ends_with("channels")
    }

    fn take(&mut self, part: Part, plan: &mut Plan<'_>) -> Result<(), Failure> {
        let (archive, place) = (&mut *self.archive, &part.place);
        match part.key.as_str() {
            "messages" => {
                if let Some(message) = part.parse::<MessageRecord>(plan)? {
                    let post = message.into_post(archive, place);
                    archive.add_post(place, post, plan)?;
                }
            }
            list @ ("channel" | "channels" | "group_channels" | "open_channels") => {
                if let Some(channel) = part.parse::<ChannelRecord>(plan)? {
                    channel.add_to(archive, list == "open_channels", place);
                }
            }
            list if list.ends_with("users") => {
                if let Some(user) = part.parse::<UserRecord>(plan)? {
                    let mut account = user.account();
                    // The copies in messages and channels can lack parts of the profile.
                    account.revision = 1;
                    account.is_deleted = list == "deleted_users";
                    if [
                        "deactivated_users",
                        "inactive_users",
                        "banned_users",
                        "deleted_users",
                    ]
                    .contains(&list)
                    {
                        account.banned_until = Some(FOREVER);
                    }
                    archive.add_account(place, &user.user_id, account);
                }
            }
            _ => {
                plan.counts.skipped += 1;
                return Ok(());
            }
        }
        self.has_records = true;
        Ok(())
    }

    fn end_object(&mut self, _: &Place, _: &mut Plan<'_>) -> Result<(), Failure> {
        Ok(())
    }
}

/// A user, who can be a member of a channel.
#[derive(Deserialize)]
struct UserRecord {
    user_id: Name,
    nickname: Option<String>,
    profile_url: Option<String>,
    /// The list of channels has this in place of `nickname`.
    name: Option<String>,
    /// The list of channels has this in place of `profile_url`.
    image: Option<String>,
    is_active: Option<bool>,
    #[serde(default, deserialize_with = "or_default")]
    metadata: BTreeMap<String, IgnoredAny>,
    state: Option<String>,
    role: Option<String>,
    #[serde(default, deserialize_with = "or_default")]
    is_muted: bool,
    #[serde(default, deserialize_with = "optional_time")]
    joined_ts: Option<Time>,
    #[serde(default, deserialize_with = "optional_time")]
    read_ts: Option<Time>,
    /// The member's history was reset at this time.
    #[serde(default, deserialize_with = "optional_time")]
    ts_message_offset: Option<Time>,
}

impl UserRecord {
    fn account(&self) -> Account {
        Account {
            display_name: self.nickname.clone().or_else(|| self.name.clone()),
            avatar_url: self.profile_url.clone().or_else(|| self.image.clone()),
            banned_until: (self.is_active == Some(false)).then_some(FOREVER),
            has_custom_data: !self.metadata.is_empty(),
            ..Account::default()
        }
    }

    fn member(&self) -> Member {
        let role = match (self.state.as_deref(), self.role.as_deref()) {
            (Some(state), _) if !["joined", ""].contains(&state) => Some(Role::Excluded),
            (_, Some("operator")) => Some(Role::Admin),
            (_, role) => role.map(|_| Role::Member),
        };
        Member {
            role,
            joined: self.joined_ts,
            is_muted: self.is_muted,
        }
    }
}

/// The author of a message or the creator of a channel. It is empty if that was no user, or a deleted one.
#[derive(Default, Deserialize)]
struct Author {
    user_id: Option<Name>,
    nickname: Option<String>,
    profile_url: Option<String>,
    is_active: Option<bool>,
}

impl Author {
    fn add_to(self, archive: &mut Archive, place: &Place) -> Option<Name> {
        let name = self.user_id.filter(|it| !it.0.is_empty())?;
        let account = Account {
            display_name: self.nickname,
            avatar_url: self.profile_url,
            banned_until: (self.is_active == Some(false)).then_some(FOREVER),
            ..Account::default()
        };
        archive.add_account(place, &name, account);
        Some(name)
    }
}

#[derive(Default, Deserialize)]
struct LastMessage {
    #[serde(default, deserialize_with = "optional_time")]
    created_at: Option<Time>,
}

#[derive(Deserialize)]
struct ChannelRecord {
    channel_url: Name,
    #[serde(default, deserialize_with = "or_default")]
    name: String,
    cover_url: Option<String>,
    #[serde(default, deserialize_with = "or_default")]
    data: String,
    #[serde(default, deserialize_with = "or_default")]
    custom_type: String,
    #[serde(default, deserialize_with = "optional_time")]
    created_at: Option<Time>,
    #[serde(default, deserialize_with = "or_default")]
    created_by: Author,
    #[serde(default, deserialize_with = "or_default")]
    last_message: LastMessage,
    is_public: Option<bool>,
    #[serde(default, deserialize_with = "or_default")]
    is_access_code_required: bool,
    #[serde(default, deserialize_with = "or_default")]
    is_distinct: bool,
    #[serde(default, deserialize_with = "or_default")]
    is_super: bool,
    #[serde(default, deserialize_with = "or_default")]
    is_broadcast: bool,
    #[serde(default, deserialize_with = "or_default")]
    freeze: bool,
    /// Only an open channel has it.
    participant_count: Option<u64>,
    #[serde(default, deserialize_with = "or_default")]
    member_count: usize,
    members: Option<Vec<UserRecord>>,
    #[serde(default, deserialize_with = "or_default")]
    operators: Vec<UserRecord>,
    #[serde(default, deserialize_with = "or_default")]
    read_receipt: BTreeMap<Name, Time>,
    #[serde(default, deserialize_with = "or_default")]
    pinned_message_ids: BTreeSet<Name>,
    #[serde(default, deserialize_with = "optional_time")]
    ts_message_offset: Option<Time>,
}

impl ChannelRecord {
    fn access(&self, is_listed_as_open: bool) -> Option<Access> {
        if self.is_public == Some(true) && !self.is_access_code_required {
            Some(Access::Public)
        } else if is_listed_as_open {
            Some(Access::Everybody)
        } else if self.is_public.is_some() || self.members.is_some() {
            Some(Access::Private)
        } else {
            self.participant_count.map(|_| Access::Everybody)
        }
    }

    fn add_to(self, archive: &mut Archive, is_listed_as_open: bool, place: &Place) {
        let access = self.access(is_listed_as_open);
        let is_open = access == Some(Access::Everybody);
        let mut channel = Channel {
            name: self.name,
            avatar_url: self.cover_url,
            creator: self.created_by.add_to(archive, place),
            created: self.created_at,
            as_of: self.last_message.created_at,
            access,
            is_distinct: self.is_distinct,
            is_large: is_open || self.is_super || self.is_broadcast,
            // Operators still post in a frozen channel.
            is_moderated: self.freeze || self.is_broadcast,
            has_custom_data: !self.data.is_empty() || !self.custom_type.is_empty(),
            hidden_until: self.ts_message_offset,
            pinned: self.pinned_message_ids,
            member_count: self.member_count,
            reads: self.read_receipt,
            ..Channel::default()
        };
        for user in self.members.iter().flatten() {
            archive.add_account(place, &user.user_id, user.account());
            channel.members.insert(user.user_id.clone(), user.member());
            channel
                .reads
                .extend(user.read_ts.map(|it| (user.user_id.clone(), it)));
            channel.hidden_until = channel.hidden_until.max(user.ts_message_offset);
        }
        // The operator of a group channel need not be a member.
        for user in self.operators {
            archive.add_account(place, &user.user_id, user.account());
            if is_open || channel.members.contains_key(&user.user_id) {
                let member = channel.members.entry(user.user_id).or_default();
                if member.role != Some(Role::Excluded) {
                    member.role = Some(Role::Admin);
                }
            }
        }
        archive.add_channel(place, self.channel_url, channel);
    }
}

/// A message with several files gives the fields other names.
#[derive(Default, Deserialize)]
#[serde(default)]
struct FileRecord {
    url: Option<String>,
    name: Option<String>,
    file_name: Option<String>,
    #[serde(rename = "type")]
    kind: Option<String>,
    file_type: Option<String>,
    size: Option<u64>,
    file_size: Option<u64>,
}

impl FileRecord {
    fn into_attachment(self) -> Option<Attachment> {
        Some(Attachment {
            url: self.url?,
            name: self.name.or(self.file_name).unwrap_or_default(),
            mime_type: self.kind.or(self.file_type).unwrap_or_default(),
            size_bytes: self.size.or(self.file_size).unwrap_or(0),
        })
    }
}

#[derive(Deserialize)]
struct ReactionRecord {
    key: String,
    #[serde(default, alias = "sampled_user_ids", deserialize_with = "or_default")]
    user_ids: Vec<Name>,
    #[serde(default, deserialize_with = "or_default")]
    count: u32,
}

impl ReactionRecord {
    fn votes(&self) -> impl Iterator<Item = Vote> {
        self.user_ids.iter().map(|user| Vote {
            kind: self.key.trim_prefix(EMOJI_PREFIX).to_owned(),
            user: user.clone(),
        })
    }
}

#[derive(Deserialize)]
struct MessageRecord {
    message_id: Name,
    channel_url: Name,
    #[serde(rename = "type")]
    kind: String,
    created_at: Time,
    #[serde(default, deserialize_with = "optional_time")]
    updated_at: Option<Time>,
    #[serde(default, deserialize_with = "or_default")]
    user: Author,
    #[serde(default, deserialize_with = "or_default")]
    message: String,
    #[serde(default, deserialize_with = "or_default")]
    data: String,
    #[serde(default, deserialize_with = "or_default")]
    custom_type: String,
    #[serde(default, deserialize_with = "or_default")]
    file: FileRecord,
    #[serde(default, deserialize_with = "or_default")]
    files: Vec<FileRecord>,
    parent_message_id: Option<Name>,
    #[serde(default, deserialize_with = "or_default")]
    mentioned_users: Vec<Author>,
    #[serde(default, deserialize_with = "or_default")]
    reactions: Vec<ReactionRecord>,
    #[serde(default, deserialize_with = "or_default")]
    is_removed: bool,
    /// It is -1 unless the message disappears after it was read.
    message_survival_seconds: Option<i64>,
    og_tag: Option<IgnoredAny>,
    poll: Option<IgnoredAny>,
}

impl MessageRecord {
    fn into_post(self, archive: &mut Archive, place: &Place) -> Post {
        let author = self.user.add_to(archive, place);
        let omission = if self.is_removed {
            Some(Omission::Deleted)
        } else if self.custom_type == AUTOMATIC_NOTICE {
            Some(Omission::Notice)
        } else if self.message_survival_seconds >= Some(0) {
            Some(Omission::Disappearing)
        } else {
            (author.is_none() && self.kind != "ADMM").then_some(Omission::Anonymous)
        };
        // `file` repeats the first of `files`.
        let files = if self.files.is_empty() {
            vec![self.file]
        } else {
            self.files
        };
        let counts = self
            .reactions
            .iter()
            .map(|it| it.user_ids.len().max(it.count as usize));
        let mentions = self.mentioned_users.into_iter();
        Post {
            id: self.message_id,
            channel: self.channel_url,
            from: author.unwrap_or_else(|| Service::Sendbird.system_user()),
            time: self.created_at,
            updated: self.updated_at,
            omission,
            text: self.message,
            attachments: files
                .into_iter()
                .filter_map(FileRecord::into_attachment)
                .collect(),
            thread: self
                .parent_message_id
                .filter(|it| !["", "0"].contains(&it.0.as_str())),
            quoted: None,
            mentions: mentions
                .filter_map(|it| it.add_to(archive, place))
                .collect(),
            votes: self
                .reactions
                .iter()
                .flat_map(ReactionRecord::votes)
                .collect(),
            vote_count: counts.sum(),
            pinned_by: None,
            previews: self.og_tag.iter().count(),
            has_poll: self.poll.is_some(),
            has_custom_data: !self.data.is_empty() || !self.custom_type.is_empty(),
        }
    }
}
