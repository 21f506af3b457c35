//! Measures a cluster of three machines: how soon all nodes apply a change of a Service, the CPU time per change, and
//! the nodes' memory use. The test only prints the results. Set the environment variable `KAGERO` to the path of an
//! optimised build.

#![allow(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "real sockets, threads and clocks are the point here"
)]

use std::fs::{self, File};
use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::fd::AsFd;
use std::thread;
use std::time::{Duration, Instant};

use futures::StreamExt;
use kagero::cli::access::Access;
use kagero::cli::client::{Client, Patch};
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use serde_json::json;

use super::{NODES, PODS, await_all_pods_answer, cluster_on, service, with_port_80};
use crate::fixtures::dev::{FORMATION_TIMEOUT, block_on, until};
use crate::fixtures::network_lab::{IMAGE, Lab, ROUTER, Setup};

const SERVICES: &str = "/api/v1/namespaces/default/services";
/// How often each measurement changes the Service's selector.
const CHANGE_COUNT: u32 = 200;
/// Time between two changes, so that each is handled separately.
const CHANGE_INTERVAL: Duration = Duration::from_millis(50);

/// Moves the calling thread into a machine's network namespace.
fn enter_namespace(lab: &Lab, machine: &str) {
    let namespace = File::open(lab.namespace(machine)).unwrap();
    move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network)).unwrap();
}

/// Points the Service `measured` at `pod-1` if `number` is even, otherwise at `pod-2`. Returns the selected
/// pod.
fn select_pod_for_change(api: &Client, number: u32) -> &'static str {
    let pod = PODS[number as usize % 2];
    let patch = json!({"spec": {"selector": {"name": pod}}});
    block_on(api.patch(&format!("{SERVICES}/measured"), Patch::Merge, &patch)).unwrap();
    pod
}

/// Sends requests from `machine` to `address` until `pod` answers.
fn request_until_pod_answers(lab: &Lab, machine: usize, address: &str, pod: &str) {
    enter_namespace(lab, &format!("n{machine}"));
    let started_at = Instant::now();
    let fetch_page = || {
        let mut server = TcpStream::connect(address)?;
        server.write_all(b"GET / HTTP/1.0\r\n\r\n")?;
        let mut page = String::new();
        server.read_to_string(&mut page).map(|_| page)
    };
    while !fetch_page().is_ok_and(|page| page.contains(pod)) {
        assert!(
            started_at.elapsed() < FORMATION_TIMEOUT,
            "{pod} never answers"
        );
        thread::sleep(Duration::from_millis(1));
    }
}

/// Prints how long it takes until all nodes send the Service's traffic to the newly selected pod.
fn measure_propagation(lab: &Lab, api: &Client, address: &str) {
    let mut times: Vec<_> = (0..CHANGE_COUNT)
        .map(|number| {
            thread::sleep(CHANGE_INTERVAL);
            let started_at = Instant::now();
            let pod = select_pod_for_change(api, number);
            thread::scope(|scope| {
                for machine in 1..=NODES {
                    scope.spawn(move || request_until_pod_answers(lab, machine, address, pod));
                }
            });
            started_at.elapsed()
        })
        .collect();
    times.sort();
    let [p50, p99] = [50, 99].map(|percent| times[times.len() * percent / 100 - 1]);
    println!(
        "from a client's write until no node sends to the old pod: p50 {p50:.1?}, p99 {p99:.1?}"
    );
}

/// The processor time that all threads of each node have used.
fn cpu_times(lab: &Lab) -> [Duration; NODES] {
    std::array::from_fn(|index| {
        let threads = fs::read_dir(format!("/proc/{}/task", lab.pid(index + 1))).unwrap();
        let nanoseconds = threads.filter_map(|thread| {
            let line = fs::read_to_string(thread.ok()?.path().join("schedstat")).ok()?;
            line.split(' ').next()?.parse::<u64>().ok()
        });
        Duration::from_nanos(nanoseconds.sum())
    })
}

