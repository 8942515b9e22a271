//! Sends the outbox, in order within each conversation. An item's id is stored before its first attempt, so the
//! server recognizes every later one.

use std::{
    collections::HashMap,
    convert::Infallible,
    time::{Duration, Instant},
};

use bytes::Bytes;
use chat_client::{
    RequestError,
    client::internal,
    media::{MediaError, Upload},
};
use chat_proto::frame::{Body, Edit, Send};
use chat_wire::{
    frame::{self, event::What, mls_plaintext, operation::Kind, target::To},
    ids::{ClientId, GroupId},
};
use futures_util::FutureExt as _;
use tokio::{sync::Mutex, task::spawn_blocking};

use super::workers::per_conversation;
use crate::{
    error::{ChatError, Result},
    link::Link,
    shared::Shared,
    store::records::{Item, Row, Stored},
};

const CONVERSATIONS_AT_ONCE: usize = 256;
/// The plain messages of one conversation that are in flight together.
const PIPELINED_MESSAGES: u32 = 64;
/// How often a device without a group's keys tries to send, unless the group changes.
const JOIN_INTERVAL: Duration = Duration::from_mins(1);
/// How long an accepted item waits for its event. An operation that changes nothing has none, and neither has a
/// message to a channel that the user leaves at once.
const OPERATION_WAIT: Duration = Duration::from_secs(2);
const MESSAGE_WAIT: Duration = Duration::from_secs(10);

pub(super) async fn run(shared: &Shared) -> Result<Infallible> {
    // A file is encrypted in memory, so one is uploaded at a time.
    let uploading = Mutex::new(());
    per_conversation(
        shared,
        CONVERSATIONS_AT_ONCE,
        |db| db.queued_conversations(),
        &|it| send_next(shared, &uploading, it).boxed(),
    )
    .await
}

async fn send_next(shared: &Shared, uploading: &Mutex<()>, conversation: u64) -> Result<()> {
    let link = shared.online().await;
    let mut items = shared
        .store
        .read(|db| db.queued(conversation, PIPELINED_MESSAGES))?;
    let Some(first) = items.first().cloned() else {
        return Ok(());
    };
    let sent = async {
        if first.stored.is_deletion() {
            return send_operation(shared, &link, &first).await;
        }
        let row = link.known_row(conversation).await?;
        let check_support = |it: &Item| {
            if row.is_encrypted || it.stored.extras.is_empty() {
                Ok(())
            } else {
                internal::require_extras(&link.client)
            }
        };
        check_support(&first)?;
        if let Some(&id) = first.uploads.first() {
            let _turn = uploading.lock().await;
            let dismissed = shared
                .store
                .wait(|db| Ok(db.outbox_item(first.number())?.is_none().then_some(())));
            tokio::select! {
                biased;
                dismissed = dismissed => dismissed?,
                uploaded = Box::pin(upload(shared, &link, &row, &first, id)) => uploaded?,
            }
            shared.directory.remove_upload(id);
            Ok(())
        } else if row.is_encrypted {
            Box::pin(send_encrypted(shared, &link, &row, &first)).await
        } else if first.stored.operation().is_some() {
            send_operation(shared, &link, &first).await
        } else {
            items.truncate(
                items
                    .iter()
                    .take_while(|it| {
                        it.uploads.is_empty()
                            && it.stored.message().is_some()
                            && check_support(it).is_ok()
                    })
                    .count(),
            );
            send_messages(shared, &link, &row, &items).await
        }
    };
    match sent.await {
        Err(error) if error.is_final() => shared
            .store
            .write(|db| db.store_answer(first.number(), Err(error))),
        sent => sent,
    }
}

/// Returns those of the items that are still queued, with their ids. An id is dated by the server's clock.
fn begin(shared: &Shared, link: &Link, items: &[Item]) -> Result<Vec<Stored>> {
    shared.store.write(|db| {
        let mut begun = Vec::new();
        for item in items {
            let Some(mut item) = db.outbox_item(item.number())?.filter(|it| !it.is_sent) else {
                continue;
            };
            if item.stored.client_id().is_none() {
                item.stored
                    .set_client_id(Bytes::copy_from_slice(&link.client.new_id().0));
                db.save_item(&item)?;
            }
            begun.push(item.stored);
        }
        Ok(begun)
    })
}

