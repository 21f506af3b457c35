//! [`CanaryRule`]: which requests of a route go to a second backend.

use hyper::header::{HeaderMap, HeaderName};
use regex_lite::Regex;

use crate::cookies::cookie_values;

/// Selects requests by a header, else by a cookie, else by chance.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct CanaryRule {
    /// A header that says `always` or `never`, unless one of the next two fields is set.
    pub header: Option<HeaderName>,
    /// The value of the header that selects a request.
    pub header_value: Option<String>,
    /// A regular expression that selects a request if it is found in the header. `header_value` takes precedence.
    pub header_pattern: Option<String>,
    /// A cookie that says `always` or `never`.
    pub cookie: Option<String>,
    /// How many of `weight_total` other requests are selected.
    pub weight: u32,
    /// See `weight`.
    pub weight_total: u32,
}

impl CanaryRule {
    /// `pattern` is the compiled `header_pattern`. `chance` is a random number.
    pub(crate) fn selects(
        &self,
        request: &HeaderMap,
        pattern: Option<&Regex>,
        chance: u64,
    ) -> bool {
        let by_cookie = || always_or_never(cookie_values(request, self.cookie.as_ref()?).next()?);
        let by_weight = chance % u64::from(self.weight_total.max(1)) < self.weight.into();
        self.by_header(request, pattern)
            .or_else(by_cookie)
            .unwrap_or(by_weight)
    }

    fn by_header(&self, request: &HeaderMap, pattern: Option<&Regex>) -> Option<bool> {
        let value = request.get(self.header.as_ref()?)?.as_bytes();
        match (&self.header_value, &self.header_pattern) {
            (Some(expected), _) => (value == expected.as_bytes()).then_some(true),
            (None, Some(_)) => pattern?
                .is_match(str::from_utf8(value).ok()?)
                .then_some(true),
            (None, None) => always_or_never(value),
        }
    }
}

fn always_or_never(value: &[u8]) -> Option<bool> {
    match value {
        b"always" => Some(true),
        b"never" => Some(false),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_weight_is_the_share_of_selected_requests() {
        for (weight, weight_total, expected) in [
            (0, 100, 0),
            (30, 100, 300),
            (5, 1_000, 5),
            (100, 100, 1_000),
        ] {
            let rule = CanaryRule {
                weight,
                weight_total,
                ..CanaryRule::default()
            };
            let selected =
                (0..1_000).filter(|chance| rule.selects(&HeaderMap::new(), None, *chance));
            assert_eq!(selected.count(), expected);
        }
    }
}
