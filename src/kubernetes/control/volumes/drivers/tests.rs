//! Runs the controllers, the leader's orders and the nodes' mounters together. The driver and its attacher answer at once.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use k8s_openapi::api::storage::v1::VolumeAttachment;
use kagero_csi::calls::{Ability, Call, Driver, Fault, FaultKind, GroupChange, Socket, Step};
use kagero_csi::mounter::{Done, Mounter, Need, Work};
use kagero_csi::orders::{Obstacle, Orders};
use kagero_csi::report::{DriverInfo, REPORT, Report, other_user};
use kagero_resource::cache::nodes::CONTACT;
use kagero_resource::cache::split_key;
use kagero_resource::rbac::REVOKED_KEY;
use serde_json::{Value, json};

use super::*;
use crate::volumes::failover::Failovers;
use crate::volumes::{VolumeClaims, Volumes};
use crate::world::{Reconcile, World};

const CLAIM: &str = "persistentvolumeclaims/default/data";
const ZONE: &str = "topology.kubernetes.io/zone";

#[derive(Default)]
struct Machine {
    mounter: Mounter,
    ledger: Option<Vec<u8>>,
    /// The UIDs of the pods whose containers run.
    running: BTreeSet<String>,
}

#[derive(Default)]
struct Lab {
    world: World,
    /// The machines that the leader reaches.
    machines: BTreeMap<String, Machine>,
    calls: Vec<(String, Call)>,
    /// How the driver fails, by method.
    faults: BTreeMap<&'static str, FaultKind>,
    now: Duration,
}

impl Lab {
    /// Two nodes with the driver `a.io`, and its volume `disk` for the claim `data`.
    fn new(source: Value) -> Self {
        let mut lab = Self::default();
        for name in ["n1", "n2"] {
            lab.world
                .create("nodes", json!({"metadata": {"name": name}}));
            lab.set_ready(name, "True");
            lab.machines.insert(name.to_owned(), Machine::default());
            lab.restart(name);
        }
        let (modes, size) = (json!(["ReadWriteOnce"]), json!({"storage": "1Gi"}));
        let mut csi = json!({"driver": "a.io", "volumeHandle": "h"});
        csi.as_object_mut()
            .unwrap()
            .extend(source.as_object().unwrap().clone());
        lab.world.create("persistentvolumes", json!({"metadata": {"name": "disk"}, "spec": {"accessModes": modes, "capacity": size, "csi": csi}}));
        let spec = json!({"accessModes": modes, "resources": {"requests": size}, "storageClassName": "", "volumeName": "disk"});
        lab.world.create(
            "persistentvolumeclaims",
            json!({"metadata": {"name": "data", "namespace": "default"}, "spec": spec}),
        );
        lab.settle();
        lab
    }

    fn set_ready(&mut self, node: &str, status: &str) {
        self.world.merge(
            &format!("nodes//{node}"),
            json!({"status": {"conditions": [{"type": "Ready", "status": status}]}}),
        );
    }

    fn restart(&mut self, node: &str) {
        let machine = self.machines.get_mut(node).unwrap();
        machine.mounter = Mounter::new(String::new(), Ok(machine.ledger.clone()));
        machine.mounter.set_fence(true);
        machine.mounter.set_sockets(
            vec![Socket {
                path: "/k/plugins_registry/a.sock".into(),
                id: (1, 1),
            }],
            BTreeMap::new(),
        );
    }

    fn add_pod_with(&mut self, name: &str, node: &str, mut volume: Value) -> String {
        volume["name"] = json!("v");
        let container =
            json!({"name": "c", "image": "i", "volumeMounts": [{"name": "v", "mountPath": "/v"}]});
        let spec = json!({"nodeName": node, "containers": [container], "volumes": [volume], "securityContext": {"fsGroup": 7}});
        let uid = self.world.create(
            "pods",
            json!({"metadata": {"name": name, "namespace": "default"}, "spec": spec}),
        );
        self.settle();
        uid
    }

    fn add_pod(&mut self, name: &str, node: &str) -> String {
        self.add_pod_with(
            name,
            node,
            json!({"persistentVolumeClaim": {"claimName": "data"}}),
        )
    }

    fn remove_pod(&mut self, name: &str) {
        self.world.remove(&format!("pods/default/{name}"));
        self.settle();
    }

