//! Chooses the headers under which a file is served, and parses `Range`.
//!
//! A bucket cannot send a content security policy, so the type alone must keep a file from running
//! script: only passive formats keep their type, and everything else is an opaque download.

use std::ops::Range;

use chatd_core::schema::command::media::MediaFile;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

/// Browsers and phones give some recordings the unregistered types in this list.
const PASSIVE_TYPES: [&str; 21] = [
    "audio/aac",
    "audio/flac",
    "audio/mp3",
    "audio/mp4",
    "audio/mpeg",
    "audio/ogg",
    "audio/opus",
    "audio/wav",
    "audio/webm",
    "audio/x-flac",
    "audio/x-m4a",
    "audio/x-wav",
    "image/avif",
    "image/gif",
    "image/jpeg",
    "image/png",
    "image/webp",
    "video/mp4",
    "video/ogg",
    "video/quicktime",
    "video/webm",
];
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'.').remove(b'-').remove(b'_');

/// The headers that describe a file.
pub(super) struct FileHeaders {
    pub content_type: &'static str,
    pub content_disposition: String,
    pub cache_control: String,
}

impl FileHeaders {
    pub(super) fn of(file: &MediaFile, max_age_s: u64) -> Self {
        let essence = file.mime_type.split(';').next().unwrap_or_default().trim();
        let passive = PASSIVE_TYPES
            .into_iter()
            .find(|it| it.eq_ignore_ascii_case(essence));
        let how = if passive.is_some() {
            "inline"
        } else {
            "attachment"
        };
        Self {
            content_type: passive.unwrap_or("application/octet-stream"),
            content_disposition: match &*file.name {
                "" => how.to_owned(),
                name => format!(
                    "{how}; filename*=UTF-8''{}",
                    utf8_percent_encode(name, ESCAPED)
                ),
            },
            cache_control: format!("public, max-age={max_age_s}, immutable"),
        }
    }
}

/// The bytes that a `Range` header selects. The range is empty if none of them exist. `None` means
/// that the header is ignored, which HTTP allows for an invalid one and for several ranges.
pub(super) fn range(header: &str, size_bytes: u64) -> Option<Range<u64>> {
    let (first, last) = header.strip_prefix("bytes=")?.trim().split_once('-')?;
    if first.is_empty() {
        return Some(size_bytes.saturating_sub(last.parse().ok()?)..size_bytes);
    }
    let first: u64 = first.parse().ok()?;
    let last: u64 = if last.is_empty() {
        u64::MAX
    } else {
        last.parse().ok()?
    };
    (first <= last).then(|| first..last.saturating_add(1).min(size_bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_is_clamped_to_the_file_or_ignored() {
        for (header, expected) in [
            ("bytes=0-0", Some(0..1)),
            ("bytes=4-", Some(4..10)),
            ("bytes=4-18446744073709551615", Some(4..10)),
            ("bytes=-3", Some(7..10)),
            ("bytes=-30", Some(0..10)),
            ("bytes=10-", Some(10..10)),
            ("bytes=5-4", None),
            ("bytes=0-1,3-4", None),
            ("lines=0-1", None),
        ] {
            assert_eq!(range(header, 10), expected, "{header}");
        }
    }
}
