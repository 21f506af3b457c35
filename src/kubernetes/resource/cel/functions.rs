//! The functions that expressions may call: CEL's own and Kubernetes' libraries.
//! <https://kubernetes.io/docs/reference/using-api/cel/>

mod costs;
mod dates;
mod format;
mod named_formats;
mod net;
mod strings;
mod versions;

use std::cmp::Ordering;
use std::rc::Rc;

use jiff::{SignedDuration, Timestamp};

use super::arithmetic::{arithmetic, overflow};
use super::duration::parse_duration;
use super::expression::Operator;
use super::steps::Steps;
use super::text::Text;
use super::value::{Val, no_overload};
use crate::custom::formats::{self, uri::Uri};
use crate::limits::truncated;
use crate::schema::quantity::Quantity;
use net::{call_on_ip, call_on_url, cidr_contains, masked, parse_cidr, parse_ip};
use strings::call_on_text;
pub(super) use strings::search;

/// The functions whose second argument is a regular expression.
pub(super) const SEARCHES: [&str; 3] = ["matches", "find", "findAll"];

type EvalResult<'a> = Result<Val<'a>, String>;

/// Calls a function. The caller has already spent the steps for the arguments, but not the steps for the result.
///
/// Each `call_on_…` helper returns `None` if it has no function with this name for these argument types.
pub(super) fn call<'a>(name: &str, arguments: &[Val<'a>], steps: &mut Steps<'_>) -> EvalResult<'a> {
    costs::spend_in_advance(name, arguments, steps)?;
    let result = match arguments {
        [] => match name.strip_prefix("format.") {
            Some(format) => named_formats::find(format).map(Ok),
            None => (name == "optional.none").then_some(Ok(Val::Optional(None))),
        },
        [Val::Text(text), rest @ ..] => call_on_text(name, text, rest, steps)
            .or_else(|| parse_from_text(name, text, rest))
            .or_else(|| call_on_time_string(name, text, rest)),
        [Val::AuthzValue(authz), rest @ ..] => authz.call(name, rest, steps),
        [target, rest @ ..] => {
            call_on_list(name, target, rest).or_else(|| call_on_other(name, target, rest))
        }
    };
    let result = result.or_else(|| call_on_any(name, arguments));
    result.unwrap_or_else(|| Err(no_overload(name, &arguments.iter().collect::<Vec<_>>())))
}

/// Calls a time function on a string, because without a schema, a time or a duration in an object is a string.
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
                || matches!(first, Val::Null | Val::Bool(false))
                || matches!(first, Val::Duration(duration) if duration.is_zero());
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
            Val::Uint(number) => i64::try_from(*number).map(Val::Int).map_err(|_| overflow()),
            // 9.2e18 is a little less than `i64::MAX`.
            Val::Double(number) if number.abs() < 9.2e18 => Ok(Val::Int(*number as i64)),
            Val::Time(time) => Ok(Val::Int(time.as_second())),
            Val::Duration(duration) => i64::try_from(duration.as_nanos())
                .map(Val::Int)
                .map_err(|_| overflow()),
            _ => type_error(),
        },
        "uint" => match first {
            Val::Uint(number) => Ok(Val::Uint(*number)),
            Val::Int(number) => u64::try_from(*number)
                .map(Val::Uint)
                .map_err(|_| overflow()),
            Val::Double(number) if (0.0..u64::MAX as f64).contains(number) => {
                Ok(Val::Uint(*number as u64))
            }
            _ => type_error(),
        },
        "double" => first
            .double()
            .map_or_else(type_error, |number| Ok(Val::Double(number))),
        // `parse_from_text` has already handled a string argument.
        "bool" | "bytes" | "duration" | "timestamp" | "quantity" | "ip" | "cidr" | "url" => {
            match (name, first) {
                ("duration", Val::Int(nanos)) => {
                    Ok(Val::Duration(SignedDuration::from_nanos(*nanos)))
                }
                ("timestamp", Val::Int(second)) => Timestamp::from_second(*second)
                    .map(Val::Time)
                    .map_err(|_| overflow()),
                _ => Ok(first.clone()),
            }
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
        Val::Double(value) => double_text(*value),
        Val::Bytes(bytes) => String::from_utf8(bytes.to_vec()).ok()?,
        Val::Time(time) => time.to_string(),
        Val::Duration(duration) => format!("{}s", duration.as_secs_f64()),
        Val::Ip(address) => address.to_string(),
        Val::Cidr(address, prefix_len) => format!("{address}/{prefix_len}"),
        _ => value.as_url()?.to_owned(),
    })
}

/// Writes a double as Go's `%g` does.
fn double_text(number: f64) -> String {
    let scientific = format!("{number:e}");
    let parts = scientific.split_once('e');
    match parts.and_then(|(digits, exponent)| Some((digits, exponent.parse::<i32>().ok()?))) {
        Some((digits, exponent)) if !(-4..6).contains(&exponent) => {
            format!("{digits}e{exponent:+03}")
        }
        _ => number.to_string(),
    }
}

/// Parses a time. `jiff` reads some forms besides RFC 3339, which stored rules and objects may have.
pub(super) fn parse_timestamp(text: &str) -> Option<Timestamp> {
    formats::parse_time(text).or_else(|| text.parse().ok())
}

