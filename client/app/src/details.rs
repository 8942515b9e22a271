//! Reads a group's description, members and pins. The device keeps a copy, which answers without a connection.

use std::{convert::Infallible, sync::Arc};

use chat_wire::{
    frame,
    ids::{ConversationId, GroupId},
    limits::PAGE,
};
use serde::{Deserialize, Serialize};

use crate::{
    error::{ChatError, Result},
    group::{GroupInfo, Member, MemberPage, Role},
    link::Link,
    permissions::Permissions,
    shared::{Retries, Shared, Status},
    store::{
        Db,
        details::{GROUP, PINS},
        jobs::Job,
    },
    sync::names::refresh_names,
    views::render::group_kind,
};

/// The start of a cursor that continues in the stored members.
const STORED_CURSOR: &[u8] = b"stored members ";

#[derive(Serialize, Deserialize)]
pub(crate) struct StoredPin {
    pub(crate) message: i64,
    pub(crate) by: u64,
    pub(crate) at: u64,
}

/// Asks the server, or answers from the copy if the server cannot be reached.
pub(crate) async fn ask_or_recall<T, F: Future<Output = Result<T>>>(
    shared: &Shared,
    ask: impl FnOnce(Arc<Link>) -> F,
    recall: impl Fn(&Db<'_>) -> Result<Option<T>>,
) -> Result<T> {
    if matches!(shared.status(), Status::Offline { .. } | Status::Suspended)
        && let Some(copy) = shared.store.read(&recall)?
    {
        return Ok(copy);
    }
    match async { ask(shared.online_soon().await?).await }.await {
        Err(error @ ChatError::Offline { .. }) => shared.store.read(&recall)?.ok_or(error),
        answer => answer,
    }
}

/// The moment before a request for the details of a conversation.
#[derive(Clone, Copy)]
struct Asked {
    conversation: u64,
    changes: u64,
}

impl Asked {
    fn now(shared: &Shared, conversation: u64) -> Result<Self> {
        let changes = shared
            .store
            .read(|db| Ok(db.detail_changes(conversation)))?;
        Ok(Self {
            conversation,
            changes,
        })
    }

    /// Stores the copy of an answer, unless a change has overtaken it or it does not fit on the disk. Returns whether
    /// it is stored.
    fn keep(self, shared: &Shared, write: impl FnOnce(&Db<'_>) -> Result<()>) -> Result<bool> {
        let write = |db: &Db<'_>| {
            let is_current = db.detail_changes(self.conversation) == self.changes;
            Ok(is_current.then(|| write(db)).transpose()?.is_some())
        };
        match shared.store.write(write) {
            Err(ChatError::DiskFull { .. }) => Ok(false),
            written => written,
        }
    }
}

pub(crate) async fn read_group(shared: &Shared, link: &Link, group: u64) -> Result<GroupInfo> {
    let asked = Asked::now(shared, group)?;
    let details = link.client.group_details(GroupId(group)).await?;
    let state = details.state;
    let info = GroupInfo {
        id: group,
        kind: group_kind(state.epoch > 0, state.channel),
        member_count: state.members,
        my_role: Role::of(state.my_role()),
        name: state.name,
        external_id: details.external_id,
        custom: details.custom,
        avatar_url: details.avatar_url,
        permissions: link
            .client
            .supports("permissions")
            .then(|| Permissions::of(details.permissions)),
    };
    // The name and the picture can be erased, so the copy takes them from the conversation.
    let copy = GroupInfo {
        name: String::new(),
        avatar_url: String::new(),
        ..info.clone()
    };
    asked.keep(shared, |db| db.store_detail(group, GROUP, &Some(copy)))?;
    Ok(info)
}

pub(crate) fn recall_group(db: &Db<'_>, group: u64) -> Result<Option<GroupInfo>> {
    let (copy, row) = (
        db.detail::<Option<GroupInfo>>(group, GROUP)?.flatten(),
        db.row(group)?,
    );
    Ok(copy.map(|it| GroupInfo {
        name: row.name,
        avatar_url: row.avatar_url,
        ..it
    }))
}

async fn ask_members(
    shared: &Shared,
    link: &Link,
    group: u64,
    cursor: &[u8],
) -> Result<MemberPage> {
    let asked = Asked::now(shared, group)?;
    let page = link
        .client
        .members(GroupId(group), cursor.to_vec().into(), PAGE)
        .await?;
    asked.keep(shared, |db| {
        // A later page must not pass for a list whose first page is missing.
        if !cursor.is_empty() && db.members(group, 0, 1)?.is_empty() {
            return Ok(());
        }
        db.store_members(group, &page.members, cursor.is_empty() && !page.more)
    })?;
    Ok(MemberPage {
        items: name_members(shared, link, &page.members).await?,
        next: page.more.then(|| page.next.to_vec()),
    })
}

fn recall_members(db: &Db<'_>, group: u64, from: u64) -> Result<MemberPage> {
    let mut members = db.members(group, from, PAGE + 1)?;
    let next = members.drain(members.len().min(PAGE as usize)..).next();
    Ok(MemberPage {
        items: Member::list(db, &members)?,
        next: next.map(|it| [STORED_CURSOR, &it.user.to_be_bytes()].concat()),
    })
}

/// Reads a page of a group's members with their display names.
pub(crate) async fn read_members(shared: &Shared, group: u64, cursor: &[u8]) -> Result<MemberPage> {
    if let Some(from) = cursor
        .strip_prefix(STORED_CURSOR)
        .and_then(|it| it.try_into().ok())
    {
        return shared
            .store
            .read(|db| recall_members(db, group, u64::from_be_bytes(from)));
    }
    let ask = |link: Arc<Link>| async move { ask_members(shared, &link, group, cursor).await };
    let recall = |db: &Db<'_>| {
        Ok(Some(recall_members(db, group, 0)?)
            .filter(|it| cursor.is_empty() && !it.items.is_empty()))
    };
    ask_or_recall(shared, ask, recall).await
}

