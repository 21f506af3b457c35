//! Tests what roles allow, what may be granted, and what a refusal says.

use serde_json::{Value, json};

use super::escalation::MissingPermissions;
use super::*;

fn policy(objects: &[(&str, Value)]) -> Policy {
    let mut policy = Policy::default();
    for (key, object) in objects {
        let (kind, name) = key.split_once(' ').unwrap();
        let key = format!("{kind}.{GROUP}/{name}");
        policy.update(&key, Some(object.to_string().as_bytes()));
    }
    policy
}

fn role(rules: Value) -> Value {
    json!({ "rules": rules })
}

fn binding(kind: &str, role: &str, subjects: Value) -> Value {
    json!({"roleRef": {"kind": kind, "name": role}, "subjects": subjects})
}

/// A small team: `ann` edits in `shop`, `bob` reads everywhere, the ServiceAccount `ci` may only see one Secret.
fn team() -> Policy {
    let read = ["get", "list", "watch"];
    policy(&[
        (
            "clusterroles /view",
            role(
                json!([{"verbs": read, "apiGroups": ["", "apps"], "resources": ["pods", "deployments"]}]),
            ),
        ),
        (
            "clusterroles /edit",
            role(
                json!([{"verbs": ["*"], "apiGroups": [""], "resources": ["pods", "pods/exec", "*/scale"]}]),
            ),
        ),
        (
            "clusterroles /scrape",
            role(json!([{"verbs": ["get"], "nonResourceURLs": ["/metrics", "/openapi/*"]}])),
        ),
        (
            "roles shop/one",
            role(json!([{
                "verbs": ["get", "list", "create", "deletecollection"], "apiGroups": [""], "resources": ["secrets"],
                "resourceNames": ["mine"],
            }])),
        ),
        (
            "rolebindings shop/ann",
            binding(
                "ClusterRole",
                "edit",
                json!([{"kind": "User", "name": "ann"}]),
            ),
        ),
        (
            "rolebindings shop/ci",
            binding(
                "Role",
                "one",
                json!([{"kind": "ServiceAccount", "namespace": "shop", "name": "ci"}]),
            ),
        ),
        (
            "rolebindings shop/paths",
            binding(
                "ClusterRole",
                "scrape",
                json!([{"kind": "User", "name": "ann"}]),
            ),
        ),
        (
            "clusterrolebindings /bob",
            binding(
                "ClusterRole",
                "view",
                json!([{"kind": "Group", "name": "readers"}]),
            ),
        ),
        (
            "clusterrolebindings /scrape",
            binding(
                "ClusterRole",
                "scrape",
                json!([{"kind": "Group", "name": "readers"}]),
            ),
        ),
    ])
}

fn people() -> [User; 3] {
    [
        User::new("ann", &[AUTHENTICATED]),
        User::new("bob", &["readers", AUTHENTICATED]),
        User::service_account("shop", "ci"),
    ]
}

#[test]
fn rules_allow_what_they_say_and_nothing_else() {
    let policy = team();
    let people = people();
    // Verb, group, resource, namespace and name, and whether ann, bob and ci may.
    let table = [
        ("get", "", "pods", "shop", "a", [true, true, false]),
        ("get", "", "pods", "bank", "a", [false, true, false]),
        ("list", "", "pods", "", "", [false, true, false]),
        ("delete", "", "pods", "shop", "a", [true, false, false]),
        ("get", "", "pods/log", "shop", "a", [false, false, false]),
        ("create", "", "pods/exec", "shop", "a", [true, false, false]),
        (
            "update",
            "",
            "frogs/scale",
            "shop",
            "a",
            [true, false, false],
        ),
        (
            "get",
            "apps",
            "deployments",
            "shop",
            "a",
            [false, true, false],
        ),
        (
            "get",
            "batch",
            "deployments",
            "shop",
            "a",
            [false, false, false],
        ),
        ("get", "", "secrets", "shop", "mine", [false, false, true]),
        ("get", "", "secrets", "shop", "other", [false, false, false]),
        ("get", "", "secrets", "bank", "mine", [false, false, false]),
        // Only a list with the selector `metadata.name=mine` has a name.
        ("list", "", "secrets", "shop", "mine", [false, false, true]),
        ("list", "", "secrets", "shop", "", [false, false, false]),
        ("create", "", "secrets", "shop", "", [false, false, false]),
        (
            "deletecollection",
            "",
            "secrets",
            "shop",
            "",
            [false, false, false],
        ),
    ];
    for (verb, group, resource, namespace, name, expected) in table {
        let access = Access::to(verb, group, resource, namespace).named(name);
        let allowed = [0, 1, 2].map(|person| policy.allows(&people[person], &access));
        assert_eq!(allowed, expected, "{access:?}");
    }
}

#[test]
fn only_cluster_role_bindings_grant_paths() {
    let (policy, people) = (team(), people());
    for (path, expected) in [
        ("/metrics", true),
        ("/metrics/x", false),
        ("/openapi/v3", true),
        ("/openapi", false),
    ] {
        let target = Target::Path(path);
        let access = Access {
            verb: "get",
            target,
        };
        assert_eq!(policy.allows(&people[1], &access), expected, "{path}");
        assert!(
            !policy.allows(&people[0], &access),
            "a RoleBinding has no paths"
        );
    }
}

