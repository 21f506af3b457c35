//! Tests upgrades: the snapshots and backups of earlier releases open whole, and `kagero roll` leaves no mark.
//!
//! The snapshots are in `fixtures/releases`. The suite `upgrade` restarts whole clusters.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use kagero::env::test_ports::reserve_addresses;
use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;

use crate::fixtures::dev::{FORMATION_TIMEOUT, KAGERO, STEP_TIMEOUT, is_running, signal, until};
use crate::fixtures::machines::Machines;

pub const RELEASES: &str = "tests/cluster/fixtures/releases";
/// Prints the types, modes, owners, links, sizes, times and hashes of all below the folder `$0`.
pub const DESCRIBE_VOLUME: &str = r#"cd "$0" &&
    find . -mindepth 1 -printf '%p %y %m %U:%G %l\n' -type f -printf '%p %n %s %Ts\n' -exec sha256sum {} + |
    sed 's/ $//' | LC_ALL=C sort"#;

/// A node that starts from the object store of a release. It has a network of its own, because the snapshot names the
/// default ports. Dropping this value ends the node and its pods.
struct RestoredNode {
    fixture: PathBuf,
    folder: TempDir,
    unshare: Child,
}

impl RestoredNode {
    /// `name` is the node that took the snapshot, or one that replaces it.
    fn start(release: &str, name: &str, flags: &[&str]) -> Self {
        Self::start_from(&Path::new(RELEASES).join(release), name, "", flags)
    }

    /// `new_secret` goes above the fixture's own.
    fn start_from(fixture: &Path, name: &str, new_secret: &str, flags: &[&str]) -> Self {
        let fixture = fs::canonicalize(fixture).unwrap();
        let folder = tempfile::tempdir().unwrap();
        let script = r#"set -e; ip link set lo up; cp -r "$FIXTURE/store" store
            if [ -f "$FIXTURE/secret" ]; then install -m 600 "$FIXTURE/secret" secret; else "$0" secret > secret; fi
            [ -z "$NEW_SECRET" ] || sed -i "1i $NEW_SECRET" secret
            "$0" kubeconfig --secret secret --server 127.0.0.1:6443 > kubeconfig
            exec "$0" run --secret secret --snapshots "file://$PWD/store" --run-dir run --data-dir data "$@""#;
        let unshare = Command::new("unshare")
            .args(["--net", "--pid", "--fork", "--kill-child", "--mount-proc"])
            .args(["sh", "-c", script, KAGERO])
            .args(["--name", name, "--machine-id", name, "--boot-id", "later"])
            .args(["--runtime", "process", "--seeds", "127.0.0.1:7443"])
            .args(flags)
            .env("FIXTURE", &fixture)
            .env("NEW_SECRET", new_secret)
            .current_dir(folder.path())
            .stdin(Stdio::null())
            .stderr(fs::File::create(folder.path().join("log")).unwrap())
            .spawn()
            .unwrap();
        let node = Self {
            fixture,
            folder,
            unshare,
        };
        // The kubeconfig is written inside the new network, so no later command can run outside of it.
        until("the node starts", FORMATION_TIMEOUT, || {
            let has_started = node.folder.path().join("kubeconfig").exists();
            has_started.then_some(()).ok_or_else(|| node.log())
        });
        until("the cluster is restored", FORMATION_TIMEOUT, || {
            node.kubectl(&["get", "node", name])
        });
        node
    }

    fn log(&self) -> String {
        fs::read_to_string(self.folder.path().join("log")).unwrap()
    }

    /// Runs a command in the node's network. Returns its output, or its errors and the node's log.
    fn run(&self, program: &str, arguments: &[&str]) -> Result<String, String> {
        let output = Command::new("nsenter")
            .args(["--net", "--target", &self.unshare.id().to_string(), program])
            .args(arguments)
            .env("HOME", self.folder.path())
            .env("KUBECONFIG", self.folder.path().join("kubeconfig"))
            .output()
            .unwrap();
        if output.status.success() {
            return Ok(String::from_utf8(output.stdout).unwrap());
        }
        Err(String::from_utf8_lossy(&output.stderr).into_owned() + &self.log())
    }

    fn kubectl(&self, arguments: &[&str]) -> Result<String, String> {
        self.run("kubectl", arguments)
    }

    fn list(&self, arguments: &[&str]) -> Result<Vec<Value>, String> {
        let text =
            self.kubectl(&[&["get", "-o=json", "--show-managed-fields"], arguments].concat())?;
        let list: Value = serde_json::from_str(&text).unwrap();
        Ok(list["items"].as_array().unwrap().clone())
    }

