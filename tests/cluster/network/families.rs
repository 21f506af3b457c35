//! Tests clusters with only IPv4, only IPv6, and both address families. Each check sends requests in all families of
//! its cluster. A `Lab` has three machines, connected by a router.

use serde_json::{Value, json};

use super::pods::a_pod_has_its_service_account_files;
use super::{
    NODES, a_pod_with_hostname_and_subdomain_has_a_dns_name, addresses, all_pod_names,
    await_all_pods_answer, await_event, cluster, cluster_on, dns_records, ingress, ips, node_port,
    pods_reach_each_other, service, traffic, with_port_80,
};
use crate::fixtures::dev::{STEP_TIMEOUT, until};
use crate::fixtures::network_lab::Family::{V4, V6};
use crate::fixtures::network_lab::{IMAGE, Lab, ROUTER, Setup, udp_request_command};

const IPV6: Setup = Setup {
    machine_families: &[V6],
    pod_families: &[V6],
    docker_machine: None,
};
const BOTH_FAMILIES: Setup = Setup {
    machine_families: &[V4, V6],
    pod_families: &[V4, V6],
    docker_machine: None,
};

/// The same setup, but the pods of the third machine run in Docker.
fn with_docker(setup: Setup) -> Setup {
    Setup {
        docker_machine: Some(3),
        ..setup
    }
}

#[test]
fn a_cluster_works_with_ipv4_alone() {
    run_all_checks(Setup::IPV4);
}

#[test]
fn a_cluster_works_with_ipv6_alone() {
    run_all_checks(IPV6);
}

#[test]
fn a_cluster_works_with_both_families() {
    run_all_checks(BOTH_FAMILIES);
}

#[test]
fn a_cluster_with_a_docker_node_works_with_ipv4_alone() {
    run_all_checks(with_docker(Setup::IPV4));
}

#[test]
fn a_cluster_with_a_docker_node_works_with_ipv6_alone() {
    run_all_checks(with_docker(IPV6));
}

#[test]
fn a_cluster_with_a_docker_node_works_with_both_families() {
    run_all_checks(with_docker(BOTH_FAMILIES));
}

/// Pods connect to the API over IPv6, while the machines have only IPv4.
#[test]
fn nodes_and_pods_may_use_different_address_families() {
    let lab = cluster(Setup {
        pod_families: &[V6],
        ..Setup::IPV4
    });
    let remote_pod = with_port_80(&addresses(&lab, "pod-3")[0]);
    assert_eq!(
        until("pod-3 answers", STEP_TIMEOUT, || lab
            .http_get_from("pod-1", &remote_pod)),
        "pod-3"
    );
    pods_reach_the_api(&lab);
}

/// Starts a cluster and runs all checks in it. The order matters: later checks use the objects of earlier ones.
fn run_all_checks(setup: Setup) {
    let mut lab = Lab::new(NODES, setup);
    let acme_server = ingress::start_pebble(&mut lab);
    let mut lab = cluster_on(lab);
    pods_reach_each_other(&mut lab);
    pods_reach_the_api(&lab);
    services_answer_and_resolve_in_dns(&lab);
    clients_outside_reach_services_and_ingresses(&lab);
    traffic::run_checks(&lab);
    ingress::run_checks(&lab, &acme_server);
    a_service_waits_until_another_program_releases_its_port(&lab);
    pods_reach_the_outside_and_are_reached_at_host_ports(&lab);
    a_policy_admits_only_the_listed_clients(&lab);
    a_policy_allows_egress_only_to_its_range_and_ports(&lab);
    a_service_without_endpoints_refuses_connections(&lab);
    assert_eq!(
        lab.dropped_packets(),
        0,
        "every packet must have its machine's source address"
    );
}

fn pods_reach_the_api(lab: &Lab) {
    let script = "curl -sSk -m 5 https://${KUBERNETES_PORT#tcp://}/version";
    until("the API answers", STEP_TIMEOUT, || {
        lab.run_in("pod-1", script)
    });
    a_pod_has_its_service_account_files(lab);
}

/// The ClusterIPs of the Service `web`.
fn cluster_ips(lab: &Lab) -> Vec<String> {
    let web = lab.get(1, "service web").unwrap();
    serde_json::from_value(web["spec"]["clusterIPs"].clone()).unwrap()
}

