//! Reads Kubernetes quantities, and the durations of backups.

/// The number of bytes in a quantity such as `10Gi`, `1.5G` or `1e9`, rounded up as Kubernetes does.
pub(crate) fn bytes(quantity: &str) -> Option<u64> {
    thousandths(quantity)?.div_ceil(1000).try_into().ok()
}

/// A quantity in thousandths of its unit, rounded up.
pub(crate) fn thousandths(quantity: &str) -> Option<u128> {
    let is_number = |c: char| c.is_ascii_digit() || c == '.';
    let quantity = quantity.trim_start_matches('+');
    let end = quantity.find(|c| !is_number(c)).unwrap_or(quantity.len());
    let (number, suffix) = quantity.split_at(end);
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    let digits: u128 = format!("{whole}{fraction}").parse().ok()?;
    let position = |units: [&'static str; 6]| (1..).zip(units).find(|(_, unit)| *unit == suffix);
    let binary = position(["Ki", "Mi", "Gi", "Ti", "Pi", "Ei"]);
    let decimal = position(["k", "M", "G", "T", "P", "E"]);
    let (shift, exponent): (i32, i32) = match (suffix, binary, decimal) {
        (_, Some((step, _)), _) => (10 * step, 0),
        (_, _, Some((step, _))) => (0, 3 * step),
        ("", ..) => (0, 0),
        ("m", ..) => (0, -3),
        _ => (0, suffix.strip_prefix(['e', 'E'])?.parse().ok()?),
    };
    let exponent = exponent.checked_sub(i32::try_from(fraction.len()).ok()? - 3)?;
    let value = digits.checked_mul(1 << shift)?;
    let scale = 10_u128.checked_pow(exponent.unsigned_abs())?;
    if exponent < 0 {
        Some(value.div_ceil(scale))
    } else {
        value.checked_mul(scale)
    }
}

/// The CRD's rules admit only durations that this can parse.
pub(crate) fn seconds(duration: &str) -> Option<u64> {
    chat_input::quantity::duration(duration, std::time::Duration::from_secs(1))
}

#[cfg(test)]
mod tests {
    use super::bytes;

    #[test]
    fn every_spelling_of_a_size_gives_its_bytes() {
        assert_eq!(bytes("10Gi"), Some(10 << 30));
        assert_eq!(bytes("1.5G"), Some(1_500_000_000));
        assert_eq!(bytes("1e9"), bytes("1000000000"));
        // The API server stores 1.1Gi in this form.
        assert_eq!(bytes("1181116006400m"), bytes("1.1Gi"));
        for wrong in ["", "Gi", "10GB", "-1Gi", "1e99"] {
            assert_eq!(bytes(wrong), None, "{wrong}");
        }
    }
}
