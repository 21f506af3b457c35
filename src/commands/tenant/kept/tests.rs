//! Deletes tenants and brings them back, in a store without controllers.

use std::cell::RefCell;
use std::time::Duration;

use async_trait::async_trait;
use jiff::SignedDuration;
use kagero_apply::{InProcess, Member};
use kagero_client::wait::Deadline;
use kagero_protocol::push::config_map_of;
use kagero_records::losses::LOST_WRITES;
use kagero_resource::cache::storage::{
    FOLDER_MISSING, FOUND_FOR, LOCAL_PATH, PROVISIONED_BY, USE_FOLDER,
};
use kagero_resource::world::World;
use kagero_resource::{PlanInputs, PodSecurity, Reply, Request, Status, plan};
use kagero_transport::entropy::Entropy;
use kagero_trust::ClusterSecret;

use super::places::hold_found;
use super::*;
use crate::controller::ending::review;
use crate::network;
use crate::objects::{CLAIMS, SERVICES, TENANTS};
use crate::record::{RECORD, Record, SECRET, Stored, decoded, fingerprints};
use crate::restore::{Return, choose};
use crate::template::{self, MEMBER};

const IMAGE: &str = "kagero.internal/tenant-shop/kagero:1-abc";
const CLAIM: &str = "member-1-disk-1";
const CLAIM_KEY: &str = "persistentvolumeclaims/tenant-shop/member-1-disk-1";
const TENANT: &str = "tenants.kagero.dev//shop";
const DAY: SignedDuration = SignedDuration::from_hours(24);

struct State(RefCell<World>);

#[async_trait(?Send)]
impl Member for State {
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
    api: InProcess<State>,
    name: Name,
}

fn day(number: i32) -> Timestamp {
    Timestamp::UNIX_EPOCH + DAY * number
}

impl Site {
    fn new() -> Self {
        let mut world = World::new();
        world.create("namespaces", json!({"metadata": {"name": "kube-system"}}));
        for name in ["n1", "n2"] {
            world.create("nodes", json!({"metadata": {"name": name}}));
        }
        Self {
            api: InProcess(State(RefCell::new(world))),
            name: "shop".parse().unwrap(),
        }
    }

    fn get(&self, key: &str) -> Value {
        self.api.0.0.borrow().get(key).unwrap_or_default()
    }

    fn keys(&self, prefix: &str) -> Vec<String> {
        let view = self.api.0.0.borrow().view();
        view.range(prefix).map(|it| it.0.to_owned()).collect()
    }

    fn policy(&self, volume: &str) -> Value {
        self.get(&format!("persistentvolumes//{volume}"))["spec"][POLICY].clone()
    }

