//! Tests certificates for Ingresses with a real ACME server: the first certificate, its renewal, and a refused order.
//!
//! The unit tests of the Ingress proxy are in `src/pods/ingress` and `src/node/local_pods/ingress`.

use std::fs;
use std::process::Command;
use std::time::Duration;

use kagero::env::test_ports::reserve_addresses;
use serde_json::json;
use tempfile::NamedTempFile;

use crate::fixtures::dev::until;
use crate::fixtures::machines::Machines;
use crate::fixtures::pebble::{Pebble, REFUSED_HOST};

/// Time limit for forming a cluster and then completing an ACME order with two challenges. Pebble, the ACME test
/// server, also rejects a few requests on purpose, to test that clients retry.
const CERTIFICATE_TIMEOUT: Duration = Duration::from_secs(120);
const HOST: &str = "web.example.com";

/// Two nodes, and their ACME server Pebble.
struct Cluster {
    machines: Machines,
    /// The HTTPS address of each node.
    https_addresses: [String; 2],
    pebble: Pebble,
}

impl Cluster {
    /// Starts the servers. Every DNS name resolves to this machine. Pebble sends its challenges to the second node,
    /// although the first node is the leader and orders the certificates.
    fn start() -> Self {
        let [
            acme_server,
            acme_management,
            dns_server,
            dns_management,
            first_peer,
            second_peer,
            first_http,
            first_https,
            second_http,
            second_https,
        ] = reserve_addresses();
        let addresses = [acme_server, acme_management, dns_server, dns_management];
        let addresses = addresses.map(|address| address.parse().unwrap());
        let pebble = Pebble::start(addresses, second_http.parse().unwrap(), |program| {
            Command::new(program)
        });
        let mut machines = Machines::new(std::slice::from_ref(&first_peer));
        machines.variables = vec![("SSL_CERT_FILE".to_owned(), pebble.server_ca_file())];
        for (name, peer_address, addresses) in [
            ("n1", &first_peer, format!("{first_http},{first_https}")),
            ("n2", &second_peer, format!("{second_http},{second_https}")),
        ] {
            let email = "me@example.com";
            let acme = [
                "--acme-email",
                email,
                "--acme-server",
                &pebble.directory_url,
            ];
            let node_flags = ["--voters", "1", "--ingress", &addresses];
            machines.start(name, peer_address, &[acme, node_flags].concat());
        }
        Self {
            machines,
            https_addresses: [first_https, second_https],
            pebble,
        }
    }

    /// Creates an Ingress for a host. The Ingress and the Secret for its certificate are both called `name`.
    fn create_ingress(&self, name: &str, host: &str) {
        let backend = json!({"service": {"name": name, "port": {"number": 80}}});
        let tls = json!([{"hosts": [host], "secretName": name}]);
        let paths = json!([{"path": "/", "pathType": "Prefix", "backend": backend}]);
        let ingress = json!({
            "apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": {"name": name},
            "spec": {"rules": [{"host": host, "http": {"paths": paths}}], "tls": tls},
        });
        let file = NamedTempFile::new().unwrap();
        fs::write(&file, ingress.to_string()).unwrap();
        let apply = ["apply", "-f", file.path().to_str().unwrap()];
        until("the Ingress is accepted", CERTIFICATE_TIMEOUT, || {
            let applied = self.machines.kubectl("n1", &apply);
            let errors = String::from_utf8_lossy(&applied.stderr).into_owned();
            applied.status.success().then_some(()).ok_or(errors)
        });
    }

    /// Requests the page from each node, as a client that trusts Pebble. Each returned string is a page followed by the
    /// node's certificates. If a request fails, returns curl's error and the leader's log.
    fn fetch_from_all_nodes(&self) -> Result<Vec<String>, String> {
        let fetch_page = |address: &String| {
            let mut curl = Command::new("curl");
            curl.args([
                "-sS",
                "-m",
                "5",
                "-w",
                "%{certs}",
                "--cacert",
                &self.pebble.issuer_ca_file(),
            ]);
            curl.args([
                "--connect-to",
                &format!("::{address}"),
                &format!("https://{HOST}/"),
            ]);
            let output = curl.output().unwrap();
            let [page, errors] =
                [output.stdout, output.stderr].map(|text| String::from_utf8(text).unwrap());
            let errors = format!("{errors}\n{}", self.machines.log("n1"));
            output.status.success().then_some(page).ok_or(errors)
        };
        self.https_addresses.iter().map(fetch_page).collect()
    }
}

