//! The address that the names of a service give.

use super::*;
use crate::translate::tests::attempt;

/// Each Service by its name.
fn services_of(services: &Value) -> BTreeMap<String, Value> {
    let project = attempt(json!({"services": services}), &[]).unwrap();
    assert!(project.warnings.is_empty(), "{:?}", project.warnings);
    let found = project
        .objects
        .into_iter()
        .filter(|it| it["kind"] == "Service");
    let named = |it: Value| (it["metadata"]["name"].as_str().unwrap().to_owned(), it);
    found.map(named).collect()
}

#[test]
fn all_names_of_a_pod_give_one_address_with_all_ports() {
    let all = services_of(&json!({
        "db": {"container_name": "main", "expose": ["5432"]},
        "guest": {"network_mode": "service:db", "deploy": {"endpoint_mode": "vip"}},
    }));
    for name in ["db", "main", "guest"] {
        assert_eq!(
            all[name]["metadata"]["annotations"][RESOLVES_TO],
            "db--address"
        );
    }
    assert_eq!(
        all["db--address"]["metadata"]["annotations"][ALL_PORTS],
        "true"
    );
    assert_eq!(all["db"]["metadata"]["annotations"][ALIASES], "tasks.db");
    // What a node of an earlier release goes by.
    assert_eq!(all["db"]["spec"]["ports"][0]["port"], 5432);
    assert_eq!(all["guest"]["spec"]["clusterIP"], "None");
}

#[test]
fn dnsrr_gives_the_pods() {
    let all = services_of(&json!({"db": {"expose": ["1"], "deploy": {"endpoint_mode": "dnsrr"}}}));
    assert_eq!(all.keys().collect::<Vec<_>>(), ["db"]);
    assert_eq!(all["db"]["spec"]["clusterIP"], "None");
    assert_eq!(
        all["db"]["metadata"]["annotations"],
        json!({ALIASES: "tasks.db"})
    );
}
