//! Validates a container's probes, and the requests of its lifecycle hooks.

use serde_json::Value;

use super::container::check_port_number_or_name;
use super::fields::{field_path, fields_with_paths};
use super::{Causes, check_non_negative};
use crate::urls::HOST_BYTES_MAX;

/// The longest path of an HTTP probe or hook, in bytes. Most web servers accept no longer one.
pub(super) const HTTP_PATH_BYTES_MAX: usize = 8 << 10;
const PROBES: [&str; 3] = ["livenessProbe", "readinessProbe", "startupProbe"];

/// `path` is the path of the container.
pub(super) fn check_probes_and_hooks(container: &Value, path: &str, causes: &mut Causes) {
    for name in PROBES {
        check_probe(container, name, path, causes);
    }
    check_requests(container, path, causes);
}

fn check_probe(container: &Value, name: &str, path: &str, causes: &mut Causes) {
    let probe = &container[name];
    if probe.is_null() {
        return;
    }
    let path = field_path(path, name);
    let handlers = ["exec", "httpGet", "tcpSocket", "grpc"];
    let present_handlers = handlers
        .iter()
        .filter(|handler| !probe[**handler].is_null());
    match present_handlers.count() {
        1 => {}
        0 => causes.required(path.clone(), "must specify a handler type"),
        _ => causes.forbidden(path.clone(), "may not specify more than 1 handler type"),
    }
    for field in [
        "initialDelaySeconds",
        "timeoutSeconds",
        "periodSeconds",
        "successThreshold",
        "failureThreshold",
    ] {
        check_non_negative(probe, &path, field, causes);
    }
    if name != "readinessProbe"
        && probe["successThreshold"]
            .as_i64()
            .is_some_and(|count| count > 1)
    {
        causes.invalid(
            format!("{path}.successThreshold"),
            &probe["successThreshold"],
            "must be 1",
        );
    }
    for (path, handler) in fields_with_paths(probe, &path, &["httpGet", "tcpSocket", "grpc"]) {
        check_probe_port(&handler["port"], &path, causes);
    }
    if probe["exec"].is_object()
        && probe["exec"]["command"]
            .as_array()
            .is_none_or(Vec::is_empty)
    {
        causes.required(format!("{path}.exec.command"), "");
    }
}

fn check_probe_port(port: &Value, path: &str, causes: &mut Causes) {
    let path = field_path(path, "port");
    if port.is_null() {
        causes.required(path, "");
    } else {
        check_port_number_or_name(port, &path, causes);
    }
}

/// Validates the parts of the URLs of probes and lifecycle hooks. The agent parses them for each request.
fn check_requests(container: &Value, path: &str, causes: &mut Causes) {
    let hooks = &container["lifecycle"];
    let probes = PROBES.map(|name| ("", name, &container[name]));
    let hooks = ["postStart", "preStop"].map(|name| ("lifecycle.", name, &hooks[name]));
    for (parent, name, check) in probes.into_iter().chain(hooks) {
        let scheme = &check["httpGet"]["scheme"];
        if !matches!(scheme.as_str(), None | Some("" | "HTTP" | "HTTPS")) {
            let path = format!("{path}.{parent}{name}.httpGet.scheme");
            causes.not_supported(path, scheme, &["HTTP", "HTTPS"]);
        }
        for (handler, field, bytes_max) in [
            ("httpGet", "host", HOST_BYTES_MAX),
            ("httpGet", "path", HTTP_PATH_BYTES_MAX),
            ("tcpSocket", "host", HOST_BYTES_MAX),
        ] {
            if check[handler][field].as_str().map_or(0, str::len) > bytes_max {
                causes.too_long(
                    format!("{path}.{parent}{name}.{handler}.{field}"),
                    bytes_max,
                );
            }
        }
    }
}
