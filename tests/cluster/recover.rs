//! Tests `kagero recover` with real processes, after a majority of the voters was killed permanently. The tests check
//! the command's refusals, its printed plan, its confirmation prompt, and the recovered cluster.
//!
//! Each recovery starts a new epoch, which is a numbered generation of the cluster.

use std::io::Write;
use std::process::{Command, Stdio};
use std::time::Duration;

use kagero::env::test_ports::reserve_addresses;
use serde_json::{Value, json};

use crate::fixtures::dev::{
    FORMATION_TIMEOUT, KAGERO, STEP_TIMEOUT, block_on, client, is_running, status_of, until,
};
use crate::fixtures::machines::{Machines, Proxy, pids_by_pod, pids_of};

/// The pods of a lost node must run elsewhere within this time. It takes 15 s to detect the loss; then new pods start.
const REPLACEMENT_TIMEOUT: Duration = Duration::from_secs(60);
const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";

/// Waits until `api_node` reports the expected number of voters. Returns the leader's name.
fn await_voters(machines: &Machines, api_node: &str, expected: usize) -> String {
    until("enough voters", FORMATION_TIMEOUT, || {
        let status = status_of(&machines.get(api_node).node_process())
            .map_err(|error| format!("{error}\n{}", machines.log(api_node)))?;
        let voters = status.members.iter().filter(|m| m.role != "learner");
        if voters.count() == expected {
            Ok(status.leader)
        } else {
            Err(format!("{:?}", status.members))
        }
    })
}

fn await_running_pods(machines: &Machines, api_node: &str, expected: usize) -> Vec<Value> {
    until("pods run", REPLACEMENT_TIMEOUT, || {
        let pods = machines.list(api_node, &["pods"]);
        let count = pods.iter().filter(|pod| is_running(pod)).count();
        if count == expected && pods.len() == expected {
            Ok(pods)
        } else {
            Err(format!("{count} of {expected} run, {} in all", pods.len()))
        }
    })
}

/// Starts a web server pod on `node`, through the API of `api_node`. Returns the running pod.
fn run_pod_on(machines: &Machines, api_node: &str, name: &str, node: &str) -> Value {
    // Wait for the node first, because the cluster soon deletes a pod that is bound to an unknown node.
    until("the node is ready", STEP_TIMEOUT, || {
        let ready = r#"-o=jsonpath={.status.conditions[?(@.type=="Ready")].status}"#;
        let output = machines.kubectl(api_node, &["get", "node", node, ready]);
        let printed = String::from_utf8_lossy(&output.stdout).into_owned();
        (printed == "True").then_some(()).ok_or(printed)
    });
    let overrides = json!({"spec": {"nodeName": node}}).to_string();
    let overrides = format!("--overrides={overrides}");
    let image = "--image=kagero.dev/web:built-in";
    machines.kubectl_ok(api_node, &["run", name, image, "--env=PORT=0", &overrides]);
    until("the pod runs", STEP_TIMEOUT, || {
        let pod = machines.kubectl_ok(api_node, &["get", "pod", name, "-o", "json"]);
        let pod: Value = serde_json::from_str(&pod).unwrap();
        let is_up = is_running(&pod) && pids_of(&pod).len() == 1;
        is_up
            .then(|| pod.clone())
            .ok_or_else(|| pod["status"].to_string())
    })
}

/// Runs `kagero recover` repeatedly, until the surviving node has noticed that there is no leader. The command must
/// refuse each time. Returns the last error message.
fn await_refusal(machines: &Machines, api: &str, flags: &[&str]) -> String {
    until("the node has no leader", STEP_TIMEOUT, || {
        let arguments = [&["recover", "--api", api], flags].concat();
        let (code, out, err) = machines.kagero(&arguments);
        assert_eq!((code, out.as_str()), (1, ""), "{err}");
        if err.contains("hears a leader") {
            Err(err)
        } else {
            Ok(err)
        }
    })
}

