//! The formats that a schema may demand of a string, such as `date-time` or `hostname`. They accept what Kubernetes
//! accepts, which is not always what their standards say.

pub(crate) mod uri;

use std::net::{IpAddr, Ipv4Addr};

use jiff::Timestamp;
use jiff::civil::Date;

use crate::cel;
use uri::Uri;

/// Whether a string has this format. As in Kubernetes, an unknown format accepts every string, and dashes in the name of
/// a format do not count.
pub(crate) fn has_format(text: &str, format: &str) -> bool {
    /// No known format has a longer name.
    const NAME_BYTES_MAX: usize = 32;
    if format.len() > NAME_BYTES_MAX {
        return true;
    }
    match format.replace('-', "").as_str() {
        "bsonobjectid" => text.len() == 24 && is_hex(text),
        "byte" => is_base64(text),
        "cidr" => is_cidr(text),
        "creditcard" => is_credit_card(text),
        "date" => parse_date(text).is_some(),
        "datetime" => parse_time(text).is_some(),
        "duration" => cel::parse_schema_duration(text).is_some(),
        "email" => is_email(text),
        "hexcolor" => {
            let digits = text.strip_prefix('#').unwrap_or(text);
            matches!(digits.len(), 3 | 6) && is_hex(digits)
        }
        "hostname" => is_hostname(text),
        "ipv4" => text.contains('.') && parse_ip(text).is_some(),
        "ipv6" => text.contains(':') && parse_ip(text).is_some(),
        "isbn" => is_isbn(text, 10) || is_isbn(text, 13),
        "isbn10" => is_isbn(text, 10),
        "isbn13" => is_isbn(text, 13),
        "mac" => is_mac(text),
        "rgbcolor" => is_rgb_color(text),
        "ssn" => text.len() == 11 && has_shape(&text.replace(' ', "-"), "000-00-0000"),
        "uri" => Uri::parse(text).is_some(),
        "uuid" => uuid_digits(text).is_some(),
        "uuid3" => uuid_digits(text).is_some_and(|digits| digits[12] == b'3'),
        "uuid4" => is_uuid_of_version(text, b'4'),
        "uuid5" => is_uuid_of_version(text, b'5'),
        _ => true,
    }
}

