//! [`KernelDataPlane`]: implements Services with nftables, serves DNS at the pods' gateway address, and sets up routes
//! to other machines.
//!
//! If several nodes share a machine, each node answers the DNS queries of its own pods, but only the node that holds
//! the [`WriterLock`] writes nftables rules. If that node dies, another node takes over within [`LOCK_RETRY_INTERVAL`].
//! Until then the old rules stay in force.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Arc, PoisonError, RwLock, Weak};
use std::thread;
use std::time::Duration;

use async_trait::async_trait;
use kagero_pod_network::{
    AddressUse, Backends, Binding, DNS_SERVER_PORT, DnsPort, DnsRecords, DnsServer, DnsService,
    HostFirewall, IpFamily, KernelError, NodeRoutes, Policies, Protocol, Ranges, Restrictions,
    RouteOptions, ServiceName, Services, Upstream, local_addresses,
};
use kagero_suspicion::{Suspects, knock};
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;
use tracing::{info, warn};

use super::mode::{PodNetworkInfo, PodNetworkMode};
use super::silent_machines::{machines_of, steer};
use super::taken_ports::TakenPorts;
use super::writer_lock::WriterLock;
use super::{DataPlane, MachineRoutes, NameChanges, PodPolicies, Problems, ServiceChanges};
use crate::runtime::Gateway;

/// The name of the [`WriterLock`].
const LOCK_NAME: &str = "kagero-data-plane";
/// How often a node tries to get the lock. Only nodes that share a machine wait for it.
const LOCK_RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// How often the rules are checked, because other programs may remove them. Failed changes are retried at the same
/// interval.
const REPAIR_INTERVAL: Duration = Duration::from_secs(2);
/// Delay before the DNS server tries again to listen.
const LISTEN_RETRY_DELAY: Duration = Duration::from_secs(5);
const DNS_PORT: u16 = 53;
/// Many programs expect the cluster's DNS server at this offset in the Service range (`x.x.x.10`). Other distributions
/// give that address to the Service `kube-system/kube-dns`. In Kagero, each machine answers at that address itself.
const DNS_ADDRESS_OFFSET: u128 = 10;

/// The settings of a [`KernelDataPlane`].
#[derive(Clone, Debug)]
pub struct KernelOptions {
    /// The address ranges of the cluster's pods.
    pub pods: Ranges,
    /// The address ranges of Services.
    pub services: Ranges,
    /// How pods' packets travel between machines (`--pod-network`).
    pub mode: PodNetworkMode,
    /// This machine's settings for the routes to other machines.
    pub routes: RouteOptions,
    /// The upstream DNS servers, which resolve names outside the cluster.
    pub upstream: Upstream,
}

/// The data plane of a node whose pods have their own IP addresses, and do not share the host's network.
pub struct KernelDataPlane {
    info: PodNetworkInfo,
    pods: Ranges,
    commands: Arc<Commands>,
    suspects: Suspects,
    records: Arc<RwLock<DnsRecords>>,
    /// Whether the DNS records are complete.
    names_loaded: watch::Sender<bool>,
    /// Whether the NetworkPolicies from the first call of `set_policies` are in force.
    policies_loaded: watch::Receiver<bool>,
    problems: watch::Sender<Problems>,
}

/// The pods' policies; `None` if the cluster has no NetworkPolicy.
type WantedPolicies = Option<PodPolicies>;

type Commands = Sender<(Command, oneshot::Sender<()>)>;

enum Command {
    /// The suspects have changed.
    Steer,
    UpdateServices(ServiceChanges, Restrictions),
    SetRoutes(MachineRoutes),
    SetPolicies(WantedPolicies),
}

impl KernelDataPlane {
    /// Whether a node on this machine currently writes the rules for Services. In that case, the Services of a second
    /// cluster would not work on this machine.
    pub fn is_in_use() -> bool {
        matches!(WriterLock::try_acquire(LOCK_NAME), Ok(None))
    }

