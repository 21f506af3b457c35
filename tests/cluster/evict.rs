//! Tests termination notices and SIGTERM with real processes. A termination notice is a cloud's warning that a machine
//! will soon be shut down; `kagero evict` sends one by hand. The leader must transfer its leadership before it exits.
//! After a notice, its pods must move too.

use std::time::Duration;

use jiff::Timestamp;
use kagero::env::clock::{Clock, SystemClock};
use kagero::env::test_ports::reserve_addresses;
use serde_json::Value;
use tokio::time::{Instant, sleep};

use crate::fixtures::dev::{
    FORMATION_TIMEOUT, STEP_TIMEOUT, block_on, client, is_running, status_of, until,
};
use crate::fixtures::machines::Machines;

/// The time between the notice and the termination. No cloud gives less time than this.
const NOTICE_PERIOD: Duration = Duration::from_secs(30);
/// Maximum time of a leadership transfer with a debug build on a busy machine. An election after a timeout would take
/// longer, so this limit detects a missing transfer.
const TRANSFER_TIME_MAX: Duration = Duration::from_millis(450);
/// How often to check for a new leader.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Starts four nodes (three voters and a learner) and three web servers. Returns the machines and the leader's name.
fn start_four_nodes() -> (Machines, String) {
    let peer_addresses: [String; 4] = reserve_addresses();
    let mut machines = Machines::new(&peer_addresses[..3]);
    for (name, peer_address) in ["n1", "n2", "n3", "n4"].into_iter().zip(&peer_addresses) {
        machines.start(name, peer_address, &[]);
    }
    let leader = until("3 voters and 1 learner exist", FORMATION_TIMEOUT, || {
        let status = status_of(&machines.get("n1").node_process())?;
        let learners = status.members.iter().filter(|m| m.role == "learner");
        let is_complete = status.members.len() == 4 && learners.count() == 1;
        is_complete
            .then_some(status.leader)
            .ok_or_else(|| format!("{:?}", status.members))
    });
    machines.kubectl_ok("n1", &["apply", "-f", "deploy/manifests/web.yaml"]);
    until("pods run", STEP_TIMEOUT, || {
        check_pods_ready(&machines, "n1", "")
    });
    (machines, leader)
}

/// Starts three nodes that save their snapshots at `url`, and waits until all of them vote.
fn start_three_voters(url: &str) -> Machines {
    let peer_addresses: [String; 3] = reserve_addresses();
    let mut machines = Machines::new(&peer_addresses);
    for (name, peer_address) in ["n1", "n2", "n3"].into_iter().zip(&peer_addresses) {
        machines.start(name, peer_address, &["--snapshots", url]);
    }
    until("three nodes vote", FORMATION_TIMEOUT, || {
        let status = status_of(&machines.get("n1").node_process())?;
        let voters = status.members.iter().filter(|m| m.role != "learner");
        (voters.count() == 3)
            .then_some(())
            .ok_or("not yet".to_owned())
    });
    machines
}

/// Checks that exactly three pods are ready on nodes other than `excluded`. Pass `""` to exclude no node.
fn check_pods_ready(machines: &Machines, api_node: &str, excluded: &str) -> Result<(), String> {
    let pods = machines.list(api_node, &["pods"]);
    let runs_elsewhere = |pod: &&Value| is_running(pod) && pod["spec"]["nodeName"] != excluded;
    let count = pods.iter().filter(runs_elsewhere).count();
    let describe_failure = || {
        format!(
            "{count} of {} run elsewhere than on {excluded:?}",
            pods.len()
        )
    };
    (count == 3).then_some(()).ok_or_else(describe_failure)
}

/// Checks that exactly three nodes vote, and that `victim` is not one of them.
fn check_voters_replaced(machines: &Machines, api_node: &str, victim: &str) -> Result<(), String> {
    let status = status_of(&machines.get(api_node).node_process())?;
    let has_vote = |role: &str| matches!(role, "leader" | "voter");
    let mut voters = status.members.iter().filter(|m| has_vote(&m.role));
    let is_victim_voter = voters.clone().any(|member| member.name == victim);
    let is_complete = voters.by_ref().count() == 3 && !is_victim_voter;
    is_complete
        .then_some(())
        .ok_or_else(|| format!("{:?}", status.members))
}

/// The name of any node other than `excluded`.
fn other_node<'a>(machines: &'a Machines, excluded: &str) -> &'a str {
    let mut names = machines.running.iter().map(|machine| machine.name.as_str());
    names.find(|name| *name != excluded).unwrap()
}

