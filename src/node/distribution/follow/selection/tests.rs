//! Tests which objects a node gets for a topic, at the start and after each change.

use kagero_replica::testing::store::write;
use kagero_resource::cache::storage::{FORMER_NODE, LOCAL_PATH, PROVISIONED_BY};
use kagero_store::Store;
use serde_json::{Value, json};

use super::*;

/// A member's store, and the copy that the node n4 has of it.
struct Pair {
    store: Store,
    selection: Selection,
    copy: View,
}

fn selection(topic: Topic, is_worker: bool) -> Selection {
    let reader = Reader {
        topic,
        node: "n4".into(),
        is_worker,
    };
    Selection::new(reader)
}

impl Pair {
    fn new(topic: Topic, is_worker: bool) -> Self {
        let (store, mut selection) = (Store::new(), selection(topic, is_worker));
        selection.start(&store.view(), std::iter::empty());
        Self {
            store,
            selection,
            copy: View::default(),
        }
    }

    /// Writes an object, or deletes it if `value` is null. Checks that the copy then equals a new one.
    fn set(&mut self, key: &str, value: Value) {
        let text = (!value.is_null()).then(|| value.to_string());
        write(&mut self.store, key, text.as_deref());
        let view = self.store.view();
        let changes = BTreeMap::from([(key.to_owned(), view.get(key).cloned())]);
        let pods = || view.range(PODS_PREFIX).map(|(key, _)| key);
        let records = if self.selection.is_outdated(&view, &changes) {
            self.copy = View::default();
            self.selection.start(&view, pods())
        } else {
            self.selection
                .advance(&view, &changes, keys_with_prefix(&changes, PODS_PREFIX))
        };
        self.copy.copy_changes(view.revision(), records);
        let Reader {
            topic, is_worker, ..
        } = self.selection.reader;
        let mut new_copy = View::default();
        new_copy.copy_changes(
            view.revision(),
            selection(topic, is_worker).start(&view, pods()),
        );
        assert!(self.copy.range("").eq(new_copy.range("")), "after {key}");
        assert!(
            self.copy
                .range("")
                .all(|(key, record)| view.get(key) == Some(record))
        );
    }

    fn keys<'a>(&'a self, prefix: &'a str) -> Vec<&'a str> {
        self.copy.range(prefix).map(|(key, _)| key).collect()
    }
}

fn claim(uid: &str, node: Option<&str>) -> Value {
    let annotations = node.map(|node| json!({SELECTED_NODE: node}));
    json!({"metadata": {"uid": uid, "annotations": annotations}, "spec": {"storageClassName": "local"}})
}

fn volume(claim: &str, node: &str, former_node: &str) -> Value {
    let hostname = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": [node]});
    json!({
        "metadata": {"annotations": {PROVISIONED_BY: LOCAL_PATH, FORMER_NODE: former_node}},
        "spec": {
            "claimRef": {"namespace": "a", "name": claim},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [hostname]}]}},
        },
    })
}

#[test]
fn a_worker_gets_only_its_own_volumes_claims_and_pods() {
    let mut pair = Pair::new(Topic::Volumes, true);
    for (key, value) in [
        ("storageclasses.storage.k8s.io//local", json!({})),
        ("storageclasses.storage.k8s.io//other", json!({})),
        ("secrets/a/n4", json!({"data": "n4"})),
        ("pods/a/own", json!({"spec": {"nodeName": "n4"}})),
        (
            "pods/a/other",
            json!({"spec": {"nodeName": "n44", "hostname": "n4"}}),
        ),
        ("persistentvolumeclaims/a/other", claim("2", Some("n44"))),
        ("persistentvolumes//pvc-2", volume("other", "n44", "")),
        ("persistentvolumeclaims/a/db", claim("1", None)),
        ("persistentvolumes//pvc-1", volume("db", "n1", "")),
    ] {
        pair.set(key, value);
    }
    assert_eq!(pair.keys(""), ["pods/a/own"]);
    // The volume moves to the worker, which must see when the old volume is gone.
    pair.set("persistentvolumeclaims/a/db", claim("1", Some("n4")));
    let all = [
        "persistentvolumeclaims/a/db",
        "persistentvolumes//pvc-1",
        "pods/a/own",
        "storageclasses.storage.k8s.io//local",
    ];
    assert_eq!(pair.keys(""), all);
    pair.set("persistentvolumes//pvc-1", Value::Null);
    pair.set("persistentvolumes//pvc-1", volume("db", "n4", "n1"));
    assert_eq!(pair.keys(""), all);
    // The volume moves away, and the worker has an old copy to remove.
    pair.set("persistentvolumeclaims/a/db", claim("1", Some("n2")));
    assert_eq!(pair.keys("persistent"), all[..2]);
    pair.set("persistentvolumes//pvc-1", volume("db", "n2", "n4"));
    assert_eq!(pair.keys("persistent"), ["persistentvolumes//pvc-1"]);
    pair.set("persistentvolumes//pvc-1", volume("db", "n3", "n2"));
    assert_eq!(pair.keys(""), ["pods/a/own"]);
}

