//! Tests which host paths a restore names as lost.

use kagero_interfaces::volumes::HostMark;
use kagero_protocol::testing::contact;
use kagero_replica::testing::store::write;
use kagero_resource::Verb;
use kagero_resource::cache::nodes::{CONTACT, INCARNATION};
use kagero_store::Store;
use serde_json::{Value, json};

use super::super::disk_mark::{DISK, QUESTION, answer_text};
use super::super::places::store_key;
use super::super::{RestoreReport, plan};
use super::*;

const SET: &str = "statefulsets.apps/a/web";

/// A StatefulSet and a DaemonSet with host paths. The claim `db` has one too.
struct Cluster(Store);

fn pod_spec(node: Option<&str>) -> Value {
    let paths = [("/data", false), ("/read", true), ("/run/x", false)];
    let mounts = paths.map(|(name, is_read)| json!({"name": name, "readOnly": is_read}));
    let volumes = paths.map(|(name, _)| json!({"name": name, "hostPath": {"path": name}}));
    let mut volumes = volumes.to_vec();
    volumes.push(json!({"name": "c", "persistentVolumeClaim": {"claimName": "db"}}));
    json!({"nodeName": node, "volumes": volumes, "containers": [{"volumeMounts": mounts}]})
}

impl Cluster {
    fn new(place: Option<&str>) -> Self {
        let mut this = Self(Store::new());
        this.put("namespaces//a", &json!({"metadata": {"name": "a"}}));
        this.node("n1", ["m1", "boot", "disk"]);
        this.node("n2", ["m2", "boot", "disk"]);
        let spec =
            json!({"hostPath": {"path": "/db"}, "claimRef": {"namespace": "a", "name": "db"}});
        let volume = json!({"spec": spec, "status": {"phase": "Bound"}});
        this.put("persistentvolumes//db", &volume);
        let spec = json!({"template": {"spec": pod_spec(None)}});
        let set = json!({"apiVersion": "apps/v1", "metadata": {"name": "web"}, "spec": spec});
        this.put(SET, &set);
        this.place(place);
        this
    }

    /// Changes an object, and lets the leader update its record.
    fn put(&mut self, key: &str, object: &Value) {
        let text = (!object.is_null()).then(|| object.to_string());
        write(&mut self.0, key, text.as_deref());
        let view = self.0.view();
        self.commit(Places::updated(&view, &host_data::find(&view)).request(&view));
    }

    fn commit(&mut self, request: Option<Request>) {
        let Some(request) = request else { return };
        let (Verb::Create(patch) | Verb::Patch(_, patch)) = &request.verb else {
            panic!("{request:?}");
        };
        let stored = crate::moves::read_object(&self.0.view(), &store_key());
        let mut record = stored.unwrap_or(Value::Null);
        json_patch::merge(&mut record, patch);
        write(&mut self.0, &store_key(), Some(&record.to_string()));
    }

    /// The disk is "" until the node has answered.
    fn node(&mut self, name: &str, [machine, boot, disk]: [&str; 3]) {
        let mut contact = contact(1);
        (contact.machine_id, contact.boot_id) = (machine.into(), boot.into());
        let answer = format!("0a {disk}");
        let annotations =
            json!({CONTACT: json!(contact).to_string(), INCARNATION: "0a", DISK: answer.trim()});
        let status = json!({"conditions": [{"type": "Ready", "status": "True"}]});
        let node =
            json!({"metadata": {"name": name, "annotations": annotations}, "status": status});
        self.put(&format!("nodes//{name}"), &node);
    }

    /// Node n1 answers with this mark for each path, and is then asked in the round `asked`.
    fn tell(&mut self, mark: Option<u64>, asked: u64) {
        let mark = mark.map(|number| HostMark {
            number,
            was_emptied: false,
        });
        self.tell_mark(mark, asked);
    }

    fn tell_mark(&mut self, mark: Option<HostMark>, asked: u64) {
        let paths = ["/data", "/db"];
        let question = |round| json!({"paths": paths, "round": round}).to_string();
        let marks = paths.map(|path| (path.to_owned(), mark)).into();
        let answer = answer_text(("0a", "disk"), &question(0), &marks);
        let annotations = json!({QUESTION: question(asked), DISK: answer});
        let mut node: Value = crate::moves::read_object(&self.0.view(), "nodes//n1").unwrap();
        json_patch::merge(&mut node["metadata"]["annotations"], &annotations);
        self.put("nodes//n1", &node);
    }

