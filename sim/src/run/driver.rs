//! Runs one simulation: starts a host for each machine and one for the clients, then injects faults and checks
//! properties between the steps.
//!
//! A fault comes from a schedule, or a scenario asks for it through [`World`]. The driver injects all faults, because
//! only the driver can stop a host. `settle.rs` does the final checks.

use std::cell::RefCell;
use std::ops::RangeInclusive;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures::future::LocalBoxFuture;
use kagero_assembly::{self as node, Options};
use kagero_epochs::membership::certificate::CertificateRenewer;
use kagero_interfaces::Env;
use kagero_interfaces::entropy::Entropy;
use kagero_interfaces::lanes::{Lane, Lanes};
use kagero_interfaces::objects::Objects;
use kagero_interfaces::sealed::SealedObjects;
use kagero_interfaces::worker_threads::WorkerThreads;
use kagero_leader::manifests::follow::Repository;
use kagero_leader::monitor::{Notify, Receivers};
use kagero_local_pods::addresses::AddressOptions;
use kagero_problems::notify::Format;
use serde_json::Value;
use tokio::sync::oneshot;

use crate::checkers::Checks;
use crate::clients;
use crate::history::applied;
use crate::run::{settle, supervisor};
use crate::world::edges::{
    CORRECT_RATE_PERCENT, ControllerProgram, EdgeBug, Ethernet, FakeDataPlane, FakeRuntime, Forger,
    SimObjects, SimProber, SimProcess, credentials,
};
use crate::world::faults::injector::Injector;
use crate::world::faults::links::Links;
use crate::world::machine::Machine;
use crate::world::{API_PORT, CLIENT_HOST, DriverAction, Plan, Process, StormPhase, TWIN, World};

/// Minimum and maximum one-way latency between hosts. They are typical of a data centre and of a continent.
pub(crate) const LATENCY_MS: (u64, u64) = (1, 10);
/// The size of turmoil's TCP queues. It is large because turmoil panics when a queue is full.
const TCP_CAPACITY: usize = 65_536;
const PEER_PORT: u16 = 7443;
/// The ports for outgoing connections. turmoil never frees the port of a refused connection, and panics when no port is
/// free. Its default of 16,384 ports is not enough for a simulated month.
const EPHEMERAL_PORTS: RangeInclusive<u16> = 10_000..=u16::MAX;
/// The default of `kagero run`.
const SNAPSHOT_INTERVAL: Duration = Duration::from_secs(60);
const ZONE_LABEL: &str = "topology.kubernetes.io/zone";

/// Runs the simulation until the scenario is done and the cluster has settled. The first error or violated property
/// ends the run.
pub fn run<F>(world: &World, scenario: impl FnOnce(World) -> F) -> turmoil::Result
where
    F: Future<Output = turmoil::Result> + 'static,
{
    let mut sim = build_simulation(world.plan(), world);
    let (client_world, scenario_future) = (world.clone(), scenario(world.clone()));
    sim.client(CLIENT_HOST, async move {
        let start_clients = || {
            (
                clients::start_writing(&client_world),
                clients::watchers::start(&client_world),
            )
        };
        let started = (!client_world.plan().clients_begin_late).then(start_clients);
        if client_world.plan().measures_outages {
            tokio::task::spawn_local(clients::probe::probe(client_world.clone()));
        }
        scenario_future.await?;
        let (writers, watchers) = started.unwrap_or_else(start_clients);
        settle::settle(&client_world, writers, watchers).await
    });
    let mut checks = Checks::default();
    let mut fault_driver = FaultDriver::default();
    world.count(&format!("cloud: {:?}", world.cloud().provider()), 1);
    let twin = world.plan().has_twin.then(|| TWIN.to_owned());
    for name in world.spare_machines().into_iter().chain(twin) {
        fault_driver.switch_off(&mut sim, world, &name);
    }
    loop {
        world.set_elapsed(sim.elapsed());
        fault_driver.inject_due_faults(&mut sim, world);
        let add_waiting_context = |error| format!("{error}; waiting for {}", world.waiting_for());
        let is_done = sim.step().map_err(add_waiting_context)?;
        world.let_pods_write();
        checks.observe(world)?;
        world.measure_outage();
        world.update_trace_columns();
        if let Some(violation) = world.first_violation() {
            return Err(violation.into());
        }
        if is_done {
            return Ok(());
        }
    }
}

