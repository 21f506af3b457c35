//! [`Val`]: a value in an expression. Values from the JSON input are borrowed, not copied.

use std::cmp::Ordering;
use std::net::IpAddr;
use std::rc::Rc;

use jiff::{SignedDuration, Timestamp};
use serde_json::{Map, Number, Value};

use super::authz_value::AuthzValue;
use super::duration::{may_be_duration, parse_duration};
use super::steps::{COMPARISONS_PER_STEP, Steps};
use super::text::Text;
use super::typed::Typed;
use crate::schema::quantity::Quantity;

/// The maximum [`Val::weight`] (roughly, the size) of a value that is converted to JSON. The largest Kubernetes object
/// has about this weight.
const JSON_WEIGHT_MAX: usize = 200_000;
/// This many bytes of a string add one to its [`Val::weight`].
const BYTES_PER_WEIGHT: usize = 16;
/// The weight of a map without its entries. As JSON, even a small map takes 640 bytes of memory.
const MAP_WEIGHT: usize = 4;
/// The weight of a double with more digits than any integer. It may have over 300 of them.
const LONG_DOUBLE_WEIGHT: usize = 20;
/// The weight of a time or a duration. It pays for parsing a string that is compared with the value.
const TIME_WEIGHT: usize = 12;
/// As [`BYTES_PER_WEIGHT`], for a string that may be parsed as a duration. A comparison pays for the lighter value only.
const DURATION_BYTES_PER_WEIGHT: usize = 4;
/// The longest string that is compared as a time or a duration.
const TIME_BYTES_MAX: usize = 128;

