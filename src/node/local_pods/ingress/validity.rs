//! Reads the validity period of a certificate.

use jiff::Timestamp;
use x509_cert::Certificate;
use x509_cert::der::Decode;
use x509_cert::time::Time;

/// The start and end of the validity of a DER certificate; `None` if it cannot be parsed.
pub(super) fn validity(certificate: &[u8]) -> Option<(Timestamp, Timestamp)> {
    let certificate = Certificate::from_der(certificate).ok()?;
    let validity = certificate.tbs_certificate().validity();
    let timestamp = |time: Time| Timestamp::try_from(time.to_system_time()).ok();
    timestamp(validity.not_before).zip(timestamp(validity.not_after))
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
