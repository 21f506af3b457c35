//! Parses and adds resource quantities: `100m`, `1Gi`, `1e3`, `128974848`.
//!
//! Quantities have a precision of one billionth, like Kubernetes' `resource.Quantity`. Smaller fractions are rounded
//! up. Conversions to whole units or to thousandths also round up.

/// A parsed quantity. The range is the same as in Kubernetes: up to 2⁶³ − 1 whole units, positive or negative.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Quantity {
    nanos: i128,
}

/// Why a text is not a quantity.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum QuantityError {
    /// The text is not a number with a known suffix.
    #[error(
        "quantities must match the regular expression '^([+-]?[0-9.]+)([eEinumkKMGTP]*[-+]?[0-9]*)$'"
    )]
    Syntax,
    /// The text has more than 128 bytes.
    #[error("a quantity may have at most {TEXT_BYTES_MAX} bytes")]
    TooLong,
    /// The value exceeds 2⁶³ − 1.
    #[error("the quantity is beyond 2^63-1")]
    Range,
}

const NANOS_PER_UNIT: i128 = 1_000_000_000;
const UNITS_MAX: i128 = i64::MAX as i128;
/// The maximum number of digits before the decimal point, without leading zeros. A longer number is out of range.
const WHOLE_DIGITS_MAX: usize = 32;
/// The number of digits after the decimal point that are used. Further digits only round the quantity up.
const FRACTION_DIGITS_MAX: usize = 24;
/// The longest text of a quantity, in bytes. Zeros can make a valid number as long as a whole object, and the agent
/// parses a pod's quantities again for each of its containers and volumes.
const TEXT_BYTES_MAX: usize = 128;

impl Quantity {
    /// Parses a quantity.
    pub fn parse(text: &str) -> Result<Self, QuantityError> {
        if text.len() > TEXT_BYTES_MAX {
            return Err(QuantityError::TooLong);
        }
        let (is_negative, rest) = match text.as_bytes().first() {
            Some(b'-') => (true, &text[1..]),
            Some(b'+') => (false, &text[1..]),
            _ => (false, text),
        };
        let end = rest
            .find(|c: char| !c.is_ascii_digit() && c != '.')
            .unwrap_or(rest.len());
        let (number, suffix) = rest.split_at(end);
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        if whole.len() + fraction.len() == 0 || fraction.contains('.') {
            return Err(QuantityError::Syntax);
        }
        let (numerator, denominator) = parse_suffix(suffix)?;
        let whole = whole.trim_start_matches('0');
        let kept_digits = &fraction[..fraction.len().min(FRACTION_DIGITS_MAX)];
        let has_lost_digits = fraction[kept_digits.len()..]
            .bytes()
            .any(|digit| digit != b'0');
        if whole.len() > WHOLE_DIGITS_MAX {
            return Err(QuantityError::Range);
        }
        let whole_nanos = parse_digits(whole)?.checked_mul(NANOS_PER_UNIT);
        let whole_nanos = whole_nanos
            .and_then(|nanos| nanos.checked_mul(numerator))
            .ok_or(QuantityError::Range)?;
        // `fraction_nanos` fits into an `i128`, because the fraction is below 1. The intermediate product may not fit,
        // so `mul_div_ceil` is used.
        let fraction_divisor = 10_i128.pow(kept_digits.len() as u32);
        let fraction = parse_digits(kept_digits)?;
        let fraction_nanos = mul_div_ceil(fraction, NANOS_PER_UNIT * numerator, fraction_divisor)
            .ok_or(QuantityError::Range)?;
        let nanos =
            div_ceil(whole_nanos + fraction_nanos, denominator) + i128::from(has_lost_digits);
        if nanos > UNITS_MAX * NANOS_PER_UNIT {
            return Err(QuantityError::Range);
        }
        Ok(Self {
            nanos: if is_negative { -nanos } else { nanos },
        })
    }

    /// The value in thousandths, rounded up: `100m` is 100. Negative values give 0; the maximum is `u64::MAX`.
    pub fn millis(self) -> u64 {
        self.in_units_of(NANOS_PER_UNIT / 1_000)
    }

    /// The value in whole units, rounded up: `1Ki` is 1024. Negative values give 0.
    pub fn value(self) -> u64 {
        self.in_units_of(NANOS_PER_UNIT)
    }

