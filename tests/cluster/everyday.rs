//! Tests a `kagero dev` cluster with everyday kubectl commands, and checks that it survives killed node processes.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::process::Stdio;
use std::time::Duration;

use kagero::actors::protocol::messages::MemberStatus;
use kagero::cli::client::Client;
use rustix::process::Signal;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::fixtures::dev::{
    Dev, NodeProcess, STEP_TIMEOUT, block_on, client, import_busybox_image, is_running, items,
    signal, status_of, until, web_manifest,
};

/// The pods of a lost node must run elsewhere within this time. It takes 15 s to detect the loss; then new pods start.
const REPLACEMENT_TIMEOUT: Duration = Duration::from_secs(40);
/// A killed node must vote again within this time: it is restarted after 1 s and has 10 s to join.
const REJOIN_TIMEOUT: Duration = Duration::from_secs(11);

/// Returns the web pods if there are exactly `expected` of them and all are running.
fn running_pods(dev: &Dev, expected: usize) -> Result<Vec<Value>, String> {
    let pods = dev.get(&["pods", "-l", "app=web"]);
    let pods = items(&pods);
    let running: Vec<_> = pods.iter().filter(|pod| is_running(pod)).cloned().collect();
    if running.len() == expected && pods.len() == expected {
        Ok(running)
    } else {
        Err(format!(
            "{} of {expected} running, {} in all",
            running.len(),
            pods.len()
        ))
    }
}

fn names(pods: &[Value]) -> BTreeSet<&str> {
    pods.iter()
        .map(|pod| pod["metadata"]["name"].as_str().unwrap())
        .collect()
}

fn cluster_with_web_pods(nodes: usize) -> Dev {
    let dev = Dev::start(nodes, "process");
    let applied = dev.kubectl_ok(&["apply", "-f", &dev.manifest(&web_manifest())]);
    assert_eq!(applied, "deployment.apps/web created\n");
    until("three pods run", STEP_TIMEOUT, || running_pods(&dev, 3));
    dev
}

#[test]
fn dev_prints_where_its_secret_is() {
    let dev = Dev::start(1, "process");
    assert!(dev.secret().is_file());
}

#[test]
fn kubectl_manages_a_deployment() {
    let dev = cluster_with_web_pods(3);
    dev.kubectl_ok(&["rollout", "status", "deployment/web", "--timeout=30s"]);
    let applied = dev.kubectl_ok(&["apply", "-f", &dev.manifest(&web_manifest())]);
    assert_eq!(applied, "deployment.apps/web unchanged\n");

    let logs = until("a log line", STEP_TIMEOUT, || {
        let logs = dev.kubectl_ok(&["logs", "deployment/web"]);
        if logs.is_empty() {
            Err("no log yet".into())
        } else {
            Ok(logs)
        }
    });
    assert!(logs.starts_with("listening on http://"), "{logs}");

    dev.kubectl_ok(&["scale", "deployment/web", "--replicas=5"]);
    until("five pods run", STEP_TIMEOUT, || running_pods(&dev, 5));
    // These pods have no probe, so each wave of a rollout takes some seconds.
    let one_wave = r#"{"spec":{"strategy":{"rollingUpdate":{"maxSurge":"100%"}}}}"#;
    dev.kubectl_ok(&["patch", "deployment/web", "--patch", one_wave]);
    dev.kubectl_ok(&["set", "env", "deployment/web", "COLOUR=blue"]);
    dev.kubectl_ok(&["rollout", "status", "deployment/web", "--timeout=60s"]);
    let blue_pods = until("five new pods run", STEP_TIMEOUT, || running_pods(&dev, 5));
    let is_blue = |pod: &Value| pod["spec"]["containers"][0]["env"][1]["value"] == "blue";
    assert!(blue_pods.iter().all(is_blue));
    dev.kubectl_ok(&["rollout", "undo", "deployment/web"]);
    dev.kubectl_ok(&["rollout", "status", "deployment/web", "--timeout=60s"]);
    let rolled_back = until("five old pods run", STEP_TIMEOUT, || running_pods(&dev, 5));
    assert!(!rolled_back.iter().any(is_blue));

    let described = dev.kubectl_ok(&["describe", "deployment", "web"]);
    assert!(described.contains("ScalingReplicaSet"), "{described}");
    let events = dev.kubectl_ok(&["get", "events"]);
    assert!(events.contains("Started"), "{events}");

    dev.kubectl_ok(&["delete", "deployment", "web"]);
    until("no pod is left", STEP_TIMEOUT, || running_pods(&dev, 0));
    dev.stop();
}

