//! [`IngressServer`] follows the cluster's state, keeps this node's proxies up to date, and reports what it cannot serve.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::Node;
use kagero_control::{EventSource, Level, event};
use kagero_ingress::Settings;
use kagero_interfaces::timers;
use kagero_protocol::messages::Submit;
use kagero_protocol::registration::registered_nodes;
use kagero_replica::replica::{Replica, StateUpdate, StoreHandle};
use kagero_resource::cache::ingresses::{serves_ingresses, serves_own_addresses};
use kagero_resource::cache::nodes::{INCARNATION, termination_notice_of};
use kagero_resource::cache::ports::Holder;
use kagero_resource::cache::storage::annotation;
use kagero_store::{Revision, View};
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep};

use super::doors::Door;
use super::own_node::{Serving, correction, host_of, read_node};
use super::proxies::Proxies;
use super::rivals::Rivals;
use super::routes::Problem;
use super::sites::Sites;
use super::sources::{Built, INGRESSES_PREFIX, Sources};
use super::troubles::Troubles;
use super::{COMPONENT, Dependencies, IngressOptions, RETRY_INTERVAL, problems};

/// How long a port may be busy before an Event reports it. The delay gives another node on this machine, which may hold
/// the port, time to announce that it serves Ingresses.
const PORT_BUSY_REPORT_DELAY: Duration = Duration::from_secs(10);
/// The longest pause between two rebuilds of the routing table.
const REBUILD_DELAY_MAX: Duration = Duration::from_secs(1);
/// How long a process that stops waits for requests in flight. Its ports are closed meanwhile, so it must not be long.
const STOP_GRACE: Duration = Duration::from_secs(3);
/// How many Events one rebuild causes at most. There may be thousands of problems.
const EVENTS_MAX: usize = 100;
const PORT_TAKEN: &str = "IngressPortTaken";

/// Serves Ingresses on one node.
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent")]
pub(super) struct IngressServer {
    deps: Dependencies,
    /// The objects from which the proxies' states are built. The thread that builds them holds the lock.
    sources: Arc<Mutex<Sources>>,
    /// Whether the cluster has an Ingress. Without one, no other objects are followed.
    has_ingresses: bool,
    rivals: Rivals,
    /// The rival that has the ports.
    holder: Option<Holder>,
    proxies: Proxies,
    serving: Serving,
    /// Where the node listens while it serves, for its Node.
    listeners: String,
    /// While the ports cannot be bound: since when, and whether an Event has reported the problem.
    ports_busy: Option<(Instant, bool)>,
    /// The metadata of this node's Node at `node_revision`.
    node: Node,
    node_revision: Revision,
    /// Whether the last check of the Node's annotations has led to a write.
    is_annotation_pending: bool,
    /// Whether this node led at the last rebuild. Only the leader reports problems, because all nodes see the same.
    is_leader: bool,
    /// The current problems that have had an Event, each with the UID of its Ingress.
    reported: BTreeSet<(Problem, Option<String>)>,
    /// The pod that an Event of the Node has named as the holder.
    reported_pod: Option<Holder>,
    /// The UID of the last pod that an Event has told that this server has its port.
    refused_pod: Option<String>,
    /// If false, the server opens no port, and only reports problems.
    pub(super) may_listen: bool,
    /// Gets the current problems.
    pub(super) troubles: Troubles,
    /// The sites in the proxies' states.
    pub(super) sites: Rc<RefCell<Arc<Sites>>>,
}

impl IngressServer {
    /// Creates a server. It does nothing until [`Self::run`] is called.
    pub(super) fn new(
        options: IngressOptions,
        settings: Settings,
        sources: Sources,
        deps: Dependencies,
    ) -> Self {
        Self {
            deps,
            sources: Arc::new(Mutex::new(sources)),
            has_ingresses: false,
            rivals: Rivals::new([options.http[0].port(), options.https[0].port()]),
            holder: None,
            listeners: format!("{},{}", options.http[0], options.https[0]),
            proxies: Proxies::new(options, settings),
            serving: Serving::default(),
            ports_busy: None,
            node: Node::default(),
            node_revision: 0,
            is_annotation_pending: false,
            is_leader: false,
            reported: BTreeSet::new(),
            reported_pod: None,
            refused_pod: None,
            may_listen: true,
            troubles: Troubles::default(),
            sites: Rc::default(),
        }
    }

    /// Serves until the node stops, or `stop` changes.
    pub(super) async fn run(mut self, mut stop: watch::Receiver<()>) {
        tokio::select! {
            () = self.follow() => {}
            Ok(()) = stop.changed() => {}
        }
        self.proxies.stop(STOP_GRACE).await;
    }