    /// The value in billionths.
    pub fn nanos(self) -> i128 {
        self.nanos
    }

    /// The value divided by `divisor`, rounded up, as `resourceFieldRef` needs it. A divisor that is not positive
    /// counts as one. Negative values give 0; the maximum is `u64::MAX`.
    pub fn divided_by(self, divisor: Self) -> u64 {
        if divisor.nanos <= 0 {
            return self.value();
        }
        self.in_units_of(divisor.nanos)
    }

    fn in_units_of(self, nanos: i128) -> u64 {
        u64::try_from(div_ceil(self.nanos.max(0), nanos)).unwrap_or(u64::MAX)
    }

    /// A quantity of this many whole units.
    pub fn from_units(units: u64) -> Self {
        Self::from_nanos(i128::from(units).saturating_mul(NANOS_PER_UNIT))
    }

    /// A quantity of this many thousandths.
    pub fn from_millis(millis: u64) -> Self {
        Self::from_nanos(i128::from(millis).saturating_mul(NANOS_PER_UNIT / 1_000))
    }

    /// A quantity of this many billionths, clamped to the valid range.
    pub fn from_nanos(nanos: i128) -> Self {
        Self {
            nanos: nanos.clamp(-UNITS_MAX * NANOS_PER_UNIT, UNITS_MAX * NANOS_PER_UNIT),
        }
    }

    /// The sum, clamped to the valid range.
    #[must_use]
    pub fn plus(self, other: Self) -> Self {
        Self::from_nanos(self.nanos + other.nanos)
    }

    /// The difference, but at least zero.
    #[must_use]
    pub fn saturating_sub(self, other: Self) -> Self {
        Self::from_nanos((self.nanos - other.nanos).max(0))
    }

    /// This quantity divided by `other`; infinite or NaN if `other` is zero.
    pub fn ratio(self, other: Self) -> f64 {
        self.nanos as f64 / other.nanos as f64
    }

    /// Formats the quantity with a decimal suffix, as Kubernetes does: `1500m`, `2`, `3k`.
    pub fn format_decimal(self) -> String {
        const SUFFIXES: [&str; 10] = ["n", "u", "m", "", "k", "M", "G", "T", "P", "E"];
        if self.nanos == 0 {
            return "0".to_owned();
        }
        let (mut number, mut suffix_index) = (self.nanos, 0);
        while number % 1_000 == 0 && suffix_index + 1 < SUFFIXES.len() {
            (number, suffix_index) = (number / 1_000, suffix_index + 1);
        }
        format!("{number}{}", SUFFIXES[suffix_index])
    }

    /// Formats a number of bytes with a binary suffix, as Kubernetes does: `128Mi`. A decimal suffix is used instead if
    /// the result is shorter: `100M`.
    pub fn format_bytes(self) -> String {
        let decimal = self.format_decimal();
        if !self.is_whole() || self.nanos == 0 {
            return decimal;
        }
        let binary = format_binary(self.nanos / NANOS_PER_UNIT);
        if decimal.len() < binary.len() {
            return decimal;
        }
        binary
    }

    /// The canonical form in which Kubernetes returns a quantity: `1000m` becomes `1`, `1024Mi` becomes `1Gi`.
    /// Returns `None` if the text is invalid or has an exponent (`1e3`). The caller then keeps the text unchanged.
    pub fn canonical(text: &str) -> Option<String> {
        let quantity = Self::parse(text).ok()?;
        let has_digit = |part: &str| part.bytes().any(|byte| byte.is_ascii_digit());
        if text
            .split_once(['e', 'E'])
            .is_some_and(|(_, exponent)| has_digit(exponent))
        {
            return None;
        }
        let is_below_1_ki = quantity.nanos.abs() < 1_024 * NANOS_PER_UNIT;
        if !text.ends_with('i') || is_below_1_ki || !quantity.is_whole() {
            return Some(quantity.format_decimal());
        }
        Some(format_binary(quantity.nanos / NANOS_PER_UNIT))
    }

    /// Whether the quantity is a whole number. For example, a number of bytes must be whole, so `300m` is not valid for
    /// memory.
    pub fn is_whole(self) -> bool {
        self.nanos % NANOS_PER_UNIT == 0
    }

    /// Whether the quantity is negative.
    pub fn is_negative(self) -> bool {
        self.nanos < 0
    }
}