fn build_simulation<'a>(plan: &Plan, world: &World) -> turmoil::Sim<'a> {
    let mut sim = turmoil::Builder::new()
        .rng_seed(plan.seed)
        .epoch(std::time::UNIX_EPOCH)
        .simulation_duration(plan.time_limit)
        .tick_duration(plan.step)
        .min_message_latency(Duration::from_millis(LATENCY_MS.0))
        .max_message_latency(Duration::from_millis(LATENCY_MS.1))
        .tcp_capacity(TCP_CAPACITY)
        .ephemeral_ports(EPHEMERAL_PORTS)
        .enable_random_order()
        .build();
    for (index, name) in plan.host_names().into_iter().enumerate() {
        let start_count = RefCell::new(0_u64);
        let (world, seed) = (world.clone(), plan.seed);
        sim.host(name.clone(), move || {
            let earlier_starts = start_count.replace_with(|count| *count + 1);
            // Mix in the machine's number and the number of its starts, so that each process has its own seed.
            let seed = seed ^ ((index as u64 + 1) << 48) ^ (earlier_starts << 40);
            run_host(world.clone(), name.clone(), seed)
        });
    }
    sim
}

/// Runs one machine's process, and records what its replica applies. No stall holds up the recording.
async fn run_host(world: World, name: String, seed: u64) -> turmoil::Result {
    let process = world.machine(&name).process().clone();
    let (sender, recording) = oneshot::channel();
    let node = run_node(world, name, seed, process.lanes(), sender);
    kagero_interfaces::task::spawn(async move {
        if let Ok(recording) = recording.await {
            recording.await;
        }
    });
    process.run(Lane::Node, Box::pin(node)).await
}