    /// Starts two threads: one writes rules, and the other answers DNS queries and probes machines. `records` starts with only the cluster
    /// domain; [`DataPlane::update_names`] adds the Services later.
    pub fn start(
        options: KernelOptions,
        gateway: watch::Receiver<Option<Gateway>>,
        mut records: DnsRecords,
    ) -> io::Result<Self> {
        let (name, service) = dns_service(options.services);
        records.set(&name, Some(service));
        let (commands, queue) = channel();
        let (commands, suspects) = (Arc::new(commands), Suspects::default());
        let problems = watch::Sender::new(Problems::new());
        let records = Arc::new(RwLock::new(records));
        let names_loaded = watch::Sender::new(false);
        let dns_task = DnsTask {
            names_loaded: names_loaded.subscribe(),
            gateway: gateway.clone(),
            records: records.clone(),
            upstream: options.upstream.clone(),
            problems: problems.clone(),
        };
        let key = options.routes.key.as_ref().map(|key| key.public);
        let info = PodNetworkInfo::new(options.mode, key);
        let (loaded_sender, policies_loaded) = watch::channel(false);
        let pods = options.pods;
        let writer = Writer {
            policies_loaded: loaded_sender,
            suspects: suspects.clone(),
            options,
            gateway,
            services: None,
            restrictions: Restrictions::new(),
            machines: None,
            policies: None,
            rules: None,
            other_node_has_lock: false,
            problems: problems.clone(),
        };
        let thread = |name: &str| thread::Builder::new().name(name.to_owned());
        thread("data-plane").spawn(move || writer.run(&queue))?;
        // DNS runs on its own thread, so that a flood of queries from one pod cannot block the node.
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let (watched, to_writer) = (suspects.clone(), Arc::downgrade(&commands));
        thread("dns").spawn(move || {
            runtime.block_on(async {
                tokio::select! {
                    () = dns_task.run() => {}
                    () = watched.watch(knock) => {}
                    () = steer_on_changes(&watched, to_writer) => {}
                }
            });
        })?;
        Ok(Self {
            info,
            pods,
            commands,
            suspects,
            records,
            names_loaded,
            policies_loaded,
            problems,
        })
    }

    /// Shows the container runtime's warning among the [`DataPlane::problems`].
    pub fn relay(&self, mut warning: watch::Receiver<Option<String>>) {
        let problems = self.problems.clone();
        crate::task::spawn(async move {
            while warning.changed().await.is_ok() {
                set_problem(&problems, "settings", warning.borrow().clone());
            }
        });
    }

    async fn send_command(&self, command: Command) {
        let (done_sender, reply) = oneshot::channel();
        let sent = self.commands.send((command, done_sender));
        sent.expect("the writer thread lives as long as the data plane");
        reply.await.expect("the writer thread answers each command");
    }
}

#[async_trait(?Send)]
impl DataPlane for KernelDataPlane {
    async fn update_services(&self, changes: ServiceChanges) {
        self.update_restricted_services(changes, Restrictions::new())
            .await;
    }

    async fn update_restricted_services(
        &self,
        changes: ServiceChanges,
        restrictions: Restrictions,
    ) {
        self.send_command(Command::UpdateServices(changes, restrictions))
            .await;
    }

    async fn machine_addresses(&self) -> Option<Vec<IpAddr>> {
        // The kernel answers late while it removes devices.
        let listed = crate::volumes::run_blocking(local_addresses).await;
        set_problem(
            &self.problems,
            "addresses",
            listed.as_ref().err().map(ToString::to_string),
        );
        let own = listed.ok()?.into_iter().filter(|(address, purpose)| {
            *purpose == AddressUse::Machine
                && !self.pods.all().any(|range| range.contains(*address))
        });
        Some(own.map(|(address, _)| address).collect())
    }

    async fn update_names(&self, changes: NameChanges) {
        let records = || self.records.write().unwrap_or_else(PoisonError::into_inner);
        for (name, service) in changes {
            records().set(&name, service);
            // One record may have 20,000 endpoints.
            tokio::task::yield_now().await;
        }
        self.names_loaded.send_replace(true);
    }

    async fn update_other_names(&self, updates: Vec<kagero_pod_network::NameUpdate>) {
        let records = || self.records.write().unwrap_or_else(PoisonError::into_inner);
        for update in updates {
            records().update(update);
            tokio::task::yield_now().await;
        }
    }