#[test]
fn a_trusted_certificate_is_issued_and_renewed() {
    let cluster = Cluster::start();
    let machines = &cluster.machines;
    cluster.create_ingress("refused", REFUSED_HOST);
    cluster.create_ingress("web", HOST);
    let first_pages = until("clients trust the host", CERTIFICATE_TIMEOUT, || {
        cluster.fetch_from_all_nodes()
    });
    for page in &first_pages {
        assert!(page.contains("This site is not available"), "{page}");
        assert!(page.contains("BEGIN CERTIFICATE"), "{page}");
    }
    let challenge_config_map = ["configmap", "kagero-acme-challenges"];
    let get_in_kube_system = ["-n", "kube-system", "get"];
    let table = machines.kubectl_ok(
        "n2",
        &[&get_in_kube_system[..], &challenge_config_map].concat(),
    );
    // The column `DATA` shows the number of keys, one for each open challenge.
    assert!(table.contains(" 0 "), "challenges are left: {table}");

    let renew_annotation = "kagero.dev/renew-certificate-at=2020-01-01T00:00:00Z";
    machines.kubectl_ok(
        "n1",
        &["annotate", "secret", "web", "--overwrite", renew_annotation],
    );
    until(
        "both nodes have a new certificate",
        CERTIFICATE_TIMEOUT,
        || {
            let pages = cluster.fetch_from_all_nodes().unwrap();
            let is_new = pages.iter().all(|page| !first_pages.contains(page));
            is_new.then_some(()).ok_or_else(|| machines.log("n1"))
        },
    );

    // Pebble refuses the order for `REFUSED_HOST`. The retry delay is 2 min after the first failure, and 4 min after
    // the second. The test ends before the second attempt is due.
    let events = machines.kubectl_ok("n1", &["get", "events"]);
    assert!(events.contains("CertificateIssued"), "{events}");
    assert!(events.contains("The next attempt is in 2 min"), "{events}");
    assert!(
        !events.contains("is in 4 min"),
        "retried too early: {events}"
    );
}

#[test]
fn a_certificate_is_ordered_again_for_a_new_host_or_server() {
    let cluster = Cluster::start();
    let machines = &cluster.machines;
    let wait_for_event = |text: &str| {
        until(text, CERTIFICATE_TIMEOUT, || {
            let events = machines.kubectl_ok("n1", &["get", "events"]);
            events.contains(text).then_some(()).ok_or(events)
        });
    };
    cluster.create_ingress("web", "first.example.com");
    wait_for_event("Got a certificate for first.example.com");
    // A corrected host does not wait for the pause after this failure.
    cluster.create_ingress("web", REFUSED_HOST);
    wait_for_event("CertificateFailed");
    cluster.create_ingress("web", HOST);
    let first_pages = until("clients trust the host", CERTIFICATE_TIMEOUT / 2, || {
        cluster.fetch_from_all_nodes()
    });

    let other_server = "kagero.dev/acme-server=https://staging.example/dir";
    machines.kubectl_ok(
        "n1",
        &["annotate", "secret", "web", "--overwrite", other_server],
    );
    until("the certificate is new", CERTIFICATE_TIMEOUT, || {
        let is_new = cluster.fetch_from_all_nodes()? != first_pages;
        is_new.then_some(()).ok_or_else(|| machines.log("n1"))
    });
    let secret = machines.kubectl_ok("n1", &["describe", "secret", "web"]);
    assert!(secret.contains(&cluster.pebble.directory_url), "{secret}");
}

/// Repeats a call of kubectl until it prints this text.
fn await_output(machines: &Machines, arguments: &[&str], text: &str) {
    until(text, CERTIFICATE_TIMEOUT, || {
        let output = machines.kubectl("n2", arguments);
        let output = String::from_utf8_lossy(&output.stdout).into_owned();
        output.contains(text).then_some(()).ok_or(output)
    });
}

#[test]
fn a_certificate_that_cannot_be_counted_is_no_failure() {
    let cluster = Cluster::start();
    cluster.create_ingress("web", HOST);
    let machines = &cluster.machines;
    // Until the account's Secret is deleted in the middle of an order.
    until("CertificateUncounted", CERTIFICATE_TIMEOUT, || {
        for (namespace, name) in [("kube-system", "kagero-acme-account"), ("default", "web")] {
            let flags = ["--ignore-not-found", "--wait=false", "-n", namespace];
            machines.kubectl("n2", &[&["delete", "secret", name], &flags[..]].concat());
        }
        let output = machines.kubectl("n2", &["get", "events"]);
        let events = String::from_utf8_lossy(&output.stdout).into_owned();
        let is_seen = events.contains("CertificateUncounted");
        is_seen.then_some(()).ok_or(events)
    });
    let events = machines.kubectl_ok("n2", &["get", "events"]);
    assert!(events.contains("CertificateIssued"), "{events}");
    assert!(!events.contains("CertificateFailed"), "{events}");
}

#[test]
fn a_new_leader_keeps_the_brake_on_repeated_orders() {
    let mut cluster = Cluster::start();
    cluster.create_ingress("web", HOST);
    let machines = &mut cluster.machines;
    let delete = ["delete", "secret", "web", "--wait=false"];
    for _ in 0..2 {
        await_output(machines, &delete, "deleted");
    }
    await_output(machines, &["get", "secret", "web"], "kubernetes.io/tls");
    assert_eq!(machines.stop("n1"), Some(0));
    await_output(machines, &delete, "deleted");
    await_output(machines, &["get", "events"], "have got 3 certificates");
}
