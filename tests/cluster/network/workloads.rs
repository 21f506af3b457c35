//! Tests that the pods of ReplicaSets and ReplicationControllers answer requests. Also runs a guest book application.

use serde_json::{Value, json};

use crate::fixtures::dev::{STEP_TIMEOUT, items, until};
use crate::fixtures::network_lab::{IMAGE, Lab};

/// A Perl program that runs one of the guest book's three components. Its argument names the component. `primary`
/// stores entries, `replica` copies them, and `front` writes to `primary` and reads from `replica`.
const GUEST_BOOK: &str = r#"
use IO::Socket::INET;
my ($part, $entries) = ($ARGV[0], "");
sub ask {
    my $socket = IO::Socket::INET->new(PeerAddr => $_[0], PeerPort => 80, Timeout => 3) or return "";
    print $socket "GET $_[1] HTTP/1.0\r\n\r\n";
    my $response = join "", <$socket>;
    $response =~ s/.*?\r\n\r\n//s;
    return $response;
}
my $server = IO::Socket::INET->new(LocalPort => 80, Listen => 99, ReuseAddr => 1) or die $!;
while (my $client = $server->accept) {
    my ($path) = <$client> =~ m{GET /(\S*)};
    if ($part eq "replica") { $entries = ask("primary", "/") }
    elsif ($part eq "front" && $path) { $entries = ask("primary", "/$path") }
    elsif ($part eq "front") { $entries = ask("replica", "/") }
    elsif ($path) { $entries .= "$path\n" }
    print $client "HTTP/1.0 200 OK\r\n\r\n$entries";
    close $client;
}"#;

/// A pod template with one container. `overrides` is merged into the container.
fn pod_template(app: &str, overrides: &Value) -> Value {
    let mut container = json!({"name": "c", "image": IMAGE, "imagePullPolicy": "Never"});
    json_patch::merge(&mut container, overrides);
    json!({
        "metadata": {"labels": {"app": app}},
        "spec": {"terminationGracePeriodSeconds": 0, "containers": [container]},
    })
}

/// Waits until `count` replicas run, and each answers with its own name through the API's pod proxy.
fn await_replicas_serve(lab: &Lab, app: &str, count: usize) {
    until(&format!("{count} replicas serve"), STEP_TIMEOUT, || {
        let pods = lab.get(1, &format!("pods -l app={app}"))?;
        let names = items(&pods)
            .iter()
            .map(|pod| pod["metadata"]["name"].as_str().unwrap().to_owned());
        let names: Vec<_> = names.collect();
        for name in &names {
            let path = format!("/api/v1/namespaces/default/pods/{name}:80/proxy/");
            let printed = lab.kubectl(1, &format!("get --raw {path}"))?;
            assert_eq!(printed.trim(), name);
        }
        (names.len() == count)
            .then_some(())
            .ok_or_else(|| format!("{names:?}"))
    });
}

/// Each replica of a ReplicaSet answers requests.
pub fn replicaset_serves(lab: &Lab) {
    let spec = json!({
        "replicas": 2, "selector": {"matchLabels": {"app": "rs"}}, "template": pod_template("rs", &json!({})),
    });
    lab.apply(
        &[json!({"apiVersion": "apps/v1", "kind": "ReplicaSet", "metadata": {"name": "rs"}, "spec": spec})],
    );
    await_replicas_serve(lab, "rs", 2);
}

/// Each replica of a ReplicationController answers requests, also after `kubectl scale`.
///
/// Conformance: `rc-serves`, `kubectl-rc-create`, `kubectl-rc-scale`.
pub fn a_replication_controller_serves_before_and_after_scaling(lab: &Lab) {
    let spec = json!({"replicas": 2, "selector": {"app": "rc"}, "template": pod_template("rc", &json!({}))});
    lab.apply(
        &[json!({"apiVersion": "v1", "kind": "ReplicationController", "metadata": {"name": "rc"}, "spec": spec})],
    );
    await_replicas_serve(lab, "rc", 2);
    for count in [1, 2] {
        lab.kubectl(1, &format!("scale rc rc --replicas={count}"))
            .unwrap();
        await_replicas_serve(lab, "rc", count);
    }
}

/// The guest book's components find each other through Services, and an entry that is written can be read back.
pub fn kubectl_guestbook(lab: &Lab) {
    let deployment_and_service = |(name, replicas): (&str, usize)| {
        let command = json!({"command": ["/usr/bin/perl", "-e", GUEST_BOOK, name]});
        let spec = json!({
            "replicas": replicas, "selector": {"matchLabels": {"app": name}}, "template": pod_template(name, &command),
        });
        let service_spec = json!({"selector": {"app": name}, "ports": [{"port": 80}]});
        [
            json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": spec}),
            json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": service_spec}),
        ]
    };
    let components = [("front", 3), ("primary", 1), ("replica", 2)];
    lab.apply(
        &components
            .into_iter()
            .flat_map(deployment_and_service)
            .collect::<Vec<_>>(),
    );
    let await_entry = |text: &str| {
        until("the entry can be read", STEP_TIMEOUT, || {
            let printed = lab.http_get_from("pod-1", "front")?;
            printed.contains(text).then_some(()).ok_or(printed)
        });
    };
    until("an entry is written", STEP_TIMEOUT, || {
        let printed = lab.http_get_from("pod-1", "front/first")?;
        printed.contains("first").then_some(()).ok_or(printed)
    });
    await_entry("first");
    lab.http_get_from("pod-1", "front/second").unwrap();
    await_entry("second");
}
