//! Uploads the files of queued messages, in order within each conversation, and keeps the cache in step with the
//! messages.

use std::{
    convert::Infallible,
    fs::{self, File},
    io::{self, Read as _},
    sync::Arc,
};

use chat_client::{
    client::internal,
    media::{MediaError, Upload},
};
use chat_wire::frame::MediaReference;
use futures_util::FutureExt as _;

use super::workers::per_conversation;
use crate::{
    error::{ChatError, Result},
    link::Link,
    runtime::blocking,
    shared::Shared,
    store::{cache::Owner, directory::thumbnail_id, files::StoredFile, records::Item},
};

/// The uploads of these take turns on the link.
const CONVERSATIONS_AT_ONCE: usize = 64;

pub(super) async fn run(shared: &Shared) -> Result<Infallible> {
    per_conversation(
        shared,
        CONVERSATIONS_AT_ONCE,
        |db| db.uploading_conversations(),
        &|it| upload_next(shared, it).boxed(),
    )
    .await
}

/// Removes the cached files that their messages no longer name.
pub(super) async fn sweep_cache(shared: &Shared) -> Result<Infallible> {
    loop {
        let names = shared
            .store
            .wait(|db| Ok(Some(db.unchecked_files()?).filter(|it| !it.is_empty())))
            .await?;
        shared
            .store
            .write(|db| names.iter().try_for_each(|it| db.check_cached(it)))?;
        tokio::task::yield_now().await;
    }
}

fn unreadable(error: impl std::fmt::Display) -> ChatError {
    ChatError::invalid(format!("the copy of the file cannot be read: {error}"))
}

async fn upload_next(shared: &Shared, conversation: u64) -> Result<()> {
    let (link, store) = (shared.online().await, &shared.store);
    let Some(item) = store.read(|db| db.next_upload(conversation))? else {
        return Ok(());
    };
    let dismissed = store.wait(|db| Ok(db.outbox_item(item.number())?.is_none().then_some(())));
    let uploaded = tokio::select! {
        biased;
        dismissed = dismissed => dismissed.map(|()| item.uploads.iter().for_each(|id| store.directory.remove_upload(*id))),
        uploaded = Box::pin(upload_file(shared, &link, &item)) => uploaded,
    };
    match uploaded {
        Err(error) if error.is_final() => {
            store.write(|db| db.store_answer(item.number(), Err(error)))
        }
        uploaded => uploaded,
    }
}

