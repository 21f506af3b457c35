//! Repairs a tenant in a store whose only controller gives each Deployment a ready pod. No pod has an address to ask.

use std::cell::RefCell;

use async_trait::async_trait;
use kagero_apply::{InProcess, Member};
use kagero_client::push::Package;
use kagero_resource::cache::storage::{LOCAL_PATH, PROVISIONED_BY};
use kagero_resource::world::World;
use kagero_resource::{PlanInputs, PodSecurity, Reply, Request, Status, plan};
use kagero_trust::ClusterSecret;
use serde_json::Map;

use super::*;
use crate::rollout::proof::{Former, Proof};
use crate::turns;

const TENANT: &str = "tenants.kagero.dev//shop";
const POLICY: &str = "networkpolicies.networking.k8s.io/tenant-shop/tenant";
const SECRET: &str = "secrets/tenant-shop/secret";
const DEPLOYMENTS: &str = "deployments.apps/tenant-shop/";

struct Host(RefCell<World>);

#[async_trait(?Send)]
impl Member for Host {
    async fn view(&self) -> Result<kagero_store::View, Status> {
        Ok(self.0.borrow().view())
    }

    async fn submit(&self, request: Request) -> Result<Reply, Status> {
        let world = &mut *self.0.borrow_mut();
        let view = world.view();
        let mut inputs = PlanInputs {
            now: world.now,
            entropy: &mut world.entropy,
            pod_security: PodSecurity::default(),
        };
        let planned = plan(&view, &request, &mut inputs)?;
        for transaction in planned.transactions {
            world.apply(transaction.operations);
        }
        Ok(planned.reply.finish(world.view().revision()))
    }
}

struct Site {
    api: InProcess<Host>,
    board: Board,
}

impl Program for Site {
    fn package(&self) -> anyhow::Result<Package> {
        anyhow::bail!("the controller pushes no image")
    }

    fn check_settings(&self, _: &Map<String, Value>) -> Result<(), String> {
        Ok(())
    }
}

impl Site {
    fn new() -> Self {
        let mut world = World::new();
        for number in 1..=3 {
            world.create("nodes", json!({"metadata": {"name": format!("n{number}")}}));
            let status = json!({
                "addresses": [{"type": "InternalIP", "address": format!("192.0.2.{number}")}],
                "conditions": [{"type": "Ready", "status": "True"}],
            });
            world.merge(&format!("nodes//n{number}"), json!({"status": status}));
        }
        world.create("namespaces", json!({"metadata": {"name": "kube-system"}}));
        let spec = json!({"image": "kagero:1", "members": 3});
        let tenant = json!({"metadata": {"name": "shop"}, "spec": spec});
        world.create("tenants.kagero.dev", tenant);
        Self {
            api: InProcess(Host(RefCell::new(world))),
            board: Board::default(),
        }
    }