/// Formats a whole number with the largest binary suffix that needs no fraction.
fn format_binary(mut number: i128) -> String {
    const SUFFIXES: [&str; 7] = ["", "Ki", "Mi", "Gi", "Ti", "Pi", "Ei"];
    let mut suffix_index = 0;
    while number % 1_024 == 0 && suffix_index + 1 < SUFFIXES.len() {
        (number, suffix_index) = (number / 1_024, suffix_index + 1);
    }
    format!("{number}{}", SUFFIXES[suffix_index])
}

/// The factor that a suffix stands for, as numerator and denominator. For example, `m` gives `(1, 1000)`.
fn parse_suffix(suffix: &str) -> Result<(i128, i128), QuantityError> {
    let power = |base: i128, exponent: u32| base.pow(exponent);
    Ok(match suffix {
        "" => (1, 1),
        "n" => (1, NANOS_PER_UNIT),
        "u" => (1, power(10, 6)),
        "m" => (1, power(10, 3)),
        "k" => (power(10, 3), 1),
        "M" => (power(10, 6), 1),
        "G" => (power(10, 9), 1),
        "T" => (power(10, 12), 1),
        "P" => (power(10, 15), 1),
        "E" => (power(10, 18), 1),
        "Ki" => (1 << 10, 1),
        "Mi" => (1 << 20, 1),
        "Gi" => (1 << 30, 1),
        "Ti" => (1 << 40, 1),
        "Pi" => (1 << 50, 1),
        "Ei" => (1 << 60, 1),
        _ => return parse_exponent(suffix),
    })
}

fn parse_exponent(suffix: &str) -> Result<(i128, i128), QuantityError> {
    /// The largest accepted exponent, positive or negative. 10¹⁹ is already larger than the largest quantity.
    const EXPONENT_MAX: u32 = 18;
    let text = suffix
        .strip_prefix(['e', 'E'])
        .ok_or(QuantityError::Syntax)?;
    let exponent: i32 = text.parse().map_err(|_| QuantityError::Syntax)?;
    let magnitude = exponent.unsigned_abs();
    if magnitude > EXPONENT_MAX {
        return Err(QuantityError::Range);
    }
    let power = 10_i128.pow(magnitude);
    Ok(if exponent < 0 { (1, power) } else { (power, 1) })
}

fn parse_digits(text: &str) -> Result<i128, QuantityError> {
    if text.is_empty() {
        return Ok(0);
    }
    text.parse().map_err(|_| QuantityError::Syntax)
}

fn div_ceil(dividend: i128, divisor: i128) -> i128 {
    dividend.div_euclid(divisor) + i128::from(dividend.rem_euclid(divisor) != 0)
}