/// No node has a taint. The APIs of all nodes give the same answers, and a watch receives the changes.
///
/// Conformance: `two-schedulable-nodes`.
#[test]
fn all_nodes_are_schedulable_and_serve_the_same_api() {
    let dev = cluster_with_web_pods(3);
    for node in dev.get(&["nodes"])["items"].as_array().unwrap() {
        assert!(node["spec"]["taints"].is_null(), "{node}");
    }
    let pod_names = names(&running_pods(&dev, 3).unwrap())
        .into_iter()
        .map(str::to_owned)
        .collect::<BTreeSet<_>>();
    let contexts = ["", "-n1", "-n2", "-n3"].map(|node| format!("kagero-dev{node}"));
    for context in &contexts {
        let table = dev.kubectl_ok(&["--context", context, "get", "pods", "-o", "wide"]);
        let header = table.lines().next().unwrap();
        assert!(
            header.starts_with("NAME") && header.contains("NODE"),
            "{table}"
        );
        assert!(
            pod_names.iter().all(|name| table.contains(name)),
            "{context}:\n{table}"
        );
        assert_eq!(table.lines().count(), 4, "{table}");
    }
    let watch_output = tempfile::NamedTempFile::new().unwrap();
    let mut watch = dev
        .kubectl_command(&[
            "--context",
            "kagero-dev-n2",
            "get",
            "pods",
            "-w",
            "--no-headers",
        ])
        .stdout(watch_output.reopen().unwrap())
        .stderr(Stdio::null())
        .spawn()
        .unwrap();
    let find_line = |expected: &dyn Fn(&str) -> bool| {
        let text = fs::read_to_string(watch_output.path()).unwrap();
        if text.lines().any(expected) {
            Ok(())
        } else {
            Err(text)
        }
    };
    until("the watch shows the existing pods", STEP_TIMEOUT, || {
        find_line(&|line| pod_names.iter().any(|name| line.starts_with(name)))
    });
    let victim = pod_names.first().unwrap();
    dev.kubectl_ok(&["--context", "kagero-dev-n3", "delete", "pod", victim]);
    until("the watch shows the deletion", STEP_TIMEOUT, || {
        find_line(&|line| line.starts_with(victim) && line.contains("Terminating"))
    });
    until("the watch shows the new pod", STEP_TIMEOUT, || {
        find_line(&|line| {
            line.starts_with("web-")
                && !pod_names.iter().any(|name| line.starts_with(name))
                && line.contains("Running")
        })
    });
    watch.kill().unwrap();
    watch.wait().unwrap();
    dev.stop();
}

/// Status of the containers of each pod, by pod name.
fn container_statuses(pods: &[Value]) -> BTreeMap<String, Value> {
    let entry = |pod: &Value| {
        (
            pod["metadata"]["name"].as_str().unwrap().to_owned(),
            pod["status"]["containerStatuses"].clone(),
        )
    };
    pods.iter().map(entry).collect()
}

/// The process ids of each pod's containers. A process belongs to the pod that its `HOSTNAME` variable names.
fn pids_by_pod(pods: &[Value]) -> BTreeMap<String, BTreeSet<u32>> {
    let hostname_variable = |name: &str| format!("HOSTNAME={name}").into_bytes();
    let mut found: BTreeMap<String, BTreeSet<u32>> = names(pods)
        .into_iter()
        .map(|name| (name.to_owned(), BTreeSet::new()))
        .collect();
    for entry in fs::read_dir("/proc").unwrap() {
        let entry = entry.unwrap();
        let pid = entry.file_name().to_str().and_then(|pid| pid.parse().ok());
        let (Some(pid), Ok(environment)) = (pid, fs::read(entry.path().join("environ"))) else {
            continue;
        };
        for (name, pids) in &mut found {
            if environment
                .split(|byte| *byte == 0)
                .any(|v| v == hostname_variable(name))
            {
                pids.insert(pid);
            }
        }
    }
    found
}

/// A voter that will be killed.
struct Victim {
    name: String,
    pid: u32,
    incarnation: String, // identifies one run of the node's process
}

impl Victim {
    fn of(node: &NodeProcess) -> Self {
        let status = status_of(node).unwrap();
        let member = status.members.into_iter().find(|m| m.name == node.name);
        Self {
            name: node.name.clone(),
            pid: node.pid,
            incarnation: member.unwrap().incarnation,
        }
    }

    fn kill(&self) {
        signal(self.pid, Signal::KILL);
    }

