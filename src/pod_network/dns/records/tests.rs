//! Tests of the answers to queries for cluster names.

use hickory_proto::op::MessageType;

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

/// Returns the answer as `dig +short` would print it. If the answer is empty, returns the response code. If the query
/// leads outside the cluster, returns the number of aliases followed and the name to resolve upstream.
fn resolve(records: &DnsRecords, name: &str, kind: RecordType) -> String {
    let mut query = Message::new(0, MessageType::Query, OpCode::Query);
    query.add_query(Query::query(Name::from_ascii(name).unwrap(), kind));
    match records.answer(&query) {
        Answer::Outside { aliases, name } => format!("{} aliases, then {name}", aliases.len()),
        Answer::Complete(reply) if reply.answers.is_empty() => {
            // Every empty reply except SERVFAIL must contain the zone's `SOA` record.
            assert_eq!(
                reply.authorities.len(),
                usize::from(reply.metadata.response_code != ResponseCode::ServFail)
            );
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
            "0 100 3306 db-0.db.default.svc.cluster.local., 0 100 3306 10-42-1-3.db.default.svc.cluster.local.",
        ),
        ("idle.default.svc.cluster.local.", A, "NXDomain"),
        ("10-42-7-9.default.pod.cluster.local.", A, "10.42.7.9"),
        ("10-42-7.default.pod.cluster.local.", A, "NXDomain"),
        ("dns-version.cluster.local.", TXT, "1.0.1"),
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
            "0 100 3306 db-0.db.default.svc.cluster.local.",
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
