//! Counts the allocations of the most frequent requests, so that repeated parses and copies cannot creep in. Unlike a
//! time, a count is the same on a busy machine.
//!
//! A client's request passes the HTTP application, the planner and the store, all on one thread. TLS, tokens and Raft are
//! left out. Each ceiling is about a tenth above the count.

use actix_rt::{System, SystemRunner};
use actix_web::test::{TestRequest, init_service};
use kagero::actors::protocol::messages::Submit;
use kagero::actors::protocol::registration::patch_pod_status;
use kagero::env::worker_threads::WorkerThreads;
use kagero::http::{State, app};
use kagero::resource::ObjectKey;
use kagero_test_support::client::{Api, CONFIG_MAPS, config_map, post, send};
use kagero_test_support::{Backend, state};
use serde_json::{Value, json};

const PODS: &str = "/api/v1/namespaces/default/pods";
/// The lowest count of this many requests is taken, because the first fills caches, and others make a table grow.
const REPEATS: usize = 8;

async fn start() -> (actix::Addr<Backend>, impl Api) {
    let backend = Backend::start_new();
    let state = State {
        workers: WorkerThreads::none(),
        ..state(&backend)
    };
    let api = init_service(app(state)).await;
    let namespace = json!({"metadata": {"name": "default"}});
    assert_eq!(post(&api, "/api/v1/namespaces", &namespace).await.code, 201);
    (backend, api)
}

/// Counts the allocations of the future that `prepare` makes from a number.
fn count<F: Future<Output = ()>>(system: &SystemRunner, prepare: impl Fn(usize) -> F) -> u64 {
    let measure = |work| allocation_counter::measure(|| system.block_on(work)).count_total;
    (0..REPEATS).map(prepare).map(measure).min().unwrap()
}

fn pod(name: &str, variables: usize) -> Value {
    let variable = |index| json!({"name": format!("V{index}"), "value": "x"});
    json!({"metadata": {"name": name}, "spec": {"containers": [{
        "name": "app",
        "image": "app:1",
        "env": (0..variables).map(variable).collect::<Value>(),
        "ports": [{"containerPort": 80}],
        "resources": {"requests": {"cpu": "1m", "memory": "1Mi"}},
        "readinessProbe": {"httpGet": {"port": 80}},
    }]}})
}

fn create_config_map(name: &str) -> TestRequest {
    TestRequest::post()
        .uri(CONFIG_MAPS)
        .set_json(config_map(name, &json!({})))
}

fn get_config_map(name: &str) -> TestRequest {
    TestRequest::get().uri(&format!("{CONFIG_MAPS}/{name}"))
}

fn apply_config_map(name: &str) -> TestRequest {
    let name = format!("applied-{name}");
    TestRequest::patch()
        .uri(&format!("{CONFIG_MAPS}/{name}?fieldManager=test"))
        .insert_header(("content-type", "application/apply-patch+yaml"))
        .set_payload(config_map(&name, &json!({})).to_string())
}

fn create_pod(name: &str) -> TestRequest {
    TestRequest::post().uri(PODS).set_json(pod(name, 8))
}

#[test]
fn the_requests_of_clients_allocate_little() {
    let system = System::new();
    let (_backend, api) = &system.block_on(start());
    let count_of = |request: fn(&str) -> TestRequest, code: u16| {
        count(&system, |number| {
            let request = request(&format!("n{number}"));
            async move { assert_eq!(send(api, request).await.code, code) }
        })
    };
    let rows = [
        ("create", count_of(create_config_map, 201), 125),
        ("get", count_of(get_config_map, 200), 37),
        ("apply", count_of(apply_config_map, 201), 205),
        ("pod create", count_of(create_pod, 201), 535),
    ];
    println!("allocations and their ceilings: {rows:?}");
    for (what, count, ceiling) in rows {
        assert!(count <= ceiling, "{what}: {count} allocations");
    }
}

#[test]
fn a_nodes_status_update_allocates_little_whatever_the_size_of_the_spec() {
    let system = System::new();
    let (backend, api) = &system.block_on(start());
    for variables in [1, 500] {
        let name = format!("p{variables}");
        let created = system
            .block_on(post(api, PODS, &pod(&name, variables)))
            .json();
        let uid = created["metadata"]["uid"].as_str().unwrap();
        let count = count(&system, |restarts| {
            let time = "2026-01-01T00:00:00Z";
            let conditions = ["Initialized", "ContainersReady", "Ready"]
                .map(|name| json!({"type": name, "status": "True", "lastTransitionTime": time}));
            let container = json!({"name": "app", "image": "app:1", "imageID": "", "ready": true,
                "restartCount": restarts, "state": {"running": {"startedAt": time}}});
            let status = json!({"phase": "Running", "podIP": "10.1.0.1", "podIPs": [{"ip": "10.1.0.1"}],
                "conditions": conditions, "containerStatuses": [container]});
            let key = ObjectKey::new("default", &*name);
            async move {
                let write = Submit(vec![patch_pod_status(&key, uid, status)]);
                let reply = backend.send(write).await.unwrap().remove(0);
                assert_eq!(reply.unwrap().code, 200);
            }
        });
        println!("{variables} variables: {count} allocations");
        assert!(count <= 162, "{variables} variables: {count} allocations");
    }
}
