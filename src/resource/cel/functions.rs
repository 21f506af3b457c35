//! The functions that expressions may call: CEL's own and Kubernetes' libraries.
//! <https://kubernetes.io/docs/reference/using-api/cel/>

mod costs;
mod dates;
mod format;
mod net;

use std::cmp::Ordering;
use std::net::IpAddr;
use std::rc::Rc;

use jiff::Timestamp;

use super::authorizer;
use super::duration::parse_duration;
use super::steps::Steps;
use super::value::{Val, no_overload};
use crate::custom::pattern::Patterns;
use crate::limits::truncated;
use crate::schema::quantity::Quantity;
use crate::urls;
use net::{call_on_url, cidr_contains, masked, parse_cidr};

/// The maximum length in bytes of a text that is searched with a regular expression compiled at run time.
const SEARCHED_BYTES_MAX: usize = 16 * 1024;
/// The cost in evaluation steps of compiling a regular expression at run time, which takes up to a millisecond.
const COMPILE_PATTERN_STEPS: usize = 10_000;
/// The additional cost for each byte of such a regular expression.
const COMPILE_STEPS_PER_BYTE: usize = 8;

type EvalResult<'a> = Result<Val<'a>, String>;

/// The names of all functions except those of `authorizer`. A method call `a.f(b)` is treated as `f(a, b)`.
const NAMES: &[&str] = &[
    "asInteger",
    "charAt",
    "cidr",
    "compareTo",
    "contains",
    "containsCIDR",
    "containsIP",
    "double",
    "duration",
    "dyn",
    "endsWith",
    "family",
    "find",
    "findAll",
    "format",
    "getDate",
    "getDayOfMonth",
    "getDayOfWeek",
    "getDayOfYear",
    "getEscapedPath",
    "getFullYear",
    "getHost",
    "getHostname",
    "getHours",
    "getMilliseconds",
    "getMinutes",
    "getMonth",
    "getPort",
    "getScheme",
    "getSeconds",
    "hasValue",
    "indexOf",
    "int",
    "ip",
    "isCIDR",
    "isGreaterThan",
    "isIP",
    "isInteger",
    "isLessThan",
    "isLoopback",
    "isQuantity",
    "isSorted",
    "isURL",
    "isUnspecified",
    "join",
    "jsonpatch.escapeKey",
    "lastIndexOf",
    "lowerAscii",
    "masked",
    "matches",
    "math.greatest",
    "math.least",
    "max",
    "min",
    "optional.none",
    "optional.of",
    "optional.ofNonZeroValue",
    "or",
    "orValue",
    "prefixLength",
    "quantity",
    "replace",
    "reverse",
    "sets.contains",
    "sets.equivalent",
    "sets.intersects",
    "sign",
    "size",
    "split",
    "startsWith",
    "string",
    "substring",
    "sum",
    "timestamp",
    "trim",
    "type",
    "uint",
    "upperAscii",
    "url",
    "value",
];

pub(super) fn exists(name: &str) -> bool {
    NAMES.contains(&name) || authorizer::METHOD_NAMES.contains(&name)
}

/// Calls a function. The caller has already spent the steps for the arguments, but not the steps for the result.
///
/// Each `call_on_…` helper returns `None` if it has no function with this name for these argument types.
pub(super) fn call<'a>(name: &str, arguments: &[Val<'a>], steps: &mut Steps<'_>) -> EvalResult<'a> {
    costs::spend_in_advance(name, arguments, steps)?;
    let result = match arguments {
        [] => (name == "optional.none").then_some(Ok(Val::Optional(None))),
        [Val::Text(text), rest @ ..] => {
            call_on_text(name, text, rest, steps).or_else(|| call_on_time_string(name, text, rest))
        }
        [Val::AuthzValue(authz), rest @ ..] => authz.call(name, rest, steps),
        [target, rest @ ..] => {
            call_on_list(name, target, rest).or_else(|| call_on_other(name, target, rest))
        }
    };
    let result = result.or_else(|| call_on_any(name, arguments));
    result.unwrap_or_else(|| Err(no_overload(name, &arguments.iter().collect::<Vec<_>>())))
}

