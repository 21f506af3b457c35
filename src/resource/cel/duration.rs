//! Parses durations in the format of Go's `time.ParseDuration`.

use jiff::SignedDuration;

/// The maximum length of a duration's text. Parsing is slow for each unit, and Go writes at most 25 bytes.
const TEXT_BYTES_MAX: usize = 48;

/// Parses a duration such as `1h30m`, `-1.5s` or `300ms`; `None` if the text is invalid or too long.
pub(crate) fn parse_duration(text: &str) -> Option<SignedDuration> {
    // Each unit with its length in nanoseconds. `µs` is listed twice: with the micro sign, and with the Greek letter
    // mu.
    const UNITS: [(&str, f64); 8] = [
        ("ns", 1.0),
        ("us", 1e3),
        ("µs", 1e3),
        ("μs", 1e3),
        ("ms", 1e6),
        ("s", 1e9),
        ("m", 6e10),
        ("h", 3.6e12),
    ];
    let is_negative = text.starts_with('-');
    let mut rest = text.strip_prefix(['-', '+']).unwrap_or(text);
    if rest == "0" {
        return Some(SignedDuration::ZERO);
    }
    let mut nanos = 0.0;
    if rest.is_empty() || text.len() > TEXT_BYTES_MAX {
        return None;
    }
    while !rest.is_empty() {
        let number_end = rest.find(|c: char| !c.is_ascii_digit() && c != '.')?;
        let number: f64 = rest[..number_end].parse().ok()?;
        let unit_and_rest = &rest[number_end..];
        let (name, unit_nanos) = UNITS.into_iter().find(|(name, _)| {
            let after = unit_and_rest.strip_prefix(name);
            after.is_some_and(|after| {
                after.is_empty() || after.starts_with(|c: char| c.is_ascii_digit())
            })
        })?;
        nanos += number * unit_nanos;
        rest = &unit_and_rest[name.len()..];
    }
    let nanos = if is_negative { -nanos } else { nanos };
    let fits_i64 = nanos.abs() < 9.2e18;
    fits_i64.then(|| SignedDuration::from_nanos(nanos as i64))
}