/// Runs the product's real node code, with simulated network, clocks, cloud and runtime.
async fn run_node(
    world: World,
    name: String,
    seed: u64,
    lanes: Box<dyn Lanes>,
    recorder: oneshot::Sender<LocalBoxFuture<'static, ()>>,
) -> turmoil::Result {
    let entropy = Entropy::from_seed(seed);
    let machine = world.machine(&name).clone();
    let plan = world.plan();
    let object_store_entropy = entropy.clone();
    let has_first_id = name == TWIN && plan.twin_has_same_id;
    let instance = if has_first_id { "n1" } else { &name };
    let connect_future = world.cloud().connect(instance, &machine, entropy.clone());
    let (cloud, machine_id) = connect_future.await?;
    let boot_id = machine.boot_id(&name);
    if plan.pod_network {
        let suspects = kagero_suspicion::Suspects::default();
        machine.with(|contents| contents.suspects = suspects.clone());
        tokio::task::spawn_local(crate::world::edges::suspect_machines(
            world.clone(),
            name.clone(),
            suspects,
        ));
    }
    let mut env = Env {
        network: Rc::new(world.network(&name)),
        clock: Rc::new(machine.clock().clone()),
        entropy: entropy.clone(),
        runtime: Rc::new(FakeRuntime::new(machine.clone(), entropy).with_bug(plan.edge_bug)),
        data_plane: Rc::new(FakeDataPlane::new(machine.clone())),
        prober: Rc::new(SimProber),
        machine: Rc::new(machine.process().clone()),
        objects: plan.snapshot_interval.map(|_| {
            let (bucket, pause_switch) = (world.bucket().clone(), machine.pause_switch().clone());
            Rc::new(SimObjects::new(
                bucket,
                &name,
                pause_switch,
                object_store_entropy,
            )) as Rc<dyn Objects>
        }),
        checkpoint: Rc::new(machine.clone()),
        cloud,
        workers: WorkerThreads::simulated(seed),
    };
    let mut options = node_options(plan, &name, machine_id, boot_id);
    if let Some(seeds) = machine.with(|contents| contents.seeds.clone()) {
        options.seeds = peer_addresses(&seeds);
    }
    let certificate_renewer = enable_tls(&world, &mut env, &options).await?;
    let on_disk = (plan.has_disks && options.may_vote).then(|| open_disk(plan, &machine, &env));
    let addresses = plan.moving_addresses.clone().map(|settings| {
        let (world, machine) = (world.clone(), name.clone());
        let network = Box::new(Ethernet { world, machine });
        AddressOptions { settings, network }
    });
    let parts = node::Parts {
        lanes,
        addresses,
        keeps_history: true,
        repository: plan.repository_interval.map(|interval| Repository {
            source: Rc::new(world.forge().clone()),
            interval,
        }),
        duty: plan.tenant_members.map(|_| {
            let (world, machine, entropy) = (world.clone(), name.clone(), env.entropy.clone());
            let program = Rc::new(ControllerProgram {
                world,
                machine,
                entropy,
            });
            Rc::new(kagero_tenant::Controller { program }) as Rc<_>
        }),
        watching: plan.lists_problems.then(|| watching(&world)),
        storage_drivers: plan.has_disk_driver.then(|| {
            let (world, machine, entropy) = (world.clone(), name.clone(), env.entropy.clone());
            Rc::new(crate::world::edges::SimDriver {
                world,
                machine,
                entropy,
            }) as Rc<_>
        }),
        ..on_disk.unwrap_or_default()
    };
    let mut node = node::start_parts(env, options, parts).await?;
    if let Some(certificate_renewer) = certificate_renewer {
        certificate_renewer.spawn_renewal(node.find_replicas.clone());
    }
    if name == TWIN {
        return std::future::pending().await;
    }
    let process = Process {
        cluster_view: node.cluster_view.clone(),
        metrics: node.raft_metrics.clone(),
        id: node.id,
    };
    world.set_process(&name, Some(process));
    let (watch, cluster_view) = (node.watch.clone(), node.cluster_view.clone());
    let recording = applied::record_replica(world.clone(), name.clone(), watch, cluster_view);
    recorder
        .send(Box::pin(recording))
        .map_err(|_| "the recorder has ended")?;
    if plan.has_disks {
        supervisor::supervise(&world, &name, &mut node).await;
        return std::future::pending().await;
    }
    let mut exit_reason = node.exit_reason;
    let reason = match exit_reason.wait_for(Option::is_some).await {
        Ok(reason) => reason.clone(),
        Err(_) => None,
    };
    if let Some(reason) = reason {
        world.record_self_exit(&name, &reason);
        // The machine's supervisor starts the next process.
        world.ask_driver(DriverAction::StartNextProcess(name));
    }
    std::future::pending::<()>().await;
    Ok(())
}

/// The default settings, with the world's phone as both receivers.
fn watching(world: &World) -> node::Watching {
    let phone = Rc::new(world.phone().clone());
    let notify = Notify {
        receiver: phone.clone(),
        format: Format::Json,
        delay: jiff::SignedDuration::from_mins(2),
    };
    let receivers = Receivers {
        notify: Some(notify),
        heartbeat: Some(phone),
    };
    node::Watching {
        receivers,
        ..node::Watching::default()
    }
}

/// Opens a machine's disk and its journal for a new process.
fn open_disk(plan: &Plan, machine: &Machine, env: &Env) -> node::Parts {
    let files = machine.disk().open(env.entropy.clone());
    let journal = machine.with(|contents| contents.journal.clone());
    let (network, entropy) = (env.network.clone(), env.entropy.clone());
    let accepts_unencrypted = true;
    let sealed = SealedObjects::new(files.clone(), network, entropy, accepts_unencrypted);
    let mut settings = kagero_settings::Settings::default();
    settings.sync_writes = plan.sync_writes;
    node::Parts {
        settings: Arc::new(settings),
        disk: Some(Rc::new(sealed)),
        journal: Some(Arc::new(journal)),
        reserved: Some(files),
        ..node::Parts::default()
    }
}