    async fn follow(&mut self) {
        let mut replica = Replica::new(self.deps.cluster_view.clone(), self.deps.workers.clone())
            .with_topic(self.deps.topic_view.clone());
        let mut retry = interval_at(timers::deadline(RETRY_INTERVAL), RETRY_INTERVAL);
        retry.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut view = View::default();
        loop {
            let needs_retry = self.is_annotation_pending
                || self.ports_busy.is_some()
                || self.rivals.waits_for_successor();
            let (is_outdated, must_check_node) = tokio::select! {
                state_update = replica.next() => {
                    let Some(state_update) = state_update else { return };
                    view = state_update.view.clone();
                    (self.apply_changes(state_update).await, self.read_own_node(&view))
                }
                _ = retry.tick(), if needs_retry => (self.ports_busy.is_some(), true),
            };
            if !needs_retry {
                retry.reset();
            }
            let (holder, is_leader) = (
                self.rivals.holder(&self.node.metadata),
                self.deps.cluster_view.is_leading(),
            );
            if is_outdated || holder != self.holder || is_leader != self.is_leader {
                (self.holder, self.is_leader) = (holder, is_leader);
                let started_at = Instant::now();
                self.rebuild(&view).await;
                self.annotate_node();
                // Pause for as long as the rebuild took, so that rebuilding uses at most half of a processor's time.
                sleep(started_at.elapsed().min(REBUILD_DELAY_MAX)).await;
            } else if must_check_node {
                self.annotate_node();
            }
            self.warn_late_pod();
        }
    }

    /// Tells a pod that wants a port of this server how to get it. A worker may write only the Node's Event.
    fn warn_late_pod(&mut self) {
        let has_ports = self.serving.at_node || self.serving.at_own_addresses;
        if let Some((key, pod)) = self.rivals.pods.by_key.first_key_value()
            && has_ports
            && pod.uid != self.refused_pod
        {
            let message = format!(
                "Kagero's own Ingress has a host port of the pod {key}. It frees the port when every Ingress names the \
                 class of another controller, or with `--ingress off`"
            );
            for (kind, meta) in [("Pod", pod), ("Node", &self.node.metadata)] {
                self.write_event(
                    EventSource::core(COMPONENT, kind, meta),
                    PORT_TAKEN,
                    &message,
                );
            }
            self.refused_pod.clone_from(&pod.uid);
        }
    }

    /// Returns whether the proxies' states must be built again.
    async fn apply_changes(&mut self, state_update: StateUpdate) -> bool {
        let has_ingresses = state_update.view.range(INGRESSES_PREFIX).next().is_some();
        let state_update = match std::mem::replace(&mut self.has_ingresses, has_ingresses) {
            true => state_update,
            false if has_ingresses => state_update.as_full_update(),
            false => return false,
        };
        self.rivals
            .update(&state_update, &self.deps.node_name)
            .await;
        self.sources.lock().await.apply_changes(&state_update).await
    }

    /// Returns whether the Node has changed.
    fn read_own_node(&mut self, view: &View) -> bool {
        let key = format!("nodes//{}", self.deps.node_name);
        let revision = view.get(&key).map_or(0, |record| record.mod_revision);
        let has_changed = std::mem::replace(&mut self.node_revision, revision) != revision;
        if has_changed {
            self.node = read_node(view, &self.deps.node_name).unwrap_or_default();
            self.proxies
                .set_draining(termination_notice_of(&self.node).is_some());
        }
        has_changed
    }

