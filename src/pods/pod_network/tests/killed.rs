//! A process may be killed at any point. The next process must find everything that the killed process left behind.

#![allow(clippy::unwrap_used, reason = "all of this is test code")]
#![allow(
    clippy::disallowed_methods,
    reason = "the test kills a process after a delay in real time"
)]

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use super::lab::Machine;
use crate::{Binding, HostPort, PodNetwork, Protocol};

const VICTIM_TEST: &str = "tests::killed::victim";
/// The environment variable that passes the paths of the pods' namespaces to the `victim` process.
const PODS_VARIABLE: &str = "KAGERO_TEST_PODS";
/// How many times the test starts and kills a process.
const ROUNDS: u64 = 15;

/// Attaches pods, publishes their ports and detaches them, in a loop, until this process is killed.
#[test]
#[ignore = "the test below runs it as a process of its own"]
fn victim() {
    let Some(pods) = std::env::var_os(PODS_VARIABLE) else {
        return;
    };
    let pods: Vec<_> = std::env::split_paths(&pods).collect();
    let network =
        PodNetwork::open("10.42.1.0/24".parse().unwrap(), "a", crate::IpFamily::V4).unwrap();
    loop {
        attach_and_detach_all(&network, &pods);
    }
}

fn attach_and_detach_all(network: &PodNetwork, pods: &[PathBuf]) {
    let name = |pod: usize| pod.to_string();
    for (pod, namespace) in pods.iter().enumerate() {
        network.attach(namespace, &name(pod), None).unwrap();
        let host = Binding {
            address: None,
            protocol: Protocol::Tcp,
            port: 8000 + pod as u16,
        };
        network
            .publish(&name(pod), &[HostPort { host, pod_port: 80 }])
            .unwrap();
    }
    for pod in 0..pods.len() {
        network.detach(&name(pod)).unwrap();
    }
}

#[test]
fn a_new_process_finds_everything_that_a_killed_process_left() {
    let (node, outside) = Machine::node_and_outside();
    let pods: Vec<_> = (0..3).map(|_| Machine::new()).collect();
    let paths: Vec<_> = pods.iter().map(Machine::path).collect();
    pods[0].serve("0.0.0.0:80", "pod");
    let mut recovered_pod_count = 0;
    for round in 0..ROUNDS {
        let start = || {
            let mut command = Command::new(std::env::current_exe().unwrap());
            command
                .args([VICTIM_TEST, "--exact", "--ignored"])
                .env(PODS_VARIABLE, std::env::join_paths(&paths).unwrap());
            command.stdout(std::process::Stdio::null()).spawn().unwrap()
        };
        let mut victim = node.run(start);
        // A different delay in each round kills the process at a different point.
        std::thread::sleep(Duration::from_millis(5 + 14 * round));
        victim.kill().unwrap();
        victim.wait().unwrap();

        let network = node.open_network("10.42.1.0/24", "a");
        let recovered_pods = network.pods();
        recovered_pod_count += recovered_pods.len();
        // The names of pod devices begin with `kgp`.
        let device_count = node.sh("ip -o link").matches("kgp").count();
        assert_eq!(
            device_count,
            recovered_pods.len(),
            "round {round}: {recovered_pods:?}"
        );
        // Attaching and publishing must work, even if the kill interrupted one of these operations.
        let address = network.attach(&paths[0], "0", None).unwrap();
        assert_eq!(
            node.ask(&format!("{address}:80")).unwrap(),
            "pod saw 10.42.1.1",
            "round {round}"
        );
        let host = Binding {
            address: None,
            protocol: Protocol::Tcp,
            port: 8000,
        };
        network
            .publish("0", &[HostPort { host, pod_port: 80 }])
            .unwrap();
        assert_eq!(
            outside.ask("198.51.100.1:8000").unwrap(),
            "pod saw 198.51.100.2",
            "round {round}"
        );
        for pod in network.pods().keys() {
            network.detach(pod).unwrap();
        }
        // The map `ports` lists host ports, and the set `itself` lists pod addresses.
        let leftovers = node.sh(
            "ip -o link; ip route show type unicast; nft list map ip kagero-a ports; nft list set ip kagero-a itself",
        );
        assert!(
            !leftovers.contains("kgp") && !leftovers.contains("10.42.1."),
            "round {round}: {leftovers}"
        );
    }
    assert!(
        recovered_pod_count > 0,
        "no process was killed while it had a pod"
    );
}