/// `a × b ÷ c` rounded up, for `a < c`. If `a × b` overflows, first drops the least significant digits of `a` and `c`.
fn mul_div_ceil(mut a: i128, b: i128, mut c: i128) -> Option<i128> {
    loop {
        if let Some(product) = a.checked_mul(b) {
            return Some(div_ceil(product, c));
        }
        if c < 10 {
            return None;
        }
        (a, c) = (div_ceil(a, 10), c / 10);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_canonical_form_is_the_same_as_in_kubernetes() {
        for (text, expected) in [
            ("1000m", "1"),
            ("0.5", "500m"),
            ("1500m", "1500m"),
            ("1024Mi", "1Gi"),
            ("1.5Gi", "1536Mi"),
            ("1Ki", "1Ki"),
            ("0.5Ki", "512"),
            ("1000000", "1M"),
            ("1E", "1E"),
            ("0", "0"),
        ] {
            assert_eq!(
                Quantity::canonical(text).as_deref(),
                Some(expected),
                "{text}"
            );
        }
        assert_eq!(Quantity::canonical("1e3"), None);
    }

    #[test]
    fn parses_what_kubernetes_parses() {
        // Each case is (text, thousandths, whole units).
        let cases = [
            ("0", 0, 0),
            ("100m", 100, 1),
            ("1", 1_000, 1),
            ("1.5", 1_500, 2),
            (".5", 500, 1),
            ("5.", 5_000, 5),
            ("1500u", 2, 1),
            ("+2", 2_000, 2),
            ("-2", 0, 0),
            ("1e3", 1_000_000, 1_000),
            ("1E-1", 100, 1),
            ("2E", u64::MAX, 2_000_000_000_000_000_000),
            ("128974848", 128_974_848_000, 128_974_848),
            ("129M", 129_000_000_000, 129_000_000),
            ("123Mi", 128_974_848_000, 128_974_848),
            ("1Gi", 1_073_741_824_000, 1 << 30),
            ("0.5Gi", 536_870_912_000, 1 << 29),
            ("0.1Ki", 102_400, 103),
            ("0.0000000001", 1, 1),
            ("0000000000000000000000000000000000000000001", 1_000, 1),
            ("9223372036854775807", u64::MAX, i64::MAX as u64),
        ];
        for (text, millis, value) in cases {
            let parsed = Quantity::parse(text).unwrap_or_else(|error| panic!("{text}: {error}"));
            assert_eq!((parsed.millis(), parsed.value()), (millis, value), "{text}");
        }
    }

    #[test]
    fn refuses_what_kubernetes_refuses() {
        for text in [
            "", ".", "m", "1.2.3", "1 Gi", "1gi", "1KI", "1e", "--1", "0x10", "1Gib", "ten",
        ] {
            assert_eq!(Quantity::parse(text), Err(QuantityError::Syntax), "{text}");
        }
        for text in [
            "9223372036854775808",
            "99E",
            "10Ei",
            "1e19",
            "99999999999999999999999999999999999",
        ] {
            assert_eq!(Quantity::parse(text), Err(QuantityError::Range), "{text}");
        }
    }

    #[test]
    fn the_length_of_the_text_has_a_limit() {
        let parse = |bytes: usize| Quantity::parse(&format!("{:0>bytes$}", "1e9"));
        assert_eq!(parse(TEXT_BYTES_MAX), Quantity::parse("1G"));
        assert_eq!(parse(TEXT_BYTES_MAX + 1), Err(QuantityError::TooLong));
    }

    #[test]
    fn division_rounds_up() {
        let quotient = |quantity: &str, divisor: &str| {
            let parse = |text| Quantity::parse(text).expect("the quantity is valid");
            parse(quantity).divided_by(parse(divisor))
        };
        assert_eq!(quotient("250m", "1"), 1);
        assert_eq!(quotient("250m", "1m"), 250);
        assert_eq!(quotient("65Mi", "1Mi"), 65);
        assert_eq!(quotient("3", "0"), 3);
        assert_eq!(quotient("-3", "1"), 0);
    }

    #[test]
    fn quantities_are_formatted_as_in_kubernetes() {
        for (text, decimal, bytes) in [
            ("0", "0", "0"),
            ("1000m", "1", "1"),
            ("1.5", "1500m", "1500m"),
            ("3000", "3k", "3k"),
            ("1Gi", "1073741824", "1Gi"),
            ("1024Mi", "1073741824", "1Gi"),
            ("100M", "100M", "100M"),
            ("1n", "1n", "1n"),
            ("1234567", "1234567", "1234567"),
            ("-2Ki", "-2048", "-2Ki"),
        ] {
            let quantity = Quantity::parse(text).unwrap();
            let formatted = (quantity.format_decimal(), quantity.format_bytes());
            assert_eq!(formatted, (decimal.to_owned(), bytes.to_owned()));
            assert_eq!(Quantity::parse(decimal), Ok(quantity));
        }
    }

    #[test]
    fn sums_stay_in_range() {
        let parse = |text| Quantity::parse(text).unwrap();
        assert_eq!(parse("500m").plus(parse("1")).format_decimal(), "1500m");
        assert_eq!(parse("1").saturating_sub(parse("2")), Quantity::default());
        let largest = parse("9223372036854775807");
        assert_eq!(largest.plus(largest), largest);
        assert_eq!(Quantity::from_units(u64::MAX), largest);
        assert_eq!(Quantity::from_millis(1_500), parse("1.5"));
    }

    proptest::proptest! {
        #[test]
        fn parsing_never_panics(text in "[+-]?[0-9.]{0,40}[a-zA-Z0-9+-]{0,6}") {
            let _ = Quantity::parse(&text);
        }

        #[test]
        fn quantities_are_ordered_like_numbers(a in 0_u64..1 << 62, b in 0_u64..1 << 62) {
            let parse = |n: u64| Quantity::parse(&n.to_string()).expect("the quantity is valid");
            proptest::prop_assert_eq!(parse(a).cmp(&parse(b)), a.cmp(&b));
        }
    }
}