    fn leader(&self) -> Reconciler<'_> {
        Reconciler::new(&self.api, &self.board, self, "shop".parse().unwrap())
    }

    async fn found(&self) -> Reconciler<'_> {
        let mut leader = self.leader();
        for _ in 0..5 {
            leader.try_pass().await.unwrap();
            self.run_pods();
        }
        let status = self.status();
        assert_eq!(status.phase, Some(Phase::Applied), "{status:?}");
        leader
    }

    fn world(&self) -> std::cell::RefMut<'_, World> {
        self.api.0.0.borrow_mut()
    }

    fn get(&self, key: &str) -> Value {
        self.world().get(key).unwrap_or_default()
    }

    fn keys(&self, prefix: &str) -> Vec<String> {
        let view = self.world().view();
        view.range(prefix).map(|it| it.0.to_owned()).collect()
    }

    fn status(&self) -> TenantStatus {
        serde_json::from_value(self.get(TENANT)["status"].clone()).unwrap()
    }

    fn damage(&self) -> String {
        let damage = self.status().damage().cloned();
        damage.map_or_default(|it| it.message)
    }

    /// The objects in its namespace, without what differs in a namesake.
    fn objects(&self) -> Vec<(String, Value)> {
        let is_own = |key: &String| key.contains("/tenant-shop/") && !key.starts_with("pods/");
        let keys = self.keys("").into_iter().filter(is_own);
        keys.chain(self.keys("priorityclasses.scheduling.k8s.io//kagero"))
            .map(|key| {
                let mut object = self.get(&key);
                object["metadata"] = object["metadata"]["labels"].take();
                object["status"].take();
                (key, object)
            })
            .collect()
    }

    fn run_pods(&self) {
        for key in self.keys(DEPLOYMENTS) {
            let (deployment, name) = (self.get(&key), &key[DEPLOYMENTS.len()..]);
            let mut pod = deployment["spec"]["template"].clone();
            pod["metadata"]["name"] = json!(name);
            pod["status"] = json!({"conditions": [{"type": "Ready", "status": "True"}]});
            let generation = &deployment["metadata"]["generation"];
            let status = json!({"observedGeneration": generation, "replicas": 1, "updatedReplicas": 1, "readyReplicas": 1});
            let mut world = self.world();
            world.merge(&key, json!({"status": status}));
            world.apply(vec![kagero_store::Operation::Put {
                key: format!("pods/tenant-shop/{name}"),
                value: kagero_resource::plan::codec::encode(&pod),
            }]);
        }
    }

    /// Puts the tenant on trial, with members that have run for years.
    async fn begin_trial(&self, leader: &mut Reconciler<'_>) {
        for number in 1..=3 {
            let container = json!({"ready": true, "restartCount": 0, "state": {"running": {"startedAt": "2020-01-01T00:00:00Z"}}});
            let placed = json!({"spec": {"nodeName": format!("n{number}")}, "status": {"containerStatuses": [container]}});
            self.world()
                .merge(&format!("pods/tenant-shop/member-{number}"), placed);
        }
        let mut stored = leader.memory.stored.clone().unwrap();
        let mut former = Former::of(&leader.load(&stored).await.unwrap().0);
        former.record.image = "kagero:0".to_owned();
        let mut proof = Proof::new(
            former,
            &[],
            &Pods(Vec::new()),
            &crate::host::Host::default(),
        );
        proof.since = "2020-01-01T00:00:00Z".parse().ok();
        let state = ControllerState {
            proof: Some(proof),
            ..stored.state.clone().unwrap()
        };
        leader.note(&mut stored, state).await.unwrap();
        self.board.fill(&self.api).await.unwrap();
    }

    fn set_ready(&self, node: &str, status: &str) {
        let conditions = json!([{"type": "Ready", "status": status}]);
        let patch = json!({"status": {"conditions": conditions}});
        self.world().merge(&format!("nodes//{node}"), patch);
    }

    fn edited_members(&self) -> usize {
        let is_edited =
            |key: &&String| self.get(key)["spec"]["template"]["spec"]["hostname"].is_string();
        self.keys(DEPLOYMENTS).iter().filter(is_edited).count()
    }
}

#[tokio::test]
async fn each_deleted_object_comes_back_and_a_sound_tenant_costs_no_write() {
    let site = Site::new();
    site.found().await;
    let (objects, revision) = (site.objects(), site.world().view().revision());
    let mut leader = site.leader();
    leader.try_pass().await.unwrap();
    assert_eq!(site.world().view().revision(), revision);

    // Claims need their volumes, which the stories have.
    let others = objects.iter().filter(|it| !it.0.contains("claims/"));
    assert_eq!(others.clone().count(), 11);
    for (key, _) in others {
        site.world().delete(key, "Background");
        leader.try_pass().await.unwrap();
        assert_eq!(site.objects(), objects, "{key}");
        assert_eq!(site.damage(), "", "{key}");
    }
}

