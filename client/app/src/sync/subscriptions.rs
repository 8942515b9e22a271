//! Follows the presence of the users whom the application names, and the receipts of the groups on screen.

use std::convert::Infallible;

use bytes::Bytes;
use chat_wire::{
    ids::{ConversationId, GroupId, UserId},
    limits::PAGE,
};

use crate::{
    error::Result,
    link::Link,
    runtime::lock,
    shared::{Retries, Shared},
};

/// The server lets a session follow this many groups.
const FOLLOWED_GROUPS: usize = 32;

pub(super) async fn follow_presence(shared: &Shared) -> Result<Infallible> {
    let (mut wanted, mut followed, mut retries) = (
        shared.followed_users.subscribe(),
        Vec::new(),
        Retries::default(),
    );
    loop {
        let users = wanted
            .wait_for(|it| *it != followed)
            .await
            .expect("the sender outlives the session")
            .clone();
        let client = &shared.online().await.client;
        let ids = Vec::from_iter(
            users
                .iter()
                .copied()
                .map(UserId)
                .take(client.limits().presence_subscriptions as usize),
        );
        if retries
            .check(client.presence_subscribe(&ids).await.map_err(Into::into))
            .await?
            .is_some()
        {
            lock(&shared.signals)
                .presence
                .retain(|user, _| users.contains(user));
            shared.store.notify();
            followed = users;
        }
    }
}

pub(super) async fn follow_receipts(shared: &Shared) -> Result<Infallible> {
    let (mut open, mut retries, mut connection) =
        (shared.open_timelines.subscribe(), Retries::default(), 0);
    loop {
        let is_new = tokio::select! {
            _ = shared.connected_after(&mut connection) => true,
            _ = open.changed() => false,
        };
        let link = shared.online().await;
        let is_group = |id: &u64| ConversationId(*id).group().is_some();
        let wanted = Vec::from_iter(
            open.borrow_and_update()
                .iter()
                .rev()
                .copied()
                .filter(is_group)
                .take(FOLLOWED_GROUPS),
        );
        let closed = Vec::from_iter(
            lock(&shared.signals)
                .receipts
                .extract_if(|it, _| !wanted.contains(it)),
        );
        for (group, _) in closed {
            // Receipts that still arrive are ignored.
            drop(
                link.client
                    .marks(GroupId(group), false, Bytes::new(), 1)
                    .await,
            );
        }
        for group in wanted {
            if is_new || !lock(&shared.signals).receipts.contains_key(&group) {
                while retries
                    .check(read_marks(shared, &link, group).await)
                    .await?
                    .is_none()
                {}
            }
        }
    }
}

async fn read_marks(shared: &Shared, link: &Link, group: u64) -> Result<()> {
    lock(&shared.signals).receipts.entry(group).or_default();
    let mut cursor = Some(Bytes::new());
    while let Some(from) = cursor {
        let page = match link.client.marks(GroupId(group), true, from, PAGE).await {
            // A channel has no receipts, and a former member gets none.
            Err(chat_client::RequestError::Refused(_)) => break,
            page => page?,
        };
        for it in page.marks {
            lock(&shared.signals).raise_marks(group, it.user, it.delivered_up_to, it.seen_up_to);
        }
        shared.store.notify();
        cursor = page.more.then_some(page.next);
    }
    Ok(())
}
