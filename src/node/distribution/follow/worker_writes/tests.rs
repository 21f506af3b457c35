//! Tests that a worker may make the writes of its volumes, and that each change of them towards other objects fails.

use std::collections::BTreeMap;
use std::time::SystemTime;

use k8s_openapi::api::storage::v1::StorageClass;
use kagero_control::volumes::local_path;
use kagero_control::volumes::refill::GIVEN_UP_ON;
use kagero_interfaces::entropy::Entropy;
use kagero_protocol::registration::register;
use kagero_protocol::testing::contact;
use kagero_raft::PeerId;
use kagero_records::claim_backups::REFILL_FROM;
use kagero_replica::testing::store::write;
use kagero_resource::cache::storage::{FORMER_NODE, RESTORE_FROM, SAVED, STORAGE_PROVISIONER};
use kagero_store::Store;
use kagero_trust::INGRESS_LABEL;

use super::*;

/// A cluster with the worker n4. The claim `own` waits for a volume on n4, and the claim `other` on n1.
struct Cluster {
    store: Store,
    worker: WorkerCertificate,
}

fn body(request: &mut Request) -> &mut Value {
    match &mut request.verb {
        Verb::Create(body) | Verb::Patch(_, body) => body,
        other => panic!("{other:?}"),
    }
}

/// The request with a merge patch applied to its body.
fn changed(request: &Request, patch: &Value) -> Request {
    let mut request = request.clone();
    json_patch::merge(body(&mut request), patch);
    request
}

fn annotations(annotations: Value) -> Value {
    json!({"metadata": {"annotations": annotations}})
}

impl Cluster {
    fn new() -> Self {
        let mut cluster = Self {
            store: Store::new(),
            worker: WorkerCertificate {
                node: "n4".to_owned(),
                token: "spot".to_owned(),
                process: "first".to_owned(),
                labels: BTreeMap::new(),
                valid_from: SystemTime::UNIX_EPOCH,
                valid_until: SystemTime::UNIX_EPOCH,
            },
        };
        let mut contact = contact(4);
        (contact.token, contact.process) = (Some("spot".to_owned()), Some("first".to_owned()));
        cluster.put("nodes//n4", body(&mut register(None, PeerId(4), &contact)));
        for (name, node) in [("own", "n4"), ("other", "n1")] {
            let annotations = json!({SELECTED_NODE: node, STORAGE_PROVISIONER: LOCAL_PATH});
            let claim = json!({
                "metadata": {"namespace": "a", "name": name, "uid": name, "annotations": annotations},
                "spec": {"storageClassName": "local"},
                "status": {"phase": "Pending"},
            });
            cluster.put(&format!("{CLAIMS_PREFIX}a/{name}"), &claim);
        }
        cluster
    }

    fn put(&mut self, key: &str, object: &Value) {
        write(&mut self.store, key, Some(&object.to_string()));
    }

    fn claim(&self, name: &str) -> PersistentVolumeClaim {
        read(&self.store.view(), &format!("{CLAIMS_PREFIX}a/{name}")).unwrap()
    }

    fn annotate(&mut self, name: &str, added: Value) {
        let mut claim = json!(self.claim(name));
        json_patch::merge(&mut claim, &annotations(added));
        self.put(&format!("{CLAIMS_PREFIX}a/{name}"), &claim);
    }

    fn create_request(&self, claim: &str, node: &str) -> Request {
        let class: StorageClass =
            serde_json::from_value(json!({"metadata": {"name": "local"}})).unwrap();
        local_path::create_volume_request(&self.claim(claim), &class, node, "/storage/pvc-1")
    }

    /// Stores the volume of a request, as one that is being deleted.
    fn add_volume(&mut self, request: &Request) -> PersistentVolume {
        let deleted = json!({"metadata": {"deletionTimestamp": "2027-01-01T00:00:00Z"}});
        let object = body(&mut changed(request, &deleted)).clone();
        self.put(
            &format!("{VOLUMES_PREFIX}/{}", text(&object["metadata"]["name"])),
            &object,
        );
        serde_json::from_value(object).unwrap()
    }

