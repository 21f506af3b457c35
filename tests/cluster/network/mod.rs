//! Tests pods, Services and DNS with real requests, on machines that have their own network namespaces. Needs root.
//!
//! A `Lab` is a set of such machines, numbered from 1 and connected by a router. `lab.get(1, …)` and `lab.kubectl(1,
//! …)` use the API of machine 1. `lab.run_in(pod, …)` runs a script in a pod.
//!
//! Many checks share a cluster, because starting a cluster takes most of the time. Faster tests check how the kernel
//! applies the packet rules (`src/pods/pod_network/tests`), and which rules are generated (`src/node/local_pods/services`).

mod families;
mod figures;
mod ingress;
mod machine_problems;
mod pods;
mod traffic;
mod workloads;

use std::collections::BTreeSet;
use std::net::SocketAddr;

use serde_json::{Value, json};

use crate::fixtures::dev::{FORMATION_TIMEOUT, STEP_TIMEOUT, until};
use crate::fixtures::network_lab::{IMAGE, Lab, ROUTER, Setup, udp_request_command};

const NODES: usize = 3;
const PODS: [&str; NODES] = ["pod-1", "pod-2", "pod-3"];

/// Waits until all nodes are ready, and returns the `podCIDRs` of each node.
fn wait_for_pod_cidrs(lab: &Lab) -> Vec<Value> {
    until("all nodes are ready", FORMATION_TIMEOUT, || {
        let nodes = lab.get(1, "nodes")?;
        let is_ready = |node: &&Value| {
            let conditions = node["status"]["conditions"].as_array();
            let mut conditions = conditions.into_iter().flatten();
            conditions.any(|item| item["type"] == "Ready" && item["status"] == "True")
        };
        let nodes = nodes["items"].as_array().unwrap();
        let ready_nodes = nodes.iter().filter(is_ready);
        let ranges: Vec<Value> = ready_nodes
            .filter_map(|node| node["spec"].get("podCIDRs").cloned())
            .collect();
        (ranges.len() == NODES)
            .then_some(ranges)
            .ok_or_else(|| format!("{nodes:?}"))
    })
}

/// A cluster with a pod on each machine.
fn cluster(setup: Setup) -> Lab {
    cluster_on(Lab::new(NODES, setup))
}

/// Like [`cluster`], but uses the machines of an existing lab. Each pod has the labels `app=web` and `name=<pod name>`.
fn cluster_on(mut lab: Lab) -> Lab {
    (1..=NODES).for_each(|number| lab.start(number));
    wait_for_pod_cidrs(&lab);
    for (name, number) in PODS.into_iter().zip(1..) {
        let dns_fields = json!({"hostname": name, "subdomain": "peers"});
        lab.start_pod(
            name,
            number,
            &json!({"app": "web", "name": name}),
            &dns_fields,
        );
    }
    lab
}

/// The field `ip` of each item of a list.
fn ips(list: &Value) -> Vec<String> {
    let items = list.as_array().into_iter().flatten();
    items
        .map(|item| item["ip"].as_str().unwrap().to_owned())
        .collect()
}

/// All addresses of a pod.
fn addresses(lab: &Lab, pod: &str) -> Vec<String> {
    ips(&lab.get(1, &format!("pod {pod}")).unwrap()["status"]["podIPs"])
}

/// Formats an IP address with port 80, for use in a URL.
fn with_port_80(address: &str) -> String {
    SocketAddr::new(address.parse().unwrap(), 80).to_string()
}

/// Generates one test from several checks that share a cluster. After the checks come a colon, the test's name, and the
/// expression that starts the cluster.
#[macro_export]
macro_rules! in_one_cluster {
    ($($check:ident)+: $test:ident $start:expr;) => {
        #[test]
        fn $test() {
            let lab = $start;
            $($check(&lab);)+
        }
    };
}

