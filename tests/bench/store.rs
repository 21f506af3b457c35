//! Compares the replicated store with etcd: each runs as three processes on loopback, and they receive the same load in
//! turns.
//!
//! `cargo bench --bench store` prints medians over the rounds. It needs `etcd` in PATH (Debian's `etcd-server`, 3.4).
//! It asserts nothing about speed, because a result from a busy machine proves nothing.

#![allow(clippy::print_stdout, reason = "it prints its figures")]

mod api;
mod cluster;
mod etcd;
mod frames;
mod load;
mod member;
mod watched;

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use anyhow::Result;
use clap::Parser;

use cluster::{Cluster, ClusterKind};
use etcd::Etcd;
use frames::MemberClient;
use load::{Dataset, Outcome, RequestType, Store, fill, run_load};

/// The allocator of the shipped program.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Pause between rounds, so that work left over from one store does not affect the next.
const SETTLE_DELAY: Duration = Duration::from_millis(500);

/// When the cost of TLS is measured, two clusters receive writes in turns. This is the length of one turn.
const TLS_TURN: Duration = Duration::from_millis(200);

/// Compare the replicated store with etcd.
#[derive(Parser)]
#[expect(clippy::struct_excessive_bools, reason = "they are flags")]
struct Args {
    /// Seconds per round of each measurement.
    #[arg(long, default_value_t = 4)]
    seconds: u64,
    /// Number of rounds; the stores take turns within each.
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Size of a value in bytes.
    #[arg(long, default_value_t = 1_024)]
    value_bytes: usize,
    /// Number of keys; all exist before the first round.
    #[arg(long, default_value_t = 2_000)]
    keys: u64,
    /// Requests in flight in the concurrent rounds.
    #[arg(long, default_value_t = 256)]
    outstanding: usize,
    /// Connections for these requests, to stores that allow many requests per connection.
    #[arg(long, default_value_t = 8)]
    connections: usize,
    /// Number of open watches in the last measurement.
    #[arg(long, default_value_t = 1_000)]
    watches: usize,
    /// Do not measure etcd.
    #[arg(long)]
    alone: bool,
    /// Measure the API in use instead: reads and watches during changes, lists of many pods, memory.
    #[arg(long)]
    api: bool,
    /// Measure what TLS costs instead: single writes to nodes without and with a cluster secret, in short turns.
    #[arg(long, conflicts_with = "api")]
    tls: bool,
    /// Watches in the measurement of `--api`.
    #[arg(long, default_value_t = 100)]
    watchers: usize,
    /// Changes a second in it.
    #[arg(long, default_value_t = 1_000)]
    changes: u32,
    /// Pods in its lists.
    #[arg(long, default_value_t = 10_000)]
    pods: usize,
    /// (internal) Run as this member.
    #[arg(long, hide = true, requires_all = ["door", "contacts"])]
    member: Option<u64>,
    /// (internal) Client address of this member.
    #[arg(long, hide = true)]
    door: Option<String>,
    /// (internal) Peer addresses of all members.
    #[arg(long, hide = true, value_delimiter = ',')]
    contacts: Vec<String>,
    /// (cargo bench passes this)
    #[arg(long, hide = true)]
    bench: bool,
}

/// A cluster that is measured, with the connections to its leader.
struct Target {
    name: &'static str,
    cluster: Cluster,
    connections: Vec<Rc<dyn Store>>,
}

/// The results of one measurement of one store, over all rounds.
#[derive(Default)]
struct Measurements {
    /// The outcomes of all rounds together.
    combined: Outcome,
    /// The requests per second of each round.
    rates: Vec<f64>,
    cpu_seconds: f64,
}

impl Measurements {
    /// Measures one more round.
    async fn add_round(
        &mut self,
        target: &Target,
        request_type: RequestType,
        dataset: Dataset,
        outstanding: usize,
        duration: Duration,
    ) -> Result<()> {
        let cpu_before = target.cluster.cpu_seconds()?;
        let outcome = run_load(
            &target.connections,
            request_type,
            dataset,
            outstanding,
            duration,
        )
        .await?;
        self.cpu_seconds += target.cluster.cpu_seconds()? - cpu_before;
        self.rates.push(outcome.rate());
        self.combined.merge(outcome);
        Ok(())
    }
}

