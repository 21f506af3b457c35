//! Formats times for API objects (`meta/v1 Time`: RFC 3339 in UTC, in whole seconds), and ages for kubectl's tables.

use jiff::Timestamp;
use serde_json::Value;

/// The time without its fraction of a second.
pub fn whole_second(time: Timestamp) -> Timestamp {
    Timestamp::from_second(time.as_second())
        .expect("a valid time is still valid without its fraction")
}

/// The time as text: `2026-01-01T00:00:00Z`.
pub fn text(time: Timestamp) -> String {
    whole_second(time).to_string()
}

/// Formats the duration from `time` (RFC 3339) to `now`. Returns `<unknown>` if `time` is not a valid time.
pub(crate) fn since(time: &Value, now: Timestamp) -> String {
    let start: Option<Timestamp> = time.as_str().and_then(|text| text.parse().ok());
    start.map_or_else(
        || "<unknown>".to_owned(),
        |start| duration(now.as_second() - start.as_second()),
    )
}

/// Formats a duration as kubectl does, with one or two units: `90s`, `5m30s`, `45m`, `2d3h`.
pub fn duration(seconds: i64) -> String {
    const MINUTE: i64 = 60;
    const HOUR: i64 = 60 * MINUTE;
    const DAY: i64 = 24 * HOUR;
    const YEAR: i64 = 365 * DAY;
    let in_two_units = |unit: i64, suffix: &str, small_unit: i64, small_suffix: &str| match seconds
        % unit
        / small_unit
    {
        0 => format!("{}{suffix}", seconds / unit),
        small_count => format!("{}{suffix}{small_count}{small_suffix}", seconds / unit),
    };
    // The thresholds are 2 and 10 minutes, 3, 8 and 48 hours, 8 days, and 2 and 8 years.
    // A duration of -1 second is shown as `0s`, because clocks may differ slightly.
    match seconds {
        ..-1 => "<invalid>".to_owned(),
        -1..0 => "0s".to_owned(),
        0..120 => format!("{seconds}s"),
        120..600 => in_two_units(MINUTE, "m", 1, "s"),
        600..10_800 => format!("{}m", seconds / MINUTE),
        10_800..28_800 => in_two_units(HOUR, "h", MINUTE, "m"),
        28_800..172_800 => format!("{}h", seconds / HOUR),
        172_800..691_200 => in_two_units(DAY, "d", HOUR, "h"),
        691_200..63_072_000 => format!("{}d", seconds / DAY),
        63_072_000..252_288_000 => in_two_units(YEAR, "y", DAY, "d"),
        _ => format!("{}y", seconds / YEAR),
    }
}
