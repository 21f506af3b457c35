//! Projects with what a cluster adds: a home, claims, and facts about images.

use super::*;

fn given() -> Given {
    let mut given = Given {
        may_use_home: true,
        ..Given::default()
    };
    given.state.home.node = Some("home".to_owned());
    given.state.home.address = Some([10, 0, 0, 1].into());
    given
}

fn at_home(services: Value, files: &[(&str, &str)], given: &Given) -> Project {
    attempt_with(json!({"services": services}), files, given).unwrap()
}

fn is_tied(pod: &Value) -> bool {
    let required = &pod["affinity"]["nodeAffinity"][placement::REQUIRED];
    required["nodeSelectorTerms"][0]["matchFields"][0]["values"] == json!(["home"])
}

#[test]
fn what_uses_the_machine_runs_on_the_home() {
    let volume = |name| json!({"type": "volume", "source": name, "target": "/v"});
    let services = json!({
        "path": {"volumes": [bind("/mnt/a", "/a", false), volume("shared")]},
        "sharer": {"volumes": [volume("shared")]},
        "device": {"devices": [{"source": "/dev/ttyUSB0"}]},
        "port": {"ports": [{"host_ip": "127.0.0.1", "target": 80, "published": "81"}]},
        "gateway": {"extra_hosts": ["host=host-gateway"]},
        "free": {"volumes": [volume("own"), bind("/srv/shop/data", "/data", false)]},
    });
    let project = at_home(services, &[], &given());
    for name in ["path", "sharer", "device", "port", "gateway", "free"] {
        assert_eq!(is_tied(project.pod(name)), name != "free", "{name}");
    }
    assert_eq!(project.pod("gateway")["hostAliases"][0]["ip"], "10.0.0.1");
    let port = &project.pod("port")["containers"][0]["ports"][0];
    assert_eq!(port["hostIP"], "127.0.0.1");
}

#[test]
fn a_folder_stays_where_its_data_is() {
    let services = json!({"a": {"volumes": [bind("/srv/shop/photos", "/p", true)]}});
    let mut given = given();
    let first = at_home(services.clone(), &[("/srv/shop/photos/a", "large")], &given);
    given
        .claims
        .insert(first.transfers[0].claim.clone(), String::new());
    let without_folder = at_home(services.clone(), &[], &given);
    assert_eq!(without_folder.objects, first.objects);

    given.state.home.folders = [(".".to_owned(), "/opt/shop".into())].into();
    let own = at_home(services, &[], &given);
    let path = &own.pod("a")["volumes"][0]["hostPath"]["path"];
    assert!(path == "/opt/shop/photos" && is_tied(own.pod("a")));
}

#[test]
fn own_folders_that_services_write_to_are_streamed_into_claims() {
    let mounts = [("data", false), ("new", false), ("conf", true)];
    let mounts = mounts.map(|(it, is_read_only)| {
        bind(&format!("/srv/shop/{it}"), &format!("/{it}"), is_read_only)
    });
    let files = [("/srv/shop/data/a", "row"), ("/srv/shop/conf/a", "key")];
    let mut given = given();
    given.state.home.folders = [(".".to_owned(), "/srv/shop".into())].into();
    given.leaves_folders = true;
    let project = at_home(json!({"a": {"volumes": mounts}}), &files, &given);
    let sent = project
        .transfers
        .iter()
        .map(|it| &it.path)
        .collect::<Vec<_>>();
    assert_eq!(sent, [Path::new("/srv/shop/data")]);
    let claims = project
        .objects
        .iter()
        .filter_map(bound_path)
        .collect::<Vec<_>>();
    assert_eq!(claims, ["./data", "./new"]);
    assert!(!project.is_tied, "a restore may put it on any node");
}