/// Calls a time function on a string, because Kubernetes objects store `date-time` and `duration` fields as strings.
fn call_on_time_string<'a>(name: &str, text: &str, rest: &[Val<'a>]) -> Option<EvalResult<'a>> {
    // All functions of durations are functions of times too.
    dates::getter(name)?;
    let time = text.parse().ok().map(Val::Time);
    let time = time.or_else(|| parse_duration(text).map(Val::Duration))?;
    call_on_other(name, &time, rest)
}

/// The result of `indexOf` or `lastIndexOf`: the index, or -1 if nothing was found.
fn index_value<'a>(index: Option<usize>) -> Val<'a> {
    Val::Int(index.map_or(-1, |index| index as i64))
}

/// Functions for all types.
fn call_on_any<'a>(name: &str, arguments: &[Val<'a>]) -> Option<EvalResult<'a>> {
    let first = arguments.first()?;
    let type_error = || Err(no_overload(name, &arguments.iter().collect::<Vec<_>>()));
    Some(match name {
        "size" => first
            .size()
            .map_or_else(type_error, |size| Ok(Val::Int(size as i64))),
        "dyn" => Ok(first.clone()),
        "type" => Ok(Val::Type(first.type_name())),
        "optional.of" => Ok(Val::Optional(Some(Rc::new(first.clone())))),
        "optional.ofNonZeroValue" => {
            let is_zero = first.size() == Some(0)
                || first.double() == Some(0.0)
                || matches!(first, Val::Null | Val::Bool(false));
            Ok(Val::Optional((!is_zero).then(|| Rc::new(first.clone()))))
        }
        "math.greatest" | "math.least" | "max" | "min" => {
            let all = match arguments {
                [only] => only.items().unwrap_or_else(|| vec![only.clone()]),
                values => values.to_vec(),
            };
            min_or_max(&all, name.ends_with("greatest") || name == "max")
                .map_or_else(type_error, Ok)
        }
        "string" => text_of(first).map_or_else(type_error, |text| Ok(Val::text(text))),
        "int" => match first {
            Val::Int(number) => Ok(Val::Int(*number)),
            Val::Uint(number) => i64::try_from(*number)
                .map(Val::Int)
                .map_err(|_| "integer overflow".to_owned()),
            // 9.2e18 is a little less than `i64::MAX`.
            Val::Double(number) if number.abs() < 9.2e18 => Ok(Val::Int(*number as i64)),
            Val::Time(time) => Ok(Val::Int(time.as_second())),
            _ => type_error(),
        },
        "uint" => match first {
            Val::Uint(number) => Ok(Val::Uint(*number)),
            Val::Int(number) => u64::try_from(*number)
                .map(Val::Uint)
                .map_err(|_| "integer overflow".to_owned()),
            _ => type_error(),
        },
        "double" => first
            .double()
            .map_or_else(type_error, |number| Ok(Val::Double(number))),
        // `parse_from_text` has already handled a string argument. Any other argument is returned unchanged.
        "duration" | "timestamp" | "quantity" | "ip" | "cidr" | "url" if arguments.len() == 1 => {
            Ok(first.clone())
        }
        _ => return None,
    })
}

fn min_or_max<'a>(all: &[Val<'a>], wants_max: bool) -> Option<Val<'a>> {
    let mut best = all.first()?.clone();
    for value in &all[1..] {
        let order = value.order(&best)?;
        let is_better = if wants_max {
            order.is_gt()
        } else {
            order.is_lt()
        };
        if is_better {
            best = value.clone();
        }
    }
    Some(best)
}

/// Converts a value as CEL's function `string` does; `None` for a string, and for values without a text form.
fn text_of(value: &Val<'_>) -> Option<String> {
    Some(match value {
        Val::Bool(value) => value.to_string(),
        Val::Int(value) => value.to_string(),
        Val::Uint(value) => value.to_string(),
        Val::Double(value) => value.to_string(),
        Val::Bytes(bytes) => String::from_utf8(bytes.to_vec()).ok()?,
        Val::Time(time) => time.to_string(),
        Val::Duration(duration) => format!("{}s", duration.as_secs_f64()),
        Val::Ip(address) => address.to_string(),
        Val::Cidr(address, prefix_len) => format!("{address}/{prefix_len}"),
        Val::Url(url) => url.to_string(),
        _ => return None,
    })
}