    fn place(&mut self, node: Option<&str>) {
        for kind in ["StatefulSet", "DaemonSet"] {
            let owners = [json!({"kind": kind, "name": "web", "controller": true})];
            let metadata = json!({"namespace": "a", "name": kind, "ownerReferences": owners});
            let pod = json!({"metadata": metadata, "spec": pod_spec(node)});
            self.put(&format!("pods/a/{kind}"), &pod);
        }
    }

    fn delete(&mut self, keys: &[&str]) {
        for key in keys {
            self.put(key, &Value::Null);
        }
    }

    fn restore_from(&mut self, saved: &View, request: Value) -> Plan {
        let (live, request) = (self.0.view(), serde_json::from_value(request).unwrap());
        let mut plan = plan::make(saved, &live, &[], &request);
        self.commit(add_to(&mut plan, (saved, &live), &request));
        plan
    }

    /// From a snapshot that shows no more than the state.
    fn restore(&mut self, request: Value) -> RestoreReport {
        self.restore_from(&self.0.view(), request).report
    }

    fn expect_loss(&mut self, how: &str) {
        let failed = self.restore(json!({})).failed;
        let expected = ["the data of claim a/db", "the data of StatefulSet a/web"];
        assert!(
            failed.iter().map(|it| &it.object).eq(expected),
            "{failed:?}"
        );
        assert!(failed.iter().all(|it| it.note.contains(how)), "{failed:?}");
    }
}

#[test]
fn a_host_path_is_lost_although_no_snapshot_shows_its_pod_there() {
    let mut cluster = Cluster::new(Some("n1"));
    cluster.place(Some("n2"));
    assert_eq!(cluster.restore(json!({})).failed, []);
    cluster.delete(&["nodes//n1"]);
    cluster.expect_loss("n1, which is deleted");
    assert_eq!(losses(&cluster.0.view()).len(), 2);
    cluster.delete(&["pods/a/StatefulSet", "pods/a/DaemonSet"]);
    cluster.expect_loss("n1, which is deleted");
    assert_eq!(cluster.restore(json!({"namespace": "b"})).failed, []);
}

#[test]
fn only_the_same_disk_proves_that_a_restarted_machine_has_the_data() {
    let mut cluster = Cluster::new(Some("n1"));
    for (machine, how) in [
        (["m1", "second", ""], "perhaps with another disk"),
        (["m1", "third", "new"], "has another disk"),
        (["m3", "boot", "disk"], "is another machine"),
    ] {
        let mut cluster = Cluster::new(Some("n1"));
        cluster.node("n1", machine);
        cluster.expect_loss(how);
    }
    cluster.node("n1", ["m1", "second", ""]);
    cluster.node("n1", ["m1", "second", "disk"]);
    let report = cluster.restore(json!({}));
    assert_eq!((report.failed, report.skipped), (vec![], vec![]));
    assert_eq!(Places::of(&cluster.0.view()).0.len(), 2);
}

#[test]
fn a_wiped_path_stays_lost_until_its_data_is_back_or_given_up() {
    const WIPED: &str = "no longer has the files";
    let mut cluster = Cluster::new(Some("n1"));
    for mark in [None, Some(1)] {
        cluster.tell(mark, 0);
        assert_eq!(cluster.restore(json!({})).failed, []);
    }
    cluster.tell(Some(1), 1);
    cluster.expect_loss("has not answered");
    assert!(losses(&cluster.0.view()).is_empty());
    cluster.tell(None, 0);
    cluster.expect_loss(WIPED);
    cluster.tell(Some(1), 0);
    assert_eq!(cluster.restore(json!({})).failed, []);
    let saved = cluster.0.view();
    for (mark, asked) in [(None, 0), (Some(2), 0), (Some(2), 1), (Some(2), 0)] {
        cluster.tell(mark, asked);
        assert_eq!(losses(&cluster.0.view()).len(), 2);
    }
    cluster.expect_loss(WIPED);
    cluster.restore(json!({"allowEmptyVolumes": true}));
    assert_eq!(cluster.restore_from(&saved, json!({})).report.failed, []);
    assert!(losses(&cluster.0.view()).is_empty());
    cluster.tell(None, 0);
    cluster.expect_loss(WIPED);
}