    async fn shelf(&self) -> Shelf<'_> {
        Shelf::read(&self.api, &self.name).await.unwrap()
    }

    /// Makes a tenant that has served. Its secret and its volume are named `mark`.
    async fn found(&self, mark: &str) {
        let (name, cluster) = (&self.name, Objects::of_cluster(&self.api));
        let own = name.objects(&self.api);
        let spec = json!({"image": IMAGE, "memory": "2Gi", "settings": {"audit": "writes"}});
        let tenant = json!({"apiVersion": "kagero.dev/v1", "kind": "Tenant", "metadata": {"name": "shop"}, "spec": spec});
        cluster.create(TENANTS, tenant).await.unwrap();
        let namespace = template::namespace(name);
        cluster.create(NAMESPACES, namespace).await.unwrap();
        for service in network::services(name, None) {
            own.create(SERVICES, service).await.unwrap();
        }
        for secret in [SECRET, "plan-1"] {
            let secret = template::secret(name, secret, json!({SECRET: mark}));
            own.create(SECRETS, secret).await.unwrap();
        }
        let members = vec![crate::record::Member {
            disk: 1,
            pod: json!({"metadata": {"labels": {}}}),
        }];
        let record = Record {
            plan: "plan-1".to_owned(),
            image: IMAGE.to_owned(),
            is_founded: true,
            settled: members.clone(),
            members,
            ..Record::default()
        };
        let state = None;
        let data = json!({"data": Stored { record, state }.to_data()});
        let record = template::object(name, "v1/ConfigMap", RECORD, data);
        own.create(CONFIG_MAPS, record).await.unwrap();
        let metadata = json!({"name": config_map_of(IMAGE), "namespace": "kube-system"});
        let image = json!({"metadata": metadata, "data": {"image": IMAGE}});
        self.api.0.0.borrow_mut().create("configmaps", image);
        self.give_disk(mark).await;
    }

    async fn give_disk(&self, volume: &str) {
        let (modes, size) = (json!(["ReadWriteOnce"]), json!({"storage": "1Gi"}));
        let spec =
            json!({"accessModes": modes, "resources": {"requests": size}, "volumeName": volume});
        let body = json!({"spec": spec});
        let claim = template::object(&self.name, "v1/PersistentVolumeClaim", CLAIM, body);
        let own = self.name.objects(&self.api);
        let claim = own.create(CLAIMS, template::with_role(MEMBER, claim));
        let claim = claim.await.unwrap();
        let owner = json!({"namespace": own.namespace, "name": CLAIM, "uid": uid(&claim)});
        let spec = json!({"claimRef": owner, POLICY: "Delete"});
        self.add_volume(volume, volume, "n1", json!({"spec": spec}));
        let mut world = self.api.0.0.borrow_mut();
        let key = format!("persistentvolumeclaims/tenant-shop/{CLAIM}");
        world.merge(&key, json!({"status": {"phase": "Bound"}}));
    }

    fn add_volume(&self, name: &str, folder: &str, node: &str, mut volume: Value) {
        let term = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": [node]});
        volume["metadata"]["name"] = json!(name);
        volume["metadata"]["annotations"][PROVISIONED_BY] = json!(LOCAL_PATH);
        let spec = &mut volume["spec"];
        spec["accessModes"] = json!(["ReadWriteOnce"]);
        spec["capacity"] = json!({"storage": "1Gi"});
        spec["local"] = json!({"path": format!("/volumes/{folder}")});
        spec["nodeAffinity"] =
            json!({"required": {"nodeSelectorTerms": [{"matchExpressions": [term]}]}});
        let mut world = self.api.0.0.borrow_mut();
        world.create("persistentvolumes", volume);
    }

    fn announce(&self, folder: &str, node: &str) {
        let owner = json!({"namespace": "tenant-shop", "name": CLAIM, "uid": "found"});
        let volume =
            json!({"metadata": {"annotations": {FOUND_FOR: "u"}}, "spec": {"claimRef": owner}});
        self.add_volume(&format!("found-{folder}-{node}"), folder, node, volume);
    }

    /// The claim and its volume go, and the member gets the empty volume `second`.
    async fn lose_disk(&self) {
        for key in [CLAIM_KEY, "persistentvolumes//first"] {
            self.api.0.0.borrow_mut().remove(key);
        }
        self.keep().await;
        self.give_disk("second").await;
        self.keep().await;
    }

    /// The member has a ready pod.
    async fn serve(&self) {
        let volume = json!({"name": "data", "persistentVolumeClaim": {"claimName": CLAIM}});
        let spec = json!({"containers": [{"name": "c", "image": "i"}], "volumes": [volume]});
        let pod = json!({"metadata": {"name": "p", "namespace": "tenant-shop"}, "spec": spec});
        let status = json!({"status": {"conditions": [{"type": "Ready", "status": "True"}]}});
        self.api.0.0.borrow_mut().create("pods", pod);
        self.api
            .0
            .0
            .borrow_mut()
            .merge("pods/tenant-shop/p", status);
        self.keep().await;
    }

    async fn keep(&self) {
        self.keep_with(&[]).await;
    }

    async fn keep_with(&self, accepted: &[String]) {
        let cluster = Objects::of_cluster(&self.api);
        let tenant = cluster.get(TENANTS, "shop").await.unwrap().unwrap();
        let namespace = self.name.find(&self.api).await.unwrap().unwrap();
        self.shelf()
            .await
            .keep(&tenant, &namespace, accepted)
            .await
            .unwrap();
    }

    /// Takes everything away without the leader's help, and has it look afterwards.
    async fn vanish(&self, now: Timestamp) -> Option<Duration> {
        let own = self.name.objects(&self.api);
        for service in own.list(SERVICES).await.unwrap() {
            own.delete(SERVICES, &service).await.unwrap();
        }
        let mut keys = self.keys("");
        keys.retain(|key| key.contains("/tenant-shop") || key.starts_with("tenants."));
        keys.push(format!("configmaps/kube-system/{}", config_map_of(IMAGE)));
        for key in keys {
            self.api.0.0.borrow_mut().remove(&key);
        }
        self.review(now).await
    }

    async fn review(&self, now: Timestamp) -> Option<Duration> {
        review(&mut self.shelf().await, None, now).await.unwrap()
    }

    async fn restore(&self, id: Option<&str>, may_move: bool) -> Result<(), String> {
        self.restore_under("Waiting", id, may_move).await
    }

    /// The leader gives the Tenant this phase.
    async fn restore_under(
        &self,
        phase: &str,
        id: Option<&str>,
        may_move: bool,
    ) -> Result<(), String> {
        let mut shelf = self.shelf().await;
        let result = async {
            let (id, marker) = choose(&shelf, id)?;
            let plan = Box::pin(Return::prepare(&shelf, id, marker, may_move)).await?;
            let look = async || {
                plan.await_leader(&shelf, Deadline::after(Duration::ZERO))
                    .await
            };
            if look().await.is_err() {
                let status = json!({"status": {"phase": phase}});
                self.api.0.0.borrow_mut().merge(TENANT, status);
                look().await?;
            }
            Box::pin(plan.carry_out(&mut shelf)).await
        };
        result.await.map_err(|error| format!("{error:#}"))
    }

    fn port(&self) -> Value {
        self.get("services/tenant-shop/api")["spec"]["ports"][0]["nodePort"].clone()
    }
}