fn main() -> Result<()> {
    let args = Args::parse();
    actix_rt::System::new().block_on(async {
        match (args.member, &args.door) {
            (Some(id), Some(client_address)) => {
                member::serve(id, &args.contacts, client_address).await
            }
            _ if args.api => {
                let load = watched::Load {
                    watchers: args.watchers,
                    changes_per_second: args.changes,
                    pods: args.pods,
                    duration: Duration::from_secs(args.seconds),
                };
                watched::measure(load).await
            }
            _ if args.tls => measure_tls(&args).await,
            _ => measure(&args).await,
        }
    })
}

async fn measure(args: &Args) -> Result<()> {
    let dataset = Dataset {
        keys: args.keys,
        value_bytes: args.value_bytes,
    };
    let mut targets = vec![
        start_store_only(args).await?,
        connect_to_nodes("kagero API", Cluster::start_nodes()?).await?,
    ];
    if !args.alone {
        targets.push(start_etcd(args).await?);
    }
    for target in &targets {
        fill(target.connections[0].as_ref(), dataset).await?;
    }
    println!(
        "three processes each, loopback, {} keys of {} bytes, {} rounds of {} s, stores in turns",
        args.keys, args.value_bytes, args.rounds, args.seconds
    );
    for (request_type, outstanding) in [
        (RequestType::DisjointUpdate, 1),
        (RequestType::DisjointUpdate, args.outstanding),
        (RequestType::ContendedUpdate, args.outstanding),
        (RequestType::Get, 1),
        (RequestType::Get, args.outstanding),
        (RequestType::Create, args.outstanding),
    ] {
        println!("\n{request_type:?}, {outstanding} outstanding");
        let measurements =
            measure_in_turns(args, &targets, request_type, dataset, outstanding).await?;
        print_measurements(&targets, &measurements);
    }
    measure_with_watches(args, &targets, dataset).await?;
    for target in &targets {
        let bytes = target.cluster.resident_bytes()?;
        println!(
            "{:<14} {:>6.0} MB resident, all three",
            target.name,
            bytes as f64 / 1e6
        );
    }
    Ok(())
}

/// Compares a cluster without TLS and a cluster with TLS. Both run all the time and receive writes in short turns, so
/// that a slow moment of the machine affects both.
async fn measure_tls(args: &Args) -> Result<()> {
    let dataset = Dataset {
        keys: args.keys,
        value_bytes: args.value_bytes,
    };
    let targets = [
        connect_to_nodes("without TLS", Cluster::start_nodes()?).await?,
        connect_to_nodes("with TLS", Cluster::start_secure_nodes()?).await?,
    ];
    let mut measurements = [Measurements::default(), Measurements::default()];
    for target in &targets {
        watched::wait_until_ready(&target.cluster.api(&target.cluster.client_addresses[0])).await?;
        fill(target.connections[0].as_ref(), dataset).await?;
    }
    let turns = args.rounds as u128 * u128::from(args.seconds) * 1_000 / TLS_TURN.as_millis();
    for _ in 0..turns {
        for (target, measurements) in targets.iter().zip(&mut measurements) {
            measurements
                .add_round(target, RequestType::DisjointUpdate, dataset, 1, TLS_TURN)
                .await?;
        }
    }
    print_measurements(&targets, &measurements);
    // For each cluster: the median latency, and the CPU time per request.
    let [(plain_p50, plain_cpu), (tls_p50, tls_cpu)] = measurements.map(|result| {
        (
            f64::from(result.combined.percentile(0.5)),
            result.cpu_seconds / result.combined.request_count as f64,
        )
    });
    let [plain, tls] = &targets;
    println!(
        "TLS adds {:.1} % to a write's p50, {:.1} % to the nodes' CPU, and {:.1} MB to a node",
        100.0 * (tls_p50 / plain_p50 - 1.0),
        100.0 * (tls_cpu / plain_cpu - 1.0),
        // The divisor is for three nodes, and 1e6 bytes per MB.
        (tls.cluster.resident_bytes()? as f64 - plain.cluster.resident_bytes()? as f64) / 3e6,
    );
    Ok(())
}