/// Every pod, including one on the host's network, sends a request to every address of every pod.
fn assert_all_pods_connect(lab: &Lab) {
    let requests_to = |address: String| {
        format!(
            "curl -sS -m 5 http://{}/\n{}\n",
            with_port_80(&address),
            udp_request_command(&address)
        )
    };
    let all_addresses = PODS.into_iter().flat_map(|pod| addresses(lab, pod));
    let script: String = all_addresses.map(requests_to).collect();
    for from in PODS.into_iter().chain(["host"]) {
        let printed = until("all answer", STEP_TIMEOUT, || lab.run_in(from, &script));
        let printed: Vec<_> = printed.lines().collect();
        // Each pod answers with its name, over HTTP and over UDP in each address family.
        let expected = PODS
            .into_iter()
            .flat_map(|pod| vec![pod; 2 * lab.setup.pod_families.len()]);
        assert_eq!(printed, expected.collect::<Vec<_>>(), "{from}");
    }
}

/// Starts the pod `host` with `hostNetwork: true` on machine 1.
fn start_host_network_pod(lab: &Lab) {
    let container = json!({"name": "c", "image": IMAGE, "command": ["/bin/sleep", "1000"]});
    let spec = json!({"hostNetwork": true, "containers": [container]});
    lab.start_pod("host", 1, &json!({}), &spec);
    let host_addresses = lab
        .setup
        .machine_families
        .iter()
        .map(|family| family.machine_address(1, 0).ip().to_string());
    assert_eq!(addresses(lab, "host"), host_addresses.collect::<Vec<_>>());
}

/// Pods reach each other, even while a node's process is stopped and after it has restarted.
fn pods_reach_each_other(lab: &mut Lab) {
    let pod_cidrs = wait_for_pod_cidrs(lab);
    let pods = PODS.map(|pod| addresses(lab, pod));
    for (pod, ranges) in pods.iter().zip(&pod_cidrs) {
        assert_eq!(pod.len(), lab.setup.pod_families.len(), "{pod:?}");
        for (address, range) in pod.iter().zip(ranges.as_array().unwrap()) {
            let range = range.as_str().unwrap();
            let network = range.strip_suffix("0/24").or(range.strip_suffix("/64"));
            assert!(
                address.starts_with(network.unwrap()),
                "{address} in {range}"
            );
        }
    }
    start_host_network_pod(lab);
    assert_all_pods_connect(lab);

    lab.kill(3);
    let answer = lab.http_get_from("pod-1", &with_port_80(&pods[2][0]));
    assert_eq!(
        answer.unwrap(),
        "pod-3",
        "a pod should keep running after its node's process is killed"
    );
    let old_annotations = lab.get(1, "node n3").unwrap()["metadata"]["annotations"].clone();
    lab.start(3);
    // A new process of the node changes the Node's annotations.
    until("n3 is back", FORMATION_TIMEOUT, || {
        let annotations = lab.get(1, "node n3")?["metadata"]["annotations"].clone();
        (annotations != old_annotations)
            .then_some(())
            .ok_or_else(|| annotations.to_string())
    });
    assert_eq!(wait_for_pod_cidrs(lab), pod_cidrs);
    let pod_status = lab.get(3, "pod pod-3").unwrap()["status"].clone();
    assert_eq!(pod_status["podIP"], pods[2][0].as_str());
    assert_eq!(ips(&pod_status["podIPs"]), pods[2]);
    assert_eq!(pod_status["containerStatuses"][0]["restartCount"], 0);
    assert_all_pods_connect(lab);
    assert_eq!(
        lab.dropped_packets(),
        0,
        "every packet must have its machine's source address"
    );
}

fn service(name: &str, spec: Value) -> Value {
    json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec})
}

/// Sends twenty requests to this address and returns the pods that answered. `from` names the client: a pod, or
/// `ROUTER` for a client outside of the cluster.
fn responding_pods(lab: &Lab, from: &str, address: &str) -> BTreeSet<String> {
    let script = format!("curl -sS -m 5 --fail-early 'http://{address}/[1-20]'");
    let printed = until(
        &format!("{address} answers {from}"),
        STEP_TIMEOUT,
        || match from {
            ROUTER => lab.try_run_on(ROUTER, &script),
            pod => lab.run_in(pod, &script),
        },
    );
    printed.lines().map(str::to_owned).collect()
}