#[tokio::test]
async fn a_tenant_returns_with_its_secret_ports_disk_and_image() {
    let site = Site::new();
    site.found("first").await;
    site.keep().await;
    let revision = || site.api.0.0.borrow().view().revision();
    let before = revision();
    site.keep().await;
    assert_eq!(revision(), before, "an unchanged tenant costs no write");
    let image = format!("configmaps/kube-system/{}", config_map_of(IMAGE));
    let contents = || {
        let keys = ["secrets/tenant-shop/secret", "services/tenant-shop/members"];
        let objects = keys.into_iter().chain([&*image]).map(|it| site.get(it));
        let parts = objects.map(|it| [it["data"].clone(), it["spec"].clone()]);
        parts.collect::<Vec<_>>()
    };
    let old = contents();
    site.vanish(day(1)).await;
    assert_eq!(site.policy("first"), "Retain");
    assert_eq!(site.keys("configmaps/kube-system/").len(), 1);

    let of_git = json!({"metadata": {"name": "shop"}, "spec": {"image": IMAGE, "memory": "3Gi"}});
    let tenants = "tenants.kagero.dev";
    site.api.0.0.borrow_mut().create(tenants, of_git);
    for _ in 0..2 {
        site.restore(None, false).await.unwrap();
        assert_eq!(contents(), old);
    }
    let spec = &site.get("tenants.kagero.dev//shop")["spec"];
    assert!(spec["memory"] == "3Gi" && spec["settings"]["audit"] == "writes");
    let claim = site.get("persistentvolumeclaims/tenant-shop/member-1-disk-1");
    assert_eq!(claim["spec"]["volumeName"], "first");

    site.keep().await;
    let shelf = site.shelf().await;
    let owner = || site.get("persistentvolumes//first")["spec"]["claimRef"]["uid"].clone();
    let (own, other) = (
        site.get("namespaces//tenant-shop"),
        site.get("namespaces//kube-system"),
    );
    shelf.hand_over(&other, &claim).await.unwrap();
    assert!(owner().is_string(), "a namesake cannot bind it");
    shelf.hand_over(&own, &claim).await.unwrap();
    assert!(owner().is_null());
    assert_eq!((shelf.markers.len(), shelf.deleted().len()), (1, 0));
    assert_eq!(site.keys("configmaps/kube-system/"), [image.as_str()]);
}