    fn rebuild(&self, request: &Request) -> Result<Request, Status> {
        let (view, now) = (self.store.view(), Timestamp::UNIX_EPOCH);
        rebuild(
            &view,
            &self.worker,
            request,
            now,
            &mut Entropy::from_seed(1),
        )
    }

    /// The status code of the refusal; 0 if the write is allowed.
    fn code(&self, request: &Request) -> u16 {
        self.rebuild(request)
            .map_or_else(|status| status.code, |_| 0)
    }

    fn assert_forbidden(&self, allowed: &Request, patches: &[Value]) {
        assert_eq!(self.rebuild(allowed).err(), None);
        for patch in patches {
            assert_eq!(self.code(&changed(allowed, patch)), 403, "{patch}");
        }
    }
}

#[test]
fn a_worker_creates_only_a_folder_on_itself_for_a_claim_that_waits_for_it() {
    let mut cluster = Cluster::new();
    let allowed = cluster.create_request("own", "n4");
    cluster.assert_forbidden(
        &allowed,
        &[
            json!({"metadata": {"name": "pvc-other"}}),
            json!({"metadata": {"labels": {"a": "b"}}}),
            json!({"metadata": {"finalizers": ["a/b"]}}),
            annotations(json!({FORMER_NODE: "n1"})),
            annotations(json!({RESTORE_FROM: "a"})),
            annotations(json!({PROVISIONED_BY: null})),
            annotations(json!({GENERATION: u64::MAX.to_string()})),
            json!({"spec": {"csi": {"driver": "smb.csi.k8s.io"}}}),
            json!({"spec": {"nodeAffinity": null}}),
            json!({"spec": {"storageClassName": "fast"}}),
            json!({"spec": {"local": {"path": "/storage/pvc-1/../.."}}}),
            json!({"status": {"phase": "Available"}}),
        ],
    );
    assert_eq!(cluster.code(&cluster.create_request("own", "n1")), 403);
    assert_eq!(cluster.code(&cluster.create_request("other", "n4")), 409);
    let any_uid = json!({"spec": {"claimRef": {"uid": null}}});
    assert_eq!(cluster.code(&changed(&allowed, &any_uid)), 409);
    cluster.worker.process = "second".to_owned();
    assert_eq!(cluster.code(&allowed), 403);
}

#[test]
fn a_new_volume_names_only_the_backup_that_its_claim_asks_for() {
    let mut cluster = Cluster::new();
    let from = |claim: &str| json!({RESTORE_FROM: format!("backups/volumes/a/{claim}/20270101T000000Z_{claim}")});
    cluster.annotate("own", from("own"));
    let request = cluster.create_request("own", "n4");
    let codes =
        ["own", "other"].map(|claim| cluster.code(&changed(&request, &annotations(from(claim)))));
    assert_eq!(codes, [0, 409]);
}

#[test]
fn a_worker_changes_only_its_own_volumes_at_the_version_that_was_checked() {
    let mut cluster = Cluster::new();
    let other = cluster.add_volume(&cluster.create_request("other", "n1"));
    let mut own = cluster.add_volume(&cluster.create_request("own", "n4"));
    let allowed = local_path::set_generation_request(&own, 7);
    cluster.assert_forbidden(
        &allowed,
        &[
            json!({"spec": {"claimRef": {"name": "other"}}}),
            json!({"metadata": {"finalizers": []}}),
            json!({"metadata": {"annotations": "all"}}),
            annotations(json!({SAVED: "1"})),
            annotations(json!({REFILL_FROM: "empty"})),
        ],
    );
    let missing = annotations(json!({FOLDER_MISSING: "true"}));
    assert_eq!(cluster.code(&changed(&allowed, &missing)), 0);
    let version =
        body(&mut cluster.rebuild(&allowed).unwrap())["metadata"]["resourceVersion"].clone();
    assert_eq!(version, cluster.store.revision().to_string());
    assert_eq!(cluster.code(&local_path::remove_finalizer_request(&own)), 0);
    assert_eq!(
        cluster.code(&local_path::remove_finalizer_request(&other)),
        403
    );
    assert_eq!(
        cluster.code(&local_path::delete_volume_request(&own.metadata)),
        403
    );
    own.metadata.resource_version = Some("1".to_owned());
    assert_eq!(
        cluster.code(&local_path::set_generation_request(&own, 7)),
        409
    );
}

