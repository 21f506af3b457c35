//! Tests the limit on the memory that the routes of all Services take together.

use std::cell::RefCell;
use std::rc::Rc;

use actix::prelude::*;
use async_trait::async_trait;
use kagero_interfaces::data_plane::{
    DataPlane, MachineRoutes, NameChanges, NoDataPlane, PodPolicies, Problems, ServiceChanges,
};
use kagero_interfaces::testing::network::TestNet;
use kagero_raft::{PeerId, Role};
use kagero_replica::replica::Replica;
use kagero_replica::testing::host::{env, eventually};
use kagero_replica::testing::secured::WriteRecorder;
use kagero_replica::testing::store::{published, write};
use kagero_store::Store;
use tokio::sync::{mpsc, watch};

use super::*;
use crate::services::table::UNUSED_MEMORY_TICKS;
use crate::services::{Dependencies, ServiceProxy};
use crate::worker::agent::ServicesChanged;

/// Services may take 1 MiB of this. A binding with 20 endpoints takes 19 KB.
const PROCESS_MEMORY_BYTES: u64 = 8 << 20;

fn routes_with_pods(spec: Value, pod_count: u8) -> Routes {
    let endpoints: Vec<_> = (1..=pod_count).map(|last| (2, last, "ready")).collect();
    routes(&service(spec), &[&slice(&endpoints)], &location())
}

/// One binding with 20 endpoints.
fn small() -> Routes {
    routes_with_pods(json!({}), 20)
}

/// 100 bindings with 20 endpoints each.
fn large() -> Routes {
    let external: Vec<_> = (1..100).map(|last| format!("192.0.2.{last}")).collect();
    routes_with_pods(json!({ "externalIPs": external }), 20)
}

fn key(number: usize) -> ObjectKey {
    ObjectKey::new("default", number.to_string())
}

/// Gives a Service the routes that fit. Returns the number of its bindings, and of its dropped endpoints.
fn set(table: &mut ServiceTable, number: usize, mut routes: Routes) -> (usize, usize) {
    table.limit_memory(&key(number), &mut routes);
    let counts = (routes.bindings.len(), routes.dropped_endpoints);
    table.set(&key(number), routes, &mut Changes::default());
    counts
}

/// A table in which the small Service 0 has all its routes, and the small Service 16 has none.
fn full_table() -> ServiceTable {
    let mut table = ServiceTable::new(PROCESS_MEMORY_BYTES);
    assert_eq!(set(&mut table, 0, small()), (1, 0));
    assert_eq!(set(&mut table, 1, large()), (28, 20));
    // Only the reserve is left.
    let headless = routes_with_pods(json!({"clusterIP": "None"}), 20);
    assert_eq!(set(&mut table, 2, headless), (0, 12));
    assert_eq!(set(&mut table, 3, small()), (1, 12));
    for number in 4..16 {
        set(&mut table, number, large());
    }
    assert_eq!(set(&mut table, 16, small()), (0, 20));
    table
}

/// Regression test: 1,000 Services with 100 ports and 20 endpoints took 2 GB on a node that may use 1.5 GB.
#[test]
fn all_services_together_take_a_limited_share_of_the_memory() {
    let mut table = full_table();
    assert_eq!(set(&mut table, 0, small()), (1, 0), "it keeps its share");
    let mut api = small();
    table.limit_memory(&ObjectKey::new("default", "kubernetes"), &mut api);
    assert_eq!(api.backend_count(), 8);
    assert!(!table.needs_tick());
}

#[test]
fn a_service_gets_all_its_routes_back_when_its_pods_have_restarted() {
    let mut table = full_table();
    set(&mut table, 0, routes_with_pods(json!({}), 0));
    assert_eq!(set(&mut table, 16, small()), (0, 20));
    assert_eq!(set(&mut table, 0, small()), (1, 0));
    assert!(!table.needs_tick());
}

/// Ticks until nothing is left to do, and returns the Services that each tick retries.
fn retries(table: &mut ServiceTable) -> Vec<Vec<ObjectKey>> {
    std::iter::from_fn(|| table.needs_tick().then(|| table.tick())).collect()
}

#[test]
fn memory_that_stays_unused_goes_to_other_services() {
    let mut table = full_table();
    for tick in 1..UNUSED_MEMORY_TICKS {
        let pod_count = 1 + (tick % 2) as u8;
        set(&mut table, 0, routes_with_pods(json!({}), pod_count));
        assert!(table.needs_tick());
        assert_eq!(table.tick(), []);
    }
    assert_ne!(table.tick(), []);
    assert_eq!(set(&mut table, 16, small()), (1, 12));
}

#[test]
fn waiting_services_are_retried_in_batches() {
    let mut table = full_table();
    set(&mut table, 0, Routes::default());
    let batches = retries(&mut table);
    // 13 of the 16 Services are large, and two of those fill a batch.
    assert_eq!((batches.len(), batches.concat().len()), (7, 16));
}

