//! Warns the client that writes an Ingress or a Service about what the built-in Ingress does not serve as written.

use serde_json::Value;

use super::is_unenforced_access_rule;
use super::patterns::{is_pattern, path_problem};
use super::served::{Dialect, NGINX, PREREQUISITES, TRAEFIK_SERVICE, Values};
use super::typos::{intended_access_rule, intended_own_key, is_typo_of};
use crate::schema::json::{items, non_empty_str};

/// Prefixes of the annotations of other ingress controllers. Programs that work beside any controller, such as
/// cert-manager, do not belong here.
const OTHER_CONTROLLER_PREFIXES: [&str; 7] = [
    "alb.ingress.kubernetes.io/",
    "haproxy-ingress.github.io/",
    "haproxy.org/",
    "ingress.kubernetes.io/",
    "konghq.com/",
    "nginx.org/",
    "traefik.ingress.kubernetes.io/",
];
/// An Ingress may have the same mistake in a thousand paths, and each warning is a header of the response.
const PATH_WARNINGS_MAX: usize = 8;
const NOT_SERVED: &str =
    "not served by Kagero's own Ingress; only another ingress controller can act on it";
const CLOSES: &str = "not served by Kagero yet; it restricts access, so Kagero's own Ingress answers 503 to everybody";

/// The warnings about an Ingress' new or changed annotations, paths and certificates.
pub(crate) fn warnings(object: &Value, current: Option<&Value>) -> Vec<String> {
    let all = &object["metadata"]["annotations"];
    let values = NGINX.read(annotations(object));
    let mut found = about_changed_annotations(object, current, &|key, value| {
        if let Some(rule) = intended_access_rule(key) {
            Some(format!(
                "unknown, so Kagero's own Ingress answers 503 to everybody; did you mean {rule}?"
            ))
        } else if let Some(known) = intended_own_key(key) {
            Some(format!("unknown, so it is ignored; did you mean {known}?"))
        } else if is_unenforced_access_rule(key, value, |other| all[other].as_str()) {
            Some(CLOSES.to_owned())
        } else if key.starts_with(TRAEFIK_SERVICE.prefix) {
            Some("has no effect on an Ingress; it belongs on the Service".to_owned())
        } else if OTHER_CONTROLLER_PREFIXES
            .iter()
            .any(|prefix| key.starts_with(prefix))
        {
            Some(NOT_SERVED.to_owned())
        } else {
            problem(&NGINX, &values, key).or_else(|| missing_prerequisite(all, key))
        }
    });
    if current.is_none_or(|current| {
        current["spec"] != object["spec"] || current["metadata"]["annotations"] != *all
    }) {
        found.extend(about_paths(object, &values));
        found.extend(about_certificates(object));
    }
    found
}

/// The warnings about a Service's new or changed annotations for Traefik.
pub(crate) fn service_warnings(object: &Value, current: Option<&Value>) -> Vec<String> {
    let values = TRAEFIK_SERVICE.read(annotations(object));
    about_changed_annotations(object, current, &|key, _| {
        problem(&TRAEFIK_SERVICE, &values, key)
    })
}

fn annotations(object: &Value) -> impl Iterator<Item = (&str, &str)> {
    let entries = object["metadata"]["annotations"]
        .as_object()
        .into_iter()
        .flatten();
    entries.map(|(key, value)| (key.as_str(), value.as_str().unwrap_or_default()))
}

fn about_changed_annotations(
    object: &Value,
    current: Option<&Value>,
    problem: &dyn Fn(&str, &str) -> Option<String>,
) -> Vec<String> {
    annotations(object)
        .filter(|(key, value)| {
            current.is_none_or(|current| current["metadata"]["annotations"][key] != *value)
        })
        .filter_map(|(key, value)| {
            Some(format!(
                "metadata.annotations[{key}]: {}",
                problem(key, value)?
            ))
        })
        .collect()
}

fn problem(dialect: &Dialect, values: &Values, key: &str) -> Option<String> {
    let name = key.strip_prefix(dialect.prefix)?;
    if dialect.find(name).is_none() {
        let mut names = dialect.annotations.iter().map(|served| served.name);
        return Some(match names.find(|known| is_typo_of(name, known)) {
            Some(known) => format!("unknown, so it is ignored; did you mean {known}?"),
            None => NOT_SERVED.to_owned(),
        });
    }
    let bad = values.bad.iter().find(|bad| bad.key == key)?;
    Some(format!("{}; {}", bad.cause, bad.consequence))
}

fn missing_prerequisite(all: &Value, key: &str) -> Option<String> {
    let name = key.strip_prefix(NGINX.prefix)?;
    let (_, needed) = PREREQUISITES
        .into_iter()
        .find(|row| name.starts_with(row.0))?;
    let needed = [NGINX.prefix, needed].concat();
    all[needed.as_str()]
        .is_null()
        .then(|| format!("has no effect without {needed}"))
}

fn about_certificates(object: &Value) -> Option<String> {
    let is_nameless = |tls: &Value| {
        !items(&tls["hosts"]).is_empty() && non_empty_str(&tls["secretName"]).is_none()
    };
    let index = items(&object["spec"]["tls"]).iter().position(is_nameless)?;
    Some(format!(
        "spec.tls[{index}].secretName: not set, so Kagero's own Ingress orders no certificate and shows a \
         self-signed one; name the Secret that is to hold it"
    ))
}

