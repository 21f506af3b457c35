//! CEL's function `format`, as in `'%s has %d pods'.format([name, count])`. The output is the same as in Kubernetes,
//! which uses the library cel-go.

use super::super::value::Val;
use super::text_of;

/// The maximum number of digits after the decimal point, the same as cel-go's default.
const PRECISION_MAX: usize = 100;
/// The number of digits after the decimal point if a formatting clause, such as `%f`, has no precision.
const DEFAULT_PRECISION: usize = 6;

/// Replaces each clause (`%s`, `%.2f`, …) by the next value.
pub(super) fn format(text: &str, values: &[Val<'_>]) -> Result<String, String> {
    let mut out = String::new();
    let mut rest = text;
    let mut values = values.iter();
    while let Some(at) = rest.find('%') {
        out += &rest[..at];
        rest = &rest[at + 1..];
        if let Some(after) = rest.strip_prefix('%') {
            out.push('%');
            rest = after;
            continue;
        }
        let mut precision = DEFAULT_PRECISION;
        if let Some(after) = rest.strip_prefix('.') {
            let digit_count = after
                .find(|c: char| !c.is_ascii_digit())
                .unwrap_or(after.len());
            let parsed_precision = after[..digit_count].parse().ok();
            let parsed_precision = parsed_precision.filter(|precision| *precision <= PRECISION_MAX);
            precision = parsed_precision.ok_or_else(|| {
                format!("a precision must be a number of at most {PRECISION_MAX}")
            })?;
            rest = &after[digit_count..];
        }
        let clause = rest.chars().next().ok_or("unexpected end of string")?;
        rest = &rest[clause.len_utf8()..];
        let value = values.next().ok_or("there are more clauses than values")?;
        out += &format_clause(clause, precision, value)?;
    }
    out += rest;
    Ok(out)
}

fn format_clause(clause: char, precision: usize, value: &Val<'_>) -> Result<String, String> {
    let type_error = |message: &str| format!("{message}, was given {}", value.type_name());
    let number = || match value {
        Val::Double(number) => Ok(*number),
        _ => Err(type_error("%f and %e can only be used on doubles")),
    };
    Ok(match (clause, value) {
        ('s', _) => unquoted(value).ok_or_else(|| type_error("%s cannot be used on this type"))?,
        ('d', Val::Int(_) | Val::Uint(_)) => unquoted(value).unwrap_or_default(),
        ('d', _) => return Err(type_error("%d can only be used on integers")),
        ('f', _) => group_thousands(&format!("{:.precision$}", number()?)),
        ('e', _) => scientific(number()?, precision),
        ('b', Val::Bool(value)) => u8::from(*value).to_string(),
        ('x', Val::Text(text)) => hexadecimal(text.as_bytes()),
        ('x', Val::Bytes(bytes)) => hexadecimal(bytes),
        ('X', Val::Text(_) | Val::Bytes(_)) => format_clause('x', precision, value)?.to_uppercase(),
        ('b' | 'o' | 'x' | 'X', Val::Int(number)) => {
            let sign = if *number < 0 { "-" } else { "" };
            format!("{sign}{}", in_base(clause, number.unsigned_abs()))
        }
        ('b' | 'o' | 'x' | 'X', Val::Uint(number)) => in_base(clause, *number),
        ('b' | 'o' | 'x' | 'X', _) => {
            return Err(type_error(&format!(
                "%{clause} can only be used on integers"
            )));
        }
        _ => return Err(format!("unrecognized formatting clause {clause:?}")),
    })
}

fn in_base(clause: char, number: u64) -> String {
    match clause {
        'b' => format!("{number:b}"),
        'o' => format!("{number:o}"),
        'x' => format!("{number:x}"),
        _ => format!("{number:X}"),
    }
}

fn hexadecimal(bytes: &[u8]) -> String {
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    digits
        .map(|digit| char::from(b"0123456789abcdef"[usize::from(digit)]))
        .collect()
}

/// Separates the thousands of the integer part with commas: `1234.5` becomes `1,234.5`.
fn group_thousands(number: &str) -> String {
    let end = number.find('.').unwrap_or(number.len());
    let mut out = String::new();
    for (at, c) in number[..end].char_indices() {
        let digits_remaining = end - at;
        if out.ends_with(|c: char| c.is_ascii_digit()) && digits_remaining.is_multiple_of(3) {
            out.push(',');
        }
        out.push(c);
    }
    out + &number[end..]
}

/// Formats a number in scientific notation, such as `1.052033 × 10⁰³`.
fn scientific(number: f64, precision: usize) -> String {
    const SUPERSCRIPTS: [char; 10] = ['⁰', '¹', '²', '³', '⁴', '⁵', '⁶', '⁷', '⁸', '⁹'];
    let text = format!("{number:.precision$e}");
    let Some((mantissa, exponent)) = text.split_once('e') else {
        return text; // Infinity and NaN have no exponent.
    };
    let (sign, exponent) = match exponent.strip_prefix('-') {
        Some(exponent) => ("⁻", exponent),
        None => ("", exponent),
    };
    let exponent = format!("{exponent:0>2}");
    let superscript = |digit: u8| SUPERSCRIPTS[usize::from(digit - b'0')];
    let exponent: String = exponent.bytes().map(superscript).collect();
    // U+202F is a narrow space that does not break the line.
    format!("{mantissa}\u{202f}×\u{202f}10{sign}{exponent}")
}

/// Formats a value for `%s`. A string gets no quotes, unless it is inside a list or a map.
fn unquoted(value: &Val<'_>) -> Option<String> {
    match value {
        Val::Null => Some("null".to_owned()),
        Val::Text(text) => Some(text.to_string()),
        Val::Type(name) => Some((*name).to_owned()),
        _ => match (value.items(), value.entries()) {
            (Some(items), _) => {
                let items: Option<Vec<String>> = items.iter().map(quoted).collect();
                Some(format!("[{}]", items?.join(", ")))
            }
            (_, Some(entries)) => {
                let entry = |(key, value): &(Val<'_>, Val<'_>)| {
                    Some(format!("{}:{}", quoted(key)?, quoted(value)?))
                };
                let mut entries: Vec<String> = entries.iter().map(entry).collect::<Option<_>>()?;
                entries.sort();
                Some(format!("{{{}}}", entries.join(", ")))
            }
            _ => text_of(value),
        },
    }
}

/// Formats an element of a list or map in CEL syntax. For example, a string gets quotes.
fn quoted(value: &Val<'_>) -> Option<String> {
    Some(match value {
        Val::Text(text) => format!("{:?}", &**text),
        Val::Bytes(_) => format!("b{:?}", unquoted(value)?),
        Val::Double(number) => format!("{number:.6}"),
        Val::Time(_) => format!("timestamp({:?})", unquoted(value)?),
        Val::Duration(_) => format!("duration({:?})", unquoted(value)?),
        _ => unquoted(value)?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_have_the_same_format_as_in_cel_go() {
        assert_eq!(group_thousands("1234567.50"), "1,234,567.50");
        assert_eq!(group_thousands("-123.5"), "-123.5");
        assert_eq!(group_thousands("-1234"), "-1,234");
        assert_eq!(
            scientific(1_052.032_911_275, 6),
            "1.052033\u{202f}×\u{202f}10⁰³"
        );
        assert_eq!(scientific(0.000_000_002, 1), "2.0\u{202f}×\u{202f}10⁻⁰⁹");
    }
}
