//! Numbers, sizes, times and prices.

use std::time::Duration;

use jiff::SignedDuration;
use kagero_records::claim_backups::parse_interval;
use kagero_records::machines::PoolSize;

pub(crate) fn voters(text: &str) -> Result<usize, String> {
    match text {
        "1" => Ok(1),
        "3" => Ok(3),
        "5" => Ok(5),
        _ => Err("expected 1, 3 or 5: an even number survives no more failures than the next lower odd one".into()),
    }
}

/// Parses a CPU quantity (`2`, `1.5` or `500m`) into millicores.
pub(crate) fn cpu_millis(text: &str) -> Result<u64, String> {
    let invalid = || format!("`{text}` is not a CPU quantity: expected e.g. 2, 1.5 or 500m");
    if let Some(millis) = text.strip_suffix('m') {
        return millis.parse().map_err(|_| invalid());
    }
    let (whole, fraction) = text.split_once('.').unwrap_or((text, "0"));
    if fraction.is_empty() || fraction.len() > 3 || !fraction.bytes().all(|b| b.is_ascii_digit()) {
        return Err(invalid());
    }
    let whole: u64 = whole.parse().map_err(|_| invalid())?;
    // Padding the fraction to three digits gives thousandths: `.5` becomes 500.
    let fraction: u64 = format!("{fraction:0<3}").parse().map_err(|_| invalid())?;
    let millis = whole
        .checked_mul(1_000)
        .and_then(|whole| whole.checked_add(fraction));
    millis.ok_or_else(invalid)
}

/// Parses a memory quantity: bytes, or a number with the suffix `Ki`, `Mi`, `Gi`, `Ti`, `k`, `M`, `G` or `T`.
pub(crate) fn bytes(text: &str) -> Result<u64, String> {
    const SUFFIXES: [(&str, u64); 8] = [
        ("Ki", 1 << 10),
        ("Mi", 1 << 20),
        ("Gi", 1 << 30),
        ("Ti", 1 << 40),
        ("k", 1_000),
        ("M", 1_000_000),
        ("G", 1_000_000_000),
        ("T", 1_000_000_000_000),
    ];
    let number_and_unit = SUFFIXES
        .iter()
        .find_map(|(suffix, unit)| Some((text.strip_suffix(suffix)?, *unit)));
    let (number, unit) = number_and_unit.unwrap_or((text, 1));
    let number: Option<u64> = number.parse().ok();
    number
        .and_then(|number| number.checked_mul(unit))
        .ok_or_else(|| {
            format!("`{text}` is not a memory quantity: expected e.g. 268435456, 256Mi or 1G")
        })
}

/// The smallest `--state-quota`, because requests in progress need memory too.
pub const STATE_QUOTA_BYTES_MIN: u64 = 16 << 20;

pub(crate) fn state_quota(text: &str) -> Result<u64, String> {
    let bytes = bytes(text)?;
    let min_mebibytes = STATE_QUOTA_BYTES_MIN >> 20;
    let is_valid = bytes >= STATE_QUOTA_BYTES_MIN;
    is_valid.then_some(bytes).ok_or_else(|| {
        format!("`{text}` is less than {min_mebibytes}Mi, which requests in progress may need")
    })
}

/// Parses a time from a second to a day.
pub(crate) fn time(text: &str) -> Result<Duration, String> {
    const SECONDS_PER_DAY: u64 = 24 * 3_600;
    let invalid = || format!("`{text}` is not a time from 1s to 24h: a number with s, m or h");
    let unit = text.chars().next_back().ok_or_else(invalid)?;
    let seconds_per_unit = match unit {
        's' => 1,
        'm' => 60,
        'h' => 3_600,
        _ => return Err(invalid()),
    };
    let number = text.strip_suffix(unit).ok_or_else(invalid)?;
    let number: u64 = number.parse().map_err(|_| invalid())?;
    let seconds = number.saturating_mul(seconds_per_unit);
    let is_valid = (1..=SECONDS_PER_DAY).contains(&seconds);
    is_valid
        .then(|| Duration::from_secs(seconds))
        .ok_or_else(invalid)
}

/// The leader looks at the list every 5 s.
const DELAY_MIN: SignedDuration = SignedDuration::from_secs(5);

const DELAY_MAX: SignedDuration = SignedDuration::from_hours(24);

pub(crate) fn notify_delay(text: &str) -> Result<SignedDuration, &'static str> {
    let delay = text
        .parse()
        .ok()
        .filter(|delay| (DELAY_MIN..=DELAY_MAX).contains(delay));
    delay.ok_or("expected a time from 5s to 24h, such as 2m")
}

/// Checks `--backup-volumes`, whose text stands in for the annotation of claims.
pub(crate) fn backup_interval(text: &str) -> Result<String, String> {
    parse_interval(text).map(|_| text.to_owned())
}

/// Parses a pool's name and its number of machines: `main=3` or `batch=0-20`.
pub(crate) fn pool(text: &str) -> Result<(String, PoolSize), String> {
    let invalid = || format!("`{text}` is neither POOL=N nor POOL=N-M, e.g. main=3 or batch=0-20");
    let (name, size) = text.split_once('=').ok_or_else(invalid)?;
    let (min, max) = size.split_once('-').unwrap_or((size, size));
    let number = |text: &str| text.trim().parse().map_err(|_| invalid());
    let (min, max) = (number(min)?, number(max)?);
    // On Google Cloud, the pool's name is stored in a label of the machine. Such labels allow only these characters.
    let is_label_char = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "-_".contains(c);
    if name.is_empty() || !name.chars().all(is_label_char) || min > max {
        return Err(invalid());
    }
    Ok((name.to_owned(), PoolSize { min, max }))
}

/// Parses a machine size and its hourly price: `Standard_B2s=1.3`.
pub(crate) fn price(text: &str) -> Result<(String, f64), String> {
    let invalid = || format!("`{text}` is not SIZE=PRICE, e.g. Standard_B2s=1.3");
    let (size, price) = text.split_once('=').ok_or_else(invalid)?;
    Ok((size.to_owned(), amount(price).map_err(|_| invalid())?))
}

/// Parses an item of the bill and its monthly amount: `disks=693`.
pub fn fixed_cost(text: &str) -> Result<(String, f64), String> {
    price(text).map_err(|_| format!("`{text}` is not ITEM=AMOUNT, e.g. disks=693"))
}

pub(crate) fn amount(text: &str) -> Result<f64, String> {
    let amount = text.trim().parse().ok();
    let amount = amount.filter(|amount: &f64| amount.is_finite() && *amount >= 0.0);
    amount.ok_or_else(|| format!("`{text}` is not an amount, e.g. 5000"))
}