#[test]
fn a_worker_announces_folders_only_for_its_own_claims() {
    let mut cluster = Cluster::new();
    let announce = |claim: &str, node: &str| {
        let found = FoundFolder {
            node: node.to_owned(),
            folder: "pvc-1".to_owned(),
            claim: ObjectKey::new("a", claim),
            claim_uid: "earlier".to_owned(),
            generation: 0,
        };
        found.announce_request("/storage/pvc-1")
    };
    let allowed = announce("own", "n4");
    let bindable = changed(&allowed, &json!({"spec": {"claimRef": {"uid": "own"}}}));
    assert_eq!(cluster.rebuild(&bindable), Ok(allowed.clone()));
    let given_up = Rank::GivenUp.added_to(allowed.clone());
    assert_ne!(given_up, allowed);
    assert_eq!(cluster.rebuild(&given_up), Ok(given_up));
    let refused = [
        announce("own", "n1"),
        announce("other", "n4"),
        announce("future", "n4"),
    ];
    assert_eq!(
        refused.map(|request| cluster.code(&request)),
        [403, 409, 409]
    );
    cluster.annotate("other", json!({GIVEN_UP_ON: "n7 n4"}));
    assert_eq!(cluster.code(&announce("other", "n4")), 0);
    assert_eq!(cluster.code(&cluster.create_request("other", "n4")), 409);
    let other = cluster.claim("other").metadata;
    assert_eq!(
        cluster.code(&local_path::remove_choice_request(&other)),
        403
    );
    for (request, code) in [(allowed, 0), (announce("own", "n1"), 409)] {
        let volume = cluster.add_volume(&request);
        assert_eq!(
            cluster.code(&local_path::delete_volume_request(&volume.metadata)),
            code
        );
    }
}

#[test]
fn a_worker_cannot_draw_a_claim_or_a_backup_to_itself() {
    let cluster = Cluster::new();
    let (own, other) = (cluster.claim("own"), cluster.claim("other"));
    let allowed = local_path::deselect_node_request(&own);
    cluster.assert_forbidden(
        &allowed,
        &[
            annotations(json!({SELECTED_NODE: "n1"})),
            annotations(json!({RESTORE_FROM: "backups/volumes/a/other/1"})),
            annotations(json!({USE_FOLDER: "empty"})),
            annotations(json!({REFILL_FROM: "backups/volumes/a/other/1"})),
            annotations(json!({GIVEN_UP_ON: "n4"})),
            json!({"spec": {"volumeName": "pvc-other"}}),
        ],
    );
    let loss = |claim: &str, node: &str, after: Option<Timestamp>| {
        let loss = Loss {
            claim_uid: cluster.claim(claim).metadata.uid.unwrap(),
            node: node.to_owned(),
            after,
            until: Timestamp::UNIX_EPOCH,
        };
        annotations(json!({LOST_WRITES: json!(loss).to_string()}))
    };
    assert_eq!(
        cluster.code(&changed(&allowed, &loss("own", "n4", None))),
        0
    );
    cluster.assert_forbidden(
        &allowed,
        &[
            loss("other", "n4", None),
            loss("own", "n1", None),
            loss("own", "n4", Some(Timestamp::UNIX_EPOCH)),
            annotations(json!({LOST_WRITES: ""})),
        ],
    );
    let answer = annotations(json!({backup::ANSWER: "{}"}));
    assert_eq!(cluster.code(&changed(&allowed, &answer)), 0);
    assert_eq!(
        cluster.code(&local_path::remove_choice_request(&own.metadata)),
        0
    );
    assert_eq!(
        cluster.code(&local_path::deselect_node_request(&other)),
        403
    );
    assert_eq!(cluster.code(&allowed.on("status")), 403);
}

