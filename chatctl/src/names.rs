//! Converts between ids and what users type: user names, `user:ID`, `group:NAME`, `external:ID` and group ids.

use std::{collections::HashMap, time::Duration};

use bytes::Bytes;
use chat_client::{
    Client, Code, RequestError, Target, frame,
    ids::{ConversationId, GroupId, UserId},
};
use tokio::time::error::Elapsed;

use chat_wire::limits::{CHANNEL_MEMBERS, NAME_BYTES};

use crate::failure::{FAILED, Failure};

/// The most pages of conversations that are searched for a name.
const PAGES: usize = 50;
/// The most names that are cached. Beyond this, names are requested again.
const KNOWN: usize = 10_000;
/// The page size when names are requested.
const NAMES_PER_PAGE: u32 = 200;
/// How long an event waits for the name of its conversation before it is shown with the id.
const NAME_WITHIN: Duration = Duration::from_secs(2);

/// A user or a group, as given on the command line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Typed {
    Person(String),
    User(UserId),
    Group(GroupId),
    GroupNamed(String),
}

impl std::str::FromStr for Typed {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if let Some(group) = text.strip_prefix("group:") {
            return Ok(match number(group) {
                Some(group) => Self::Group(group),
                None if group.is_empty() => return Err("`group:` without a name".to_owned()),
                None => Self::GroupNamed(group.to_owned()),
            });
        }
        if let Some(user) = text.strip_prefix("user:") {
            let user = user.parse().ok().map(ConversationId);
            let user = user.and_then(ConversationId::user);
            return user.map(Self::User).ok_or_else(|| {
                "`user:` takes the id that `chatctl conversations` shows".to_owned()
            });
        }
        match number(text) {
            Some(group) => Ok(Self::Group(group)),
            None => Ok(Self::Person(checked(text)?)),
        }
    }
}

/// Checks a name against rule R18 of docs/reference/protocol.md, which every user name satisfies.
pub(crate) fn checked(name: &str) -> Result<String, String> {
    if name.is_empty() || name.len() > NAME_BYTES || name.chars().any(char::is_control) {
        return Err(format!(
            "a name has 1 to {NAME_BYTES} bytes and no control characters"
        ));
    }
    Ok(name.to_owned())
}

/// Parses a group id. Its top bit is set, so a user name is unlikely to be mistaken for one.
fn number(text: &str) -> Option<GroupId> {
    let number: u64 = text.parse().ok()?;
    ConversationId(number).group()
}

/// Resolves an argument that must be a group, so the prefix `group:` is optional.
pub(crate) async fn group(client: &Client, typed: &str) -> Result<GroupId, Failure> {
    let name = typed.trim_prefix("group:");
    match number(name) {
        Some(group) => Ok(group),
        None => group_named(client, name).await,
    }
}

pub(crate) async fn target(client: &Client, typed: &Typed) -> Result<Target, Failure> {
    Ok(match typed {
        Typed::Person(name) => Target::name(name.clone()),
        Typed::User(user) => Target::User(*user),
        Typed::Group(group) => Target::Group(*group),
        Typed::GroupNamed(name) => Target::Group(group_named(client, name).await?),
    })
}

pub(crate) async fn conversation(
    client: &Client,
    typed: &Typed,
) -> Result<ConversationId, Failure> {
    Ok(match typed {
        Typed::Person(name) => user(client, name).await?.into(),
        Typed::User(user) => (*user).into(),
        Typed::Group(group) => (*group).into(),
        Typed::GroupNamed(name) => group_named(client, name).await?.into(),
    })
}

/// The id of a person of one's own app.
pub(crate) async fn user(client: &Client, name: &str) -> Result<UserId, Failure> {
    if is_in_default_app(client) {
        return Ok(UserId::of("default", name));
    }
    if name == client.name() {
        return Ok(client.user());
    }
    let found = find(client, |conversation| {
        ConversationId(conversation.conversation).user().is_some() && conversation.name == name
    })
    .await?;
    match found.as_slice() {
        [one, ..] => Ok(UserId(one.conversation)),
        [] => Err(
            Failure::new(FAILED, format!("you have no conversation with {name}"))
                .hint("send a message first"),
        ),
    }
}

