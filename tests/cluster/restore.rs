//! Kills all processes of a cluster at once. The cluster must then be restored from a folder of snapshots and a folder
//! of manifests. Each restore starts a new epoch, which is a numbered generation of the cluster.
//!
//! The last test checks that credentials still work after all machines are replaced.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use kagero::actors::archive::{Header, decode};
use kagero::env::test_ports::reserve_addresses;
use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;

use crate::fixtures::dev::{
    FORMATION_TIMEOUT, KAGERO, block_on, client, is_running, signal, status_of, until,
};
use crate::fixtures::machines::{Machines, pids_by_pod};
use crate::fixtures::vms::{self, Vms};

/// The pods of a lost node must run elsewhere within this time. It takes 15 s to detect the loss; then new pods start.
const REPLACEMENT_TIMEOUT: Duration = Duration::from_secs(60);
/// A change must be in a snapshot within this time. The snapshot interval is 1 s, but a busy machine takes longer.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(30);
const NODE_NAMES: [&str; 3] = ["n1", "n2", "n3"];
const POD_COUNT: usize = 3;

/// The content of the `--manifests` folder. The ConfigMap comes before the Namespace that it needs.
const MANIFESTS: &str = "apiVersion: v1
kind: ConfigMap
metadata: {name: settings, namespace: mine}
data: {by: operator}
---
apiVersion: v1
kind: Namespace
metadata: {name: mine}
";

/// The processes of a cluster, with their folders.
struct Cluster {
    machines: Machines,
    seeds: [String; 3],
    /// The folder that `--snapshots` names.
    archive: TempDir,
    manifests: TempDir,
}

impl Cluster {
    fn start() -> Self {
        let seeds: [String; 3] = reserve_addresses();
        let manifests = tempfile::tempdir().unwrap();
        fs::write(manifests.path().join("mine.yaml"), MANIFESTS).unwrap();
        let mut cluster = Self {
            machines: Machines::new(&seeds),
            seeds,
            archive: tempfile::tempdir().unwrap(),
            manifests,
        };
        cluster.start_members();
        cluster
    }

    fn start_members(&mut self) {
        let archive = format!("file://{}", self.archive.path().display());
        let manifests = self.manifests.path().to_str().unwrap();
        let flags = [
            ["--snapshots", &archive],
            ["--snapshot-interval", "1s"],
            ["--manifests", manifests],
        ];
        for (name, listen) in NODE_NAMES.into_iter().zip(&self.seeds) {
            self.machines.start(name, listen, &flags.concat());
        }
    }

    /// Kills all nodes with SIGKILL, one right after the other. Also kills `pods`; all other pods keep running.
    fn kill_all(&mut self, pods: &[Value]) {
        // A node that outlived another would begin to sync its changes.
        for name in NODE_NAMES {
            signal(self.machines.get(name).node_process().pid, Signal::STOP);
        }
        for name in NODE_NAMES {
            self.machines.kill(name, pods);
            // A journal would be newer than any snapshot.
            fs::remove_dir_all(self.machines.file(name, "run").join("journal")).unwrap();
        }
    }

    /// Waits until three nodes vote.
    fn await_voters(&self) {
        until("three voters", FORMATION_TIMEOUT, || {
            let status = status_of(&self.machines.get("n1").node_process())
                .map_err(|error| format!("{error}\n{}", self.machines.log("n1")))?;
            let voters = status.members.iter().filter(|m| m.role != "learner");
            (voters.count() == NODE_NAMES.len())
                .then_some(())
                .ok_or_else(|| format!("{status:?}"))
        });
    }

    fn await_running_pods(&self) -> Vec<Value> {
        until("the pods run", REPLACEMENT_TIMEOUT, || {
            let pods = self.machines.list("n2", &["pods"]);
            let count = pods.iter().filter(|pod| is_running(pod)).count();
            let all_run = count == POD_COUNT && pods.len() == POD_COUNT;
            all_run
                .then(|| pods.clone())
                .ok_or_else(|| format!("{count} of {POD_COUNT} run, {} in all", pods.len()))
        })
    }

