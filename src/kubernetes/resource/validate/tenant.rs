//! Validates a Tenant. What depends on the host or on the tenant's past is checked by the leader, and shows in the status.

use std::net::IpAddr;

use serde_json::Value;

use super::pod::check_tolerations;
use super::{Causes, check_labels, check_name};
use crate::request::names;
use crate::schema::json::non_empty_str;
use crate::schema::quantity::Quantity;

/// With the prefix `tenant-`, a name must fit a namespace's 63 characters.
const NAME_CHARS_MAX: usize = 56;
/// A twelfth of it is about the smallest quota for a cluster's state.
pub const MEMORY_BYTES_MIN: u64 = 256 << 20;
/// What a member requests by default, in billionths of a processor.
const CPU_NANOS_MIN: i128 = 25_000_000;
/// The most nested nodes.
pub const NESTED_MAX: i64 = 100;

/// Why this is no name of a tenant.
pub fn name_error(name: &str) -> Option<String> {
    (name.len() > NAME_CHARS_MAX || names::dns_label_error(name).is_some()).then(|| {
        format!("expected a name of up to {NAME_CHARS_MAX} lower-case letters and digits, with - between them")
    })
}

/// Why members cannot have this image.
pub fn image_error(image: &str) -> Option<&'static str> {
    if image.is_empty() || image.contains(char::is_whitespace) {
        return Some(
            "expected a name such as registry.example/kagero:1.0; `kagero tenant image` makes one",
        );
    }
    (image.trim_end_matches(":latest") == "kagero.dev/self")
        .then_some("this image changes with each upgrade of the host; `kagero tenant image` makes one that stays")
}

/// Why this is no CPU limit of a member.
pub fn cpu_error(limit: &str) -> Option<&'static str> {
    let is_enough = Quantity::parse(limit).is_ok_and(|it| it.nanos() >= CPU_NANOS_MIN);
    (!is_enough).then_some("expected a quantity such as 500m or 2, at least 25m")
}

pub(crate) fn check(object: &Value, causes: &mut Causes) {
    let spec = &object["spec"];
    let mut require = |field: &str, is_valid: &dyn Fn(&Value) -> bool, detail: &str| {
        if !spec[field].is_null() && !is_valid(&spec[field]) {
            causes.invalid(format!("spec.{field}"), &spec[field], detail);
        }
    };
    let amount = |value: &Value| {
        Quantity::parse(value.as_str()?)
            .ok()
            .filter(|it| !it.is_negative())
    };
    let each = |map: &Value, is_valid: &dyn Fn(&str, &Value) -> bool| {
        map.as_object()
            .is_some_and(|map| map.iter().all(|(key, value)| is_valid(key, value)))
    };
    require(
        "members",
        &|it| *it == 1 || *it == 3,
        "expected 1 or 3; two members would stop when either is lost",
    );
    for field in ["memory", "nestedMemory"] {
        let is_enough = |it: &Value| amount(it).is_some_and(|it| it.value() >= MEMORY_BYTES_MIN);
        require(
            field,
            &is_enough,
            "expected a quantity such as 2Gi, at least 256Mi",
        );
    }
    let is_count = |it: &Value| it.as_i64().is_some_and(|it| (0..=NESTED_MAX).contains(&it));
    require("nested", &is_count, "expected 0 to 100");
    require(
        "timeoutSeconds",
        &|it| it.as_i64() > Some(0),
        "expected at least 1",
    );
    require(
        "trialSeconds",
        &|it| it.as_i64() >= Some(0),
        "expected 0 or more",
    );
    let is_address = |it: &Value| it.as_str().is_some_and(|it| it.parse::<IpAddr>().is_ok());
    require("address", &is_address, "expected an IP address");
    let is_disk = |key: &str, value: &Value| {
        ["member-1", "member-2", "member-3"].contains(&key) && value.as_i64() > Some(0)
    };
    require(
        "disks",
        &|it| each(it, &is_disk),
        "expected member-1, member-2 or member-3, each with a number from 1 on",
    );
    let is_request =
        |key: &str, value: &Value| ["cpu", "memory"].contains(&key) && amount(value).is_some();
    require(
        "requests",
        &|it| each(it, &is_request),
        "expected quantities for cpu and memory",
    );
    require(
        "settings",
        &Value::is_object,
        "expected settings by their names",
    );

    if let Some(problem) = image_error(spec["image"].as_str().unwrap_or_default()) {
        causes.invalid("spec.image", &spec["image"], problem);
    }
    if let Some(problem) = spec["cpu"].as_str().and_then(cpu_error) {
        causes.invalid("spec.cpu", &spec["cpu"], problem);
    }
    if let Some(name) = non_empty_str(&spec["secretName"]) {
        check_name(causes, "spec.secretName", name, names::dns_subdomain_error);
    }
    check_labels(&spec["nodeSelector"], "spec.nodeSelector", causes);
    check_tolerations(spec, "spec", causes);
}