#[tokio::test]
async fn after_thirty_days_nothing_is_left_and_nothing_is_awaited() {
    let site = Site::new();
    assert_eq!(site.review(day(0)).await, None);
    site.found("first").await;
    site.keep().await;
    assert!(site.vanish(day(1)).await.is_some());
    let minute = Duration::from_secs(60);
    assert_eq!(site.review(day(31) - minute).await, Some(minute));
    assert_eq!(site.review(day(31)).await, None);
    assert_eq!(site.policy("first"), "Delete");
    assert_eq!(site.keys("secrets/"), [""; 0]);
    assert_eq!(site.keys("configmaps/"), [""; 0]);
}

#[tokio::test]
async fn each_namesake_stays_for_its_thirty_days() {
    let site = Site::new();
    for number in 0..7 {
        site.found(&format!("t{number}")).await;
        site.keep().await;
        if number == 1 {
            let refusal = site.restore(None, false).await.unwrap_err();
            assert!(refusal.contains("another tenant has the name"), "{refusal}");
        }
        site.vanish(day(number)).await;
    }
    assert!((0..7).all(|it| site.policy(&format!("t{it}")) == "Retain"));
    assert_eq!(site.shelf().await.deleted().len(), 7);
    let refusal = site.restore(None, false).await.unwrap_err();
    assert!(refusal.contains("--id"), "{refusal}");
    let second = site.shelf().await.deleted()[1].0.clone();
    site.restore(Some(&second), true).await.unwrap();
    let secret = site.get("secrets/tenant-shop/secret");
    assert_eq!(secret["data"][SECRET], "dDE=");
}

#[tokio::test]
async fn a_replaced_disk_is_erased_and_a_lost_secret_keeps_its_copy() {
    let site = Site::new();
    site.found("first").await;
    site.keep().await;
    let remove = |key| site.api.0.0.borrow_mut().remove(key);
    remove("persistentvolumeclaims/tenant-shop/member-1-disk-1");
    site.keep().await;
    assert_eq!(site.policy("first"), "Retain", "it may get its claim back");
    site.give_disk("second").await;
    site.serve().await;
    let policies = ["first", "second"].map(|it| site.policy(it));
    assert_eq!(policies, ["Delete", "Retain"]);
    remove("secrets/tenant-shop/secret");
    site.keep().await;
    site.vanish(day(1)).await;
    site.restore(None, false).await.unwrap();
}

#[tokio::test]
async fn a_return_without_its_port_or_its_state_is_refused() {
    let site = Site::new();
    site.found("first").await;
    site.keep().await;
    let port = site.port();
    site.vanish(day(1)).await;
    let spec = json!({"type": "NodePort", "ports": [{"port": 80, "nodePort": port}]});
    let service = json!({"metadata": {"name": "web", "namespace": "default"}, "spec": spec});
    site.api.0.0.borrow_mut().create("services", service);
    let refusal = site.restore(None, false).await.unwrap_err();
    assert!(refusal.contains("default/web has its port"), "{refusal}");
    assert_eq!(site.keys("tenants."), [""; 0]);
    site.restore(None, true).await.unwrap();
    assert!(site.port().is_number() && site.port() != port);

    site.vanish(day(2)).await;
    site.api.0.0.borrow_mut().remove("persistentvolumes//first");
    let refusal = site.restore(None, true).await.unwrap_err();
    assert!(refusal.contains("disks are gone"), "{refusal}");
}

