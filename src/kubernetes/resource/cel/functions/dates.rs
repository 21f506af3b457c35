//! CEL's functions for timestamps, such as `timestamp('2026-01-01T00:00:00Z').getFullYear('Europe/Berlin')`.

use jiff::tz::{Offset, TimeZone};
use jiff::{Timestamp, Zoned};

use crate::cron;
use crate::limits::truncated;

/// Calls the getter `name` (such as `getHours`) on a time. The time zone is `zone`, or UTC by default. Returns `None`
/// if there is no such getter.
pub(super) fn call_getter(
    name: &str,
    time: Timestamp,
    zone: Option<&str>,
) -> Option<Result<i64, String>> {
    let getter = getter(name)?;
    let zone = match zone.map(|text| (text, time_zone(text))) {
        None => TimeZone::UTC,
        Some((_, Some(zone))) => zone,
        Some((text, None)) => return Some(Err(format!("unknown time zone {}", truncated(text)))),
    };
    Some(Ok(getter(&time.to_zoned(zone))))
}

/// The getter with this name. It returns one part of a local time.
pub(super) fn getter(name: &str) -> Option<fn(&Zoned) -> i64> {
    Some(match name {
        "getFullYear" => |local| local.year().into(),
        // CEL counts months and days from 0, except in `getDate`, which counts from 1.
        "getMonth" => |local| i64::from(local.month()) - 1,
        "getDate" => |local| local.day().into(),
        "getDayOfMonth" => |local| i64::from(local.day()) - 1,
        "getDayOfWeek" => |local| local.weekday().to_sunday_zero_offset().into(),
        "getDayOfYear" => |local| i64::from(local.day_of_year()) - 1,
        "getHours" => |local| local.hour().into(),
        "getMinutes" => |local| local.minute().into(),
        "getSeconds" => |local| local.second().into(),
        "getMilliseconds" => |local| local.millisecond().into(),
        _ => return None,
    })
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
