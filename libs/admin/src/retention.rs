//! `/v1/retention`: how long and how much a cluster keeps, and how those limits are written.

use std::{fmt, time::Duration};

use chat_input::quantity;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

const OFF: &str = "off";

/// The retention limits of a cluster. The oldest messages are deleted when either is exceeded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize, ToSchema)]
#[serde(default)]
pub struct Retention {
    /// The age at which messages are deleted, in milliseconds, or 0 for no limit.
    pub age_ms: u64,
    /// The size of one replica of all shards together, in bytes, or 0 for no limit.
    pub size_bytes: u64,
}

/// The answer to `GET /v1/retention`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize, ToSchema)]
#[serde(default)]
pub struct RetentionStatus {
    /// The limits, which are in force unless retention is paused.
    pub retention: Retention,
    /// Whether the cluster is finalized, which retention needs.
    pub finalized: bool,
    /// The size of the segments of one replica of all shards.
    pub stored_bytes: u64,
}

/// The body of `PUT /v1/retention`. An unknown field is refused, so that a misspelt `dry_run`
/// deletes nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize, ToSchema)]
#[serde(default, deny_unknown_fields)]
pub struct RetentionRequest {
    /// A duration such as `30d` or `1h30m`, or `off`. If it is absent, the age limit stays.
    pub age: Option<String>,
    /// A size such as `100Gi` or `1.5T`, or `off`. If it is absent, the size limit stays.
    pub size: Option<String>,
    /// If true, the node only reports what the change would do.
    pub dry_run: bool,
    /// It must be true for a change that sets or lowers a limit.
    pub confirm: bool,
}

/// The answer to `PUT /v1/retention`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize, ToSchema)]
#[non_exhaustive]
pub struct RetentionOutcome {
    /// The change.
    #[serde(flatten)]
    pub change: RetentionChange,
    /// Why the limits may delete more than the estimate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub warning: Option<String>,
}

impl RetentionOutcome {
    /// Creates an answer.
    #[must_use]
    pub const fn new(change: RetentionChange, warning: Option<String>) -> Self {
        Self { change, warning }
    }
}

/// A change of the limits, and what it deletes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize, ToSchema)]
#[serde(default)]
pub struct RetentionChange {
    /// The limits before the request.
    pub previous: Retention,
    /// The requested limits.
    pub retention: Retention,
    /// Whether the requested limits are in force. It is false for a dry run.
    pub applied: bool,
    /// The size of the segments of one replica of all shards, before the change.
    pub stored_bytes: u64,
    /// An estimate of how much of that the requested limits delete at once.
    pub deleted_bytes: u64,
}

/// The answer to `GET` and `DELETE /v1/retention/pause`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize, ToSchema)]
#[serde(default)]
#[non_exhaustive]
pub struct RetentionPause {
    /// Whether retention deletes nothing, as is the case from a restore until it is resumed.
    pub paused: bool,
    /// The limits that apply once retention is resumed.
    pub retention: Retention,
    /// An estimate of how much the end of the pause deletes at once.
    pub deleted_bytes: u64,
    /// The estimate may be too low, because a shard does not answer or a split is trimming.
    pub may_delete_more: bool,
}

impl Retention {
    /// The lowest age limit.
    pub const MIN_AGE_MS: u64 = 60_000;
    /// The lowest size limit, for each shard of the cluster.
    pub const MIN_SHARD_BYTES: u64 = 256 << 10;

    /// These limits with the changes of a request, for a cluster with this number of shards.
    ///
    /// # Errors
    /// A sentence that names the value, its fault and a valid form.
    pub fn changed_by(self, request: &RetentionRequest, shards: u64) -> Result<Self, String> {
        let age = request.age.as_deref().map(str::trim);
        let size = request.size.as_deref().map(str::trim);
        Ok(Self {
            age_ms: age.map_or(Ok(self.age_ms), parse_age)?,
            size_bytes: size.map_or(Ok(self.size_bytes), |size| parse_size(size, shards))?,
        })
    }

    /// Whether these limits can delete something that `other` keeps.
    #[must_use]
    pub fn is_stricter_than(self, other: Self) -> bool {
        let is_lower = |new: u64, old: u64| new != 0 && (old == 0 || new < old);
        is_lower(self.age_ms, other.age_ms) || is_lower(self.size_bytes, other.size_bytes)
    }
}

fn parse_age(text: &str) -> Result<u64, String> {
    if text == OFF || text == "0" {
        return Ok(0);
    }
    // A dry run shows the age before it applies, so the minimum and the usual numbers of minutes may be short.
    let minutes = quantity::duration(text, Duration::from_secs(60));
    if quantity::may_mean_months(text) && minutes.is_none_or(|it| (2..=24).contains(&it)) {
        return Err(format!(
            "the retention age {text:?} could mean minutes or months: write minutes like 6min, and \
             months in days, like 180d"
        ));
    }
    // A bare number is refused, because a wrong guess at its unit would delete messages.
    let has_unit = text.ends_with(|last: char| last.is_ascii_alphabetic());
    match quantity::duration(text, Duration::from_millis(1)).filter(|_| has_unit) {
        None => Err(format!(
            "the retention age {text:?} is not a duration: write a number with the unit s, min, \
             h or d, such as 30d or 1h30m"
        )),
        Some(ms) if ms < Retention::MIN_AGE_MS => Err(format!(
            "the retention age {text:?} is below the minimum of 1min"
        )),
        Some(ms) => Ok(ms),
    }
}