pub(crate) async fn name_members(
    shared: &Shared,
    link: &Link,
    members: &[frame::Member],
) -> Result<Vec<Member>> {
    refresh_names(shared, link, members.iter().map(|it| it.user).collect()).await?;
    shared.store.read(|db| Member::list(db, members))
}

/// Reads a conversation's pins, and has those messages stored that the device lacks.
pub(crate) async fn read_pins(
    shared: &Shared,
    link: &Link,
    conversation: u64,
) -> Result<Vec<chat_client::PinnedMessage>> {
    let asked = Asked::now(shared, conversation)?;
    let pins = link.client.pins(ConversationId(conversation)).await?;
    let copy = Vec::from_iter(pins.iter().map(|it| StoredPin {
        message: it.message.event.msg_id,
        by: it.pinned_by.0,
        at: it.pinned_ms,
    }));
    asked.keep(shared, |db| {
        let row = db.row(conversation)?;
        for id in copy.iter().map(|it| it.message) {
            if db.stored(&row, id)?.is_none() {
                db.add_job(&Job::Reload { conversation, id })?;
            }
        }
        db.store_detail(conversation, PINS, &copy)
    })?;
    Ok(pins)
}

/// The copy of a group also needs some of its members.
fn is_due(db: &Db<'_>, id: u64, name: &str) -> Result<bool> {
    Ok(!db.has_current_detail(id, name)?
        || name == GROUP && db.members(id, 0, 1)?.is_empty() && recall_group(db, id)?.is_some())
}

/// Makes or renews the copies for the conversations on screen. Of the members it reads the first page.
pub(crate) async fn keep_copies(shared: &Shared) -> Result<Infallible> {
    let (mut retries, mut turn) = (Retries::default(), 0_usize);
    loop {
        // A group that changes all the time must not hold up the others.
        turn = turn.wrapping_add(1);
        let find_due = |db: &Db<'_>| {
            let mut due = Vec::new();
            for id in shared.open_timelines.borrow().clone() {
                let row = db.row(id)?;
                for name in [GROUP, PINS].into_iter().skip(usize::from(!row.is_group())) {
                    // The first page of messages comes first.
                    if row.complete_from.is_some() && is_due(db, id, name)? {
                        due.push((id, name));
                    }
                }
            }
            Ok(due.get(turn % due.len().max(1)).copied())
        };
        let (id, name) = shared.store.wait(find_due).await?;
        let link = shared.online().await;
        let asked = Asked::now(shared, id)?;
        let read = async {
            if name == PINS {
                return read_pins(shared, &link, id).await.map(drop);
            }
            if shared.store.read(|db| db.members(id, 0, 1))?.is_empty() {
                let ask = |cursor| link.client.members(GroupId(id), cursor, PAGE);
                let mut page = ask(Default::default()).await?;
                // A page of erased members is empty.
                while page.members.is_empty() && page.more {
                    page = ask(page.next).await?;
                }
                if !asked.keep(shared, |db| db.store_members(id, &page.members, !page.more))? {
                    return Ok(());
                }
            }
            read_group(shared, &link, id).await.map(drop)
        };
        let outcome = match read.await {
            // A former member has no copy.
            Err(error) if error.is_final() => asked
                .keep(shared, |db| db.store_detail(id, name, &None::<()>))
                .map(drop),
            read => read,
        };
        let outcome = match outcome {
            Ok(()) if shared.store.read(|db| is_due(db, id, name))? => Err(ChatError::invalid(
                "the copy does not fit on the disk, or is outdated already",
            )),
            outcome => outcome,
        };
        retries.check(outcome).await?;
        tokio::time::sleep(std::time::Duration::from_millis(200)).await;
    }
}