/// Functions whose first argument is the string `text`. `rest` holds the remaining arguments.
fn call_on_text<'a>(
    name: &str,
    text: &str,
    rest: &[Val<'a>],
    steps: &mut Steps<'_>,
) -> Option<EvalResult<'a>> {
    let other = match rest.first() {
        Some(Val::Text(other)) => Some(&**other),
        _ => None,
    };
    let int_arg = |at: usize| match rest.get(at) {
        Some(Val::Int(number)) => usize::try_from(*number).ok(),
        _ => None,
    };
    let slice = |from: usize, to: Option<usize>| -> Option<String> {
        let all: Vec<char> = text.chars().collect();
        Some(all.get(from..to.unwrap_or(all.len()))?.iter().collect())
    };
    let bad_index = || "index out of range".to_owned();
    let char_index = |at: Option<usize>| index_value(at.map(|at| text[..at].chars().count()));
    Some(Ok(match (name, other) {
        ("contains", Some(other)) => Val::Bool(text.contains(other)),
        ("startsWith", Some(other)) => Val::Bool(text.starts_with(other)),
        ("endsWith", Some(other)) => Val::Bool(text.ends_with(other)),
        ("indexOf", Some(other)) => char_index(text.find(other)),
        ("lastIndexOf", Some(other)) => char_index(text.rfind(other)),
        ("matches" | "find" | "findAll", Some(pattern)) => {
            return Some(search_with_regex(name, text, pattern, int_arg(1), steps));
        }
        ("format", _) => return Some(format::format(text, &rest.first()?.items()?).map(Val::text)),
        ("split", Some(separator)) => {
            let parts: Vec<Val<'a>> = match int_arg(1) {
                Some(0) => Vec::new(),
                Some(limit) => text.splitn(limit, separator).map(Val::text).collect(),
                None if separator.is_empty() => {
                    text.chars().map(|c| Val::text(c.to_string())).collect()
                }
                None => text.split(separator).map(Val::text).collect(),
            };
            Val::list(parts)
        }
        ("replace", Some(from)) => {
            let Some(Val::Text(to)) = rest.get(1) else {
                return None;
            };
            let limit = int_arg(2).unwrap_or(usize::MAX);
            Val::text(text.replacen(from, to, limit))
        }
        ("lowerAscii", _) => Val::text(text.to_ascii_lowercase()),
        ("jsonpatch.escapeKey", _) => Val::text(text.replace('~', "~0").replace('/', "~1")),
        ("upperAscii", _) => Val::text(text.to_ascii_uppercase()),
        ("trim", _) => Val::text(text.trim()),
        ("reverse", _) => Val::text(text.chars().rev().collect::<String>()),
        ("charAt", _) => {
            let at = int_arg(0)?;
            return Some(slice(at, Some(at + 1)).map(Val::text).ok_or_else(bad_index));
        }
        ("substring", _) => {
            return Some(
                slice(int_arg(0)?, int_arg(1))
                    .map(Val::text)
                    .ok_or_else(bad_index),
            );
        }
        _ => return parse_from_text(name, text),
    }))
}

/// Functions that parse a value from a string.
fn parse_from_text<'a>(name: &str, text: &str) -> Option<EvalResult<'a>> {
    Some(Ok(match name {
        "string" => Val::text(text),
        "int" => {
            return Some(
                text.parse()
                    .map(Val::Int)
                    .map_err(|_| format!("{:?} is not an int", truncated(text))),
            );
        }
        "double" => {
            return Some(
                text.parse()
                    .map(Val::Double)
                    .map_err(|_| format!("{:?} is not a double", truncated(text))),
            );
        }
        "duration" => {
            let value = parse_duration(text).map(Val::Duration);
            return Some(or_parse_error(name, text, value));
        }
        "timestamp" => {
            return Some(or_parse_error(
                name,
                text,
                text.parse::<Timestamp>().ok().map(Val::Time),
            ));
        }
        "quantity" => {
            return Some(or_parse_error(
                name,
                text,
                Quantity::parse(text).ok().map(Val::Quantity),
            ));
        }
        "isQuantity" => Val::Bool(Quantity::parse(text).is_ok()),
        "ip" => return Some(or_parse_error(name, text, text.parse().ok().map(Val::Ip))),
        "isIP" => Val::Bool(text.parse::<IpAddr>().is_ok()),
        "cidr" => {
            return Some(or_parse_error(
                name,
                text,
                parse_cidr(text).map(|(address, prefix_len)| Val::Cidr(address, prefix_len)),
            ));
        }
        "isCIDR" => Val::Bool(parse_cidr(text).is_some()),
        "url" => return Some(or_parse_error(name, text, parse_url(text))),
        "isURL" => Val::Bool(parse_url(text).is_some()),
        _ => return None,
    }))
}

