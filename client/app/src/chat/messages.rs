//! Queues messages and their changes. Each call returns once the item is on disk, and views then show it.

use bytes::Bytes;
use chat_client::Content;
use chat_wire::{
    frame::{self, content, event::What, operation::Kind},
    limits::{EMOJI_BYTES, FRAME_BYTES},
};
use prost::Message as _;

use super::{Chat, check_name};
use crate::{
    entry::{OutboxItem, SendOptions},
    error::{ChatError, Result},
    runtime::now_ms,
    shared::Shared,
    store::{
        Db,
        jobs::Job,
        records::{Item, Stored},
    },
    views::render::outbox_item,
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

/// Returns the item's key.
pub(super) fn enqueue(
    db: &Db<'_>,
    shared: &Shared,
    conversation: u64,
    mut item: Item,
) -> Result<i64> {
    let bytes = item.encoded_len();
    let problem = match item.stored.kind() {
        Some(content::Kind::Text(text)) if text.is_empty() => "the text is empty".to_owned(),
        _ if conversation == 0 => "0 is not the id of a conversation".to_owned(),
        _ if bytes > FRAME_BYTES as usize => {
            format!("the message has {bytes} bytes, and no server accepts more than {FRAME_BYTES}")
        }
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

/// The files that a message names. The TypeScript SDK puts the key of an encrypted thumbnail in a fragment.
fn files(stored: &Stored) -> Vec<String> {
    let files = stored.files();
    let urls = files
        .iter()
        .flat_map(|(it, _)| [&it.url, &it.thumbnail_url])
        .filter_map(|it| it.split('#').next());
    urls.filter(|it| !it.is_empty())
        .map(str::to_owned)
        .collect()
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

    async fn queue_operation(
        &self,
        conversation: u64,
        target: i64,
        kind: impl FnOnce(&Stored) -> Result<Kind> + Send + 'static,
    ) -> Result<()> {
        self.write(move |db, shared| {
            let row = db.row(conversation)?;
            let accepted = db.accepted_items()?.into_iter().find(|it| it.conversation() == conversation && it.stored.id() == target);
            let Some(old) = db.stored(&row, target)?.or(accepted.map(|it| it.stored)).filter(|it| it.notice().is_none()) else {
                return Err(ChatError::invalid(format!("this device has no message {target} in the conversation: pass the `id` of a timeline's entry")));
            };
            let (kind, is_own, mut item) = (kind(&old)?, old.entry.event.sender == db.me, Item::default());
            match kind {
                Kind::Edited(_) if !is_own => return Err(ChatError::invalid("only its author can edit a message")),
                Kind::Edited(_) | Kind::Reacted(_) if old.entry.event.deleted => return Err(ChatError::invalid("the message was deleted")),
                Kind::Edited(_) => item.stored.extras = old.extras,
                Kind::Deleted(it) if it.for_everyone && is_own => item.dropped_files = files(&old),
                _ => {}
            }
            item.stored.entry.event.what = Some(What::Operation(frame::Operation { target, op_id: Bytes::new(), kind: Some(kind) }));
            enqueue(db, shared, conversation, item).map(drop)
        }).await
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
        self.queue_operation(conversation, message, |_| Ok(Kind::Reacted(reacted)))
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
    pub async fn edit(
        &self,
        conversation: u64,
        message: i64,
        text: &str,
        mentions: Vec<u64>,
    ) -> Result<(), ChatError> {
        check_mentions(&mentions)?;
        let text = text.to_owned();
        self.queue_operation(conversation, message, |old| {
            let content = match old.kind() {
                Some(content::Kind::Text(_)) => Content::Text(text),
                Some(content::Kind::Media(media)) => Content::Media(frame::MediaReference {
                    caption: text,
                    ..media.clone()
                }),
                _ => {
                    return Err(ChatError::invalid(
                        "the message has no text or caption to edit",
                    ));
                }
            };
            Ok(Kind::Edited(frame::Edited {
                content: Some(content.into_frame()),
                mentions,
            }))
        })
        .await
    }

    /// Deletes a message for this user, or for everyone. The latter also deletes the files of the user's own message.
    pub async fn delete(
        &self,
        conversation: u64,
        message: i64,
        for_everyone: bool,
    ) -> Result<(), ChatError> {
        self.queue_operation(conversation, message, move |_| {
            Ok(Kind::Deleted(frame::Deleted { for_everyone }))
        })
        .await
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

    /// Everything that is queued or was refused, oldest first.
    pub async fn outbox(&self) -> Result<Vec<OutboxItem>, ChatError> {
        self.read(|db, _| Ok(db.unsent()?.iter().map(outbox_item).collect()))
            .await
    }

    /// Queues a refused item again.
    pub async fn retry(&self, key: i64) -> Result<(), ChatError> {
        self.write(move |db, _| {
            let Some(mut item) = db
                .outbox_item(key.wrapping_neg())?
                .filter(|it| it.failure.is_some())
            else {
                return Ok(());
            };
            // Without a refusal the server may have a plain item, and recognizes it by its id.
            if item.code.is_some() || db.row(item.conversation())?.is_encrypted {
                item.stored.set_client_id(Bytes::new());
            }
            db.save_item(&Item {
                failure: None,
                code: None,
                is_resubmission: false,
                ..item
            })
        })
        .await
    }

    /// Drops an item that is queued or was refused. Returns false, and keeps it, if the server may already have it.
    pub async fn dismiss(&self, key: i64) -> Result<bool, ChatError> {
        let dismissed = self
            .write(move |db, _| {
                let item = db
                    .outbox_item(key.wrapping_neg())?
                    .filter(|it| it.failure.is_some() || it.stored.client_id().is_none());
                let Some(item) = item else { return Ok(None) };
                // Without the server's refusal, another copy of the app may have sent the file.
                let is_unused = item.failure.is_none() || item.code.is_some();
                if is_unused && item.stored.message().is_some() {
                    let uploaded = files(&item.stored)
                        .into_iter()
                        .map(|url| Job::DeleteFile { url });
                    uploaded
                        .chain(item.uploads.first().map(|&id| Job::DeleteUpload { id }))
                        .try_for_each(|it| db.add_job(&it))?;
                }
                db.remove_item(&item).map(|()| Some(item.uploads))
            })
            .await?;
        for id in dismissed.iter().flatten() {
            self.shared.directory.remove_upload(*id);
        }
        Ok(dismissed.is_some())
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