    /// Lets half a minute pass, so that each retry is due once.
    fn settle(&mut self) {
        self.now += Duration::from_secs(31);
        for _ in 0..20 {
            self.world.settle(&[
                &Volumes,
                &VolumeClaims,
                &Attacher,
                &Detacher,
                &StorageNodes,
                &Failovers,
            ]);
            for name in self.world.cluster_scoped_names::<VolumeAttachment>() {
                self.world.merge(
                    &format!("volumeattachments.storage.k8s.io//{name}"),
                    json!({"status": {"attached": true}}),
                );
            }
            for name in self.machines.keys().cloned().collect::<Vec<_>>() {
                self.step(&name);
            }
        }
    }

    fn step(&mut self, node: &str) {
        let (cache, machine) = (
            self.world.cache.clone(),
            self.machines.get_mut(node).unwrap(),
        );
        let pods = || cache.pods_on(node).map(|(_, pod)| &**pod);
        machine
            .mounter
            .set_orders(Orders::of(&cache, node, pods()).unwrap_or_default().0);
        let need_of = |uid: &str| Need {
            wants: pods().any(|pod| pod.metadata.uid.as_deref() == Some(uid)),
            runs: machine.running.contains(uid),
        };
        for work in machine.mounter.plan(&need_of, self.now) {
            let done = match work {
                Work::Save(content) => {
                    machine.ledger = Some(content);
                    Done::Saved(Ok(()))
                }
                Work::Register(socket) => {
                    let info = DriverInfo {
                        node_id: format!("id-{node}"),
                        volumes_max: Some(3),
                        topology: [(ZONE.into(), "z1".into())].into(),
                    };
                    let driver = Driver {
                        name: "a.io".into(),
                        info,
                        abilities: vec![Ability::Stage, Ability::Expand],
                        ..Driver::default()
                    };
                    Done::Registered(socket, Ok(Some(driver)))
                }
                Work::Call(volume, call) => {
                    assert!(
                        machine.ledger.is_some(),
                        "the ledger is written before the first call"
                    );
                    let fault = self.faults.get(call.1.step.method()).map(|kind| Fault {
                        kind: *kind,
                        message: "its words".into(),
                    });
                    self.calls.push((node.to_owned(), call.1));
                    Done::Called(volume, fault.map_or(Ok(()), Err))
                }
                Work::Report(report) => {
                    self.world.merge(
                        &format!("nodes//{node}"),
                        json!({"metadata": {"annotations": {REPORT: report}}}),
                    );
                    Done::Reported
                }
            };
            machine.mounter.on_done(done, self.now);
        }
    }

    /// The calls since the last time, such as `n1 Stage, n1 Publish`.
    fn take_calls(&mut self) -> String {
        let short = |(node, call): (String, Call)| {
            format!(
                "{node} {}",
                call.step.method().replace("Node", "").replace("Volume", "")
            )
        };
        self.calls
            .drain(..)
            .map(short)
            .collect::<Vec<_>>()
            .join(", ")
    }

    fn attached_to(&self) -> Vec<String> {
        self.world
            .cache
            .list::<VolumeAttachment>()
            .map(|(_, it)| it.spec.node_name.clone())
            .collect()
    }

    fn folder(&self, node: &str, uid: &str) -> Result<String, Obstacle> {
        self.machines[node].mounter.pod_volumes()[uid].folders["v"].clone()
    }

    fn obstacle(&self, node: &str, uid: &str) -> String {
        format!("{:?}", self.folder(node, uid).unwrap_err())
    }

    fn report(&self, node: &str) -> Report {
        Report::of(node_named(&self.world.cache, node).unwrap()).unwrap()
    }
}

#[test]
fn a_registered_driver_appears_in_the_csi_node_and_goes_with_its_socket() {
    let mut lab = Lab::new(json!({}));
    let drivers = |lab: &Lab| {
        lab.world.get("csinodes.storage.k8s.io//n1").unwrap()["spec"]["drivers"].clone()
    };
    assert_eq!(
        drivers(&lab),
        json!([{"name": "a.io", "nodeID": "id-n1", "topologyKeys": [ZONE], "allocatable": {"count": 3}}])
    );
    assert_eq!(
        lab.world.get("nodes//n1").unwrap()["metadata"]["labels"][ZONE],
        "z1"
    );
    lab.machines
        .get_mut("n1")
        .unwrap()
        .mounter
        .set_sockets(Vec::new(), BTreeMap::new());
    lab.settle();
    assert_eq!(drivers(&lab).as_array().map_or(0, Vec::len), 0);
    assert!(
        !lab.world.get("nodes//n1").unwrap()["metadata"]
            .to_string()
            .contains("a.io")
    );
    lab.settle();
    assert!(lab.machines["n1"].mounter.is_idle());
    let uid = lab.add_pod("p", "n1");
    assert_eq!(
        (
            lab.attached_to(),
            lab.machines["n1"].mounter.pod_volumes().get(&uid)
        ),
        (vec![], None)
    );
}