#[test]
fn a_right_ends_with_its_binding_its_role_or_its_subject() {
    let pods = Access::to("get", "", "pods", "bank");
    let [_, bob, _] = people();
    let binding_key = format!("clusterrolebindings.{GROUP}//bob");
    for (key, value) in [
        (binding_key.clone(), None),
        (format!("clusterroles.{GROUP}//view"), None),
        (
            binding_key.clone(),
            Some(binding("ClusterRole", "view", json!([]))),
        ),
        (binding_key.clone(), Some(json!("nonsense"))),
    ] {
        let mut policy = team();
        assert!(policy.allows(&bob, &pods));
        policy.update(
            &key,
            value
                .map(|value| value.to_string())
                .as_deref()
                .map(str::as_bytes),
        );
        assert!(!policy.allows(&bob, &pods), "{key}");
    }
    assert!(Policy::default().allows(&User::new("x", &[MASTERS]), &pods));
}

#[test]
fn a_refusal_has_kubernetes_words_and_a_command() {
    let policy = team();
    let [ann, bob, ci] = people();
    let table = [
        (
            &bob,
            Access::to("delete", "", "pods", "bank").named("web-1"),
            "pods \"web-1\" is forbidden: User \"bob\" cannot delete resource \"pods\" in API group \"\" in the namespace \
             \"bank\". To allow it: kubectl create rolebinding bob-edit -n bank --clusterrole=edit --user=bob",
        ),
        (
            &ann,
            Access::to("list", "apps", "deployments", ""),
            "deployments.apps is forbidden: User \"ann\" cannot list resource \"deployments\" in API group \"apps\" at the \
             cluster scope. To allow it: kubectl create clusterrolebinding ann-view --clusterrole=view --user=ann",
        ),
        (
            &ci,
            Access::to("get", "", "pods/log", "shop").named("a"),
            "pods \"a\" is forbidden: User \"system:serviceaccount:shop:ci\" cannot get resource \"pods/log\" in API group \
             \"\" in the namespace \"shop\". To allow it: kubectl create role shop:ci-get-pods-log -n shop --verb=get \
             --resource=pods/log && kubectl create rolebinding shop:ci-get-pods-log -n shop --role=shop:ci-get-pods-log \
             --serviceaccount=shop:ci",
        ),
        (
            &ann,
            Access {
                verb: "get",
                target: Target::Path("/metrics"),
            },
            "forbidden: User \"ann\" cannot get path \"/metrics\". To allow it: kubectl create clusterrole ann-get-metrics \
             --verb=get --non-resource-url=/metrics && kubectl create clusterrolebinding ann-get-metrics --clusterrole=ann-get-metrics \
             --user=ann",
        ),
    ];
    for (user, access, expected) in table {
        let status = policy.refusal(user, &access);
        assert_eq!((status.code, status.message.as_str()), (403, expected));
    }
}

#[test]
fn the_proposed_command_allows_impersonating_one_name_only() {
    let access = Access::to("impersonate", "", "groups", "").named("dev");
    let refusal = team().refusal(&User::new("eve", &[]), &access);
    let expected = "--resource=groups --resource-name=dev &&";
    assert!(refusal.message.contains(expected), "{refusal}");
}

#[test]
fn a_rule_with_an_empty_subresource_allows_nothing() {
    let [mut rule, _] = Rule::everything();
    rule.resources = vec!["pods/".to_owned(), "*/".to_owned()];
    assert!(!rule.allows(&Access::to("get", "", "pods", "shop")));
}

#[test]
fn names_in_the_proposed_command_are_quoted() {
    let evil = User::new("x'; reboot", &[]);
    let refusal = team().refusal(&evil, &Access::to("get", "", "pods", "bank"));
    assert!(
        refusal.message.ends_with(r"--user='x'\''; reboot'"),
        "{refusal}"
    );
}

#[test]
fn users_cannot_grant_permissions_that_they_lack() {
    let policy = team();
    let [ann, ..] = people();
    let wanted = |rule: Value| -> Vec<Rule> { serde_json::from_value(json!([rule])).unwrap() };
    let pods =
        json!({"verbs": ["get", "delete"], "apiGroups": [""], "resources": ["pods", "x/scale"]});
    assert_eq!(
        policy.check_holds_all(&ann, "shop", &wanted(pods.clone())),
        Ok(())
    );
    assert!(
        policy
            .check_holds_all(&ann, "bank", &wanted(pods.clone()))
            .is_err()
    );
    assert!(policy.check_holds_all(&ann, "", &wanted(pods)).is_err());
    let more = json!({"verbs": ["get"], "apiGroups": [""], "resources": ["pods", "secrets"]});
    let Err(MissingPermissions::Rules(missing)) =
        policy.check_holds_all(&ann, "shop", &wanted(more))
    else {
        panic!("ann may not read secrets");
    };
    assert_eq!(missing.len(), 1);
    assert_eq!(missing[0].resources, ["secrets"]);
    let words: Vec<String> = (0..200).map(|number| format!("w{number}")).collect();
    let huge = json!({"verbs": words, "apiGroups": [""], "resources": words});
    assert_eq!(
        policy.check_holds_all(&ann, "shop", &wanted(huge)),
        Err(MissingPermissions::TooManyRules)
    );
    // In `resourceNames`, `*` is an ordinary name and not a wildcard.
    let [.., ci] = people();
    let star = json!({"verbs": ["get"], "apiGroups": [""], "resources": ["secrets"], "resourceNames": ["*"]});
    assert!(policy.check_holds_all(&ci, "shop", &wanted(star)).is_err());
}
