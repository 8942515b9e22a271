//! Encrypts files before they are uploaded. Each file has its own AES-128-GCM key, which travels inside the
//! encrypted message together with the file's name and type.

pub(crate) mod stream;

use aws_lc_rs::aead::{AES_128_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use bytes::Bytes;
use chat_client::{Content, Extras, client::internal, media::Upload};
use chat_proto::frame::{Body, Report};
use chat_wire::{
    frame::{AttachmentKey, MediaReference, content::Kind, event::What},
    ids::GroupId,
};
use mls_rs::CipherSuiteProvider as _;
use sha2::{Digest as _, Sha256};

use crate::{
    Device, Entry, Error, Plaintext,
    entry::{Reactors, apply},
    keys::suite,
};

/// The largest encrypted file, in bytes. [`Device`] and browsers encrypt a file in memory.
pub const ATTACHMENT_BYTES: u64 = 100 * 1024 * 1024;
const KEY_BYTES: usize = 16;
const NONCE_BYTES: usize = 12;
const TAG_BYTES: u64 = 16;

/// Precedes a key in the fragment of a URL.
pub const KEY_MARK: &str = "#chatd-key=";

/// The form in which a URL carries the key of its file.
#[must_use]
pub fn url_with_key(url: &str, key: Option<&AttachmentKey>) -> String {
    let Some(AttachmentKey { key, nonce, sha256 }) = key else {
        return url.to_owned();
    };
    let parts = [key, nonce, sha256].map(|it| URL_SAFE_NO_PAD.encode(it));
    format!("{url}{KEY_MARK}{}", parts.join("."))
}

impl Device {
    /// Reports a message to the app's moderators, with its decrypted content and the keys of all its files.
    ///
    /// # Errors
    /// [`Error::Invalid`] if this device cannot read the message, [`Error::Storage`] or [`Error::Request`].
    pub async fn report(&self, group: GroupId, msg_id: i64, reason: String) -> Result<(), Error> {
        let (mut message, mut extras) = (Entry::default(), Extras::default());
        for (entry, album) in self.log(group)? {
            let is_edit =
                matches!(&entry.event.what, Some(What::Operation(it)) if it.target == msg_id);
            if entry.event.msg_id == msg_id {
                (message, extras.more_files) = (entry, album.more_files);
            } else if is_edit
                && apply(
                    &mut message,
                    &mut Reactors::new(),
                    entry,
                    self.client().user(),
                )
            {
                extras.more_files = album.more_files;
            }
        }
        let unreadable = || {
            Error::Invalid(format!(
                "{msg_id} is not a message that this device can read"
            ))
        };
        let content = message.reported_content().ok_or_else(unreadable)?;
        let report = Report {
            conversation: group.0,
            msg_id,
            reason,
            content: Some(internal::join_content(content, &extras)),
        };
        internal::ask(self.client(), Body::Report(report)).await?;
        Ok(())
    }
}

impl Entry {
    /// The content for a report of this message, with its first file. The URL has the key, so that moderators can read it.
    #[must_use]
    pub fn reported_content(&self) -> Option<chat_wire::frame::Content> {
        let Some(What::Message(message)) = &self.event.what else {
            return None;
        };
        let mut content = message.content.clone()?;
        if let (Some(Kind::Media(file)), Some(key)) = (&mut content.kind, &self.attachment) {
            // The author may have put another key into the URL.
            let url = file.url.split('#').next().unwrap_or_default();
            file.url = url_with_key(url, Some(key));
        }
        Some(content)
    }
}

fn check_size(bytes: u64) -> Result<(), Error> {
    if bytes > ATTACHMENT_BYTES {
        let size = format!("the file has {bytes} bytes; an encrypted one has at most 100 MiB");
        return Err(Error::Invalid(size));
    }
    Ok(())
}

/// The cipher of mls-rs refuses an empty file, which the TypeScript SDK can send.
fn cipher(key: &[u8], nonce: &[u8]) -> Result<(LessSafeKey, Nonce), Error> {
    let malformed = |_| Error::invalid("the key of the file is malformed");
    let key = UnboundKey::new(&AES_128_GCM, key).map_err(malformed)?;
    let nonce = Nonce::try_assume_unique_for_key(nonce).map_err(malformed)?;
    Ok((LessSafeKey::new(key), nonce))
}

/// Encrypts a file with a new key.
fn seal(file: &[u8]) -> Result<(Vec<u8>, AttachmentKey), Error> {
    check_size(file.len() as u64)?;
    let suite = suite();
    let key = suite.random_bytes_vec(KEY_BYTES).map_err(Error::invalid)?;
    let nonce = suite
        .random_bytes_vec(NONCE_BYTES)
        .map_err(Error::invalid)?;
    let ((cipher, once), mut sealed) = (cipher(&key, &nonce)?, file.to_vec());
    (cipher.seal_in_place_append_tag(once, Aad::empty(), &mut sealed)).map_err(Error::invalid)?;
    let secrets = AttachmentKey {
        key: key.into(),
        nonce: nonce.into(),
        sha256: Sha256::digest(&sealed).to_vec().into(),
    };
    Ok((sealed, secrets))
}

fn open(sealed: &[u8], secrets: &AttachmentKey) -> Result<Vec<u8>, Error> {
    let altered = || Error::invalid("the file is not the one that the sender encrypted");
    if Sha256::digest(sealed)[..] != secrets.sha256[..] {
        return Err(altered());
    }
    let ((cipher, nonce), mut file) = (cipher(&secrets.key, &secrets.nonce)?, sealed.to_vec());
    let opened = cipher.open_in_place(nonce, Aad::empty(), &mut file);
    let length = opened.map_err(|_| altered())?.len();
    file.truncate(length);
    Ok(file)
}

impl Device {
    /// Encrypts and uploads a file, and returns the message to send. `about` has its name, type and caption,
    /// which the server does not learn. The file ends with the last message that has it.
    ///
    /// # Errors
    /// [`Error::Invalid`] for a file over [`ATTACHMENT_BYTES`], or [`Error::Media`].
    pub async fn upload(&self, file: &[u8], about: MediaReference) -> Result<Plaintext, Error> {
        let (sealed, secrets) = seal(file)?;
        let upload = Upload::bytes(sealed, "application/octet-stream");
        let mut plaintext = Plaintext::new(Content::Media(MediaReference {
            url: self.client().upload(upload).await?.url,
            size_bytes: file.len() as u64,
            blake3: Bytes::new(),
            ..about
        }));
        plaintext.frame.attachment = Some(secrets);
        Ok(plaintext)
    }

    /// Downloads, verifies and decrypts the file of a message. A message can also name a plain file.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the message has no file or the file was altered, or [`Error::Media`].
    pub async fn download(&self, entry: &Entry) -> Result<Vec<u8>, Error> {
        let content = match &entry.event.what {
            Some(What::Message(message)) => message.content.as_ref(),
            _ => None,
        };
        let kind = content.and_then(|content| content.kind.as_ref());
        let Some(Kind::Media(media)) = kind else {
            return Err(Error::invalid("the message has no file"));
        };
        self.download_file(media, entry.attachment.as_ref()).await
    }

    /// Like [`Device::download`], for a file and its key, which a plain file lacks.
    ///
    /// # Errors
    /// [`Error::Invalid`] if the file was altered, or [`Error::Media`].
    pub async fn download_file(
        &self,
        media: &MediaReference,
        key: Option<&AttachmentKey>,
    ) -> Result<Vec<u8>, Error> {
        let Some(secrets) = key else {
            return Ok(self.client().download(media).await?.into());
        };
        check_size(media.size_bytes)?;
        let stored = MediaReference {
            url: media.url.clone(),
            size_bytes: media.size_bytes + TAG_BYTES,
            ..MediaReference::default()
        };
        open(&self.client().download(&stored).await?, secrets)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_altered_file_or_a_malformed_key_is_refused() {
        let (mut sealed, mut secrets) = seal(b"a file").unwrap();
        assert_eq!(open(&sealed, &secrets).unwrap(), b"a file");
        let short = AttachmentKey {
            nonce: secrets.nonce.slice(1..),
            ..secrets.clone()
        };
        assert!(open(&sealed, &short).is_err());
        sealed[0] ^= 1;
        assert!(open(&sealed, &secrets).is_err());
        secrets.sha256 = Sha256::digest(&sealed).to_vec().into();
        assert!(open(&sealed, &secrets).is_err());
    }
}
