//! [`Query`]: query parameters, converted by the rules of Kubernetes.
//!
//! As in Kubernetes, unknown parameters are ignored. If a parameter is repeated, its first value is used.

use actix_web::web;
use kagero_resource::limits::{QUERY_BYTES_MAX, QUERY_PARAMETERS_MAX, truncated};
use kagero_resource::validate::Causes;
use kagero_resource::{Options, PatchType, Status};
use serde_json::json;

use super::call::Verb;

/// The longest `fieldManager` in bytes, as in Kubernetes.
const FIELD_MANAGER_BYTES_MAX: usize = 128;

/// A decoded query string.
#[derive(Clone, Debug, Default)]
pub(crate) struct Query(Vec<(String, String)>);

impl Query {
    /// Decodes `a=b&c=d`; empty pairs (`?&a=b`) are skipped.
    pub(crate) fn parse(text: &str) -> Result<Self, Status> {
        if text.len() > QUERY_BYTES_MAX {
            return Err(Status::bad_request(format!(
                "query: Too long: may have at most {QUERY_BYTES_MAX} bytes; the longest parameter is {:?}",
                longest_parameter_name(text)
            )));
        }
        let pairs = web::Query::<Vec<(String, String)>>::from_query(text)
            .map_err(|error| Status::bad_request(format!("invalid query string: {error}")))?
            .into_inner();
        if let Some((name, _)) = pairs.get(QUERY_PARAMETERS_MAX) {
            return Err(Status::bad_request(format!(
                "{}: Too many: a query may have at most {QUERY_PARAMETERS_MAX} parameters",
                truncated(name)
            )));
        }
        Ok(Self(pairs))
    }

    /// Sets a parameter, replacing the client's value.
    pub(crate) fn set(&mut self, name: &str, value: String) {
        self.0.retain(|(key, _)| key != name);
        self.0.push((name.to_owned(), value));
    }

