//! The type of a YAML scalar, by the rules of Kubernetes' reader.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

use super::Scalars;
use super::events::{Form, Scalar};

/// The value of a word that YAML 1.1 takes for true or false.
pub fn boolean(text: &str) -> Option<bool> {
    match text {
        "true" | "True" | "TRUE" | "yes" | "Yes" | "YES" | "y" | "Y" | "on" | "On" | "ON" => {
            Some(true)
        }
        "false" | "False" | "FALSE" | "no" | "No" | "NO" | "n" | "N" | "off" | "Off" | "OFF" => {
            Some(false)
        }
        _ => None,
    }
}

pub(super) fn resolve(scalar: Scalar<'_>, scalars: Scalars) -> Result<Value, &'static str> {
    let text = scalar.text;
    let typed = match (scalar.form, scalars) {
        (Form::Plain, _) if matches!(&*text, "" | "~" | "null" | "Null" | "NULL") => {
            Some(Value::Null)
        }
        (Form::Text, _) | (_, Scalars::Text) => None,
        (Form::Plain, Scalars::Typed) if is_not_finite(&text) => {
            return Err("JSON has no such number; put quotes around it");
        }
        (Form::Plain, Scalars::Typed) => boolean(&text).map(Value::Bool).or_else(|| number(&text)),
        (Form::Base64, Scalars::Typed) => {
            let bytes = STANDARD.decode(text.split_whitespace().collect::<String>());
            let bytes = bytes.map_err(|_| "`!!binary` needs base64")?;
            Some(String::from_utf8_lossy(&bytes).into())
        }
    };
    Ok(typed.unwrap_or_else(|| text.into()))
}

fn is_not_finite(text: &str) -> bool {
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    matches!(unsigned, ".inf" | ".Inf" | ".INF") || matches!(text, ".nan" | ".NaN" | ".NAN")
}

fn number(text: &str) -> Option<Value> {
    match text.bytes().next()? {
        b'.' => float(text),
        b'0'..=b'9' | b'+' | b'-' => {
            let text = text.replace('_', "");
            integer(&text).or_else(|| float(&text))
        }
        _ => None,
    }
}

fn integer(text: &str) -> Option<Value> {
    let unsigned = text.strip_prefix(['+', '-']).unwrap_or(text);
    let (radix, digits) = match unsigned.as_bytes() {
        [b'0', b'x' | b'X', ..] => (16, &unsigned[2..]),
        [b'0', b'o' | b'O', ..] => (8, &unsigned[2..]),
        [b'0', b'b' | b'B', ..] => (2, &unsigned[2..]),
        [b'0', ..] => (8, unsigned),
        _ => (10, unsigned),
    };
    // `from_str_radix` would accept a second sign.
    let size = u64::from_str_radix(digits, radix)
        .ok()
        .filter(|_| !digits.starts_with('+'))?;
    if text.starts_with('-') {
        return 0_i64.checked_sub_unsigned(size).map(Value::from);
    }
    Some(size.into())
}

/// A hash such as `1234e567` is too large for a number, and stays text. JSON does not tell 1.0 from 1.
fn float(text: &str) -> Option<Value> {
    let number = text
        .parse::<f64>()
        .ok()
        .filter(|number| number.is_finite())?;
    if number.fract() == 0.0 && number.abs() < i64::MAX as f64 {
        return Some((number as i64).into());
    }
    Some(number.into())
}
