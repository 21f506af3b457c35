//! Nodes report, and a leader reviews and saves, with a real store.

use std::sync::Arc;
use std::time::Duration;

use kagero_problems::{Disagreement, SettingValue};
use kagero_protocol::testing::contact;
use kagero_protocol::wire::Contact;
use kagero_records::vitals::Vitals;
use kagero_resource::cache::nodes::CONTACT;
use kagero_resource::world::World;

use super::*;

const URL: &str = "https://ntfy.test/s3cr3t";

fn secret(lines: &[&str]) -> ClusterSecret {
    let lines: Vec<_> = lines
        .iter()
        .map(|it| format!("{it}-0123456789abcdef0123456789abcdef"))
        .collect();
    ClusterSecret::parse(&lines.join("\n")).unwrap()
}

struct Cluster {
    world: World,
    facts: Facts,
    secret: Option<ClusterSecret>,
}

impl Cluster {
    fn new() -> Self {
        let mut world = World::new();
        world.create("namespaces", json!({"metadata": {"name": STATE_NAMESPACE}}));
        let services =
            json!({"metadata": {"name": "kubernetes"}, "spec": {"cidrs": ["10.43.0.0/16"]}});
        world.create("servicecidrs.networking.k8s.io", services);
        Self {
            world,
            facts: Facts::default(),
            secret: Some(secret(&["old"])),
        }
    }

    /// Starts a node with settings such as `voters=1 audit=all`. A name that begins with `w` is a worker's.
    fn start(&mut self, name: &str, settings: &str) {
        let pairs = settings.split(' ').filter_map(|it| it.split_once('='));
        let given = pairs
            .chain([("name", name)])
            .map(|(name, text)| (name.to_owned(), text.to_owned()));
        let settings = Settings::from_given(&given.collect()).unwrap();
        let is_worker = name.starts_with('w');
        let contact = Contact {
            token: is_worker.then(|| "token".to_owned()),
            pod_cidr: Some(settings.pod_cidr.join(",")),
            ..contact(1)
        };
        if self.world.get(&format!("nodes//{name}")).is_none() {
            self.world.advance_clock(Duration::from_secs(1));
            self.world
                .create("nodes", json!({"metadata": {"name": name}}));
        }
        let annotations = json!({CONTACT: json!(contact).to_string()});
        self.change(name, json!({"metadata": {"annotations": annotations}}));
        self.set_ready(name, "True");
        self.answer(name, report(&settings, is_worker, self.world.now));
    }

    fn answer(&mut self, name: &str, settings: Option<Report>) {
        let vitals = Vitals {
            settings,
            ..Vitals::default()
        };
        self.facts
            .nodes
            .insert(name.to_owned(), Ok(Arc::new(vitals)));
    }

    fn change(&mut self, name: &str, patch: serde_json::Value) {
        self.world.merge(&format!("nodes//{name}"), patch);
    }

    fn set_ready(&mut self, name: &str, status: &str) {
        self.change(
            name,
            json!({"status": {"conditions": [{"type": "Ready", "status": status}]}}),
        );
    }

    /// Returns whether the round has written.
    fn round(&mut self) -> bool {
        (self.facts.cache, self.facts.view) = (self.world.cache.clone(), self.world.view());
        let record = review(&mut self.facts, self.secret.as_ref());
        record.map(|it| self.world.submit(&write(it))).is_some()
    }

    /// After a round, each disagreement as `setting: nodes=value …`, with `fixed=value` if it has one.
    fn differences(&mut self) -> Vec<String> {
        self.round();
        assert!(!self.round(), "a second round has nothing to write");
        let describe = |it: &Disagreement| {
            let values = it.values.iter().map(|(value, nodes)| match value {
                SettingValue::Text(text) => format!("{}={text}", nodes.join("+")),
                other => format!("{}={other:?}", nodes.join("+")),
            });
            let fixed = it.fixed.iter().map(|it| format!("fixed={}", it.value));
            format!(
                "{}: {}",
                it.setting,
                values.chain(fixed).collect::<Vec<_>>().join(" ")
            )
        };
        self.facts.disagreements.iter().map(describe).collect()
    }

    fn saved(&self, name: &str) -> Option<String> {
        Saved::find(&self.world.view())?.plain.remove(name)
    }

    fn opened(&self, name: &str, secret: &ClusterSecret) -> Option<String> {
        let sealed = Saved::find(&self.world.view())?.sealed.remove(name)?;
        let value = open_value(&sealed_path(name), &sealed.0, &SealingKey::all(secret));
        String::from_utf8(value.ok()?).ok()
    }
}

const NONE: [&str; 0] = [];

#[test]
fn only_different_meanings_among_the_nodes_that_run_and_act_on_a_setting_differ() {
    let mut cluster = Cluster::new();
    cluster.start(
        "n1",
        "snapshot-interval=120s pod-security=baseline max-pods=5",
    );
    cluster.start("n2", "snapshot-interval=2m max-pods=6");
    cluster.start("w1", "");
    cluster.start("dead", "voters=5");
    cluster.set_ready("dead", "Unknown");
    cluster.start("old", "");
    cluster.answer("old", None);
    assert_eq!(cluster.differences(), NONE);

    cluster.start("n2", "snapshot-interval=2m pod-security=privileged");
    cluster.start("w1", "registry-port=5000");
    assert_eq!(
        cluster.differences(),
        [
            "registry-port: n1+n2=Unset w1=5000",
            "pod-security: n1=baseline n2=privileged"
        ]
    );
}