    async fn build(&self, view: &View) -> Result<Built, String> {
        if !self.has_ingresses {
            return Ok(Built::default());
        }
        let (mut sources, view) = (self.sources.clone().lock_owned().await, view.clone());
        #[expect(
            clippy::disallowed_methods,
            reason = "no simulation has an Ingress, and users' Ingresses may need seconds"
        )]
        let built = tokio::task::spawn_blocking(move || sources.build(&view)).await;
        built
            .map_err(|error| error.to_string())?
            .map_err(|error| error.to_string())
    }

    /// Gives the proxies the newest states, and starts or stops them.
    async fn rebuild(&mut self, view: &View) {
        let mut built = match self.build(view).await {
            Ok(built) => built,
            Err(error) => {
                return tracing::error!(
                    error,
                    "Ingresses cannot be read; the previous routes stay in use"
                );
            }
        };
        self.give_way(&mut built);
        if !self.may_listen {
            return self.report(built.problems).await;
        }
        let result = self.proxies.serve(built.states).await;
        self.sites.replace(built.sites);
        self.serving = Serving {
            at_node: self.proxies.serves_at_node(),
            at_own_addresses: built.wants_own_addresses && result.is_ok(),
        };
        match result {
            Ok(()) => self.ports_busy = None,
            Err(reason) => self.on_ports_busy(&reason, view),
        }
        self.report(built.problems).await;
    }

    /// Removes the doors at which a rival has the ports.
    fn give_way(&mut self, built: &mut Built) {
        let reported_pod = self.reported_pod.take();
        let is_wanted = built.wants_own_addresses || !built.states.is_empty();
        let Some(holder) = self.holder.as_ref().filter(|_| is_wanted) else {
            return;
        };
        let message = self.rivals.explain(holder);
        built.states.remove(&Door::Nodes);
        let losers = built.at_nodes.iter();
        built
            .problems
            .extend(losers.map(|key| problems::of(key, PORT_TAKEN, message.clone())));
        if let Holder::Pod(_) = holder {
            built.states.clear();
            built.wants_own_addresses = false;
            self.reported_pod = Some(holder.clone());
            if self.reported_pod != reported_pod {
                self.warn_about_ports(&message);
            }
        }
    }

    /// Reports that the ports cannot be bound, unless another node on this machine serves Ingresses. The report is made
    /// only once, after [`PORT_BUSY_REPORT_DELAY`].
    fn on_ports_busy(&mut self, reason: &str, view: &View) {
        if self.ports_busy.is_some_and(|(_, is_reported)| is_reported) {
            return;
        }
        let host = host_of(&self.node);
        let serves =
            |node: &Node| serves_ingresses(&node.metadata) || serves_own_addresses(&node.metadata);
        if registered_nodes(view).any(|(node, _, _)| serves(&node) && host_of(&node) == host) {
            // If that node exits, its successor has the whole delay to bind the ports and to announce that.
            self.ports_busy = Some((Instant::now(), false));
            return;
        }
        let (since, is_reported) = self.ports_busy.get_or_insert((Instant::now(), false));
        if since.elapsed() >= PORT_BUSY_REPORT_DELAY {
            *is_reported = true;
            self.warn_about_ports(&format!(
                "Ingresses are not served on this node: cannot listen at {reason}. Kagero takes the ports as soon as it \
                 can; `--ingress` sets other ports, or `off`"
            ));
        }
    }

    fn warn_about_ports(&self, message: &str) {
        tracing::warn!("cannot serve Ingresses: {message}");
        if self.node.metadata.name.is_some() {
            let source = EventSource::core(COMPONENT, "Node", &self.node.metadata);
            self.write_event(source, PORT_TAKEN, message);
        }
    }

    /// Records in the Node where this process serves. A lost write is repeated after [`RETRY_INTERVAL`].
    fn annotate_node(&mut self) {
        // The Node names another process if that has taken over the name, or if this one is not registered yet.
        let id = self.deps.incarnation.to_string();
        let is_own = annotation(&self.node.metadata, INCARNATION) == Some(id.as_str());
        let write = correction(&self.node, self.serving, &self.listeners).filter(|_| is_own);
        self.is_annotation_pending = write.is_some();
        if let Some(write) = write {
            self.deps.submit.do_send(Submit(vec![write]));
        }
    }

    /// Writes an Event for each problem that has not had one.
    async fn report(&mut self, problems: BTreeSet<Problem>) {
        self.troubles.set_problems(&problems);
        let sources = self.sources.lock().await;
        let (earlier, mut count) = (std::mem::take(&mut self.reported), 0);
        for problem in problems {
            let Some(ingress) = sources.ingress(&problem.ingress).filter(|_| self.is_leader) else {
                continue;
            };
            let entry = (problem, ingress.metadata.uid.clone());
            if !earlier.contains(&entry) {
                count += 1;
                if count > EVENTS_MAX {
                    continue;
                }
                let (problem, _) = &entry;
                tracing::warn!(ingress = %problem.ingress, "{}", problem.message);
                let source = EventSource {
                    component: COMPONENT,
                    api_version: "networking.k8s.io/v1",
                    kind: "Ingress",
                    meta: &ingress.metadata,
                };
                self.write_event(source, problem.reason, &problem.message);
            }
            self.reported.insert(entry);
        }
    }

    /// A lost Event is not repeated.
    fn write_event(&self, source: EventSource<'_>, reason: &str, message: &str) {
        let (now, mut entropy) = (self.deps.clock.wall_time(), self.deps.entropy.clone());
        let event = event(source, Level::Warning, reason, message, now, &mut entropy);
        self.deps.submit.do_send(Submit(vec![event]));
    }
}
