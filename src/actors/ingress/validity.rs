//! Reads the validity period of a certificate (RFC 5280, 4.1). The rest of the certificate is not parsed.

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;

const SEQUENCE_TAG: u8 = 0x30;
const VERSION_TAG: u8 = 0xa0;
const UTC_TIME_TAG: u8 = 0x17;

/// The start and end of the validity of a DER certificate; `None` if it cannot be parsed.
pub(super) fn validity(certificate: &[u8]) -> Option<(Timestamp, Timestamp)> {
    let (_, certificate, _) = split_element(certificate)?;
    let (_, signed_part, _) = split_element(certificate)?;
    // The version is optional.
    let (tag, _, after_version) = split_element(signed_part)?;
    let rest = if tag == VERSION_TAG {
        after_version
    } else {
        signed_part
    };
    let (_, _, rest) = split_element(rest)?; // serial number
    let (_, _, rest) = split_element(rest)?; // algorithm
    let (_, _, rest) = split_element(rest)?; // issuer
    let (tag, validity, _) = split_element(rest)?;
    let (not_before_tag, not_before, rest) =
        split_element(validity).filter(|_| tag == SEQUENCE_TAG)?;
    let (not_after_tag, not_after, _) = split_element(rest)?;
    Some((
        parse_time(not_before_tag, not_before)?,
        parse_time(not_after_tag, not_after)?,
    ))
}

/// Splits off the first DER element. Returns its tag, its content, and the remaining bytes.
fn split_element(der: &[u8]) -> Option<(u8, &[u8], &[u8])> {
    let (&tag, rest) = der.split_first()?;
    // If the byte after the tag is below 0x80, it is the content's length. Otherwise its low 7 bits say how many of the
    // following bytes hold the length.
    let (&first_byte, rest) = rest.split_first()?;
    let (length, rest) = if first_byte < 0x80 {
        (usize::from(first_byte), rest)
    } else {
        let length_bytes = usize::from(first_byte & 0x7f);
        let (length, rest) = rest
            .split_at_checked(length_bytes)
            .filter(|_| length_bytes <= 4)?;
        let length = length
            .iter()
            .fold(0, |length, byte| length << 8 | usize::from(*byte));
        (length, rest)
    };
    let (content, rest) = rest.split_at_checked(length)?;
    Some((tag, content, rest))
}

/// Parses a time in the format `YYMMDDhhmmssZ` or `YYYYMMDDhhmmssZ`.
fn parse_time(tag: u8, text: &[u8]) -> Option<Timestamp> {
    let text = std::str::from_utf8(text).ok()?;
    let text = if tag == UTC_TIME_TAG {
        // RFC 5280: two-digit years mean 1950 to 2049.
        let century = if text.get(..2)? < "50" { "20" } else { "19" };
        format!("{century}{text}")
    } else {
        text.to_owned()
    };
    let time = DateTime::strptime("%Y%m%d%H%M%SZ", text).ok()?;
    Some(time.to_zoned(TimeZone::UTC).ok()?.timestamp())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_with_two_digit_and_four_digit_years_are_parsed() {
        // The certificate has the default validity period of the `rcgen` crate. Years before 2050 are encoded with two
        // digits, and later years with four.
        let key = kagero_ingress::self_signed().unwrap();
        let (not_before, not_after) = validity(&key.cert[0]).unwrap();
        assert_eq!(not_before.to_string(), "1975-01-01T00:00:00Z");
        assert_eq!(not_after.to_string(), "4096-01-01T00:00:00Z");
        assert_eq!(validity(b""), None);
        assert_eq!(validity(&key.cert[0][..60]), None);
    }
}