#[tokio::test]
async fn a_new_leader_brings_back_what_it_has_never_seen() {
    let site = Site::new();
    site.found().await;
    let objects = site.objects();
    for prefix in [
        "configmaps/tenant-shop/",
        "secrets/tenant-shop/",
        "services/tenant-shop/members",
    ] {
        for key in site.keys(prefix) {
            site.world().delete(&key, "Background");
        }
    }
    site.leader().try_pass().await.unwrap();
    assert_eq!((site.objects(), site.damage()), (objects, String::new()));
    assert_eq!(site.status().phase, Some(Phase::Applied));
}

#[tokio::test]
async fn a_deleted_claim_gets_its_volume_which_is_never_free_without_it() {
    let site = Site::new();
    let mut leader = site.found().await;
    let key = "persistentvolumeclaims/tenant-shop/member-1-disk-1";
    let uid = site.get(key)["metadata"]["uid"].clone();
    let spec = json!({
        "accessModes": ["ReadWriteOnce"],
        "capacity": {"storage": "1Gi"},
        "hostPath": {"path": "/disk"},
        "claimRef": {"namespace": "tenant-shop", "name": "member-1-disk-1", "uid": uid},
    });
    let volume = json!({"metadata": {"name": "disk"}, "spec": spec});
    site.world().create("persistentvolumes", volume);
    let bound = json!({"spec": {"volumeName": "disk"}, "status": {"phase": "Bound"}});
    site.world().merge(key, bound);
    leader.try_pass().await.unwrap();

    let owner = || site.get("persistentvolumes//disk")["spec"]["claimRef"]["uid"].clone();
    let full =
        json!({"hard": {"persistentvolumeclaims": "0"}, "used": {"persistentvolumeclaims": "0"}});
    let quota = json!({"metadata": {"name": "full", "namespace": "tenant-shop"}, "spec": {"hard": full["hard"]}});
    site.world().create("resourcequotas", quota);
    let quota = "resourcequotas/tenant-shop/full";
    site.world().merge(quota, json!({"status": full}));
    site.world().remove(key);
    leader.try_pass().await.unwrap();
    assert!(site.damage().contains("quota"), "{}", site.damage());
    assert_eq!(owner(), uid);

    site.world().remove(quota);
    leader.try_pass().await.unwrap();
    assert_eq!(site.get(key)["spec"]["volumeName"], "disk");
    assert!(owner().is_null());
}

#[tokio::test]
async fn members_that_do_not_serve_fail_an_image_unless_a_machine_is_down_or_an_object_damaged() {
    let site = Site::new();
    let mut leader = site.found().await;
    site.begin_trial(&mut leader).await;
    tokio::time::pause();
    let mut is_barred = async || {
        for _ in 0..2 {
            tokio::time::advance(Duration::from_secs(600)).await;
            leader.try_pass().await.unwrap();
        }
        site.get("configmaps/kube-system/kagero-failed-images")
            .is_object()
    };
    site.set_ready("n3", "Unknown");
    assert!(!is_barred().await);
    site.set_ready("n3", "True");
    let leaving = json!({"metadata": {"finalizers": ["a.example/b"], "deletionTimestamp": "2020-01-01T00:00:00Z"}});
    site.world().merge(POLICY, leaving);
    assert!(!is_barred().await);
    site.world().remove(POLICY);
    assert!(is_barred().await);
}

