//! Translates projects in the form that Compose prints. `tests/judges/compose` gives real files to real servers.

mod at_home;
mod sites;

use std::io;

use serde_json::json;

use super::*;
use crate::file::Given;

/// Files with their text, by absolute path.
struct Disk<'a>(&'a [(&'a str, &'a str)]);

impl Machine for Disk<'_> {
    fn read(&self, path: &Path) -> io::Result<Tree> {
        let entry = |content| Entry {
            content,
            mode: 0o755,
            uid: 1000,
            gid: 1000,
        };
        let mut tree = Tree::new();
        for (name, text) in self.0 {
            if let Some(inner) = name.strip_prefix(path.to_str().unwrap()) {
                if *text == "large" {
                    return Err(io::ErrorKind::FileTooLarge.into());
                }
                tree.insert("files".to_owned(), entry(Content::Folder));
                tree.insert(
                    format!("files{inner}"),
                    entry(Content::File(text.as_bytes().to_vec())),
                );
            }
        }
        Ok(tree)
    }
}

pub(super) fn attempt(config: Value, files: &[(&str, &str)]) -> Result<Project, Refusals> {
    attempt_with(config, files, &Given::default())
}

pub(super) fn attempt_with(
    mut config: Value,
    files: &[(&str, &str)],
    given: &Given,
) -> Result<Project, Refusals> {
    config["name"] = "my_shop".into();
    for service in config["services"].as_object_mut().unwrap().values_mut() {
        if service["networks"].is_null() && service["network_mode"].is_null() {
            service["networks"] = json!({"default": null});
        }
    }
    translate(&Input {
        config: &config,
        folder: Path::new("/srv/shop"),
        images: &BTreeMap::new(),
        facts: &given.state.images,
        home: &given.state.home,
        claims: &given.claims,
        plain_hosts: &given.plain_hosts,
        entrances: &given.entrances,
        jobs: &given.jobs,
        logins: &given.logins,
        may_use_home: given.may_use_home,
        leaves_folders: given.leaves_folders,
        helper_image: "self",
        variables: &[("PASSWORD", "a$$b"), ("HOME", "/home/me")]
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .into(),
        machine: &Disk(files),
    })
}

fn project(services: Value) -> Project {
    attempt(json!({"services": services}), &[]).unwrap()
}

fn bind(source: &str, target: &str, read_only: bool) -> Value {
    json!({"type": "bind", "source": source, "target": target, "read_only": read_only})
}

fn paths(remarks: &[Remark]) -> Vec<&str> {
    remarks.iter().map(|remark| remark.path.as_str()).collect()
}

impl Project {
    fn all(&self, kind: &str) -> Vec<&Value> {
        self.objects
            .iter()
            .filter(|object| object["kind"] == kind)
            .collect()
    }

    fn spec(&self, kind: &str, name: &str) -> &Value {
        &self
            .all(kind)
            .into_iter()
            .find(|object| object["metadata"]["name"] == name)
            .unwrap()["spec"]
    }

    fn pod(&self, name: &str) -> &Value {
        &self.spec("Deployment", name)["template"]["spec"]
    }
}

