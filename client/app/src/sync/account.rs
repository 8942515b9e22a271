//! Reads the user's flags and blocks, and makes the stored background requests.

use std::{collections::HashSet, convert::Infallible};

use bytes::Bytes;
use chat_wire::{
    frame::{NativePush, push_subscribe::To},
    ids::ConversationId,
    limits::{ACCOUNT_DATA_DELETIONS, PAGE},
    media::Address,
};

use crate::{
    error::Result,
    link::Link,
    preview::PREVIEWS,
    shared::{Retries, Shared},
    store::{account::ACCOUNT_VERSION, jobs::Job},
};

pub(super) async fn read(shared: &Shared) -> Result<Infallible> {
    let (mut retries, mut connection) = (Retries::default(), 0);
    loop {
        let (link, is_new) = tokio::select! {
            link = shared.connected_after(&mut connection) => (link, true),
            () = shared.account_changed.notified() => (shared.online().await, false),
        };
        if link.client.supports("accounts") {
            while retries
                .check(read_flags(shared, &link).await)
                .await?
                .is_none()
            {}
            while is_new
                && retries
                    .check(read_blocks(shared, &link).await)
                    .await?
                    .is_none()
            {}
        }
    }
}

async fn read_flags(shared: &Shared, link: &Link) -> Result<()> {
    let stored = shared.store.read(|db| db.setting(ACCOUNT_VERSION))?;
    let mut since = stored.unwrap_or(0);
    let mut page = link.client.account_data(since).await?;
    if since > 0 && page.version > since + u64::from(ACCOUNT_DATA_DELETIONS) {
        (since, page) = (0, link.client.account_data(0).await?);
    }
    // After a gap, the next read replaces everything.
    shared.store.write(|db| {
        if db.setting(ACCOUNT_VERSION)? == stored {
            db.store_account(&page, since == 0)
        } else {
            Ok(())
        }
    })
}

async fn read_blocks(shared: &Shared, link: &Link) -> Result<()> {
    let _lock = shared.blocks_lock.lock().await;
    let (mut users, mut cursor) = (HashSet::new(), Some(Bytes::new()));
    while let Some(from) = cursor {
        let page = link.client.blocked(from, PAGE).await?;
        users.extend(page.users.iter().map(|it| it.user));
        cursor = page.more.then_some(page.next);
    }
    shared.store.write(|db| {
        db.blocked()?
            .iter()
            .chain(&users)
            .try_for_each(|it| db.store_block(*it, users.contains(it)))
    })
}

pub(super) async fn run_jobs(shared: &Shared) -> Result<Infallible> {
    let mut retries = Retries::default();
    loop {
        shared.store.wait(|db| Ok(db.jobs()?.pop())).await?;
        let (link, mut outcome) = (shared.online().await, Ok(()));
        for (number, job) in shared.store.read(|db| db.jobs())? {
            let is_flag = matches!(job, Job::SetFlag { .. });
            match run_job(shared, &link, job).await {
                Err(error) if !error.is_final() => outcome = Err(error),
                Err(_) if is_flag => {
                    shared
                        .store
                        .write(|db| db.finish_job(number).and_then(|()| db.forget_account()))?;
                    shared.account_changed.notify_one();
                }
                _ => shared.store.write(|db| db.finish_job(number))?,
            }
        }
        retries.check(outcome).await?;
    }
}

async fn run_job(shared: &Shared, link: &Link, job: Job) -> Result<()> {
    let client = &link.client;
    match job {
        Job::SetFlag {
            conversation,
            key,
            is_set,
        } => {
            client
                .set_account_data(
                    ConversationId(conversation),
                    key,
                    if is_set { "1" } else { "" },
                )
                .await?
        }
        Job::MarkThread {
            conversation,
            root,
            seen_up_to,
        } => {
            client
                .mark_thread(ConversationId(conversation), root, seen_up_to)
                .await?
        }
        Job::Reload { conversation, id } => link.reload(conversation, id).await?,
        Job::DeleteFile { url } => {
            client
                .delete_files(
                    Address::of_url(&url)
                        .filter(|it| it.user == client.user().0)
                        .as_slice(),
                )
                .await?
        }
        Job::Subscribe {
            mut provider,
            token,
        } => {
            // Both came with the same feature level.
            if provider == "fcm-data" && !client.supports(PREVIEWS) {
                provider = "fcm".to_owned();
            }
            client
                .push_subscribe(To::Native(NativePush { provider, token }))
                .await?;
        }
        Job::Describe { conversation } => {
            if let Some(user) = ConversationId(conversation).user()
                && let Some(peer) = client.profiles(&[user], Vec::new()).await?.pop()
            {
                shared.store.write(|db| {
                    db.change(conversation, |row| {
                        row.name = peer.name;
                        Ok(())
                    })
                })?;
            }
            link.reload(conversation, i64::MAX).await?;
        }
        Job::Unsubscribe => client.push_unsubscribe().await?,
        Job::DeleteUpload { id } => client.media_delete(link.upload_id(id)).await?,
    }
    Ok(())
}