async fn send_messages(shared: &Shared, link: &Link, row: &Row, items: &[Item]) -> Result<()> {
    let to = match row.id {
        id if row.is_group() => To::Group(id),
        // Only a name reaches a user who has never signed in.
        id if shared.options.user_id(&row.name) == id => To::Name(row.name.clone()),
        id => To::User(id),
    };
    let after = shared.store.read(|db| db.last_id(row))?.unwrap_or(0);
    let mut queued = Vec::new();
    for stored in begin(shared, link, items)? {
        let Some(What::Message(it)) = stored.entry.event.what else {
            continue;
        };
        let id = ClientId::from_slice(&it.client_msg_id)
            .ok_or_else(|| ChatError::corrupt("a queued message has no id"))?;
        let send = Send {
            client_msg_id: it.client_msg_id,
            to: Some(frame::Target {
                to: Some(to.clone()),
            }),
            after,
            content: it
                .content
                .map(|it| internal::join_content(it, &stored.extras)),
            reply_to: it.reply_to,
            mentions: it.mentions,
            silent: it.silent,
            thread: stored.thread,
            ..Send::default()
        };
        queued.push((
            stored.outbox_number,
            internal::send(&link.client, id, send).await,
        ));
    }
    for (number, pending) in queued {
        match async { Result::<i64>::Ok(pending?.await?.msg_id) }.await {
            Err(error) if !error.is_final() => return Err(error),
            answer => shared.store.write(|db| db.store_answer(number, answer))?,
        }
    }
    Ok(())
}

async fn send_operation(shared: &Shared, link: &Link, item: &Item) -> Result<()> {
    let begun = begin(shared, link, std::slice::from_ref(item))?.pop();
    let Some(What::Operation(operation)) = begun.and_then(|it| it.entry.event.what) else {
        return Ok(());
    };
    let (op_id, conversation, msg_id) = (operation.op_id, item.conversation(), operation.target);
    let request = match operation
        .kind
        .ok_or_else(|| ChatError::invalid("the change needs a newer version of the SDK"))?
    {
        Kind::Edited(it) => Body::Edit(Edit {
            op_id,
            conversation,
            msg_id,
            content: item.stored.whole_content(),
            mentions: it.mentions,
        }),
        Kind::Deleted(it) => Body::Delete(frame::Delete {
            op_id,
            conversation,
            msg_id,
            for_everyone: it.for_everyone,
        }),
        Kind::Reacted(it) => Body::React(frame::React {
            op_id,
            conversation,
            msg_id,
            emoji: it.emoji,
            remove: it.removed,
        }),
    };
    let Body::Sent(sent) = link.ask(request).await? else {
        return Err(RequestError::UnexpectedAnswer.into());
    };
    shared
        .store
        .write(|db| db.store_answer(item.number(), Ok(sent.msg_id)))
}

/// The transaction that stores the MLS state after SENT also records the answer.
async fn send_encrypted(shared: &Shared, link: &Link, row: &Row, item: &Item) -> Result<()> {
    let (group, mut device) = (GroupId(row.id), link.lock_group(row.id).await?);
    let Some(Stored {
        entry,
        thread,
        extras,
        ..
    }) = begin(shared, link, std::slice::from_ref(item))?.pop()
    else {
        return Ok(());
    };
    let what = match entry.event.what {
        Some(What::Message(message)) => Some(mls_plaintext::What::Message(message)),
        Some(What::Operation(operation)) => Some(mls_plaintext::What::Operation(operation)),
        _ => None,
    };
    if device.0.devices(group).is_err() {
        device.0.set_patience(Duration::ZERO);
    }
    let sent = device
        .send(
            group,
            frame::MlsPlaintext {
                what,
                attachment: entry.attachment,
            },
            thread,
            extras,
        )
        .await;
    let Err(chat_e2ee::Error::NotJoined) = sent else {
        return Ok(sent.map(drop)?);
    };
    // Nothing was sent, so the user can dismiss the item while it waits for another device to add this one.
    shared
        .store
        .write(|db| db.change_item(item.number(), |it| it.stored.set_client_id(Bytes::new())))?;
    drop(device);
    let changed = shared.store.wait(|db| {
        let is_changed = db.row(row.id)?.decrypted_to != row.decrypted_to
            || db.outbox_item(item.number())?.is_none();
        Ok(is_changed.then_some(()))
    });
    tokio::time::timeout(JOIN_INTERVAL, changed)
        .await
        .unwrap_or(Ok(()))
}