    /// A parameter's text; `None` if the parameter is absent. An empty parameter gives `Some("")`.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        let first = self.0.iter().find(|(key, _)| key == name);
        first.map(|(_, value)| value.as_str())
    }

    /// All values of a parameter that may be repeated, in order.
    pub(crate) fn all(&self, name: &str) -> impl Iterator<Item = &str> {
        let pairs = self.0.iter().filter(move |(key, _)| key == name);
        pairs.map(|(_, value)| value.as_str())
    }

    /// A parameter's text; "" if absent.
    pub(crate) fn text(&self, name: &str) -> &str {
        self.get(name).unwrap_or_default()
    }

    /// A boolean: true if present and neither `false` nor `0`, as in Kubernetes.
    pub(crate) fn flag(&self, name: &str) -> bool {
        self.get(name)
            .is_some_and(|text| text != "0" && !text.eq_ignore_ascii_case("false"))
    }

    /// A boolean; `None` if absent.
    pub(crate) fn optional_flag(&self, name: &str) -> Option<bool> {
        self.get(name).map(|_| self.flag(name))
    }

    /// A number of at least 0; `None` if absent or empty.
    pub(crate) fn number(&self, name: &str) -> Result<Option<u64>, Status> {
        self.parse_number(name, "a number of at least 0")
    }

    /// A number that may be negative; `None` if absent or empty.
    pub(crate) fn signed_number(&self, name: &str) -> Result<Option<i64>, Status> {
        self.parse_number(name, "a number")
    }

    fn parse_number<T: std::str::FromStr>(
        &self,
        name: &str,
        expected: &str,
    ) -> Result<Option<T>, Status> {
        let Some(text) = self.get(name).filter(|text| !text.is_empty()) else {
            return Ok(None);
        };
        let number = text.parse().map_err(|_| {
            let text = truncated(text);
            Status::bad_request(format!(
                "{name}: Invalid value: {text:?}: must be {expected}"
            ))
        })?;
        Ok(Some(number))
    }

    /// Checks the parameters of a patch. Server-side apply requires `fieldManager`, and only server-side apply allows
    /// `force`.
    pub(crate) fn check_patch(&self, patch_type: PatchType) -> Result<(), Status> {
        let is_apply = patch_type == PatchType::Apply;
        let mut causes = Causes::default();
        if is_apply && self.text("fieldManager").is_empty() {
            causes.required("fieldManager", "is required for apply patch");
        }
        if !is_apply && self.get("force").is_some() {
            causes.forbidden("force", "may not be specified for non-apply patch");
        }
        check_options("PatchOptions", &causes)
    }

    /// Checks the parameters that say which revision a list or a watch begins with.
    pub(crate) fn check_list(&self, verb: Verb) -> Result<(), Status> {
        const MATCH: &str = "resourceVersionMatch";
        self.signed_number("timeoutSeconds")?;
        let (version, version_match) = (self.text("resourceVersion"), self.text(MATCH));
        let (has_match, is_watch) = (!version_match.is_empty(), verb == Verb::Watch);
        let sends_initial = self.get("sendInitialEvents").is_some();
        let mut causes = Causes::default();
        for (is_broken, detail) in [
            (
                is_watch && sends_initial && version_match != "NotOlderThan",
                "sendInitialEvents requires setting resourceVersionMatch to NotOlderThan",
            ),
            (
                is_watch && !sends_initial && has_match,
                "resourceVersionMatch is forbidden for watch unless sendInitialEvents is provided",
            ),
            (
                !is_watch && has_match && version.is_empty(),
                "resourceVersionMatch is forbidden unless resourceVersion is provided",
            ),
            (
                has_match && !self.text("continue").is_empty(),
                "resourceVersionMatch is forbidden when continue is provided",
            ),
            (
                version_match == "Exact" && version == "0",
                "resourceVersionMatch \"exact\" is forbidden for resourceVersion \"0\"",
            ),
        ] {
            if is_broken {
                causes.forbidden(MATCH, detail);
            }
        }
        let supported = ["Exact", "NotOlderThan", ""];
        if !supported.contains(&version_match) {
            causes.not_supported(MATCH, &json!(truncated(version_match)), &supported);
        }
        if sends_initial && !is_watch {
            causes.forbidden(
                "sendInitialEvents",
                "sendInitialEvents is forbidden for list",
            );
        }
        check_options("ListOptions", &causes)
    }

    /// The options of a write.
    ///
    /// If `fieldManager` is absent, it defaults to the part of `user_agent` before the first `/`, as in Kubernetes.
    pub(crate) fn write_options(&self, verb: Verb, user_agent: &str) -> Result<Options, Status> {
        let mut causes = Causes::default();
        check_dry_run(self.all("dryRun"), &mut causes);
        let manager = self.text("fieldManager");
        if manager.len() > FIELD_MANAGER_BYTES_MAX {
            causes.too_long("fieldManager", FIELD_MANAGER_BYTES_MAX);
        } else if manager.chars().any(char::is_control) {
            causes.invalid("fieldManager", &json!(manager), "must be printable");
        }
        let options_kind = match verb {
            Verb::Create => "CreateOptions",
            Verb::Update => "UpdateOptions",
            Verb::Patch => "PatchOptions",
            _ => "DeleteOptions",
        };
        check_options(options_kind, &causes)?;
        Ok(Options {
            dry_run: self.get("dryRun").is_some(),
            field_validation: self.text("fieldValidation").to_owned(),
            field_manager: field_manager_or_default(manager, user_agent),
            force: self.flag("force"),
            ..Options::default()
        })
    }
}

/// The name of the longest parameter. The error message for a query that is too long includes this name.
fn longest_parameter_name(text: &str) -> String {
    let pairs = text.split('&');
    let longest = pairs.max_by_key(|pair| pair.len()).unwrap_or_default();
    truncated(longest.split('=').next().unwrap_or_default())
}

/// Checks the values of `dryRun`. Only `All` is valid.
pub(crate) fn check_dry_run<'a>(mut values: impl Iterator<Item = &'a str>, causes: &mut Causes) {
    if let Some(value) = values.find(|value| *value != "All") {
        causes.not_supported("dryRun", &json!(truncated(value)), &["All"]);
    }
}

