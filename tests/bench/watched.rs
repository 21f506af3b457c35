//! Measures the API under load. First it measures reads and watches during a steady stream of changes. Then it measures
//! lists of many pods, and the memory that the pods use.
//!
//! The load is an open loop: each change begins at its scheduled time, even if earlier changes have not ended. A
//! watch's delay is the time from sending a change until the watcher has read the change.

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
use super::cluster::{Cluster, ClusterKind};
use super::load::Outcome;

const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";
const PODS: &str = "/api/v1/namespaces/default/pods";
/// Each change writes the time at which it was sent into the ConfigMap. In the JSON, this text precedes that time.
const SENT_PREFIX: &str = "\"sent\":\"";
/// Number of ConfigMaps. The changes update them one after the other.
const CONFIG_MAP_COUNT: u64 = 1_000;
/// Rate of the GET requests during the changes.
const READS_PER_SECOND: u32 = 100;
/// Maximum number of requests in flight in [`in_parallel`].
const PARALLEL_REQUESTS: usize = 64;
/// Number of times that all pods are listed.
const LIST_REQUEST_COUNT: usize = 100;
/// Time for the watches to open and the first changes to pass; nothing is measured during it.
const WARM_UP: Duration = Duration::from_secs(1);

/// How long a new cluster may take to make its first namespace.
const READY_TIMEOUT: Duration = Duration::from_secs(30);

/// The parameters of the measurement.
#[derive(Clone, Copy, Debug)]
pub struct Load {
    /// Total number of watches. Each watch receives every change.
    pub watchers: usize,
    /// Rate of the changes to ConfigMaps.
    pub changes_per_second: u32,
    /// Number of pods that each list request returns.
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
    fn add(&self, latency: Duration) {
        if self.is_recording.get() {
            self.micros.borrow_mut().push(latency.as_micros() as u32);
        }
    }

    /// Takes the recorded durations out, as an `Outcome`, which can compute percentiles.
    fn take_outcome(&self) -> Outcome {
        let micros = self.micros.take();
        Outcome {
            request_count: micros.len() as u64,
            elapsed: Duration::ZERO,
            latencies_micros: micros,
        }
    }
}

