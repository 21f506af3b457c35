//! Measures the API under load. First it measures reads and watches during a steady stream of changes. Then it measures
//! lists of many pods, and the memory that the pods use.
//!
//! The load is an open loop: each change begins at its scheduled time, even if earlier changes have not ended. A watch's
//! delay is the time from sending a change until the watcher has read the change.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use http_body_util::BodyExt as _;
use kagero::env::tcp::Tcp;
use memchr::memmem::Finder;
use serde_json::{Value, json};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep};

use super::api::Api;
use super::cluster::{Cluster, Kind};
use super::load::Outcome;

const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
const PODS: &str = "/api/v1/namespaces/default/pods";
/// The text that precedes the send time in each change.
const SENT_PREFIX: &str = "\"sent\":\"";
/// How many objects the changes go to in turn.
const OBJECTS: u64 = 1_000;
/// Reads a second.
const READS_PER_SECOND: u32 = 100;
/// Requests in flight while objects are created.
const CREATORS: usize = 64;
/// Number of times that all pods are listed.
const LISTS: usize = 100;
/// Time for the watches to open and the first changes to pass; nothing is measured during it.
const WARM_UP: Duration = Duration::from_secs(1);

/// How long a new cluster may take to make its first namespace.
const READY_TIMEOUT: Duration = Duration::from_secs(30);

/// The load.
#[derive(Clone, Copy, Debug)]
pub struct Load {
    /// Total number of watches. Each watch receives every change.
    pub watchers: usize,
    /// Changes a second.
    pub changes: u32,
    /// Pods in the lists.
    pub pods: usize,
    /// How long the changes go on.
    pub duration: Duration,
}

/// Durations in microseconds, and whether they are being recorded yet.
#[derive(Default)]
struct Latencies {
    is_recording: Cell<bool>,
    micros: RefCell<Vec<u32>>,
}

impl Latencies {
    fn add(&self, took: Duration) {
        if self.is_recording.get() {
            self.micros.borrow_mut().push(took.as_micros() as u32);
        }
    }

    fn outcome(&self) -> Outcome {
        let micros = self.micros.take();
        Outcome {
            done: micros.len() as u64,
            took: Duration::ZERO,
            micros,
        }
    }
}

/// Runs the load against three nodes, and prints the figures.
pub async fn measure(load: Load) -> Result<()> {
    let cluster = Cluster::start_nodes().await?;
    let leader = cluster.wait_for_leader(Kind::Nodes).await?;
    let nodes: Vec<_> = cluster
        .client_addresses
        .iter()
        .map(|node| Rc::new(cluster.api(node)))
        .collect();
    let leader = Rc::new(cluster.api(&leader));
    println!(
        "three nodes on this machine, {} watchers, {} changes a second for {:?}",
        load.watchers, load.changes, load.duration
    );
    for node in &nodes {
        wait_until_ready(node).await?;
    }
    create(&leader, OBJECTS as usize, CONFIG_MAPS, |at| {
        config_map(at as u64, Duration::ZERO)
    })
    .await?;
    measure_changes(load, &leader, &nodes, cluster.client_addresses.clone()).await?;
    let empty = cluster.resident_bytes_of_each()?;
    create(&leader, load.pods, PODS, pod).await?;
    write_statuses(&leader, load.pods).await?;
    measure_lists(load, &nodes).await?;
    let full = cluster.resident_bytes_of_each()?;
    for (at, (empty, full)) in empty.iter().zip(&full).enumerate() {
        let (empty, full) = (*empty as f64 / 1e6, *full as f64 / 1e6);
        println!(
            "memory of n{}: {full:.0} MB with the pods, {empty:.0} MB before",
            at + 1
        );
    }
    Ok(())
}

/// Waits until objects can be created.
pub async fn wait_until_ready(api: &Api) -> Result<()> {
    let deadline = Instant::now() + READY_TIMEOUT;
    let namespace = "/api/v1/namespaces/default";
    while api.request("GET", namespace, Bytes::new()).await?.0 != 200 {
        ensure!(Instant::now() < deadline, "there is no namespace yet");
        sleep(Duration::from_millis(100)).await;
    }
    Ok(())
}