/// Fails with 422 if there are `causes`. `kind` names the options, such as `ListOptions`.
pub(crate) fn check_options(kind: &str, causes: &Causes) -> Result<(), Status> {
    if causes.is_empty() {
        return Ok(());
    }
    Err(Status::invalid_as("meta.k8s.io", kind, "", causes))
}

fn field_manager_or_default(manager: &str, user_agent: &str) -> String {
    if !manager.is_empty() {
        return manager.to_owned();
    }
    let name = user_agent.split('/').next().unwrap_or_default();
    let printable = name.chars().filter(|c| !c.is_control());
    // A character has at most 4 bytes.
    printable.take(FIELD_MANAGER_BYTES_MAX / 4).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn booleans_and_numbers_convert_as_in_kubernetes() {
        let query =
            Query::parse("&watch=&follow=true&force=False&a=0&limit=7&tail=&bad=x").unwrap();
        assert!(query.flag("watch"));
        assert!(query.flag("follow"));
        assert!(!query.flag("force"));
        assert_eq!(query.optional_flag("a"), Some(false));
        assert_eq!(query.optional_flag("b"), None);
        assert_eq!(query.number("limit").unwrap(), Some(7));
        assert_eq!(query.number("tail").unwrap(), None);
        assert_eq!(query.number("bad").unwrap_err().code, 400);
    }

    #[test]
    fn invalid_write_options_are_refused() {
        let options = |text: &str| {
            Query::parse(text)
                .unwrap()
                .write_options(Verb::Create, "kubectl/v1.33 (linux)")
        };
        assert_eq!(options("dryRun=Some").unwrap_err().code, 422);
        let long = "m".repeat(FIELD_MANAGER_BYTES_MAX + 1);
        assert_eq!(
            options(&format!("fieldManager={long}")).unwrap_err().code,
            422
        );
        let options = options("dryRun=All&fieldValidation=Strict").unwrap();
        assert!(options.dry_run);
        assert_eq!(options.field_validation, "Strict");
        assert_eq!(options.field_manager, "kubectl");
    }

    #[test]
    fn list_options_that_contradict_each_other_are_invalid() {
        let initial = "sendInitialEvents=true&resourceVersionMatch=NotOlderThan";
        // The codes are those of a list and of a watch.
        for (text, codes) in [
            ("resourceVersion=1", [None, None]),
            (
                "resourceVersion=1&resourceVersionMatch=Exact",
                [None, Some(422)],
            ),
            (
                "resourceVersion=0&resourceVersionMatch=Exact",
                [Some(422); 2],
            ),
            ("resourceVersion=1&resourceVersionMatch=a", [Some(422); 2]),
            ("resourceVersionMatch=NotOlderThan", [Some(422); 2]),
            ("sendInitialEvents=true", [Some(422); 2]),
            (initial, [Some(422), None]),
            ("timeoutSeconds=a", [Some(400); 2]),
        ] {
            let query = Query::parse(text).unwrap();
            let code = |verb| query.check_list(verb).err().map(|status| status.code);
            assert_eq!([Verb::List, Verb::Watch].map(code), codes, "{text}");
        }
    }

    #[test]
    fn apply_requires_a_field_manager_and_other_patches_refuse_force() {
        let check = |text: &str, patch_type| {
            let checked = Query::parse(text).unwrap().check_patch(patch_type);
            checked.map_err(|status| status.message)
        };
        assert_eq!(
            check("force=true&fieldManager=me", PatchType::Apply),
            Ok(())
        );
        assert_eq!(check("fieldManager=me", PatchType::Merge), Ok(()));
        assert_eq!(
            check("force=true", PatchType::Apply).unwrap_err(),
            "PatchOptions.meta.k8s.io \"\" is invalid: fieldManager: Required value: is required for apply patch"
        );
        assert_eq!(
            check("force=false", PatchType::Json).unwrap_err(),
            "PatchOptions.meta.k8s.io \"\" is invalid: force: Forbidden: may not be specified for non-apply patch"
        );
    }
}