/// Runs the load against three nodes, and prints the figures.
pub async fn measure(load: Load) -> Result<()> {
    let cluster = Cluster::start_nodes()?;
    let leader = cluster.wait_for_leader(ClusterKind::Nodes).await?;
    let nodes: Vec<_> = cluster
        .client_addresses
        .iter()
        .map(|node| Rc::new(cluster.api(node)))
        .collect();
    let leader = Rc::new(cluster.api(&leader));
    println!(
        "three nodes on this machine, {} watchers, {} changes a second for {:?}",
        load.watchers, load.changes_per_second, load.duration
    );
    for node in &nodes {
        wait_until_ready(node).await?;
    }
    create_objects(&leader, CONFIG_MAP_COUNT as usize, CONFIG_MAPS, |index| {
        config_map(index as u64, Duration::ZERO)
    })
    .await?;
    measure_changes(load, &leader, &nodes, cluster.client_addresses.clone()).await?;
    let memory_before = cluster.resident_bytes_of_each()?;
    create_objects(&leader, load.pods, PODS, pod).await?;
    write_statuses(&leader, load.pods).await?;
    measure_lists(load, &nodes).await?;
    let memory_after = cluster.resident_bytes_of_each()?;
    for (index, (memory_before, memory_after)) in
        memory_before.iter().zip(&memory_after).enumerate()
    {
        let (memory_before, memory_after) =
            (*memory_before as f64 / 1e6, *memory_after as f64 / 1e6);
        println!(
            "memory of n{}: {memory_after:.0} MB with the pods, {memory_before:.0} MB before",
            index + 1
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

/// Changes ConfigMaps while other clients read and watch them.
async fn measure_changes(
    load: Load,
    leader: &Rc<Api>,
    nodes: &[Rc<Api>],
    addresses: Vec<String>,
) -> Result<()> {
    let started_at = Instant::now();
    let (write_latencies, delays) = (Rc::new(Latencies::default()), Rc::new(Latencies::default()));
    let mut watchers = Vec::new();
    for index in 0..load.watchers {
        let api = nodes[index % nodes.len()].clone();
        let watch = measure_watch_delays(api, started_at, delays.clone());
        watchers.push(tokio::task::spawn_local(watch));
    }
    // Read on another thread. On this thread, reads would wait for the watchers, which parse 100,000 changes a second.
    #[expect(clippy::disallowed_methods, reason = "this is no simulation")]
    let read_thread = tokio::task::spawn_blocking(move || {
        actix_rt::System::new().block_on(measure_reads(&addresses, load.duration))
    });
    let mut ticks = interval(Duration::from_secs(1) / load.changes_per_second);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Burst);
    let mut write_tasks = Vec::new();
    for number in 0..u64::from(load.changes_per_second) * (WARM_UP + load.duration).as_secs() {
        ticks.tick().await;
        if number == u64::from(load.changes_per_second) * WARM_UP.as_secs() {
            for latencies in [&write_latencies, &delays] {
                latencies.is_recording.set(true);
            }
        }
        let (api, write_latencies) = (leader.clone(), write_latencies.clone());
        write_tasks.push(tokio::task::spawn_local(async move {
            let sent_at = Instant::now();
            let body = config_map(number % CONFIG_MAP_COUNT, started_at.elapsed()).to_string();
            let path = format!("{CONFIG_MAPS}/c{}", number % CONFIG_MAP_COUNT);
            let (status, answer) = api.request("PUT", &path, body.into()).await?;
            ensure!(
                status == 200,
                "{status}: {}",
                String::from_utf8_lossy(&answer)
            );
            write_latencies.add(sent_at.elapsed());
            Ok(())
        }));
    }
    for writer in write_tasks {
        writer.await??;
    }
    // Give the watchers time to receive the last changes.
    sleep(WARM_UP).await;
    let read_latencies = read_thread.await??;
    for watcher in watchers {
        ensure!(
            !watcher.is_finished(),
            "a watch ended: {:?}",
            watcher.await?
        );
        watcher.abort();
    }
    let (write_latencies, delays) = (write_latencies.take_outcome(), delays.take_outcome());
    print_times("PUT of an object", &write_latencies);
    print_times("GET of an object", &read_latencies);
    print_times("delay of a watch", &delays);
    let expected = write_latencies.request_count * load.watchers as u64;
    println!(
        "{} of {expected} changes seen by watchers",
        delays.request_count
    );
    Ok(())
}

/// Watches the ConfigMaps, and records the delay of each change. Send times are relative to `started_at`.
async fn measure_watch_delays(
    api: Rc<Api>,
    started_at: Instant,
    delays: Rc<Latencies>,
) -> Result<()> {
    let finder = Finder::new(SENT_PREFIX);
    let mut body = api
        .open_stream(&format!("{CONFIG_MAPS}?watch=true"))
        .await?;
    let mut buffer: Vec<u8> = Vec::new();
    while let Some(frame) = body.frame().await {
        let Ok(data) = frame?.into_data() else {
            continue;
        };
        buffer.extend_from_slice(&data);
        let mut parsed_bytes = 0;
        while let Some(end) = memchr::memchr(b'\n', &buffer[parsed_bytes..]) {
            let line = &buffer[parsed_bytes..parsed_bytes + end];
            let index = finder.find(line).context("a change has no send time")? + SENT_PREFIX.len();
            let text = line[index..]
                .split(|byte| *byte == b'"')
                .next()
                .unwrap_or_default();
            let send_time: u64 = std::str::from_utf8(text)?.parse()?;
            delays.add(
                started_at
                    .elapsed()
                    .saturating_sub(Duration::from_micros(send_time)),
            );
            parsed_bytes += end + 1;
        }
        buffer.drain(..parsed_bytes);
    }
    Ok(())
}

/// Reads objects at a fixed rate while the changes go on.
async fn measure_reads(addresses: &[String], duration: Duration) -> Result<Outcome> {
    let api = |address: &String| Rc::new(Api::new(address, Rc::new(Tcp)));
    let nodes: Vec<_> = addresses.iter().map(api).collect();
    let (read_latencies, mut read_tasks) = (Rc::new(Latencies::default()), Vec::new());
    let mut ticks = interval(Duration::from_secs(1) / READS_PER_SECOND);
    for number in 0..u64::from(READS_PER_SECOND) * (WARM_UP + duration).as_secs() {
        ticks.tick().await;
        read_latencies
            .is_recording
            .set(number >= u64::from(READS_PER_SECOND) * WARM_UP.as_secs());
        let (api, read_latencies) = (
            nodes[number as usize % nodes.len()].clone(),
            read_latencies.clone(),
        );
        read_tasks.push(tokio::task::spawn_local(async move {
            let sent_at = Instant::now();
            // The factor 7 makes the reads visit the ConfigMaps in a different order than the writes.
            let path = format!("{CONFIG_MAPS}/c{}", number * 7 % CONFIG_MAP_COUNT);
            let (status, _) = api.request("GET", &path, Bytes::new()).await?;
            ensure!(status == 200, "{status}");
            read_latencies.add(sent_at.elapsed());
            Ok(())
        }));
    }
    for task in read_tasks {
        task.await??;
    }
    Ok(read_latencies.take_outcome())
}

/// Lists all pods, one list after the other.
async fn measure_lists(load: Load, nodes: &[Rc<Api>]) -> Result<()> {
    let (latencies, mut bytes) = (Latencies::default(), 0);
    latencies.is_recording.set(true);
    for number in 0..LIST_REQUEST_COUNT {
        let sent_at = Instant::now();
        let (status, answer) = nodes[number % nodes.len()]
            .request("GET", PODS, Bytes::new())
            .await?;
        ensure!(status == 200, "{status}");
        latencies.add(sent_at.elapsed());
        bytes = answer.len();
    }
    print_times(
        &format!("list of {} pods", load.pods),
        &latencies.take_outcome(),
    );
    println!("the list has {:.1} MB", bytes as f64 / 1e6);
    Ok(())
}

fn print_times(what: &str, outcome: &Outcome) {
    let millis = |quantile| f64::from(outcome.percentile(quantile)) / 1e3;
    println!(
        "{what:<20} p50 {:>7.2} ms  p99 {:>7.2} ms  of {}",
        millis(0.5),
        millis(0.99),
        outcome.request_count
    );
}

/// Creates `count` objects in parallel. `build_object` builds the object for each index.
async fn create_objects(
    api: &Rc<Api>,
    count: usize,
    path: &'static str,
    build_object: fn(usize) -> Value,
) -> Result<()> {
    in_parallel(count, |index| {
        let api = api.clone();
        async move {
            let (status, answer) = api
                .request("POST", path, build_object(index).to_string().into())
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
    in_parallel(count, |index| {
        let api = api.clone();
        async move {
            let mut pod = pod(index);
            pod["status"] = running_status(index);
            let path = format!("{PODS}/web-{index}/status");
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

/// Runs `task` for each index below `count`, with at most [`PARALLEL_REQUESTS`] tasks at a time.
async fn in_parallel<F>(count: usize, task: impl Fn(usize) -> F) -> Result<()>
where
    F: Future<Output = Result<()>> + 'static,
{
    let mut running_tasks = tokio::task::JoinSet::new();
    for index in 0..count {
        if running_tasks.len() == PARALLEL_REQUESTS {
            running_tasks
                .join_next()
                .await
                .context("no task is running")???;
        }
        running_tasks.spawn_local(task(index));
    }
    while let Some(task_result) = running_tasks.join_next().await {
        task_result??;
    }
    Ok(())
}

/// A ConfigMap that contains its own send time.
fn config_map(index: u64, send_time: Duration) -> Value {
    json!({
        "apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": format!("c{index}")},
        "data": {"sent": send_time.as_micros().to_string(), "text": "x".repeat(500)},
    })
}

/// A pod that stays unscheduled, because it names a scheduler that does not exist.
fn pod(index: usize) -> Value {
    json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {"name": format!("web-{index}"), "labels": {"app": "web", "pod-template-hash": "6b7f6bd5c"}},
        "spec": {"schedulerName": "nobody", "containers": [{
            "name": "web", "image": "registry.example.com/team/web:1.27",
            "env": [{"name": "PORT", "value": "8080"}, {"name": "MODE", "value": "production"}],
            "ports": [{"containerPort": 8080, "name": "http"}],
            "resources": {"requests": {"cpu": "10m", "memory": "8Mi"}, "limits": {"memory": "64Mi"}},
        }]},
    })
}

fn running_status(index: usize) -> Value {
    let time = "2026-01-01T00:00:00Z";
    let conditions = ["Initialized", "Ready", "ContainersReady", "PodScheduled"]
        .map(|ty| json!({"type": ty, "status": "True", "lastTransitionTime": time}));
    json!({
        "phase": "Running", "conditions": conditions, "hostIP": "10.0.0.1", "podIP": format!("10.1.{}.{}", index / 250, index % 250),
        "startTime": time, "qosClass": "Burstable", "containerStatuses": [{
            "name": "web", "image": "registry.example.com/team/web:1.27", "ready": true, "started": true, "restartCount": 0,
            "imageID": format!("registry.example.com/team/web@sha256:{}", "0".repeat(64)),
            "containerID": format!("kagero://{index:064x}"), "state": {"running": {"startedAt": time}},
        }],
    })
}