/// Waits until these pods answer, and no others.
fn await_only_responders(lab: &Lab, from: &str, address: &str, pods: &[&str]) {
    until(
        &format!("{pods:?} answer {from} at {address}"),
        STEP_TIMEOUT,
        || {
            let found = responding_pods(lab, from, address);
            found
                .iter()
                .eq(pods)
                .then_some(())
                .ok_or_else(|| format!("{found:?}"))
        },
    );
}

/// Waits until an Event of this object contains the text.
fn await_event(lab: &Lab, object: &str, text: &str) {
    until(&format!("an Event says {text:?}"), STEP_TIMEOUT, || {
        check_event(lab, object, text)
    });
}

/// Succeeds if an Event of this object contains the text. The error lists all Events of the object.
fn check_event(lab: &Lab, object: &str, text: &str) -> Result<(), String> {
    let events = lab.kubectl(
        1,
        &format!("get events --field-selector involvedObject.name={object}"),
    )?;
    events.contains(text).then_some(()).ok_or(events)
}

/// Waits until each pod has answered. Waiting is needed because a node on a busy machine may miss heartbeats. The
/// other nodes then send no connections to that node's pods for some time.
fn await_all_pods_answer(lab: &Lab, from: &str, address: &str) {
    await_only_responders(lab, from, address, &PODS);
}

fn all_pod_names() -> BTreeSet<String> {
    PODS.map(str::to_owned).into()
}

/// A pod can resolve a Service by each shortened form of its name, and finds its SRV record.
///
/// Conformance: `dns-partial-names`.
fn a_service_resolves_by_its_short_names(lab: &Lab) {
    for name in [
        "web",
        "web.default",
        "web.default.svc",
        "web.default.svc.cluster.local",
    ] {
        await_all_pods_answer(lab, "pod-1", name);
    }
    let name = "_http._tcp.web.default.svc.cluster.local";
    let printed = lab.run_in("pod-1", &format!("nslookup -type=srv {name}"));
    let printed = printed.unwrap();
    assert!(
        printed.contains("80 web.default.svc.cluster.local"),
        "{printed}"
    );
}

/// A pod with `hostname` and `subdomain` has a DNS name, and this name is in the pod's `/etc/hosts`.
///
/// Conformance: `dns-pod-hostname`, `dns-pod-subdomain`, `dns-etc-hosts`.
fn a_pod_with_hostname_and_subdomain_has_a_dns_name(lab: &Lab) {
    for pod in PODS {
        for name in [
            format!("{pod}.peers"),
            format!("{pod}.peers.default.svc.cluster.local"),
        ] {
            assert_eq!(lab.http_get_from("pod-1", &name).unwrap(), pod);
        }
        let hosts = lab.run_in(pod, "cat /etc/hosts").unwrap();
        let hosts_entry = format!("{pod}.peers.default.svc.cluster.local\t{pod}");
        assert!(hosts.contains(&hosts_entry), "{hosts}");
    }
}

/// Conformance: `dns-cluster`.
fn cluster_names_resolve_in_the_same_way_over_udp_and_tcp(lab: &Lab) {
    let name = "kubernetes.default.svc.cluster.local";
    let printed = lab.run_in("pod-1", &format!("nslookup {name}")).unwrap();
    assert!(printed.contains("10.43.0.1"), "{printed}");
    // This script sends a DNS query over TCP, and prints the address at the end of the answer.
    let perl_script = r#"
        my $name = join "", map { chr(length) . $_ } qw(kubernetes default svc cluster local);
        my $query = pack("n6", 7, 256, 1, 0, 0, 0) . "$name\0" . pack("n2", 1, 1);
        my $server = IO::Socket::INET->new(PeerAddr => $ARGV[0], PeerPort => 53) or die $!;
        alarm 3;
        print $server pack("n", length $query), $query;
        sysread $server, my $answer, 999;
        print join ".", unpack("C4", substr $answer, -4)"#;
    let server = "$(sed -n 's/nameserver //p' /etc/resolv.conf)";
    let script = format!("perl -MIO::Socket::INET -e '{perl_script}' {server}");
    assert_eq!(lab.run_in("pod-1", &script).unwrap(), "10.43.0.1");
}

