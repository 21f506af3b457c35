//! Tests requests to an Ingress by its host name, with a certificate from an ACME server that runs on the router of the
//! `Lab` (the test's machines and their network). Each check sends requests in all address families of its cluster.

use std::net::SocketAddr;

use serde_json::json;

use super::{NODES, await_all_pods_answer};
use crate::fixtures::dev::{FORMATION_TIMEOUT, STEP_TIMEOUT, until};
use crate::fixtures::network_lab::{Lab, ROUTER};
use crate::fixtures::pebble::Pebble;

const HOST: &str = "shop.example.com";
/// A script that opens a WebSocket, sends a word and prints the reply. Its argument is the address.
const WEB_SOCKET_SCRIPT: &str = r#"
    my $server = IO::Socket::IP->new(PeerAddr => $ARGV[0], PeerPort => 80) or die $!;
    alarm 5;
    print $server "GET / HTTP/1.1\r\nHost: other\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n";
    <$server> =~ / 101 / or die "no upgrade";
    1 until <$server> eq "\r\n";
    print $server "hello\n";
    print scalar <$server>"#;

/// Starts the ACME server Pebble. Nodes that start later use Pebble for certificates and as their upstream DNS server.
/// Pebble resolves every name to the second node.
pub fn start_pebble(lab: &mut Lab) -> Pebble {
    let family = lab.setup.machine_families[0];
    // Pebble listens on the router's end (1) of the link to machine 1. The ports are for ACME, ACME management, DNS and
    // DNS management.
    let addresses =
        [14_000, 15_000, 8_053, 8_055].map(|port| SocketAddr::new(family.link_address(1, 1), port));
    let pebble = Pebble::start(addresses, family.machine_address(2, 80), |program| {
        lab.command(ROUTER, program)
    });
    lab.variables = vec![
        ("SSL_CERT_FILE", pebble.server_ca_file()),
        ("KAGERO_ACME_EMAIL", "me@example.com".to_owned()),
        ("KAGERO_ACME_SERVER", pebble.directory_url.clone()),
        ("KAGERO_DNS_UPSTREAM", pebble.dns_address.to_string()),
    ];
    pebble
}

/// Checks routing by path, HTTPS and WebSockets. Earlier checks must have created the Service `web`, the Service
/// `by-hand` (whose hand-written endpoint is `pod-2`), and an Ingress whose default backend is `web`.
pub fn run_checks(lab: &Lab, pebble: &Pebble) {
    let path = |path, path_type, service| json!({"path": path, "pathType": path_type, "backend": {"service": {"name": service, "port": {"number": 80}}}});
    let paths = [
        path("/two", "Prefix", "by-hand"),
        path("/two/client", "Exact", "missing"),
    ];
    let spec = json!({"rules": [{"host": HOST, "http": {"paths": paths}}], "tls": [{"hosts": [HOST], "secretName": "shop"}]});
    lab.apply(&[json!({"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": {"name": "shop"}, "spec": spec})]);
    for family in lab.setup.pod_families {
        for node in 1..=NODES {
            let curl = format!(
                "curl -sS -m 5 -w '%{{http_version}} %{{http_code}}' --cacert {} --connect-to '::{}' https://{HOST}",
                pebble.issuer_ca_file(),
                family.machine_address(node, 443)
            );
            let page = until("the certificate is trusted", FORMATION_TIMEOUT, || {
                lab.try_run_on(ROUTER, &format!("{curl}/two/x"))
            });
            // curl prints the body, the HTTP version and the status code.
            assert_eq!(page, "pod-2\n2 200");
            let page = lab.run_on(ROUTER, &format!("{curl}/two/client"));
            assert!(page.ends_with("2 503"), "{page}");
            assert!(!page.contains("missing"), "{page}");
        }
        // Connect to the machine's end (2) of the link between machine 3 and the router.
        let script = format!(
            "perl -MIO::Socket::IP -e '{WEB_SOCKET_SCRIPT}' {}",
            family.link_address(3, 2)
        );
        assert_eq!(
            until("the WebSocket opens", STEP_TIMEOUT, || lab
                .try_run_on(ROUTER, &script)),
            "hello\n"
        );
    }
    // Pebble resolves this external name to the second node, whose Ingress forwards the request to `web`.
    await_all_pods_answer(lab, "pod-3", "www.example.org");
}