    /// Asks `api_node` whether the victim votes as a new incarnation, and whether its old incarnation was removed.
    /// Until both are true, the cluster cannot survive the loss of another voter.
    fn votes_again(&self, api_node: &NodeProcess) -> Result<(), String> {
        let status = status_of(api_node)?;
        let same_node = |member: &&MemberStatus| member.name == self.name;
        let members: Vec<_> = status.members.iter().filter(same_node).collect();
        match members[..] {
            [new] if new.incarnation != self.incarnation && new.role != "learner" => Ok(()),
            _ => Err(format!("{:?}", status.members)),
        }
    }
}

#[test]
fn a_killed_agent_comes_back_and_adopts_its_pods() {
    let dev = cluster_with_web_pods(3);
    let pods = running_pods(&dev, 3).unwrap();
    let (old_statuses, old_pids) = (container_statuses(&pods), pids_by_pod(&pods));
    assert!(
        old_pids.values().all(|pids| pids.len() == 1),
        "{old_pids:?}"
    );
    for should_kill_leader in [false, true] {
        let nodes = dev.nodes();
        let leader = status_of(&nodes[0]).unwrap().leader;
        let victim = nodes
            .iter()
            .find(|node| (node.name == leader) == should_kill_leader);
        let other = nodes
            .iter()
            .find(|node| (node.name == leader) != should_kill_leader);
        let (victim, other) = (victim.unwrap(), other.unwrap());
        let victim = Victim::of(victim);
        victim.kill();
        until("the killed node votes again", REJOIN_TIMEOUT, || {
            victim.votes_again(other)
        });
        let restarted = dev.node(&victim.name);
        let ready =
            || block_on(client(&restarted.api).text("/readyz")).map_err(|error| error.to_string());
        until("the node is ready again", STEP_TIMEOUT, ready);
        // A node adopts its running pods before it starts a new one, so a running new pod proves that the adoption is
        // over.
        dev.kubectl_ok(&[
            "run",
            "next",
            "--image=kagero.dev/web",
            "--env=PORT=0",
            &node_override(&victim.name),
        ]);
        dev.kubectl_ok(&["wait", "pod/next", "--for=condition=Ready", "--timeout=30s"]);
        dev.kubectl_ok(&["delete", "pod", "next"]);
        let pods = running_pods(&dev, 3).unwrap();
        assert_eq!(
            container_statuses(&pods),
            old_statuses,
            "the containers should not have restarted"
        );
        assert_eq!(pids_by_pod(&pods), old_pids, "the pids should not change");
    }
    dev.stop();
}

/// The argument for `kubectl run` that binds the pod to a node.
fn node_override(node: &str) -> String {
    let overrides = json!({"spec": {"nodeName": node}});
    format!("--overrides={overrides}")
}

#[test]
fn kubectl_describe_explains_why_a_pod_fails() {
    let dev = Dev::start(1, "process");
    dev.kubectl_ok(&["run", "bare", "--image=any"]);
    dev.kubectl_ok(&["run", "wrong", "--image=any", "--", "/does/not/exist"]);
    dev.kubectl_ok(&[
        "run",
        "brief",
        "--image=any",
        "--",
        "sh",
        "-c",
        "echo bye; exit 3",
    ]);
    let await_description = |pod: &str, expected: &[&str]| {
        until(&format!("{pod} shows its failure"), STEP_TIMEOUT, || {
            let described = dev.kubectl_ok(&["describe", "pod", pod]);
            let missing = expected.iter().find(|text| !described.contains(**text));
            missing.map_or(Ok(()), |text| Err(format!("no {text:?} in {described}")))
        });
    };
    await_description("bare", &["CreateContainerConfigError", "needs a command"]);
    await_description("wrong", &["StartError", "failed to start container wrong"]);
    await_description(
        "brief",
        &[
            "Exit Code:    3",
            "Started container brief",
            "Back-off restarting",
        ],
    );
    assert_eq!(dev.kubectl_ok(&["logs", "brief", "--previous"]), "bye\n");
    let refused = dev.kubectl(&["exec", "brief", "--", "ls"]);
    let error = String::from_utf8_lossy(&refused.stderr).into_owned();
    assert!(error.contains("does not run"), "{error}");
    dev.kubectl_ok(&["delete", "pod", "--all"]);
    dev.stop();
}