fn measure_cpu_per_change(lab: &Lab, api: &Client) {
    let (started_at, before) = (Instant::now(), cpu_times(lab));
    for number in 0..CHANGE_COUNT {
        select_pod_for_change(api, number);
        thread::sleep(CHANGE_INTERVAL);
    }
    let after_changes = cpu_times(lab);
    thread::sleep(started_at.elapsed());
    let after_idling = cpu_times(lab);
    let leader = &block_on(api.get("/kagero/v1/status")).unwrap()["leader"];
    for index in 0..NODES {
        // Subtract the CPU time of the equally long idle period. The formula is `(after_changes - before) -
        // (after_idling - after_changes)`, reordered because a `Duration` cannot be negative.
        let cpu_time = (after_changes[index] + after_changes[index])
            .saturating_sub(before[index] + after_idling[index]);
        println!(
            "n{}: {:.2?} of processor time for each change",
            index + 1,
            cpu_time / CHANGE_COUNT
        );
    }
    println!("n1 got the requests, and {leader} leads");
}

/// Creates Services with three endpoints each, and waits until the last Service works on every node.
fn add_services(lab: &Lab, api: &Client, numbers: std::ops::RangeInclusive<usize>) {
    let last_service = format!("many-{}", numbers.end());
    let create = async |number| {
        let spec = json!({"selector": {"app": "web"}, "ports": [{"port": 80}]});
        api.post(SERVICES, &service(&format!("many-{number}"), spec))
            .await
            .unwrap();
    };
    block_on(futures::stream::iter(numbers).for_each_concurrent(4, create));
    for pod in PODS {
        until("the last Service answers", FORMATION_TIMEOUT, || {
            lab.http_get_from(pod, &last_service)
        });
    }
}

fn measure_memory_with_pods(lab: &Lab, api: &Client) {
    let container = json!({"name": "c", "image": IMAGE, "command": ["/bin/sleep", "1000"]});
    let spec = json!({"nodeName": "n2", "enableServiceLinks": false, "containers": [container]});
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"generateName": "idle-"}, "spec": spec});
    // Together with `pod-2`, the node then has 100 pods.
    for _ in 0..99 {
        block_on(api.post("/api/v1/namespaces/default/pods", &pod)).unwrap();
    }
    lab.kubectl(1, "wait pods --all --for condition=Ready --timeout 90s")
        .unwrap();
    // A node returns freed memory to the operating system only after some seconds.
    thread::sleep(Duration::from_secs(10));
    for node in 1..=NODES {
        let status = fs::read_to_string(format!("/proc/{}/status", lab.pid(node))).unwrap();
        let megabytes = |field: &str| {
            let line = status
                .lines()
                .find_map(|line| line.strip_prefix(field))
                .unwrap();
            line.trim_end_matches("kB").trim().parse::<u64>().unwrap() * 1024 / 1_000_000
        };
        let (resident, anonymous) = (megabytes("VmRSS:"), megabytes("RssAnon:"));
        println!("n{node}: {resident} MB, {anonymous} MB without file-backed pages");
    }
}

#[test]
#[ignore = "a benchmark: see tests/bench/README.md"]
fn figures_of_a_cluster() {
    let mut lab = Lab::new(NODES, Setup::IPV4);
    if let Ok(program) = std::env::var("KAGERO") {
        lab.program = program;
    }
    let lab = cluster_on(lab);
    lab.apply(&[service(
        "measured",
        json!({"selector": {"app": "web"}, "ports": [{"port": 80}]}),
    )]);
    await_all_pods_answer(&lab, "pod-1", "measured");
    let measured_service = lab.get(1, "service measured").unwrap();
    let address = with_port_80(measured_service["spec"]["clusterIP"].as_str().unwrap());
    let measure = || {
        enter_namespace(&lab, ROUTER);
        let api = Access::from_kubeconfig(&lab.kubeconfig())
            .unwrap()
            .client()
            .unwrap();
        println!("one Service");
        measure_propagation(&lab, &api, &address);
        println!("1,000 Services, and 100 pods on n2");
        add_services(&lab, &api, 2..=1_000);
        measure_memory_with_pods(&lab, &api);
        println!("10,000 Services");
        add_services(&lab, &api, 1_001..=10_000);
        measure_propagation(&lab, &api, &address);
        measure_cpu_per_change(&lab, &api);
    };
    thread::scope(|scope| scope.spawn(measure).join().unwrap());
}
