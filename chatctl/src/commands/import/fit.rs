//! Fits the names, texts and addresses of another service into the server's limits.

use super::plan::Counts;

/// The end of a text that is longer than the server takes.
const CUT: &str = " [shortened]";

/// A text for one line, of at most this many bytes.
pub(super) fn label(text: &str, bytes: usize) -> String {
    text[..text.floor_char_boundary(bytes)].replace(char::is_control, " ")
}

/// Cuts a text that has more than this many bytes, and counts that.
pub(super) fn shorten(text: &mut String, bytes: usize, counts: &mut Counts) {
    if text.len() > bytes {
        counts.leave_out("ends of long texts", 1);
        let end = text.floor_char_boundary(bytes.saturating_sub(CUT.len()));
        text.replace_range(end.., CUT);
    }
}

/// Whether a client can open this URL, and it has at most this many bytes.
pub(super) fn is_web_url(url: &str, bytes: usize) -> bool {
    let is_web = url.starts_with("https://") || url.starts_with("http://");
    is_web && url.len() <= bytes && !url.contains(char::is_control)
}

/// The URL of a user's or a group's picture. One that the server would refuse is counted as left out.
pub(super) fn avatar(url: Option<&str>, counts: &mut Counts) -> Option<String> {
    let url = url.filter(|it| !it.is_empty())?;
    let is_valid = is_web_url(url, chat_wire::limits::AVATAR_URL_BYTES);
    counts.leave_out("avatars", usize::from(!is_valid));
    is_valid.then(|| url.to_owned())
}