#[test]
fn a_value_is_saved_when_all_members_have_it_and_stays_while_they_differ() {
    let mut cluster = Cluster::new();
    assert!(!cluster.round(), "no member has reported");
    cluster.start("n1", "snapshot-interval=120s max-pods=5 data-dir=/d");
    cluster.start("n2", "snapshot-interval=2m max-pods=5 data-dir=/d");
    cluster.start("w1", "max-pods=7");
    assert!(cluster.round());
    let record = json!(Saved::find(&cluster.world.view()).unwrap().plain);
    let expected = json!({"snapshot-interval": "120s", "max-pods": "5", "pod-cidr": "10.42.0.0/16", "service-cidr": "10.43.0.0/16"});
    assert_eq!(record, expected);

    cluster.start("n1", "snapshot-interval=2m max-pods=5");
    assert!(!cluster.round(), "another spelling is no change");
    cluster.start("n1", "snapshot-interval=5m");
    assert!(!cluster.round(), "the members differ");
    cluster
        .facts
        .nodes
        .insert("n2".to_owned(), Err("no answer".to_owned()));
    assert!(!cluster.round(), "a member that runs may differ");
    cluster.start("n2", "snapshot-interval=5m");
    assert!(cluster.round());
    assert_eq!(cluster.saved("snapshot-interval").unwrap(), "5m");
    assert_eq!(cluster.saved("max-pods"), None);
}

#[test]
fn a_secret_value_is_never_in_clear_and_outlives_the_secret_although_the_members_differ() {
    let mut cluster = Cluster::new();
    cluster.start("n1", &format!("notify={URL}"));
    assert_eq!(cluster.differences(), NONE);
    cluster.start("n2", &format!("notify={URL}2"));
    cluster.secret = Some(secret(&["new", "old"]));
    assert_eq!(cluster.differences(), ["notify: n1=Secret n2=Secret"]);
    assert_eq!(cluster.opened("notify", &secret(&["old"])), None);
    cluster.secret = Some(secret(&["old"]));
    assert!(!cluster.round(), "a leader that lags leaves it");
    assert_eq!(cluster.opened("notify", &secret(&["new"])).unwrap(), URL);

    let sealed = Saved::find(&cluster.world.view()).unwrap();
    let bytes = String::from_utf8_lossy(&sealed.sealed["notify"].0);
    let all = format!("{bytes} {sealed:?} {:?}", cluster.facts.nodes);
    assert!(!all.contains("s3cr3t"), "{all}");

    let mut open = Cluster::new();
    open.secret = None;
    open.start("n1", &format!("notify={URL}"));
    assert!(open.round());
    let record = Saved::find(&open.world.view()).unwrap();
    assert!(record.sealed.is_empty() && !record.plain.contains_key("notify"));
}

#[test]
fn the_saved_ranges_stay_the_real_ones() {
    let mut cluster = Cluster::new();
    cluster.start("n1", "pod-cidr=10.60.0.0/20");
    cluster.change("n1", json!({"spec": {"podCIDRs": ["10.60.0.0/24"]}}));
    assert_eq!(cluster.differences(), NONE);
    cluster.start("n1", "pod-cidr=10.70.0.0/16 service-cidr=10.71.0.0/16");
    assert_eq!(
        cluster.differences(),
        [
            "pod-cidr: n1=10.70.0.0/16 fixed=10.60.0.0/20",
            "service-cidr: n1=10.71.0.0/16 fixed=10.43.0.0/16"
        ]
    );
    assert_eq!(cluster.saved("pod-cidr").unwrap(), "10.60.0.0/20");
    assert_eq!(cluster.saved("service-cidr").unwrap(), "10.43.0.0/16");
    cluster.start("n1", "pod-cidr=10.60.0.0/20");
    assert_eq!(cluster.differences(), NONE);
}

#[test]
fn the_pods_range_of_an_earlier_release_follows_from_the_oldest_nodes_part() {
    for (part, values, real) in [
        (
            "10.60.0.0/24",
            ["10.60.0.0/20", "10.70.0.0/16"],
            "10.60.0.0/20",
        ),
        (
            "10.60.0.0/24",
            ["10.70.0.0/16", "10.60.0.0/20"],
            "10.60.0.0/20",
        ),
        (
            "10.42.1.0/24",
            ["10.42.0.0/16,fd00:42::/56"; 2],
            "10.42.0.0/16",
        ),
        ("10.60.3.0/24", ["10.70.0.0/16"; 2], "10.60.0.0/16"),
    ] {
        let mut cluster = Cluster::new();
        for (name, part, value) in [("z", part, values[0]), ("a", "10.70.0.0/24", values[1])] {
            cluster.start(name, &format!("pod-cidr={value}"));
            cluster.change(name, json!({"spec": {"podCIDRs": [part]}}));
        }
        let differences = cluster.differences();
        assert!(
            differences[0].ends_with(&format!("fixed={real}")),
            "{differences:?}"
        );
        assert_eq!(cluster.saved("pod-cidr").unwrap(), real);
    }
}

#[test]
fn a_node_without_any_setting_reports_nothing() {
    assert_eq!(
        report(&Settings::default(), false, Timestamp::UNIX_EPOCH),
        None
    );
}
