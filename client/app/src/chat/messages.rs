//! Queues messages and their changes. Each call returns once the item is on disk, and views then show it.

use bytes::Bytes;
use chat_client::Content;
use chat_wire::{
    frame::{self, content, event::What, operation::Kind},
    limits::{EMOJI_BYTES, FRAME_BYTES},
};
use prost::Message as _;

use super::{Chat, check_name, outbox::resolve};
use crate::{
    entry::SendOptions,
    error::{ChatError, Result},
    runtime::now_ms,
    shared::Shared,
    store::{
        Db,
        records::{Edit, Item, Stored},
    },
};

const MAX_QUEUED_ITEMS: u32 = 10_000;
/// The server's limit is a setting, whose default is 100.
const MAX_MENTIONS: usize = 1_000;

fn check_mentions(users: &[u64]) -> Result<()> {
    if users.len() > MAX_MENTIONS {
        return Err(ChatError::invalid(format!(
            "a message mentions at most {MAX_MENTIONS} users"
        )));
    }
    Ok(())
}

pub(super) fn new_message(content: Content, options: SendOptions) -> Result<Item> {
    check_mentions(&options.mentions)?;
    if options
        .thread
        .iter()
        .chain(&options.reply_to)
        .any(|it| *it <= 0)
    {
        return Err(ChatError::invalid(
            "a reply needs the `id` of a message that the server has accepted",
        ));
    }
    if !options.fields.is_empty() {
        if matches!(content, Content::Custom { .. }) {
            return Err(ChatError::invalid("`fields` need a text or a file"));
        }
        chat_proto::extras::parse_fields(&options.fields)
            .map_err(|it| ChatError::invalid(it.message))?;
    }
    let mut item = Item::default();
    item.stored.extras.fields = options.fields;
    item.stored.thread = options.thread.unwrap_or(0);
    item.stored.entry.event.what = Some(What::Message(frame::Message {
        content: Some(content.into_frame()),
        // A client without threads shows an ordinary reply.
        reply_to: options.reply_to.unwrap_or(item.stored.thread),
        mentions: options.mentions,
        silent: options.is_silent,
        client_msg_id: Bytes::new(),
    }));
    Ok(item)
}

fn check_size(item: &Item) -> Result<()> {
    let bytes = item.encoded_len();
    if bytes > FRAME_BYTES as usize {
        return Err(ChatError::invalid(format!(
            "the message has {bytes} bytes, and no server accepts more than {FRAME_BYTES}"
        )));
    }
    Ok(())
}

/// Returns the item's key.
pub(super) fn enqueue(
    db: &Db<'_>,
    shared: &Shared,
    conversation: u64,
    mut item: Item,
) -> Result<i64> {
    check_size(&item)?;
    let problem = match item.stored.kind() {
        Some(content::Kind::Text(text)) if text.is_empty() => "the text is empty".to_owned(),
        _ if conversation == 0 => "0 is not the id of a conversation".to_owned(),
        _ if db.queued_count()? >= MAX_QUEUED_ITEMS => {
            format!("the outbox already has {MAX_QUEUED_ITEMS} items")
        }
        _ => {
            let event = &mut item.stored.entry.event;
            (event.conversation, event.ts_ms) = (conversation, now_ms().cast_unsigned());
            (event.sender, event.sender_name) = (db.me, shared.name.clone());
            return db.change(conversation, |_| Ok(-db.enqueue(item)?));
        }
    };
    Err(ChatError::invalid(problem))
}

/// Queues a change of a message that the server has accepted. `target` is its id.
fn enqueue_operation(
    db: &Db<'_>,
    shared: &Shared,
    conversation: u64,
    target: i64,
    kind: impl FnOnce(&Stored) -> Result<Kind>,
) -> Result<()> {
    let row = db.row(conversation)?;
    let accepted = db
        .accepted_items()?
        .into_iter()
        .find(|it| it.conversation() == conversation && it.stored.id() == target);
    let Some(old) = db
        .stored(&row, target)?
        .or(accepted.map(|it| it.stored))
        .filter(|it| it.notice().is_none())
    else {
        return Err(ChatError::invalid(format!(
            "this device has no message {target} in the conversation: pass the `id` of a timeline's entry"
        )));
    };
    let (kind, is_own, mut item) = (
        kind(&old)?,
        old.entry.event.sender == db.me,
        Item::default(),
    );
    match kind {
        Kind::Edited(_) if !is_own => {
            return Err(ChatError::invalid("only its author can edit a message"));
        }
        Kind::Edited(_) | Kind::Reacted(_) if old.entry.event.deleted => {
            return Err(ChatError::invalid("the message was deleted"));
        }
        Kind::Edited(_) => item.stored.extras = old.extras,
        _ => {}
    }
    item.stored.entry.event.what = Some(What::Operation(frame::Operation {
        target,
        op_id: Bytes::new(),
        kind: Some(kind),
    }));
    enqueue(db, shared, conversation, item).map(drop)
}

impl Chat {
    async fn queue_message(
        &self,
        conversation: u64,
        content: Content,
        options: SendOptions,
    ) -> Result<i64> {
        let item = new_message(content, options)?;
        self.write(move |db, shared| enqueue(db, shared, conversation, item))
            .await
    }

