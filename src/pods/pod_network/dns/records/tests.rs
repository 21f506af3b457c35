//! Tests of the answers to queries for cluster names.

use hickory_proto::op::{Message, MessageType, OpCode, Query, ResponseCode};
use hickory_proto::rr::RecordType;

use super::answer::PTR_RECORDS_MAX;
use super::*;

fn port(name: &str, port: u16) -> DnsPort {
    DnsPort {
        name: name.to_owned(),
        protocol: Protocol::Tcp,
        port,
    }
}

fn endpoint(last_octet: u8, hostname: Option<&str>) -> DnsEndpoint {
    let hostname = hostname.map(str::to_owned);
    DnsEndpoint {
        address: [10, 42, 1, last_octet].into(),
        hostname,
        ports: vec![[port("mysql", 3306)].into()],
    }
}

fn example_records() -> DnsRecords {
    let mut records = DnsRecords::new("Cluster.Local").unwrap();
    let web = DnsService::ClusterIp {
        addresses: vec![[10, 43, 0, 20].into()],
        ports: vec![port("http", 80)],
    };
    let alias = |target: &str| DnsService::ExternalName(target.to_owned());
    for (name, service) in [
        ("web", web),
        (
            "db",
            DnsService::Headless(vec![endpoint(2, Some("db-0")), endpoint(3, None)]),
        ),
        ("idle", DnsService::Headless(Vec::new())),
        ("outside", alias("www.example.org")),
        ("inside", alias("web.default.svc.cluster.local")),
        ("loop", alias("loop.default.svc.cluster.local")),
    ] {
        records.set(&ServiceName::new("default", name), Some(service));
    }
    records
}

#[test]
fn the_lowest_rank_has_an_alias_and_no_alias_hides_a_service() {
    let mut records = example_records();
    let mut set = |service, rank, hosts: &[&str]| {
        let hosts = hosts.iter().map(ToString::to_string);
        let name = ServiceName::new("default", service);
        records.update(NameUpdate::Aliases(name, rank, hosts.collect()));
        ["my_web", "web"].map(|name| {
            let name = format!("{name}.default.svc.cluster.local.");
            resolve(&records, &name, RecordType::A)
        })
    };
    let both = ["my_web.default.svc", "web.default.svc"];
    let [of_db, of_web] = set("db", 2, &both);
    assert!(of_db.contains("10.42.1.2") && of_web == "10.43.0.20");
    assert_eq!(set("web", 1, &both[..1])[0], of_web);
    assert_eq!(set("web", 1, &[])[0], of_db);
    assert!(!set("db", 2, &[])[0].contains("10."));
}

/// Returns the answer as `dig +short` would print it. If the answer is empty, returns the response code. If the query
/// leads outside the cluster, returns the number of aliases followed and the name to resolve upstream.
fn resolve(records: &DnsRecords, name: &str, kind: RecordType) -> String {
    let mut query = Message::new(0, MessageType::Query, OpCode::Query);
    query.add_query(Query::query(Name::from_ascii(name).unwrap(), kind));
    match records.answer(&query, [10, 42, 1, 99].into()) {
        Answer::Outside(to) => format!("{} aliases, then {}", to.aliases.len(), to.name),
        Answer::Complete(reply) if reply.answers.is_empty() => {
            // A negative answer about the zone must contain its `SOA` record.
            let is_negative = matches!(
                reply.metadata.response_code,
                ResponseCode::NoError | ResponseCode::NXDomain
            );
            let has_authority = is_negative && name.ends_with("cluster.local.");
            assert_eq!(reply.authorities.len(), usize::from(has_authority));
            format!("{:?}", reply.metadata.response_code)
        }
        Answer::Complete(reply) => {
            let data: Vec<_> = reply
                .answers
                .iter()
                .map(|record| record.data.to_string())
                .collect();
            data.join(", ")
        }
    }
}

