//! The named scenarios. Seeds that once failed are pinned in `tests/pinned.rs`.
//!
//! A scenario injects faults and checks its own expectations. `checkers` holds what must always be true, and
//! `settle.rs` what must be true at the end of every run.

mod abandoned_claim;
mod cloud_tells;
mod config_map;
mod deleted_owners;
mod everything_lost;
mod evict_in_turn;
mod follower_lost;
mod full_house;
mod greedy_client;
mod indexed_job;
mod late_survivor;
mod leader_lost;
mod majority_lost;
mod minority_lost;
mod noticed_eviction;
mod partition;
mod process_restarts;
mod rolling_update;
mod services;
mod spot_day;
mod spot_storm;
mod stateful;
pub(crate) mod steps;
mod ten_nodes;
mod tls_storm;
mod unique_over;
mod unique_pods;
mod voter_demoted;

use std::time::Duration;

use futures::future::LocalBoxFuture;

use crate::world::{Plan, World};

/// How often a scenario checks a condition that it waits for.
const POLL_INTERVAL_MS: u64 = 100;

/// A named scenario.
pub struct Scenario {
    /// Its name on the command line.
    pub name: &'static str,
    /// One line about what happens.
    pub about: &'static str,
    /// Gives the plan for a seed.
    plan: fn(u64) -> Plan,
    /// Coverage counters that must not be zero after a batch of [`COVERING_SEEDS`] or more: the scenario's faults, and
    /// the branches that it is meant to reach. The `raft` and `membership` counters start at the first fault, or at the
    /// start of the fault schedule.
    pub covers: &'static [&'static str],
    play: fn(World) -> LocalBoxFuture<'static, turmoil::Result>,
}

macro_rules! scenario {
    ($name:ident, $nodes:expr, $about:literal, $covers:expr) => {
        Scenario {
            name: stringify!($name),
            about: $about,
            plan: |seed| Plan::of(seed, $nodes),
            covers: $covers,
            play: |world| Box::pin($name::play(world)),
        }
    };
}

/// A batch of this many seeds must reach everything that the scenario covers.
pub const COVERING_SEEDS: u64 = 20;

/// Coverage counter: the clients' history was checked in a run in which the epoch changed.
const CHECKED_ACROSS_EPOCHS: &str = "judged: over a change of epochs";

/// Coverage counter: a cluster continued from a survivor's log or from a snapshot.
const EPOCH_BEGUN: &str = "cluster: epoch begun";