    async fn queue_reaction(
        &self,
        conversation: u64,
        message: i64,
        emoji: &str,
        removed: bool,
    ) -> Result<()> {
        if !(1..=EMOJI_BYTES).contains(&emoji.len()) || emoji.contains(char::is_control) {
            return Err(ChatError::invalid(format!(
                "an emoji has 1 to {EMOJI_BYTES} bytes without control characters"
            )));
        }
        let reacted = frame::Reacted {
            emoji: emoji.to_owned(),
            removed,
        };
        self.write(move |db, shared| {
            let (_, id) = resolve(db, conversation, message)?;
            enqueue_operation(db, shared, conversation, id, |_| Ok(Kind::Reacted(reacted)))
        })
        .await
    }
}

#[cfg_attr(feature = "ffi", uniffi::export)]
impl Chat {
    /// Returns the id of the plain conversation with a user, who need not have signed in yet.
    pub async fn direct(&self, user: &str) -> Result<u64, ChatError> {
        check_name(user)?;
        let (id, name) = (self.user_id(user), user.to_owned());
        self.write(move |db, _| {
            db.change(id, |row| {
                row.name = name;
                Ok(id)
            })
        })
        .await
    }

    /// Queues a text, and returns the key of its entry. It is encrypted if its conversation is.
    pub async fn send(&self, conversation: u64, text: &str) -> Result<i64, ChatError> {
        self.send_with(conversation, text, SendOptions::default())
            .await
    }

    /// Like `send`, as a reply, in a thread or with mentions.
    pub async fn send_with(
        &self,
        conversation: u64,
        text: &str,
        options: SendOptions,
    ) -> Result<i64, ChatError> {
        self.queue_message(conversation, Content::text(text), options)
            .await
    }

    /// Like `send_with`, for data whose meaning the application defines.
    pub async fn send_custom(
        &self,
        conversation: u64,
        custom_type: &str,
        payload: Vec<u8>,
        options: SendOptions,
    ) -> Result<i64, ChatError> {
        self.queue_message(
            conversation,
            Content::Custom {
                kind: custom_type.to_owned(),
                data: payload.into(),
            },
            options,
        )
        .await
    }

    /// Replaces the text or the caption of the user's own message, and its mentions. Its files and fields stay.
    /// `message` is the entry's `key` or `id`, so an unsent message can be edited too.
    pub async fn edit(
        &self,
        conversation: u64,
        message: i64,
        text: &str,
        mentions: Vec<u64>,
    ) -> Result<(), ChatError> {
        check_mentions(&mentions)?;
        let edit = Edit {
            text: text.to_owned(),
            mentions,
        };
        self.write(
            move |db, shared| match resolve(db, conversation, message)? {
                (Some(mut item), 0) => {
                    item.edit = Some(edit);
                    let mut edited = item.clone();
                    edited.apply_edit().and_then(|()| check_size(&edited))?;
                    db.save_item(&item)
                }
                (_, id) => enqueue_operation(db, shared, conversation, id, |old| {
                    edit.of(old).map(Kind::Edited)
                }),
            },
        )
        .await
    }

    /// Deletes a message for this user, or for everyone. The latter also deletes the files of the user's own message.
    /// With the `key` of an unsent message it takes that back, and deletes it for everyone if it has already arrived.
    pub async fn delete(
        &self,
        conversation: u64,
        message: i64,
        for_everyone: bool,
    ) -> Result<(), ChatError> {
        let withdrawn = self.write(
            move |db, shared| match resolve(db, conversation, message)? {
                (Some(item), 0) => db.withdraw(&item).map(|()| Some(item)),
                (_, id) => enqueue_operation(db, shared, conversation, id, |_| {
                    Ok(Kind::Deleted(frame::Deleted { for_everyone }))
                })
                .map(|()| None),
            },
        );
        if let Some(item) = withdrawn.await? {
            if item.failure.is_none() && item.stored.client_id().is_some() {
                self.shared.restarts.notify_waiters();
            }
            self.remove_uploads(&item);
        }
        Ok(())
    }

    /// Adds the user's reaction.
    pub async fn react(
        &self,
        conversation: u64,
        message: i64,
        emoji: &str,
    ) -> Result<(), ChatError> {
        self.queue_reaction(conversation, message, emoji, false)
            .await
    }

    /// Takes the user's reaction back.
    pub async fn unreact(
        &self,
        conversation: u64,
        message: i64,
        emoji: &str,
    ) -> Result<(), ChatError> {
        self.queue_reaction(conversation, message, emoji, true)
            .await
    }

    /// Stores what the user has typed in a conversation or a thread, on this device only. An empty text removes it.
    pub async fn set_draft(
        &self,
        conversation: u64,
        thread: Option<i64>,
        text: &str,
    ) -> Result<(), ChatError> {
        let text = text.to_owned();
        self.write(move |db, _| {
            db.change(conversation, |row| {
                db.set_draft(row, thread.unwrap_or(0), text)
            })
        })
        .await
    }
}