/// Conformance: `dns-services`, `dns-pod-hostname`, `dns-pod-subdomain`.
#[test]
fn names_of_services_and_pods_resolve_as_specified() {
    use RecordType::{A, AAAA, CNAME, PTR, SRV, TXT};
    let records = example_records();
    let cases = [
        ("web.default.svc.cluster.local.", A, "10.43.0.20"),
        ("WEB.default.SVC.cluster.local.", A, "10.43.0.20"),
        ("web.default.svc.cluster.local.", AAAA, "NoError"),
        ("web.other.svc.cluster.local.", A, "NXDomain"),
        ("default.svc.cluster.local.", A, "NoError"),
        ("other.svc.cluster.local.", A, "NXDomain"),
        (
            "_http._tcp.web.default.svc.cluster.local.",
            SRV,
            "0 100 80 web.default.svc.cluster.local.",
        ),
        ("_http._udp.web.default.svc.cluster.local.", SRV, "NXDomain"),
        ("db.default.svc.cluster.local.", A, "10.42.1.2, 10.42.1.3"),
        ("db-0.db.default.svc.cluster.local.", A, "10.42.1.2"),
        ("10-42-1-3.db.default.svc.cluster.local.", A, "10.42.1.3"),
        ("db-1.db.default.svc.cluster.local.", A, "NXDomain"),
        (
            "_mysql._tcp.db.default.svc.cluster.local.",
            SRV,
            "0 50 3306 db-0.db.default.svc.cluster.local., 0 50 3306 10-42-1-3.db.default.svc.cluster.local.",
        ),
        ("idle.default.svc.cluster.local.", A, "NXDomain"),
        ("10-42-7-9.default.pod.cluster.local.", A, "10.42.7.9"),
        ("10-42-7.default.pod.cluster.local.", A, "NXDomain"),
        ("dns-version.cluster.local.", TXT, "1.1.0"),
        (
            "20.0.43.10.in-addr.arpa.",
            PTR,
            "web.default.svc.cluster.local.",
        ),
        (
            "2.1.42.10.in-addr.arpa.",
            PTR,
            "db-0.db.default.svc.cluster.local.",
        ),
        (
            "1.1.1.1.in-addr.arpa.",
            PTR,
            "0 aliases, then 1.1.1.1.in-addr.arpa.",
        ),
        (
            "inside.default.svc.cluster.local.",
            A,
            "web.default.svc.cluster.local., 10.43.0.20",
        ),
        (
            "inside.default.svc.cluster.local.",
            CNAME,
            "web.default.svc.cluster.local.",
        ),
        (
            "outside.default.svc.cluster.local.",
            A,
            "1 aliases, then www.example.org.",
        ),
        ("loop.default.svc.cluster.local.", A, "ServFail"),
        ("notcluster.local.", A, "0 aliases, then notcluster.local."),
    ];
    for (name, kind, expected) in cases {
        assert_eq!(resolve(&records, name, kind), expected, "{name} {kind}");
    }
}

