//! Splits the text of an expression into tokens.

use super::CompileError;
use crate::limits::truncated;

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Token {
    Name(String),
    Int(i64),
    Uint(u64),
    Double(f64),
    Text(String),
    Bytes(Vec<u8>),
    Symbol(&'static str),
}

/// Operators and punctuation. Longer ones come first, so that the longest match wins.
const SYMBOLS: [&str; 24] = [
    "&&", "||", "==", "!=", "<=", ">=", "(", ")", "[", "]", "{", "}", ".", ",", ":", "?", "<", ">",
    "!", "+", "-", "*", "/", "%",
];

pub(super) fn syntax_error(why: impl Into<String>) -> CompileError {
    CompileError::Syntax(why.into())
}

pub(super) fn tokens(text: &str) -> Result<Vec<Token>, CompileError> {
    let (mut tokens, mut rest) = (Vec::new(), text.trim_start());
    while let Some(first) = rest.chars().next() {
        if let Some(comment) = rest.strip_prefix("//") {
            rest = comment
                .split_once('\n')
                .map_or("", |(_, after)| after)
                .trim_start();
            continue;
        }
        // A string literal may have a prefix of up to two letters: `r` for raw, `b` for bytes.
        let quote_index = rest
            .bytes()
            .take(3)
            .position(|byte| byte == b'"' || byte == b'\'');
        let prefix = quote_index.map(|at| rest[..at].to_lowercase());
        if let Some(prefix) =
            prefix.filter(|prefix| ["", "r", "b", "rb", "br"].contains(&prefix.as_str()))
        {
            let (bytes, after) = parse_quoted(
                &rest[prefix.len()..],
                prefix.contains('r'),
                prefix.contains('b'),
            )?;
            tokens.push(if prefix.contains('b') {
                Token::Bytes(bytes)
            } else {
                Token::Text(
                    String::from_utf8(bytes).map_err(|_| syntax_error("a string is not UTF-8"))?,
                )
            });
            rest = after;
        } else if rest
            .strip_prefix('.')
            .unwrap_or(rest)
            .starts_with(|c: char| c.is_ascii_digit())
        {
            let (token, after) = parse_number(rest)?;
            tokens.push(token);
            rest = after;
        } else if first.is_ascii_alphabetic() || first == '_' {
            let end = rest
                .find(|c: char| !c.is_ascii_alphanumeric() && c != '_')
                .unwrap_or(rest.len());
            tokens.push(Token::Name(rest[..end].to_owned()));
            rest = &rest[end..];
        } else if let Some(symbol) = SYMBOLS.into_iter().find(|symbol| rest.starts_with(symbol)) {
            tokens.push(Token::Symbol(symbol));
            rest = &rest[symbol.len()..];
        } else {
            return Err(syntax_error(format!("unexpected {first:?}")));
        }
        rest = rest.trim_start();
    }
    Ok(tokens)
}

/// Parses the number at the start of `text`, and returns it with the rest of the input.
fn parse_number(text: &str) -> Result<(Token, &str), CompileError> {
    let invalid = || syntax_error(format!("{:?} is not a number", truncated(text)));
    if let Some(hex) = text.strip_prefix("0x") {
        let end = hex
            .find(|c: char| !c.is_ascii_hexdigit())
            .unwrap_or(hex.len());
        if let Some(rest) = hex[end..].strip_prefix(['u', 'U']) {
            let value = u64::from_str_radix(&hex[..end], 16).map_err(|_| invalid())?;
            return Ok((Token::Uint(value), rest));
        }
        let value = i64::from_str_radix(&hex[..end], 16).map_err(|_| invalid())?;
        return Ok((Token::Int(value), &hex[end..]));
    }
    let mut end = 0;
    let bytes = text.as_bytes();
    while end < bytes.len() {
        let is_part_of_number = match bytes[end] {
            b'0'..=b'9' | b'e' | b'E' => true,
            // A dot belongs to the number only if a digit follows. In `1.size()`, the dot starts a method call.
            b'.' => bytes.get(end + 1).is_some_and(u8::is_ascii_digit),
            b'+' | b'-' => matches!(bytes[end - 1], b'e' | b'E'),
            _ => false,
        };
        if !is_part_of_number {
            break;
        }
        end += 1;
    }
    let (digits, rest) = text.split_at(end);
    if let Some(rest) = rest.strip_prefix(['u', 'U']) {
        return Ok((Token::Uint(digits.parse().map_err(|_| invalid())?), rest));
    }
    let token = if digits.contains(['.', 'e', 'E']) {
        Token::Double(digits.parse().map_err(|_| invalid())?)
    } else if digits == "9223372036854775808" {
        // This number is `i64::MAX + 1`, which fits only after a minus sign. The parser applies that sign with
        // `wrapping_neg`, which leaves `i64::MIN` unchanged.
        Token::Int(i64::MIN)
    } else {
        Token::Int(digits.parse().map_err(|_| invalid())?)
    };
    Ok((token, rest))
}

/// Parses a quoted string, and returns it with the rest of the input. A triple-quoted string may contain line breaks.
fn parse_quoted(
    text: &str,
    is_raw: bool,
    is_bytes_literal: bool,
) -> Result<(Vec<u8>, &str), CompileError> {
    let is_triple = text.starts_with("\"\"\"") || text.starts_with("'''");
    let quote = &text[..if is_triple { 3 } else { 1 }];
    let (mut out, mut rest) = (Vec::new(), &text[quote.len()..]);
    loop {
        if let Some(after) = rest.strip_prefix(quote) {
            return Ok((out, after));
        }
        let mut chars = rest.chars();
        let c = chars
            .next()
            .ok_or_else(|| syntax_error("a string has no closing quote"))?;
        if c == '\\' && !is_raw {
            rest = parse_escape(chars.as_str(), is_bytes_literal, &mut out)?;
            continue;
        }
        let mut buffer = [0; 4];
        out.extend_from_slice(c.encode_utf8(&mut buffer).as_bytes());
        rest = chars.as_str();
    }
}

/// Decodes the escape sequence after a backslash into `out`. Returns the rest of the input.
fn parse_escape<'a>(
    text: &'a str,
    is_bytes_literal: bool,
    out: &mut Vec<u8>,
) -> Result<&'a str, CompileError> {
    let invalid = || syntax_error("a backslash before something that cannot be escaped");
    let kind = text.chars().next().ok_or_else(invalid)?;
    let escaped_char = match kind {
        'n' => Some('\n'),
        't' => Some('\t'),
        'r' => Some('\r'),
        'a' => Some('\u{7}'),
        'b' => Some('\u{8}'),
        'f' => Some('\u{c}'),
        'v' => Some('\u{b}'),
        '\\' | '\'' | '"' | '`' | '?' => Some(kind),
        _ => None,
    };
    let mut buffer = [0; 4];
    if let Some(c) = escaped_char {
        out.extend_from_slice(c.encode_utf8(&mut buffer).as_bytes());
        return Ok(&text[1..]);
    }
    // The escape is a number. Find the offset of its first digit, the number of digits, and their base.
    let (start, digit_count, base) = match kind {
        'x' | 'X' => (1, 2, 16),
        'u' => (1, 4, 16),
        'U' => (1, 8, 16),
        '0'..='3' => (0, 3, 8),
        _ => return Err(invalid()),
    };
    let code = text.get(start..start + digit_count).ok_or_else(invalid)?;
    let code = u32::from_str_radix(code, base).map_err(|_| invalid())?;
    // In a bytes literal, a `\x` or octal escape stands for one byte. Every other escape stands for a character.
    if is_bytes_literal && digit_count < 4 {
        out.push(u8::try_from(code).map_err(|_| invalid())?);
    } else {
        let c = char::from_u32(code).ok_or_else(invalid)?;
        out.extend_from_slice(c.encode_utf8(&mut buffer).as_bytes());
    }
    Ok(&text[start + digit_count..])
}
