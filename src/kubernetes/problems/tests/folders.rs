//! Lost writes, and folders that are outdated, cannot move, or belong to no volume.

use kagero_records::claim_backups::{ClaimBackups, ENTRY, Problem};
use kagero_records::losses::{LOST_WRITES, Loss};
use kagero_resource::ObjectKey;
use kagero_resource::cache::nodes::CONTACT;
use kagero_resource::cache::storage::{FOLLOW_PODS, FOUND_FOR, LOCAL_PATH, PROVISIONED_BY};
use serde_json::{Value, json};

use super::{Lab, assert_has};

pub(super) const CLAIM: &str = "persistentvolumeclaims/default/db";

/// A volume with a folder on `n1`.
fn create_volume(lab: &mut Lab, name: &str, uid: &str, mut annotations: Value) {
    annotations[PROVISIONED_BY] = LOCAL_PATH.into();
    let host = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": ["n1"]});
    let spec = json!({
        "accessModes": ["ReadWriteOnce"], "storageClassName": "local-path", "capacity": {"storage": "1Gi"},
        "local": {"path": "/storage/rows"}, "claimRef": {"namespace": "default", "name": "db", "uid": uid},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [host]}]}},
    });
    let volume = json!({"metadata": {"name": name, "annotations": annotations}, "spec": spec});
    lab.world.create("persistentvolumes", volume);
    lab.settle();
}

/// Also returns the UID of the bound claim.
pub(super) fn with_claim() -> (Lab, String) {
    let mut lab = Lab::new();
    let spec = json!({"accessModes": ["ReadWriteOnce"], "storageClassName": "local-path", "resources": {"requests": {"storage": "1Gi"}}});
    let claim = json!({"metadata": {"name": "db", "namespace": "default"}, "spec": spec});
    let uid = lab.world.create("persistentvolumeclaims", claim);
    create_volume(&mut lab, &format!("pvc-{uid}"), &uid, json!({}));
    lab.expect_well();
    (lab, uid)
}

#[test]
fn a_loss_stays_until_it_is_acknowledged_and_a_copy_of_the_claim_has_none() {
    let (mut lab, uid) = with_claim();
    let mut loss = Loss {
        claim_uid: "of-the-original".into(),
        node: "n2".into(),
        after: Some("2026-01-01T00:00:00Z".parse().unwrap()),
        until: lab.world.now,
    };
    lab.annotate(CLAIM, LOST_WRITES, json!(loss).to_string().into());
    lab.expect_well();
    loss.claim_uid = uid;
    lab.annotate(CLAIM, LOST_WRITES, json!(loss).to_string().into());
    let problem = lab.expect(0, &["WritesLost"]);
    assert_has(&problem.cause, "the writes after 2026-01-01T00:00:00Z");
    assert_has(
        &problem.remedy,
        "`kubectl -n default annotate pvc db kagero.dev/lost-writes-`",
    );
    lab.expect(100_000, &["WritesLost"]);
    lab.annotate(CLAIM, LOST_WRITES, Value::Null);
    lab.expect_well();
}

#[test]
fn a_lost_host_path_is_a_problem_at_once() {
    let (mut lab, _) = with_claim();
    let object = kagero_records::problems::Object::new("Deployment", "shop", "web");
    lab.facts.lost_paths = [(object, "gone".into())].into();
    let remedy = &lab.expect(0, &["WritesLost"]).remedy;
    assert!(remedy.contains("-n shop --allow-empty-volumes"), "{remedy}");
}

#[test]
fn an_outdated_folder_is_a_problem_at_once() {
    let (mut lab, _) = with_claim();
    lab.facts.outdated = [(ObjectKey::new("default", "db"), "decide".into())].into();
    let problem = lab.expect(0, &["VolumeOutdated"]);
    assert_eq!(
        problem.summary,
        "Volume default/db is older than its backup"
    );
    assert_eq!(problem.remedy, "decide");
}

#[test]
fn a_claim_cannot_follow_without_a_store_or_its_key_or_on_a_worker() {
    let (mut lab, _) = with_claim();
    let cause = |lab: &mut Lab| lab.expect(1, &["VolumeCannotFollow"]).cause;
    lab.annotate(CLAIM, FOLLOW_PODS, "true".into());
    assert_has(&cause(&mut lab), "no object store");
    lab.facts.store = Some(Ok(true));
    lab.expect_well();
    let record = ClaimBackups {
        failure: Some(Problem {
            since: lab.world.now,
            message: "403".into(),
        }),
        ..ClaimBackups::default()
    };
    let key = ClaimBackups::config_map(&ObjectKey::new("default", "db"));
    let metadata = json!({"namespace": key.namespace, "name": key.name});
    let data = json!({ENTRY: json!(record).to_string()});
    lab.world
        .create("configmaps", json!({"metadata": metadata, "data": data}));
    assert_has(&cause(&mut lab), "node n1 cannot save it: 403");
    lab.annotate(
        "nodes//n1",
        CONTACT,
        json!({"address": "", "api": "", "token": "spot"})
            .to_string()
            .into(),
    );
    assert_has(&cause(&mut lab), "n1 is a worker");
    lab.annotate(CLAIM, FOLLOW_PODS, "false".into());
    lab.expect_well();
}

#[test]
fn a_found_folder_is_listed_until_somebody_decides() {
    let mut lab = Lab::new();
    create_volume(&mut lab, "found-u-0-n1", "found", json!({FOUND_FOR: "u"}));
    lab.expect_pending(4);
    let remedy = lab.expect(1, &["FolderFound"]).remedy;
    assert_has(&remedy, "pvc db kagero.dev/use-folder=rows`");
    assert_has(&remedy, "`kubectl delete persistentvolume found-u-0-n1`");
    assert_has(
        &remedy,
        "free its room: `kubectl patch pv found-u-0-n1 -p '{",
    );
    lab.delete("persistentvolumes//found-u-0-n1");
    lab.expect_well();
}
