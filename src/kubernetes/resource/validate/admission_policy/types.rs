//! Checks the types in the expressions of a `ValidatingAdmissionPolicy`. As in Kubernetes, the types of `object`,
//! `oldObject` and `params` are unknown, so a misspelt field of theirs is found only when the policy runs.

use std::collections::BTreeMap;
use std::rc::Rc;

use serde_json::Value;

use crate::cel::{Program, Type};
use crate::validate::Causes;
use crate::validate::fields::items_with_paths;
use crate::webhook::conditions::AUTHORIZER;

/// The lists of a policy, each with a field of its items that has an expression, and the type of that expression.
const EXPRESSIONS: [(&str, &str, &str); 4] = [
    ("matchConditions", "expression", "bool"),
    ("validations", "expression", "bool"),
    ("validations", "messageExpression", "string"),
    ("auditAnnotations", "valueExpression", "string"),
];

/// Adds an error for each expression whose types do not fit. Syntax errors are left to the other validation.
pub(super) fn check(spec: &Value, path: &str, causes: &mut Causes) {
    let mut scope = scope();
    let parse = |text: &Value| Program::parse_standalone(text.as_str()?).ok();
    let mut report = |path: &str, item: &Value, field: &str, why: String| {
        causes.invalid(
            format!("{path}.{field}"),
            &item[field],
            &format!("compilation failed: {why}"),
        );
    };
    for (path, variable) in items_with_paths(spec, path, "variables") {
        let checked =
            parse(&variable["expression"]).map_or(Ok(Type::Dyn), |program| program.check(&scope));
        let ty = checked.unwrap_or_else(|why| {
            report(&path, variable, "expression", why);
            Type::Dyn
        });
        if let (Some(Type::Record(known)), Some(name)) =
            (scope.get_mut("variables"), variable["name"].as_str())
        {
            // Each variable could nest the type of the previous one further.
            Rc::make_mut(known).insert(name.to_owned(), ty.without_parts());
        }
    }
    for (list, field, expected) in EXPRESSIONS {
        for (path, item) in items_with_paths(spec, path, list) {
            if let Some(Err(why)) = parse(&item[field])
                .map(|program| program.check_result(&scope, &Type::Named(expected)))
            {
                report(&path, item, field, why);
            }
        }
    }
}

/// The variables of a policy, with their types.
fn scope() -> BTreeMap<&'static str, Type<'static>> {
    let texts = |names: [&str; 3]| Type::record(names.map(|name| (name, Type::STRING)));
    let (kind, resource) = (
        texts(["group", "version", "kind"]),
        texts(["group", "version", "resource"]),
    );
    let list_of_texts = Type::List(Rc::new(Type::STRING));
    let user = [
        ("username", Type::STRING),
        ("uid", Type::STRING),
        ("groups", list_of_texts),
        ("extra", Type::Dyn),
    ];
    let request = Type::record([
        ("kind", kind.clone()),
        ("requestKind", kind),
        ("resource", resource.clone()),
        ("requestResource", resource),
        ("subResource", Type::STRING),
        ("requestSubResource", Type::STRING),
        ("name", Type::STRING),
        ("namespace", Type::STRING),
        ("operation", Type::STRING),
        ("userInfo", Type::record(user)),
        ("dryRun", Type::BOOL),
        ("options", Type::Dyn),
    ]);
    let namespace = Type::record(["metadata", "spec", "status"].map(|name| (name, Type::Dyn)));
    let mut scope =
        BTreeMap::from(["object", "oldObject", "params", AUTHORIZER].map(|name| (name, Type::Dyn)));
    scope.extend([
        ("request", request),
        ("namespaceObject", namespace),
        ("variables", Type::Record(Rc::default())),
    ]);
    scope
}