#[test]
fn a_disk_follows_its_pod_once_the_old_one_has_ended() {
    let mut lab = Lab::new(json!({}));
    let old = lab.add_pod("old", "n1");
    assert_eq!(lab.take_calls(), "n1 Stage, n1 Publish");
    assert_eq!(
        lab.folder("n1", &old),
        Ok(format!(
            "/k/pods/{old}/volumes/kubernetes.io~csi/disk/mount"
        ))
    );
    assert_eq!(
        lab.world.get("nodes//n1").unwrap()["status"]["volumesInUse"],
        json!(["kubernetes.io/csi/a.io^h"])
    );
    lab.machines.get_mut("n1").unwrap().running.insert(old);
    let new = lab.add_pod("new", "n2");
    assert!(lab.obstacle("n2", &new).contains("Multi-Attach"));
    lab.remove_pod("old");
    assert_eq!(
        (lab.take_calls(), lab.attached_to()),
        (String::new(), vec!["n1".to_owned()])
    );
    lab.machines.get_mut("n1").unwrap().running.clear();
    lab.faults.insert("NodeUnstageVolume", FaultKind::Broken);
    lab.settle();
    assert_eq!(
        (lab.take_calls().as_str(), lab.attached_to()),
        ("n1 Unpublish, n1 Unstage", vec!["n1".to_owned()])
    );
    assert_eq!(lab.report("n1").troubles["a.io"], "its words");
    lab.faults.clear();
    lab.settle();
    assert_eq!(
        (lab.take_calls().as_str(), lab.attached_to()),
        ("n1 Unstage, n2 Stage, n2 Publish", vec!["n2".to_owned()])
    );
    assert!(lab.world.get("nodes//n1").unwrap()["status"]["volumesAttached"].is_null());
}

#[test]
fn a_silent_machine_keeps_its_disk_until_an_operator_vouches() {
    let taints = json!({"spec": {"taints": [{"key": OUT_OF_SERVICE, "effect": "NoExecute"}]}});
    for deletes_node in [false, true] {
        let mut lab = Lab::new(json!({}));
        lab.add_pod("old", "n1");
        lab.machines.remove("n1");
        lab.world.merge(
            "nodes//n1",
            if deletes_node {
                json!({})
            } else {
                taints.clone()
            },
        );
        lab.remove_pod("old");
        let new = lab.add_pod("new", "n2");
        assert_eq!(
            lab.attached_to(),
            ["n1"],
            "a ready node contradicts the taint"
        );
        assert!(lab.obstacle("n2", &new).contains("kubectl taint node n1"));
        lab.set_ready("n1", "Unknown");
        if deletes_node {
            lab.settle();
            assert_eq!(lab.attached_to(), ["n1"]);
            lab.world.remove("nodes//n1");
        }
        lab.settle();
        assert!(lab.folder("n2", &new).is_ok());
    }
}

#[test]
fn a_disk_whose_attachment_the_state_has_lost_stays_where_it_is_mounted() {
    let mut lab = Lab::new(json!({}));
    let old = lab.add_pod("old", "n1");
    lab.machines
        .get_mut("n1")
        .unwrap()
        .running
        .insert(old.clone());
    let new = lab.add_pod("a-new", "n2");
    lab.take_calls();
    let name = lab
        .world
        .cluster_scoped_names::<VolumeAttachment>()
        .remove(0);
    lab.world
        .remove(&format!("volumeattachments.storage.k8s.io//{name}"));
    lab.settle();
    assert_eq!(
        (lab.take_calls(), lab.attached_to()),
        (String::new(), vec!["n1".to_owned()])
    );
    assert!(lab.folder("n1", &old).is_ok() && lab.folder("n2", &new).is_err());
}

#[test]
fn a_new_process_mounts_again_and_unmounts_what_was_deleted_meanwhile() {
    let mut lab = Lab::new(json!({}));
    lab.add_pod("stays", "n1");
    lab.add_pod("goes", "n1");
    assert_eq!(lab.take_calls(), "n1 Stage, n1 Publish, n1 Publish");
    lab.restart("n1");
    lab.remove_pod("goes");
    let calls = lab.take_calls();
    assert_eq!(
        calls.split(", ").collect::<BTreeSet<_>>(),
        ["n1 Stage", "n1 Publish", "n1 Unpublish"].into()
    );

    lab.machines.get_mut("n1").unwrap().ledger = Some(b"torn".to_vec());
    lab.restart("n1");
    lab.settle();
    assert!(lab.report("n1").troubles["a.io"].contains("storage-drivers.json"));
    lab.remove_pod("stays");
    assert_eq!(
        lab.attached_to(),
        ["n1"],
        "a node that does not know its mounts gives nothing up"
    );
}