#[test]
fn an_image_adds_its_digest_its_volumes_and_its_check() {
    let config = json!({"Volumes": {"/data": {}, "/v/inner": {}}, "Healthcheck": {"Test": ["CMD", "true"], "Interval": 2_000_000_000}});
    let mut given = given();
    let facts = ImageFacts::of("sha256:1".into(), Some("sha256:2".into()), &config);
    given.state.images.insert("db:1".to_owned(), facts);
    let services = json!({
        "db": {"image": "db:1", "volumes": [{"type": "volume", "source": "v", "target": "/v"}]},
        "web": {"depends_on": {"db": {"condition": "service_healthy"}}},
    });
    let project = at_home(services.clone(), &[], &given);
    let container = &project.pod("db")["containers"][0];
    assert_eq!(container["image"], "db:1@sha256:2");
    assert_eq!(container["readinessProbe"]["periodSeconds"], 2);
    assert_eq!(container["volumeMounts"][1]["mountPath"], "/data");
    let claims = project.all("PersistentVolumeClaim");
    assert_eq!(claims.len(), 2);

    given.state.images.clear();
    let source = claim_source(claims[1]).to_owned();
    given.claims.insert("any".to_owned(), source);
    let unknown = at_home(services, &[], &given);
    assert_eq!(unknown.all("PersistentVolumeClaim"), claims);
}

#[test]
fn a_borrowed_network_is_one_pod() {
    let borrower = |condition| json!({"network_mode": "service:vpn", "depends_on": {"vpn": {"condition": condition}}});
    let vpn = json!({"healthcheck": {"test": ["CMD", "true"]}});
    for (condition, expected) in [("service_started", 2), ("service_healthy", 1)] {
        let after = json!({"depends_on": {"app": {"condition": "service_started"}}});
        let project = project(json!({"after": after, "app": borrower(condition), "vpn": vpn}));
        let pod = project.pod("vpn");
        assert_eq!(pod["containers"].as_array().unwrap().len(), expected);
        assert_eq!(crate::json::containers(&json!({"spec": pod})).count(), 2);
        assert_eq!(project.workloads[1].service, "after");
    }
}

#[test]
fn a_doubt_about_one_router_closes_all_of_the_service() {
    let sites = |further: Value| {
        let mut labels = json!({
            "traefik.http.routers.a.rule": "Host(`a.test`)", "traefik.http.routers.a.middlewares": "to-https",
            "traefik.http.routers.b.rule": "Host(`a.test`) && PathPrefix(`/admin`)",
            "traefik.http.middlewares.to-https.redirectScheme.scheme": "https",
            "traefik.http.services.a.loadBalancer.server.port": "80", "traefik.enable": "true",
        });
        let further = further.as_object().unwrap().clone();
        labels.as_object_mut().unwrap().extend(further);
        project(json!({"web": {"labels": labels}}))
            .all("Ingress")
            .len()
    };
    assert_eq!(
        sites(json!({"traefik.http.routers.b.entrypoints": "websecure"})),
        1
    );
    for (key, value) in [
        ("enable", "0"),
        ("http.routers.b.middlewares", "login@file"),
        ("http.routers.b.entrypoints", "vpn"),
        ("http.routers.b.tls.options", "clients"),
        ("http.routers.b.service", "api@internal"),
        ("http.routers.b.rule", "ClientIP(`10.0.0.1`)"),
        ("http.middlewares.to-https.basicauth.users", "a:b"),
    ] {
        assert_eq!(sites(json!({format!("traefik.{key}"): value})), 0, "{key}");
    }
}

#[test]
fn what_a_node_cannot_do_as_docker_does_is_warned_of() {
    let services = json!({"a": {
        "devices": [{"source": "/dev/net/tun"}, {"source": "/dev/ttyUSB0"}],
        "volumes": [bind("/srv/shop/data", "/d", false), bind("/srv/shop/conf", "/c", true)],
    }});
    let mut given = given();
    given.state.home.folders = [(".".to_owned(), "/srv/shop".into())].into();
    let warnings = at_home(services, &[], &given).warnings;
    assert_eq!(paths(&warnings), ["services", "services.a.devices[1]"]);
    assert!(
        warnings[0].text.contains("on the home: ./data. "),
        "{}",
        warnings[0]
    );
}