#[test]
fn a_node_with_the_secret_gets_all_volumes_and_its_own_pods() {
    let mut pair = Pair::new(Topic::Volumes, false);
    let shared = [
        "namespaces//kube-system",
        "nodes//n1",
        "persistentvolumeclaims/a/b",
        "persistentvolumes//c",
        "storageclasses.storage.k8s.io//d",
    ];
    for key in shared.into_iter().chain(["secrets/a/b", "pods/a/b"]) {
        pair.set(key, json!({"spec": {"nodeName": "n1"}}));
    }
    assert_eq!(pair.keys(""), shared);
    pair.set("pods/a/b", json!({"spec": {"nodeName": "n4"}}));
    assert_eq!(pair.keys("pods/"), ["pods/a/b"]);
}

#[test]
fn a_node_gets_a_controllers_configuration_only_while_it_has_an_access_rule() {
    const KEY: &str = "configmaps/ingress-nginx/controller";
    let mut pair = Pair::new(Topic::Ingresses, true);
    pair.set("ingresses.networking.k8s.io/a/one", json!({"metadata": {}}));
    for (setting, count) in [("block-cidrs", 1), ("proxy-real-ip-cidr", 0)] {
        let metadata = json!({"namespace": "ingress-nginx"});
        pair.set(
            KEY,
            json!({"metadata": metadata, "data": {setting: "10.0.0.0/8"}}),
        );
        assert_eq!(pair.keys("configmaps/").len(), count, "{setting}");
    }
}

#[test]
fn a_node_gets_a_secret_only_while_a_served_ingress_names_it() {
    const ONE: &str = "ingresses.networking.k8s.io/a/one";
    const TWO: &str = "ingresses.networking.k8s.io/a/two";
    let ingress = |class: &str, users: &str| {
        let annotations = json!({"nginx.ingress.kubernetes.io/auth-secret": users});
        let spec = json!({"ingressClassName": class, "tls": [{"secretName": "tls"}]});
        json!({"metadata": {"namespace": "a", "annotations": annotations}, "spec": spec})
    };
    let mut pair = Pair::new(Topic::Ingresses, true);
    let challenges = traffic::challenges_key();
    let others = [
        "secrets/a/tls",
        "secrets/a/other",
        "secrets/b/tls",
        "secrets/b/users",
        "configmaps/a/b",
        "services/a/b",
    ];
    for key in others.into_iter().chain([challenges.as_str()]) {
        pair.set(key, json!({}));
    }
    assert_eq!(pair.keys(""), [challenges.as_str()]);
    pair.set(ONE, ingress("kagero", "b/users"));
    assert_eq!(
        pair.keys(""),
        [challenges.as_str(), ONE, "secrets/a/tls", "services/a/b"]
    );
    pair.set(TWO, ingress("nginx", "users"));
    pair.set("secrets/a/users", json!({}));
    pair.set("secrets/a/tls", json!({"data": {}}));
    pair.set(ONE, Value::Null);
    assert_eq!(pair.keys("secrets/"), ["secrets/a/tls", "secrets/a/users"]);
    let class = json!({"metadata": {}, "spec": {"controller": "k8s.io/ingress-nginx"}});
    pair.set("ingressclasses.networking.k8s.io//nginx", class);
    assert!(pair.keys("secrets/").is_empty());
    pair.set(TWO, ingress("kagero", "users"));
    pair.set(TWO, ingress("kagero", "other"));
    assert_eq!(pair.keys("secrets/"), ["secrets/a/other", "secrets/a/tls"]);
}