    async fn set_routes(&self, machines: MachineRoutes) {
        self.suspects.set_machines(machines_of(&machines));
        self.send_command(Command::SetRoutes(machines)).await;
    }

    async fn set_policies(&self, pods: Option<PodPolicies>) {
        self.send_command(Command::SetPolicies(pods)).await;
    }

    async fn wait_for_policies(&self) {
        let mut policies_loaded = self.policies_loaded.clone();
        let waited = policies_loaded.wait_for(|is_loaded| *is_loaded).await;
        waited.expect("the writer thread lives as long as the data plane");
    }

    fn info(&self) -> PodNetworkInfo {
        self.info.clone()
    }

    fn suspects(&self) -> Suspects {
        self.suspects.clone()
    }

    fn problems(&self) -> watch::Receiver<Problems> {
        self.problems.subscribe()
    }
}

/// Tells the writer of each change, without the node's own threads, which may be busy. Returns when the writer has ended.
async fn steer_on_changes(suspects: &Suspects, writer: Weak<Commands>) {
    let mut changes = suspects.changes();
    while changes.changed().await.is_ok() {
        let (done_sender, done) = oneshot::channel();
        let is_sent = writer
            .upgrade()
            .is_some_and(|it| it.send((Command::Steer, done_sender)).is_ok());
        if !is_sent || done.await.is_err() {
            return;
        }
    }
}

fn dns_address(services: Ranges) -> IpAddr {
    services.first().at(DNS_ADDRESS_OFFSET)
}

/// The Service name and the DNS record of the node's own DNS server.
fn dns_service(services: Ranges) -> (ServiceName, DnsService) {
    let port = |name: &str, protocol| DnsPort {
        name: name.to_owned(),
        protocol,
        port: DNS_PORT,
    };
    let service = DnsService::ClusterIp {
        addresses: vec![dns_address(services)],
        ports: vec![port("dns", Protocol::Udp), port("dns-tcp", Protocol::Tcp)],
    };
    (ServiceName::new("kube-system", "kube-dns"), service)
}

/// Adds an entry that forwards the DNS address and port to the node's DNS server, unless a Service already uses them.
fn with_dns_binding(wanted: &ServiceChanges, services: Ranges, gateway: Gateway) -> ServiceChanges {
    let mut all = wanted.clone();
    for protocol in [Protocol::Udp, Protocol::Tcp] {
        let binding = Binding {
            address: Some(dns_address(services)),
            protocol,
            port: DNS_PORT,
        };
        all.entry(binding).or_insert_with(|| Backends {
            endpoints: [(gateway.address, DNS_SERVER_PORT)].into(),
            sticky: false,
        });
    }
    all
}

fn write_policies(policies: &mut Policies, wanted: WantedPolicies) -> Result<(), KernelError> {
    match wanted {
        Some(pods) => policies.replace(pods),
        None => policies.clear(),
    }
}

fn set_problem(problems: &watch::Sender<Problems>, part: &'static str, problem: Option<String>) {
    problems.send_if_modified(|all| {
        if all.get(part) == problem.as_ref() {
            return false;
        }
        match problem {
            Some(problem) => all.insert(part, problem),
            None => all.remove(part),
        };
        true
    });
}

/// Answers the DNS queries of pods.
struct DnsTask {
    /// Whether the DNS records are complete. The server does not listen before that, because pods would get "no such
    /// name" instead of trying again.
    names_loaded: watch::Receiver<bool>,
    gateway: watch::Receiver<Option<Gateway>>,
    records: Arc<RwLock<DnsRecords>>,
    upstream: Upstream,
    problems: watch::Sender<Problems>,
}

