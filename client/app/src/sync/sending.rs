//! Sends the outbox, in order within each conversation. An item's id is stored before its first attempt, so the
//! server recognizes every later one.

use std::{
    collections::HashMap,
    convert::Infallible,
    time::{Duration, Instant},
};

use bytes::Bytes;
use chat_client::{RequestError, client::internal};
use chat_e2ee::internal::Outgoing;
use chat_proto::frame::{Body, Edit, Send};
use chat_wire::{
    frame::{self, event::What, mls_plaintext, operation::Kind, target::To},
    ids::{ClientId, GroupId},
};
use futures_util::FutureExt as _;
use prost::Message as _;

use super::{
    verifying::{verify_files, verify_messages},
    workers::per_conversation,
};
use crate::{
    error::{ChatError, Result},
    link::Link,
    shared::Shared,
    store::records::{Item, Row, Stored},
};

const CONVERSATIONS_AT_ONCE: usize = 256;
/// The messages of one conversation that are in flight together.
const PIPELINED_MESSAGES: u32 = 64;
/// The same for encrypted ones, whose ciphertexts are stored with each change of the group's state.
const PIPELINED_BYTES: usize = 64 << 10;
/// How long a device without a group's keys waits for one that is online, before it joins by itself.
const WELCOME_WAIT: Duration = Duration::from_millis(1_500);
/// How often a device that cannot join by itself tries to send, unless the group changes.
const JOIN_INTERVAL: Duration = Duration::from_mins(1);
/// How long an accepted item waits for its event. An operation that changes nothing has none, and neither has a
/// message to a channel that the user leaves at once.
const OPERATION_WAIT: Duration = Duration::from_secs(2);
const MESSAGE_WAIT: Duration = Duration::from_secs(10);

pub(super) async fn run(shared: &Shared) -> Result<Infallible> {
    per_conversation(
        shared,
        CONVERSATIONS_AT_ONCE,
        |db| db.queued_conversations(),
        &|it| send_next(shared, it).boxed(),
    )
    .await
}