#[tokio::test]
async fn a_leader_that_would_found_an_empty_tenant_gets_no_secret() {
    let site = Site::new();
    site.found("first").await;
    site.keep().await;
    site.vanish(day(1)).await;
    let refusal = site.restore_under("Failed", None, false).await.unwrap_err();
    assert!(refusal.contains("upgrade the host"), "{refusal}");
    let loaded = crate::record::Tenant::load(&site.api, &site.name).await;
    assert!(loaded.is_err_and(|it| it.to_string().contains("shop does not run")));
    assert_eq!(site.get(TENANT)["spec"]["awaitSecret"], true);
    assert_eq!(site.keys("secrets/tenant-shop/"), [""; 0]);
    site.restore(None, false).await.unwrap();
    assert_ne!(site.get(TENANT)["spec"]["awaitSecret"], true);
}

#[tokio::test]
async fn the_copy_of_the_secret_gives_way_only_to_a_rotation_or_to_one_that_works() {
    let site = Site::new();
    let [first, second, other] =
        [(); 3].map(|()| ClusterSecret::generate(Entropy::from_system().bytes()) + "\n");
    site.found("first").await;
    let write = |text: &str| {
        let patch = json!({"stringData": {SECRET: text}});
        let mut world = site.api.0.0.borrow_mut();
        world.patch("secrets/tenant-shop/secret", patch);
    };
    write(&first);
    site.keep().await;
    let works = fingerprints(&ClusterSecret::parse(&other).unwrap());
    let both = second.clone() + &first;
    for (written, accepted, expected) in [
        (&other, vec![], &first),
        (&"none".to_owned(), vec![], &first),
        (&both, vec![], &both),
        (&second, vec![], &second),
        (&other, works, &other),
    ] {
        write(written);
        site.keep_with(&accepted).await;
        let (shelf, namespace) = (site.shelf().await, site.get("namespaces//tenant-shop"));
        let copy = shelf.copy_of(&namespace, SECRET).await.unwrap().unwrap();
        assert_eq!(decoded(&copy["data"][SECRET]).as_ref(), Some(expected));
    }
}

#[tokio::test]
async fn what_is_deleted_just_before_the_tenant_returns_with_it() {
    let site = Site::new();
    site.found("first").await;
    let (own, port) = (site.name.objects(&site.api), site.port());
    let inputs = template::secret(&site.name, "mine", json!({"env.A": "b"}));
    own.create(SECRETS, inputs).await.unwrap();
    let change = |spec: Value| {
        site.api
            .0
            .0
            .borrow_mut()
            .patch(TENANT, json!({"spec": spec}));
    };
    change(json!({"secretName": "mine"}));
    site.keep().await;
    for key in ["secrets/tenant-shop/mine", "services/tenant-shop/api"] {
        site.api.0.0.borrow_mut().delete(key, "Background");
    }
    change(json!({"memory": "4Gi"}));
    site.keep().await;
    site.vanish(day(1)).await;
    site.restore(None, false).await.unwrap();
    assert_eq!(
        site.get("secrets/tenant-shop/mine")["data"]["env.A"],
        "Yg=="
    );
    assert_eq!(site.get(TENANT)["spec"]["memory"], "4Gi");
    assert_eq!(site.port(), port);
}

#[tokio::test]
async fn a_claim_that_only_names_a_volume_does_not_make_it_the_tenant_s() {
    let site = Site::new();
    site.found("first").await;
    site.keep().await;
    let key = format!("persistentvolumeclaims/tenant-shop/{CLAIM}");
    site.api.0.0.borrow_mut().remove(&key);
    site.give_disk("second").await;
    let status = json!({"status": {"phase": "Pending"}});
    site.api.0.0.borrow_mut().merge(&key, status);
    site.keep().await;
    let policies = ["first", "second"].map(|it| site.policy(it));
    assert_eq!(policies, ["Retain", "Delete"]);
}

