//! [`Reporter`] computes what the kubelet serves to monitoring programs: `/metrics`, `/metrics/cadvisor`,
//! `/metrics/resource` and `/stats/summary`.
//!
//! Nothing is measured between requests. Files are read and texts are written on other threads.

mod room;
mod series;
mod summary;
#[cfg(test)]
mod tests;
mod volumes;

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use jiff::Timestamp;
use kagero_agent::{Agent, PodDiskUse, PodUsage, Resource, Supply, Usage};
use kagero_interfaces::clock::Clock;
use kagero_interfaces::exec::{EXEC_PIECES_MAX, Exec, ExecOutput};
use kagero_interfaces::machine::Machine;
use kagero_interfaces::runtime::stats::{ContainerStats, Stats};
use kagero_interfaces::runtime::{ContainerRuntime, ListError};
use kagero_interfaces::worker_threads::WorkerThreads;
use kagero_protocol::streams::NodeReport;
use kagero_records::vitals::{DiskUse, VolumeSpace};
use kagero_resource::{ObjectKey, Status};
use prometheus::{Registry, TextEncoder};
use tokio::sync::{Mutex, mpsc};
use tokio::time::{sleep, timeout};

use self::room::Surveyor;
pub(super) use self::volumes::Measuring;
use self::volumes::{ClaimStats, ClaimUse, Gauges, VolumeMeter};

/// How long a report may take, with the wait for earlier ones. The node that asks waits 20 s.
const REPORT_TIMEOUT: Duration = Duration::from_secs(15);
/// The summary has rates of CPU usage, which are measured over this time: five periods of a CPU limit.
const RATE_INTERVAL: Duration = Duration::from_millis(500);
/// A report is sent in pieces of this size.
const PIECE_BYTES: usize = 16 << 10;

/// Computes a node's reports.
pub struct Reporter {
    port: u16,
    registry: Registry,
    runtime: Rc<dyn ContainerRuntime>,
    machine: Rc<dyn Machine>,
    clock: Rc<dyn Clock>,
    workers: WorkerThreads,
    volumes: VolumeMeter,
    surveyor: Surveyor,
    /// Each kind of report is computed once at a time, so that many clients delay each other, and not the node.
    turns: [Mutex<()>; NodeReport::ALL.len()],
}

/// The room on a node's disk and in its claims.
#[derive(Default)]
pub struct Space {
    /// The pods' disk.
    pub disk: Option<Supply>,
    /// What takes its room, if it is nearly full.
    pub disk_use: Option<DiskUse>,
    /// Each claim that a running pod uses.
    pub volumes: Vec<VolumeSpace>,
}

/// Everything that a report is written from. Each kind of report measures only what it shows.
#[derive(Debug, Default)]
struct Sample {
    node: String,
    time: Timestamp,
    running_pods: usize,
    running_containers: usize,
    stats: Stats,
    machine: Option<Usage>,
    amounts: BTreeMap<Resource, Supply>,
    claims: Vec<ClaimStats>,
    disk_usage: BTreeMap<String, PodDiskUse>,
    earlier: Earlier,
}

/// The CPU times a moment before a [`Sample`].
#[derive(Debug, Default)]
struct Earlier {
    age: Duration,
    machine: Option<Usage>,
    pods: Vec<PodUsage>,
}

impl Sample {
    /// The containers of each pod that has a running one.
    fn pods(&self) -> impl Iterator<Item = &[ContainerStats]> {
        let containers = &self.stats.containers;
        containers.chunk_by(|one, next| one.pod.uid == next.pod.uid)
    }
}

impl Reporter {
    /// `port` is the one at which clients get the reports. `registry` has the metrics of this process.
    pub fn new(env: &kagero_interfaces::Env, port: u16, registry: Registry) -> Self {
        Self {
            port,
            registry,
            runtime: Rc::clone(&env.runtime),
            machine: Rc::clone(&env.machine),
            clock: Rc::clone(&env.clock),
            workers: env.workers.for_flow("system:kagero:node-report"),
            volumes: VolumeMeter::default(),
            surveyor: Surveyor::default(),
            turns: Default::default(),
        }
    }

    /// The port at which clients get the reports.
    pub(super) fn port(&self) -> u16 {
        self.port
    }

