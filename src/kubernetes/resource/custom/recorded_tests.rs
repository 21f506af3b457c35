//! Compares Kagero with the answers of kube-apiserver 1.33, which `testdata/record.py` has written into `testdata/`.
//!
//! Each line has a mark, a kind of case, and a text. The mark is `+` if Kubernetes accepts the case, and `-` if not.
//!
//! | kind | the text is |
//! |---|---|
//! | `root`, `field` | the schema of a whole object, or of one field |
//! | `pattern`, `format` | that keyword of a field for strings |
//! | `value` | a value for the last field. After `=>` follows what is stored, if that differs |
//! | `rule` | a CEL rule for the given schema. The mark `!` means that the rule is accepted, but not the given value |
//! | `version` | fields that replace those of the given version |
//! | `policy` | the validation of the given admission policy |
//!
//! After the line `given lenient true`, Kagero accepts all cases on purpose.

use serde_json::{Value, json};

use super::tests::resource_with_spec;
use crate::schema::{self, prune::prune};
use crate::validate::{Causes, admission_policy};

/// Why Kagero refuses a definition with this version; empty if it does not.
fn definition_errors(fields: &Value) -> Causes {
    let mut version = json!({"name": "v1", "served": true, "storage": true});
    for (name, value) in fields.as_object().unwrap() {
        version[name] = value.clone();
    }
    let names = json!({"plural": "frogs", "kind": "Frog"});
    let spec =
        json!({"group": "a.example", "scope": "Cluster", "names": names, "versions": [version]});
    let mut definition = json!({"metadata": {"name": "frogs.a.example"}, "spec": spec});
    prune(
        &mut definition,
        schema::root("apiextensions.k8s.io/v1", "CustomResourceDefinition").unwrap(),
    );
    super::definition_rules::set_defaults(&mut definition);
    let mut causes = Causes::default();
    super::definition_rules::validate(&definition, &mut causes);
    super::mistakes::check(&definition, "", &mut causes);
    causes
}

fn root_errors(root: &Value) -> Causes {
    definition_errors(&json!({"schema": {"openAPIV3Schema": root}}))
}

fn policy_errors(given: &Value, expression: &str) -> Causes {
    let (mut policy, mut causes) = (json!({ "spec": given }), Causes::default());
    policy["spec"]["validations"] = json!([{ "expression": expression }]);
    admission_policy::validating(&policy, &mut causes);
    admission_policy::find_mistakes(&policy["spec"], "spec", &mut causes);
    causes
}

/// What is stored for a value of a field, and why Kagero refuses it.
fn store(field: &Value, value: &Value) -> (Option<Value>, Causes) {
    let (resource, mut object) = (resource_with_spec(field), json!({ "spec": value }));
    resource.normalize(&mut object).unwrap();
    let mut causes = Causes::default();
    resource.validate(&object, None, &mut causes);
    (object.get("spec").cloned(), causes)
}

fn replay(recording: &str) {
    let json = |text: &str| serde_json::from_str::<Value>(text).ok();
    let (mut given, mut field, mut differences, mut count) =
        (json!({}), Value::Null, Vec::new(), 0);
    for line in recording
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
    {
        let (mark, rest) = line.split_once(' ').unwrap();
        let (kind, text) = rest.split_once(' ').unwrap();
        let mut errors = match (mark, kind) {
            ("given", _) => {
                given[kind] = json(text).unwrap();
                continue;
            }
            (_, "policy") => policy_errors(&given["policy"], text),
            (_, "root") => root_errors(&json(text).unwrap()),
            (_, "version") => {
                let mut version = given["version"].clone();
                version
                    .as_object_mut()
                    .unwrap()
                    .extend(json(text).unwrap().as_object().unwrap().clone());
                definition_errors(&version)
            }
            (_, "value") => {
                let (sent, expected) = text.split_once(" => ").unwrap_or((text, text));
                let (stored, errors) = store(&field, &json(sent).unwrap());
                if errors.is_empty() && stored != json(expected) && given["lenient"] != true {
                    differences.push(format!("{line}\n    stored: {stored:?}"));
                }
                errors
            }
            _ => {
                field = match kind {
                    "field" => json(text).unwrap(),
                    "rule" => given["schema"].clone(),
                    _ => json!({"type": "string", kind: text}),
                };
                if kind == "rule" {
                    field["x-kubernetes-validations"] = json!([{ "rule": text }]);
                }
                root_errors(&json!({"type": "object", "properties": {"spec": field}}))
            }
        };
        let mut verdict = if errors.is_empty() { "+" } else { "-" };
        if kind == "rule" && errors.is_empty() {
            errors = store(&field, &given["value"]).1;
            verdict = if errors.is_empty() { "+" } else { "!" };
        }
        let is_right = if given["lenient"] == true {
            verdict != "-"
        } else {
            verdict == mark
        };
        if !is_right {
            differences.push(format!("{line}\n    {verdict} {errors}"));
        }
        count += 1;
    }
    assert!(count > 200, "only {count} cases");
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
fn schemas_and_their_values_are_judged_as_in_kubernetes() {
    replay(include_str!("testdata/schemas.txt"));
}

#[test]
fn patterns_and_formats_are_judged_as_in_kubernetes() {
    replay(include_str!("testdata/strings.txt"));
}

#[test]
fn rules_and_policies_are_judged_as_in_kubernetes() {
    replay(include_str!("testdata/rules.txt"));
}