fn is_hex(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

fn is_number(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Whether the text equals `shape`, in which each `0` stands for any digit.
fn has_shape(text: &str, shape: &str) -> bool {
    let fits = |(byte, wanted): (u8, u8)| byte == wanted || wanted == b'0' && byte.is_ascii_digit();
    text.len() == shape.len() && text.bytes().zip(shape.bytes()).all(fits)
}

/// The start of a day such as `2026-01-31`, in UTC.
pub(crate) fn parse_date(text: &str) -> Option<Timestamp> {
    timestamp(date_seconds(text)?, 0)
}

/// The seconds from 1970 to a day.
fn date_seconds(text: &str) -> Option<i64> {
    let date: Date = has_shape(text, "0000-00-00")
        .then_some(text)?
        .parse()
        .ok()?;
    Some(date.duration_since(Date::constant(1970, 1, 1)).as_secs())
}

/// `jiff` cannot hold the last day of the year 9999, which people write for "never". It becomes the latest time.
fn timestamp(seconds: i64, nanos: i32) -> Option<Timestamp> {
    Timestamp::new(seconds.min(Timestamp::MAX.as_second()), nanos).ok()
}

/// Parses a time in the form of RFC 3339.
pub(crate) fn parse_time(text: &str) -> Option<Timestamp> {
    let (date, rest) = text.split_at_checked("2026-01-31".len())?;
    let (clock, rest) = rest
        .strip_prefix(['T', 't'])?
        .split_at_checked("12:00:00".len())?;
    let (fraction, zone) = rest.split_at(rest.find(['Z', 'z', '+', '-'])?);
    // The number of two digits at this position.
    let number = |text: &str, at: usize| text.get(at..at + 2)?.parse::<i64>().ok();
    let offset_minutes = match zone.split_at(1) {
        ("Z" | "z", "") => 0,
        (sign @ ("+" | "-"), offset) if has_shape(offset, "00:00") => {
            (number(offset, 0)? * 60 + number(offset, 3)?) * if sign == "-" { -1 } else { 1 }
        }
        _ => return None,
    };
    let nanos = match fraction.strip_prefix(['.', ',']) {
        None if fraction.is_empty() => 0,
        Some(digits) if is_number(digits) => format!("{digits:0<9.9}").parse().ok()?,
        _ => return None,
    };
    let (hour, minute, second) = (number(clock, 0)?, number(clock, 3)?, number(clock, 6)?);
    if !has_shape(clock, "00:00:00") || hour > 23 || minute > 59 || second > 59 {
        return None;
    }
    timestamp(
        date_seconds(date)? + (hour * 60 + minute - offset_minutes) * 60 + second,
        nanos,
    )
}

fn is_base64(text: &str) -> bool {
    let digits = text.trim_end_matches('=');
    !text.is_empty()
        && text.len().is_multiple_of(4)
        && text.len() - digits.len() <= 2
        && digits
            .bytes()
            .all(|byte| byte.is_ascii_alphanumeric() || b"+/".contains(&byte))
}

/// Parses an address. The numbers of an IPv4 address may have leading zeros.
fn parse_ip(text: &str) -> Option<IpAddr> {
    if text.contains(':') {
        return text.parse().ok();
    }
    let mut parts = text.split('.');
    let mut octet = || parts.next().filter(|part| is_number(part))?.parse().ok();
    let address = Ipv4Addr::new(octet()?, octet()?, octet()?, octet()?);
    parts.next().is_none().then_some(address.into())
}

fn is_cidr(text: &str) -> bool {
    let (address, bits) = text.split_once('/').unwrap_or_default();
    let bits_max = parse_ip(address).map(|address| if address.is_ipv4() { 32 } else { 128 });
    is_number(bits) && bits.parse::<u8>().is_ok_and(|bits| Some(bits) <= bits_max)
}

/// Whether the text is a hardware address of 6, 8 or 20 bytes, in one of the three usual forms.
fn is_mac(text: &str) -> bool {
    [(':', 2), ('-', 2), ('.', 4)]
        .into_iter()
        .any(|(separator, width)| {
            let mut groups = text.split(separator);
            matches!(groups.clone().count() * width, 12 | 16 | 40)
                && groups.all(|group| group.len() == width && is_hex(group))
        })
}

/// As in Kubernetes, a name without a dot may have a dash only as its second character, and the last label of any other
/// name has at least two characters, which are all letters.
fn is_hostname(text: &str) -> bool {
    let is_name_char = |c: char| {
        c.is_ascii_alphanumeric() || "$+<=>^`|~".contains(c) || !c.is_ascii() && !c.is_whitespace()
    };
    if text.len() > 255 || text.split('.').any(|label| label.len() > 63) {
        return false;
    }
    let Some((labels, last)) = text.rsplit_once('.') else {
        let mut chars = text.chars().enumerate();
        return !text.is_empty() && chars.all(|(at, c)| is_name_char(c) || (at, c) == (1, '-'));
    };
    let is_label = |label: &str| {
        label.starts_with(is_name_char)
            && label.ends_with(is_name_char)
            && label.split('-').all(|part| part.chars().all(is_name_char))
    };
    labels.split('.').all(is_label)
        && last.chars().count() >= 2
        && last.chars().all(char::is_alphabetic)
}

/// Whether the text is one address of RFC 5322, with or without a name or a comment.
fn is_email(text: &str) -> bool {
    let is_atom_char =
        |c: char| !c.is_ascii() || c.is_ascii_graphic() && !"()<>[]:;@\\,\"".contains(c);
    let is_dotted = |text: &str| {
        text.split('.')
            .all(|atom| !atom.is_empty() && atom.chars().all(is_atom_char))
    };
    let is_enclosed = |text: &str, first: char, last: char| {
        text.len() > 2 && text.starts_with(first) && text.ends_with(last)
    };
    let text = text.trim();
    let commented = text
        .strip_suffix(')')
        .and_then(|text| text.rsplit_once('('));
    let text = commented.map_or(text, |(before, _)| before.trim_end());
    let named = text
        .strip_suffix('>')
        .and_then(|text| text.rsplit_once('<'));
    let address = named.map_or(text, |(_, address)| address);
    address.rsplit_once('@').is_some_and(|(user, domain)| {
        (is_dotted(user) || is_enclosed(user, '"', '"'))
            && (is_dotted(domain) || is_enclosed(domain, '[', ']'))
    })
}

/// The 32 digits of a UUID. Each of its dashes may be left out.
fn uuid_digits(text: &str) -> Option<Vec<u8>> {
    let (mut rest, mut digits) = (text, Vec::new());
    for length in [8, 4, 4, 4, 12] {
        if !digits.is_empty() {
            rest = rest.strip_prefix('-').unwrap_or(rest);
        }
        let group;
        (group, rest) = rest
            .split_at_checked(length)
            .filter(|(group, _)| is_hex(group))?;
        digits.extend(group.bytes());
    }
    rest.is_empty().then_some(digits)
}

fn is_uuid_of_version(text: &str, version: u8) -> bool {
    uuid_digits(text).is_some_and(|digits| digits[12] == version && b"89abAB".contains(&digits[16]))
}

/// Whether the text is an ISBN of this length, with the right check digit.
fn is_isbn(text: &str, length: usize) -> bool {
    let chars = text
        .chars()
        .filter(|c| *c != '-' && !c.is_ascii_whitespace());
    let weighted = chars
        .clone()
        .zip(1_u32..)
        .map(|(c, position)| match (c, position, length) {
            ('X', 10, 10) => Some(10 * position),
            (_, _, 10) => Some(c.to_digit(10)? * position),
            _ => Some(c.to_digit(10)? * if position.is_multiple_of(2) { 3 } else { 1 }),
        });
    let modulus = if length == 10 { 11 } else { 10 };
    chars.count() == length
        && weighted
            .sum::<Option<u32>>()
            .is_some_and(|sum| sum.is_multiple_of(modulus))
}

/// Whether the digits in the text have the length and the check digit of a card's number (Luhn's algorithm).
fn is_credit_card(text: &str) -> bool {
    let digits = text.chars().rev().filter_map(|c| c.to_digit(10));
    let weighted = digits.clone().enumerate().map(|(position, digit)| {
        let product = if position % 2 == 1 { digit * 2 } else { digit };
        product / 10 + product % 10
    });
    (13..=16).contains(&digits.count()) && weighted.sum::<u32>().is_multiple_of(10)
}

fn is_rgb_color(text: &str) -> bool {
    let inner = text
        .strip_prefix("rgb(")
        .and_then(|text| text.strip_suffix(')'));
    let mut parts = inner.unwrap_or_default().split(',').map(str::trim);
    parts.clone().count() == 3
        && parts.all(|part| {
            part.parse::<u8>()
                .is_ok_and(|value| value.to_string() == part)
        })
}