#[test]
fn names_resolve_to_ipv4_and_ipv6_addresses() {
    use RecordType::{A, AAAA, PTR, SRV};
    let mut records = example_records();
    let ipv6 = |text: &str| text.parse::<IpAddr>().unwrap();
    let web = DnsService::ClusterIp {
        addresses: vec![[10, 43, 0, 20].into(), ipv6("fd00:43::14")],
        ports: Vec::new(),
    };
    let named_ipv4_endpoint = endpoint(2, Some("db-0"));
    let named_ipv6_endpoint = DnsEndpoint {
        address: ipv6("fd00:42::2"),
        ..named_ipv4_endpoint.clone()
    };
    let unnamed_endpoint = DnsEndpoint {
        address: ipv6("fd00:42::3"),
        hostname: None,
        ports: Vec::new(),
    };
    let db = DnsService::Headless(vec![
        named_ipv4_endpoint,
        named_ipv6_endpoint,
        unnamed_endpoint,
    ]);
    records.set(&ServiceName::new("default", "web"), Some(web));
    records.set(&ServiceName::new("default", "db"), Some(db));
    let reverse_name = |text| Name::from(ipv6(text)).to_string();
    for (name, kind, expected) in [
        ("web.default.svc.cluster.local.", A, "10.43.0.20"),
        ("web.default.svc.cluster.local.", AAAA, "fd00:43::14"),
        (
            "db.default.svc.cluster.local.",
            AAAA,
            "fd00:42::2, fd00:42::3",
        ),
        ("db-0.db.default.svc.cluster.local.", AAAA, "fd00:42::2"),
        (
            "fd00-42--3.db.default.svc.cluster.local.",
            AAAA,
            "fd00:42::3",
        ),
        ("fd00-42--3.db.default.svc.cluster.local.", A, "NoError"),
        (
            "_mysql._tcp.db.default.svc.cluster.local.",
            SRV,
            "0 50 3306 db-0.db.default.svc.cluster.local.",
        ),
        ("fd00-42--9.default.pod.cluster.local.", AAAA, "fd00:42::9"),
        (
            &reverse_name("fd00:43::14"),
            PTR,
            "web.default.svc.cluster.local.",
        ),
        (
            &reverse_name("fd00:42::2"),
            PTR,
            "db-0.db.default.svc.cluster.local.",
        ),
        ("d.f.ip6.arpa.", PTR, "0 aliases, then d.f.ip6.arpa."),
    ] {
        assert_eq!(resolve(&records, name, kind), expected, "{name} {kind}");
    }
}

#[test]
fn removed_endpoint_has_no_records() {
    let mut records = example_records();
    records.set(
        &ServiceName::new("default", "db"),
        Some(DnsService::Headless(vec![endpoint(4, None)])),
    );
    assert_eq!(
        resolve(&records, "2.1.42.10.in-addr.arpa.", RecordType::PTR),
        "0 aliases, then 2.1.42.10.in-addr.arpa."
    );
    assert_eq!(
        resolve(&records, "4.1.42.10.in-addr.arpa.", RecordType::PTR),
        "10-42-1-4.db.default.svc.cluster.local."
    );
    records.replace(BTreeMap::new());
    assert_eq!(
        resolve(&records, "db.default.svc.cluster.local.", RecordType::A),
        "NXDomain"
    );
    assert!(records.reverse.is_empty());
}

#[test]
fn an_invalid_cluster_domain_is_refused() {
    for invalid in ["", ".", "a..b"] {
        assert!(DnsRecords::new(invalid).is_err(), "{invalid:?}");
    }
}

#[test]
fn a_reverse_lookup_returns_a_limited_number_of_names() {
    let mut records = example_records();
    let endpoints = (0..=PTR_RECORDS_MAX).map(|n| endpoint(9, Some(&format!("host-{n}"))));
    let service = DnsService::Headless(endpoints.collect());
    records.set(&ServiceName::new("default", "many"), Some(service));
    let names = resolve(&records, "9.1.42.10.in-addr.arpa.", RecordType::PTR);
    assert_eq!(names.split(", ").count(), PTR_RECORDS_MAX);
}