    /// Waits until a snapshot contains the current state; returns its file.
    fn await_snapshot(&self) -> PathBuf {
        let node_process = self.machines.get("n1").node_process();
        let current_revision = status_of(&node_process).unwrap().revision;
        until("a snapshot is current", SNAPSHOT_TIMEOUT, || {
            let (path, header) =
                newest_snapshot(&self.archive.path().join("snapshots")).ok_or("none")?;
            let is_current = header.revision >= current_revision;
            is_current
                .then_some(path)
                .ok_or_else(|| format!("{header:?}, wanted {current_revision}"))
        })
    }

    fn status(&self) -> String {
        let server = format!("http://{}", self.machines.get("n2").api);
        let (code, status_text, errors) = self.machines.kagero(&["status", "--server", &server]);
        assert_eq!(code, 0, "{errors}");
        status_text
    }
}

/// The newest snapshot below a folder. Unfinished snapshots are skipped, because their names do not end in `.kagero`.
fn newest_snapshot(folder: &Path) -> Option<(PathBuf, Header)> {
    let mut snapshots = Vec::new();
    let mut folders = vec![folder.to_owned()];
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).ok()?.flatten() {
            let path = entry.path();
            if path.is_dir() {
                folders.push(path);
            } else if path.extension().is_some_and(|suffix| suffix == "kagero") {
                // The file may just have been removed.
                let bytes = fs::read(&path).ok()?;
                snapshots.extend(decode(&bytes.into()).ok().map(|(header, _)| (path, header)));
            }
        }
    }
    snapshots
        .into_iter()
        .max_by_key(|(_, header)| header.name())
}

fn create_config_map(cluster: &Cluster, name: &str) {
    let create = ["create", "configmap", name, "--from-literal=k=v"];
    cluster.machines.kubectl_ok("n1", &create);
}

/// Waits until the ConfigMap from the manifests exists.
fn await_manifests_applied(cluster: &Cluster) {
    until("the manifests are applied", SNAPSHOT_TIMEOUT, || {
        let get = [
            "get",
            "-n",
            "mine",
            "configmap",
            "settings",
            "-o=jsonpath={.data.by}",
        ];
        let output = cluster.machines.kubectl("n2", &get);
        let printed = String::from_utf8_lossy(&output.stdout).into_owned();
        (printed == "operator")
            .then_some(())
            .ok_or_else(|| format!("{output:?}"))
    });
}

/// Kills and restarts every node, and asserts that the pods were not replaced. Returns the pods' current state.
fn assert_restore_keeps_pods(cluster: &mut Cluster, pods: &[Value]) -> Vec<Value> {
    let pids_before = pids_by_pod(pods);
    assert!(
        pids_before.values().all(|pids| pids.len() == 1),
        "{pids_before:?}"
    );
    cluster.kill_all(&[]);
    cluster.start_members();
    cluster.await_voters();
    let restored_pods = cluster.await_running_pods();
    assert_eq!(
        pids_by_pod(pods),
        pids_before,
        "the containers should not have restarted"
    );
    for pod in pods {
        let uid = |pod: &Value| pod["metadata"]["uid"].clone();
        let same_pod = restored_pods.iter().find(|other| uid(other) == uid(pod));
        let status = &same_pod.expect("the pod should keep its uid")["status"];
        assert_eq!(
            status["containerStatuses"],
            pod["status"]["containerStatuses"]
        );
    }
    cluster
        .machines
        .kubectl_ok("n3", &["get", "configmap", "before"]);
    restored_pods
}

/// Checks that a ConfigMap and `kagero status` report the restore, and that the leader writes snapshots again.
fn assert_restore_is_reported(cluster: &Cluster) {
    let get_record = ["get", "-n", "kube-system", "configmap", "kagero-restore-1"];
    cluster.machines.kubectl_ok("n3", &get_record);
    let status_text = cluster.status();
    for expected in [
        "epoch 1 ",
        "restored ",
        " from epoch 0, ",
        " s old: file:///",
        "may be lost: every write",
    ] {
        assert!(
            status_text.contains(expected),
            "{expected} is missing in:\n{status_text}"
        );
    }
    await_manifests_applied(cluster);
    cluster.await_snapshot();
    let metrics = NODE_NAMES.map(|name| {
        let api = cluster.machines.get(name).api.clone();
        block_on(client(&api).text("/metrics")).unwrap()
    });
    let has_snapshot =
        |text: &String| !text.contains("\nkagero_snapshot_fresh_timestamp_seconds 0\n");
    assert_eq!(
        metrics.iter().filter(|text| has_snapshot(text)).count(),
        1,
        "only the leader should report a fresh snapshot"
    );
}

