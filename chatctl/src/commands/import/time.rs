//! Reads a time as databases and programs write it.

use jiff::{Timestamp, civil::DateTime, fmt::rfc2822, tz::TimeZone};
use serde::{Deserialize, Deserializer, Serialize, de::Error as _};
use serde_json::Value;

/// Microseconds since 1970. From 1974 on, that number reads back as itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(super) struct Time(pub(super) u64);

impl Time {
    pub(super) fn now() -> Self {
        Self(Timestamp::now().as_microsecond().unsigned_abs())
    }

    pub(super) const fn ms(self) -> u64 {
        self.0 / 1000
    }

    /// A number, whose size tells its unit, or a date of ISO 8601 or RFC 2822. Without an offset it is in UTC,
    /// and it is refused if it names another zone.
    fn parse(text: &str) -> Option<Self> {
        let text = text.trim().trim_suffix("[UTC]");
        let (whole, fraction) = text.split_once('.').unwrap_or((text, ""));
        if let Ok(number) = whole.parse::<u64>() {
            let nanos: u64 = format!("{fraction:0<9}").get(..9)?.parse().ok()?;
            let unit = match number {
                ..100_000_000_000 => 1_000_000,
                100_000_000_000..100_000_000_000_000 => 1_000,
                100_000_000_000_000..100_000_000_000_000_000 => 1,
                _ => return Some(Self(number / 1000)),
            };
            return Some(Self(number * unit + nanos * unit / 1_000_000_000));
        }
        let iso = text
            .trim_end_matches(" UTC")
            .trim_end_matches(" GMT")
            .replace('/', "-");
        let iso = iso.replace(" +", "+").replace(" -", "-").replace(" Z", "Z");
        let civil = || {
            let time: DateTime = iso.parse().ok().filter(|_| !iso.ends_with(']'))?;
            TimeZone::UTC.to_timestamp(time).ok()
        };
        let mail = || rfc2822::DateTimeParser::new().parse_timestamp(text).ok();
        let time: Timestamp = iso.parse().ok().or_else(civil).or_else(mail)?;
        time.as_microsecond().try_into().ok().map(Self)
    }
}

impl<'de> Deserialize<'de> for Time {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let text = match Value::deserialize(from)? {
            Value::String(text) => text,
            other => other.to_string(),
        };
        Self::parse(&text).ok_or_else(|| {
            D::Error::custom(format!("{text:.40} is not a time: write it like 2019-06-08T13:20:00Z, or as seconds since 1970"))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::Time;

    #[test]
    fn every_spelling_of_a_time_is_the_same_time() {
        for text in [
            "2019-06-08T13:20:00.25Z",
            "2019-06-08t15:20:00,250+02:00",
            "2019-06-08 13:20:00.250000",
            "2019-06-08 13:20:00.25+00",
            "2019-06-08 06:20:00.25 -0700",
            "2019-06-08 13:20:00.25 +0000 UTC",
            "2019/06/08 13:20:00.25 UTC",
            "2019-06-08T13:20:00.25[UTC]",
            "2019-06-08T15:20:00.25+02:00[Europe/Paris]",
            "1560000000.25",
            "1560000000.250000",
            "1560000000250",
            "1560000000250000",
            "1560000000250000000",
        ] {
            assert_eq!(
                Time::parse(text),
                Some(Time(1_560_000_000_250_000)),
                "{text}"
            );
        }
        assert_eq!(
            Time::parse("Sat, 08 Jun 2019 13:20:00 GMT"),
            Time::parse("1560000000")
        );
        for text in [
            "",
            "06/08/2019",
            "yesterday",
            "-5",
            "1.x",
            "2019-02-30",
            "2019-06-08T15:20:00[Europe/Paris]",
        ] {
            assert_eq!(Time::parse(text), None, "{text}");
        }
    }
}