/// Uploads an item's next file with its thumbnail, and moves their copies into the cache.
async fn upload_file(shared: &Shared, link: &Link, item: &Item) -> Result<()> {
    let (store, index) = (&shared.store, item.first_upload_index());
    let is_encrypted = link.known_row(item.conversation()).await?.is_encrypted;
    if !is_encrypted && !item.stored.extras.is_empty() {
        internal::require_extras(&link.client)?;
    }
    let (Some(mut file), Some(&id)) = (
        item.stored.files().into_iter().nth(index),
        item.uploads.first(),
    ) else {
        return Err(ChatError::corrupt("a queued file has no message"));
    };
    let mut thumbnail = item
        .thumbnails
        .contains(&id)
        .then(|| file.thumbnail().unwrap_or_default());
    if is_encrypted && file.key.is_none() {
        if file.media.size_bytes > chat_e2ee::ATTACHMENT_BYTES {
            return Err(ChatError::invalid("an encrypted file has at most 100 MiB"));
        }
        // The encrypted copies are stored first, so that all attempts have the same keys.
        file.key = Some(encrypt(shared, id).await?);
        if let Some(thumbnail) = &mut thumbnail {
            thumbnail.key = Some(encrypt(shared, thumbnail_id(id)).await?);
            file.media.thumbnail_url = thumbnail.url_with_key();
        }
        store.write(|db| {
            db.change_item(item.number(), |it| it.stored.set_file(index, file.clone()))
        })?;
    }
    let group = is_encrypted.then(|| item.conversation());
    let upload_thumbnail = async {
        let Some(thumbnail) = &mut thumbnail else {
            return Ok(());
        };
        let about = MediaReference {
            name: "thumbnail".to_owned(),
            mime_type: thumbnail_type(shared, id).map_err(unreadable)?.to_owned(),
            ..MediaReference::default()
        };
        let uploaded = upload(shared, link, thumbnail_id(id), &about, group);
        thumbnail.media.url = uploaded.await?.url;
        Ok(())
    };
    let (uploaded, ()) = tokio::try_join!(
        upload(shared, link, id, &file.media, group),
        upload_thumbnail
    )?;
    let media = &mut file.media;
    media.url = uploaded.url;
    media.thumbnail_url = thumbnail
        .as_ref()
        .map(StoredFile::url_with_key)
        .unwrap_or_default();
    if !is_encrypted {
        (media.blake3, media.name, media.mime_type) =
            (uploaded.blake3, uploaded.name, uploaded.mime_type);
    }
    let copies = [(id, Some(&file)), (thumbnail_id(id), thumbnail.as_ref())];
    let copies = Vec::from_iter(
        copies
            .into_iter()
            .filter_map(|(id, it)| Some((store.directory.upload(id, false), it?.cache_name()))),
    );
    let owner = Owner {
        conversation: item.conversation(),
        message: -item.number(),
    };
    let limit = shared.options.cache_bytes();
    let kept = Vec::from_iter(
        copies
            .iter()
            .filter_map(|(path, name)| Some((path, name, fs::metadata(path).ok()?.len())))
            .filter(|it| it.2 <= limit),
    );
    store.write(|db| {
        kept.iter()
            .try_for_each(|(_, name, bytes)| db.use_cached(name, owner, *bytes, true))?;
        db.change_item(item.number(), |item| {
            item.stored.set_file(index, file.clone());
            item.uploads.retain(|it| *it != id);
            item.thumbnails.retain(|it| *it != id);
        })
    })?;
    // The copies move only now, because an item that still needs them must find them after a crash.
    store.write(|db| {
        for (path, name, _) in &kept {
            if db
                .cached_path(name)?
                .is_some_and(|cached| fs::rename(path, cached).is_err())
            {
                db.remove_cached(name)?;
            }
        }
        db.trim_cache(limit)
    })?;
    store.directory.remove_upload(id);
    [id, thumbnail_id(id)]
        .iter()
        .for_each(|it| store.end_progress(&it.to_string()));
    Ok(())
}

fn thumbnail_type(shared: &Shared, id: u64) -> io::Result<&'static str> {
    let mut first = [0];
    File::open(shared.store.directory.upload(thumbnail_id(id), false))?.read_exact(&mut first)?;
    Ok(if first == [0xff] {
        "image/jpeg"
    } else {
        "image/png"
    })
}

/// Writes the encrypted copy of a file, and returns its key.
async fn encrypt(shared: &Shared, id: u64) -> Result<chat_wire::frame::AttachmentKey> {
    let store = Arc::clone(&shared.store);
    // The work of a session that has ended goes on, and must not write into the copy of the next one.
    let turn = store.transfers.use_file(&id.to_string()).await;
    blocking(move || {
        let (_turn, directory) = (turn, &store.directory);
        let plain = File::open(directory.upload(id, false)).map_err(unreadable)?;
        // A file that does not fit must not end the session, which needs far less space.
        directory
            .write_upload(id, true, |it| chat_e2ee::internal::seal_stream(plain, it))
            .map_err(ChatError::invalid)
    })
    .await
}

async fn upload(
    shared: &Shared,
    link: &Link,
    id: u64,
    about: &MediaReference,
    encrypted_group: Option<u64>,
) -> Result<MediaReference> {
    let is_encrypted = encrypted_group.is_some();
    let (store, path) = (
        Arc::clone(&shared.store),
        shared.store.directory.upload(id, is_encrypted),
    );
    let upload = match is_encrypted {
        true => Upload::file(path, "application/octet-stream"),
        false => Upload::file(path, &about.mime_type).name(&about.name),
    };
    let upload = internal::for_conversation(upload, encrypted_group.unwrap_or(0))
        .id(link.upload_id(id))
        .on_progress(move |bytes, _| store.set_progress(&id.to_string(), bytes));
    match link.client.upload(internal::for_slow_links(upload)).await {
        Err(MediaError::Io(error)) => Err(unreadable(error)),
        uploaded => Ok(uploaded?),
    }
}
