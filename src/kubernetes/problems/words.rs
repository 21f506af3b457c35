//! Amounts and commands, as problems word them.

use jiff::SignedDuration;
use kagero_records::problems::Object;

/// Such as `1 pod` or `3 pods`.
pub(crate) fn count(number: usize, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

/// In the largest unit that gives at least 2.
pub(crate) fn span(time: SignedDuration) -> String {
    match time.as_secs().max(0) {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ ..7_200 => format!("{} min", seconds / 60),
        seconds @ ..172_800 => format!("{} h", seconds / 3_600),
        seconds => format!("{} days", seconds / 86_400),
    }
}

pub(crate) fn bytes(amount: u64) -> String {
    match amount >> 20 {
        mib @ ..1_024 => format!("{mib} MiB"),
        mib => format!("{:.1} GiB", mib as f64 / 1_024.0),
    }
}

/// Such as `` `kubectl -n shop describe deployment web` ``.
pub(crate) fn kubectl(verb: &str, object: &Object) -> String {
    let scope = match &*object.namespace {
        "" => String::new(),
        namespace => format!("-n {namespace} "),
    };
    let kind = match &*object.kind {
        "PersistentVolumeClaim" => "pvc".to_owned(),
        kind => kind.to_ascii_lowercase(),
    };
    format!("`kubectl {scope}{verb} {kind} {}`", object.name)
}