async fn start_store_only(args: &Args) -> Result<Target> {
    let cluster = Cluster::start_store_only()?;
    let leader_address = cluster.wait_for_leader(ClusterKind::StoreOnly).await?;
    let mut connections: Vec<Rc<dyn Store>> = Vec::new();
    for _ in 0..args.connections {
        connections.push(Rc::new(MemberClient::connect(&leader_address).await?));
    }
    Ok(Target {
        name: "kagero store",
        cluster,
        connections,
    })
}

async fn connect_to_nodes(name: &'static str, cluster: Cluster) -> Result<Target> {
    let leader_address = cluster.wait_for_leader(ClusterKind::Nodes).await?;
    Ok(Target {
        name,
        connections: vec![Rc::new(cluster.api(&leader_address))],
        cluster,
    })
}

async fn start_etcd(args: &Args) -> Result<Target> {
    let cluster = Cluster::start_etcd()?;
    let leader_address = cluster.wait_for_leader(ClusterKind::Etcd).await?;
    let mut connections: Vec<Rc<dyn Store>> = Vec::new();
    for _ in 0..args.connections {
        connections.push(Rc::new(Etcd::connect(&leader_address).await?));
    }
    Ok(Target {
        name: "etcd",
        cluster,
        connections,
    })
}

async fn measure_in_turns(
    args: &Args,
    targets: &[Target],
    request_type: RequestType,
    dataset: Dataset,
    outstanding: usize,
) -> Result<Vec<Measurements>> {
    let mut measurements: Vec<Measurements> =
        targets.iter().map(|_| Measurements::default()).collect();
    for _ in 0..args.rounds {
        for (target, measurements) in targets.iter().zip(&mut measurements) {
            let duration = Duration::from_secs(args.seconds);
            measurements
                .add_round(target, request_type, dataset, outstanding, duration)
                .await?;
            tokio::time::sleep(SETTLE_DELAY).await;
        }
    }
    Ok(measurements)
}

fn print_measurements(targets: &[Target], measurements: &[Measurements]) {
    for (target, measurements) in targets.iter().zip(measurements) {
        let mut rates = measurements.rates.clone();
        rates.sort_by(f64::total_cmp);
        let (combined, name) = (&measurements.combined, target.name);
        println!(
            "{name:<14} {:>8.0}/s ({:.0} to {:.0})  p50 {:>6} µs  p99 {:>6} µs  {:>6.1} µs of processor each",
            rates[rates.len() / 2],
            rates[0],
            rates[rates.len() - 1],
            combined.percentile(0.50),
            combined.percentile(0.99),
            measurements.cpu_seconds * 1e6 / combined.request_count as f64,
        );
    }
}

/// Measures writes while there are many watches: throughput, latency, and the changes that watchers received.
async fn measure_with_watches(args: &Args, targets: &[Target], dataset: Dataset) -> Result<()> {
    println!(
        "\nDisjointUpdate, 16 outstanding, {} watches of every key",
        args.watches
    );
    for target in targets.iter().filter(|s| s.name != "kagero API") {
        let event_count = Rc::new(Cell::new(0));
        let watches_per_connection = args.watches / target.connections.len();
        for connection in &target.connections {
            connection
                .watch(watches_per_connection, event_count.clone())
                .await?;
        }
        let duration = Duration::from_secs(args.seconds);
        let outcome = run_load(
            &target.connections,
            RequestType::DisjointUpdate,
            dataset,
            16,
            duration,
        )
        .await?;
        // Wait until no more changes arrive, so that late changes are counted too.
        let mut previous_count = 0;
        while previous_count != event_count.get() {
            previous_count = event_count.get();
            tokio::time::sleep(SETTLE_DELAY).await;
        }
        let expected =
            outcome.request_count * (watches_per_connection * target.connections.len()) as u64;
        println!(
            "{:<14} {:>8.0}/s  p50 {:>6} µs  p99 {:>6} µs  {} of {expected} changes seen",
            target.name,
            outcome.rate(),
            outcome.percentile(0.50),
            outcome.percentile(0.99),
            event_count.get(),
        );
    }
    Ok(())
}