/// The port of the Service `web` on each node.
fn node_port(lab: &Lab) -> String {
    lab.get(1, "service web").unwrap()["spec"]["ports"][0]["nodePort"].to_string()
}

/// The DNS records of this type for `<name>.default.svc.cluster.local`, as nslookup prints them.
fn dns_records(lab: &Lab, record_type: &str, name: &str) -> String {
    let fqdn = format!("{name}.default.svc.cluster.local");
    until("there are records", STEP_TIMEOUT, || {
        lab.run_in("pod-1", &format!("nslookup -type={record_type} {fqdn}"))
    })
}

/// Conformance: `dns-services`.
fn headless_and_ordinary_services_have_dns_records(lab: &Lab) {
    let pods = lab.get(1, "pods -l app=web").unwrap();
    let pods = pods["items"].as_array().unwrap().iter();
    let pods = pods.map(|pod| pod["status"]["podIP"].as_str().unwrap().to_owned());
    let address = lab.get(1, "service web").unwrap()["spec"]["clusterIP"].clone();
    let address = address.as_str().unwrap();
    for (name, addresses) in [("peers", pods.collect()), ("web", vec![address.to_owned()])] {
        let printed = dns_records(lab, "a", name);
        for address in &addresses {
            assert!(printed.contains(address), "{name}: {printed}");
        }
        let printed = dns_records(lab, "srv", &format!("_http._tcp.{name}"));
        assert_eq!(
            printed.matches(" 80 ").count(),
            addresses.len(),
            "{name}: {printed}"
        );
    }
    let printed = lab.run_in("pod-1", &format!("nslookup {address}")).unwrap();
    assert!(
        printed.contains("web.default.svc.cluster.local"),
        "{printed}"
    );
}

/// An ExternalName Service has a CNAME record that follows the Service's changes. After its type changes to ClusterIP,
/// the Service gets an A record.
///
/// Conformance: `dns-externalname`.
fn an_external_name_service_has_a_cname_record(lab: &Lab) {
    let alias = json!({"type": "ExternalName", "externalName": "web.default.svc.cluster.local"});
    lab.apply(&[service("alias", alias)]);
    await_all_pods_answer(lab, "pod-1", "alias");
    let await_record = |record_type: &str, expected: &str| {
        until("the record is updated", STEP_TIMEOUT, || {
            let printed = dns_records(lab, record_type, "alias");
            printed.contains(expected).then_some(()).ok_or(printed)
        });
    };
    await_record("cname", "canonical name = web.default.svc.cluster.local");
    let patch = |spec: Value| {
        let patch = json!({ "spec": spec }).to_string();
        lab.kubectl_args(&["patch", "service", "alias", "-p", &patch])
            .unwrap();
    };
    patch(json!({"externalName": "other.example.com"}));
    await_record("cname", "canonical name = other.example.com");
    patch(json!({"type": "ClusterIP", "externalName": null, "ports": [{"port": 80}]}));
    let address = lab.get(1, "service alias").unwrap()["spec"]["clusterIP"].clone();
    await_record("a", address.as_str().unwrap());
}

/// Conformance: `pod-to-pod-http`, `pod-to-pod-udp`, `node-to-pod-http`, `node-to-pod-udp`.
fn pods_and_nodes_reach_every_pod_over_http_and_udp(lab: &Lab) {
    start_host_network_pod(lab);
    assert_all_pods_connect(lab);
}

/// A NodePort Service answers at its name, at its ClusterIP, and at its port on every node.
///
/// Conformance: `service-nodeport`.
fn a_node_port_service_answers_on_every_node(lab: &Lab) {
    let port = node_port(lab);
    let address = lab.get(1, "service web").unwrap()["spec"]["clusterIP"].clone();
    for cluster_address in ["web", address.as_str().unwrap()] {
        await_all_pods_answer(lab, "pod-1", cluster_address);
    }
    for number in 1..=NODES {
        for from in ["pod-1", ROUTER] {
            await_all_pods_answer(lab, from, &format!("10.77.{number}.2:{port}"));
        }
    }
}