fn parse_size(text: &str, shards: u64) -> Result<u64, String> {
    if text == OFF || text == "0" {
        return Ok(0);
    }
    let minimum = shards * Retention::MIN_SHARD_BYTES;
    match quantity::bytes(text) {
        None => Err(format!(
            "the retention size {text:?} is not a size: write a number of bytes with a suffix \
             such as Mi, Gi, Ti, M, G or T, for example 100Gi"
        )),
        Some(bytes) if bytes < minimum => Err(format!(
            "the retention size {text:?} is below the minimum of {}, which is 256 KiB for each \
             of {shards} shards",
            Size(minimum)
        )),
        Some(bytes) => Ok(bytes),
    }
}

/// Writes `off`, or the limits that are set, such as `age 30d, size 100.0 GiB`.
impl fmt::Display for Retention {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.age_ms, self.size_bytes) {
            (0, 0) => formatter.write_str(OFF),
            (ms, 0) => write!(formatter, "age {}", Age(ms)),
            (0, bytes) => write!(formatter, "size {}", Size(bytes)),
            (ms, bytes) => write!(formatter, "age {}, size {}", Age(ms), Size(bytes)),
        }
    }
}

impl RetentionChange {
    /// How much the change deletes at once, such as `about 1.5 GiB of the 4.0 GiB stored`. The newest messages are in no
    /// segment yet, so `stored_bytes` can be 0 in a cluster that has some.
    #[must_use]
    pub fn deleted_share(&self) -> String {
        match self.deleted_bytes {
            0 => "nothing".to_owned(),
            bytes => format!(
                "about {} of the {} stored",
                Size(bytes),
                Size(self.stored_bytes)
            ),
        }
    }
}

struct Age(u64);

impl fmt::Display for Age {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut rest = self.0;
        for (unit, ms) in [
            ("d", 86_400_000),
            ("h", 3_600_000),
            ("m", 60_000),
            ("s", 1_000),
            ("ms", 1),
        ] {
            if rest >= ms {
                write!(formatter, "{}{unit}", rest / ms)?;
            }
            rest %= ms;
        }
        Ok(())
    }
}

struct Size(u64);

impl fmt::Display for Size {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let units = [("TiB", 40), ("GiB", 30), ("MiB", 20), ("KiB", 10)];
        let Some((unit, shift)) = units.into_iter().find(|(_, shift)| self.0 >> shift > 0) else {
            return write!(formatter, "{} B", self.0);
        };
        let tenths = (u128::from(self.0) * 10) >> shift;
        write!(formatter, "{}.{} {unit}", tenths / 10, tenths % 10)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn changed(old: Retention, age: Option<&str>, size: Option<&str>) -> Result<Retention, String> {
        let request = RetentionRequest {
            age: age.map(Into::into),
            size: size.map(Into::into),
            ..RetentionRequest::default()
        };
        old.changed_by(&request, 64)
    }

    #[test]
    fn a_request_sets_keeps_or_removes_each_limit() {
        let off = Retention::default();
        let both = changed(off, Some("36h"), Some("1.5Gi")).unwrap();
        assert_eq!(both.to_string(), "age 1d12h, size 1.5 GiB");
        let longer = changed(both, Some("30d"), None).unwrap();
        assert_eq!(longer.to_string(), "age 30d, size 1.5 GiB");
        let age_only = changed(longer, None, Some("off")).unwrap();
        assert_eq!(age_only.to_string(), "age 30d");
        for (stricter, looser) in [(both, longer), (longer, age_only), (age_only, off)] {
            assert!(stricter.is_stricter_than(looser) && !looser.is_stricter_than(stricter));
        }
    }

    #[test]
    fn a_cluster_without_segments_is_not_described_as_empty() {
        assert_eq!(RetentionChange::default().deleted_share(), "nothing");
    }

    #[test]
    fn a_bad_value_is_refused_with_its_cause() {
        for (age, size, cause) in [
            (Some("86400000"), None, "with the unit"),
            (Some("2m"), None, "minutes or months"),
            (Some("24m"), None, "minutes or months"),
            (Some("-1d"), None, "not a duration"),
            (Some(""), None, "not a duration"),
            (Some("59s"), None, "minimum of 1min"),
            (None, Some("lots"), "not a size"),
            (None, Some("1e99"), "not a size"),
            (None, Some("15Mi"), "minimum of 16.0 MiB"),
        ] {
            let error = changed(Retention::default(), age, size).unwrap_err();
            assert!(error.contains(cause), "{error}");
        }
    }
}