#[test]
fn a_worker_writes_events_only_about_its_own_objects() {
    let cluster = Cluster::new();
    let about = |kind: &'static str, claim: &str| {
        let source = EventSource {
            component: "scheduler",
            api_version: "v1",
            kind,
            meta: &cluster.claim(claim).metadata,
        };
        let (message, mut entropy) = ("a".repeat(20_000), Entropy::from_seed(1));
        event(
            source,
            Level::Warning,
            "Full",
            &message,
            Timestamp::UNIX_EPOCH,
            &mut entropy,
        )
    };
    let mut written = cluster
        .rebuild(&about("PersistentVolumeClaim", "own"))
        .unwrap();
    let written = body(&mut written);
    assert_eq!(
        [
            &written["reason"],
            &written["type"],
            &written["reportingComponent"]
        ],
        ["Full", "Warning", "worker"]
    );
    assert!(text(&written["message"]).len() < 2 * CAUSE_BYTES_MAX);
    assert_eq!(cluster.code(&about("PersistentVolumeClaim", "other")), 403);
    assert_eq!(cluster.code(&about("Pod", "own")), 403);
}

#[test]
fn only_a_trusted_worker_appears_in_the_status_of_ingresses() {
    let mut cluster = Cluster::new();
    let serves = |node: &str| {
        let patch = annotations(json!({SERVES_INGRESS: PeerId(4).to_string()}));
        WRITER.patch::<Node>(&ObjectKey::new("", node), patch)
    };
    assert_eq!(cluster.code(&serves("n4")), 403);
    cluster
        .worker
        .labels
        .insert(INGRESS_LABEL.to_owned(), "true".to_owned());
    cluster.assert_forbidden(
        &serves("n4"),
        &[json!({"metadata": {"labels": {"a": "b"}}})],
    );
    assert_eq!(cluster.code(&serves("n1")), 403);
}

#[test]
fn any_worker_tells_the_disk_of_its_own_node() {
    let cluster = Cluster::new();
    let tells = |node: &str, value: &str| {
        WRITER.patch::<Node>(&ObjectKey::new("", node), annotations(json!({DISK: value})))
    };
    let answer = format!("{0} {0}", PeerId(4));
    cluster.rebuild(&tells("n4", &answer)).unwrap();
    assert_eq!(cluster.code(&tells("n1", &answer)), 403);
    let too_long = "0".repeat(DISK_BYTES_MAX + 1);
    assert_eq!(cluster.code(&tells("n4", &too_long)), 403);
}

#[test]
fn a_worker_sets_only_counts_of_devices_and_only_in_its_own_node() {
    let cluster = Cluster::new();
    let write = |node: &str, status| WRITER.patch_status::<Node>(&ObjectKey::new("", node), status);
    let amounts = json!({"a.io/gpu": "2", "a.io/gone": null});
    let status = json!({"capacity": amounts, "allocatable": amounts});
    let allowed = write("n4", status.clone());
    let mut rebuilt = cluster.rebuild(&allowed).unwrap();
    assert_eq!(rebuilt.subresource.as_deref(), Some("status"));
    assert_eq!(body(&mut rebuilt)["status"], status);
    let many: BTreeMap<_, _> = (0..200)
        .map(|number| (format!("a.io/r{number}"), "1"))
        .collect();
    cluster.assert_forbidden(
        &allowed,
        &[
            json!({"status": {"capacity": {"cpu": "64"}}}),
            json!({"status": {"allocatable": {"a.io/gpu": "-1"}}}),
            json!({"status": {"capacity": many}}),
            json!({"status": {"conditions": []}}),
            json!({"metadata": {"labels": {"a": "b"}}}),
        ],
    );
    assert_eq!(cluster.code(&write("n4", json!({"capacity": null}))), 403);
    assert_eq!(cluster.code(&write("n1", status)), 403);
    let list = |names: &str| {
        let patch = json!({"metadata": {"annotations": {PLUGIN_RESOURCES: names}}});
        WRITER.patch::<Node>(&ObjectKey::new("", "n4"), patch)
    };
    cluster.rebuild(&list("a.io/gpu,a.io/tpu")).unwrap();
    assert_eq!(cluster.code(&list("a.io/gpu,cpu")), 403);
    assert_eq!(cluster.code(&list(&["a.io/gpu"; 200].join(","))), 403);
}