/// Runs `kagero` on a pseudo-terminal, and types `answer` at its prompt. Returns the exit code and the output.
fn run_on_terminal(arguments: &str, answer: &str) -> (i32, String) {
    let mut child = Command::new("script")
        .args(["-qec", &format!("{KAGERO} {arguments}"), "/dev/null"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    child
        .stdin
        .take()
        .unwrap()
        .write_all(answer.as_bytes())
        .unwrap();
    let output = child.wait_with_output().unwrap();
    let output_text = String::from_utf8(output.stdout).unwrap();
    (output.status.code().unwrap(), output_text)
}

/// Starts three voters. Then creates a ConfigMap named `before` and three web server pods.
fn start_three_voters() -> Machines {
    let seeds: [String; 3] = reserve_addresses();
    let mut machines = Machines::new(&seeds);
    for (name, listen) in ["n1", "n2", "n3"].into_iter().zip(&seeds) {
        machines.start(name, listen, &[]);
    }
    await_voters(&machines, "n1", 3);
    // A voter registers its Node a moment later, and each must get a pod.
    until("three nodes are ready", FORMATION_TIMEOUT, || {
        let nodes = machines.kubectl_ok("n1", &["get", "nodes"]);
        let is_done = nodes.matches(" Ready ").count() == 3;
        is_done.then_some(()).ok_or(nodes)
    });
    machines.kubectl_ok(
        "n1",
        &["create", "configmap", "before", "--from-literal=k=v"],
    );
    machines.kubectl_ok("n1", &["apply", "-f", "deploy/manifests/web.yaml"]);
    await_running_pods(&machines, "n1", 3);
    machines
}

fn assert_refused_without_proof_of_death(machines: &Machines, api: &str) {
    let refusal = await_refusal(machines, api, &["--dry-run"]);
    let expected = "n2 (voter), n3 (voter) do not answer and are not proven dead";
    assert!(refusal.contains(expected), "{refusal}");
    assert!(refusal.contains("--dead n2,n3"), "{refusal}");
    let refusal = await_refusal(machines, api, &["--dead", "n2", "--yes"]);
    let expected = "n3 (voter) does not answer and is not proven dead";
    assert!(refusal.contains(expected), "{refusal}");
    let refusal = await_refusal(machines, api, &["--dead", "n1,n2,n3", "--yes"]);
    assert!(
        refusal.contains("n1 was said to be dead, but it answers"),
        "{refusal}"
    );
    let (code, _, err) = machines.kagero(&["recover", "--api", api, "--dead", "n2,n3"]);
    assert_eq!(code, 2, "{err}");
    assert!(err.contains("--yes"), "{err}");
}

fn assert_plan_is_shown(machines: &Machines, api: &str) {
    let dry_run = ["recover", "--api", api, "--dead", "n2,n3", "--dry-run"];
    let (code, plan, err) = machines.kagero(&dry_run);
    assert_eq!((code, err.as_str()), (0, ""));
    for expected in [
        "survives; its log wins",
        "dead: the operator's word",
        "epoch 0 ends, epoch 1 begins",
        "may be lost: every write that was acknowledged after entry",
        "2 of 3 voters are dead",
    ] {
        assert!(plan.contains(expected), "{expected} is missing in:\n{plan}");
    }
    let (code, json, _) = machines.kagero(&[&dry_run[..], &["-o", "json"]].concat());
    let json: Value = serde_json::from_str(&json).unwrap();
    assert_eq!((code, &json["record"]["winner"]), (0, &json!("n1")));
    let (code, output_text) = run_on_terminal(&format!("recover --api {api} --dead n2,n3"), "n\n");
    assert_eq!(code, 1, "{output_text}");
    assert!(output_text.contains("Recover? [y/N]"), "{output_text}");
    assert!(output_text.contains("nothing was changed"), "{output_text}");
}

/// Recovers while a watch is open. The watch must end, and a watch from an older revision must get 410 Gone.
fn recover_with_an_open_watch(api: &str) {
    block_on(async {
        let client = client(api);
        let list = client
            .get(&format!("{CONFIG_MAPS}?resourceVersion=0"))
            .await
            .unwrap();
        let old_version = list["metadata"]["resourceVersion"].as_str().unwrap();
        let path = format!("{CONFIG_MAPS}?watch=true&resourceVersion={old_version}");
        let mut watch = client.watch(&path).await.unwrap();
        let (code, output_text) =
            run_on_terminal(&format!("recover --api {api} --dead n2,n3"), "y\n");
        assert_eq!(code, 0, "{output_text}");
        assert!(
            output_text.contains("recovered: epoch 1 began with the log of n1; n1 leads"),
            "{output_text}"
        );
        assert!(
            output_text.contains("may be lost: every write"),
            "{output_text}"
        );
        assert_eq!(
            watch.next(STEP_TIMEOUT).await.unwrap(),
            None,
            "the watch must end without an event"
        );
        let mut old_watch = client.watch(&path).await.unwrap();
        let event = old_watch.next(STEP_TIMEOUT).await.unwrap().unwrap();
        assert_eq!(event["object"]["code"], 410, "{event}");
    });
}

/// Checks that data from before the recovery still exists, that writes succeed, and that the recovery is visible to
/// users.
fn assert_cluster_serves_again(machines: &Machines, api: &str) {
    assert_eq!(
        machines.kubectl_ok(
            "n1",
            &["get", "configmap", "before", "-o", "jsonpath={.data.k}"]
        ),
        "v"
    );
    machines.kubectl_ok(
        "n1",
        &["create", "configmap", "after", "--from-literal=k=v"],
    );
    let (code, output_text, _) = machines.kagero(&["status", "--server", &format!("http://{api}")]);
    assert!(
        code == 0 && output_text.contains("epoch 1"),
        "{output_text}"
    );
    assert!(
        output_text.contains("from epoch 0 with the log of n1; may be lost: every write"),
        "{output_text}"
    );
    let metrics = block_on(client(api).text("/metrics")).unwrap();
    assert!(metrics.contains("\nkagero_cluster_epoch 1\n"), "{metrics}");
    let get_record = ["get", "-n", "kube-system", "configmap", "kagero-recovery-1"];
    machines.kubectl_ok("n1", &get_record);
}

#[test]
fn an_operator_recovers_the_cluster_after_two_of_three_voters_die() {
    let mut machines = start_three_voters();
    let pods = machines.list("n1", &["pods"]);
    let is_on_n1 = |pod: &&Value| pod["spec"]["nodeName"] == "n1";
    let surviving_pods: Vec<Value> = pods.iter().filter(is_on_n1).cloned().collect();
    let pids_before = pids_by_pod(&surviving_pods);
    assert!(
        !surviving_pods.is_empty() && pids_before.values().all(|pids| pids.len() == 1),
        "{pids_before:?}"
    );
    let dry_run = ["recover", "--api", &machines.get("n1").api, "--dry-run"];
    let (code, _, err) = machines.kagero(&dry_run);
    assert!(code == 1 && err.contains("nothing to recover"), "{err}");
    for name in ["n2", "n3"] {
        machines.kill(name, &pods);
    }
    let api = machines.get("n1").api.clone();
    assert_refused_without_proof_of_death(&machines, &api);
    assert_plan_is_shown(&machines, &api);
    recover_with_an_open_watch(&api);

    assert_cluster_serves_again(&machines, &api);
    let new_addresses: [String; 2] = reserve_addresses();
    for (name, listen) in ["n4", "n5"].into_iter().zip(&new_addresses) {
        machines.start(name, listen, &[]);
    }
    await_voters(&machines, "n4", 3);
    let pods = await_running_pods(&machines, "n5", 3);
    assert_eq!(
        pids_by_pod(&surviving_pods),
        pids_before,
        "the survivor's containers should not have restarted"
    );
    for pod in &surviving_pods {
        let uid = |pod: &Value| pod["metadata"]["uid"].clone();
        let same_pod = pods.iter().find(|other| uid(other) == uid(pod));
        let status = &same_pod.expect("the pod should keep its uid")["status"];
        assert_eq!(
            status["containerStatuses"],
            pod["status"]["containerStatuses"]
        );
    }
    machines.kubectl_ok("n5", &["get", "configmap", "after"]);
    let (code, _, err) = machines.kagero(&["recover", "--api", &api, "--dead", "n4", "--yes"]);
    assert!(code == 1 && err.contains("nothing to recover"), "{err}");
    machines.kubectl_ok("n4", &["delete", "deployment", "web"]);
    await_running_pods(&machines, "n4", 0);
}

/// Waits until the API shows the orphaned pod as running with its old uid, and an Event reports the adoption.
fn await_adoption(machines: &Machines, orphan: &Value) {
    let adopted = until("the pod is adopted", STEP_TIMEOUT, || {
        let pod = machines.kubectl("n1", &["get", "pod", "orphan", "-o", "json"]);
        let pod: Value = serde_json::from_slice(&pod.stdout).map_err(|e| e.to_string())?;
        is_running(&pod)
            .then(|| pod.clone())
            .ok_or_else(|| pod["status"].to_string())
    });
    assert_eq!(adopted["metadata"]["uid"], orphan["metadata"]["uid"]);
    until("an Event reports the adoption", STEP_TIMEOUT, || {
        let events = machines.kubectl_ok("n1", &["get", "events"]);
        let has_event = events
            .lines()
            .any(|line| line.contains("Adopted") && line.contains("orphan"));
        has_event.then_some(()).ok_or(events)
    });
}

/// `n1` is cut off while the other voters create a ConfigMap and the pod `orphan`. Then those voters die, and `n1`
/// recovers the cluster without these two objects. The pod still runs on `n4`, so the cluster must adopt it.
#[test]
fn unreplicated_writes_are_lost_and_running_pods_are_adopted() {
    let addresses: [String; 4] = reserve_addresses();
    let proxy = Proxy::in_front_of(&addresses[0]);
    let seeds = [
        proxy.address.clone(),
        addresses[1].clone(),
        addresses[2].clone(),
    ];
    let mut machines = Machines::new(&seeds);
    machines.start("n1", &addresses[0], &["--advertise", &proxy.address]);
    machines.start("n2", &addresses[1], &[]);
    machines.start("n3", &addresses[2], &[]);
    machines.start("n4", &addresses[3], &["--voter", "never"]);
    await_voters(&machines, "n1", 3);
    let older_pod = run_pod_on(&machines, "n1", "before", "n4");
    proxy.cut();
    until("n1 does not lead", STEP_TIMEOUT, || {
        match status_of(&machines.get("n2").node_process()) {
            Ok(status) if status.leader != "n1" => Ok(()),
            other => Err(format!("{other:?}")),
        }
    });
    machines.kubectl_ok("n2", &["create", "configmap", "lost", "--from-literal=k=v"]);
    let orphan = run_pod_on(&machines, "n2", "orphan", "n4");
    let pids_before = [pids_of(&older_pod), pids_of(&orphan)];
    for name in ["n2", "n3"] {
        machines.kill(name, &[]);
    }
    proxy.restore();
    let api = machines.get("n1").api.clone();
    let refusal = await_refusal(&machines, &api, &["--dry-run"]);
    assert!(refusal.contains("n2 (voter), n3 (voter)"), "{refusal}");
    let (code, out, err) = machines.kagero(&["recover", "--api", &api, "--dead", "n2,n3", "--yes"]);
    assert_eq!(code, 0, "{err}");
    assert!(out.contains("may be lost: every write"), "{out}");

    let get_output = machines.kubectl("n1", &["get", "configmap", "lost"]);
    assert!(
        String::from_utf8_lossy(&get_output.stderr).contains("NotFound"),
        "{get_output:?}"
    );
    await_adoption(&machines, &orphan);
    // A node starts a new pod only after it has handled its existing pods. So once the pod `next` runs, the node has
    // already killed every pod that it was going to kill.
    run_pod_on(&machines, "n1", "next", "n4");
    assert_eq!(
        [pids_of(&older_pod), pids_of(&orphan)],
        pids_before,
        "no pod should have been killed"
    );
    machines.kubectl_ok(
        "n1",
        &[
            "delete",
            "pod",
            "before",
            "orphan",
            "next",
            "--grace-period=1",
        ],
    );
}
