//! Parses the time by which `restore.backup` and the commands can name a backup.

use jiff::Timestamp;

/// The error for a text that looks like a time, and is none.
#[derive(Debug, thiserror::Error)]
#[error(
    "{0:?} is not a valid time with an offset: write it like 2027-01-08T14:05:00Z for UTC, or like 2027-01-08T15:05:00+01:00"
)]
pub(crate) struct InvalidTime(String);

/// The time in ms since 1970, or `None` if the text is meant as an ID or as `latest`. A time without a fraction means
/// the end of its second, so that one from a list of backups selects that row.
pub(crate) fn parse(text: &str) -> Result<Option<u64>, InvalidTime> {
    if !text.contains(':') && text.find('-') != Some("2027".len()) {
        return Ok(None);
    }
    let time: Timestamp = text.parse().map_err(|_| InvalidTime(text.into()))?;
    let rest_ms = if text.contains(['.', ',']) { 0 } else { 999 };
    Ok(Some(
        (time.as_millisecond() + rest_ms).try_into().unwrap_or(0),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_needs_an_offset_and_an_id_is_no_time() {
        for time in [
            "2026-03-14T02:00:00Z",
            "2026-03-14 02:00:00Z",
            "2026-03-14T03:00:00+01:00",
            "2026-03-14T02:00:00.999Z",
        ] {
            assert_eq!(parse(time).unwrap(), Some(1_773_453_600_999), "{time}");
        }
        for name in ["latest", "20260314T020000Z-5f3a9c1e"] {
            assert_eq!(parse(name).unwrap(), None);
        }
        for invalid in [
            "2026-03-14T02:00:00",
            "2026-03-14",
            "02:00",
            "2026-02-30T02:00:00Z",
        ] {
            assert!(parse(invalid).is_err(), "{invalid}");
        }
    }
}
