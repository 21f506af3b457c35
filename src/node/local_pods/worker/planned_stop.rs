//! Warns if a majority of the voters' machines will stop at the same time, for example after automatic upgrades.
//!
//! A member whose machine has a planned stop writes the time into its Node, and compares it with the voters' times. The
//! annotation is not the termination notice, because a leader of an earlier release drains a node for any notice. Events
//! expire after an hour, so the warning is written whenever it is missing: there is one for as long as it holds.

use std::rc::Rc;
use std::time::Duration;

use actix::Recipient;
use jiff::Timestamp;
use k8s_openapi::api::core::v1::Node;
use kagero_control::{EventSource, Level, event};
use kagero_interfaces::clock::Clock;
use kagero_interfaces::entropy::Entropy;
use kagero_protocol::messages::Submit;
use kagero_protocol::registration::{PLANNED_STOP, decode_registered_node};
use kagero_raft::PeerId;
use kagero_replica::raft::cluster_view::ClusterView;
use kagero_replica::replica::StoreHandle;
use kagero_resource::cache::nodes::announced_termination_of;
use kagero_resource::request::time;
use kagero_resource::{ObjectKey, Request, Verb, Writer};
use serde_json::json;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

/// Nobody can act on a shorter warning. Every eviction of a Spot machine has a shorter one.
const WARNING_TIME_MIN: Duration = Duration::from_secs(180);
/// Stops that are closer than this overlap: a machine needs up to this long to reboot and vote again.
const OVERLAP_SECONDS: u64 = 180;
/// A time that has moved by less than this is not written again.
const TOLERANCE_SECONDS: u64 = 10;
/// How often the times are compared while this machine has a planned stop.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The Event's name is this and the time in seconds, so that all members recognise it.
const EVENT_NAME_PREFIX: &str = "voters-stop-together.";
const WRITER: Writer = Writer {
    user: "system:kagero:planned-stop",
};

/// The task's dependencies.
pub struct PlannedStop {
    /// This node's name.
    pub node: String,
    /// When this machine will stop.
    pub deadline: watch::Receiver<Option<Instant>>,
    /// This node's view of its cluster.
    pub cluster_view: watch::Receiver<Option<ClusterView>>,
    /// Takes this node's writes.
    pub submit: Recipient<Submit>,
    /// Turns the deadline into a date.
    pub clock: Rc<dyn Clock>,
    /// For building the Event.
    pub entropy: Entropy,
}

impl PlannedStop {
    /// Runs until the node stops. Sleeps while no stop is planned.
    pub async fn run(mut self) {
        while self
            .deadline
            .wait_for(|deadline| time_to_act(*deadline).is_some())
            .await
            .is_ok()
        {
            loop {
                let time_left = time_to_act(*self.deadline.borrow());
                let own_time =
                    time_left.and_then(|left| self.clock.wall_time().checked_add(left).ok());
                match self.next_write(own_time) {
                    None if time_left.is_none() => break,
                    None => {}
                    Some(request) => {
                        if let Err(refused) = Submit::one(&self.submit, request).await {
                            tracing::debug!(%refused, "cannot write a planned stop; trying again");
                        }
                    }
                }
                sleep(CHECK_INTERVAL).await;
            }
        }
    }

    /// The correction of this node's annotation, or else the warning, if either is needed.
    fn next_write(&mut self, own_time: Option<Timestamp>) -> Option<Request> {
        let cluster_view = self.cluster_view.newest()?;
        let own_node = node_of(&cluster_view, cluster_view.soft_state.id)?;
        let is_written = match (planned_stop_of(&own_node), own_time) {
            (Some(old), Some(new)) => old.as_second().abs_diff(new.as_second()) < TOLERANCE_SECONDS,
            (old, new) => old == new,
        };
        if is_written {
            return own_time.and_then(|_| self.missing_warning(&cluster_view));
        }
        let patch =
            json!({ "metadata": { "annotations": { PLANNED_STOP: own_time.map(time::text) } } });
        Some(WRITER.patch::<Node>(&ObjectKey::new("", &*self.node), patch))
    }

    fn missing_warning(&mut self, cluster_view: &ClusterView) -> Option<Request> {
        let now = self.clock.wall_time();
        let (stop_time, names) = joint_stop(cluster_view, now)?;
        let prefix = format!("events/default/{EVENT_NAME_PREFIX}");
        let warnings = cluster_view.view.range(&prefix);
        let mut warned_seconds =
            warnings.filter_map(|(key, _)| key.strip_prefix(&prefix)?.parse::<i64>().ok());
        if warned_seconds.any(|second| second.abs_diff(stop_time.as_second()) < OVERLAP_SECONDS) {
            return None;
        }
        let message = format!(
            "The machines of {} will stop together at {}. They are a majority of the voters, so the cluster may be down \
             until they return. Give them times that are 15 minutes apart (`shutdown -r TIME`, or Automatic-Reboot-Time of \
             unattended-upgrades), or restart them one by one before then",
            names.join(", "),
            time::text(stop_time)
        );
        let meta = kagero_control::named("kube-system");
        let source = EventSource::core("kagero-node", "Namespace", &meta);
        let mut request = event(
            source,
            Level::Warning,
            "VotersStopTogether",
            &message,
            now,
            &mut self.entropy,
        );
        if let Verb::Create(object) = &mut request.verb {
            object["metadata"]["name"] =
                json!(format!("{EVENT_NAME_PREFIX}{}", stop_time.as_second()));
        }
        Some(request)
    }
}

/// The time until `deadline`, if it is long enough for an operator.
fn time_to_act(deadline: Option<Instant>) -> Option<Duration> {
    Some(deadline?.saturating_duration_since(Instant::now()))
        .filter(|left| *left >= WARNING_TIME_MIN)
}

/// The first time at which several voters stop and leave no quorum, and their names.
fn joint_stop(cluster_view: &ClusterView, now: Timestamp) -> Option<(Timestamp, Vec<String>)> {
    let voters = &cluster_view.soft_state.configuration.voters;
    let stops = voters.iter().filter_map(|id| {
        let node = node_of(cluster_view, *id)?;
        let announced = announced_termination_of(&node).map(|notice| notice.deadline);
        Some((
            announced.or_else(|| planned_stop_of(&node))?,
            node.metadata.name?,
        ))
    });
    let mut stops: Vec<(Timestamp, String)> = stops.filter(|(time, _)| *time > now).collect();
    stops.sort();
    stops.iter().enumerate().find_map(|(index, (first, _))| {
        let together = stops[index..]
            .iter()
            .filter(|(time, _)| time.as_second().abs_diff(first.as_second()) < OVERLAP_SECONDS);
        let mut names: Vec<String> = together.map(|(_, name)| name.clone()).collect();
        names.sort();
        (names.len() > 1 && 2 * names.len() >= voters.len()).then_some((*first, names))
    })
}

/// The Node of a member, unless a later process has taken it over.
fn node_of(cluster_view: &ClusterView, member: PeerId) -> Option<Node> {
    let record = cluster_view
        .view
        .get(&format!("nodes//{}", cluster_view.contact(member)?.name))?;
    let (node, id, _) = decode_registered_node(&record.value)?;
    (id == member).then_some(node)
}

fn planned_stop_of(node: &Node) -> Option<Timestamp> {
    node.metadata
        .annotations
        .as_ref()?
        .get(PLANNED_STOP)?
        .parse()
        .ok()
}