fn services_answer_and_resolve_in_dns(lab: &Lab) {
    let spec = |mut spec: Value, port: u16| {
        let ports = ["TCP", "UDP"].map(|protocol| {
            json!({"name": protocol.to_lowercase(), "protocol": protocol, "port": port, "targetPort": 80})
        });
        let common_fields = json!({"ipFamilyPolicy": "PreferDualStack", "selector": {"app": "web"}, "ports": ports});
        json_patch::merge(&mut spec, &common_fields);
        spec
    };
    lab.apply(&[
        service("web", spec(json!({"type": "NodePort"}), 80)),
        service("peers", spec(json!({"clusterIP": "None"}), 80)),
        service("balanced", spec(json!({"type": "LoadBalancer"}), 8080)),
    ]);
    let service_ips = cluster_ips(lab);
    assert_eq!(
        service_ips.len(),
        lab.setup.pod_families.len(),
        "{service_ips:?}"
    );
    for (address, family) in service_ips.iter().zip(lab.setup.pod_families) {
        for from in ["pod-3", "host"] {
            await_all_pods_answer(lab, from, &with_port_80(address));
        }
        let udp_reply = lab.run_in("pod-1", &udp_request_command(address)).unwrap();
        assert!(all_pod_names().contains(udp_reply.trim()), "{udp_reply}");
        let printed = dns_records(lab, if *family == V6 { "aaaa" } else { "a" }, "web");
        assert!(printed.contains(address), "{printed}");
        let printed = lab.run_in("pod-1", &format!("nslookup {address}")).unwrap();
        assert!(
            printed.contains("web.default.svc.cluster.local"),
            "{printed}"
        );
    }
    let script = "nslookup web.default.svc.cluster.local kube-dns.kube-system.svc.cluster.local";
    let printed = lab.run_in("pod-1", script).unwrap();
    assert!(printed.contains(&service_ips[0]), "{printed}");
    a_pod_with_hostname_and_subdomain_has_a_dns_name(lab);
}

fn clients_outside_reach_services_and_ingresses(lab: &Lab) {
    let backend = json!({"service": {"name": "web", "port": {"name": "tcp"}}});
    lab.apply(&[
        json!({"apiVersion": "networking.k8s.io/v1", "kind": "Ingress",
        "metadata": {"name": "web"}, "spec": {"defaultBackend": backend}}),
    ]);
    let families = lab.setup.pod_families;
    let node_addresses = families
        .iter()
        .flat_map(|family| (1..=NODES).map(|number| family.machine_address(number, 0)));
    let node_ips: Vec<_> = node_addresses.map(|node| node.ip().to_string()).collect();
    for object in ["service balanced", "ingress web"] {
        until(
            &format!("{object} has all nodes' addresses"),
            STEP_TIMEOUT,
            || {
                let published = ips(&lab.get(1, object)?["status"]["loadBalancer"]["ingress"]);
                (published == node_ips)
                    .then_some(())
                    .ok_or_else(|| format!("{published:?}"))
            },
        );
    }
    // The ports of the NodePort Service, the LoadBalancer Service and the Ingress.
    for port in [node_port(lab).parse().unwrap(), 8080, 80] {
        for family in families {
            await_all_pods_answer(lab, ROUTER, &family.machine_address(2, port).to_string());
        }
    }
}

fn a_service_waits_until_another_program_releases_its_port(lab: &Lab) {
    // This program holds the port, answers one connection, and exits.
    let program = r#"$server = IO::Socket::IP->new(LocalHost => "::", LocalPort => 8082, Listen => 1, ReuseAddr => 1, V6Only => 0) or die $!;
        exit if fork; close STDOUT; close STDERR; alarm 120;
        $client = $server->accept; sysread $client, $request, 999; print $client "HTTP/1.0 200 OK\r\n\r\nowner""#;
    lab.run_on("n2", &format!("perl -MIO::Socket::IP -e '{program}'"));
    let spec = json!({"type": "LoadBalancer", "selector": {"app": "web"}, "ports": [{"port": 8082, "targetPort": 80}]});
    lab.apply(&[service("rival", spec)]);
    let occupied_address = lab.setup.pod_families[0].machine_address(2, 8082);
    await_event(
        lab,
        "n2",
        &format!("listens at TCP port 8082 of {}", occupied_address.ip()),
    );
    assert_eq!(
        lab.run_on(
            ROUTER,
            &format!("curl -sS -m 5 --noproxy '*' http://{occupied_address}/")
        ),
        "owner"
    );
    await_all_pods_answer(lab, ROUTER, &occupied_address.to_string());
}