/// Changes objects while others read and watch them.
async fn measure_changes(
    load: Load,
    leader: &Rc<Api>,
    nodes: &[Rc<Api>],
    addresses: Vec<String>,
) -> Result<()> {
    let started_at = Instant::now();
    let (writes, delays) = (Rc::new(Latencies::default()), Rc::new(Latencies::default()));
    let mut watchers = Vec::new();
    for at in 0..load.watchers {
        let watching = watch(nodes[at % nodes.len()].clone(), started_at, delays.clone());
        watchers.push(tokio::task::spawn_local(watching));
    }
    // On this thread, reads would wait for the watchers, which take 100,000 changes a second.
    #[expect(clippy::disallowed_methods, reason = "this is no simulation")]
    let reader = tokio::task::spawn_blocking(move || {
        actix_rt::System::new().block_on(read(&addresses, load.duration))
    });
    let mut ticks = interval(Duration::from_secs(1) / load.changes);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Burst);
    let mut write_tasks = Vec::new();
    for turn in 0..u64::from(load.changes) * (WARM_UP + load.duration).as_secs() {
        ticks.tick().await;
        if turn == u64::from(load.changes) * WARM_UP.as_secs() {
            for times in [&writes, &delays] {
                times.is_recording.set(true);
            }
        }
        let (api, writes) = (leader.clone(), writes.clone());
        write_tasks.push(tokio::task::spawn_local(async move {
            let sent = Instant::now();
            let body = config_map(turn % OBJECTS, started_at.elapsed()).to_string();
            let path = format!("{CONFIG_MAPS}/c{}", turn % OBJECTS);
            let (status, answer) = api.request("PUT", &path, body.into()).await?;
            ensure!(
                status == 200,
                "{status}: {}",
                String::from_utf8_lossy(&answer)
            );
            writes.add(sent.elapsed());
            Ok(())
        }));
    }
    for writer in write_tasks {
        writer.await??;
    }
    sleep(WARM_UP).await;
    let reads = reader.await??;
    for watcher in watchers {
        ensure!(
            !watcher.is_finished(),
            "a watch ended: {:?}",
            watcher.await?
        );
        watcher.abort();
    }
    let (writes, delays) = (writes.outcome(), delays.outcome());
    print_times("PUT of an object", &writes);
    print_times("GET of an object", &reads);
    print_times("delay of a watch", &delays);
    let expected = writes.done * load.watchers as u64;
    println!("{} of {expected} changes seen by watchers", delays.done);
    Ok(())
}

/// Reads all changes, and notes how long they took.
async fn watch(api: Rc<Api>, started_at: Instant, delays: Rc<Latencies>) -> Result<()> {
    let finder = Finder::new(SENT_PREFIX);
    let mut body = api
        .open_stream(&format!("{CONFIG_MAPS}?watch=true"))
        .await?;
    let mut unread: Vec<u8> = Vec::new();
    while let Some(frame) = body.frame().await {
        let Ok(data) = frame?.into_data() else {
            continue;
        };
        unread.extend_from_slice(&data);
        let mut done = 0;
        while let Some(end) = memchr::memchr(b'\n', &unread[done..]) {
            let line = &unread[done..done + end];
            let at = finder.find(line).context("a change has no send time")? + SENT_PREFIX.len();
            let text = line[at..]
                .split(|byte| *byte == b'"')
                .next()
                .unwrap_or_default();
            let sent: u64 = std::str::from_utf8(text)?.parse()?;
            delays.add(
                started_at
                    .elapsed()
                    .saturating_sub(Duration::from_micros(sent)),
            );
            done += end + 1;
        }
        unread.drain(..done);
    }
    Ok(())
}

/// Reads objects at a fixed rate while the changes go on.
async fn read(addresses: &[String], duration: Duration) -> Result<Outcome> {
    let api = |address: &String| Rc::new(Api::new(address, Rc::new(Tcp)));
    let nodes: Vec<_> = addresses.iter().map(api).collect();
    let (reads, mut read_tasks) = (Rc::new(Latencies::default()), Vec::new());
    let mut ticks = interval(Duration::from_secs(1) / READS_PER_SECOND);
    for turn in 0..u64::from(READS_PER_SECOND) * (WARM_UP + duration).as_secs() {
        ticks.tick().await;
        reads
            .is_recording
            .set(turn >= u64::from(READS_PER_SECOND) * WARM_UP.as_secs());
        let (api, reads) = (nodes[turn as usize % nodes.len()].clone(), reads.clone());
        read_tasks.push(tokio::task::spawn_local(async move {
            let sent_at = Instant::now();
            let path = format!("{CONFIG_MAPS}/c{}", turn * 7 % OBJECTS);
            let (status, _) = api.request("GET", &path, Bytes::new()).await?;
            ensure!(status == 200, "{status}");
            reads.add(sent_at.elapsed());
            Ok(())
        }));
    }
    for task in read_tasks {
        task.await??;
    }
    Ok(reads.outcome())
}

