//! Parses counts, sizes and durations as YAML, Helm and Kubernetes write them.
//!
//! Helm renders 1048576 as `1.048576e+06`. The arithmetic is decimal and exact, so such a value
//! loses nothing. Every function returns `None` for a negative value or an overflow.

use std::time::Duration;

const PREFIXES: [&str; 6] = ["K", "M", "G", "T", "P", "E"];

/// A whole number, such as `1000000`, `1_000_000`, `1e+06`, `1M` or `0xff`.
#[must_use]
pub fn count(text: &str) -> Option<u64> {
    let (numerator, denominator) = fraction(text)?;
    whole(numerator, denominator)
}

/// A number of bytes: a [`count`], or a size such as `512Mi`, `1.5Gi`, `10GB` or `64 KiB`. A size
/// with a binary prefix is rounded up to whole bytes, as Kubernetes does.
#[must_use]
pub fn bytes(text: &str) -> Option<u64> {
    let text = text.trim();
    let size = text.strip_suffix('B').filter(|_| !text.starts_with("0x"));
    let size = size.unwrap_or(text);
    let (numerator, denominator) = fraction(size)?;
    if size.ends_with('i') {
        return numerator.div_ceil(denominator).try_into().ok();
    }
    whole(numerator, denominator)
}

/// A duration as a whole number of `unit`: `1h30m`, `1.5h`, `250ms` or `30d`. A number without a
/// suffix is already in `unit`.
#[must_use]
pub fn duration(text: &str, unit: Duration) -> Option<u64> {
    let text = text.trim();
    // `15M` would be read as months or as millions, and is usually meant as minutes.
    if text.contains('M') {
        return None;
    }
    count(text).or_else(|| {
        let duration = humantime::parse_duration(text).ok()?;
        whole(duration.as_nanos(), unit.as_nanos())
    })
}

/// Whether a duration is a number with the unit `m` alone. An age that deletes data must not be written so, because
/// `6m` is six minutes, and its writer may mean months.
#[must_use]
pub fn may_mean_months(text: &str) -> bool {
    let number = text.trim().strip_suffix('m');
    number.is_some_and(|it| it.trim().replace('_', "").parse::<f64>().is_ok())
}

fn whole(numerator: u128, denominator: u128) -> Option<u64> {
    let is_whole = numerator.checked_rem(denominator)? == 0;
    is_whole.then(|| (numerator / denominator).try_into().ok())?
}

/// The value as a numerator and a denominator.
fn fraction(text: &str) -> Option<(u128, u128)> {
    let text = text.trim().replace('_', "");
    let text = text.trim_prefix('+');
    for (prefix, radix) in [("0x", 16), ("0o", 8), ("0b", 2)] {
        if let Some(digits) = text.strip_prefix(prefix) {
            return Some((u128::from_str_radix(digits, radix).ok()?, 1));
        }
    }
    let end = text.find(|c: char| !c.is_ascii_digit() && c != '.');
    let (number, suffix) = text.split_at(end.unwrap_or(text.len()));
    let (integer, decimals) = number.split_once('.').unwrap_or((number, ""));
    let digits: u128 = format!("{integer}{decimals}").parse().ok()?;
    let (multiplier, divisor) = scale(suffix.trim_start())?;
    let decimals = 10_u128.checked_pow(decimals.len().try_into().ok()?)?;
    Some((
        digits.checked_mul(multiplier)?,
        divisor.checked_mul(decimals)?,
    ))
}

/// The multiplier and divisor that a suffix or an exponent stands for. The suffix `m` is refused,
/// because Kubernetes reads `512m` as thousandths and the JVM as mebibytes.
fn scale(suffix: &str) -> Option<(u128, u128)> {
    let (prefix, base) = match suffix.strip_suffix('i') {
        Some(prefix) => (prefix, 1024_u128),
        None if suffix.is_empty() => return Some((1, 1)),
        None if suffix == "k" => ("K", 1000),
        None => (suffix, 1000),
    };
    if let Some((power, _)) = (1..).zip(PREFIXES).find(|(_, known)| *known == prefix) {
        return Some((base.pow(power), 1));
    }
    let exponent: i32 = suffix.strip_prefix(['e', 'E'])?.parse().ok()?;
    let power = 10_u128.checked_pow(exponent.unsigned_abs())?;
    Some(if exponent < 0 { (1, power) } else { (power, 1) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_are_exact_and_whole() {
        for text in ["1000000", "1_000_000", "1e+06", "1E6", "1000000.0", "1M"] {
            assert_eq!(count(text), Some(1_000_000), "{text}");
        }
        assert_eq!(count("9.007199254740993e+15"), Some(9_007_199_254_740_993));
        assert_eq!(count("0x10"), Some(16));
        for text in [
            "", ".", "-1", "1.5", "1e-1", "1e99", "1,000", "1.2.3", "2e19",
        ] {
            assert_eq!(count(text), None, "{text}");
        }
    }

    #[test]
    fn sizes_have_binary_and_decimal_prefixes() {
        for (text, expected) in [
            ("1.048576e+06", 1 << 20),
            ("512Mi", 512 << 20),
            ("1.5Gi", 3 << 29),
            ("1.1Gi", 1_181_116_007),
            ("64 KiB", 65_536),
            ("10GB", 10_000_000_000),
            ("500k", 500_000),
            ("0x1B", 27),
        ] {
            assert_eq!(bytes(text), Some(expected), "{text}");
        }
        for text in ["Gi", "512m", "1Gb", "1.5", "5s", "16Ei"] {
            assert_eq!(bytes(text), None, "{text}");
        }
    }

    #[test]
    fn durations_are_converted_to_the_unit() {
        let (millisecond, second) = (Duration::from_millis(1), Duration::from_secs(1));
        for text in ["5400", "5.4e+03", "1h30m", "1h30m0s", "1.5h", "90m"] {
            assert_eq!(duration(text, second), Some(5_400), "{text}");
        }
        assert_eq!(duration("2.5s", millisecond), Some(2_500));
        assert_eq!(duration("30d", second), Some(2_592_000));
        for text in ["", "h", "-1h", "500ms", "15M", "soon"] {
            assert_eq!(duration(text, second), None, "{text}");
        }
    }
}