/// All scenarios.
pub const ALL: &[Scenario] = &[
    scenario!(
        leader_lost,
        3,
        "the leader's machine vanishes silently; pods run elsewhere; it comes back and votes",
        &[
            "fault: lose",
            "raft: election_won",
            "membership: promotion",
            "cluster: node NotReady"
        ]
    ),
    scenario!(
        follower_lost,
        3,
        "a follower's machine vanishes: no election, its pods run elsewhere, it comes back",
        &[
            "fault: lose",
            "membership: promotion",
            "cluster: node NotReady"
        ]
    ),
    scenario!(
        greedy_client,
        3,
        "a client sends the largest allowed requests, and larger ones; other clients do not notice",
        greedy_client::REQUIRED_COVERAGE
    ),
    Scenario {
        name: "services",
        about: "a Service leads to its pods from every node, also while a machine vanishes and while another is evicted",
        plan: services::plan,
        covers: services::REQUIRED_COVERAGE,
        play: |world| Box::pin(services::play(world)),
    },
    scenario!(
        process_restarts,
        3,
        "each node's process dies and starts again; its containers are adopted",
        &[
            "fault: restart",
            "raft: election_won",
            "membership: promotion"
        ]
    ),
    scenario!(
        ten_nodes,
        10,
        "3 voters, 2 standbys, 5 workers; a standby takes a lost voter's place; workers answer",
        &["fault: lose", "membership: joint change"]
    ),
    scenario!(
        rolling_update,
        4,
        "a Deployment is rolled while a follower vanishes",
        &[
            "fault: lose",
            "cluster: pod created",
            "cluster: pod removed"
        ]
    ),
    scenario!(
        config_map,
        3,
        "a ConfigMap and a Secret reach a pod; a change is pushed, also by the next leader",
        &["fault: lose", "raft: election_won"]
    ),
    scenario!(
        indexed_job,
        4,
        "an Indexed Job while machines vanish: each index ends as its policy says, and no pod is left",
        indexed_job::REQUIRED_COVERAGE
    ),
    Scenario {
        name: "job_storm",
        about: "an Indexed Job in a storm, while a user evicts its pods: no eviction and no lost machine uses up a retry",
        plan: full_house::plan,
        covers: indexed_job::STORM_COVERS,
        play: |world| Box::pin(indexed_job::play_storm(world)),
    },
    scenario!(
        partition,
        3,
        "the leader is cut off from the others for 20 s and rejoins",
        &["fault: cut-off", "raft: quorum_lost", "raft: election_won"]
    ),
    scenario!(
        voter_demoted,
        10,
        "a voter is cut off until a standby replaces it, and continues as a worker",
        &["fault: cut-off", "membership: joint change"]
    ),
    Scenario {
        name: "minority_lost",
        about: "five voters in three zones; a zone vanishes, then two voters; standbys replace them",
        plan: minority_lost::plan,
        covers: minority_lost::REQUIRED_COVERAGE,
        play: |world| Box::pin(minority_lost::play(world)),
    },
    Scenario {
        name: "majority_lost",
        about: "both followers are lost, or one is only cut off; an operator recovers the cluster; they join it",
        plan: |seed| Plan::of(seed, 3),
        covers: &[
            "fault: lose",
            "fault: cut-off",
            EPOCH_BEGUN,
            CHECKED_ACROSS_EPOCHS,
        ],
        play: |world| Box::pin(majority_lost::play(world)),
    },
    Scenario {
        name: "cloud_tells",
        about: "the cloud tells which machines are gone: a voter is replaced at once, a majority recovered automatically",
        plan: cloud_tells::plan,
        covers: &[
            "cloud: Azure",
            "cloud: Aws",
            "cloud: Gcp",
            "fault: lose",
            "fault: cut-off",
            "membership: joint change",
            EPOCH_BEGUN,
            CHECKED_ACROSS_EPOCHS,
        ],
        play: |world| Box::pin(cloud_tells::play(world)),
    },
    Scenario {
        name: "spot_day",
        about: "a day of three Spot machines: each is taken once, and the cluster starts it again",
        plan: spot_day::plan,
        covers: &[
            "fault: lose",
            "fault: notice",
            "spot: machine started again",
        ],
        play: |world| Box::pin(spot_day::play(world, 1)),
    },
    Scenario {
        name: "spot_month",
        about: "thirty days like spot_day in one cluster; takes minutes to run",
        plan: spot_day::plan,
        covers: &[
            "fault: lose",
            "fault: notice",
            "spot: machine started again",
        ],
        play: |world| Box::pin(spot_day::play(world, 30)),
    },
    Scenario {
        name: "everything_lost",
        about: "every process dies at once, with its machine or without; a snapshot and manifests bring the cluster back",
        plan: everything_lost::plan,
        covers: everything_lost::REQUIRED_COVERAGE,
        play: |world| Box::pin(everything_lost::play(world)),
    },
    Scenario {
        name: "abandoned_claim",
        about: "the only seed restarts, cut off from its cluster, and claims an epoch; the claim must have no effect",
        plan: abandoned_claim::plan,
        covers: abandoned_claim::REQUIRED_COVERAGE,
        play: |world| Box::pin(abandoned_claim::play(world)),
    },
    Scenario {
        name: "late_survivor",
        about: "only a standby survives that the newest snapshot does not mention; no cluster may form without it",
        plan: late_survivor::plan,
        covers: late_survivor::REQUIRED_COVERAGE,
        play: |world| Box::pin(late_survivor::play(world)),
    },
    Scenario {
        name: "spot_storm",
        about: "a minute of random faults on 5 to 10 machines; they never disable a majority of the voters",
        plan: spot_storm::plan,
        covers: spot_storm::REQUIRED_COVERAGE,
        play: |world| Box::pin(spot_storm::play(world)),
    },
    Scenario {
        name: "network_storm",
        about: "a spot_storm with a Service, routes between the machines, and a NetworkPolicy that isolates all pods",
        plan: spot_storm::network_plan,
        covers: spot_storm::NETWORK_COVERS,
        play: |world| Box::pin(spot_storm::play(world)),
    },
    Scenario {
        name: "tls_storm",
        about: "a minute of faults with real TLS, workers that lie, and a user and a worker who are revoked",
        plan: tls_storm::plan,
        covers: tls_storm::REQUIRED_COVERAGE,
        play: |world| Box::pin(tls_storm::play(world)),
    },
    Scenario {
        name: "full_house",
        about: "full machines: evictions before and in a storm, and more important pods; budget and quota hold, and preemption ends",
        plan: full_house::plan,
        covers: full_house::REQUIRED_COVERAGE,
        play: |world| Box::pin(full_house::play(world)),
    },
    Scenario {
        name: "deleted_owners",
        about: "Deployments are deleted in a storm: their ReplicaSets and pods go, and those of another one stay",
        plan: full_house::plan,
        covers: deleted_owners::REQUIRED_COVERAGE,
        play: |world| Box::pin(deleted_owners::play(world)),
    },
    Scenario {
        name: "noticed_eviction",
        about: "the leader's machine is terminated 30 s after a notice; other machines replace it in time",
        plan: |seed| Plan::of(seed, noticed_eviction::MACHINES),
        covers: &[
            "fault: notice",
            "fault: lose",
            "raft: election_won",
            "membership: joint change",
        ],
        play: |world| Box::pin(noticed_eviction::play(world)),
    },
    Scenario {
        name: "noticed_storm",
        about: "a spot_storm in which the clouds announce some evictions, 0, 30 or 120 s ahead",
        plan: spot_storm::noticed_plan,
        covers: spot_storm::NOTICED_COVERS,
        play: |world| Box::pin(spot_storm::play(world)),
    },
    Scenario {
        name: "unique_pods",
        about: "unique pods during faults of up to a minute: stopped, replaced, and none ever runs twice",
        plan: unique_pods::plan,
        covers: unique_pods::REQUIRED_COVERAGE,
        play: |world| Box::pin(unique_pods::play(world)),
    },
    Scenario {
        name: "unique_over",
        about: "unique pods during a recovery, or a restore from an older snapshot: none ever runs twice",
        plan: unique_over::plan,
        covers: unique_over::REQUIRED_COVERAGE,
        play: |world| Box::pin(unique_over::play(world)),
    },
    Scenario {
        name: "evict_in_turn",
        about: "ten machines; every 20 s a voter's machine vanishes; the quorum is never lost",
        plan: evict_in_turn::plan,
        covers: &[
            "fault: lose",
            "raft: election_won",
            "membership: joint change",
        ],
        play: |world| Box::pin(evict_in_turn::play(world)),
    },
    Scenario {
        name: "evict_in_turn_noticed",
        about: "ten machines; every 20 s a voter's machine is terminated, 12 s after a notice, without an outage",
        plan: evict_in_turn::plan,
        covers: &[
            "fault: notice",
            "fault: lose",
            "raft: election_won",
            "membership: joint change",
        ],
        play: |world| Box::pin(evict_in_turn::play_noticed(world)),
    },
];

/// Finds a scenario by its name, in which hyphens are allowed.
pub fn find(name: &str) -> Option<&'static Scenario> {
    let name = name.replace('-', "_");
    ALL.iter().find(|scenario| scenario.name == name)
}

impl Scenario {
    /// The plan for a seed.
    pub fn plan(&self, seed: u64) -> Plan {
        (self.plan)(seed)
    }

    /// Runs the scenario's own part of a run.
    pub fn play(&self, world: World) -> LocalBoxFuture<'static, turmoil::Result> {
        (self.play)(world)
    }
}

/// Polls until the closure returns `Some`, in simulated time. The only timeout is the run's time limit.
pub(crate) async fn until<T>(
    world: &World,
    description: &str,
    mut poll: impl AsyncFnMut() -> Option<T>,
) -> T {
    world.wait_for(description);
    loop {
        if let Some(found) = poll().await {
            world.note(&format!("seen: {description}"));
            return found;
        }
        tokio::time::sleep(Duration::from_millis(POLL_INTERVAL_MS)).await;
    }
}
