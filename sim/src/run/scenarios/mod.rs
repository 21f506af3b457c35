//! The named scenarios. Runs that once failed are kept as regression tests in `tests/simulation/pinned.rs`.
//!
//! A scenario injects faults and checks its own expectations. The module `checkers` checks what must always be true,
//! and `settle.rs` checks what must be true at the end of every run.
//!
//! A *storm* is a minute of random faults. A *notice* is the cloud's announcement that it will terminate a machine. An
//! *epoch* is a generation of the cluster; each recovery or restore begins a new one. A *standby* is a Raft learner,
//! and a *worker* is a node that is not a Raft member. A *unique pod* must never run on two machines at once.

mod abandoned_claim;
mod cloud_tells;
mod config_map;
mod copies;
mod deleted_owners;
mod disks;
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
mod mixed;
mod moving_addresses;
mod noticed_eviction;
mod notices;
mod operators;
mod out_of_memory;
mod partition;
mod problems;
mod process_restarts;
mod restores;
mod rolling_update;
mod services;
mod shop;
mod spot_day;
mod spot_storm;
mod stalled_lanes;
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
    pub description: &'static str,
    /// Returns the plan (machines, options and faults) for a seed.
    plan: fn(u64) -> Plan,
    /// Coverage counters that must not be zero after a batch of at least [`FULL_COVERAGE_SEEDS_MIN`] runs. They count
    /// the scenario's faults, and the code paths that the scenario is meant to reach. The `raft` and `membership`
    /// counters ignore all events before the first fault, or before the start of the storm.
    pub required_coverage: &'static [&'static str],
    /// The scenario's own steps.
    play: fn(World) -> LocalBoxFuture<'static, turmoil::Result>,
}

/// A scenario that is named after its module, and uses the default plan for `$machine_count` machines.
macro_rules! scenario {
    ($name:ident, $machine_count:expr, $description:literal, $required_coverage:expr) => {
        Scenario {
            name: stringify!($name),
            description: $description,
            plan: |seed| Plan::new(seed, $machine_count),
            required_coverage: $required_coverage,
            play: |world| Box::pin($name::play(world)),
        }
    };
}