/// Gives a node real TLS if the plan requires it. Every worker (a node that may not vote) then acts as if it were
/// compromised, and forges reports about the pods of other nodes (`forger.rs`). For a worker, returns the renewer of
/// its certificate.
async fn enable_tls(
    world: &World,
    env: &mut Env,
    options: &Options,
) -> turmoil::Result<Option<CertificateRenewer>> {
    if world.plan().tls_worker_count.is_none() {
        return Ok(None);
    }
    if options.may_vote {
        credentials::enable_tls_with_secret(env)?;
        if let Some(store) = env.objects.take() {
            let (network, accepts_unencrypted) = (env.network.clone(), false);
            env.objects = Some(Rc::new(SealedObjects::new(
                store,
                network,
                env.entropy.clone(),
                accepts_unencrypted,
            )));
        }
        return Ok(None);
    }
    env.objects = None;
    let renewer = credentials::enable_tls_with_join_token(env, &options.name, &options.seeds).await;
    let (world, name) = (world.clone(), options.name.clone());
    env.network = Rc::new(Forger {
        network: env.network.clone(),
        victim_pods: Rc::new(move || pods_of_other_nodes(&world, &name)),
    });
    Ok(Some(renewer))
}

/// The pods that the leader has placed on any node except `node`. Also adds them to the coverage counter of forgeries.
fn pods_of_other_nodes(world: &World, node: &str) -> Vec<Value> {
    let views = world.cluster_views();
    let leaders = views
        .values()
        .filter(|replica| replica.soft_state.is_leading);
    let pods = leaders.flat_map(|leader| leader.view.range("pods/"));
    let pods = pods.filter_map(|(_, record)| serde_json::from_slice::<Value>(&record.value).ok());
    let is_elsewhere = |pod: &Value| {
        pod["spec"]["nodeName"]
            .as_str()
            .is_some_and(|node_name| node_name != node)
    };
    let pods: Vec<_> = pods.filter(is_elsewhere).collect();
    world.count("worker: lied about a pod", pods.len() as u64);
    pods
}

fn peer_addresses(machines: &[String]) -> Vec<String> {
    let address = |name| format!("{name}:{PEER_PORT}");
    machines.iter().map(address).collect()
}

/// Options of a machine's node.
fn node_options(plan: &Plan, name: &str, machine_id: String, boot_id: String) -> Options {
    Options {
        name: if name == TWIN { "n1" } else { name }.to_owned(),
        listen: format!("0.0.0.0:{PEER_PORT}"),
        advertise: Some(format!("{name}:{PEER_PORT}")),
        api: format!("0.0.0.0:{API_PORT}"),
        seeds: peer_addresses(&plan.machine_names()[..plan.seed_nodes]),
        voters: plan.voters,
        may_vote: !plan.tls_worker_names().iter().any(|worker| worker == name),
        init: false,
        labels: plan
            .zone(name)
            .map(|zone| (ZONE_LABEL.to_owned(), zone))
            .into_iter()
            .collect(),
        machine_id,
        boot_id,
        cpu_millis: 8_000,
        memory_bytes: 16 << 30,
        pods_max: 110,
        pod_cidr: "10.42.0.0/16".into(),
        node_ips: plan.address(name).into_iter().collect(),
        machines: plan.machine_options.clone(),
        auto_recover: plan.auto_recover,
        snapshot_interval: plan.snapshot_interval.unwrap_or(SNAPSHOT_INTERVAL),
        service_cidr: vec!["10.43.0.0/16".to_owned()],
        pod_security: kagero_resource::PodSecurity::default(),
        manifests: plan.manifests.clone(),
        consensus: plan.consensus.clone(),
        history: plan.watch_history,
        state_quota: 1 << 30,
        process_memory_bytes: SimProcess::LIMIT_BYTES,
        audit: None,
        login: None,
        ingress: None,
        registry: None,
    }
}

/// Injects the faults that the scenario requests, and the faults of the schedule.
#[derive(Default)]
struct FaultDriver {
    links: Links,
    injector: Option<Injector>,
}