#[test]
fn all_refusals_come_at_once_with_their_paths() {
    let port = |published: &str| json!({"target": 80, "published": published});
    let volume =
        |name: &str| json!({"type": "volume", "source": name, "target": format!("/{name}")});
    let services = json!({
        "a": {"image": "a:1", "depends_on": {"b": {"condition": "service_started"}}, "devices": [{"source": "nvidia.com/gpu=all"}], "ports": [port("22")]},
        "b": {"depends_on": {"a": {"condition": "service_healthy"}}, "networks": {"n": {"ipv4_address": "10.0.0.2", "aliases": ["a"]}}, "command": ["10.0.0.2"]},
        "c": {"ports": [port("80"), {"target": 1, "host_ip": "192.0.2.1"}], "image": "x:", "volumes": [volume("v_1"), volume("v-1")]},
        "d": {"ports": [port("80")], "volumes": [bind("/var/run/docker.sock", "/s", true), {"type": "bind", "source": "/srv/shop/typo", "target": "/t", "bind": {"create_host_path": false}}]},
        "my_db": {"deploy": {"novel": 1}, "expose": ["1"], "secrets": [{"source": "s"}], "x-mine": 1},
        "my-db": {},
    });
    let config = json!({"services": services, "secrets": {"s": {"environment": "UNSET"}, "unused": {"driver": "x"}}});
    let expected = "secrets.s services.a.depends_on.b services.a.devices[0] services.a.ports[0] services.b.depends_on.a \
        services.b.networks.n.aliases[0] services.b.networks.n.ipv4_address services.c.image services.c.ports[1] \
        services.d.ports[0] services.d.volumes[0] services.d.volumes[1] services.my_db services.my_db.deploy.novel volumes.v-1";
    let mut given = Given::default();
    let without_check = ImageFacts::of("sha256:1".into(), None, &json!({}));
    given.state.images.insert("a:1".to_owned(), without_check);
    let refusals = attempt_with(config, &[], &given).unwrap_err().0;
    assert_eq!(paths(&refusals).join(" "), expected);
    assert!(namespace("kube-system").is_err());
}

#[test]
fn a_loopback_port_is_never_published_to_all() {
    for address in ["127.0.0.1", "127.8.0.1", "::1", "::ffff:127.0.0.1"] {
        let project = project(
            json!({"db": {"ports": [{"host_ip": address, "target": 5432, "published": "5432"}]}}),
        );
        assert!(!json!(project.objects).to_string().contains("5432"));
        assert_eq!(paths(&project.warnings), ["services.db.ports[0]"]);
    }
}

#[test]
fn dollars_reach_the_container_as_compose_means_them() {
    let project = project(json!({"a": {
        "entrypoint": [], "command": ["$$A", "$$(A) $$$$"], "environment": {"A": "p$$$$w", "UNSET": null},
        "healthcheck": {"test": ["CMD-SHELL", "$$(A)"], "interval": "1m0.5s"},
    }}));
    let container = &project.pod("a")["containers"][0];
    assert_eq!(container["command"], json!(["$A", "$$(A) $$$$"]));
    assert_eq!(container["env"], json!([{"name": "A", "value": "p$$$$w"}]));
    assert_eq!(
        container["readinessProbe"]["exec"]["command"],
        json!(["/bin/sh", "-c", "$(A)"])
    );
    assert_eq!(container["readinessProbe"]["periodSeconds"], 61);
}

#[test]
fn each_name_of_a_service_resolves_even_while_it_is_unhealthy() {
    let project = project(json!({
        "db": {"container_name": "Main", "hostname": "host", "networks": {"default": {"aliases": ["sql"]}}},
        "web": {"links": ["db:linked"], "container_name": "my_web"},
    }));
    let expected = json!({"clusterIP": "None", "publishNotReadyAddresses": true, "selector": {SERVICE_LABEL: "db"}});
    for name in ["db", "main", "host", "sql"] {
        assert_eq!(project.spec("Service", name), &expected);
    }
    let web = project.all("Service").pop().unwrap();
    assert_eq!(
        web["metadata"]["annotations"]["kagero.dev/aliases"],
        "my_web tasks.web"
    );
    assert!(project.warnings.is_empty());
}