/// After a batch of at least this many seeds, all required coverage counters of a scenario must be above zero.
pub const FULL_COVERAGE_SEEDS_MIN: u64 = 20;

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
    scenario!(
        out_of_memory,
        3,
        "the leader runs out of memory: it refuses new objects, still reads and deletes, and recovers",
        &["fault: memory"]
    ),
    Scenario {
        name: "stalled_lanes",
        description: "lanes stall for up to 40 s: only a stall of Raft's causes an election, and no unique pod runs twice",
        plan: stalled_lanes::plan,
        required_coverage: stalled_lanes::REQUIRED_COVERAGE,
        play: |world| Box::pin(stalled_lanes::play(world)),
    },
    Scenario {
        name: "services",
        description: "a Service forwards to its pods from every node, also while a machine vanishes and while another is evicted",
        plan: services::plan,
        required_coverage: services::REQUIRED_COVERAGE,
        play: |world| Box::pin(services::play(world)),
    },
    Scenario {
        name: "moving_addresses",
        description: "partitions, notices and power cuts: each address moves in time, only if it must, and ends with one holder",
        plan: moving_addresses::plan,
        required_coverage: moving_addresses::REQUIRED_COVERAGE,
        play: |world| Box::pin(moving_addresses::play(world)),
    },
    scenario!(
        process_restarts,
        3,
        "each node's process dies; the next process adopts the running containers",
        &[
            "fault: restart",
            "raft: election_won",
            "membership: promotion"
        ]
    ),
    scenario!(
        ten_nodes,
        10,
        "3 voters, 2 standbys, 5 workers; a standby replaces a lost voter; workers serve the API",
        &["fault: lose", "membership: joint change"]
    ),
    scenario!(
        rolling_update,
        4,
        "a Deployment is updated while a follower vanishes",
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
        description: "an Indexed Job in a storm, while a user evicts its pods: no eviction and no lost machine uses up a retry",
        plan: full_house::plan,
        required_coverage: indexed_job::STORM_REQUIRED_COVERAGE,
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
        description: "five voters in three zones; a zone vanishes, then two voters; standbys replace them",
        plan: minority_lost::plan,
        required_coverage: minority_lost::REQUIRED_COVERAGE,
        play: |world| Box::pin(minority_lost::play(world)),
    },
    Scenario {
        name: "majority_lost",
        description: "both followers are lost, or one is only cut off; after an operator's recovery, they rejoin",
        plan: |seed| Plan::new(seed, 3),
        required_coverage: &[
            "fault: lose",
            "fault: cut-off",
            EPOCH_BEGUN,
            CHECKED_ACROSS_EPOCHS,
        ],
        play: |world| Box::pin(majority_lost::play(world)),
    },
    Scenario {
        name: "cloud_tells",
        description: "the cloud tells which machines are gone: a voter is replaced at once; a lost majority needs no operator",
        plan: cloud_tells::plan,
        required_coverage: &[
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
        description: "a day of three Spot machines in three capacity pools: each is evicted about once, and is started again",
        plan: |seed| spot_day::plan(seed, 3),
        required_coverage: spot_day::DAY_COVERAGE,
        play: |world| Box::pin(spot_day::play_days(world, 1)),
    },
    Scenario {
        name: "spot_day_one_pool",
        description: "a spot_day in one capacity pool, which the cloud reclaims about once a week",
        plan: |seed| spot_day::plan(seed, 1),
        required_coverage: spot_day::DAY_COVERAGE,
        play: |world| Box::pin(spot_day::play_days(world, 1)),
    },
    Scenario {
        name: "spot_month",
        description: "thirty days like spot_day in one cluster; takes minutes to run",
        plan: |seed| spot_day::plan(seed, 3),
        required_coverage: spot_day::RECLAIM_COVERAGE,
        play: |world| Box::pin(spot_day::play_days(world, 30)),
    },
    Scenario {
        name: "spot_month_one_pool",
        description: "thirty days like spot_day_one_pool in one cluster; takes minutes to run",
        plan: |seed| spot_day::plan(seed, 1),
        required_coverage: spot_day::RECLAIM_COVERAGE,
        play: |world| Box::pin(spot_day::play_days(world, 30)),
    },
    Scenario {
        name: "spot_all_evicted",
        description: "all machines are evicted at once; a timer outside starts them, and the application returns",
        plan: |seed| spot_day::plan(seed, 1),
        required_coverage: spot_day::RECLAIM_COVERAGE,
        play: |world| Box::pin(spot_day::play_all_evicted(world)),
    },
    Scenario {
        name: "everything_lost",
        description: "all processes die at once, with or without their machines; a snapshot and manifests bring the cluster back",
        plan: everything_lost::plan,
        required_coverage: everything_lost::REQUIRED_COVERAGE,
        play: |world| Box::pin(everything_lost::play(world)),
    },
    Scenario {
        name: "operators",
        description: "1 to 7 machines with disks are restarted, switched off, evicted, replaced, added and removed; no data is lost",
        plan: operators::plan,
        required_coverage: operators::REQUIRED_COVERAGE,
        play: |world| Box::pin(operators::play(world)),
    },
    Scenario {
        name: "mixed",
        description: "a random subset of sites, a database, Jobs, autoscalers, a repository and a tenant meets notices, power cuts and lost majorities",
        plan: mixed::plan,
        required_coverage: mixed::REQUIRED_COVERAGE,
        play: |world| Box::pin(mixed::play(world)),
    },
    Scenario {
        name: "problems",
        description: "after a storm and an operator's mistakes, the list of problems is empty exactly if all is in order",
        plan: problems::plan,
        required_coverage: problems::REQUIRED_COVERAGE,
        play: |world| Box::pin(problems::play(world)),
    },
    Scenario {
        name: "quiet_day",
        description: "a spot_day with notifications, in one capacity pool or in three: evictions that heal send no message, unless the whole cluster was down",
        plan: |seed| Plan {
            lists_problems: true,
            ..spot_day::plan(seed, if seed.is_multiple_of(2) { 1 } else { 3 })
        },
        required_coverage: spot_day::DAY_COVERAGE,
        play: |world| Box::pin(spot_day::play_quiet_day(world)),
    },
    Scenario {
        name: "restores",
        description: "a database loses its machine, its node's process or its namespace, and goes on from the right backup",
        plan: restores::plan,
        required_coverage: restores::REQUIRED_COVERAGE,
        play: |world| Box::pin(restores::play(world)),
    },
    Scenario {
        name: "copies",
        description: "moves, failovers, rolled-back disks, clones and an emptied store: no pod starts on old data, and each loss is listed",
        plan: copies::plan,
        required_coverage: copies::REQUIRED_COVERAGE,
        play: |world| Box::pin(copies::play(world)),
    },
    Scenario {
        name: "abandoned_claim",
        description: "the only seed node restarts while cut off, and reserves a new epoch; this must have no effect",
        plan: abandoned_claim::plan,
        required_coverage: abandoned_claim::REQUIRED_COVERAGE,
        play: |world| Box::pin(abandoned_claim::play(world)),
    },
    Scenario {
        name: "late_survivor",
        description: "the only survivor is a standby that the newest snapshot does not mention; no cluster may form without it",
        plan: late_survivor::plan,
        required_coverage: late_survivor::REQUIRED_COVERAGE,
        play: |world| Box::pin(late_survivor::play(world)),
    },
    Scenario {
        name: "spot_storm",
        description: "a minute of random faults on 5 to 10 machines, which may take the majority of the voters",
        plan: spot_storm::plan,
        required_coverage: spot_storm::REQUIRED_COVERAGE,
        play: |world| Box::pin(spot_storm::play(world)),
    },
    Scenario {
        name: "network_storm",
        description: "a spot_storm with a Service, routes between the machines, and a NetworkPolicy that isolates all pods",
        plan: spot_storm::plan_with_pod_network,
        required_coverage: spot_storm::NETWORK_REQUIRED_COVERAGE,
        play: |world| Box::pin(spot_storm::play(world)),
    },
    Scenario {
        name: "tls_storm",
        description: "a storm with real TLS; workers forge reports; a user and a worker are revoked",
        plan: tls_storm::plan,
        required_coverage: tls_storm::REQUIRED_COVERAGE,
        play: |world| Box::pin(tls_storm::play(world)),
    },
    Scenario {
        name: "full_house",
        description: "pods are evicted and preempted on full machines in a storm; budget and quota hold, and preemption ends",
        plan: full_house::plan,
        required_coverage: full_house::REQUIRED_COVERAGE,
        play: |world| Box::pin(full_house::play(world)),
    },
    Scenario {
        name: "deleted_owners",
        description: "Deployments are deleted in a storm: their ReplicaSets and pods are removed; another Deployment stays",
        plan: full_house::plan,
        required_coverage: deleted_owners::REQUIRED_COVERAGE,
        play: |world| Box::pin(deleted_owners::play(world)),
    },
    Scenario {
        name: "noticed_eviction",
        description: "the leader's machine is terminated 30 s after a notice; other machines replace it in time",
        plan: |seed| Plan::new(seed, noticed_eviction::MACHINES),
        required_coverage: &[
            "fault: notice",
            "fault: lose",
            "raft: election_won",
            "membership: joint change",
        ],
        play: |world| Box::pin(noticed_eviction::play(world)),
    },
    Scenario {
        name: "noticed_storm",
        description: "a spot_storm in which the clouds announce some evictions, 0, 30 or 120 s ahead",
        plan: spot_storm::plan_with_notices,
        required_coverage: spot_storm::NOTICES_REQUIRED_COVERAGE,
        play: |world| Box::pin(spot_storm::play(world)),
    },
    Scenario {
        name: "notices",
        description: "three to five machines get notices in any order and overlap; while one stays, there is a leader and no new epoch",
        plan: notices::plan,
        required_coverage: notices::REQUIRED_COVERAGE,
        play: |world| Box::pin(notices::play(world)),
    },
    Scenario {
        name: "disks",
        description: "a storage driver's disks follow their pods through evictions and partitions, and never have two writers",
        plan: disks::plan,
        required_coverage: disks::REQUIRED_COVERAGE,
        play: |world| Box::pin(disks::play(world)),
    },
    Scenario {
        name: "unique_pods",
        description: "faults of up to a minute: unique pods are stopped and replaced, and none ever runs twice",
        plan: unique_pods::plan,
        required_coverage: unique_pods::REQUIRED_COVERAGE,
        play: |world| Box::pin(unique_pods::play(world)),
    },
    Scenario {
        name: "unique_over",
        description: "unique pods during a recovery, or a restore from an older snapshot: none ever runs twice",
        plan: unique_over::plan,
        required_coverage: unique_over::REQUIRED_COVERAGE,
        play: |world| Box::pin(unique_over::play(world)),
    },
    Scenario {
        name: "evict_in_turn",
        description: "ten machines; every 20 s a voter's machine vanishes; the quorum is never lost",
        plan: evict_in_turn::plan,
        required_coverage: &[
            "fault: lose",
            "raft: election_won",
            "membership: joint change",
        ],
        play: |world| Box::pin(evict_in_turn::play(world)),
    },
    Scenario {
        name: "evict_in_turn_noticed",
        description: "ten machines; every 20 s a voter's machine is terminated, 12 s after a notice, without an outage",
        plan: evict_in_turn::plan,
        required_coverage: &[
            "fault: notice",
            "fault: lose",
            "raft: election_won",
            "membership: joint change",
        ],
        play: |world| Box::pin(evict_in_turn::play_announced(world)),
    },
];

/// Finds a scenario by its name. The name may have hyphens instead of underscores.
pub fn find(name: &str) -> Option<&'static Scenario> {
    let name = name.replace('-', "_");
    ALL.iter().find(|scenario| scenario.name == name)
}

impl Scenario {
    /// The plan for a seed.
    pub fn plan(&self, seed: u64) -> Plan {
        (self.plan)(seed)
    }

    /// Runs the scenario's own steps, without the final checks that all scenarios share.
    pub fn play(&self, world: World) -> LocalBoxFuture<'static, turmoil::Result> {
        (self.play)(world)
    }
}

/// Polls until the closure returns `Some`, in simulated time. The only timeout is the run's time limit. `description`
/// says what is awaited, for the trace and for the timeout's error.
pub(crate) async fn wait_until<T>(
    world: &World,
    description: &str,
    mut poll: impl AsyncFnMut() -> Option<T>,
) -> T {
    world.set_waiting_for(description);
    loop {
        if let Some(value) = poll().await {
            world.trace_line(&format!("seen: {description}"));
            return value;
        }
        tokio::time::sleep(Duration::from_millis(POLL_INTERVAL_MS)).await;
    }
}