#[tokio::test]
async fn a_trial_that_can_reach_no_verdict_lets_another_tenant_try() {
    let site = Site::new();
    let mut leader = site.found().await;
    let patient = json!({"spec": {"timeoutSeconds": 3_600}});
    site.world().patch(TENANT, patient);
    site.begin_trial(&mut leader).await;
    tokio::time::pause();
    let mut may_another = async |seconds| {
        leader.try_pass().await.unwrap();
        tokio::time::advance(Duration::from_secs(seconds)).await;
        leader.try_pass().await.unwrap();
        assert_eq!(site.status().on_trial, "kagero:1");
        let need = turns::Need {
            unproven: Some("kagero:1"),
            restarts: true,
        };
        site.board.check_turn("blog", need).is_ok()
    };
    assert!(!may_another(100).await);
    for node in ["n2", "n3"] {
        site.set_ready(node, "Unknown");
    }
    assert!(!may_another(20).await, "they may be rebooting");
    assert!(may_another(100).await);
    // Its members do not answer, which the third machine excuses.
    site.set_ready("n2", "True");
    assert!(may_another(1).await);
    site.set_ready("n3", "True");
    assert!(!may_another(1).await);
}

#[tokio::test]
async fn one_reading_of_the_nodes_serves_a_pass_of_each_tenant() {
    let site = Site::new();
    let (mut first, mut second) = (site.found().await, site.leader());
    for _ in 0..2 {
        let former = first.host.clone();
        first.try_pass().await.unwrap();
        second.try_pass().await.unwrap();
        assert!(first.host.ptr_eq(&second.host) && !first.host.ptr_eq(&former));
    }
}

#[tokio::test]
async fn a_tenant_that_does_not_answer_proves_no_image() {
    let site = Site::new();
    site.found().await;
    assert!(site.board.users_of("kagero:1").is_empty());
    let mut status = site.status();
    status.health.as_mut().unwrap().leader = "member-1".to_owned();
    site.board.post("shop", Some(&status));
    assert_eq!(site.board.users_of("kagero:1").len(), 1);
}

#[tokio::test]
async fn what_was_added_goes_but_other_people_s_labels_and_restarts_stay() {
    let site = Site::new();
    let mut leader = site.found().await;
    let (objects, member) = (site.objects(), format!("{DEPLOYMENTS}member-1"));
    let port = json!({"name": "other", "port": 1, "nodePort": 32_767});
    for (key, patch) in [
        (POLICY, json!({"spec": {"ingress": [{}]}})),
        (&member, json!({"spec": {"replicas": 0, "paused": true}})),
        (
            "services/tenant-shop/api",
            json!({"spec": {"ports": [port], "selector": {"a": "b"}}}),
        ),
        (
            "configmaps/tenant-shop/record",
            json!({"data": {"init": "true", "record": "{}", "a": "b"}}),
        ),
        (SECRET, json!({"stringData": {"secret": "none", "a": "b"}})),
        (
            "namespaces//tenant-shop",
            json!({"metadata": {"labels": null}}),
        ),
    ] {
        site.world().patch(key, patch);
        leader.try_pass().await.unwrap();
        assert_eq!(site.objects(), objects, "{key}");
        assert_eq!(site.status().phase, Some(Phase::Applied), "{key}");
    }

    let annotations = json!({"kubectl.kubernetes.io/restartedAt": "today"});
    let patch = json!({"metadata": {"labels": {"a": "b"}}, "spec": {"template": {"metadata": {"annotations": annotations}}}});
    site.world().patch(&member, patch);
    let restarted = site.get(&member);
    leader.try_pass().await.unwrap();
    assert_eq!(site.get(&member), restarted);
}

#[tokio::test]
async fn edited_members_that_serve_are_set_right_one_at_a_time() {
    let site = Site::new();
    let mut leader = site.found().await;
    for key in site.keys(DEPLOYMENTS) {
        let patch = json!({"spec": {"template": {"spec": {"hostname": "other"}}}});
        site.world().patch(&key, patch);
    }
    for left in [2, 1, 0] {
        site.run_pods();
        leader.try_pass().await.unwrap();
        site.leader().try_pass().await.unwrap();
        assert_eq!(site.edited_members(), left);
        assert_eq!(site.damage().contains("must be ready first"), left > 0);
    }
}