#[test]
fn only_the_linking_service_searches_for_the_alias_of_a_link() {
    let project = project(json!({
        "a": {"links": ["one:db"]}, "b": {"links": ["two:db"]}, "one": {"links": ["two"]}, "two": {},
    }));
    let services = project.all("Service");
    assert_eq!(services.len(), 8);
    for (linker, linked) in [("a", services[5]), ("b", services[7])] {
        let alias = &linked["metadata"]["annotations"]["kagero.dev/aliases"];
        let (alias, _) = alias.as_str().unwrap().split_once(" tasks.").unwrap();
        let label = alias.strip_prefix("db.").unwrap();
        let searches = json!([format!("{label}.my-shop.svc.cluster.local")]);
        assert_eq!(project.pod(linker)["dnsConfig"]["searches"], searches);
    }
    assert_ne!(project.pod("a")["dnsConfig"], project.pod("b")["dnsConfig"]);
    assert!(project.pod("one")["dnsConfig"].is_null());
    let services = json!({"a": {"links": ["b:a", "c:d", "b:e/f"]}, "b": {}});
    assert_eq!(
        attempt(json!({"services": services}), &[])
            .unwrap_err()
            .0
            .len(),
        3
    );
}

#[test]
fn a_config_with_content_is_a_writable_copy() {
    let services = json!({"a": {"configs": [{"source": "text"}, {"source": "file"}]}});
    let configs = json!({"text": {"content": "a"}, "file": {"file": "/srv/shop/f"}});
    let config = json!({"services": services, "configs": configs});
    let project = attempt(config, &[("/srv/shop/f", "b")]).unwrap();
    let pod = project.pod("a");
    let mounts = &pod["containers"][0]["volumeMounts"];
    assert!(mounts[0]["readOnly"].is_null() && mounts[1]["readOnly"] == true);
    assert_eq!(
        pod["volumes"][0],
        json!({"name": mounts[0]["name"], "emptyDir": {}})
    );
}

#[test]
fn dependencies_hold_through_a_chain() {
    let check = json!({"test": ["CMD", "true"]});
    let project = project(json!({
        "a": {"depends_on": {"b": {"condition": "service_started"}}},
        "b": {"healthcheck": check, "depends_on": {"db": {"condition": "service_healthy"}, "migrate": {"condition": order::COMPLETED}}},
        "db": {"healthcheck": check, "restart": "no"}, "migrate": {"restart": "on-failure:2"}, "seed": {"restart": "no"},
    }));
    let kinds: Vec<_> = project
        .workloads
        .iter()
        .map(|workload| format!("{} {}", workload.kind, workload.service))
        .collect();
    assert_eq!(
        kinds.join(", "),
        "Deployment db, Job migrate, Deployment b, Deployment a, Deployment seed"
    );
    let job = project.workloads[1].name.as_str();
    assert_eq!(project.workloads[3].after, [job]);
    assert_eq!(project.spec("Job", job)["backoffLimit"], 2);
    let waits = json!([
        "./kagero",
        "compose-wait",
        "b-started.my-shop.svc.cluster.local.",
        "db-ready.my-shop.svc.cluster.local."
    ]);
    assert_eq!(project.pod("a")["initContainers"][0]["command"], waits);
    assert!(project.spec("Service", "db-ready")["publishNotReadyAddresses"].is_null());
}

#[test]
fn a_changed_file_changes_only_the_pods_that_use_it() {
    let config = json!({"secrets": {"s": {"file": "/srv/shop/conf/a"}}, "services": {
        "file": {"volumes": [bind("/srv/shop/conf/a", "/a", true)]},
        "folder": {"volumes": [bind("/srv/shop/conf", "/c", false)]},
        "secret": {"secrets": [{"source": "s"}]},
        "follower": {"depends_on": {"file": {"restart": true}}},
        "other": {"depends_on": {"file": {"required": true}}},
    }});
    let [first, same, changed] =
        ["1", "1", "2"].map(|text| attempt(config.clone(), &[("/srv/shop/conf/a", text)]).unwrap());
    assert_eq!(first.objects, same.objects);
    assert_eq!(
        first.all("PersistentVolumeClaim"),
        changed.all("PersistentVolumeClaim")
    );
    for name in ["file", "folder", "secret", "follower", "other"] {
        assert_eq!(
            first.spec("Deployment", name) == changed.spec("Deployment", name),
            name == "other",
            "{name}"
        );
    }
    assert_eq!(
        first.pod("file")["volumes"][0]["secret"]["items"][0]["mode"],
        0o755
    );
    assert!(first.all("ConfigMap").is_empty());
}

