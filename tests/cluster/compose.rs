//! `kagero compose`, with a script in the place of Compose. `tests/manual/compose` has the real one, and builds.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::Command;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::fixtures::dev::{Dev, KAGERO};

pub const COMPOSE: &str = r#"case "$*" in
  version*) echo 2.29.0 ;;
  *--services) echo debug ;;
  *) /bin/cat config.json ;;
esac"#;

struct Project {
    folder: TempDir,
    kubeconfig: PathBuf,
}

impl Project {
    fn new(kubeconfig: PathBuf) -> Self {
        Self {
            folder: tempfile::tempdir().unwrap(),
            kubeconfig,
        }
    }

    fn install_compose(&self, script: &str) {
        let path = self.folder.path().join("docker-compose");
        fs::write(&path, format!("#!/bin/sh\n{script}\n")).unwrap();
        fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
    }

    fn define(&self, services: Value) {
        self.install_compose(COMPOSE);
        let config = json!({"name": "my_shop", "services": services, "networks": {"default": {"name": "my_shop_default"}}});
        fs::write(self.folder.path().join("config.json"), config.to_string()).unwrap();
    }

    #[track_caller]
    fn expect(&self, line: &str, code: i32, words: &str) {
        let output = Command::new(KAGERO)
            .arg("compose")
            .args(line.split(' '))
            .env("PATH", self.folder.path())
            .env("KAGERO_KUBECONFIG", &self.kubeconfig)
            .env("XDG_CACHE_HOME", self.folder.path())
            .current_dir(&self.folder)
            .output()
            .unwrap();
        let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(
            output.status.code() == Some(code) && said.contains(words),
            "{line}: {}\n{said}",
            output.status
        );
    }
}

fn service(subcommand: &str) -> Value {
    json!({"image": "kagero.dev/self", "entrypoint": ["/kagero", subcommand], "stop_grace_period": "1s", "networks": {"default": null}})
}

pub fn idle() -> Value {
    service("pause")
}

fn start() -> (Dev, Project) {
    let dev = Dev::start(1, "kagero");
    let project = Project::new(dev.kubeconfig());
    (dev, project)
}

fn kubectl(dev: &Dev, line: &str) -> String {
    let arguments: Vec<_> = line.split(' ').chain(["--namespace=my-shop"]).collect();
    dev.kubectl_ok(&arguments).trim().to_owned()
}

fn deployments(dev: &Dev) -> String {
    kubectl(dev, "get deployments -o jsonpath={.items[*].metadata.name}")
}

#[test]
fn the_file_is_judged_without_a_cluster() {
    let project = Project::new("no-such-kubeconfig".into());
    project.expect("up", 1, "install Compose 2 or later");
    project.expect("down", 1, "without -p NAME");
    project.install_compose("echo 1.29.2");
    project.expect("up", 1, "`docker-compose` is version 1.29.2");
    project.install_compose("[ $1 = version ] || { echo 'yaml: line 3' >&2; exit 15; }");
    project.expect("up", 1, "yaml: line 3");
    project.define(json!({"web": {"image": "a", "devices": [{"source": "nvidia.com/gpu=all"}]}}));
    project.expect("up", 1, "services.web.devices");
    project.define(json!({"web": {"build": {"context": "."}}}));
    project.expect("up --no-build", 1, "services.web.image");
    project.expect("up --dry-run", 0, "kind: Deployment");
}

