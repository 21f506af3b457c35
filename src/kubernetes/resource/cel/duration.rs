//! Parses durations: in the format of Go's `time.ParseDuration`, and in the looser one of a schema's `format: duration`.

use jiff::SignedDuration;

/// The maximum length of a duration's text. Parsing is slow for each unit, and Go writes at most 25 bytes.
const TEXT_BYTES_MAX: usize = 48;

fn is_in_number(c: char) -> bool {
    c.is_ascii_digit() || c == '.'
}

/// Whether [`parse_duration`] may have to read all of this text.
pub(super) fn may_be_duration(text: &str) -> bool {
    text.len() <= TEXT_BYTES_MAX && text.starts_with(|c| is_in_number(c) || c == '-' || c == '+')
}

/// Parses a duration such as `1h30m`, `-1.5s` or `300ms`; `None` if the text is invalid or too long.
pub(super) fn parse_duration(text: &str) -> Option<SignedDuration> {
    let is_negative = text.starts_with('-');
    let mut rest = text.strip_prefix(['-', '+']).unwrap_or(text);
    if rest == "0" {
        return Some(SignedDuration::ZERO);
    }
    let mut nanos = 0.0;
    if rest.is_empty() || !may_be_duration(text) {
        return None;
    }
    while !rest.is_empty() {
        let (number, after) = split_while(rest, is_in_number);
        let (unit, after) = split_while(after, |c| !is_in_number(c));
        let unit_nanos = match unit {
            "ns" => 1.0,
            // With the micro sign, and with the Greek letter mu.
            "us" | "µs" | "μs" => 1e3,
            "ms" => 1e6,
            "s" => 1e9,
            "m" => 6e10,
            "h" => 3.6e12,
            _ => return None,
        };
        nanos += number.parse::<f64>().ok()? * unit_nanos;
        rest = after;
    }
    let nanos = if is_negative { -nanos } else { nanos };
    let fits_i64 = nanos.abs() < 9.2e18;
    fits_i64.then(|| SignedDuration::from_nanos(nanos as i64))
}

/// Parses a string with `format: duration`. Besides Go's format, it may have whole numbers with longer units or names,
/// such as `7d` or `3 hours`. As in Kubernetes, all other text between them is skipped.
pub(crate) fn parse_schema_duration(text: &str) -> Option<SignedDuration> {
    // The short names of each unit, the start of its long names, and its length.
    const UNITS: [(&[&str], &str, SignedDuration); 8] = [
        (&["ns"], "nano", SignedDuration::from_nanos(1)),
        (&["us", "µs"], "micro", SignedDuration::from_micros(1)),
        (&["ms"], "milli", SignedDuration::from_millis(1)),
        (&["s"], "sec", SignedDuration::from_secs(1)),
        (&["m"], "min", SignedDuration::from_mins(1)),
        (&["h", "hr"], "hour", SignedDuration::from_hours(1)),
        (&["d"], "day", SignedDuration::from_hours(24)),
        (&["w", "wk"], "week", SignedDuration::from_hours(7 * 24)),
    ];
    let in_go_format = parse_duration(text);
    if in_go_format.is_some() || text.len() > TEXT_BYTES_MAX {
        return in_go_format;
    }
    let (text, mut total_nanos) = (text.to_ascii_lowercase(), None::<i128>);
    let mut rest = text.as_str();
    while let Some(start) = rest.find(|c: char| c.is_ascii_digit()) {
        let (digits, after) = split_while(&rest[start..], |c| c.is_ascii_digit());
        let (name, after) =
            split_while(after.trim_start(), |c| c.is_ascii_alphabetic() || c == 'µ');
        let is_unit =
            |(short, long, _): &(&[&str], &str, _)| short.contains(&name) || name.starts_with(long);
        if let Some((.., unit)) = UNITS.into_iter().find(is_unit) {
            let count: i64 = digits.parse().ok()?;
            *total_nanos.get_or_insert(0) += i128::from(count) * unit.as_nanos();
        }
        rest = after;
    }
    Some(SignedDuration::from_nanos(
        i64::try_from(total_nanos?).unwrap_or(i64::MAX),
    ))
}

/// Splits a text before its first character that does not belong to the first part.
fn split_while(text: &str, belongs: impl Fn(char) -> bool) -> (&str, &str) {
    text.split_at(text.find(|c| !belongs(c)).unwrap_or(text.len()))
}