#[test]
fn deleting_a_namespace_deletes_its_objects_and_processes() {
    let dev = Dev::start(1, "process");
    dev.kubectl_ok(&["create", "namespace", "other"]);
    dev.kubectl_ok(&["-n", "other", "apply", "-f", &dev.manifest(&web_manifest())]);
    dev.kubectl_ok(&[
        "-n",
        "other",
        "create",
        "configmap",
        "c",
        "--from-literal=k=v",
    ]);
    dev.kubectl_ok(&[
        "-n",
        "other",
        "rollout",
        "status",
        "deployment/web",
        "--timeout=60s",
    ]);
    let pods = dev.get(&["pods", "-n", "other"]);
    let process_count = || pids_by_pod(items(&pods)).into_values().flatten().count();
    assert_eq!(process_count(), 3);
    dev.kubectl_ok(&["delete", "namespace", "other", "--timeout=60s"]);
    assert_eq!(process_count(), 0);
    let remaining = dev.get(&[
        "deployments,replicasets,pods,configmaps,events",
        "-n",
        "other",
    ]);
    assert_eq!(items(&remaining), [] as [Value; 0]);
    dev.stop();
}

/// Writes a numbered ConfigMap every 20 ms, through any node that answers. Remembers which writes were acknowledged.
struct Writer {
    clients: Vec<Client>,
    /// The name of each acknowledged ConfigMap, and the time of the acknowledgement.
    acknowledged: Vec<(String, Instant)>,
}

impl Writer {
    const INTERVAL: Duration = Duration::from_millis(20);
    const TIMEOUT: Duration = Duration::from_millis(300);
    const PATH: &'static str = "/api/v1/namespaces/default/configmaps";

    fn new(addresses: &[String]) -> Self {
        let with_timeout = |address: &String| client(address).with_timeout(Self::TIMEOUT);
        Self {
            clients: addresses.iter().map(with_timeout).collect(),
            acknowledged: Vec::new(),
        }
    }

    async fn write(&mut self, number: usize) {
        let name = format!("write-{number}");
        let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": {"n": number.to_string()}});
        for client in self
            .clients
            .iter()
            .cycle()
            .skip(number)
            .take(self.clients.len())
        {
            let written = client.post(Self::PATH, &object).await;
            // 409 means that an earlier attempt succeeded, although its response did not arrive.
            if written.is_ok() || written.is_err_and(|error| error.code() == Some(409)) {
                self.acknowledged.push((name, Instant::now()));
                return;
            }
        }
    }

    /// The longest time between two acknowledgements.
    fn longest_gap(&self) -> Duration {
        let times = self
            .acknowledged
            .windows(2)
            .map(|pair| pair[1].1 - pair[0].1);
        times.max().unwrap()
    }
}

#[test]
fn no_acknowledged_write_is_lost_when_the_leader_is_killed() {
    const WRITES: usize = 400;
    const WRITES_BEFORE_KILL: usize = 100;
    let dev = Dev::start(3, "process");
    let nodes = dev.nodes();
    let leader = status_of(&nodes[0]).unwrap().leader;
    let leader = dev.node(&leader);
    let survivors: Vec<_> = nodes
        .iter()
        .filter(|node| node.name != leader.name)
        .collect();
    let mut writer = Writer::new(
        &survivors
            .iter()
            .map(|node| node.api.clone())
            .collect::<Vec<_>>(),
    );
    let victim = Victim::of(&leader);
    let mut killed_at = None;
    block_on(async {
        for number in 0..WRITES {
            if number == WRITES_BEFORE_KILL {
                victim.kill();
                killed_at = Some(Instant::now());
            }
            writer.write(number).await;
            sleep(Writer::INTERVAL).await;
        }
    });
    let killed_at = killed_at.unwrap();
    let rejoin_time = until("the killed node votes again", REJOIN_TIMEOUT, || {
        victim
            .votes_again(survivors[0])
            .map(|()| killed_at.elapsed())
    });
    let stored = block_on(client(&survivors[1].api).get(Writer::PATH)).unwrap();
    let stored: BTreeSet<_> = items(&stored)
        .iter()
        .map(|object| object["metadata"]["name"].as_str().unwrap())
        .collect();
    let lost: Vec<_> = writer
        .acknowledged
        .iter()
        .filter(|(name, _)| !stored.contains(&**name))
        .collect();
    assert!(lost.is_empty(), "acknowledged writes were lost: {lost:?}");
    assert!(
        writer.acknowledged.len() > WRITES / 2,
        "only {} acknowledged",
        writer.acknowledged.len()
    );
    println!(
        "{} of {WRITES} acknowledged, none lost, longest gap {:?}, the killed node voted again within {rejoin_time:?}",
        writer.acknowledged.len(),
        writer.longest_gap()
    );
    dev.stop();
}