    /// Asserts that the cluster has each value of each object that the release has served.
    fn assert_has_all_objects(&self) {
        let file = self.fixture.join("objects.jsonl");
        let text = fs::read_to_string(&file).unwrap();
        let objects = until("all objects exist", STEP_TIMEOUT, || {
            self.list(&["-f", file.to_str().unwrap()])
        });
        assert_eq!(objects.len(), text.lines().count());
        for (line, object) in text.lines().zip(&objects) {
            let expected: Value = serde_json::from_str(line).unwrap();
            assert!(
                contains(object, &expected),
                "{object}\nlacks a part of\n{expected}"
            );
        }
    }

    /// Restores the namespace `shop`, and asserts that its objects and its volume are as the release had them.
    fn assert_restores_shop(&self) {
        let restore = ["backup", "restore", "--namespace=shop", "--timeout=2m"];
        self.run(KAGERO, &restore).unwrap();
        self.assert_has_all_objects();
        self.assert_has_volume("volume.txt");
    }

    /// Asserts that the volume of the claim `shop/db` is as this file of the fixture describes it.
    fn assert_has_volume(&self, description: &str) {
        let volume = ["get", "-n=shop", "pvc/db", "-o=jsonpath={.spec.volumeName}"];
        let path = "-o=jsonpath={..local.path}{..hostPath.path}";
        let volume = self.kubectl(&volume).unwrap();
        let folder = self.kubectl(&["get", "pv", &volume, path]).unwrap();
        let sparse = fs::metadata(Path::new(&folder).join("sparse")).unwrap();
        assert!(sparse.blocks() * 512 < sparse.len() / 2, "{sparse:?}");
        assert_eq!(
            self.run("sh", &["-c", DESCRIBE_VOLUME, &folder]).unwrap(),
            fs::read_to_string(self.fixture.join(description)).unwrap()
        );
    }

    /// Waits until `count` pods run, none of which is among `old_pods`.
    fn await_running_pods(&self, count: usize, old_pods: &[Value]) -> Vec<Value> {
        until("the pods run", FORMATION_TIMEOUT, || {
            let mut pods = self.list(&["pods", "--all-namespaces"])?;
            let is_old = |pod: &Value| {
                let uid = &pod["metadata"]["uid"];
                old_pods.iter().any(|old| old["metadata"]["uid"] == *uid)
            };
            pods.retain(|pod| is_running(pod) && !is_old(pod));
            if pods.len() == count {
                return Ok(pods);
            }
            Err(self.kubectl(&["get", "pods,events", "--all-namespaces"])?)
        })
    }
}

impl Drop for RestoredNode {
    fn drop(&mut self) {
        signal(self.unshare.id(), Signal::KILL);
        // The process may have ended by itself.
        let _ = self.unshare.wait();
    }
}

/// Whether `value` has all fields and items of `part`. It may have more.
fn contains(value: &Value, part: &Value) -> bool {
    match part {
        Value::Object(fields) => fields
            .iter()
            .all(|(name, part)| contains(&value[name], part)),
        Value::Array(parts) => parts.iter().all(|part| {
            let mut items = value.as_array().into_iter().flatten();
            items.any(|item| contains(item, part))
        }),
        _ => value == part,
    }
}

#[test]
fn a_half_finished_move_and_a_backup_of_c41cf81e_restore_whole() {
    const BACKUP: &str = "--backup=backups/volumes/shop/db/000001_20270105T082800Z_ac5cfc41-9444-42f7-80af-6df5dfb8cc80_0_a9ede875";
    let node = RestoredNode::start("c41cf81e", "successor", &[]);
    node.await_running_pods(1, &[]);
    node.assert_has_volume("volume.txt");
    let restore = ["backup", "restore", "-n=shop", "--claim=db", "--timeout=2m"];
    node.run(KAGERO, &[&restore[..], &[BACKUP]].concat())
        .unwrap();
    node.assert_has_volume("backup.txt");
}

#[test]
fn a_backup_of_617c2f7c_restores_whole() {
    RestoredNode::start("617c2f7c", "released", &[]).assert_restores_shop();
}

