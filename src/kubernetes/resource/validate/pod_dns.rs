//! Validates a pod's `dnsConfig` and `hostAliases`, with the same rules and error messages as Kubernetes.

use serde_json::{Value, json};

use super::fields::{field_path, items_with_paths};
use super::{Causes, address, check_name};
use crate::request::names;

/// The maximum number of name servers. The C library uses only the first three.
const NAME_SERVERS_MAX: usize = 3;
/// The maximum number of search domains.
const SEARCH_DOMAINS_MAX: usize = 32;
/// The maximum length of all search domains together, with one space between two domains.
const SEARCH_LIST_BYTES_MAX: usize = 2048;

/// Checks `dnsConfig` and `hostAliases` in the `PodSpec` at `path`.
pub(super) fn check(spec: &Value, path: &str, causes: &mut Causes) {
    for (path, alias) in items_with_paths(spec, path, "hostAliases") {
        let text = alias["ip"].as_str().unwrap_or_default();
        address::check_ip(&json!(text), &format!("{path}.ip"), causes);
        for (path, name) in items_with_paths(alias, &path, "hostnames") {
            let name = name.as_str().unwrap_or_default();
            check_name(causes, path, name, names::dns_subdomain_error);
        }
    }
    check_dns_config(spec, path, causes);
}

fn check_dns_config(spec: &Value, path: &str, causes: &mut Causes) {
    let (config, path) = (&spec["dnsConfig"], field_path(path, "dnsConfig"));
    if spec["dnsPolicy"] == "None" {
        if config.is_null() {
            let detail = "must provide `dnsConfig` when `dnsPolicy` is None";
            return causes.required(path, detail);
        }
        if config["nameservers"].as_array().is_none_or(Vec::is_empty) {
            let detail = "must provide at least one DNS nameserver when `dnsPolicy` is None";
            return causes.required(format!("{path}.nameservers"), detail);
        }
    }
    let servers = items_with_paths(config, &path, "nameservers");
    if servers.len() > NAME_SERVERS_MAX {
        let detail = format!("must not have more than {NAME_SERVERS_MAX} nameservers");
        let path = format!("{path}.nameservers");
        causes.invalid(path, &config["nameservers"], &detail);
    }
    for (path, server) in servers {
        address::check_ip(server, &path, causes);
    }
    check_search_domains(config, &path, causes);
    for (path, option) in items_with_paths(config, &path, "options") {
        if option["name"].as_str().unwrap_or_default().is_empty() {
            causes.required(path, "must not be empty");
        }
    }
}

fn check_search_domains(config: &Value, path: &str, causes: &mut Causes) {
    let searches = items_with_paths(config, path, "searches");
    let texts = searches.iter().filter_map(|(_, text)| text.as_str());
    // This sum also counts a space after the last domain, so it may exceed the limit by one.
    let bytes_with_spaces: usize = texts.map(|text| text.len() + 1).sum();
    let problem = if searches.len() > SEARCH_DOMAINS_MAX {
        format!("must not have more than {SEARCH_DOMAINS_MAX} search paths")
    } else if bytes_with_spaces > SEARCH_LIST_BYTES_MAX + 1 {
        format!(
            "must not have more than {SEARCH_LIST_BYTES_MAX} characters (including spaces) in the search list"
        )
    } else {
        String::new()
    };
    if !problem.is_empty() {
        causes.invalid(format!("{path}.searches"), &config["searches"], &problem);
    }
    for (path, search) in searches {
        let text = search.as_str().unwrap_or_default();
        check_name(causes, path, text, search_domain_error);
    }
}

/// Checks a search domain. It may be the root, may end with a dot, and may have labels such as `_tcp` and `a_b`.
fn search_domain_error(text: &str) -> names::NameError {
    if text == "." {
        return None;
    }
    let labels = text.strip_suffix('.').unwrap_or(text).split('.');
    let labels = labels.map(|label| label.strip_prefix('_').unwrap_or(label).replace('_', "-"));
    names::dns_subdomain_error(&labels.collect::<Vec<_>>().join("."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_alias_needs_a_valid_address_and_valid_names() {
        let valid = json!({"ip": "10.0.0.1", "hostnames": ["a", "b.example"]});
        let invalid = json!({"hostnames": ["a b"]});
        let mut causes = Causes::default();
        check(
            &json!({"hostAliases": [valid, invalid]}),
            "spec",
            &mut causes,
        );
        let causes = causes.to_json();
        let fields: Vec<_> = causes
            .as_array()
            .unwrap()
            .iter()
            .map(|cause| &cause["field"])
            .collect();
        assert_eq!(
            fields,
            ["spec.hostAliases[1].ip", "spec.hostAliases[1].hostnames[0]"]
        );
    }

    #[test]
    fn missing_name_servers_and_invalid_addresses_or_names_are_refused() {
        let invalid_fields = |policy: &str, config: Value| {
            let mut causes = Causes::default();
            let spec = json!({"dnsPolicy": policy, "dnsConfig": config});
            check(&spec, "spec", &mut causes);
            let causes = causes.to_json();
            let fields = causes.as_array().unwrap().iter();
            let texts = fields.map(|cause| cause["field"].as_str().unwrap().to_owned());
            texts.collect::<Vec<_>>()
        };
        let no_errors = [""; 0];
        assert_eq!(invalid_fields("ClusterFirst", Value::Null), no_errors);
        assert_eq!(invalid_fields("None", Value::Null), ["spec.dnsConfig"]);
        assert_eq!(
            invalid_fields("None", json!({})),
            ["spec.dnsConfig.nameservers"]
        );
        let valid = json!({"nameservers": ["1.1.1.1", "::1"], "searches": ["a.example.", "b"], "options": [{"name": "rotate"}]});
        assert_eq!(invalid_fields("None", valid), no_errors);
        let invalid = json!({"nameservers": ["dns.example"], "searches": ["a b"], "options": [{"value": "2"}]});
        let expected = ["nameservers[0]", "searches[0]", "options[0]"];
        let expected = expected.map(|field| format!("spec.dnsConfig.{field}"));
        assert_eq!(invalid_fields("Default", invalid), expected);
        let too_many = json!({"nameservers": vec!["1.1.1.1"; 4], "searches": vec!["a"; 33]});
        let expected = ["spec.dnsConfig.nameservers", "spec.dnsConfig.searches"];
        assert_eq!(invalid_fields("Default", too_many), expected);
    }
}