impl DnsTask {
    /// Serves DNS at the pods' gateway address, until the container runtime is dropped.
    async fn run(mut self) {
        if self
            .names_loaded
            .wait_for(|is_loaded| *is_loaded)
            .await
            .is_err()
        {
            return;
        }
        loop {
            let gateway = *self.gateway.borrow_and_update();
            let serving = async {
                let Some(gateway) = gateway else {
                    return std::future::pending().await;
                };
                let address = SocketAddr::from((gateway.address, DNS_SERVER_PORT));
                let server =
                    DnsServer::bind(address, self.records.clone(), self.upstream.clone()).await;
                let problem = server
                    .as_ref()
                    .err()
                    .map(|error| format!("pods cannot look up names: {error}"));
                set_problem(&self.problems, "names", problem);
                match server {
                    Ok(server) => server.run().await,
                    Err(_) => tokio::time::sleep(LISTEN_RETRY_DELAY).await,
                }
            };
            tokio::select! {
                () = serving => {}
                changed = self.gateway.changed() => if changed.is_err() {
                    return;
                },
            }
        }
    }
}

/// The thread that writes rules and routes to the kernel, as long as this process holds the [`WriterLock`].
struct Writer {
    options: KernelOptions,
    gateway: watch::Receiver<Option<Gateway>>,
    /// All wanted Services; `None` until they are known.
    services: Option<ServiceChanges>,
    restrictions: Restrictions,
    suspects: Suspects,
    /// All wanted routes to other machines; `None` until they are known.
    machines: Option<MachineRoutes>,
    /// All wanted NetworkPolicy rules; `None` until they are known.
    policies: Option<WantedPolicies>,
    /// Becomes true when pods may start, because the NetworkPolicies are in force or none are needed.
    policies_loaded: watch::Sender<bool>,
    /// `Some` while this process holds the lock.
    rules: Option<InstalledRules>,
    /// Set while another node on this machine holds the lock. A message is logged when the flag becomes true.
    other_node_has_lock: bool,
    problems: watch::Sender<Problems>,
}

/// The kernel state that this process maintains. Each part is `None` until its desired state is known. Each `Vec` has
/// one entry for each IP family of the pods.
struct InstalledRules {
    gateway: Gateway,
    services: Option<(Vec<Services>, TakenPorts)>,
    routes: Option<NodeRoutes>,
    policies: Option<Vec<Policies>>,
    firewall: Option<HostFirewall>,
    _lock: WriterLock,
}