#[test]
fn the_pods_of_a_suspended_node_are_replaced_on_other_nodes() {
    let dev = cluster_with_web_pods(3);
    let leader = status_of(&dev.nodes()[0]).unwrap().leader;
    let follower = dev
        .nodes()
        .into_iter()
        .find(|node| node.name != leader)
        .unwrap();
    // Suspend the node. Its connections stay open and its pods keep running, as in a network partition.
    signal(follower.pid, Signal::STOP);
    let leader_node = dev.node(&leader);
    let pod_list = until("the pods run elsewhere", REPLACEMENT_TIMEOUT, || {
        let list = block_on(client(&leader_node.api).get("/api/v1/namespaces/default/pods"))
            .map_err(|error| error.to_string())?;
        let runs_elsewhere =
            |pod: &&Value| is_running(pod) && pod["spec"]["nodeName"] != *follower.name;
        let count = items(&list).iter().filter(runs_elsewhere).count();
        if count == 3 {
            Ok(list)
        } else {
            Err(format!("{count} of 3"))
        }
    });
    assert!(items(&pod_list).len() >= 3);
    signal(follower.pid, Signal::CONT);
    until("the node's old pods are gone", STEP_TIMEOUT, || {
        running_pods(&dev, 3)
    });
    dev.stop();
}

#[test]
fn the_web_manifest_runs_on_docker() {
    let dev = Dev::start(1, "docker");
    dev.kubectl_ok(&["apply", "-f", "deploy/manifests/web.yaml"]);
    dev.kubectl_ok(&["rollout", "status", "deployment/web", "--timeout=60s"]);
    until("the web server listens", STEP_TIMEOUT, || {
        let logs = dev.kubectl_ok(&["logs", "deployment/web"]);
        let is_serving = logs.starts_with("listening on http://");
        is_serving.then_some(()).ok_or(logs)
    });
    dev.kubectl_ok(&["delete", "deployment", "web"]);
    until("no pod is left", STEP_TIMEOUT, || running_pods(&dev, 0));
    dev.stop();
}

/// Starts a cluster, and checks that the pod of `settings.yaml` reads its ConfigMap and its Secret.
fn start_cluster_and_check_settings(runtime: &str) -> Dev {
    let dev = Dev::start(1, runtime);
    dev.kubectl_ok(&["apply", "-f", "deploy/manifests/settings.yaml"]);
    let check_pod_succeeded = || {
        let pod = dev.get(&["pod", "settings"]);
        if pod["status"]["phase"] == "Succeeded" {
            Ok(())
        } else {
            Err(pod["status"].to_string())
        }
    };
    until("the pod has run", STEP_TIMEOUT, check_pod_succeeded);
    let logs = dev.kubectl_ok(&["logs", "settings"]);
    assert_eq!(logs, "hello\ntoken has 9 letters\nhello from a file\n9\n");
    dev.kubectl_ok(&["delete", "-f", "deploy/manifests/settings.yaml"]);
    dev
}

#[test]
fn a_pod_reads_its_settings_from_variables_and_files() {
    start_cluster_and_check_settings("process").stop();
}

#[test]
fn settings_reach_a_pod_on_docker_and_an_absent_image_is_reported() {
    import_busybox_image();
    let dev = start_cluster_and_check_settings("docker");
    dev.kubectl_ok(&["run", "absent", "--image=registry.invalid/absent:1"]);
    until("the failed pull is reported", STEP_TIMEOUT, || {
        let described = dev.kubectl_ok(&["describe", "pod", "absent"]);
        let reported = described.contains("Failed to pull image \"registry.invalid/absent:1\"");
        reported.then_some(()).ok_or(described)
    });
    dev.kubectl_ok(&["delete", "pod", "absent"]);
    dev.stop();
}

#[test]
fn bad_input_is_refused_and_disturbs_nothing() {
    let dev = cluster_with_web_pods(1);
    let assert_refused = |manifest: &str, reason: &str| {
        let output = dev.kubectl(&["apply", "-f", &dev.manifest(manifest)]);
        let error = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(
            !output.status.success() && error.contains(reason),
            "{error}"
        );
    };
    assert_refused(
        &web_manifest().replace("replicas: 3", "replica: 3"),
        "replica",
    );
    assert_refused(
        &web_manifest().replace("replicas: 3", "replicas: three"),
        "replicas",
    );
    assert_refused(
        &web_manifest().replace("name: web\n  labels", "name: Not_A_Name\n  labels"),
        "Not_A_Name",
    );
    let missing = dev.kubectl(&["get", "pod", "nobody"]);
    assert!(String::from_utf8_lossy(&missing.stderr).contains("NotFound"));
    until("the pods still run", STEP_TIMEOUT, || running_pods(&dev, 3));
    dev.stop();
}
