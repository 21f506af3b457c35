//! Tests RBAC: the requests that a role allows, the permissions that a user may grant, and the 403 messages.

use serde_json::{Value, json};

use super::escalation::MissingPermissions;
use super::*;

/// Builds a policy from roles and bindings. Each key has the form `<plural> <namespace>/<name>`.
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

fn binding(role_kind: &str, role: &str, subjects: Value) -> Value {
    json!({"roleRef": {"kind": role_kind, "name": role}, "subjects": subjects})
}

/// The policy of a small team. `ann` may edit pods in the namespace `shop`. `bob` may read pods and Deployments in all
/// namespaces. The ServiceAccount `ci` may read only one Secret.
fn team_policy() -> Policy {
    let read_verbs = ["get", "list", "watch"];
    policy(&[
        (
            "clusterroles /view",
            role(
                json!([{"verbs": read_verbs, "apiGroups": ["", "apps"], "resources": ["pods", "deployments"]}]),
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
            "roles shop/one-secret",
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
                "one-secret",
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

fn users() -> [User; 3] {
    [
        User::new("ann", &[AUTHENTICATED]),
        User::new("bob", &["readers", AUTHENTICATED]),
        User::service_account("shop", "ci"),
    ]
}

#[test]
fn rules_allow_what_they_say_and_nothing_else() {
    let policy = team_policy();
    let users = users();
    // Columns: verb, group, resource, namespace, name, and whether the access is allowed for ann, bob and ci.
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
        // A list request has a name only if it uses a field selector such as `metadata.name=mine`.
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
        let allowed = [0, 1, 2].map(|user_index| policy.allows(&users[user_index], &access));
        assert_eq!(allowed, expected, "{access:?}");
    }
}

#[test]
fn only_cluster_role_bindings_grant_paths() {
    let (policy, [ann, bob, _]) = (team_policy(), users());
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
        assert_eq!(policy.allows(&bob, &access), expected, "{path}");
        assert!(
            !policy.allows(&ann, &access),
            "a RoleBinding should not grant access to paths"
        );
    }
}

#[test]
fn a_permission_is_lost_when_its_binding_role_or_subject_is_removed() {
    let get_pods = Access::to("get", "", "pods", "bank");
    let [_, bob, _] = users();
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
        let mut policy = team_policy();
        let mut last_binding = None;
        assert!(policy.allows_cached(&bob, &get_pods, &mut last_binding));
        policy.update(
            &key,
            value
                .map(|value| value.to_string())
                .as_deref()
                .map(str::as_bytes),
        );
        assert!(!policy.allows(&bob, &get_pods), "{key}");
        assert!(
            !policy.allows_cached(&bob, &get_pods, &mut last_binding),
            "{key}"
        );
    }
    assert!(Policy::default().allows(&User::new("x", &[MASTERS]), &get_pods));
}

#[test]
fn a_refusal_has_the_kubernetes_message_and_proposes_a_command() {
    let policy = team_policy();
    let [ann, bob, ci] = users();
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
    let refusal = team_policy().refusal(&User::new("eve", &[]), &access);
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
fn a_rule_is_compared_with_the_joined_resource_and_subresource() {
    for (pattern, resource, subresource, expected) in [
        ("gauges/status", "gauges/status", "", true),
        ("gauges", "gauges/status", "", false),
        ("*/status", "gauges/status", "", false),
        ("*/status", "*/status", "", true),
        ("*/status", "a/b", "status", true),
        ("*/status", "", "status", true),
        ("*/status", "a", "b/status", false),
        ("*/b/c", "a", "b/c", true),
        ("*/b/c", "a/b", "c", false),
        ("a/b/c", "a/b", "c", true),
        ("a/b/c", "a", "b/c", true),
        ("a/", "a/", "", true),
        ("/b", "", "b", true),
        ("a/*", "a", "b", false),
        ("a/b", "ab", "b", false),
        ("", "", "", true),
    ] {
        let [mut rule, _] = Rule::everything();
        rule.resources = vec![pattern.to_owned()];
        let target = Target::Resource {
            group: "",
            resource,
            subresource,
            namespace: "",
            name: "",
        };
        let allows = rule.allows(&Access {
            verb: "get",
            target,
        });
        assert_eq!(allows, expected, "{pattern:?} {resource:?} {subresource:?}");
    }
}

#[test]
fn names_in_the_proposed_command_are_quoted() {
    let attacker = User::new("x'; reboot", &[]);
    let refusal = team_policy().refusal(&attacker, &Access::to("get", "", "pods", "bank"));
    assert!(
        refusal.message.ends_with(r"--user='x'\''; reboot'"),
        "{refusal}"
    );
}

#[test]
fn users_cannot_grant_permissions_that_they_lack() {
    let policy = team_policy();
    let [ann, ..] = users();
    let as_rules = |rule: Value| -> Vec<Rule> { serde_json::from_value(json!([rule])).unwrap() };
    let pod_rule =
        json!({"verbs": ["get", "delete"], "apiGroups": [""], "resources": ["pods", "x/scale"]});
    assert_eq!(
        policy.check_has_permissions(&ann, "shop", &as_rules(pod_rule.clone())),
        Ok(())
    );
    assert!(
        policy
            .check_has_permissions(&ann, "bank", &as_rules(pod_rule.clone()))
            .is_err()
    );
    assert!(
        policy
            .check_has_permissions(&ann, "", &as_rules(pod_rule))
            .is_err()
    );
    let with_secrets =
        json!({"verbs": ["get"], "apiGroups": [""], "resources": ["pods", "secrets"]});
    let Err(MissingPermissions::Rules(missing)) =
        policy.check_has_permissions(&ann, "shop", &as_rules(with_secrets))
    else {
        panic!("ann should lack the permission to read secrets");
    };
    assert_eq!(missing.len(), 1);
    assert_eq!(missing[0].resources, ["secrets"]);
    let words: Vec<String> = (0..200).map(|number| format!("w{number}")).collect();
    let huge_rule = json!({"verbs": words, "apiGroups": [""], "resources": words});
    assert_eq!(
        policy.check_has_permissions(&ann, "shop", &as_rules(huge_rule)),
        Err(MissingPermissions::TooManyRules)
    );
    // In `resourceNames`, `*` is an ordinary name and not a wildcard.
    let [.., ci] = users();
    let star_name_rule = json!({"verbs": ["get"], "apiGroups": [""], "resources": ["secrets"], "resourceNames": ["*"]});
    assert!(
        policy
            .check_has_permissions(&ci, "shop", &as_rules(star_name_rule))
            .is_err()
    );
}

#[test]
fn the_proposed_role_for_secrets_allows_only_the_request() {
    let policy = policy(&[("clusterroles /edit", role(json!(Rule::everything())))]);
    let message = |access: Access<'_>| policy.refusal(&User::new("eve", &[]), &access).message;
    let get = message(Access::to("get", "", "secrets", "shop").named("db"));
    assert!(
        get.contains("--verb=get --resource=secrets --resource-name=db &&"),
        "{get}"
    );
    let list = message(Access::to("list", "", "secrets", "shop"));
    assert!(list.contains("--verb=list --resource=secrets &&"), "{list}");
}

/// A rule with one verb, for a thousand resources whose names start with `prefix`.
fn wide_rule(verb: &str, prefix: &str) -> Value {
    let resources: Vec<String> = (0..1_000)
        .map(|number| format!("{prefix}{number}"))
        .collect();
    json!({"verbs": [verb], "apiGroups": [""], "resources": resources})
}

#[test]
fn a_role_that_is_expensive_to_compare_is_refused() {
    let subjects = json!([{"kind": "User", "name": "eve"}]);
    let policy = policy(&[
        (
            "roles shop/own",
            role(json!(vec![wide_rule("get", "a"); 45])),
        ),
        ("rolebindings shop/own", binding("Role", "own", subjects)),
    ]);
    let check = |rules: Value| {
        let rules: Vec<Rule> = serde_json::from_value(rules).unwrap();
        policy.check_has_permissions(&User::new("eve", &[]), "shop", &rules)
    };
    assert_eq!(check(json!([wide_rule("get", "a")])), Ok(()));
    let long_verb = json!([wide_rule(&"v".repeat(10_000), "a")]);
    assert_eq!(check(long_verb), Err(MissingPermissions::TooManyRules));
    let many_comparisons = json!([wide_rule("get", "b")]);
    assert_eq!(
        check(many_comparisons),
        Err(MissingPermissions::TooManyRules)
    );
}

#[test]
fn a_repeated_group_is_looked_up_once() {
    let user = User::new("bob", &["readers"; 100]);
    // The group `readers` has two bindings.
    assert_eq!(team_policy().bindings_of(&user, "shop").count(), 2);
}

#[test]
fn a_repeated_check_tries_the_previous_binding_first() {
    let (mut policy, [_, bob, _]) = (team_policy(), users());
    let (get_pods, mut last_binding) = (Access::to("get", "", "pods", "bank"), None);
    assert!(policy.allows_cached(&bob, &get_pods, &mut last_binding));
    // A full search would now find this binding first.
    let new_binding = binding(
        "ClusterRole",
        "edit",
        json!([{"kind": "User", "name": "bob"}]),
    )
    .to_string();
    policy.update(
        &format!("clusterrolebindings.{GROUP}//a"),
        Some(new_binding.as_bytes()),
    );
    assert!(policy.allows_cached(&bob, &get_pods, &mut last_binding));
    assert_eq!(last_binding, Some(ObjectKey::new("", "bob")));
}

#[test]
fn the_subjects_of_a_binding_share_its_key() {
    let subjects = json!([{"kind": "User", "name": "ann"}, {"kind": "User", "name": "bob"}]);
    let policy = policy(&[(
        "clusterrolebindings /a",
        binding("ClusterRole", "a", subjects),
    )]);
    let key_of = |user: &str| policy.bindings_by_user[user].first().unwrap();
    assert!(Arc::ptr_eq(key_of("ann"), key_of("bob")));
}

#[test]
fn role_bindings_are_found_without_an_index_of_their_subjects() {
    let (policy, [ann, _, _]) = (team_policy(), users());
    assert!(policy.bindings_by_user.is_empty());
    assert_eq!(policy.bindings_of(&ann, "shop").count(), 2);
    assert_eq!(policy.bindings_of(&ann, "bank").count(), 0);
}