impl FaultDriver {
    fn inject_due_faults(&mut self, sim: &mut turmoil::Sim<'_>, world: &World) {
        for action in world.take_requested_actions() {
            self.apply(sim, world, &action);
        }
        let now = sim.elapsed();
        if world.storm_phase() == StormPhase::Requested {
            self.injector = Some(Injector::new(&world.plan().schedule, now));
            world.set_storm_phase(StormPhase::Active);
            world.reset_event_counters();
        }
        while let Some(action) = self
            .injector
            .as_mut()
            .and_then(|injector| injector.next(now, world))
        {
            self.apply(sim, world, &action);
        }
        if self.injector.as_ref().is_some_and(Injector::is_over) {
            self.injector = None;
            world.set_storm_phase(StormPhase::Over);
            world.trace_line_at(now, "all planned faults are over");
        }
    }

    fn apply(&mut self, sim: &mut turmoil::Sim<'_>, world: &World, action: &DriverAction) {
        let now = sim.elapsed();
        world.trace_line_at(now, &format!("fault {action:?}"));
        if let Some(name) = action.counter_name() {
            let is_first_fault = world.quiet_period().last_fault_at().is_none();
            if is_first_fault {
                world.reset_event_counters();
            }
            world.count(name, 1);
        }
        world.record_fault(now, action);
        let links = &mut self.links;
        match action {
            DriverAction::LoseMachine(name) => self.switch_off(sim, world, name),
            DriverAction::EndProcess(name) => {
                world.set_process(name, None);
                sim.crash(name.as_str());
                world.machine(name).disk().abandon_writes();
                world
                    .machine(name)
                    .with(|contents| contents.stop_request = None);
            }
            DriverAction::AnnounceTermination(name, notice_period) => {
                world.cloud().announce(name, now + *notice_period);
            }
            DriverAction::WithdrawTermination(name) => world.cloud().mark_running(name),
            DriverAction::ReturnMachine(name) => {
                links.lost.remove(name);
                links.sync(sim, world);
                world.cloud().mark_running(name);
                if world.plan().edge_bug == Some(EdgeBug::ReturnsOldFolders) {
                    world.machine(name).folders().return_to_previous_boot();
                }
                // `bounce` is turmoil's word for restarting a host.
                sim.bounce(name.as_str());
            }
            // The power has failed in the step in which the process exited.
            DriverAction::StartNextProcess(name) if links.lost.contains(name) => {}
            DriverAction::RestartProcess(name) | DriverAction::StartNextProcess(name) => {
                world.set_process(name, None);
                sim.bounce(name.as_str());
            }
            DriverAction::Pause(name) => {
                world.machine(name).clock().freeze(now);
                world.machine(name).pause_switch().pause();
            }
            DriverAction::Resume(name) => {
                world.machine(name).clock().thaw();
                world.machine(name).pause_switch().resume();
            }
            DriverAction::Stall(name, lane) => world.machine(name).process().switch(*lane).pause(),
            DriverAction::EndStall(name, lane) => {
                world.machine(name).process().switch(*lane).resume();
            }
            DriverAction::FillMemory(name, percent) => {
                world.machine(name).process().fill_memory(*percent);
            }
            DriverAction::Skew(name, percent, jump_ms) => {
                world.machine(name).clock().skew(now, *percent, *jump_ms);
            }
            DriverAction::CorrectClock(name, jump_ms) => {
                world
                    .machine(name)
                    .clock()
                    .skew(now, CORRECT_RATE_PERCENT, *jump_ms);
            }
            network_action => links.apply(network_action),
        }
        self.links.sync(sim, world);
    }

    fn switch_off(&mut self, sim: &mut turmoil::Sim<'_>, world: &World, name: &str) {
        // Cut the links first: the peers of a lost machine must see silence, not closed connections.
        self.links.lost.insert(name.to_owned());
        self.links.sync(sim, world);
        sim.crash(name);
        world.cloud().mark_stopped(name);
        world.machine(name).wipe();
        for counter in world.machine(name).disk().cut_power() {
            world.count(counter, 1);
        }
        world.set_process(name, None);
    }
}