/// A value.
#[derive(Clone, Debug)]
pub enum Val<'a> {
    /// null.
    Null,
    /// true or false.
    Bool(bool),
    /// An integer.
    Int(i64),
    /// An integer without a sign.
    Uint(u64),
    /// A number with a fraction.
    Double(f64),
    /// A string.
    Text(Text<'a>),
    /// Bytes.
    Bytes(Rc<Vec<u8>>),
    /// A list borrowed from the JSON input.
    Array(&'a [Value]),
    /// A list that the expression built.
    List(Rc<Vec<Val<'a>>>),
    /// An object or map borrowed from the JSON input.
    Object(&'a Map<String, Value>),
    /// A map that the expression built.
    Map(Rc<Vec<(Val<'a>, Val<'a>)>>),
    /// A list or an object of a custom resource, with its schema.
    Typed(Typed<'a>),
    /// A length of time.
    Duration(SignedDuration),
    /// A point in time.
    Time(Timestamp),
    /// A value that may be absent.
    Optional(Option<Rc<Val<'a>>>),
    /// `quantity('1Gi')`.
    Quantity(Quantity),
    /// `ip('10.0.0.1')`.
    Ip(IpAddr),
    /// `cidr('10.0.0.0/8')`: the address and the prefix length.
    Cidr(IpAddr, u8),
    /// `url('https://example.com')`: the text, which is valid for Go. Go's URLs differ from those of the crate `url`.
    Uri(Text<'a>),
    /// A URL that the caller of [`super::Program::run`] has parsed.
    Url(Rc<url::Url>),
    /// `format.dns1123Label()`: the name of the format.
    Format(&'static str),
    /// The variable `authorizer`, or the result of one of its methods.
    AuthzValue(Rc<AuthzValue<'a>>),
    /// A type, such as `int` or the result of `type(x)`.
    Type(&'static str),
}

impl<'a> From<&'a Value> for Val<'a> {
    fn from(value: &'a Value) -> Self {
        match value {
            Value::Null => Self::Null,
            Value::Bool(value) => Self::Bool(*value),
            Value::Number(number) => Self::number(number),
            Value::String(text) => Self::Text(Text::Borrowed(text)),
            Value::Array(items) => Self::Array(items),
            Value::Object(members) => Self::Object(members),
        }
    }
}

impl<'a> Val<'a> {
    fn number(number: &Number) -> Self {
        let unsigned = || number.as_u64().map(Self::Uint);
        let integer = number.as_i64().map(Self::Int).or_else(unsigned);
        integer.unwrap_or_else(|| Self::Double(number.as_f64().unwrap_or_default()))
    }

    /// Creates an owned string value.
    pub(super) fn text(text: impl Into<String>) -> Self {
        let text: String = text.into();
        Self::Text(Text::Owned(text.into()))
    }

    /// Creates an owned list value.
    pub(super) fn list(items: Vec<Self>) -> Self {
        Self::List(Rc::new(items))
    }

    /// The name of the value's CEL type.
    pub(super) fn type_name(&self) -> &'static str {
        match self {
            Self::Null => "null_type",
            Self::Bool(_) => "bool",
            Self::Int(_) => "int",
            Self::Uint(_) => "uint",
            Self::Double(_) => "double",
            Self::Text(_) => "string",
            Self::Bytes(_) => "bytes",
            Self::Array(_) | Self::List(_) => "list",
            Self::Object(_) | Self::Map(_) => "map",
            Self::Duration(_) => "duration",
            Self::Time(_) => "timestamp",
            Self::Optional(_) => "optional_type",
            Self::Quantity(_) => "quantity",
            Self::Ip(_) => "net.IP",
            Self::Cidr(..) => "net.CIDR",
            Self::Uri(_) | Self::Url(_) => "URL",
            Self::Format(_) => "format",
            Self::Typed(typed) => typed.plain().type_name(),
            Self::AuthzValue(authz) => authz.type_name(),
            Self::Type(_) => "type",
        }
    }

    /// The text of a string.
    pub(super) fn as_text(&self) -> Option<&str> {
        match self {
            Self::Text(text) => Some(text),
            _ => None,
        }
    }

    /// The text of a URL.
    pub(super) fn as_url(&self) -> Option<&str> {
        match self {
            Self::Uri(text) => Some(text),
            Self::Url(url) => Some(url.as_str()),
            _ => None,
        }
    }

    /// The items of a list.
    pub(super) fn items(&self) -> Option<Vec<Self>> {
        match self {
            Self::Array(items) => Some(items.iter().map(Self::from).collect()),
            Self::List(items) => Some(items.to_vec()),
            Self::Typed(typed) => typed.items(),
            _ => None,
        }
    }

    /// The entries of a map.
    pub(super) fn entries(&self) -> Option<Vec<(Self, Self)>> {
        match self {
            Self::Object(members) => {
                let entry = |(key, value): (&'a String, &'a Value)| {
                    (Self::Text(Text::Borrowed(key)), value.into())
                };
                Some(members.iter().map(entry).collect())
            }
            Self::Map(entries) => Some(entries.to_vec()),
            Self::Typed(typed) => typed.entries(),
            _ => None,
        }
    }

    /// The number of items, entries, characters or bytes.
    pub(super) fn size(&self) -> Option<usize> {
        match self {
            Self::Text(text) => Some(text.chars().count()),
            Self::Bytes(bytes) => Some(bytes.len()),
            Self::Array(items) => Some(items.len()),
            Self::List(items) => Some(items.len()),
            Self::Object(members) => Some(members.len()),
            Self::Map(entries) => Some(entries.len()),
            Self::Typed(typed) => typed.plain().size(),
            _ => None,
        }
    }

    /// A field of an object, or the value of a key; `None` if it is absent.
    pub(super) fn field(&self, name: &str) -> Option<Self> {
        match self {
            Self::Object(members) => members
                .get(name)
                .filter(|value| !value.is_null())
                .map(Self::from),
            Self::Map(entries) => {
                let found = entries
                    .iter()
                    .find(|(key, _)| matches!(key, Self::Text(text) if **text == *name));
                found.map(|(_, value)| value.clone())
            }
            Self::Typed(typed) => typed.get(&Val::Text(Text::Borrowed(name))),
            Self::Optional(Some(inner)) => inner.field(name),
            Self::AuthzValue(authz) => authz.field(name).map(Rc::new).map(Self::AuthzValue),
            _ => None,
        }
    }

    /// The weight of the value: an estimate of the work to compare, copy or print it. Counting stops at `limit`, because nested
    /// lists can share their items, so a value that is small in memory can have an exponentially large weight.
    pub(super) fn weight(&self, limit: usize) -> usize {
        let mut remaining = limit;
        self.subtract_weight(&mut remaining);
        limit - remaining
    }

    /// Subtracts the weight of the value from `remaining`. Stops early when `remaining` reaches zero.
    fn subtract_weight(&self, remaining: &mut usize) {
        let own_weight = match self {
            Self::Typed(typed) => return typed.plain().subtract_weight(remaining),
            Self::Text(text) if may_be_duration(text) => text.len() / DURATION_BYTES_PER_WEIGHT + 1,
            Self::Text(text) | Self::Uri(text) => text.len() / BYTES_PER_WEIGHT + 1,
            Self::Bytes(bytes) => bytes.len() / BYTES_PER_WEIGHT + 1,
            Self::Url(url) => url.as_str().len() / BYTES_PER_WEIGHT + 1,
            Self::Double(number) if number.abs() > u64::MAX as f64 => LONG_DOUBLE_WEIGHT,
            Self::Time(_) | Self::Duration(_) => TIME_WEIGHT,
            Self::Object(members) => {
                let key_bytes: usize = members.keys().take(*remaining).map(String::len).sum();
                key_bytes / BYTES_PER_WEIGHT + MAP_WEIGHT
            }
            // To compare two maps, each key of one map is compared with all keys of the other.
            Self::Map(entries) => entries.len() * entries.len() / COMPARISONS_PER_STEP + MAP_WEIGHT,
            _ => 1,
        };
        *remaining = remaining.saturating_sub(own_weight);
        match self {
            Self::Array(items) => subtract_json_weights(*items, remaining),
            Self::Object(members) => subtract_json_weights(members.values(), remaining),
            Self::List(items) => {
                for item in items.iter() {
                    if *remaining == 0 {
                        return;
                    }
                    item.subtract_weight(remaining);
                }
            }
            Self::Map(entries) => {
                for (key, value) in entries.iter() {
                    if *remaining == 0 {
                        return;
                    }
                    key.subtract_weight(remaining);
                    value.subtract_weight(remaining);
                }
            }
            Self::Optional(Some(inner)) if *remaining > 0 => inner.subtract_weight(remaining),
            _ => {}
        }
    }

    /// Converts the value to JSON. Fails if it has no JSON form or is too large.
    pub fn to_json(&self) -> Result<Value, String> {
        if self.weight(JSON_WEIGHT_MAX) >= JSON_WEIGHT_MAX {
            return Err("the result of the expression is too large".to_owned());
        }
        self.to_json_unchecked()
    }

    /// Like [`Self::to_json`], but without the size check.
    fn to_json_unchecked(&self) -> Result<Value, String> {
        Ok(match self {
            Self::Null | Self::Optional(None) => Value::Null,
            Self::Bool(value) => (*value).into(),
            Self::Int(number) => (*number).into(),
            Self::Uint(number) => (*number).into(),
            Self::Double(number) => (*number).into(),
            Self::Text(text) => (**text).into(),
            Self::Typed(typed) => typed.plain().to_json_unchecked()?,
            Self::Array(items) => items.to_vec().into(),
            Self::Object(members) => Value::Object((*members).clone()),
            Self::Optional(Some(inner)) => inner.to_json_unchecked()?,
            Self::List(items) => items
                .iter()
                .map(Self::to_json_unchecked)
                .collect::<Result<_, _>>()?,
            Self::Map(entries) => {
                let entry = |(key, value): &(Self, Self)| match key {
                    Self::Text(key) => Ok((key.to_string(), value.to_json_unchecked()?)),
                    other => Err(format!(
                        "a map key must be a string, not {}",
                        other.type_name()
                    )),
                };
                Value::Object(entries.iter().map(entry).collect::<Result<_, _>>()?)
            }
            Self::Time(time) => time.to_string().into(),
            other => return Err(format!("a {} has no form in JSON", other.type_name())),
        })
    }

    /// Compares two values of one type, or two numbers; `None` if they cannot be ordered.
    pub(super) fn order(&self, other: &Self) -> Option<Ordering> {
        match (self, other) {
            (Self::Bool(a), Self::Bool(b)) => Some(a.cmp(b)),
            (Self::Text(a), Self::Text(b)) => Some((**a).cmp(b)),
            (Self::Bytes(a), Self::Bytes(b)) => Some(a.cmp(b)),
            (Self::Duration(a), Self::Duration(b)) => Some(a.cmp(b)),
            (Self::Time(a), Self::Time(b)) => Some(a.cmp(b)),
            (Self::Quantity(a), Self::Quantity(b)) => Some(a.cmp(b)),
            // Without a schema, a time or a duration in an object is a string, so parse the string first.
            (Self::Text(text), Self::Time(_) | Self::Duration(_)) => {
                Self::parse_as_type_of(text, other)?.order(other)
            }
            (Self::Time(_) | Self::Duration(_), Self::Text(text)) => {
                self.order(&Self::parse_as_type_of(text, self)?)
            }
            (Self::Int(_) | Self::Uint(_), Self::Int(_) | Self::Uint(_)) => {
                Some(self.as_integer()?.cmp(&other.as_integer()?))
            }
            _ => self.double()?.partial_cmp(&other.double()?),
        }
    }

    /// Parses a string as a time or a duration, to match the type of `other`.
    fn parse_as_type_of(text: &str, other: &Self) -> Option<Self> {
        match other {
            _ if text.len() > TIME_BYTES_MAX => None,
            Self::Time(_) => text.parse().ok().map(Self::Time),
            _ => parse_duration(text).map(Self::Duration),
        }
    }

    fn as_integer(&self) -> Option<i128> {
        match self {
            Self::Int(number) => Some((*number).into()),
            Self::Uint(number) => Some((*number).into()),
            _ => None,
        }
    }

    /// Converts any number to a double; `None` if the value is not a number.
    pub(super) fn double(&self) -> Option<f64> {
        match self {
            Self::Int(number) => Some(*number as f64),
            Self::Uint(number) => Some(*number as f64),
            Self::Double(number) => Some(*number),
            _ => None,
        }
    }

    /// Whether two values are equal. Values of different types are never equal, except for numbers. Schemas are
    /// ignored: the operator `==` also asks `typed::equals`.
    pub(super) fn equals(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Null, Self::Null) => true,
            (Self::Array(a), Self::Array(b)) => a == b,
            (Self::Object(a), Self::Object(b)) => a == b,
            (Self::Typed(typed), other) | (other, Self::Typed(typed)) => {
                typed.plain().equals(other)
            }
            (Self::Type(a), Self::Type(b)) | (Self::Format(a), Self::Format(b)) => a == b,
            (Self::Ip(a), Self::Ip(b)) => a == b,
            (Self::Cidr(a, m), Self::Cidr(b, n)) => (a, m) == (b, n),
            (Self::Uri(_) | Self::Url(_), _) => self.as_url() == other.as_url(),
            (Self::Optional(a), Self::Optional(b)) => match (a, b) {
                (Some(a), Some(b)) => a.equals(b),
                (a, b) => a.is_none() && b.is_none(),
            },
            // The caller has paid only for the lighter operand, so a longer one must not be copied.
            (Self::Array(_) | Self::List(_), Self::Array(_) | Self::List(_))
            | (Self::Object(_) | Self::Map(_), Self::Object(_) | Self::Map(_))
                if self.size() != other.size() =>
            {
                false
            }
            (Self::Array(_) | Self::List(_), Self::Array(_) | Self::List(_)) => {
                let (a, b) = (
                    self.items().unwrap_or_default(),
                    other.items().unwrap_or_default(),
                );
                a.iter().zip(&b).all(|(a, b)| a.equals(b))
            }
            (Self::Map(entries), Self::Object(members))
            | (Self::Object(members), Self::Map(entries)) => entries.iter().all(|(key, value)| {
                let Self::Text(key) = key else { return false };
                let member = members.get(&**key);
                member.is_some_and(|member| value.equals(&member.into()))
            }),
            (Self::Map(a), Self::Map(b)) => {
                let is_in_b = |(key, value): &(Self, Self)| {
                    b.iter()
                        .any(|(b_key, b_value)| b_key.equals(key) && b_value.equals(value))
                };
                a.iter().all(is_in_b)
            }
            _ => self.order(other) == Some(Ordering::Equal),
        }
    }
}

fn subtract_json_weights<'a>(values: impl IntoIterator<Item = &'a Value>, remaining: &mut usize) {
    for value in values {
        if *remaining == 0 {
            return;
        }
        Val::from(value).subtract_weight(remaining);
    }
}

impl Steps<'_> {
    /// The weight of a value, capped at one more than the remaining evaluation steps. So if the true weight exceeds the
    /// remaining steps, the result does too, and [`Steps::spend`] fails.
    pub(super) fn weight(&self, value: &Val<'_>) -> usize {
        value.weight(self.remaining().saturating_add(1))
    }

    /// The smaller of two weights. The time to find it does not depend on the heavier value.
    pub(super) fn lighter_weight(&self, a: &Val<'_>, b: &Val<'_>) -> usize {
        let mut limit: usize = 16;
        loop {
            let weight = b.weight(a.weight(limit));
            if weight < limit || weight > self.remaining() {
                return weight;
            }
            limit = limit.saturating_mul(4);
        }
    }
}

/// The error message for a function or operator that does not take arguments of these types.
pub(super) fn no_overload(function: &str, arguments: &[&Val<'_>]) -> String {
    let types: Vec<&str> = arguments
        .iter()
        .map(|argument| argument.type_name())
        .collect();
    format!("no such overload: {function} for ({})", types.join(", "))
}
