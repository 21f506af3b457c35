//! [`Span`]: consecutive addresses, written as a CIDR or as `FROM-TO`.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::ip_range::{Range, address_from_number, to_number};

/// Invariant: both ends have one family, and `first <= last`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Span {
    first: IpAddr,
    last: IpAddr,
}

impl Span {
    /// The addresses from `first` to `last`; `None` if there are none.
    pub fn new(first: IpAddr, last: IpAddr) -> Option<Self> {
        (first.is_ipv4() == last.is_ipv4() && first <= last).then_some(Self { first, last })
    }

    /// The lowest address.
    pub fn first(self) -> IpAddr {
        self.first
    }

    /// The highest address.
    pub fn last(self) -> IpAddr {
        self.last
    }

    /// Whether `address` is one of them.
    pub fn contains(self, address: IpAddr) -> bool {
        (self.first..=self.last).contains(&address)
    }

    /// The addresses that are in both.
    pub fn intersection(self, other: Self) -> Option<Self> {
        Self::new(self.first.max(other.first), self.last.min(other.last))
    }

    /// All of them, in order.
    pub fn addresses(self) -> impl DoubleEndedIterator<Item = IpAddr> {
        let numbers = to_number(self.first)..=to_number(self.last);
        numbers.map(move |number| address_from_number(self.first, number))
    }
}

impl From<IpAddr> for Span {
    fn from(address: IpAddr) -> Self {
        Self {
            first: address,
            last: address,
        }
    }
}

impl FromStr for Span {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let text = text.trim();
        let address = |text: &str| text.trim().parse::<IpAddr>().ok();
        if let Some(range) = Range::parse(text) {
            if text.split('/').next().and_then(address) != Some(range.first) {
                return Err(format!(
                    "`{text}` does not begin at the start of its block: write {range}, or FROM-TO"
                ));
            }
            let last = range.at(!u128::MAX.checked_shl(range.host_bits).unwrap_or(0));
            let first = range.first;
            return Ok(Self { first, last });
        }
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        let (first, last) = address(first).zip(address(last)).ok_or_else(|| {
            format!("`{text}` is not a range like 192.168.1.240/28 or 192.168.1.240-192.168.1.250")
        })?;
        Self::new(first, last)
            .ok_or_else(|| format!("`{text}` needs two addresses of one family, the lower first"))
    }
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.first == self.last {
            write!(f, "{}", self.first)
        } else {
            write!(f, "{}-{}", self.first, self.last)
        }
    }
}

impl TryFrom<String> for Span {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<Span> for String {
    fn from(span: Span) -> Self {
        span.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_span_is_a_cidr_two_ends_or_one_address() {
        for (text, expected) in [
            ("10.0.0.240/28", "10.0.0.240-10.0.0.255"),
            (" 10.0.0.5 - 10.0.1.9\r\n", "10.0.0.5-10.0.1.9"),
            ("10.0.0.5/32", "10.0.0.5"),
            ("fd00::100/120", "fd00::100-fd00::1ff"),
            ("fd00::1", "fd00::1"),
        ] {
            assert_eq!(text.parse::<Span>().unwrap().to_string(), expected);
        }
        for (text, expected) in [
            ("10.0.0.240/24", "write 10.0.0.0/24"),
            ("10.0.0.0/33", "is not a range"),
            ("10.0.0.5-9", "is not a range"),
            ("10.0.0.9-10.0.0.5", "the lower first"),
            ("10.0.0.9-fd00::1", "one family"),
        ] {
            let error = text.parse::<Span>().unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