/// Lists all pods, one list after the other.
async fn measure_lists(load: Load, nodes: &[Rc<Api>]) -> Result<()> {
    let (times, mut bytes) = (Latencies::default(), 0);
    times.is_recording.set(true);
    for turn in 0..LISTS {
        let sent_at = Instant::now();
        let (status, answer) = nodes[turn % nodes.len()]
            .request("GET", PODS, Bytes::new())
            .await?;
        ensure!(status == 200, "{status}");
        times.add(sent_at.elapsed());
        bytes = answer.len();
    }
    print_times(&format!("list of {} pods", load.pods), &times.outcome());
    println!("the list has {:.1} MB", bytes as f64 / 1e6);
    Ok(())
}

fn print_times(what: &str, outcome: &Outcome) {
    let millis = |share| f64::from(outcome.percentile(share)) / 1e3;
    println!(
        "{what:<20} p50 {:>7.2} ms  p99 {:>7.2} ms  of {}",
        millis(0.5),
        millis(0.99),
        outcome.done
    );
}

/// Posts objects, some at a time.
async fn create(
    api: &Rc<Api>,
    count: usize,
    path: &'static str,
    make: fn(usize) -> Value,
) -> Result<()> {
    in_parallel(count, |at| {
        let api = api.clone();
        async move {
            let (status, answer) = api
                .request("POST", path, make(at).to_string().into())
                .await?;
            ensure!(
                status == 201,
                "{status}: {}",
                String::from_utf8_lossy(&answer)
            );
            Ok(())
        }
    })
    .await
}

/// Gives each pod the status of a running pod.
async fn write_statuses(api: &Rc<Api>, count: usize) -> Result<()> {
    in_parallel(count, |at| {
        let api = api.clone();
        async move {
            let mut pod = pod(at);
            pod["status"] = status(at);
            let path = format!("{PODS}/web-{at}/status");
            let (status, answer) = api.request("PUT", &path, pod.to_string().into()).await?;
            ensure!(
                status == 200,
                "{status}: {}",
                String::from_utf8_lossy(&answer)
            );
            Ok(())
        }
    })
    .await
}

async fn in_parallel<F>(count: usize, task: impl Fn(usize) -> F) -> Result<()>
where
    F: Future<Output = Result<()>> + 'static,
{
    let mut running = tokio::task::JoinSet::new();
    for at in 0..count {
        if running.len() == CREATORS {
            running
                .join_next()
                .await
                .context("no task is running")???;
        }
        running.spawn_local(task(at));
    }
    while let Some(ended) = running.join_next().await {
        ended??;
    }
    Ok(())
}

fn config_map(at: u64, sent: Duration) -> Value {
    json!({
        "apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": format!("c{at}")},
        "data": {"sent": sent.as_micros().to_string(), "text": "x".repeat(500)},
    })
}

/// A pod that no scheduler takes.
fn pod(at: usize) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": format!("web-{at}"), "labels": {"app": "web", "pod-template-hash": "6b7f6bd5c"}},
        "spec": {"schedulerName": "nobody", "containers": [{
            "name": "web", "image": "registry.example.com/team/web:1.27",
            "env": [{"name": "PORT", "value": "8080"}, {"name": "MODE", "value": "production"}],
            "ports": [{"containerPort": 8080, "name": "http"}],
            "resources": {"requests": {"cpu": "10m", "memory": "8Mi"}, "limits": {"memory": "64Mi"}},
        }]},
    })
}

fn status(at: usize) -> Value {
    let time = "2026-01-01T00:00:00Z";
    let conditions = ["Initialized", "Ready", "ContainersReady", "PodScheduled"]
        .map(|ty| json!({"type": ty, "status": "True", "lastTransitionTime": time}));
    json!({
        "phase": "Running", "conditions": conditions, "hostIP": "10.0.0.1", "podIP": format!("10.1.{}.{}", at / 250, at % 250),
        "startTime": time, "qosClass": "Burstable", "containerStatuses": [{
            "name": "web", "image": "registry.example.com/team/web:1.27", "ready": true, "started": true, "restartCount": 0,
            "imageID": format!("registry.example.com/team/web@sha256:{}", "0".repeat(64)),
            "containerID": format!("kagero://{at:064x}"), "state": {"running": {"startedAt": time}},
        }],
    })
}
