//! The extra evaluation steps of expensive calls. A call is expensive if its result is larger than its arguments, or if
//! it takes longer than the size of its arguments suggests.
//!
//! `tests/manual/attacks/run cel` measures whether each function costs enough.

use super::super::steps::Steps;
use super::super::value::Val;
use super::dates;

/// The cost of a call with a time zone, such as `getHours('Europe/Berlin')`. Each call parses the zone's rules.
const TIME_ZONE_STEPS: usize = 1_000;
/// The cost of formatting a double with a fixed number of digits, which takes up to 30 µs.
const DOUBLE_STEPS: usize = 1_000;
/// The cost of parsing a URL, for each byte.
const URL_STEPS_PER_BYTE: usize = 4;
/// The cost of parsing or writing a time, a duration, a quantity or a double.
const CONVERSION_STEPS: usize = 20;
/// The functions that go through a string one character after the other. That takes as long as building the string.
const SCANNING_FUNCTIONS: [&str; 12] = [
    "bytes",
    "charAt",
    "contains",
    "format",
    "indexOf",
    "lastIndexOf",
    "replace",
    "reverse",
    "split",
    "strings.quote",
    "substring",
    "trim",
];

/// Spends the extra steps of a call, if it has any. Call it before the function runs.
pub(super) fn spend_in_advance(
    name: &str,
    arguments: &[Val<'_>],
    steps: &mut Steps<'_>,
) -> Result<(), String> {
    if let [Val::Text(text), ..] = arguments {
        if SCANNING_FUNCTIONS.contains(&name) {
            steps.spend_on_text(text.len())?;
        } else if matches!(name, "duration" | "timestamp" | "quantity" | "isQuantity")
            || dates::getter(name).is_some()
        {
            steps.spend(CONVERSION_STEPS)?;
        }
    }
    match (name, arguments) {
        ("split", [Val::Text(text), Val::Text(separator), ..]) => {
            steps.spend_on_items(text.matches(&**separator).count())
        }
        ("replace", [Val::Text(text), Val::Text(from), Val::Text(to), ..]) => {
            let matches = text.matches(&**from).count();
            steps.spend(matches)?;
            steps.spend_on_text(text.len() + matches.saturating_mul(to.len()))
        }
        ("join", [list, Val::Text(separator)]) => {
            let items = list.size().unwrap_or_default();
            steps.spend_on_text(items.saturating_mul(separator.len()))
        }
        ("format", [Val::Text(text), values]) => {
            // The weight estimates the size of the values. Each unit of weight produces at most 32 characters.
            steps.spend_on_text(steps.weight(values).saturating_mul(32) + text.len())?;
            steps.spend(count_doubles(values) * DOUBLE_STEPS)
        }
        ("url" | "isURL", [Val::Text(text), ..]) => steps.spend(text.len() * URL_STEPS_PER_BYTE),
        (
            "getEscapedPath" | "getHost" | "getHostname" | "getPort" | "getQuery" | "getScheme",
            [url],
        ) => steps.spend(url.as_url().map_or(0, str::len) * URL_STEPS_PER_BYTE),
        ("validate", [_, Val::Text(text)]) => steps.spend(CONVERSION_STEPS + text.len()),
        ("string", [Val::Double(_) | Val::Time(_) | Val::Duration(_)]) => {
            steps.spend(CONVERSION_STEPS)
        }
        ("optional.unwrap" | "unwrapOpt", [list]) => {
            steps.spend_on_items(list.size().unwrap_or_default())
        }
        ("jsonpatch.escapeKey", [Val::Text(text)]) => {
            steps.spend(text.matches(['~', '/']).count())?;
            steps.spend_on_text(2 * text.len())
        }
        ("strings.quote", [Val::Text(text), ..]) => steps.spend_on_text(2 * text.len()),
        ("sets.contains" | "sets.intersects" | "sets.equivalent", [a, b]) => {
            let item_count = b.size().unwrap_or_default();
            steps.spend(item_count.saturating_mul(steps.weight(a)))
        }
        (_, [Val::Time(_) | Val::Text(_), Val::Text(_), ..]) if dates::getter(name).is_some() => {
            steps.spend(TIME_ZONE_STEPS)
        }
        _ => Ok(()),
    }
}

/// The number of doubles in a value, at any depth.
fn count_doubles(value: &Val<'_>) -> usize {
    let entries = value.entries().into_iter().flatten();
    let in_map = entries.flat_map(|(key, value)| [key, value]);
    let inner = value.items().into_iter().flatten().chain(in_map);
    let inner_count: usize = inner.map(|value| count_doubles(&value)).sum();
    inner_count + usize::from(matches!(value, Val::Double(_)))
}