async fn send_next(shared: &Shared, conversation: u64) -> Result<()> {
    let link = shared.online().await;
    // The events from before a restore decide what is verified, and what is sent again.
    let restored_to = shared.store.read(|db| db.row(conversation))?.restored_to;
    shared.decrypted(conversation, restored_to).await?;
    let (unverified, mut items) = shared.store.read(|db| {
        Ok((
            db.unverified_ids(conversation)?,
            db.queued(conversation, PIPELINED_MESSAGES)?,
        ))
    })?;
    if !unverified.is_empty() {
        return Box::pin(verify_messages(shared, &link, conversation, &unverified)).await;
    }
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
        if first.may_lack_files() && !Box::pin(verify_files(shared, &link, &first)).await? {
            return Ok(());
        }
        // A message that a restore has lost gets another id, for which its replies wait.
        let can_follow = |at: usize| {
            let item = &items[at];
            let has_same_way =
                item.stored.message().is_some() || row.is_encrypted && !item.stored.is_deletion();
            has_same_way
                && check_support(item).is_ok()
                && !item.may_lack_files()
                && !items[..at].iter().any(|it| item.refers_to(it.former_id))
        };
        items.truncate(1 + (1..items.len()).take_while(|at| can_follow(*at)).count());
        if row.is_encrypted {
            Box::pin(send_encrypted(shared, &link, &row, items)).await
        } else if first.stored.operation().is_some() {
            send_operation(shared, &link, &first).await
        } else {
            send_messages(shared, &link, &row, &items).await
        }
    };
    match sent.await {
        Err(error) if error.is_final() => {
            shared
                .store
                .write(|db| match db.outbox_item(first.number())? {
                    Some(item) if !item.is_sent => db.store_answer(first.number(), Err(error)),
                    // The next item meets the error again.
                    _ => Ok(()),
                })
        }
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
                item.apply_edit()?;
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
            stored.thread,
            internal::send(&link.client, id, send).await,
        ));
    }
    for (number, thread, pending) in queued {
        match async { Result::<i64>::Ok(pending?.await?.msg_id) }.await {
            Err(error) if !error.is_final() => return Err(error),
            answer => shared
                .store
                .write(|db| db.store_answer_in(number, thread, answer))?,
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

/// The transaction that stores the MLS state after SENT also records the answers.
async fn send_encrypted(
    shared: &Shared,
    link: &Link,
    row: &Row,
    mut items: Vec<Item>,
) -> Result<()> {
    let (group, mut device) = (GroupId(row.id), link.lock_group(row.id).await?);
    // An item with an id may be in flight, so the size limit does not apply to it.
    let (most_bytes, mut bytes) = (
        if device.takes_several(group)? {
            PIPELINED_BYTES
        } else {
            0
        },
        0,
    );
    items.retain(|it| {
        let fits = bytes <= most_bytes || it.stored.client_id().is_some();
        bytes += it.encoded_len();
        fits
    });
    let begun = begin(shared, link, &items)?;
    let ids = Vec::from_iter(begun.iter().map(|it| {
        (
            it.client_id().and_then(|it| ClientId::from_slice(it)),
            it.outbox_number,
            it.thread,
        )
    }));
    let batch = begun.into_iter().map(
        |Stored {
             entry,
             thread,
             extras,
             ..
         }| {
            let what = match entry.event.what {
                Some(What::Message(message)) => Some(mls_plaintext::What::Message(message)),
                Some(What::Operation(operation)) => Some(mls_plaintext::What::Operation(operation)),
                _ => None,
            };
            Outgoing {
                plaintext: frame::MlsPlaintext {
                    what,
                    attachment: entry.attachment,
                },
                thread,
                extras,
            }
        },
    );
    let failures = device
        .send(group, batch.collect())
        .await
        .unwrap_or_else(|error| vec![(None, error)]);
    drop(device);
    for (id, error) in failures {
        if matches!(error, chat_e2ee::Error::NotJoined) {
            return wait_for_keys(shared, link, row, &items).await;
        }
        let error = ChatError::from(error);
        match ids
            .iter()
            .find(|it| it.0 == id)
            .filter(|_| error.is_final())
        {
            Some(&(_, number, thread)) => shared
                .store
                .write(|db| db.store_answer_in(number, thread, Err(error)))?,
            None => return Err(error),
        }
    }
    Ok(())
}

/// Waits until another device has added this one, or joins without help.
async fn wait_for_keys(shared: &Shared, link: &Link, row: &Row, items: &[Item]) -> Result<()> {
    let store = &shared.store;
    // Nothing was sent, so the user can dismiss the items meanwhile. Receivers recognize a resubmission by its id.
    let waiting = store.write(|db| {
        for item in items.iter().filter(|it| !it.is_resubmission) {
            db.change_item(item.number(), |it| {
                if !it.is_sent {
                    it.stored.set_client_id(Bytes::new());
                }
            })?;
        }
        db.mls_state(row.id)
    })?;
    let is_wanted = |db: &crate::store::Db<'_>| Ok(!db.queued(row.id, 1)?.is_empty());
    tokio::time::sleep(WELCOME_WAIT).await;
    if !store.read(is_wanted)?
        || Box::pin(
            link.lock_group(row.id)
                .await?
                .join_by_itself(GroupId(row.id)),
        )
        .await?
    {
        return Ok(());
    }
    let changed =
        store.wait(|db| Ok((db.mls_state(row.id)? != waiting || !is_wanted(db)?).then_some(())));
    tokio::time::timeout(JOIN_INTERVAL, changed)
        .await
        .unwrap_or(Ok(()))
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
                        .map_or(Ok(()), |it| db.expire_item(it))
                })?;
            }
        }
    }
}
