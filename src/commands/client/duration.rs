//! Reads and writes the durations of all commands' flags.

use std::time::Duration;

use jiff::SignedDuration;

const EXPECTED: &str = "expected a duration such as 500ms, 30s, 5m or 1h30m";
const SECONDS_PER_DAY: u64 = 24 * 3_600;
/// The units that jiff leaves to a calendar, in seconds.
const LONG_UNITS: [(char, u64); 2] = [('d', SECONDS_PER_DAY), ('y', 365 * SECONDS_PER_DAY)];

/// Parses a duration with its units, such as `0s`, `1m30s`, `90d` or `1y`.
pub fn parse(text: &str) -> Result<Duration, &'static str> {
    let long = LONG_UNITS.iter().find_map(|(unit, seconds)| {
        let count: u32 = text.strip_suffix(*unit)?.parse().ok()?;
        Some(Duration::from_secs(u64::from(count) * seconds))
    });
    let short = || Duration::try_from(text.parse::<SignedDuration>().ok()?).ok();
    long.or_else(short).ok_or(EXPECTED)
}

/// Like [`parse`], but refuses zero.
pub fn parse_positive(text: &str) -> Result<Duration, &'static str> {
    let duration = parse(text).ok().filter(|it| !it.is_zero());
    duration.ok_or("expected a duration above zero, such as 500ms, 30s, 5m or 1h30m")
}

/// Like [`parse`], and a plain number is seconds.
pub fn parse_limit(text: &str) -> Result<Duration, &'static str> {
    let seconds = text.parse().map(Duration::from_secs);
    seconds.or_else(|_| parse(text))
}

/// Writes a duration so that [`parse`] reads it, such as `1m30s`.
pub fn format(duration: Duration) -> String {
    let signed = SignedDuration::try_from(duration).unwrap_or(SignedDuration::MAX);
    format!("{signed:#}").replace(' ', "")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_has_a_unit_unless_it_is_a_limit() {
        for (text, seconds) in [("0s", 0), ("1m30s", 90), ("2h", 7_200), ("2d", 172_800)] {
            let duration = Duration::from_secs(seconds);
            assert_eq!(parse(text), Ok(duration), "{text}");
            assert_eq!(parse_limit(&seconds.to_string()), Ok(duration));
            assert_eq!(parse(&format(duration)), Ok(duration));
        }
        assert_eq!(format(Duration::from_secs(90)), "1m30s");
        assert!(parse("30").is_err());
        assert!(parse_positive("0s").is_err());
        for text in ["", "soon", "-5s", "-5", "d", "1.5d", "30 s ago"] {
            assert!(parse_limit(text).is_err(), "{text}");
        }
    }
}
