//! Kubernetes' library for semantic versions.
//!
//! [`Val`] is a released type, and has no variant for them. A version is a map from its type to its text, which lacks the
//! build, so that `==` ignores that.

use std::rc::Rc;

use semver::{BuildMetadata, Version};

use super::super::value::Val;

const TYPE: &str = "kubernetes.Semver";

/// With `normalizes`, a `v`, leading zeros and missing numbers are accepted.
pub(super) fn parse<'a>(text: &str, normalizes: bool) -> Option<Val<'a>> {
    let mut version = if normalizes {
        Version::parse(&normalized(text)?)
    } else {
        Version::parse(text)
    }
    .ok()?;
    version.build = BuildMetadata::EMPTY;
    let entry = (Val::Type(TYPE), Val::text(version.to_string()));
    Some(Val::Map(Rc::new(vec![entry])))
}

fn normalized(text: &str) -> Option<String> {
    let text = text.strip_prefix('v').unwrap_or(text);
    let (numbers, suffix) = text.split_at(text.find(['-', '+']).unwrap_or(text.len()));
    let numbers = numbers.split('.').map(|number| number.parse().ok());
    match numbers.collect::<Option<Vec<u64>>>()?[..] {
        [major] if suffix.is_empty() => Some(format!("{major}.0.0")),
        [major, minor] if suffix.is_empty() => Some(format!("{major}.{minor}.0")),
        [major, minor, patch] => Some(format!("{major}.{minor}.{patch}{suffix}")),
        _ => None,
    }
}

fn version_of(value: &Val<'_>) -> Option<Version> {
    let Val::Map(entries) = value else {
        return None;
    };
    match &entries[..] {
        [(Val::Type(TYPE), Val::Text(text))] => Version::parse(text).ok(),
        _ => None,
    }
}

/// `None` if `target` is no version, or has no such function.
pub(super) fn call<'a>(name: &str, target: &Val<'a>, rest: &[Val<'a>]) -> Option<Val<'a>> {
    let version = version_of(target)?;
    let order = || Some(version.cmp(&version_of(rest.first()?)?));
    Some(match name {
        "major" => Val::Int(version.major.try_into().ok()?),
        "minor" => Val::Int(version.minor.try_into().ok()?),
        "patch" => Val::Int(version.patch.try_into().ok()?),
        "compareTo" => Val::Int(order()? as i64),
        "isGreaterThan" => Val::Bool(order()?.is_gt()),
        "isLessThan" => Val::Bool(order()?.is_lt()),
        _ => return None,
    })
}