/// Like [`user`], also for a person with whom one has no direct conversation.
pub(crate) async fn any_user(client: &Client, name: &str) -> Result<UserId, Failure> {
    if is_in_default_app(client) {
        return Ok(UserId::of("default", name));
    }
    let profiles = client.profiles(&[], vec![name.to_owned()]).await?;
    let user = profiles.first().map(|it| UserId(it.user));
    user.ok_or_else(|| Failure::new(FAILED, format!("there is no user named {name}")))
}

/// An id follows from the app and a name. The server does not name the app, but the default one shows in one's own id.
fn is_in_default_app(client: &Client) -> bool {
    UserId::of("default", &client.name()) == client.user()
}

/// The app's own id in an argument that names a group as `external:ID`.
pub(crate) fn external_id(typed: &str) -> Option<&str> {
    typed.trim_prefix("group:").strip_prefix("external:")
}

/// The user's group that has this id of the app. Outside the default app, that costs a request for each group.
async fn external(client: &Client, id: &str) -> Result<Option<GroupId>, Failure> {
    let found = find(client, |it| {
        ConversationId(it.conversation).group().is_some()
    })
    .await?;
    let mut groups = found.iter().map(|it| GroupId(it.conversation));
    if is_in_default_app(client) {
        return Ok(groups.find(|it| *it == GroupId::of_external("default", id)));
    }
    for group in groups {
        match client.group_details(group).await {
            Ok(details) if details.external_id == id => return Ok(Some(group)),
            Err(error) if !matches!(error.code(), Some(Code::NotMember | Code::NotFound)) => {
                return Err(error.into());
            }
            _ => {}
        }
    }
    Ok(None)
}

async fn group_named(client: &Client, name: &str) -> Result<GroupId, Failure> {
    if let Some(id) = external_id(name).filter(|id| !id.is_empty())
        && let Some(group) = external(client, id).await?
    {
        return Ok(group);
    }
    let found = find(client, |conversation| {
        ConversationId(conversation.conversation).group().is_some() && conversation.name == name
    })
    .await?;
    match found.as_slice() {
        [one] => Ok(GroupId(one.conversation)),
        [] => Err(
            Failure::new(FAILED, format!("you are in no group named {name}"))
                .hint("`chatctl conversations` lists your groups"),
        ),
        many => {
            let numbers: Vec<_> = many
                .iter()
                .map(|group| group.conversation.to_string())
                .collect();
            Err(Failure::new(
                FAILED,
                format!("{} of your groups are named {name}", many.len()),
            )
            .hint(format!("choose one by its id: {}", numbers.join(", "))))
        }
    }
}

/// The user's conversations that meet a condition.
pub(crate) async fn find(
    client: &Client,
    wanted: impl Fn(&frame::Conversation) -> bool,
) -> Result<Vec<frame::Conversation>, Failure> {
    let mut found = Vec::new();
    let mut cursor = Bytes::new();
    for _ in 0..PAGES {
        let page = client.conversations(cursor, 0).await?;
        found.extend(page.conversations.into_iter().filter(&wanted));
        if !page.more {
            break;
        }
        cursor = page.next;
    }
    Ok(found)
}

/// A conversation as [`Typed`] takes it.
pub(crate) fn id(conversation: u64) -> String {
    match ConversationId(conversation).user() {
        Some(user) => format!("user:{user}"),
        None => conversation.to_string(),
    }
}

/// A cache of conversation names. An unknown name costs at most one page of the conversation list,
/// which continues from the previous page, so a user with thousands of conversations does not wait
/// for all of them.
#[derive(Default)]
pub(crate) struct Known {
    names: HashMap<u64, String>,
    /// The cursor of the next page. It is `None` before the first page and after the last.
    next: Option<Bytes>,
}