/// Regression test: the first ports took the memory of the others, which then had no routes.
#[test]
fn a_retry_takes_no_port_away() {
    let mut table = full_table();
    assert_eq!(set(&mut table, 4, large()), (16, 20));
}

#[test]
fn a_node_port_that_does_not_fit_keeps_endpoints_of_both_ip_families() {
    let mut table = ServiceTable::new(PROCESS_MEMORY_BYTES);
    set(&mut table, 0, large());
    let mut routes = small();
    let (mut binding, mut backends) = routes.bindings.pop_first().unwrap();
    binding.address = None;
    let ipv6 = (1..=20_u16).map(|last| ([0xfd42, 0, 0, 0, 0, 0, 0, last].into(), 8080));
    backends.endpoints.extend(ipv6);
    backends.sticky = true;
    routes.bindings.insert(binding, backends);
    table.limit_memory(&key(1), &mut routes);
    let kept = &routes.bindings[&binding];
    let ipv6 = kept
        .endpoints
        .iter()
        .filter(|(address, _)| address.is_ipv6());
    assert_eq!((kept.endpoints.len(), ipv6.count()), (8, 4));
    assert_eq!(kept.slot_count(), 2 * 64, "each family has its own slots");
}

/// A data plane that only remembers the newest backends of each binding.
#[derive(Default)]
struct RecordingDataPlane(RefCell<ServiceChanges>);

#[async_trait(?Send)]
impl DataPlane for RecordingDataPlane {
    async fn update_services(&self, changes: ServiceChanges) {
        self.0.borrow_mut().extend(changes);
    }
    async fn update_names(&self, _: NameChanges) {}
    async fn set_routes(&self, _: MachineRoutes) {}
    async fn set_policies(&self, _: Option<PodPolicies>) {}
    async fn wait_for_policies(&self) {}
    fn problems(&self) -> watch::Receiver<Problems> {
        NoDataPlane.problems()
    }
}

impl Handler<ServicesChanged> for WriteRecorder {
    type Result = ();
    fn handle(&mut self, _: ServicesChanged, _: &mut Self::Context) {}
}

/// Regression test: the proxy tried again only when an eighth of the memory had become free.
#[actix::test]
async fn the_deletion_of_one_service_gives_routes_to_one_that_waits() {
    tokio::time::pause();
    let mut store = Store::new();
    for number in 10..=30 {
        let service = json!({"spec": {"clusterIP": format!("10.43.0.{number}"), "ports": [{"port": number}]}});
        let slice = json!({"metadata": {"labels": {"kubernetes.io/service-name": format!("s{number}")}},
            "addressType": "IPv4", "ports": [{"port": 8080}], "endpoints": [{"addresses": ["10.42.1.2"]}]});
        for (kind, object) in [
            ("services", service),
            ("endpointslices.discovery.k8s.io", slice),
        ] {
            let key = format!("{kind}/default/s{number}");
            write(&mut store, &key, Some(&object.to_string()));
        }
    }
    let view_of = |store: &Store| Some(published(store, PeerId(1), Role::Follower));
    let (publisher, cluster_view) = watch::channel(view_of(&store));
    let (env, data_plane) = (
        env(&TestNet::default(), 1),
        Rc::<RecordingDataPlane>::default(),
    );
    let recorder = WriteRecorder(mpsc::unbounded_channel().0).start();
    let proxy = ServiceProxy::new(Dependencies {
        node: "n1".to_owned(),
        replica: Replica::new(cluster_view, env.workers),
        data_plane: data_plane.clone(),
        network: env.network,
        agent: recorder.clone().recipient(),
        submit: recorder.recipient(),
        clock: env.clock,
        entropy: env.entropy,
        process_memory_bytes: 280_000, // enough for 20 of the 21 Services
    });
    tokio::task::spawn_local(proxy.run());
    let has_port = |port| {
        data_plane
            .0
            .borrow()
            .keys()
            .any(|binding| binding.port == port)
    };
    eventually("routes for s29", || has_port(29)).await;
    assert!(!has_port(30));
    write(&mut store, "services/default/s10", None);
    publisher.send_replace(view_of(&store));
    eventually("routes for s30", || has_port(30)).await;
}

#[test]
fn one_namespace_cannot_take_the_routes_of_the_others() {
    let (mut table, mut routes) = (full_table(), small());
    table.limit_memory(&ObjectKey::new("shop", "web"), &mut routes);
    assert_eq!(routes.bindings.len(), 1);
    let keys = (0..100).map(key).chain([ObjectKey::new("shop", "web")]);
    assert_eq!(crate::services::table::in_turns(keys)[1].namespace, "shop");
}