fn about_paths(object: &Value, values: &Values) -> Vec<String> {
    let (rewrite, uses_regex) = (values.text("rewrite-target"), values.is_true("use-regex"));
    let mut found = Vec::new();
    for (rule_index, rule) in items(&object["spec"]["rules"]).iter().enumerate() {
        for (index, item) in items(&rule["http"]["paths"]).iter().enumerate() {
            let path = non_empty_str(&item["path"]).unwrap_or("/");
            let path_type = item["pathType"].as_str().unwrap_or_default();
            if found.len() < PATH_WARNINGS_MAX
                && is_pattern(path, path_type, rewrite, uses_regex)
                && let Some(problem) = path_problem(path, rewrite)
            {
                found.push(format!(
                    "spec.rules[{rule_index}].http.paths[{index}].path: {problem}"
                ));
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_typo_and_a_forgotten_switch_get_a_hint() {
        for (name, hint) in [
            ("cors-allow-origins", "did you mean cors-allow-origin?"),
            ("canary-weight", "/canary"),
            ("limit-rps", NOT_SERVED),
        ] {
            let key = [NGINX.prefix, name].concat();
            let found = warnings(&json!({"metadata": {"annotations": {key: "1"}}}), None);
            assert!(found[0].ends_with(hint), "{found:?}");
        }
    }

    #[test]
    fn a_misspelt_access_rule_closes_the_ingress() {
        for (key, closes) in [
            ("nginx.ingress.kubernetes.io/whitelist-source-ranges", true),
            ("nginx.ingress.kubernetes.io.whitelist-source-range", true),
            ("nginx.ingress.kubernetes.io/auth_url", true),
            ("kagero.dev/adress", false),
        ] {
            assert_eq!(is_unenforced_access_rule(key, "a", |_| None), closes);
            let found = warnings(&json!({"metadata": {"annotations": {key: "a"}}}), None);
            assert!(found[0].contains("did you mean"), "{found:?}");
            assert_eq!(found[0].contains("503"), closes, "{found:?}");
        }
        for served in NGINX.annotations {
            let key = [NGINX.prefix, served.name].concat();
            assert_eq!(intended_access_rule(&key), None, "{key}");
        }
    }

    #[test]
    fn bad_values_and_patterns_get_a_warning_with_the_consequence() {
        let annotations = json!({
            "nginx.ingress.kubernetes.io/auth-url": "sso",
            "nginx.ingress.kubernetes.io/permanent-redirect-code": "200",
            "nginx.ingress.kubernetes.io/use-regex": "true",
        });
        let paths = json!([{"path": "/((?!a).*)"}, {"path": "/(?=a)"}, {"path": "/(", "pathType": "Exact"}]);
        let object = json!({"metadata": {"annotations": annotations}, "spec": {"rules": [{"http": {"paths": paths}}]}});
        let [url, code, path] = warnings(&object, None).try_into().unwrap();
        assert!(url.ends_with("503 to everybody"), "{url}");
        assert!(
            code.ends_with("300 to 308; Kagero's own Ingress ignores it"),
            "{code}"
        );
        assert!(path.contains("paths[1].path: look-around"), "{path}");
        assert_eq!(warnings(&object, Some(&object)), [""; 0]);
    }

    #[test]
    fn tls_without_a_secret_gets_a_warning() {
        let tls = json!([{"hosts": ["a"], "secretName": "a"}, {"hosts": ["b"]}]);
        let object = json!({"spec": {"tls": tls}});
        let [found] = warnings(&object, None).try_into().unwrap();
        assert!(found.starts_with("spec.tls[1].secretName: "), "{found}");
        assert_eq!(warnings(&object, Some(&object)), [""; 0]);
    }

    #[test]
    fn a_service_gets_warnings_about_annotations_for_traefik() {
        for (name, value, count) in [
            ("serversscheme", "https", 0),
            ("serversscheme", "ftp", 1),
            ("nativelb", "true", 1),
        ] {
            let key = [TRAEFIK_SERVICE.prefix, name].concat();
            let object = json!({"metadata": {"annotations": {key: value, "other": "a"}}});
            assert_eq!(service_warnings(&object, None).len(), count, "{name}");
        }
    }

    #[test]
    fn each_new_unsupported_annotation_gets_a_warning() {
        let with_annotations = |keys: &[&str]| {
            let annotations: serde_json::Map<String, Value> = keys
                .iter()
                .map(|key| ((*key).to_owned(), json!("1")))
                .collect();
            json!({"metadata": {"annotations": annotations}})
        };
        let object = with_annotations(&[
            "nginx.ingress.kubernetes.io/proxy-body-size",
            "nginx.ingress.kubernetes.io/auth-tls-secret",
            "nginx.ingress.kubernetes.io/server-snippet",
            "traefik.ingress.kubernetes.io/router.tls",
            "example.com/mine",
            "cert-manager.io/cluster-issuer",
        ]);
        let messages = warnings(&object, None);
        let expected = [
            "auth-tls-secret]: not served by Kagero yet; it restricts access",
            "server-snippet]: not served",
            "router.tls]: not served",
        ];
        assert_eq!(messages.len(), expected.len(), "{messages:?}");
        for (message, expected) in messages.iter().zip(expected) {
            assert!(message.contains(expected), "{message}");
        }
        assert_eq!(warnings(&object, Some(&object)), [""; 0]);
    }
}
