//! Benchmarks of the pod network. They check nothing. Run them on an idle machine, as `tests/bench/README.md` describes.

#![allow(clippy::unwrap_used, reason = "all of this is test code")]
#![allow(
    clippy::disallowed_methods,
    clippy::disallowed_types,
    reason = "it measures real time and real sockets"
)]

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::time::{Duration, Instant};

use super::lab::Machine;
use super::overlay::Node;
use crate::{Backends, Binding, HostPort, Protocol, Services};

const POD_COUNT: usize = 100;
const SERVICE_COUNT: u32 = 10_000;
const CHANGE_COUNT: usize = 1_000;
const CONNECTION_COUNT: usize = 2_000;

/// Runs `work` once, and prints its duration divided by `count`, the number of operations in `work`.
fn print_mean_time(label: &str, count: usize, work: impl FnOnce()) {
    let started_at = Instant::now();
    work();
    println!("{label}: {:?}", started_at.elapsed() / count as u32);
}

/// The median time to connect and read an answer.
fn median_latency(client: &Machine, server: &str) -> Duration {
    let connect = || {
        let started_at = Instant::now();
        client.ask(server).unwrap();
        started_at.elapsed()
    };
    let mut times: Vec<_> = (0..CONNECTION_COUNT).map(|_| connect()).collect();
    times.sort();
    times[CONNECTION_COUNT / 2]
}

/// Measures how many gigabytes per second a server can send to a client.
fn throughput(
    client: &Machine,
    server: &Machine,
    listen_address: &str,
    server_address: &str,
) -> f64 {
    const BYTES: usize = 2_000_000_000;
    let listener = server.run(|| TcpListener::bind(listen_address)).unwrap();
    let sender = std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        let buffer = vec![0; 256 * 1024];
        (0..BYTES / buffer.len()).for_each(|_| stream.write_all(&buffer).unwrap());
    });
    let mut stream = client.run(|| TcpStream::connect(server_address)).unwrap();
    let started_at = Instant::now();
    let mut buffer = vec![0; 256 * 1024];
    while stream.read(&mut buffer).unwrap() > 0 {}
    let seconds = started_at.elapsed().as_secs_f64();
    sender.join().unwrap();
    BYTES as f64 / 1e9 / seconds
}

/// The best of several measurements, because other load on the machine can only lower the result.
fn best_of_five(mut measure: impl FnMut() -> f64) -> f64 {
    (0..5).map(|_| measure()).fold(0.0, f64::max)
}

#[test]
#[ignore = "a benchmark, not a test"]
fn figures_of_throughput() {
    let (remote_node, local_node) = Node::pair();
    let gateway = local_node.network.gateway();
    let services = local_node
        .machine
        .run(|| Services::open("10.43.0.0/16".parse().unwrap(), gateway));
    let (local_pod, remote_pod) = (Machine::new(), &remote_node.pod);
    local_node
        .network
        .attach(&local_pod.path(), "local", None)
        .unwrap();
    let service = BTreeMap::from([(
        service_binding(7),
        Backends {
            endpoints: [([10, 42, 2, 2].into(), 80)].into(),
            sticky: false,
        },
    )]);
    services.unwrap().replace(&service).unwrap();
    let measure_throughput = |client, server, listen_address, server_address| {
        best_of_five(|| throughput(client, server, listen_address, server_address))
    };
    println!(
        "pod to pod on a node: {:.1} GB/s",
        measure_throughput(&local_pod, &local_node.pod, "0.0.0.0:80", "10.42.2.2:80")
    );
    println!(
        "the same through a Service: {:.1} GB/s",
        measure_throughput(&local_pod, &local_node.pod, "0.0.0.0:80", "10.43.0.7:80")
    );
    println!(
        "machine to machine: {:.1} GB/s",
        measure_throughput(
            &remote_node.machine,
            &local_node.machine,
            "0.0.0.0:81",
            "198.51.100.2:81"
        )
    );
    println!(
        "pod to pod through the overlay: {:.1} GB/s",
        measure_throughput(remote_pod, &local_node.pod, "0.0.0.0:80", "10.42.2.2:80")
    );
}

/// Port 80 of the Service whose ClusterIP is 10.43.0.0 plus `number`.
fn service_binding(number: u32) -> Binding {
    Binding {
        address: Some((0x0a2b_0000 + number).to_be_bytes().into()),
        protocol: Protocol::Tcp,
        port: 80,
    }
}

fn backends(last_octets: &[u8]) -> Backends {
    Backends {
        endpoints: last_octets
            .iter()
            .map(|last| ([10, 42, 1, *last].into(), 80))
            .collect(),
        sticky: false,
    }
}

fn measure_services(services: &mut Services, client: &Machine) {
    let all_services: BTreeMap<_, _> = (0..SERVICE_COUNT)
        .map(|number| (service_binding(number), backends(&[2, 3])))
        .collect();
    print_mean_time("load 10,000 Services of two endpoints", 1, || {
        services.replace(&all_services).unwrap();
    });
    print_mean_time("change an endpoint of one of them", CHANGE_COUNT, || {
        for change in 0..CHANGE_COUNT {
            let new_backends = backends(&[2, 3 + (change % 2) as u8]);
            services
                .update(&BTreeMap::from([(service_binding(7), new_backends)]))
                .unwrap();
        }
    });
    services
        .update(&BTreeMap::from([(service_binding(7), backends(&[2]))]))
        .unwrap();
    println!(
        "connect and ask, directly: {:?}",
        median_latency(client, "10.42.1.2:80")
    );
    println!(
        "the same through a Service: {:?}",
        median_latency(client, "10.43.0.7:80")
    );
}

/// Measures how long it takes to attach and detach pods, to publish host ports, and to change Services.
#[test]
#[ignore = "a benchmark, not a test"]
fn figures() {
    let (node, _outside) = Machine::node_and_outside();
    let network = node.open_network("10.42.1.0/24", "a");
    let pods: Vec<_> = (0..POD_COUNT).map(|_| Machine::new()).collect();
    let name = |pod: usize| format!("pod-{pod}");
    print_mean_time("attach a pod", POD_COUNT, || {
        for (pod, machine) in pods.iter().enumerate() {
            network.attach(&machine.path(), &name(pod), None).unwrap();
        }
    });
    print_mean_time("publish a host port", POD_COUNT, || {
        for pod in 0..POD_COUNT {
            let host = Binding {
                address: None,
                protocol: Protocol::Tcp,
                port: 20_000 + pod as u16,
            };
            network
                .publish(&name(pod), &[HostPort { host, pod_port: 80 }])
                .unwrap();
        }
    });
    pods[0].serve("0.0.0.0:80", "server");
    let services = node.run(|| Services::open("10.43.0.0/16".parse().unwrap(), network.gateway()));
    measure_services(&mut services.unwrap(), &pods[1]);
    print_mean_time("detach a pod", 1, || network.detach(&name(0)).unwrap());
    print_mean_time("detach all others, a thread each", 1, || {
        std::thread::scope(|scope| {
            for pod in 1..POD_COUNT {
                let network = &network;
                scope.spawn(move || network.detach(&name(pod)).unwrap());
            }
        });
    });
}