#[test]
fn what_is_not_the_projects_stays_as_it_is() {
    let (dev, project) = start();
    project.define(json!({"web": idle(), "old": idle(), "debug": idle()}));
    project.expect("up", 0, "deployment/web");
    kubectl(&dev, "create deployment theirs --image=none --replicas=0");

    kubectl(
        &dev,
        "label namespace my-shop pod-security.kubernetes.io/enforce=baseline",
    );
    let mut privileged = idle();
    privileged["privileged"] = true.into();
    project.define(json!({"web": privileged}));
    project.expect("up", 1, "violates PodSecurity");
    project.expect("exec web /kagero none", 2, "unrecognized subcommand");
    project.expect(
        "logs wob",
        1,
        "no service wob of my_shop, only debug, old, web",
    );
    project.define(json!({"theirs": idle()}));
    project.expect("up", 1, "my-shop/theirs exists, and is not this project's");
    project.expect("-p my-shop down", 1, "holds the project my_shop");
    project.expect("down", 0, "does not declare them: old, web");
    project.expect(
        "down --dry-run --remove-orphans",
        0,
        "Deployment my-shop/old would be deleted",
    );
    assert_eq!(deployments(&dev), "debug old theirs web");

    project.define(json!({"web": idle()}));
    fs::create_dir(project.folder.path().join("other")).unwrap();
    for verb in ["up", "down -v", "stop"] {
        project.expect(&format!("-f other/a.yaml {verb}"), 1, "--same-project");
    }
    project.expect("up --remove-orphans", 0, "debug: left as it is");
    assert_eq!(deployments(&dev), "debug theirs web");
    project.expect("-p my_shop down -v", 0, "stays: it holds Deployment theirs");
    assert_eq!(deployments(&dev), "theirs");
    kubectl(&dev, "delete deployment theirs");
    project.expect("down -v", 0, "Namespace my-shop deleted");

    kubectl(&dev, "create namespace my-shop");
    project.expect("down -v", 0, "no services or volumes");
    project.expect("-p my_shop down -v", 1, "check the name after -p");
    assert_eq!(
        kubectl(&dev, "get namespace my-shop -o jsonpath={.status.phase}"),
        "Active"
    );
    dev.stop();
}

#[test]
fn down_never_deletes_the_data_of_a_bind_mount() {
    let (dev, project) = start();
    let mut web = idle();
    // At this level, a claim stands for the folder.
    kubectl(&dev, "create namespace my-shop");
    let labels = "pod-security.kubernetes.io/enforce=baseline compose.kagero.dev/project=my_shop";
    kubectl(&dev, &format!("label namespace my-shop {labels}"));
    web["volumes"] = json!([
        {"type": "bind", "source": project.folder.path().join("library"), "target": "/library"},
        {"type": "volume", "source": "bind-zones", "target": "/zones", "volume": {"nocopy": true}},
    ]);
    project.define(json!({"web": web}));
    project.expect("up", 0, "web: ready");
    project.expect("down -v --dry-run", 0, "./library stays");
    for line in ["down -v", "-p my_shop down -v"] {
        project.expect(line, 0, "delete pvc bind-library-");
        let sources =
            r"get pvc -o jsonpath={.items[*].metadata.annotations.compose\.kagero\.dev/source}";
        assert_eq!(kubectl(&dev, sources), "./library");
    }
    kubectl(&dev, "delete pvc --all");
    project.expect("down -v", 0, "Namespace my-shop deleted");
    dev.stop();
}

#[test]
fn up_succeeds_only_when_its_site_has_a_certificate() {
    let (dev, project) = start();
    let mut web = service("web");
    web["labels"] = json!({"kagero.dev/host": "shop.test:8080"});
    web["ports"] = json!([{"target": 8080, "published": "18090"}]);
    project.define(json!({"web": web}));
    project.expect("up", 1, "https://shop.test has no valid certificate");
    let folder = project.folder.path().display();
    let request = format!(
        "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=shop.test \
         -addext subjectAltName=DNS:shop.test -keyout {folder}/key -out {folder}/crt"
    );
    let made = Command::new("openssl").args(request.split(' ')).output();
    assert!(made.unwrap().status.success());
    kubectl(
        &dev,
        &format!("create secret tls shop.test-tls --key {folder}/key --cert {folder}/crt"),
    );
    // Another's site in the namespace is not the project's work.
    kubectl(
        &dev,
        "create ingress theirs --rule theirs.test/=none:80,tls=none",
    );
    project.expect("up --wait-timeout 60", 0, "web has 18090 on all machines");
    project.expect("stop", 0, "cluster: kagero-dev");
    dev.stop();
}

#[test]
fn a_service_starts_only_after_those_that_it_depends_on() {
    let (dev, project) = start();
    let mut web = idle();
    web["depends_on"] = json!({
        "migrate": {"condition": "service_completed_successfully"},
        "db": {"condition": "service_started"},
    });
    project.define(json!({"db": idle(), "web": web, "migrate": service("migrate")}));
    project.expect("up", 1, "| error: unrecognized subcommand");
    // A second `up` tries the same Job again.
    project.expect("up", 1, " created");
    assert_eq!(deployments(&dev), "db");
    project.define(json!({"db": idle(), "web": web, "migrate": service("version")}));
    project.expect("up", 0, "web: ready");
    dev.stop();
}