/// Kills all nodes and pods, and damages the newest snapshot. The cluster must be restored from the previous snapshot.
fn assert_damaged_snapshot_is_skipped(cluster: &mut Cluster, pods: &[Value]) {
    create_config_map(cluster, "again");
    let older = cluster.await_snapshot();
    create_config_map(cluster, "damaged");
    let newer = cluster.await_snapshot();
    assert_ne!(older, newer);
    cluster.kill_all(pods);
    let newer =
        newest_snapshot(&cluster.archive.path().join("snapshots")).map_or(newer, |(path, _)| path);
    let mut bytes = fs::read(&newer).unwrap();
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(&newer, bytes).unwrap();
    cluster.start_members();
    cluster.await_voters();
    cluster.await_running_pods();
    let status_text = cluster.status();
    let name = newer.file_name().unwrap().to_str().unwrap();
    for expected in ["epoch 2 ", "not usable: snapshots/", name] {
        assert!(
            status_text.contains(expected),
            "{expected} is missing in:\n{status_text}"
        );
    }
    for name in ["before", "again"] {
        cluster
            .machines
            .kubectl_ok("n3", &["get", "configmap", name]);
    }
}

#[test]
fn the_cluster_is_restored_with_its_pods_after_all_nodes_are_killed() {
    let mut cluster = Cluster::start();
    cluster.await_voters();
    await_manifests_applied(&cluster);
    cluster
        .machines
        .kubectl_ok("n1", &["apply", "-f", "deploy/manifests/web.yaml"]);
    let pods = cluster.await_running_pods();
    create_config_map(&cluster, "before");
    cluster.await_snapshot();
    let pods = assert_restore_keeps_pods(&mut cluster, &pods);
    assert_restore_is_reported(&cluster);
    assert_damaged_snapshot_is_skipped(&mut cluster, &pods);
    cluster
        .machines
        .kubectl_ok("n1", &["delete", "deployment", "web"]);
}

#[test]
fn a_node_refuses_to_start_with_an_invalid_snapshot_url_or_manifest() {
    let machines = Machines::new(&[]);
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("bad.yaml"), "---\nkind: Pod\n").unwrap();
    let manifests = folder.path().to_str().unwrap();
    for (flags, expected_texts) in [
        (
            ["--snapshots", "file:///nowhere/k"],
            ["--snapshots", "no such folder: /nowhere/k"],
        ),
        (["--snapshots", "ftp://b/p"], ["--snapshots", "'ftp://b/p'"]),
        (
            ["--manifests", manifests],
            ["bad.yaml", "document 1: expected an object"],
        ),
    ] {
        let (code, _, errors) = machines.kagero(&[&["run", "--init"], &flags[..]].concat());
        assert_eq!(code, 2, "{errors}");
        for expected in expected_texts {
            assert!(
                errors.contains(expected),
                "{expected} is missing in: {errors}"
            );
        }
    }
}

