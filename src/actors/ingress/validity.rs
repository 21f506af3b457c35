//! Reads the validity period of a certificate, and parses only as much as that needs (RFC 5280, 4.1).

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::TimeZone;

const SEQUENCE: u8 = 0x30;
const VERSION: u8 = 0xa0;
const UTC_TIME: u8 = 0x17;

/// The start and end of the validity of a DER certificate; `None` if it cannot be parsed.
pub(super) fn validity(certificate: &[u8]) -> Option<(Timestamp, Timestamp)> {
    let (_, certificate, _) = element(certificate)?;
    let (_, signed, _) = element(certificate)?;
    let (tag, _, after_version) = element(signed)?;
    let rest = if tag == VERSION {
        after_version
    } else {
        signed
    };
    let (_, _, rest) = element(rest)?; // serial number
    let (_, _, rest) = element(rest)?; // algorithm
    let (_, _, rest) = element(rest)?; // issuer
    let (tag, validity, _) = element(rest)?;
    let (not_before_tag, not_before, rest) = element(validity).filter(|_| tag == SEQUENCE)?;
    let (not_after_tag, not_after, _) = element(rest)?;
    Some((
        time(not_before_tag, not_before)?,
        time(not_after_tag, not_after)?,
    ))
}

/// The tag and the content of the first element, and what follows it.
fn element(der: &[u8]) -> Option<(u8, &[u8], &[u8])> {
    let (&tag, rest) = der.split_first()?;
    let (&first, rest) = rest.split_first()?;
    let (length, rest) = if first < 0x80 {
        (usize::from(first), rest)
    } else {
        let digits = usize::from(first & 0x7f);
        let (length, rest) = rest.split_at_checked(digits).filter(|_| digits <= 4)?;
        let length = length
            .iter()
            .fold(0, |length, byte| length << 8 | usize::from(*byte));
        (length, rest)
    };
    let (content, rest) = rest.split_at_checked(length)?;
    Some((tag, content, rest))
}

/// `YYMMDDhhmmssZ`, or with four digits for the year.
fn time(tag: u8, text: &[u8]) -> Option<Timestamp> {
    let text = std::str::from_utf8(text).ok()?;
    let text = if tag == UTC_TIME {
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
    fn both_forms_of_time_are_read() {
        // rcgen's own default: before 2050 the short form is used, after it the long one.
        let key = kagero_ingress::self_signed().unwrap();
        let (first, last) = validity(&key.cert[0]).unwrap();
        assert_eq!(first.to_string(), "1975-01-01T00:00:00Z");
        assert_eq!(last.to_string(), "4096-01-01T00:00:00Z");
        assert_eq!(validity(b""), None);
        assert_eq!(validity(&key.cert[0][..60]), None);
    }
}