#[test]
fn services_share_volumes_and_folders() {
    let named = json!({"type": "volume", "source": "db_data", "target": "/v"});
    let project = project(json!({
        "a": {"volumes": [named, bind("/srv/shop/data/db", "/db", false)]},
        "b": {"volumes": [named, bind("/srv/shop/data", "/all", false)]},
    }));
    let (a, b) = (project.pod("a"), project.pod("b"));
    assert_eq!(project.all("PersistentVolumeClaim").len(), 2);
    assert_eq!(
        b["volumes"][0]["persistentVolumeClaim"]["claimName"],
        "db-data"
    );
    assert_eq!(
        b["initContainers"][0]["command"],
        json!([
            "./kagero",
            "compose-fill",
            "image",
            "/volume-1",
            "/v",
            "/volume-0"
        ])
    );
    assert_eq!(a["volumes"][2], b["volumes"][2]);
    assert_eq!(
        project.spec("Deployment", "a")["strategy"]["type"],
        "Recreate"
    );
}

#[test]
fn an_inner_path_is_part_of_the_outer_claim() {
    let app = json!({"volumes": [bind("/srv/shop/data", "/data", false)]});
    let before = project(json!({"app": app}));
    let after = project(
        json!({"app": app, "backup": {"volumes": [bind("/srv/shop/data/db", "/src", true)]}}),
    );
    assert_eq!(before.pod("app"), after.pod("app"));
    assert_eq!(after.pod("backup")["volumes"], after.pod("app")["volumes"]);
    assert_eq!(
        after.pod("backup")["containers"][0]["volumeMounts"][0]["subPath"],
        "files/db"
    );
}

#[test]
fn a_copy_shows_the_claims_inside_it() {
    let config = json!({"services": {
        "a": {"volumes": [bind("/srv/shop/data/db", "/db", false)]},
        "b": {"volumes": [bind("/srv/shop/data", "/all", true)]},
    }});
    let project = attempt(config, &[("/srv/shop/data/x", "1")]).unwrap();
    let (a, b) = (project.pod("a"), project.pod("b"));
    assert_eq!(
        b["containers"][0]["volumeMounts"][1]["mountPath"],
        "/all/db"
    );
    // Users' data is found by this name.
    for volume in [&a["volumes"][0], &b["volumes"][1]] {
        assert_eq!(
            volume["persistentVolumeClaim"]["claimName"],
            "bind-data-db-65bf8f49"
        );
    }
}

#[test]
fn a_path_cannot_leave_the_claim_with_its_data() {
    let objects =
        |path: &str| project(json!({"a": {"volumes": [bind(path, "/data", false)]}})).objects;
    let (folder, existing) = (Path::new("/srv/shop"), objects("/srv/shop/data"));
    for (path, is_accepted) in [
        ("/srv/shop/data", true),
        ("/srv/shop/database", true),
        ("/srv/shop/data/db", false),
        ("/srv/shop", false),
        ("/srv", false),
    ] {
        let checked = check_claims(folder, &BTreeMap::new(), &existing, &objects(path));
        assert_eq!(checked.is_ok(), is_accepted, "{path}");
    }
}

#[test]
fn a_secret_stays_in_secrets_and_in_memory() {
    let grants =
        json!([{"source": "s"}, {"source": "s", "target": "own", "uid": "70", "mode": "0400"}]);
    let config = json!({"services": {"a": {"secrets": grants}}, "secrets": {"s": {"environment": "PASSWORD"}}});
    let project = attempt(config, &[]).unwrap();
    assert!(project.all("ConfigMap").is_empty());
    assert_eq!(project.all("Secret")[0]["data"]["files-0"], "YSQkYg==");
    assert_eq!(
        project.pod("a")["volumes"][1]["emptyDir"]["medium"],
        "Memory"
    );
    assert_eq!(
        project.pod("a")["containers"][0]["volumeMounts"][1]["mountPath"],
        "/run/secrets/own"
    );
}

