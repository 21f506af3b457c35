//! CEL's functions for timestamps, such as `timestamp('2026-01-01T00:00:00Z').getFullYear('Europe/Berlin')`.

use jiff::Timestamp;
use jiff::tz::{Offset, TimeZone};

use crate::resource::cron;
use crate::resource::limits::truncated;

/// Calls the getter `name` (such as `getHours`) on a time. The time zone is `zone`, or UTC by default. Returns `None`
/// if there is no such getter.
pub(super) fn call_getter(
    name: &str,
    time: Timestamp,
    zone: Option<&str>,
) -> Option<Result<i64, String>> {
    let zone = match zone.map(|text| (text, time_zone(text))) {
        None => TimeZone::UTC,
        Some((_, Some(zone))) => zone,
        Some((text, None)) => return Some(Err(format!("unknown time zone {}", truncated(text)))),
    };
    let local = time.to_zoned(zone);
    Some(Ok(match name {
        "getFullYear" => local.year().into(),
        // CEL counts months and days from 0, except in `getDate`, which counts from 1.
        "getMonth" => i64::from(local.month()) - 1,
        "getDate" => local.day().into(),
        "getDayOfMonth" => i64::from(local.day()) - 1,
        "getDayOfWeek" => local.weekday().to_sunday_zero_offset().into(),
        "getDayOfYear" => i64::from(local.day_of_year()) - 1,
        "getHours" => local.hour().into(),
        "getMinutes" => local.minute().into(),
        "getSeconds" => local.second().into(),
        "getMilliseconds" => local.millisecond().into(),
        _ => return None,
    }))
}

/// Finds a time zone by its name (`Europe/Berlin`) or its offset from UTC (`-08:00`, `02:30`).
fn time_zone(name: &str) -> Option<TimeZone> {
    let Some((hours, minutes)) = name.split_once(':') else {
        return cron::time_zone(name);
    };
    let sign = if hours.starts_with('-') { -1 } else { 1 };
    let hours: i32 = hours.trim_start_matches(['-', '+']).parse().ok()?;
    let minutes: i32 = minutes.parse().ok()?;
    let seconds = hours
        .checked_mul(3_600)?
        .checked_add(minutes.checked_mul(60)?)?;
    let offset = Offset::from_seconds(sign * seconds).ok()?;
    Some(TimeZone::fixed(offset))
}