fn or_parse_error<'a>(type_name: &str, text: &str, value: Option<Val<'a>>) -> EvalResult<'a> {
    value.ok_or_else(|| format!("{:?} is not a {type_name}", truncated(text)))
}

fn parse_url<'a>(text: &str) -> Option<Val<'a>> {
    urls::parse(text).ok().map(|url| Val::Url(Rc::new(url)))
}

/// Compiles a regular expression at run time and searches a text with it. This function is not used for `matches` with
/// a literal pattern, because the parser compiles such a pattern.
fn search_with_regex<'a>(
    name: &str,
    text: &str,
    pattern: &str,
    limit: Option<usize>,
    steps: &mut Steps<'_>,
) -> EvalResult<'a> {
    if text.len() > SEARCHED_BYTES_MAX || pattern.len() > SEARCHED_BYTES_MAX {
        return Err("the text is too long to be searched".to_owned());
    }
    steps.spend(COMPILE_PATTERN_STEPS + pattern.len() * COMPILE_STEPS_PER_BYTE)?;
    let pattern = Patterns::default().compile(pattern)?;
    steps.spend_on_regex(pattern.max_steps(text))?;
    Ok(match name {
        "find" => Val::text(pattern.find(text)),
        "findAll" => {
            let mut found = Vec::new();
            for range in pattern.find_all(text).take(limit.unwrap_or(usize::MAX)) {
                // The next search may read all of the remaining text, even for a short match.
                steps.spend_on_regex(pattern.max_steps(&text[range.end..]))?;
                found.push(Val::text(&text[range]));
            }
            steps.spend_on_items(found.len())?;
            Val::list(found)
        }
        _ => Val::Bool(pattern.matches(text)),
    })
}

fn call_on_list<'a>(name: &str, target: &Val<'a>, rest: &[Val<'a>]) -> Option<EvalResult<'a>> {
    let items = target.items()?;
    let other = || rest.first()?.items();
    let is_in = |value: &Val<'a>, items: &[Val<'a>]| items.iter().any(|item| item.equals(value));
    let is_subset =
        |subset: &[Val<'a>], set: &[Val<'a>]| subset.iter().all(|value| is_in(value, set));
    Some(Ok(match name {
        "sets.contains" => Val::Bool(is_subset(&other()?, &items)),
        "sets.intersects" => Val::Bool(other()?.iter().any(|value| is_in(value, &items))),
        "sets.equivalent" => {
            let other = other()?;
            Val::Bool(is_subset(&other, &items) && is_subset(&items, &other))
        }
        "isSorted" => {
            let is_in_order =
                |pair: &[Val<'a>]| pair[0].order(&pair[1]).is_some_and(Ordering::is_le);
            Val::Bool(items.windows(2).all(is_in_order))
        }
        "sum" => {
            if let Some(integers) = items
                .iter()
                .map(|item| {
                    if let Val::Int(n) = item {
                        Some(*n)
                    } else {
                        None
                    }
                })
                .collect::<Option<Vec<_>>>()
            {
                let sum = integers.into_iter().try_fold(0_i64, i64::checked_add);
                return Some(
                    sum.map(Val::Int)
                        .ok_or_else(|| "integer overflow".to_owned()),
                );
            }
            let numbers: Option<Vec<f64>> = items.iter().map(Val::double).collect();
            Val::Double(numbers?.iter().sum())
        }
        "indexOf" => index_value(
            items
                .iter()
                .position(|item| rest.first().is_some_and(|r| item.equals(r))),
        ),
        "lastIndexOf" => index_value(
            items
                .iter()
                .rposition(|item| rest.first().is_some_and(|r| item.equals(r))),
        ),
        "reverse" => Val::list(items.into_iter().rev().collect()),
        "join" => {
            let separator = match rest.first() {
                Some(Val::Text(separator)) => separator.to_string(),
                _ => String::new(),
            };
            let text = |item: &Val<'a>| {
                if let Val::Text(text) = item {
                    Some(text.to_string())
                } else {
                    None
                }
            };
            let texts: Option<Vec<String>> = items.iter().map(text).collect();
            Val::text(texts?.join(&separator))
        }
        _ => return None,
    }))
}

