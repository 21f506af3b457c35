//! Tests of the DNS server. Some tests resolve names with the C library inside a pod, and others send raw messages.

#![allow(clippy::unwrap_used, reason = "all of this is test code")]
#![allow(
    clippy::disallowed_types,
    clippy::disallowed_methods,
    reason = "real sockets and threads are the point here"
)]

use std::io::{Read, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream, UdpSocket};
use std::sync::{Arc, RwLock};

use hickory_proto::op::{Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::rdata::A;
use hickory_proto::rr::{Name, RData, Record, RecordType};

use super::lab::Machine;
use crate::namespace::Namespace;
use crate::{
    Backends, Binding, DNS_SERVER_PORT, DnsEndpoint, DnsPort, DnsRecords, DnsServer, DnsService,
    HostPort, NameSource, NameUpdate, OwnNames, PodNetwork, Protocol, ServiceName, Services,
    Upstream, resolv_conf,
};

const ZONE: &str = "cluster.local";

/// A node with one pod. The node's DNS server forwards queries for external names to the `outside` machine. Each
/// `Machine` is a network namespace.
struct Node {
    machine: Machine,
    outside: Machine,
    pod: Machine,
    network: PodNetwork,
    records: Arc<RwLock<DnsRecords>>,
}

impl Node {
    fn new(upstream: &[&str]) -> Self {
        let (node, outside) = Machine::node_and_outside();
        let network = node.open_network("10.42.1.0/24", "a");
        let pod = Machine::new();
        network.attach(&pod.path(), "pod", None).unwrap();
        let records = Arc::new(RwLock::new(DnsRecords::new(ZONE).unwrap()));
        let upstream = upstream
            .iter()
            .map(|server| server.parse().unwrap())
            .collect();
        start_dns_server(
            &node,
            (network.gateway(), DNS_SERVER_PORT).into(),
            records.clone(),
            Upstream::Servers(upstream),
        );
        Self {
            machine: node,
            outside,
            pod,
            network,
            records,
        }
    }

    fn set_service(&self, service: &str, dns_service: DnsService) {
        self.records
            .write()
            .unwrap()
            .set(&ServiceName::new("default", service), Some(dns_service));
    }

    /// Resolves a name inside the pod with the C library. Returns its addresses, or `unknown`.
    fn resolve(&self, name: &str) -> String {
        let text = resolv_conf(self.network.gateway(), "default", ZONE);
        let command = format!(
            "unshare -m sh -ec 'mount -t tmpfs none /mnt; printf \"{}\" > /mnt/resolv.conf
             mount --bind /mnt/resolv.conf /etc/resolv.conf; getent ahostsv4 {name} || echo unknown'",
            text.replace('\n', "\\n")
        );
        let output = self.pod.sh(&command);
        // `getent` prints each address three times, once for each socket type.
        let addresses: Vec<_> = output
            .lines()
            .filter(|line| !line.contains("DGRAM") && !line.contains("RAW"))
            .collect();
        addresses
            .iter()
            .map(|line| line.split_whitespace().next().unwrap())
            .collect::<Vec<_>>()
            .join(" ")
    }
}

/// Runs a server until the tests end.
fn start_dns_server(
    node: &Machine,
    address: SocketAddr,
    records: Arc<RwLock<DnsRecords>>,
    upstream: Upstream,
) {
    let (ready_sender, ready_receiver) = std::sync::mpsc::channel();
    let namespace = Namespace::open(&node.path()).unwrap();
    std::thread::spawn(move || {
        let run_result = namespace.run_inside(|| {
            let runtime = tokio::runtime::Builder::new_current_thread()
                .enable_all()
                .build()
                .unwrap();
            runtime.block_on(async {
                let server = DnsServer::bind(address, records, upstream).await.unwrap();
                ready_sender.send(()).unwrap();
                server.run().await;
            });
        });
        run_result.unwrap();
    });
    ready_receiver.recv().unwrap();
}

/// Starts an upstream name server. Every name with two labels, such as `example.org`, resolves to `answer`.
fn serve_upstream(machine: &Machine, address: &str, answer: Ipv4Addr) {
    let socket = machine.run(|| UdpSocket::bind(address)).unwrap();
    std::thread::spawn(move || {
        let mut buffer = [0; 512];
        loop {
            let (size, client) = socket.recv_from(&mut buffer).unwrap();
            let query = Message::from_vec(&buffer[..size]).unwrap();
            let mut reply = Message::response(query.metadata.id, OpCode::Query);
            reply.add_queries(query.queries.clone());
            match query.queries[0].query_type() {
                RecordType::A if query.queries[0].name().num_labels() == 2 => {
                    let name = query.queries[0].name().clone();
                    reply.add_answer(Record::from_rdata(name, 60, RData::A(A(answer))));
                }
                RecordType::A => reply.metadata.response_code = ResponseCode::NXDomain,
                _ => {}
            }
            drop(socket.send_to(&reply.to_vec().unwrap(), client));
        }
    });
}

fn new_query(name: &str, kind: RecordType) -> Message {
    let mut query = Message::new(7, MessageType::Query, OpCode::Query);
    query.add_query(Query::query(Name::from_ascii(name).unwrap(), kind));
    query
}

fn query_by_udp(client: &Machine, server: &str, query: &Message) -> Message {
    let socket = client.udp_to(server);
    socket.send(&query.to_vec().unwrap()).unwrap();
    let mut buffer = [0; 4096];
    let size = socket.recv(&mut buffer).unwrap();
    Message::from_vec(&buffer[..size]).unwrap()
}

fn query_by_tcp(client: &Machine, server: &str, query: &Message) -> Message {
    let server: SocketAddr = server.parse().unwrap();
    let mut stream = client.run(|| TcpStream::connect(server)).unwrap();
    let query = query.to_vec().unwrap();
    stream
        .write_all(&(query.len() as u16).to_be_bytes())
        .unwrap();
    stream.write_all(&query).unwrap();
    let mut length = [0; 2];
    stream.read_exact(&mut length).unwrap();
    let mut answer = vec![0; usize::from(u16::from_be_bytes(length))];
    stream.read_exact(&mut answer).unwrap();
    Message::from_vec(&answer).unwrap()
}

fn cluster_ip(address: [u8; 4]) -> DnsService {
    DnsService::ClusterIp {
        addresses: vec![address.into()],
        ports: Vec::new(),
    }
}

#[test]
fn a_pod_resolves_services_and_external_names_with_the_c_library() {
    // The first upstream server does not listen, so the node must try the second.
    let node = Node::new(&["198.51.100.2:5300", "198.51.100.2:53"]);
    serve_upstream(&node.outside, "198.51.100.2:53", [192, 0, 2, 80].into());
    node.set_service("web", cluster_ip([10, 43, 0, 20]));
    node.set_service("world", DnsService::ExternalName("example.org".into()));
    let database = DnsEndpoint {
        address: [10, 42, 1, 9].into(),
        hostname: Some("db-0".into()),
        ports: Vec::new(),
    };
    node.set_service("db", DnsService::Headless(vec![database]));

    assert_eq!(node.resolve("web"), "10.43.0.20");
    assert_eq!(node.resolve("web.default"), "10.43.0.20");
    assert_eq!(
        node.resolve("db-0.db.default.svc.cluster.local"),
        "10.42.1.9"
    );
    assert_eq!(node.resolve("example.org"), "192.0.2.80");
    assert_eq!(
        node.resolve("world"),
        "192.0.2.80",
        "the server resolves the alias for the client"
    );
    assert_eq!(node.resolve("nothing"), "unknown");
    node.records
        .write()
        .unwrap()
        .set(&ServiceName::new("default", "web"), None);
    assert_eq!(node.resolve("web"), "unknown");
}

#[test]
fn a_long_answer_is_truncated_over_udp_and_complete_over_tcp() {
    let node = Node::new(&[]);
    let endpoint = |last_octet| DnsEndpoint {
        address: [10, 42, 1, last_octet].into(),
        hostname: None,
        ports: Vec::new(),
    };
    node.set_service(
        "many",
        DnsService::Headless((0..200).map(endpoint).collect()),
    );
    let query = new_query("many.default.svc.cluster.local.", RecordType::A);
    let truncated = query_by_udp(&node.pod, "10.42.1.1:53", &query);
    assert!(truncated.metadata.truncation);
    assert!(
        (10..40).contains(&truncated.answers.len()),
        "{} answers in 512 bytes",
        truncated.answers.len()
    );
    let complete = query_by_tcp(&node.pod, "10.42.1.1:53", &query);
    assert!(!complete.metadata.truncation);
    assert_eq!(complete.answers.len(), 200);
}

#[test]
fn queries_fail_at_once_if_no_upstream_server_listens() {
    let node = Node::new(&["198.51.100.2:53"]);
    let query = new_query("example.org.", RecordType::A);
    let answer = query_by_udp(&node.pod, "10.42.1.1:53", &query);
    assert_eq!(answer.metadata.response_code, ResponseCode::ServFail);
    let answer = query_by_tcp(&node.pod, "10.42.1.1:53", &query);
    assert_eq!(answer.metadata.response_code, ResponseCode::ServFail);
}

/// Helm charts configure `kube-dns` at 10.43.0.10 as nginx's resolver. On each node, that address must lead to the
/// node's own DNS server.
#[test]
fn the_kube_dns_service_reaches_the_dns_server_of_the_same_node() {
    let node = Node::new(&[]);
    node.set_service("web", cluster_ip([10, 43, 0, 20]));
    let gateway = node.network.gateway();
    let mut services = node
        .machine
        .run(|| Services::open("10.43.0.0/16".parse().unwrap(), gateway))
        .unwrap();
    let backends = Backends {
        endpoints: [(gateway, DNS_SERVER_PORT)].into(),
        sticky: false,
    };
    let kube_dns = |protocol| Binding {
        address: Some([10, 43, 0, 10].into()),
        protocol,
        port: 53,
    };
    let bindings =
        [Protocol::Udp, Protocol::Tcp].map(|protocol| (kube_dns(protocol), backends.clone()));
    services.replace(&bindings.into()).unwrap();
    let query = new_query("web.default.svc.cluster.local.", RecordType::A);
    for client in [&node.pod, &node.machine] {
        assert_eq!(
            query_by_udp(client, "10.43.0.10:53", &query).answers.len(),
            1
        );
        assert_eq!(
            query_by_tcp(client, "10.43.0.10:53", &query).answers.len(),
            1
        );
    }
}

#[test]
fn a_pod_finds_the_server_where_docker_has_it_and_keeps_its_own_port_53() {
    let node = Node::new(&[]);
    node.set_service("web", cluster_ip([10, 43, 0, 20]));
    node.network.add_docker_dns(&node.pod.path()).unwrap();
    node.pod.serve("0.0.0.0:53", "itself");
    let query = new_query("web.default.svc.cluster.local.", RecordType::A);
    for ask in [query_by_udp, query_by_tcp] {
        let reply = ask(&node.pod, "127.0.0.11:53", &query);
        assert_eq!(reply.answers[0].data.to_string(), "10.43.0.20");
    }
    assert_eq!(
        node.pod.ask("127.0.0.1:53").unwrap(),
        "itself saw 127.0.0.1"
    );
}

#[test]
fn port_53_of_the_machine_is_free_for_pods() {
    let node = Node::new(&[]);
    node.set_service("web", cluster_ip([10, 43, 0, 20]));
    let query = new_query("web.default.svc.cluster.local.", RecordType::A);
    let assert_cluster_names_resolve = || {
        for client in [&node.pod, &node.machine] {
            for ask in [query_by_udp, query_by_tcp] {
                assert_eq!(ask(client, "10.42.1.1:53", &query).answers.len(), 1);
            }
        }
    };
    // A pod in the host's network.
    let sockets = node.machine.run(|| {
        let tcp = std::net::TcpListener::bind("0.0.0.0:53").unwrap();
        (UdpSocket::bind("0.0.0.0:53").unwrap(), tcp)
    });
    assert_cluster_names_resolve();
    drop(sockets);

    // A pod with host ports, on another node of the same machine.
    let (other_node, blocker) = (
        node.machine.open_network("10.42.2.0/24", "b"),
        Machine::new(),
    );
    other_node.attach(&blocker.path(), "blocker", None).unwrap();
    blocker.serve("0.0.0.0:53", "blocker");
    let ports = [Protocol::Udp, Protocol::Tcp].map(|protocol| HostPort {
        host: Binding {
            address: None,
            protocol,
            port: 53,
        },
        pod_port: 53,
    });
    other_node.publish("blocker", &ports).unwrap();
    let answer = node.outside.ask("198.51.100.1:53").unwrap();
    assert_eq!(answer, "blocker saw 198.51.100.2");
    assert_cluster_names_resolve();
}

/// An older release listened at port 53 itself.
#[test]
fn a_client_that_keeps_its_socket_finds_the_server_after_an_upgrade() {
    let node = Node::new(&[]);
    node.machine
        .sh("nft flush chain ip kagero-a names_prerouting");
    let old_server = node.machine.listen_udp("10.42.1.1:53");
    let socket = node.pod.udp_to("10.42.1.1:53");
    socket.send(b"?").unwrap();
    old_server.recv_from(&mut [0]).unwrap();
    drop((old_server, node.network));

    let _network = node.machine.open_network("10.42.1.0/24", "a");
    let query = new_query("web.default.svc.cluster.local.", RecordType::A);
    socket.send(&query.to_vec().unwrap()).unwrap();
    socket.recv(&mut [0; 512]).unwrap();
}

/// The host's `resolv.conf` changes when a laptop joins another network, or when a server's network comes up late.
#[test]
fn changes_of_the_hosts_resolver_are_followed() {
    let (node, outside) = Machine::node_and_outside();
    serve_upstream(&outside, "198.51.100.2:53", [192, 0, 2, 80].into());
    let path = std::env::temp_dir().join(format!("kagero-resolv-{}.conf", std::process::id()));
    std::fs::write(&path, "").unwrap();
    let records = Arc::new(RwLock::new(DnsRecords::new(ZONE).unwrap()));
    start_dns_server(
        &node,
        "127.0.0.1:5353".parse().unwrap(),
        records,
        Upstream::ResolvConf(path.clone()),
    );
    let query = new_query("example.org.", RecordType::A);
    let response_code = || {
        query_by_udp(&node, "127.0.0.1:5353", &query)
            .metadata
            .response_code
    };
    assert_eq!(
        response_code(),
        ResponseCode::ServFail,
        "an empty file stands for a name server on localhost, and no such server listens"
    );
    std::fs::write(&path, "nameserver 198.51.100.2\n").unwrap();
    assert_eq!(response_code(), ResponseCode::NoError);
    std::fs::remove_file(path).unwrap();
}

#[test]
fn malformed_messages_do_not_stop_the_server() {
    let node = Node::new(&[]);
    node.set_service("web", cluster_ip([10, 43, 0, 20]));
    let query = new_query("web.default.svc.cluster.local.", RecordType::A);
    let bytes = query.to_vec().unwrap();
    let socket = node.pod.udp_to("10.42.1.1:53");
    for length in 0..bytes.len() {
        socket.send(&bytes[..length]).unwrap();
    }
    for position in 0..bytes.len() {
        let mut corrupted = bytes.clone();
        corrupted[position] ^= 0xff;
        socket.send(&corrupted).unwrap();
    }
    assert_eq!(
        query_by_udp(&node.pod, "10.42.1.1:53", &query)
            .answers
            .len(),
        1
    );
}

#[derive(Debug)]
struct HomeNames;

impl OwnNames for HomeNames {
    fn find(&self, name: &str) -> (Option<String>, NameSource) {
        let server = |address: &str| NameSource::Servers(vec![address.parse().unwrap()]);
        let (rewritten, source) = match name {
            "nas.test." => (
                None,
                NameSource::Addresses(vec![[192, 0, 2, 7].into()], None),
            ),
            "stub.test." => (None, server("198.51.100.2:5353")),
            "loop.test." => (None, server("10.43.0.10:53")),
            "old.stub.test." => (Some("stub.test."), server("198.51.100.2:5353")),
            "shop.test." => (
                Some("web.default.svc.cluster.local."),
                NameSource::ClusterOnly,
            ),
            _ => (None, NameSource::ClusterOnly),
        };
        (rewritten.map(str::to_owned), source)
    }

    fn names_of(&self, _: IpAddr) -> Vec<String> {
        vec!["nas.test.".to_owned()]
    }
}

#[test]
fn a_pod_resolves_own_names_rewritten_names_and_stub_domains() {
    let node = Node::new(&["198.51.100.2:53"]);
    serve_upstream(&node.outside, "198.51.100.2:53", [192, 0, 2, 80].into());
    serve_upstream(&node.outside, "198.51.100.2:5353", [192, 0, 2, 81].into());
    node.set_service("web", cluster_ip([10, 43, 0, 20]));
    node.set_service("alias", DnsService::ExternalName("old.stub.test".into()));
    let mut records = node.records.write().unwrap();
    records.set(
        &ServiceName::new("kube-system", "kube-dns"),
        Some(cluster_ip([10, 43, 0, 10])),
    );
    records.update(NameUpdate::Own(Some(Arc::new(HomeNames))));
    drop(records);
    for (name, expected) in [
        ("NAS.test", "192.0.2.7"),
        ("stub.test", "192.0.2.81"),
        ("loop.test", "192.0.2.80"),
        ("shop.test", "10.43.0.20"),
        ("alias", "192.0.2.81"),
        ("other.test", "unknown"),
    ] {
        assert_eq!(node.resolve(name), expected, "{name}");
    }
    for (name, kind, data) in [
        ("old.stub.test.", RecordType::A, "192.0.2.81"),
        ("shop.test.", RecordType::A, "10.43.0.20"),
        ("7.2.0.192.in-addr.arpa.", RecordType::PTR, "nas.test."),
    ] {
        let record = &query_by_udp(&node.pod, "10.42.1.1:53", &new_query(name, kind)).answers[0];
        assert_eq!(
            [record.name.to_string(), record.data.to_string()],
            [name, data]
        );
    }
}

#[test]
fn srv_records_come_with_addresses_if_these_fit() {
    let node = Node::new(&[]);
    let port = DnsPort {
        name: String::new(),
        protocol: Protocol::Tcp,
        port: 3306,
    };
    let endpoint = |last_octet| DnsEndpoint {
        address: [10, 42, 1, last_octet].into(),
        hostname: None,
        ports: vec![[port.clone()].into()],
    };
    node.set_service("db", DnsService::Headless((0..7).map(endpoint).collect()));
    let query = new_query("db.default.svc.cluster.local.", RecordType::SRV);
    let counts = [query_by_udp, query_by_tcp].map(|ask| {
        let reply = ask(&node.pod, "10.42.1.1:53", &query);
        (
            reply.answers.len(),
            reply.additionals.len(),
            reply.metadata.truncation,
        )
    });
    assert_eq!(counts, [(7, 0, false), (7, 7, false)]);
}