fn pods_reach_the_outside_and_are_reached_at_host_ports(lab: &Lab) {
    let container = json!({
        "name": "c", "image": IMAGE, "imagePullPolicy": "Never", "ports": [{"containerPort": 80, "hostPort": 8081}],
    });
    lab.start_pod(
        "published",
        3,
        &json!({}),
        &json!({"containers": [container]}),
    );
    for family in lab.setup.pod_families {
        // This is the address of machine 3, so the request leaves the pod network and passes the router.
        let answer = lab.http_get_from("pod-1", &family.machine_address(3, 8081).to_string());
        assert_eq!(answer.unwrap(), "published");
    }
}

fn a_policy_admits_only_the_listed_clients(lab: &Lab) {
    let selector = |pod| json!({"matchLabels": {"name": pod}});
    let spec = json!({"podSelector": selector("pod-3"), "ingress": [{"from": [{"podSelector": selector("pod-1")}]}]});
    apply_policy(lab, &spec);
    for address in addresses(lab, "pod-3") {
        await_connection_timeout(lab, "pod-2", &with_port_80(&address));
        let answer = until("pod-1 is let in", STEP_TIMEOUT, || {
            lab.http_get_from("pod-1", &with_port_80(&address))
        });
        assert_eq!(answer, "pod-3");
    }
}

fn a_policy_allows_egress_only_to_its_range_and_ports(lab: &Lab) {
    let [allowed, denied] = ["pod-2", "pod-3"].map(|pod| addresses(lab, pod));
    let ip_block = |denied: &String| {
        let (any_address, prefix_length) = if denied.contains(':') {
            ("::/0", 128)
        } else {
            ("0.0.0.0/0", 32)
        };
        json!({"ipBlock": {"cidr": any_address, "except": [format!("{denied}/{prefix_length}")]}})
    };
    let egress = json!([{"to": denied.iter().map(ip_block).collect::<Vec<_>>(), "ports": [{"port": 79, "endPort": 81}]}]);
    let spec = json!({"podSelector": {"matchLabels": {"name": "pod-1"}}, "policyTypes": ["Egress"], "ingress": [], "egress": egress});
    apply_policy(lab, &spec);
    for (allowed, denied) in allowed.iter().zip(&denied) {
        await_connection_timeout(lab, "pod-1", &with_port_80(denied));
        // Port 82 is outside of the policy's port range.
        await_connection_timeout(
            lab,
            "pod-1",
            &format!("{}82", with_port_80(allowed).strip_suffix("80").unwrap()),
        );
        assert_eq!(
            lab.http_get_from("pod-1", &with_port_80(allowed)).unwrap(),
            "pod-2"
        );
    }
    lab.kubectl(1, "delete networkpolicy one").unwrap();
}

fn apply_policy(lab: &Lab, spec: &Value) {
    lab.apply(&[
        json!({"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": {"name": "one"}, "spec": spec}),
    ]);
}

/// Waits until a pod's connections to an address get no answer at all.
fn await_connection_timeout(lab: &Lab, pod: &str, address: &str) {
    until(
        &format!("{pod} does not reach {address}"),
        STEP_TIMEOUT,
        || {
            match lab.run_in(pod, &format!("curl -sS -m 1 http://{address}/")) {
                Err(error) if error.contains("(28)") => Ok(()), // curl's error code for a timeout
                other => Err(format!("{other:?}")),
            }
        },
    );
}

fn a_service_without_endpoints_refuses_connections(lab: &Lab) {
    lab.kubectl(1, "label pods -l app=web app-").unwrap();
    for address in cluster_ips(lab) {
        for from in ["pod-1", "host"] {
            until("the connection is refused", STEP_TIMEOUT, || {
                match lab.http_get_from(from, &with_port_80(&address)) {
                    Err(error) if error.contains("Couldn't connect") => Ok(()),
                    other => Err(format!("{other:?}")),
                }
            });
        }
    }
}