#[test]
fn only_a_call_that_may_have_had_an_effect_is_undone() {
    for (kind, undone) in [
        (FaultKind::Refused, ""),
        (FaultKind::Unfinished, "n1 Unstage"),
    ] {
        let mut lab = Lab::new(json!({}));
        lab.faults.insert("NodeStageVolume", kind);
        let uid = lab.add_pod("p", "n1");
        assert_eq!(lab.take_calls(), "n1 Stage");
        assert_eq!(
            lab.folder("n1", &uid),
            Err(Obstacle::Failed("volume disk: its words".into()))
        );
        lab.remove_pod("p");
        assert_eq!(
            (lab.take_calls().as_str(), lab.attached_to()),
            (undone, vec![])
        );
    }
}

#[test]
fn the_driver_gets_its_secret_and_the_node_applies_the_group() {
    let mut lab = Lab::new(
        json!({"fsType": "ext4", "nodeStageSecretRef": {"name": "s", "namespace": "default"}}),
    );
    let uid = lab.add_pod("p", "n1");
    assert!(
        lab.obstacle("n1", &uid)
            .contains("its Secret default/s does not exist")
    );
    lab.world.create(
        "secrets",
        json!({"metadata": {"name": "s", "namespace": "default"}, "stringData": {"key": "hidden"}}),
    );
    lab.settle();
    assert!(!format!("{:?}", lab.calls).contains("hidden"));
    let [
        (
            _,
            Call {
                step: Step::Stage(staged),
                ..
            },
        ),
        (
            _,
            Call {
                step:
                    Step::Publish {
                        mounting,
                        group_change,
                        ..
                    },
                ..
            },
        ),
    ] = &lab.calls[..]
    else {
        panic!("{:?}", lab.calls);
    };
    assert_eq!(
        (staged.secrets.0["key"].as_str(), mounting.secrets.0.len()),
        ("hidden", 0)
    );
    assert_eq!(
        *group_change,
        Some(GroupChange {
            group: 7,
            trusts_root: false
        })
    );
}

#[test]
fn a_claim_has_its_new_size_only_once_its_file_system_has_grown() {
    let mut lab = Lab::new(json!({}));
    lab.add_pod("p", "n1");
    lab.take_calls();
    lab.world.merge(
        "persistentvolumes//disk",
        json!({"spec": {"capacity": {"storage": "2Gi"}}}),
    );
    lab.world.merge(
        CLAIM,
        json!({"status": {"conditions": [{"type": "FileSystemResizePending", "status": "True"}]}}),
    );
    lab.faults.insert("NodeExpandVolume", FaultKind::Refused);
    lab.settle();
    assert_eq!(
        lab.world.get(CLAIM).unwrap()["status"]["capacity"]["storage"],
        "1Gi"
    );
    lab.faults.clear();
    lab.settle();
    assert_eq!(lab.take_calls(), "n1 Expand, n1 Expand");
    let status = &lab.world.get(CLAIM).unwrap()["status"];
    assert_eq!(status["capacity"]["storage"], "2Gi");
    assert!(!status.to_string().contains("Resize"), "{status}");
}

#[test]
fn a_file_system_grows_through_the_mount_of_a_pod_that_may_write() {
    for writer in 0..2 {
        let mut lab = Lab::new(json!({}));
        let uids = [0, 1].map(|index| {
            let claim = json!({"claimName": "data", "readOnly": index != writer});
            let volume = json!({"persistentVolumeClaim": claim});
            lab.add_pod_with(&format!("p{index}"), "n1", volume)
        });
        lab.world.merge(
            "persistentvolumes//disk",
            json!({"spec": {"capacity": {"storage": "2Gi"}}}),
        );
        lab.world.merge(
            CLAIM,
            json!({"status": {"conditions": [{"type": "FileSystemResizePending", "status": "True"}]}}),
        );
        lab.settle();
        let step = &lab.calls.last().unwrap().1.step;
        let folder = format!("/pods/{}/", uids[writer]);
        assert!(
            matches!(step, Step::Expand { target, .. } if target.contains(&folder)),
            "{step:?}"
        );
    }
}