/// The expected values follow the source of CoreDNS' `kubernetes` plug-in.
#[test]
fn names_beyond_the_specification_resolve_as_in_coredns() {
    use RecordType::{A, AAAA, AXFR, NS, SRV, TXT};
    let mut records = example_records();
    let name = |service| ServiceName::new("default", service);
    let own = DnsService::ClusterIp {
        addresses: vec![[10, 43, 0, 10].into()],
        ports: vec![port("", 53)],
    };
    records.set(&ServiceName::new("kube-system", "kube-dns"), Some(own));
    let bare = DnsEndpoint {
        address: "fd00:42::".parse().unwrap(),
        hostname: None,
        ports: Vec::new(),
    };
    records.set(&name("bare"), Some(DnsService::Headless(vec![bare])));
    records.set(
        &name("ip"),
        Some(DnsService::ExternalName("192.0.2.1".to_owned())),
    );
    let pods = vec![endpoint(5, Some("web-0")), endpoint(6, None)];
    records.update(NameUpdate::Endpoints(name("web"), pods));
    for (name, kind, expected) in [
        ("web.default.svc.", SRV, "0 100 80 web.default.svc."),
        (
            "db.default.svc.",
            SRV,
            "0 50 3306 db-0.db.default.svc., 0 50 3306 10-42-1-3.db.default.svc.",
        ),
        (
            "db-0.db.default.svc.",
            SRV,
            "0 100 3306 db-0.db.default.svc.",
        ),
        (
            "kube-dns.kube-system.svc.",
            SRV,
            "0 100 53 kube-dns.kube-system.svc.",
        ),
        (
            "http.tcp.web.default.svc.",
            SRV,
            "0 100 80 web.default.svc.",
        ),
        ("_http._tcp.web.default.svc.", A, "10.43.0.20"),
        ("_tcp.web.default.svc.", SRV, "NXDomain"),
        ("a._http._tcp.web.default.svc.", SRV, "NXDomain"),
        ("bare.default.svc.", SRV, "NoError"),
        ("fd00-42--0.bare.default.svc.", AAAA, "fd00:42::"),
        ("web-0.web.default.svc.", A, "10.42.1.5"),
        ("10-42-1-6.web.default.svc.", A, "10.42.1.6"),
        ("10-42-1-5.web.default.svc.", A, "NXDomain"),
        ("web.default.svc.", TXT, "NoError"),
        ("a.outside.default.svc.", A, "NXDomain"),
        // CoreDNS denies this name, but some upstream servers resolve it.
        ("ip.default.svc.", A, "1 aliases, then 192.0.2.1."),
        ("10-42-7-9.a.pod.", SRV, "0 100 0 10-42-7-9.a.pod."),
        ("default.pod.", A, "NoError"),
        ("svc.", NS, "NoError"),
        ("ns.dns.", A, "10.43.0.10"),
        ("", NS, "kube-dns.kube-system.svc."),
        ("", AXFR, "Refused"),
    ] {
        let answer = resolve(&records, &format!("{name}cluster.local."), kind);
        assert_eq!(
            answer.replace("cluster.local.", ""),
            expected,
            "{name} {kind}"
        );
    }
}

#[test]
fn the_first_name_of_a_pod_is_that_under_its_headless_service() {
    let mut records = example_records();
    for (pods, expected) in [
        (vec![endpoint(2, None)], "db-0.db, 10-42-1-2.api"),
        (
            vec![endpoint(2, None), endpoint(3, None)],
            "db-0.db, 10-42-1-2.api",
        ),
        (vec![endpoint(2, Some("a"))], "db-0.db, a.api"),
        (Vec::new(), "db-0.db"),
    ] {
        records.update(NameUpdate::Endpoints(
            ServiceName::new("default", "api"),
            pods,
        ));
        let names = resolve(&records, "2.1.42.10.in-addr.arpa.", RecordType::PTR);
        assert_eq!(names.replace(".default.svc.cluster.local.", ""), expected);
    }
    assert!(records.endpoints.is_empty() && records.reverse_endpoints.is_empty());
}

#[test]
fn a_node_has_a_name_but_cannot_take_that_of_a_site() {
    use RecordType::{A, AAAA, PTR};
    let mut records = example_records();
    for (name, last_octet) in [("n1", 9), ("n1", 1), ("example.org", 2), ("gone", 3)] {
        records.update(NameUpdate::Node(
            name.to_owned(),
            vec![[10, 0, 0, last_octet].into()],
        ));
    }
    records.update(NameUpdate::Node("gone".to_owned(), Vec::new()));
    assert_eq!(resolve(&records, "N1.", A), "10.0.0.1");
    assert_eq!(resolve(&records, "n1.", AAAA), "NoError");
    assert_eq!(resolve(&records, "1.0.0.10.in-addr.arpa.", PTR), "n1.");
    for (name, kind) in [
        ("example.org.", A),
        ("gone.", A),
        ("9.0.0.10.in-addr.arpa.", PTR),
    ] {
        assert_eq!(
            resolve(&records, name, kind),
            format!("0 aliases, then {name}")
        );
    }
}
