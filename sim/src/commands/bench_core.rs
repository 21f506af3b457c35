//! `sim bench-core`: measures how many entries per second the consensus core commits, with three members on one thread.
//!
//! The benchmark includes only the core: no sockets, no encoding, no state machine, no disk. Messages are delivered at
//! once, in order.

use std::collections::VecDeque;
use std::io::Write as _;
use std::time::{Duration, Instant};

use anyhow::Result;
use bytes::Bytes;
use clap::Args;
use kagero_raft::{
    ClusterId, Config, Configuration, Envelope, Input, PeerId, Raft, Ready, Role, Start,
};
use rand::SeedableRng;
use rand::rngs::StdRng;

/// Size of an entry's payload: about the size of a store command with a small value.
const PAYLOAD_BYTES: usize = 128;
/// Simulated time per round. In each round, the leader proposes one batch.
const ROUND_DURATION: Duration = Duration::from_micros(10);

/// Measure how many entries per second the consensus core commits, with three members on one thread.
#[derive(Args)]
pub struct BenchArgs {
    /// Seconds for each batch size.
    #[arg(long, default_value_t = 2)]
    seconds: u64,
}

struct Cluster {
    peers: Vec<Raft>,
    in_flight: VecDeque<Envelope>,
    now: Duration,
    /// The number of entries that the leader has committed.
    committed: u64,
}

impl Cluster {
    fn new() -> Self {
        let members: Vec<PeerId> = (1..=3).map(PeerId).collect();
        let configuration = Configuration {
            voters: members.iter().copied().collect(),
            contacts: members.iter().map(|id| (*id, Bytes::new())).collect(),
            ..Configuration::default()
        };
        let cluster = ClusterId { id: 1, epoch: 0 };
        let new_peer = |id: &PeerId| {
            let start = Start::Bootstrap(configuration.clone());
            let rng = StdRng::seed_from_u64(id.0);
            Raft::new(Config::default(), *id, cluster, start, Duration::ZERO, rng)
        };
        Self {
            peers: members.iter().map(new_peer).collect(),
            in_flight: VecDeque::new(),
            now: Duration::ZERO,
            committed: 0,
        }
    }

    fn step(&mut self, index: usize, input: Input) {
        let ready = self.peers[index].step(input, self.now);
        self.handle_ready(index, ready);
    }

    fn handle_ready(&mut self, index: usize, ready: Ready) {
        if self.peers[index].role() == Role::Leader {
            self.committed += ready.committed.len() as u64;
        }
        self.in_flight.extend(ready.messages);
    }

    /// Delivers messages until there are none left.
    fn deliver_all(&mut self) {
        while let Some(envelope) = self.in_flight.pop_front() {
            let index = envelope.to.0 as usize - 1;
            self.step(index, Input::Message(envelope));
        }
    }

    /// Lets time pass until there is a leader. Returns the leader's index in `peers`.
    fn run_until_leader_elected(&mut self) -> usize {
        loop {
            self.now += Duration::from_millis(1);
            self.tick_due_peers();
            if let Some(leader) = self.peers.iter().position(|p| p.role() == Role::Leader) {
                return leader;
            }
        }
    }

    fn tick_due_peers(&mut self) {
        for index in 0..self.peers.len() {
            if self.peers[index].deadline() <= self.now {
                self.step(index, Input::Tick);
                self.deliver_all();
            }
        }
    }
}

/// Returns the commits per second with proposals of `batch_size` entries.
#[expect(
    clippy::disallowed_methods,
    reason = "the benchmark measures real time; the core gets only simulated time"
)]
fn measure(batch_size: usize, seconds: u64) -> f64 {
    let mut cluster = Cluster::new();
    let leader = cluster.run_until_leader_elected();
    let payload = Bytes::from(vec![7; PAYLOAD_BYTES]);
    let began = Instant::now();
    let committed_before = cluster.committed;
    let mut proposal_number = 0;
    while began.elapsed() < Duration::from_secs(seconds) {
        proposal_number += 1;
        cluster.now += ROUND_DURATION;
        cluster.step(
            leader,
            Input::Propose(proposal_number, vec![payload.clone(); batch_size]),
        );
        cluster.deliver_all();
        cluster.tick_due_peers();
    }
    let commits = cluster.committed - committed_before;
    assert_eq!(
        commits,
        proposal_number * batch_size as u64,
        "every proposal should be committed"
    );
    commits as f64 / began.elapsed().as_secs_f64()
}

/// Measures all batch sizes and prints the results. Returns `true` ("passed"), because a benchmark has no pass mark.
pub fn run(args: &BenchArgs) -> Result<bool> {
    let mut out = std::io::stdout().lock();
    writeln!(
        out,
        "three members, one thread, {PAYLOAD_BYTES} bytes an entry"
    )?;
    for batch_size in [1, 64, 4_096] {
        let rate = measure(batch_size, args.seconds);
        writeln!(out, "batch {batch_size:>5}: {rate:>12.0} commits/s")?;
    }
    Ok(true)
}