#[test]
fn an_inline_volume_needs_the_drivers_consent_and_is_only_published() {
    let mut lab = Lab::new(json!({}));
    let uid = lab.add_pod_with("p", "n1", json!({"csi": {"driver": "a.io"}}));
    assert!(
        lab.obstacle("n1", &uid)
            .contains("Ephemeral in its volumeLifecycleModes")
    );
    let spec = json!({"volumeLifecycleModes": ["Ephemeral"], "podInfoOnMount": true});
    lab.world.create(
        "csidrivers.storage.k8s.io",
        json!({"metadata": {"name": "a.io"}, "spec": spec}),
    );
    lab.settle();
    let Step::Publish { mounting, .. } = &lab.calls[0].1.step else {
        panic!("{:?}", lab.calls)
    };
    assert_eq!(mounting.volume_context["csi.storage.k8s.io/pod.uid"], uid);
    lab.remove_pod("p");
    assert_eq!(
        (lab.take_calls().as_str(), lab.attached_to()),
        ("n1 Publish, n1 Unpublish", vec![])
    );
}

#[test]
fn a_lease_holds_from_the_next_attachment_and_the_claim_says_so() {
    let mut lab = Lab::new(json!({}));
    let condition =
        |lab: &Lab| lab.world.get(CLAIM).unwrap()["status"]["conditions"][0]["reason"].clone();
    let uid = lab.add_pod("p", "n1");
    lab.world.patch(
        CLAIM,
        json!({"metadata": {"annotations": {"kagero.dev/failover-after": "2m"}}}),
    );
    lab.settle();
    assert_eq!(
        (
            condition(&lab),
            lab.machines["n1"].mounter.pod_volumes()[&uid].lease_seconds
        ),
        (json!("FailoverImpossible"), None)
    );
    lab.remove_pod("p");
    let uid = lab.add_pod("p", "n1");
    assert_eq!(
        (
            condition(&lab),
            lab.machines["n1"].mounter.pod_volumes()[&uid].lease_seconds
        ),
        (json!("FailoverReady"), Some(120))
    );
    lab.machines
        .get_mut("n1")
        .unwrap()
        .running
        .insert(uid.clone());
    for (has_fence, expected) in [(false, "FailoverImpossible"), (true, "FailoverReady")] {
        lab.machines
            .get_mut("n1")
            .unwrap()
            .mounter
            .set_fence(has_fence);
        lab.settle();
        assert_eq!(condition(&lab), expected);
    }
    lab.remove_pod("p");
    assert!(lab.machines["n1"].mounter.pod_volumes()[&uid].is_recalled);
}

#[test]
fn a_revoked_worker_keeps_its_disk_and_its_word_counts_only_for_its_own_pods() {
    let mut lab = Lab::new(json!({}));
    let contact = json!({"metadata": {"annotations": {CONTACT: json!({"api": "", "token": "t"}).to_string()}}});
    lab.world.merge("nodes//n1", contact);
    lab.add_pod("old", "n1");
    assert_eq!(
        other_user(&lab.world.cache, "kubernetes.io/csi/a.io^h", "n2"),
        Some("n1")
    );
    lab.machines.remove("n1");
    lab.remove_pod("old");
    assert_eq!(
        other_user(&lab.world.cache, "kubernetes.io/csi/a.io^h", "n2"),
        None
    );
    let new = lab.add_pod("new", "n2");
    let (_, list) = split_key(REVOKED_KEY).unwrap();
    lab.world
        .create("namespaces", json!({"metadata": {"name": list.namespace}}));
    lab.world.create("configmaps", json!({"metadata": {"name": list.name, "namespace": list.namespace}, "data": {"nodes": "n1"}}));
    lab.world.settle(&[&crate::RevokedNodes]);
    lab.settle();
    assert_eq!(
        (lab.world.get("nodes//n1"), lab.attached_to()),
        (None, vec!["n1".to_owned()])
    );
    assert!(
        lab.obstacle("n2", &new)
            .contains("kubectl delete volumeattachment csi-")
    );
}

#[test]
fn after_a_reboot_a_refused_mount_renews_the_attachment_unless_a_pod_runs() {
    for is_running in [true, false] {
        let mut lab = Lab::new(json!({}));
        let uid = lab.add_pod("p", "n1");
        let attachment = |lab: &Lab| {
            lab.world
                .cache
                .list::<VolumeAttachment>()
                .map(|(_, it)| it.metadata.uid.clone())
                .collect::<Vec<_>>()
        };
        let before = attachment(&lab);
        lab.world.merge(
            "nodes//n1",
            json!({"status": {"nodeInfo": {"bootID": "second"}}}),
        );
        lab.machines
            .get_mut("n1")
            .unwrap()
            .running
            .extend(is_running.then_some(uid));
        lab.faults.insert("NodeStageVolume", FaultKind::Refused);
        lab.restart("n1");
        lab.settle();
        assert_eq!(attachment(&lab) == before, is_running);
    }
}