#[tokio::test]
async fn a_name_with_too_many_deleted_tenants_takes_no_further_one() {
    let site = Site::new();
    let mut shelf = site.shelf().await;
    for id in 0..DELETED_MAX {
        shelf.check_room().unwrap();
        shelf.markers.insert(id.to_string(), Marker::default());
    }
    let refusal = shelf.check_room().unwrap_err().to_string();
    assert!(refusal.contains("`kagero tenant forget shop`"), "{refusal}");
}

#[tokio::test]
async fn a_disk_counts_only_while_it_has_the_state() {
    for (fate, returns) in [
        ("replaced", false),
        ("emptied", false),
        ("missing", false),
        ("replaced, and filled", true),
        ("emptied, and filled", true),
    ] {
        let site = Site::new();
        site.found("first").await;
        site.keep().await;
        let annotate = |key, annotations: Value| {
            let patch = json!({"metadata": {"annotations": annotations}});
            site.api.0.0.borrow_mut().merge(key, patch);
        };
        if fate.starts_with("replaced") {
            site.lose_disk().await;
        } else if fate.starts_with("emptied") {
            let loss =
                json!({"claimUid": uid(&site.get(CLAIM_KEY)), "node": "n1", "until": day(1)});
            annotate(CLAIM_KEY, json!({LOST_WRITES: loss.to_string()}));
        } else {
            annotate("persistentvolumes//first", json!({FOLDER_MISSING: "true"}));
        }
        site.keep().await;
        if returns {
            site.serve().await;
            site.api.0.0.borrow_mut().remove("pods/tenant-shop/p");
        }
        site.keep().await;
        site.vanish(day(2)).await;
        match site.restore(None, false).await {
            Ok(()) => assert!(returns, "{fate}"),
            Err(it) => assert!(!returns && it.contains("disks are gone"), "{fate}: {it}"),
        }
    }
}

#[tokio::test]
async fn a_tenant_returns_from_its_own_found_folder() {
    let site = Site::new();
    site.found("first").await;
    site.keep().await;
    site.lose_disk().await;
    site.vanish(day(1)).await;
    site.announce("of-a-namesake", "n1");
    site.announce("first", "gone");
    let refusal = site.restore(None, false).await.unwrap_err();
    assert!(refusal.contains("disks are gone"), "{refusal}");

    site.announce("first", "n2");
    site.restore(None, false).await.unwrap();
    let claim = site.get(CLAIM_KEY);
    assert_eq!(claim["metadata"]["annotations"][USE_FOLDER], "first");
    assert!(claim["spec"]["volumeName"].is_null());
    assert_eq!(site.policy("second"), "Delete");

    // The node attaches it, and the tenant is deleted again before its member is ready.
    site.keep().await;
    let namespace = site.get("namespaces//tenant-shop");
    let hold = || hold_found(&site.api, &site.name, &namespace);
    let refusal = hold().await.unwrap_err().to_string();
    assert!(refusal.contains("getting its found folder"), "{refusal}");
    let owner = json!({"namespace": "tenant-shop", "name": CLAIM, "uid": uid(&claim)});
    let volume = json!({"spec": {"claimRef": owner, POLICY: "Delete"}});
    site.add_volume("third", "first", "n2", volume);
    let bound = json!({"spec": {"volumeName": "third"}, "status": {"phase": "Bound"}});
    site.api.0.0.borrow_mut().merge(CLAIM_KEY, bound);
    hold().await.unwrap();
    assert_eq!(site.policy("third"), "Retain");
    site.vanish(day(2)).await;
    site.restore(None, false).await.unwrap();
    assert_eq!(site.get(CLAIM_KEY)["spec"]["volumeName"], "third");
    site.keep().await;
    site.vanish(day(3)).await;
    site.review(day(33)).await;
    assert_eq!(site.policy("third"), "Delete");
}