#[tokio::test]
async fn a_taken_port_is_damage_and_holds_up_nothing_else() {
    let site = Site::new();
    let mut leader = site.found().await;
    let (objects, key) = (site.objects(), "services/tenant-shop/api");
    let spec = json!({"type": "NodePort", "ports": site.get(key)["spec"]["ports"]});
    for key in [key, POLICY] {
        site.world().delete(key, "Background");
    }
    let thief = json!({"metadata": {"name": "thief", "namespace": "default"}, "spec": spec});
    site.world().create("services", thief);
    leader.try_pass().await.unwrap();
    assert!(site.damage().contains("Service api"), "{}", site.damage());
    assert_eq!(site.status().conditions[0].reason, "Damaged");
    assert!(site.get(POLICY).is_object());

    site.world().delete("services/default/thief", "Background");
    leader.try_pass().await.unwrap();
    assert_eq!((site.objects(), site.damage()), (objects, String::new()));
}

#[tokio::test]
async fn a_secret_may_be_rotated_but_not_exchanged() {
    let site = Site::new();
    let mut leader = site.found().await;
    leader.inquiry.accepted = vec!["any".to_owned()];
    let read = async |leader: &Reconciler<'_>| {
        let data = crate::record::secret_data(&leader.own, "secret").await;
        data.unwrap().unwrap()["secret"].clone()
    };
    let old = read(&leader).await;
    let new = ClusterSecret::generate(std::array::from_fn(|index| index as u8 * 7)) + "\n";
    let both = new.clone() + &old;
    for (written, expected) in [(&new, &old), (&both, &both), (&new, &new), (&old, &new)] {
        let patch = json!({"stringData": {"secret": written}});
        site.world().patch(SECRET, patch);
        leader.try_pass().await.unwrap();
        assert_eq!(read(&leader).await, *expected);
    }
}

#[tokio::test]
async fn a_member_whose_node_is_gone_waits_for_a_machine_and_for_the_tenant_s_leader() {
    let site = Site::new();
    let mut leader = site.found().await;
    let on_node = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": ["n3"]});
    let volume = json!({
        "metadata": {"name": "disk", "annotations": {PROVISIONED_BY: LOCAL_PATH}},
        "spec": {
            "accessModes": ["ReadWriteOnce"],
            "capacity": {"storage": "1Gi"},
            "local": {"path": "/disk"},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [on_node]}]}},
        },
    });
    site.world().create("persistentvolumes", volume);
    let claim = "persistentvolumeclaims/tenant-shop/member-3-disk-1";
    site.world()
        .merge(claim, json!({"spec": {"volumeName": "disk"}}));
    site.world().remove("pods/tenant-shop/member-3");
    leader.try_pass().await.unwrap();
    assert_eq!(site.damage(), "", "its machine may come back");

    let status = site.get("nodes//n3")["status"].clone();
    site.world().remove("nodes//n3");
    leader.try_pass().await.unwrap();
    let damage = site.damage();
    assert!(damage.contains("its node n3 was deleted"), "{damage}");
    assert!(damage.contains("add one to the host"), "{damage}");

    site.world()
        .create("nodes", json!({"metadata": {"name": "n4"}}));
    site.world().merge("nodes//n4", json!({"status": status}));
    leader.try_pass().await.unwrap();
    assert!(site.damage().contains("no answer"), "{}", site.damage());
}

#[tokio::test]
async fn two_lost_disks_are_not_made_empty() {
    let site = Site::new();
    let mut leader = site.found().await;
    for member in ["member-1", "member-2"] {
        let mut world = site.world();
        world.remove(&format!("pods/tenant-shop/{member}"));
        world.remove(&format!(
            "persistentvolumeclaims/tenant-shop/{member}-disk-1"
        ));
    }
    leader.try_pass().await.unwrap();
    assert_eq!(site.keys("persistentvolumeclaims/").len(), 1);
    assert!(
        site.damage().contains("--replace member-2"),
        "{}",
        site.damage()
    );
}