/// Runs a `kagero` command that needs no node. Returns the command's output.
fn run_offline(arguments: &[&str]) -> String {
    let output = Command::new(KAGERO).args(arguments).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// The test has two rounds, and each starts a new cluster from the same secret. The kubeconfig that was made before the
/// first round must work in both rounds.
#[test]
fn a_kubeconfig_still_works_after_all_machines_are_replaced() {
    let mut vms = Vms::new();
    let (secret, kubeconfig) = (vms.file("secret"), vms.file("kubeconfig"));
    let server = format!("{}:6443", vms::address(1));
    let make_kubeconfig = |secret: &Path| {
        let secret = secret.to_str().unwrap();
        run_offline(&["kubeconfig", "--secret", secret, "--server", &server])
    };
    fs::write(&secret, run_offline(&["secret"])).unwrap();
    fs::write(&kubeconfig, make_kubeconfig(&secret)).unwrap();
    for round in 0..2 {
        vms.start_members(&secret);
        until("the operator sees three nodes", FORMATION_TIMEOUT, || {
            let nodes =
                vms.run_as_operator(&kubeconfig, "kubectl", &["get", "nodes", "-o", "name"]);
            let (nodes, errors) = (
                nodes.stdout,
                String::from_utf8_lossy(&nodes.stderr).into_owned(),
            );
            let has_all_nodes =
                String::from_utf8_lossy(&nodes).lines().count() == vms::MEMBER_COUNT;
            has_all_nodes
                .then_some(())
                .ok_or_else(|| errors + &vms.log(1))
        });
        let status = vms.run_as_operator(&kubeconfig, KAGERO, &["status"]);
        assert!(status.status.success(), "{status:?}");
        // A client that uses plain HTTP and has no credentials gets no data.
        let plain = format!("http://{server}/api/v1/secrets");
        let plain =
            vms.run_as_operator(&kubeconfig, "curl", &["--silent", "--noproxy", "*", &plain]);
        let plain = String::from_utf8_lossy(&plain.stdout).into_owned();
        assert!(plain.contains("speaks https"), "{plain}");
        // A client with credentials of another cluster gets no data either.
        let (foreign_secret, foreign_kubeconfig) = (vms.file("foreign"), vms.file("theirs"));
        fs::write(&foreign_secret, run_offline(&["secret"])).unwrap();
        fs::write(&foreign_kubeconfig, make_kubeconfig(&foreign_secret)).unwrap();
        let refused = vms.run_as_operator(&foreign_kubeconfig, "kubectl", &["get", "nodes"]);
        assert!(!refused.status.success(), "{refused:?}");
        if round == 0 {
            assert_empty_machine_gets_state(&mut vms, &kubeconfig, &secret);
        }
        assert_worker_joins_and_is_revoked(&mut vms, &kubeconfig, &secret);
        if round == 1 {
            // The foreign kubeconfig is no longer needed. Its file now gets a kubeconfig for the current secret.
            let old_kubeconfig = foreign_kubeconfig;
            fs::write(&old_kubeconfig, make_kubeconfig(&secret)).unwrap();
            assert_secret_can_be_rotated(
                &vms,
                &secret,
                &kubeconfig,
                &old_kubeconfig,
                &make_kubeconfig,
            );
        }
        vms.kill_all();
    }
}

/// A machine that restarts with only the secret serves the data that was written before.
fn assert_empty_machine_gets_state(vms: &mut Vms, kubeconfig: &Path, secret: &Path) {
    let created = vms.run_as_operator(kubeconfig, "kubectl", &["create", "namespace", "before"]);
    assert!(created.status.success(), "{created:?}");
    vms.replace_last_member(secret);
    let server = format!("--server=https://{}:6443", vms::address(vms::MEMBER_COUNT));
    until("the empty machine has the state", FORMATION_TIMEOUT, || {
        let get_output =
            vms.run_as_operator(kubeconfig, "kubectl", &["get", "namespace/before", &server]);
        let exists = get_output.status.success();
        exists
            .then_some(())
            .ok_or_else(|| format!("{get_output:?}"))
    });
}

/// Rotates the cluster's secret. All nodes of this test read the same secret file as the operator, so the new secret
/// need not be copied to them.
fn assert_secret_can_be_rotated(
    vms: &Vms,
    secret: &Path,
    kubeconfig: &Path,
    old_kubeconfig: &Path,
    make_kubeconfig: &dyn Fn(&Path) -> String,
) {
    let server = format!("{}:6443", vms::address(2));
    let path = secret.to_str().unwrap();
    let rotate = ["secret", "rotate", "--secret", path, "--api", &server];
    let started = vms.run_as_operator(kubeconfig, KAGERO, &rotate);
    assert!(started.status.success(), "{started:?}");
    fs::write(kubeconfig, make_kubeconfig(secret)).unwrap();
    let is_accepted = |kubeconfig: &Path| {
        let output = vms.run_as_operator(kubeconfig, "kubectl", &["get", "nodes"]);
        output.status.success()
    };
    assert!(
        is_accepted(old_kubeconfig) && is_accepted(kubeconfig),
        "both secrets must work"
    );
    let both = kagero_trust::ClusterSecret::parse(&fs::read_to_string(secret).unwrap()).unwrap();
    for (name, sealer) in ["new", "old"].into_iter().zip(both.split()) {
        let label = format!(
            "{}={}",
            kagero_apply::sealed::SEALED_WITH_LABEL,
            sealer.fingerprint()
        );
        for arguments in [
            ["create", "secret", "generic", name],
            ["label", "secret", name, &label],
        ] {
            let output = vms.run_as_operator(kubeconfig, "kubectl", &arguments);
            assert!(output.status.success(), "{output:?}");
        }
    }
    let finish = [&rotate[..], &["--finish"]].concat();
    let refused = vms.run_as_operator(kubeconfig, KAGERO, &finish);
    let reason = String::from_utf8_lossy(&refused.stderr);
    assert!(
        !refused.status.success() && reason.contains("sealed with the old secret: default/old."),
        "{refused:?}"
    );
    assert_eq!(fs::read_to_string(secret).unwrap().lines().count(), 2);
    let unlabel = ["label", "secret", "old", "kagero.dev/sealed-with-"];
    for (program, arguments) in [("kubectl", &unlabel[..]), (KAGERO, &finish[..])] {
        let output = vms.run_as_operator(kubeconfig, program, arguments);
        assert!(output.status.success(), "{output:?}");
    }
    assert!(
        is_accepted(kubeconfig) && !is_accepted(old_kubeconfig),
        "only the new secret may work"
    );
    assert_eq!(fs::read_to_string(secret).unwrap().lines().count(), 1);
}

/// A worker (a node that only runs pods) joins with a token instead of the secret, runs a pod, and is then revoked.
/// This must also work in a cluster whose machines were all replaced.
fn assert_worker_joins_and_is_revoked(vms: &mut Vms, kubeconfig: &Path, secret: &Path) {
    let token = vms.file("token");
    let (secret, server) = (
        secret.to_str().unwrap(),
        format!("{}:6443", vms::address(2)),
    );
    let token_flags = ["--nodes", "n4", "--labels", "pool=spot", "--secret", secret];
    let token_text = run_offline(&[&["token", "spot"][..], &token_flags].concat());
    fs::write(&token, token_text).unwrap();
    vms.start_worker(&token);
    let pod = vms.file("pod.yaml");
    let text = "apiVersion: v1\nkind: Pod\nmetadata: {name: web}\nspec:\n  nodeSelector: {pool: spot}\n  containers:\n  \
                - {name: web, image: 'kagero.dev/web:built-in', args: [--port, '0']}\n";
    fs::write(&pod, text).unwrap();
    let kubectl = |arguments: &[&str]| {
        let output = vms.run_as_operator(kubeconfig, "kubectl", arguments);
        let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
        let stdout = output.status.success().then(|| text(&output.stdout));
        stdout.ok_or_else(|| text(&output.stderr))
    };
    let pod = pod.to_str().unwrap();
    until("the pod is created", FORMATION_TIMEOUT, || {
        kubectl(&["apply", "-f", pod])
    });
    until("the pod runs on the worker", FORMATION_TIMEOUT, || {
        let columns = "jsonpath={.spec.nodeName} {.status.phase}";
        let printed = kubectl(&["get", "pod", "web", "-o", columns])?;
        let is_on_worker = printed == "n4 Running";
        is_on_worker
            .then_some(())
            .ok_or_else(|| printed + &vms.log(vms::WORKER))
    });
    let revoke = ["revoke", "node/n4", "--api", &server, "--secret", secret];
    let revoked = vms.run_as_operator(kubeconfig, KAGERO, &revoke);
    assert!(revoked.status.success(), "{revoked:?}");
    until("the worker is cut off", FORMATION_TIMEOUT, || {
        let nodes = kubectl(&["get", "nodes", "-o", "name"])?;
        let is_logged = vms.log(vms::WORKER).contains("was revoked");
        let is_cut_off = is_logged && nodes.lines().count() == vms::MEMBER_COUNT;
        is_cut_off
            .then_some(())
            .ok_or_else(|| nodes + &vms.log(vms::WORKER))
    });
}