impl Writer {
    fn run(mut self, commands: &Receiver<(Command, oneshot::Sender<()>)>) {
        let mut repaired_at = Instant::now();
        loop {
            let has_problems = !self.problems.borrow().is_empty();
            let wait_time = if self.rules.is_some() || has_problems {
                REPAIR_INTERVAL
            } else {
                LOCK_RETRY_INTERVAL
            };
            // The wait counts from the last repair, so that a stream of commands cannot delay the next repair.
            let Some(wait_time) = wait_time.checked_sub(repaired_at.elapsed()) else {
                self.sync();
                repaired_at = Instant::now();
                continue;
            };
            match commands.recv_timeout(wait_time) {
                Ok((command, done_sender)) => {
                    self.execute(command);
                    let _ = done_sender.send(()); // the caller may have stopped waiting
                }
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    }

    fn execute(&mut self, command: Command) {
        match command {
            Command::Steer => {}
            Command::UpdateServices(changes, restrictions) => {
                self.restrictions
                    .retain(|binding, _| !changes.contains_key(binding));
                self.restrictions.extend(restrictions);
                let wanted = self.services.get_or_insert_default();
                let installed = self
                    .rules
                    .as_mut()
                    .and_then(|rules| rules.services.as_mut());
                let updated = installed.map(|(services, taken_ports)| {
                    let mut changes = changes.clone();
                    taken_ports.remove_taken(&mut changes, wanted);
                    services.iter_mut().try_for_each(|family| {
                        family.update_restricted(&changes, &self.restrictions)
                    })
                });
                for (binding, backends) in changes {
                    if backends.endpoints.is_empty() {
                        wanted.remove(&binding);
                    } else {
                        wanted.insert(binding, backends);
                    }
                }
                if let Some(updated) = updated {
                    return self
                        .record_result("services", updated.map_err(|error| error.to_string()));
                }
            }
            Command::SetRoutes(machines) => {
                let rules = self.rules.as_mut();
                if let Some(routes) = rules.and_then(|rules| rules.routes.as_mut()) {
                    let result = routes.set_peers(&machines);
                    self.machines = Some(machines);
                    return self
                        .record_result("machines", result.map_err(|error| error.to_string()));
                }
                self.machines = Some(machines);
            }
            Command::SetPolicies(pods) => {
                let rules = self.rules.as_mut();
                if let Some(policies) = rules.and_then(|rules| rules.policies.as_mut()) {
                    let result = policies
                        .iter_mut()
                        .try_for_each(|family| write_policies(family, pods.clone()));
                    self.policies = Some(pods);
                    return self
                        .record_result("policies", result.map_err(|error| error.to_string()));
                }
                self.policies = Some(pods);
            }
        }
        self.sync();
    }

    /// Updates the kernel's rules. Lets pods start once the NetworkPolicies are in force.
    fn sync(&mut self) {
        let gateway = *self.gateway.borrow();
        self.sync_rules(gateway);
        // A container runtime without a pod network drops the sender of `gateway`.
        let has_no_pod_network = self.gateway.has_changed().is_err();
        // If nodes share a machine, only one writes rules. The others cannot see its progress, so they do not wait.
        let are_policies_written = self.other_node_has_lock
            || self
                .rules
                .as_ref()
                .is_some_and(|rules| rules.policies.is_some());
        let are_policies_ready = self
            .policies
            .as_ref()
            .is_some_and(|wanted| wanted.is_none() || are_policies_written);
        if has_no_pod_network || (gateway.is_some() && are_policies_ready) {
            self.policies_loaded.send_replace(true);
        }
    }

    /// Takes the lock if it is free. Then sets up the Services, routes and policies that are not in the kernel yet, and
    /// restores rules that another program has removed.
    fn sync_rules(&mut self, gateway: Option<Gateway>) {
        if self.rules.as_ref().map(|rules| rules.gateway) != gateway {
            self.rules = None;
        }
        let Some(gateway) = gateway else {
            return;
        };
        if self.services.is_none() && self.machines.is_none() && self.policies.is_none() {
            return;
        }
        if self.rules.is_none() {
            match WriterLock::try_acquire(LOCK_NAME) {
                Ok(Some(lock)) => {
                    self.other_node_has_lock = false;
                    info!("this node writes the rules of Services for its machine");
                    self.rules = Some(InstalledRules {
                        gateway,
                        services: None,
                        routes: None,
                        policies: None,
                        firewall: None,
                        _lock: lock,
                    });
                }
                Ok(None) => {
                    if !std::mem::replace(&mut self.other_node_has_lock, true) {
                        info!(
                            "another node of this machine writes the rules of Services; if that node belongs to another cluster, this cluster's Services do not work here"
                        );
                    }
                    return;
                }
                Err(error) => return self.record_result("services", Err(error.to_string())),
            }
        }
        let services_result = self.sync_services(gateway);
        self.record_result("services", services_result);
        let routes_result = self.sync_routes(gateway);
        self.record_result("machines", routes_result);
        let policies_result = self.sync_policies(gateway);
        self.record_result("policies", policies_result);
        let firewall_problem = self.check_firewall().unwrap_or_else(|error| {
            Some(format!(
                "cannot tell whether this machine's firewall drops pods' packets: {error}"
            ))
        });
        set_problem(&self.problems, "firewall", firewall_problem);
    }

    /// Describes the traffic that the machine's own firewall drops, if any.
    fn check_firewall(&mut self) -> Result<Option<String>, KernelError> {
        let Some(rules) = &mut self.rules else {
            return Ok(None);
        };
        let routes = &self.options.routes;
        let tunnel_ports = [routes.overlay_port, routes.wireguard_port];
        let firewall = match rules.firewall.take() {
            Some(firewall) => firewall,
            None => HostFirewall::open(self.options.pods, tunnel_ports)?,
        };
        let nodes = self.machines.iter().flatten();
        let nodes = nodes.map(|(_, (address, _))| *address).collect();
        rules.firewall.insert(firewall).problem(&nodes)
    }

    fn sync_services(&mut self, gateway: Gateway) -> Result<(), String> {
        let (Some(rules), Some(wanted)) = (&mut self.rules, &self.services) else {
            return Ok(());
        };
        if let Some((per_family, taken_ports)) = &mut rules.services {
            let freed = taken_ports.forget_freed(wanted);
            for services in per_family {
                if services.repair().map_err(|error| error.to_string())? {
                    warn!("another program removed the rules of Services; they are loaded again");
                }
                steer(services, &self.suspects, self.options.services)
                    .map_err(|error| error.to_string())?;
                if !freed.is_empty() {
                    services
                        .update_restricted(&freed, &self.restrictions)
                        .map_err(|error| error.to_string())?;
                }
            }
            return Ok(());
        }
        let families = gateway.addresses().map(IpFamily::of);
        if !families.eq(self.options.services.families()) {
            warn!(
                "this node's pods have different IP families than --pod-cidr: a Node keeps the ranges that it got when it joined"
            );
        }
        let mut wanted = with_dns_binding(wanted, self.options.services, gateway);
        let mut taken_ports = TakenPorts::new(self.options.services);
        taken_ports.remove_taken(&mut wanted, &ServiceChanges::new());
        let open = |gateway| {
            let family = IpFamily::of(gateway);
            let range = self.options.services.of(family).ok_or_else(|| {
                format!("this node's pods have {family} addresses, but --service-cidr has no such range: give all nodes the same --pod-cidr and --service-cidr")
            })?;
            let mut services = Services::open(range, gateway).map_err(|error| error.to_string())?;
            services
                .replace_restricted(&wanted, &self.restrictions)
                .map_err(|error| error.to_string())?;
            Ok(services)
        };
        let opened: Result<_, String> = gateway.addresses().map(open).collect();
        rules.services = Some((opened?, taken_ports));
        Ok(())
    }

    fn sync_routes(&mut self, gateway: Gateway) -> Result<(), String> {
        let (Some(rules), Some(wanted)) = (&mut self.rules, &self.machines) else {
            return Ok(());
        };
        if let Some(routes) = &mut rules.routes {
            return routes.repair().map_err(|error| error.to_string());
        }
        let gateways: Vec<_> = gateway.addresses().collect();
        let opened = NodeRoutes::open(&gateways, gateway.mtu, self.options.routes.clone());
        let routes_with_peers =
            opened.and_then(|mut routes| routes.set_peers(wanted).map(|()| routes));
        rules.routes = Some(routes_with_peers.map_err(|error| error.to_string())?);
        Ok(())
    }

    fn sync_policies(&mut self, gateway: Gateway) -> Result<(), String> {
        let (Some(rules), Some(wanted)) = (&mut self.rules, &self.policies) else {
            return Ok(());
        };
        if let Some(per_family) = &mut rules.policies {
            for policies in per_family {
                if policies.repair().map_err(|error| error.to_string())? {
                    warn!(
                        "another program removed the rules of NetworkPolicies; they are loaded again"
                    );
                }
            }
            return Ok(());
        }
        let open = |gateway| {
            let mut policies = Policies::open(IpFamily::of(gateway))?;
            write_policies(&mut policies, wanted.clone()).map(|()| policies)
        };
        let opened: Result<_, _> = gateway.addresses().map(open).collect();
        rules.policies = Some(opened.map_err(|error| error.to_string())?);
        Ok(())
    }

    /// Records the result of updating `part` (`services`, `policies`, or `machines` for routes). After an error the
    /// part's state in the kernel is unknown, so the next sync sets the part up again.
    fn record_result(&mut self, part: &'static str, result: Result<(), String>) {
        if result.is_err()
            && let Some(rules) = &mut self.rules
        {
            match part {
                "services" => rules.services = None,
                "policies" => rules.policies = None,
                _ => rules.routes = None,
            }
        }
        let services = self
            .rules
            .as_ref()
            .and_then(|rules| rules.services.as_ref());
        set_problem(
            &self.problems,
            "ports",
            services.and_then(|(_, taken_ports)| taken_ports.problem()),
        );
        // Routes that the kernel accepted may still not work.
        let routes = self.rules.as_ref().and_then(|rules| rules.routes.as_ref());
        let route_problem = || routes.filter(|_| part == "machines")?.problem();
        set_problem(&self.problems, part, result.err().or_else(route_problem));
    }
}