#[test]
fn networks_admit_their_members_and_published_ports() {
    let ports = json!([{"target": 80, "published": "8080"}]);
    let config = json!({"networks": {"back": {"internal": true}}, "services": {
        "web": {"networks": {"front": null, "back": null}, "ports": ports},
        "db": {"networks": {"back": null}, "ports": ports}, "alone": {"network_mode": "none"},
    }});
    let project = attempt(config, &[]).unwrap();
    let [web, db, alone] = ["web", "db", "alone"].map(|name| project.spec("NetworkPolicy", name));
    let back = json!([{"podSelector": {"matchLabels": {"network.compose.kagero.dev/my_shop_back": "true"}}}]);
    assert_eq!(
        web["ingress"][1],
        json!({"ports": [{"port": 80, "protocol": "TCP"}]})
    );
    assert_eq!(web["policyTypes"], json!(["Ingress"]));
    assert_eq!(
        (&db["ingress"], &db["egress"]),
        (&json!([{"from": back}]), &json!([{"to": back}]))
    );
    assert_eq!(alone["policyTypes"], json!(["Ingress", "Egress"]));
    assert!(alone["ingress"].is_null() && alone["egress"].is_null());
}

#[test]
fn deploy_keeps_its_meaning() {
    let project = project(
        json!({"agent": {"deploy": {"mode": "global"}}, "web": {"deploy": {
            "replicas": 3, "update_config": {"order": "start-first", "parallelism": 2},
            "resources": {"limits": {"cpus": 0.1, "memory": "1610612736"}, "reservations": {"memory": "1048576"}},
            "placement": {"constraints": ["node.labels.disk != slow"]},
        }}}),
    );
    assert_eq!(project.all("DaemonSet").len(), 1);
    assert_eq!(
        project.spec("Deployment", "web")["strategy"]["rollingUpdate"],
        json!({"maxSurge": 2, "maxUnavailable": 0})
    );
    let resources = json!({"limits": {"cpu": "100m", "memory": "1536Mi"}, "requests": {"cpu": "0", "memory": "1Mi"}});
    assert_eq!(project.pod("web")["containers"][0]["resources"], resources);
    let expression = json!({"key": "disk", "operator": "NotIn", "values": ["slow"]});
    assert!(
        project.pod("web")["affinity"]
            .to_string()
            .contains(&expression.to_string())
    );
    assert!(project.spec("Service", "web")["publishNotReadyAddresses"].is_null());
}

#[test]
fn privileges_are_named_but_not_granted() {
    let project = project(json!({
        "a": {"cap_add": ["cap_chown", "NET_RAW"], "user": "postgres"},
        "b": {"cap_add": ["NET_ADMIN"], "network_mode": "host", "volumes": [bind("/proc", "/p", true)]},
    }));
    assert_eq!(
        paths(&project.privileged).join(", "),
        "services.b.cap_add, services.b.network_mode, services.b.volumes[0]"
    );
    assert_eq!(project.objects[0]["metadata"], json!({"name": "my-shop"}));
    assert_eq!(
        project.spec("Deployment", "a")["template"]["metadata"]["annotations"]["user.kagero.dev/a"],
        "postgres"
    );
}

#[test]
fn a_claim_is_named_by_a_relative_path() {
    for (path, relative) in [
        ("/srv/shop", "."),
        ("/srv/data/", "../data"),
        ("/home/me/data", "~/data"),
    ] {
        let project = project(json!({"a": {"volumes": [bind(path, "/data", false)]}}));
        let name = project.all("PersistentVolumeClaim")[0]["metadata"]["name"]
            .as_str()
            .unwrap();
        assert!(name.ends_with(&output::short_hash(relative)), "{path}");
        assert_eq!(
            bound_path(project.all("PersistentVolumeClaim")[0]),
            Some(relative)
        );
    }
}