#[test]
fn a_path_that_was_emptied_under_its_pod_fails_a_restore_but_is_no_problem() {
    let mut cluster = Cluster::new(Some("n1"));
    cluster.tell(Some(1), 0);
    let saved = cluster.0.view();
    let emptied = HostMark {
        number: 1,
        was_emptied: true,
    };
    cluster.tell_mark(Some(emptied), 0);
    assert!(losses(&cluster.0.view()).is_empty());
    cluster.expect_loss("while a pod used them");
    cluster.restore(json!({"allowEmptyVolumes": true}));
    cluster.tell_mark(Some(emptied), 0);
    assert_eq!(cluster.restore_from(&saved, json!({})).report.failed, []);
    // That has accepted no loss of the disk.
    cluster.delete(&["nodes//n1"]);
    cluster.expect_loss("is deleted");
}

#[test]
fn a_path_that_was_wiped_after_its_workload_is_missed_only_by_a_restore() {
    let mut cluster = Cluster::new(Some("n1"));
    cluster.tell(Some(1), 0);
    let saved = cluster.0.view();
    let pods = ["pods/a/StatefulSet", "pods/a/DaemonSet"];
    cluster.delete(&[SET, pods[0], pods[1], "persistentvolumes//db"]);
    cluster.tell(None, 0);
    let failed = cluster.restore_from(&saved, json!({})).report.failed;
    assert_eq!(failed.len(), 2, "{failed:?}");
    cluster.place(Some("n1"));
    assert!(losses(&cluster.0.view()).is_empty());
}

#[test]
fn an_accepted_loss_fails_no_restore_but_the_next_loss_does() {
    let mut cluster = Cluster::new(Some("n1"));
    let before = cluster.0.view();
    cluster.delete(&["nodes//n1"]);
    cluster.place(Some("n2"));
    cluster.restore(json!({"allowEmptyVolumes": true, "dryRun": true}));
    cluster.expect_loss("n1");
    cluster.restore(json!({"allowEmptyVolumes": true}));
    let report = cluster.restore_from(&before, json!({})).report;
    assert_eq!((report.failed, report.skipped.len()), (vec![], 3));
    assert!(losses(&cluster.0.view()).is_empty());
    cluster.node("n1", ["m1", "second", "disk"]);
    cluster.delete(&["nodes//n1"]);
    cluster.expect_loss("n1");
    cluster.restore(json!({"allowEmptyVolumes": true}));
    cluster.delete(&["nodes//n2"]);
    cluster.expect_loss("n2");
}

#[test]
fn a_deleted_workload_comes_back_only_with_its_data_or_by_choice() {
    let mut cluster = Cluster::new(Some("n1"));
    let saved = cluster.0.view();
    cluster.delete(&[SET, "pods/a/StatefulSet", "pods/a/DaemonSet"]);
    let creates_set = |cluster: &mut Cluster, request| {
        let steps = cluster.restore_from(&saved, request).steps;
        steps.iter().any(|step| step.kind == "StatefulSet")
    };
    assert!(creates_set(&mut cluster, json!({})));
    cluster.delete(&["nodes//n1"]);
    assert!(!creates_set(&mut cluster, json!({})));
    assert!(creates_set(
        &mut cluster,
        json!({"allowEmptyVolumes": true})
    ));
    assert!(creates_set(&mut cluster, json!({})));
}

#[test]
fn a_claim_without_a_known_machine_may_have_been_on_any() {
    let mut cluster = Cluster::new(None);
    let saved = cluster.0.view();
    cluster.delete(&["nodes//n1"]);
    for (request, failures) in [
        (json!({}), 1),
        (json!({"allowEmptyVolumes": true}), 0),
        (json!({}), 0),
    ] {
        let report = cluster.restore_from(&saved, request).report;
        assert_eq!(report.failed.len(), failures, "{report:?}");
    }
}