/// Functions for quantities, IP addresses, CIDR ranges, URLs, times, durations and optional values.
fn call_on_other<'a>(name: &str, target: &Val<'a>, rest: &[Val<'a>]) -> Option<EvalResult<'a>> {
    let order = || target.order(rest.first()?);
    Some(Ok(match (target, name) {
        (Val::Quantity(_), "compareTo") => Val::Int(order()? as i64),
        (Val::Quantity(_), "isGreaterThan") => Val::Bool(order()?.is_gt()),
        (Val::Quantity(_), "isLessThan") => Val::Bool(order()?.is_lt()),
        (Val::Quantity(quantity), "isInteger") => Val::Bool(quantity.is_whole()),
        (Val::Quantity(quantity), "asInteger") => {
            Val::Int(i64::try_from(quantity.value()).unwrap_or(i64::MAX))
        }
        (Val::Quantity(quantity), "sign") => {
            let positive = i64::from(*quantity != Quantity::default());
            Val::Int(if quantity.is_negative() { -1 } else { positive })
        }
        (Val::Ip(address), "family") => Val::Int(if address.is_ipv4() { 4 } else { 6 }),
        (Val::Ip(address), "isLoopback") => Val::Bool(address.is_loopback()),
        (Val::Ip(address), "isUnspecified") => Val::Bool(address.is_unspecified()),
        (Val::Cidr(_, prefix_len), "prefixLength") => Val::Int((*prefix_len).into()),
        (Val::Cidr(address, _), "ip") => Val::Ip(*address),
        (Val::Cidr(address, len), "masked") => Val::Cidr(masked(*address, *len), *len),
        (Val::Cidr(address, prefix_len), "containsIP") => {
            let other = match rest.first()? {
                Val::Ip(other) => *other,
                Val::Text(text) => text.parse().ok()?,
                _ => return None,
            };
            Val::Bool(cidr_contains(*address, *prefix_len, other))
        }
        (Val::Cidr(address, prefix_len), "containsCIDR") => {
            let (other, other_len) = match rest.first()? {
                Val::Cidr(other, prefix_len) => (*other, *prefix_len),
                Val::Text(text) => parse_cidr(text)?,
                _ => return None,
            };
            Val::Bool(other_len >= *prefix_len && cidr_contains(*address, *prefix_len, other))
        }
        (Val::Url(url), _) => return call_on_url(name, url).map(Ok),
        (Val::Time(time), _) => {
            let zone = match rest.first() {
                Some(Val::Text(zone)) => Some(&**zone),
                _ => None,
            };
            return dates::call_getter(name, *time, zone).map(|part| part.map(Val::Int));
        }
        (Val::Duration(duration), "getMilliseconds") => {
            Val::Int(i64::try_from(duration.as_millis()).unwrap_or(i64::MAX))
        }
        (Val::Duration(duration), "getSeconds") => Val::Int(duration.as_secs()),
        (Val::Duration(duration), "getMinutes") => Val::Int(duration.as_secs() / 60),
        (Val::Duration(duration), "getHours") => Val::Int(duration.as_secs() / 3_600),
        (Val::Optional(value), "hasValue") => Val::Bool(value.is_some()),
        (Val::Optional(value), "value") => {
            return Some(
                value
                    .as_deref()
                    .cloned()
                    .ok_or_else(|| "the optional value is absent".to_owned()),
            );
        }
        (Val::Optional(value), "orValue") => value.as_deref().or(rest.first())?.clone(),
        (Val::Optional(value), "or") => {
            if value.is_some() {
                target.clone()
            } else {
                rest.first()?.clone()
            }
        }
        _ => return None,
    }))
}