/// The value of a node's metric. A counter is missing until its first event, so a missing metric counts as 0.
async fn metric(api: &str, name: &str) -> u64 {
    let text = client(api).text("/metrics").await.unwrap();
    let line = text.lines().find_map(|line| line.strip_prefix(name));
    line.map_or(0, |count| count.trim().parse().unwrap())
}

/// How often these nodes started a pre-vote. A node starts one when it no longer hears a leader.
fn pre_vote_count(apis: &[String]) -> u64 {
    let event = r#"kagero_raft_events_total{event="pre_vote"}"#;
    let counts = apis.iter().map(|api| block_on(metric(api, event)));
    counts.sum()
}

/// Waits until one of these nodes reports that it is the leader. Returns the time of that report.
async fn wait_for_leader(apis: &[String]) -> Timestamp {
    let deadline = Instant::now() + STEP_TIMEOUT;
    loop {
        for api in apis {
            if metric(api, "kagero_raft_is_leader").await == 1 {
                return SystemClock::new().wall_time();
            }
        }
        assert!(Instant::now() < deadline, "no other node leads");
        sleep(POLL_INTERVAL).await;
    }
}

/// The API addresses of all nodes except `excluded`.
fn other_apis(machines: &Machines, excluded: &str) -> Vec<String> {
    let others = machines
        .running
        .iter()
        .filter(|machine| machine.name != excluded);
    others.map(|machine| machine.api.clone()).collect()
}