/// Uploads an item's next file, or continues that. An encrypted copy is stored first, so that all parts have one key.
async fn upload(shared: &Shared, link: &Link, row: &Row, item: &Item, id: u64) -> Result<()> {
    let (directory, store) = (&shared.directory, &shared.store);
    let lost = |error| ChatError::invalid(format!("the copy of the file cannot be read: {error}"));
    let files = item.stored.files().into_iter().enumerate();
    let Some((index, (mut media, mut key))) = files.rev().nth(item.uploads.len() - 1) else {
        return Err(ChatError::corrupt("a queued file has no message"));
    };
    let path = directory.upload(id, row.is_encrypted);
    let upload = if row.is_encrypted {
        if media.size_bytes > chat_e2ee::ATTACHMENT_BYTES {
            return Err(ChatError::invalid("an encrypted file has at most 100 MiB"));
        }
        if key.is_none() {
            let plain = tokio::fs::read(directory.upload(id, false))
                .await
                .map_err(lost)?;
            let (encrypted, new_key) = spawn_blocking(move || chat_e2ee::internal::seal(&plain))
                .await
                .map_err(ChatError::invalid)??;
            // A file that does not fit must not end the session, which needs far less space.
            directory
                .write_upload(id, true, &encrypted[..])
                .map_err(ChatError::invalid)?;
            key = Some(new_key);
            let file = (media.clone(), key.clone());
            store
                .write(|db| db.change_item(item.number(), |it| it.stored.set_file(index, file)))?;
        }
        Upload::file(path, "application/octet-stream")
    } else {
        Upload::file(path, &media.mime_type).name(&media.name)
    };
    let uploaded = match link.client.upload(upload.id(link.upload_id(id))).await {
        Err(MediaError::Io(error)) => return Err(lost(error)),
        uploaded => uploaded?,
    };
    media.url = uploaded.url;
    if !row.is_encrypted {
        (media.blake3, media.name, media.mime_type) =
            (uploaded.blake3, uploaded.name, uploaded.mime_type);
    }
    store.write(|db| {
        db.change_item(item.number(), |item| {
            item.stored.set_file(index, (media, key));
            item.uploads.retain(|it| *it != id);
        })
    })
}

/// Removes the accepted items whose events have not come, although nothing holds events back.
pub(super) async fn expire_accepted(shared: &Shared) -> Result<Infallible> {
    let (mut since, mut connection) = (HashMap::new(), 0);
    loop {
        shared
            .store
            .wait(|db| Ok(db.accepted_items()?.pop()))
            .await?;
        tokio::time::sleep(OPERATION_WAIT / 4).await;
        let (previous, mut before) = (std::mem::take(&mut connection), std::mem::take(&mut since));
        let link = shared.connected_after(&mut connection).await;
        if link.client.is_behind() || connection != previous {
            before.clear();
        }
        for item in shared.store.read(|db| db.accepted_items())? {
            let began = before.remove(&item.number()).unwrap_or_else(Instant::now);
            since.insert(item.number(), began);
            let is_over = match item.stored.message() {
                Some(_) => {
                    began.elapsed() > MESSAGE_WAIT
                        && link
                            .reload(item.conversation(), item.stored.id())
                            .await
                            .err()
                            .is_none_or(|it| it.is_final())
                }
                None => began.elapsed() > OPERATION_WAIT,
            };
            if is_over {
                shared.store.write(|db| {
                    let is_decrypting = db.is_decrypting(&db.row(item.conversation())?)?;
                    db.outbox_item(item.number())?
                        .filter(|it| it.is_sent && !is_decrypting)
                        .map_or(Ok(()), |it| db.remove_item(&it))
                })?;
            }
        }
    }
}