impl Known {
    /// A name, or the [`id`] if there is none.
    pub(crate) async fn name(&mut self, client: &Client, conversation: u64) -> String {
        if let Some(name) = self.names.get(&conversation) {
            return name.clone();
        }
        if self.names.len() >= KNOWN {
            *self = Self::default();
        }
        // A new conversation is on the first page, and an old one may be on the next.
        if let Ok(Ok(page)) = self.page(client).await {
            // An erasure empties the name of a conversation with that user, which leaves its id to show.
            for found in page
                .conversations
                .into_iter()
                .filter(|it| !it.name.is_empty())
            {
                self.names.insert(found.conversation, found.name);
            }
            self.next = page.more.then_some(page.next);
        }
        // A failed lookup is cached too, so that it is not repeated.
        let name = self.names.entry(conversation);
        name.or_insert_with(|| id(conversation)).clone()
    }

    /// An event's conversation, as ` [group NAME]` or ` [to NAME]`. It is empty if that is the sender.
    pub(crate) async fn place(&mut self, client: &Client, event: &frame::Event) -> String {
        let kind = match ConversationId(event.conversation).group() {
            Some(_) => "group",
            None if event.sender == client.user().0 => "to",
            None => return String::new(),
        };
        format!(" [{kind} {}]", self.name(client, event.conversation).await)
    }

    async fn page(
        &self,
        client: &Client,
    ) -> Result<Result<frame::ConversationsPage, RequestError>, Elapsed> {
        let from = self.next.clone().unwrap_or_default();
        tokio::time::timeout(NAME_WITHIN, client.conversations(from, NAMES_PER_PAGE)).await
    }
}

/// All members of a group or channel.
pub(crate) async fn members(
    client: &Client,
    group: GroupId,
) -> Result<Vec<frame::Member>, Failure> {
    let mut members = Vec::new();
    let mut cursor = Bytes::new();
    for _ in 0..=CHANNEL_MEMBERS {
        let page = client.members(group, cursor, NAMES_PER_PAGE).await?;
        members.extend(page.members);
        if !page.more {
            break;
        }
        cursor = page.next;
    }
    Ok(members)
}

/// The ids of members by their names.
pub(crate) async fn members_named(
    client: &Client,
    group: GroupId,
    names: &[String],
) -> Result<Vec<UserId>, Failure> {
    // Searching a channel would take thousands of pages. The server checks the membership.
    if client.group(group).await?.channel {
        let profiles = client.profiles(&[], names.to_vec()).await?;
        if names
            .iter()
            .all(|name| profiles.iter().any(|it| it.name == *name))
        {
            return Ok(profiles.iter().map(|it| UserId(it.user)).collect());
        }
    }
    let members = members(client, group).await?;
    names
        .iter()
        .map(|name| {
            members
                .iter()
                .find(|member| member.name == *name)
                .map(|member| UserId(member.user))
                .ok_or_else(|| {
                    Failure::new(FAILED, format!("{name} is not a member of the group"))
                        .hint(format!("`chatctl group members {group}` lists them"))
                })
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn people_and_groups_are_told_apart() {
        for (text, typed) in [
            ("bob", Typed::Person("bob".into())),
            ("12", Typed::Person("12".into())),
            ("user:12", Typed::User(UserId(12))),
            (
                "9223372036854775808",
                Typed::Group(GroupId(9_223_372_036_854_775_808)),
            ),
            (
                "group:9223372036854775809",
                Typed::Group(GroupId(9_223_372_036_854_775_809)),
            ),
            ("group:friends", Typed::GroupNamed("friends".into())),
            ("group:12", Typed::GroupNamed("12".into())),
        ] {
            assert_eq!(text.parse(), Ok(typed));
        }
        assert!("".parse::<Typed>().is_err());
        assert!("group:".parse::<Typed>().is_err());
        for no_user in ["user:", "user:bob", "user:9223372036854775808"] {
            assert!(no_user.parse::<Typed>().is_err());
        }
    }

    #[test]
    fn a_name_that_no_server_takes_is_refused_here() {
        assert!(checked(&"a".repeat(NAME_BYTES)).is_ok());
        for no_name in ["a".repeat(NAME_BYTES + 1), "a\nb".to_owned()] {
            assert!(checked(&no_name).is_err());
        }
    }
}