#[test]
fn a_leader_is_replaced_within_its_notice_period() {
    let (mut machines, victim) = start_four_nodes();
    let api_node = other_node(&machines, &victim).to_owned();
    let api = machines.get(&api_node).api.clone();
    let (code, stdout, stderr) = machines.kagero(&["evict", "nobody", "--api", &api]);
    assert_eq!((code, stdout.as_str()), (1, ""), "{stderr}");
    assert!(stderr.contains(r#"no node "nobody""#), "{stderr}");

    let survivors = other_apis(&machines, &victim);
    let pre_votes_before = pre_vote_count(&survivors);
    let started_at = Instant::now();
    let evict_arguments = ["evict", &victim, "--in", "30s", "-o", "json", "--api", &api];
    let (elected_at, eviction) = std::thread::scope(|scope| {
        let watcher = scope.spawn(|| block_on(wait_for_leader(&survivors)));
        let (code, stdout, stderr) = machines.kagero(&evict_arguments);
        assert_eq!(code, 0, "{stderr}");
        let eviction: Value = serde_json::from_str(&stdout).unwrap();
        (watcher.join().unwrap(), eviction)
    });
    let notice_time: Timestamp = eviction["since"].as_str().unwrap().parse().unwrap();
    let transfer_time = Duration::try_from(elected_at.duration_since(notice_time)).unwrap();
    println!("another leader {transfer_time:?} after the notice");
    assert!(
        transfer_time < TRANSFER_TIME_MAX,
        "the leadership transfer took {transfer_time:?}"
    );

    until("pods run elsewhere", STEP_TIMEOUT, || {
        check_pods_ready(&machines, &api_node, &victim)
    });
    println!(
        "pods run elsewhere {:?} after the notice",
        started_at.elapsed()
    );
    until("three other nodes vote", STEP_TIMEOUT, || {
        check_voters_replaced(&machines, &api_node, &victim)
    });
    println!(
        "three other nodes vote {:?} after the notice",
        started_at.elapsed()
    );
    assert!(
        started_at.elapsed() < NOTICE_PERIOD,
        "the eviction took longer than the notice period"
    );
    let node = machines.kubectl_ok(&api_node, &["get", "node", &victim]);
    assert!(node.contains("SchedulingDisabled"), "{node}");

    machines.kill(&victim, &machines.list(&api_node, &["pods"]));
    assert_eq!(
        pre_vote_count(&survivors),
        pre_votes_before,
        "no node may start an election"
    );
    check_pods_ready(&machines, &api_node, &victim).unwrap();
    machines.kubectl_ok(&api_node, &["delete", "deployment", "web"]);
    until("no pod is left", STEP_TIMEOUT, || {
        let remaining = machines.list(&api_node, &["pods"]);
        let on_survivors = remaining
            .iter()
            .filter(|pod| pod["spec"]["nodeName"] != victim.as_str());
        let count = on_survivors.count();
        (count == 0)
            .then_some(())
            .ok_or_else(|| format!("{count} are left"))
    });
}

#[test]
fn a_leader_transfers_its_leadership_on_sigterm() {
    let (mut machines, leader) = start_four_nodes();
    let survivors = other_apis(&machines, &leader);
    let pre_votes_before = pre_vote_count(&survivors);
    let stopped_at = SystemClock::new().wall_time();
    let (code, elected_at) = std::thread::scope(|scope| {
        let watcher = scope.spawn(|| block_on(wait_for_leader(&survivors)));
        (machines.stop(&leader), watcher.join().unwrap())
    });
    let transfer_time = Duration::try_from(elected_at.duration_since(stopped_at)).unwrap();
    println!("another leader {transfer_time:?} after SIGTERM");
    assert_eq!(code, Some(0));
    assert!(
        transfer_time < TRANSFER_TIME_MAX,
        "the leadership transfer took {transfer_time:?}"
    );
    assert_eq!(
        pre_vote_count(&survivors),
        pre_votes_before,
        "no node may start an election"
    );
    let api_node = other_node(&machines, &leader);
    machines.kubectl_ok(api_node, &["delete", "deployment", "web"]);
}

/// A database of one pod. At each start, the pod adds a line to a file and prints the number of lines. The annotation
/// `kagero.dev/follow` makes the volume move with the pod.
const DATABASE: &str = r#"apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  serviceName: db
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      terminationGracePeriodSeconds: 2
      containers:
        - name: db
          image: database
          command: [sh, -c, "echo started >> data/log; wc -l < data/log; trap 'exit 0' TERM; sleep 3600 & wait"]
          volumeMounts: [{name: data, mountPath: /data}]
  volumeClaimTemplates:
    - metadata: {name: data, annotations: {kagero.dev/follow: "true"}}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
"#;

#[test]
fn a_volume_moves_with_its_pod_after_a_termination_notice() {
    let [object_store, manifest_dir] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let url = format!("file://{}", object_store.path().display());
    let machines = start_three_voters(&url);
    let manifest = manifest_dir.path().join("database.yaml");
    std::fs::write(&manifest, DATABASE).unwrap();
    machines.kubectl_ok("n1", &["apply", "-f", manifest.to_str().unwrap()]);
    // Returns the pod's node if the pod has printed the line count `lines`, and the node is not `excluded`.
    let database_node = |api_node: &str, lines: &str, excluded: &str| {
        let pods = machines.list(api_node, &["pods"]);
        let pod = pods.iter().find(|pod| is_running(pod)).ok_or_else(|| {
            let events =
                machines.kubectl_ok(api_node, &["get", "events", "--sort-by=.lastTimestamp"]);
            format!("no pod runs\n{events}")
        })?;
        let node = pod["spec"]["nodeName"].as_str().unwrap().to_owned();
        let line_count = machines.kubectl(api_node, &["logs", "db-0"]).stdout;
        let line_count = String::from_utf8(line_count).unwrap();
        let is_expected = line_count.trim() == lines && node != excluded;
        is_expected
            .then_some(node)
            .ok_or_else(|| format!("{line_count:?} lines"))
    };
    let victim = until("the database runs", STEP_TIMEOUT, || {
        database_node("n1", "1", "")
    });
    let api_node = other_node(&machines, &victim).to_owned();
    let api = machines.get(&api_node).api.clone();
    let started_at = Instant::now();
    let (code, _, errors) = machines.kagero(&["evict", &victim, "--in", "30s", "--api", &api]);
    assert_eq!(code, 0, "{errors}");
    until(
        "the database runs elsewhere, with its data",
        STEP_TIMEOUT,
        || database_node(&api_node, "2", &victim),
    );
    println!(
        "the database runs elsewhere {:?} after the notice",
        started_at.elapsed()
    );
    // The annotation `kagero.dev/restore` marks a volume that still must be restored from its saved copy.
    let volume_claim = machines.kubectl_ok(&api_node, &["get", "pvc", "data-db-0", "-o", "yaml"]);
    assert!(
        !volume_claim.contains("kagero.dev/restore"),
        "{volume_claim}"
    );
    until(
        "the volume is removed from the old node",
        STEP_TIMEOUT,
        || {
            let folders = machines.volume_folders(&victim);
            folders
                .is_empty()
                .then_some(())
                .ok_or(format!("{folders:?}"))
        },
    );
    machines.kubectl_ok(&api_node, &["delete", "statefulset", "db"]);
    until("no pod is left", STEP_TIMEOUT, || {
        let count = machines.list(&api_node, &["pods"]).len();
        (count == 0)
            .then_some(())
            .ok_or(format!("{count} are left"))
    });
}