/// Functions that parse a value from a string.
fn parse_from_text<'a>(name: &str, text: &Text<'a>, rest: &[Val<'a>]) -> Option<EvalResult<'a>> {
    let version = || versions::parse(text, matches!(rest, [Val::Bool(true)]));
    let value = match name {
        "string" => Some(Val::Text(text.clone())),
        "bytes" => Some(Val::Bytes(Rc::new(text.as_bytes().to_vec()))),
        "bool" => match &**text {
            "1" | "t" | "T" | "true" | "TRUE" | "True" => Some(Val::Bool(true)),
            "0" | "f" | "F" | "false" | "FALSE" | "False" => Some(Val::Bool(false)),
            _ => None,
        },
        "int" => text.parse().ok().map(Val::Int),
        "uint" => text.parse().ok().map(Val::Uint),
        "double" => text.parse().ok().map(Val::Double),
        "duration" => parse_duration(text).map(Val::Duration),
        "timestamp" => parse_timestamp(text).map(Val::Time),
        "quantity" => Quantity::parse(text).ok().map(Val::Quantity),
        "isQuantity" => Some(Val::Bool(Quantity::parse(text).is_ok())),
        "ip" => parse_ip(text).map(Val::Ip),
        "isIP" => Some(Val::Bool(parse_ip(text).is_some())),
        "ip.isCanonical" => parse_ip(text).map(|address| Val::Bool(address.to_string() == **text)),
        "cidr" => parse_cidr(text).map(|(address, prefix_len)| Val::Cidr(address, prefix_len)),
        "isCIDR" => Some(Val::Bool(parse_cidr(text).is_some())),
        "url" => Uri::parse(text).map(|_| Val::Uri(text.clone())),
        "isURL" => Some(Val::Bool(Uri::parse(text).is_some())),
        "semver" => version(),
        "isSemver" => Some(Val::Bool(version().is_some())),
        "format.named" => Some(Val::Optional(named_formats::find(text).map(Rc::new))),
        _ => return None,
    };
    Some(value.ok_or_else(|| format!("{:?} is not valid for {name}()", truncated(text))))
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
            let mut items = items.into_iter();
            let first = items.next().unwrap_or(Val::Int(0));
            let is_summable = first.double().is_some() || matches!(first, Val::Duration(_));
            return is_summable.then(|| {
                items.try_fold(first, |sum, item| arithmetic(Operator::Add, &sum, &item))
            });
        }
        "first" => Val::Optional(items.first().cloned().map(Rc::new)),
        "last" => Val::Optional(items.last().cloned().map(Rc::new)),
        "optional.unwrap" | "unwrapOpt" => {
            let content = |item: &Val<'a>| match item {
                Val::Optional(value) => Some(value.as_deref().cloned()),
                _ => None,
            };
            let contents: Vec<_> = items.iter().map(content).collect::<Option<_>>()?;
            Val::list(contents.into_iter().flatten().collect())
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

/// Functions for quantities, versions, IP addresses, CIDR ranges, URLs, times, durations and optional values.
fn call_on_other<'a>(name: &str, target: &Val<'a>, rest: &[Val<'a>]) -> Option<EvalResult<'a>> {
    let order = || target.order(rest.first()?);
    Some(Ok(match (target, name) {
        (Val::Quantity(_), "compareTo") => Val::Int(order()? as i64),
        (Val::Quantity(_), "isGreaterThan") => Val::Bool(order()?.is_gt()),
        (Val::Quantity(_), "isLessThan") => Val::Bool(order()?.is_lt()),
        (Val::Quantity(quantity), "isInteger") => Val::Bool(quantity.is_whole()),
        (Val::Quantity(quantity), "asInteger") => {
            if !quantity.is_whole() {
                return Some(Err("cannot convert value to integer".to_owned()));
            }
            Val::Int((quantity.nanos() / Quantity::from_units(1).nanos()) as i64)
        }
        (Val::Quantity(quantity), "asApproximateFloat") => {
            Val::Double(quantity.ratio(Quantity::from_units(1)))
        }
        (Val::Quantity(quantity), "sign") => Val::Int(quantity.nanos().signum() as i64),
        (Val::Quantity(quantity), "add" | "sub") => {
            let nanos = match rest.first()? {
                Val::Quantity(other) => other.nanos(),
                Val::Int(units) => i128::from(*units) * Quantity::from_units(1).nanos(),
                _ => return None,
            };
            let nanos = if name == "add" { nanos } else { -nanos };
            Val::Quantity(Quantity::from_nanos(quantity.nanos() + nanos))
        }
        (Val::Map(_), _) => versions::call(name, target, rest)?,
        (Val::Ip(address), _) => call_on_ip(name, *address)?,
        (Val::Format(format), "validate") => {
            named_formats::validate(format, rest.first()?.as_text()?)?
        }
        (Val::Cidr(_, prefix_len), "prefixLength") => Val::Int((*prefix_len).into()),
        (Val::Cidr(address, _), "ip") => Val::Ip(*address),
        (Val::Cidr(address, len), "masked") => Val::Cidr(masked(*address, *len), *len),
        (Val::Cidr(address, prefix_len), "containsIP") => {
            let other = match rest.first()? {
                Val::Ip(other) => *other,
                Val::Text(text) => parse_ip(text)?,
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
        (Val::Uri(_) | Val::Url(_), _) => call_on_url(name, target.as_url()?)?,
        (Val::Time(time), _) => {
            let zone = rest.first().and_then(Val::as_text);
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
        // If there is a value, the evaluation has returned it without a call.
        (Val::Optional(None), "or" | "orValue") => rest.first()?.clone(),
        _ => return None,
    }))
}