/// Session affinity can be switched on and off, both for the ClusterIP and for the node port.
///
/// Conformance: `service-affinity-switch-clusterip`, `service-affinity-switch-nodeport`.
fn session_affinity_can_be_switched_on_and_off(lab: &Lab) {
    let port = node_port(lab);
    for (affinity, count) in [("ClientIP", 1), ("None", NODES)] {
        let patch = json!({"spec": {"sessionAffinity": affinity}});
        lab.kubectl(1, &format!("patch service web -p {patch}"))
            .unwrap();
        for address in ["web", &format!("10.77.2.2:{port}")] {
            until("the affinity is in force", STEP_TIMEOUT, || {
                let found = responding_pods(lab, "pod-1", address);
                (found.len() == count)
                    .then_some(())
                    .ok_or_else(|| format!("{found:?}"))
            });
        }
    }
}

/// Creates 100 Services; each must get its endpoints soon.
///
/// Conformance: `service-endpoint-latency`.
fn new_services_get_their_endpoints_soon(lab: &Lab) {
    let spec = json!({"selector": {"app": "web"}, "ports": [{"port": 80}]});
    let services = (0..100).map(|number| service(&format!("many-{number}"), spec.clone()));
    lab.apply(&services.collect::<Vec<_>>());
    until("all have endpoints", STEP_TIMEOUT, || {
        let slices = lab.get(1, "endpointslices")?;
        let slices = slices["items"].as_array().unwrap().iter();
        let complete = slices.filter(|slice| {
            let name = slice["metadata"]["name"].as_str().unwrap();
            let endpoints = slice["endpoints"].as_array();
            name.starts_with("many-") && endpoints.is_some_and(|all| all.len() == NODES)
        });
        let complete = complete.count();
        (complete == 100)
            .then_some(())
            .ok_or_else(|| format!("only {complete}"))
    });
    await_all_pods_answer(lab, "pod-3", "many-99");
}

/// A cluster with three pods and Services that select them.
fn cluster_with_services() -> Lab {
    let lab = cluster(Setup::IPV4);
    let selector = json!({"app": "web"});
    let http_port = json!({"name": "http", "port": 80});
    let ports = json!([http_port, {"name": "udp", "port": 80, "protocol": "UDP"}]);
    let node_port_spec = json!({"type": "NodePort", "selector": selector, "ports": ports});
    let headless = json!({"clusterIP": "None", "selector": selector, "ports": [http_port]});
    lab.apply(&[service("web", node_port_spec), service("peers", headless)]);
    lab
}

/// A Service stops sending requests to pods that are deleted or no longer match its selector.
fn a_service_stops_using_removed_pods(lab: &Lab) {
    let udp_reply = lab.run_in("pod-1", &udp_request_command("web")).unwrap();
    assert!(all_pod_names().contains(udp_reply.trim()), "{udp_reply}");
    lab.kubectl(1, "delete pod pod-1 pod-2 --now").unwrap();
    assert_eq!(
        responding_pods(lab, "pod-3", "web"),
        ["pod-3".to_owned()].into()
    );
    lab.kubectl(1, "label pod pod-3 app=other --overwrite")
        .unwrap();
    until("nobody answers", STEP_TIMEOUT, || {
        match lab.http_get_from("pod-3", "web") {
            // This message means that the connection was refused. A timeout has a different message.
            Err(error) if error.contains("Couldn't connect") => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
}

in_one_cluster! {
    cluster_names_resolve_in_the_same_way_over_udp_and_tcp
    a_service_resolves_by_its_short_names
    headless_and_ordinary_services_have_dns_records
    a_pod_with_hostname_and_subdomain_has_a_dns_name
    an_external_name_service_has_a_cname_record
    pods_and_nodes_reach_every_pod_over_http_and_udp
    a_node_port_service_answers_on_every_node
    session_affinity_can_be_switched_on_and_off
    new_services_get_their_endpoints_soon
    a_service_stops_using_removed_pods: services_are_reached_from_pods_and_from_outside cluster_with_services();
}