#[test]
fn a_backup_of_617c2f7c_restores_whole_with_only_a_later_secret() {
    const NEW_SECRET: &str = "a-later-secret-0123456789abcdefghij";
    const ANSWER: &str = r"-o=jsonpath={.metadata.annotations.kagero\.dev/backup-key}";
    let fixture = Path::new(RELEASES).join("617c2f7c");
    let mut first = RestoredNode::start_from(&fixture, "released", NEW_SECRET, &[]);
    until("the old secret is not needed", FORMATION_TIMEOUT, || {
        let answer = first.kubectl(&["get", "namespace/kube-system", ANSWER])?;
        answer.contains(r#""backup":"#).then_some(()).ok_or(answer)
    });
    first.unshare.kill().unwrap();
    fs::write(first.folder.path().join("secret"), NEW_SECRET).unwrap();
    let mut second = RestoredNode::start_from(first.folder.path(), "released", "", &[]);
    second.fixture = fixture;
    second.assert_restores_shop();
}

#[test]
fn a_snapshot_of_51897ac5_opens_whole() {
    let node = RestoredNode::start("51897ac5", "released", &[]);
    node.assert_has_all_objects();
    assert!(!node.log().contains("PodSecurity"), "{}", node.log());
}

#[test]
fn a_snapshot_of_f685bcdf_opens_whole_and_its_pods_are_replaced() {
    const POD_COUNT: usize = 3;
    let node = RestoredNode::start("f685bcdf", "first", &["--open-snapshots"]);
    node.assert_has_all_objects();
    let pods = node.await_running_pods(POD_COUNT, &[]);
    node.kubectl(&[
        "delete",
        "pods",
        "--all",
        "--all-namespaces",
        "--wait=false",
    ])
    .unwrap();
    node.await_running_pods(POD_COUNT, &pods);

    let label = "--selector=pod-security.kubernetes.io/enforce";
    let labelled = node.kubectl(&["get", "namespaces", label, "-o=name"]);
    assert_eq!(labelled.unwrap(), "namespace/paths\nnamespace/ports\n");
    let metrics = node.kubectl(&["get", "--raw", "/metrics"]).unwrap();
    assert!(
        metrics.contains("\nkagero_cluster_generation 1\n"),
        "{metrics}"
    );
    let status = node.run(KAGERO, &["status", "-o", "json"]).unwrap();
    let status: Value = serde_json::from_str(&status).unwrap();
    for pointer in [
        "/epoch",
        "/generation",
        "/restore/epoch",
        "/restore/generation",
    ] {
        assert_eq!(status.pointer(pointer), Some(&1.into()), "{pointer}");
    }
}

/// Starts a cluster of one node, `n1`. Returns the machines and the address of the API.
fn start_one_node(flags: &[&str]) -> (Machines, String) {
    let seeds: [String; 1] = reserve_addresses();
    let mut machines = Machines::new(&seeds);
    machines.start("n1", &seeds[0], flags);
    until("the node is ready", FORMATION_TIMEOUT, || {
        let output = machines.kubectl("n1", &["get", "node", "n1"]);
        let is_ready = String::from_utf8_lossy(&output.stdout).contains(" Ready ");
        is_ready.then_some(()).ok_or_else(|| format!("{output:?}"))
    });
    let api = machines.get("n1").api.clone();
    (machines, api)
}

#[test]
fn roll_drains_only_on_request_and_withdraws_its_notice_when_interrupted() {
    const NOTICE: &str = r"-o=jsonpath={.metadata.annotations.kagero\.dev/eviction}";
    let (machines, api) = start_one_node(&[]);
    let notice = || machines.kubectl_ok("n1", &["get", "node", "n1", NOTICE]);
    // The command prints the node's notice, and interrupts `roll`.
    let roll = |signal: &str, flags: &[&str]| {
        let command =
            format!("kubectl --server http://{api} get node n1 '{NOTICE}'; kill -{signal} $PPID");
        let (code, output, errors) =
            machines.kagero(&[&["roll", &command, "--api", &api], flags].concat());
        assert_eq!(code, 1, "{errors}");
        assert!(
            errors.contains(&format!("interrupted by SIG{signal}")),
            "{errors}"
        );
        output
    };
    assert_eq!(roll("TERM", &[]), "");
    for signal in ["INT", "TERM"] {
        assert!(roll(signal, &["--drain"]).contains("deadline"));
        assert_eq!(notice(), "", "after SIG{signal}");
    }
    let (code, _, errors) = machines.kagero(&["evict", "n1", "--in", "20h", "--api", &api]);
    assert_eq!(code, 0, "{errors}");
    let planned = notice();
    assert_ne!(roll("INT", &["--drain"]), planned);
    assert_eq!(notice(), planned, "the operator's notice should stay");
    until("the node takes pods", STEP_TIMEOUT, || {
        let (_, status, _) = machines.kagero(&["status", "--server", &format!("http://{api}")]);
        let takes_pods = status.contains("yes; its machine ends at");
        takes_pods.then_some(()).ok_or(status)
    });
}

#[test]
fn roll_refuses_to_restart_the_only_copy_of_the_state() {
    let (machines, api) = start_one_node(&["--local-snapshots=false"]);
    let (code, output, errors) = machines.kagero(&["roll", "echo restarted", "--api", &api]);
    assert_eq!((code, output.as_str()), (1, ""), "{errors}");
    assert!(errors.contains("upgrade.md#one-machine"), "{errors}");
}
