//! The files of a stored message. The first one has its key beside the event, and each further one has it in the
//! fragment of its URL.

use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use chat_wire::frame::{AttachmentKey, MediaReference, content::Kind, event::What};

use super::records::Stored;

const KEY_MARK: &str = "#chatd-key=";

/// A file, with its key if it is encrypted.
pub(crate) type KeyedFile = (MediaReference, Option<AttachmentKey>);

impl Stored {
    /// All files, in their order.
    pub(crate) fn files(&self) -> Vec<KeyedFile> {
        let Some(Kind::Media(first)) = self.kind() else {
            return Vec::new();
        };
        let mut files = vec![(first.clone(), self.entry.attachment.clone())];
        files.extend(self.extras.more_files.iter().map(split_key));
        files
    }

    /// Replaces one of the files of a message.
    pub(crate) fn set_file(&mut self, index: usize, (mut file, key): KeyedFile) {
        if index > 0 {
            if let Some(AttachmentKey { key, nonce, sha256 }) = key {
                let parts = [key, nonce, sha256].map(|it| URL_SAFE_NO_PAD.encode(it));
                file.url = format!("{}{KEY_MARK}{}", file.url, parts.join("."));
            }
            self.extras.more_files[index - 1] = file;
        } else if let Some(What::Message(message)) = &mut self.entry.event.what {
            message.content = Some(chat_client::Content::Media(file).into_frame());
            self.entry.attachment = key;
        }
    }
}

/// A malformed key is kept as such, so that the download fails instead of saving ciphertext.
fn split_key(file: &MediaReference) -> KeyedFile {
    let Some((url, secrets)) = file.url.split_once(KEY_MARK) else {
        return (file.clone(), None);
    };
    let mut parts = secrets
        .split('.')
        .map_while(|it| URL_SAFE_NO_PAD.decode(it).ok());
    let [key, nonce, sha256] = std::array::from_fn(|_| parts.next().unwrap_or_default().into());
    let file = MediaReference {
        url: url.to_owned(),
        ..file.clone()
    };
    (file, Some(AttachmentKey { key, nonce, sha256 }))
}
