//! Reads the header `Retry-After` (RFC 9110, section 10.2.3).

use std::time::Duration;

use hyper::header::{DATE, HeaderMap, RETRY_AFTER};
use jiff::fmt::rfc2822::DateTimeParser;

/// How long an answer asks to wait. The caller must limit it. A date counts from the answer's `Date`, because the
/// clocks may differ. `None` if the header is missing, malformed or in the past.
pub fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let text = |name| Some(headers.get(name)?.to_str().ok()?.trim());
    let time = |name| DateTimeParser::new().parse_timestamp(text(name)?).ok();
    match text(RETRY_AFTER)?.parse() {
        Ok(seconds) => Some(Duration::from_secs(seconds)),
        Err(_) => time(RETRY_AFTER)?
            .duration_since(time(DATE)?)
            .try_into()
            .ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_header_holds_seconds_or_a_date() {
        for (value, seconds) in [
            (" 7 ", Some(7)),
            ("18446744073709551615", Some(u64::MAX)),
            ("Fri, 01 Jan 2027 09:00:30 GMT", Some(30)),
            ("Fri, 01 Jan 2027 08:00:00 GMT", None),
            ("-1", None),
        ] {
            let headers = HeaderMap::from_iter([
                (DATE, "Fri, 01 Jan 2027 09:00:00 GMT".parse().unwrap()),
                (RETRY_AFTER, value.parse().unwrap()),
            ]);
            assert_eq!(
                retry_after(&headers),
                seconds.map(Duration::from_secs),
                "{value}"
            );
        }
    }
}