    /// Computes a report about the pods that `agent` has now. Its text is the output of the result.
    pub(super) fn report(
        self: Rc<Self>,
        report: NodeReport,
        agent: &Agent,
        gauges: Gauges<'_>,
    ) -> impl Future<Output = Result<Exec, Status>> + use<> {
        let sample = Sample {
            node: agent.node().name.clone(),
            running_pods: agent.running_pods().count(),
            running_containers: agent.running_container_count(),
            ..Sample::default()
        };
        let claims = match report {
            NodeReport::Metrics | NodeReport::Summary => {
                volumes::claims_of(agent.running_pods(), self.runtime.volume_store(), gauges)
            }
            NodeReport::Cadvisor | NodeReport::Resource => Vec::new(),
        };
        let in_turn = async move {
            let (sender, text) = tokio::sync::oneshot::channel();
            // A task of its own keeps the turn until the other threads have finished, even if the client has left.
            kagero_interfaces::task::spawn(async move {
                let _turn = self.turns[report as usize].lock().await;
                if !sender.is_closed() {
                    drop(sender.send(self.compute(report, sample, claims).await));
                }
            });
            text.await
        };
        async move {
            let text = timeout(REPORT_TIMEOUT, in_turn).await.ok();
            let text = text.and_then(Result::ok).ok_or_else(|| {
                Status::timeout("the node's container runtime or its disk does not answer")
            })?;
            Ok(as_output(text?.into()))
        }
    }

    /// Measures the pods' disk, and the claims of the pods that `agent` has now.
    pub(super) fn space(
        self: Rc<Self>,
        agent: &Agent,
        gauges: Gauges<'_>,
    ) -> impl Future<Output = Space> + use<> {
        let claims = volumes::claims_of(agent.running_pods(), self.runtime.volume_store(), gauges);
        let pods = room::pod_names(agent);
        async move {
            let disk = async {
                let (disk, _) = self.runtime.disk_usage(&[]).await;
                let disk_use = self.surveyor.disk_use(&self.runtime, disk?, pods).await;
                Some((disk?, disk_use))
            };
            let (disk, claims) = futures::join!(disk, self.volumes.measure(claims));
            let (disk, disk_use) = disk.unzip();
            let space = |(claim, stats): ClaimStats| VolumeSpace {
                claim: ObjectKey::new(claim.namespace, claim.claim),
                bytes: Supply {
                    available: stats.available_bytes,
                    capacity: stats.capacity_bytes,
                },
                inodes: Supply {
                    available: stats.free_inodes,
                    capacity: stats.inodes,
                },
            };
            Space {
                disk,
                disk_use: disk_use.flatten(),
                volumes: claims.into_iter().map(space).collect(),
            }
        }
    }

    async fn compute(
        &self,
        report: NodeReport,
        mut sample: Sample,
        claims: Vec<ClaimUse>,
    ) -> Result<String, Status> {
        let runtime_error = |error: ListError| Status::unavailable(error.to_string());
        sample.claims = self.volumes.measure(claims).await;
        if report == NodeReport::Summary {
            let began_at = self.clock.now();
            sample.earlier.machine = self.machine.usage();
            sample.earlier.pods = self.runtime.usage().await.map_err(runtime_error)?;
            sleep(RATE_INTERVAL).await;
            sample.earlier.age = self.clock.now().saturating_sub(began_at);
        }
        // `/metrics` asks no runtime, because it must also work while the runtime hangs.
        if report != NodeReport::Metrics {
            sample.time = self.clock.wall_time();
            sample.machine = self.machine.usage();
            sample.amounts = self.machine.resource_amounts();
            sample.stats = self.runtime.stats().await.map_err(runtime_error)?;
        }
        if report == NodeReport::Summary {
            let pods = sample.earlier.pods.iter();
            let uids: Vec<String> = pods.map(|pod| pod.uid.clone()).collect();
            let (disk, usage) = self.runtime.disk_usage(&uids).await;
            sample.amounts.extend(disk.map(|one| (Resource::Disk, one)));
            sample.disk_usage = usage;
        }
        let registry = self.registry.clone();
        let write = move || write(report, sample, &registry);
        self.workers.compute(write).await?
    }
}

fn write(report: NodeReport, mut sample: Sample, registry: &Registry) -> Result<String, Status> {
    let containers = &mut sample.stats.containers;
    containers.sort_by(|a, b| (&a.pod, &a.name).cmp(&(&b.pod, &b.name)));
    Ok(match report {
        NodeReport::Metrics => {
            let own = TextEncoder::new().encode_to_string(&registry.gather());
            own.map_err(|error| Status::internal(error.to_string()))? + &series::kubelet(&sample)
        }
        NodeReport::Cadvisor => series::cadvisor(&sample),
        NodeReport::Resource => series::resource(&sample),
        NodeReport::Summary => summary::summary(&sample).to_string(),
    })
}

/// Presents a text as the output of a command, which is what a stream between two nodes carries.
fn as_output(mut text: Bytes) -> Exec {
    let (sender, output) = mpsc::channel(EXEC_PIECES_MAX);
    kagero_interfaces::task::spawn(async move {
        while !text.is_empty() {
            let piece = text.split_to(text.len().min(PIECE_BYTES));
            if sender.send(ExecOutput::Stdout(piece)).await.is_err() {
                return;
            }
        }
        // An error means that the client has disconnected.
        let _ = sender.send(ExecOutput::Ended(Ok(0))).await;
    });
    Exec {
        stdin: None,
        size: None,
        output,
    }
}
