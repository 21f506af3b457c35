//! [`Host`]: the machines and addresses of the cluster that runs the tenants.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use anyhow::Context;
use k8s_openapi::api::core::v1::{Pod, PodSpec, Taint, Toleration};
use kagero_apply::Api;
use kagero_resource::cache::addresses::{OFFER, Offer, Settings, Span};
use kagero_resource::cache::nodes::CONTACT;
use kagero_resource::cache::taints::tolerations;
use serde_json::{Value, json};

use crate::objects::{NODES, Objects, SERVICE_CIDRS};
use crate::{is_ready, items, name_of, text};

#[derive(Debug, Default)]
pub struct Host {
    nodes: Vec<Value>,
    /// The CIDRs of its pods and Services.
    pub ranges: BTreeSet<String>,
    /// Its addresses that move.
    pub moving: Settings,
}

impl Host {
    pub async fn read(api: &dyn Api) -> anyhow::Result<Self> {
        let cluster = Objects::of_cluster(api);
        let lists = futures::try_join!(cluster.list(NODES), cluster.list(SERVICE_CIDRS));
        let (nodes, service_cidrs) = lists.context("reading the host's nodes and ranges")?;
        Ok(Self::new(&nodes, &service_cidrs))
    }

    pub fn new(nodes: &[Value], service_cidrs: &[Value]) -> Self {
        let mut host = Self {
            nodes: nodes.to_vec(),
            ..Self::default()
        };
        for node in nodes {
            let annotation = |key: &str| text(&node["metadata"]["annotations"][key]);
            let contact: Value = serde_json::from_str(annotation(CONTACT)).unwrap_or_default();
            let pod_ranges = text(&contact["podCidr"]).split_terminator(',');
            host.ranges.extend(pod_ranges.map(str::to_owned));
            // As for the leader, only the addresses of nodes with the secret count.
            if contact["token"].is_null()
                && let Ok(offer) = serde_json::from_str::<Offer>(annotation(OFFER))
            {
                host.moving.include(&offer.settings);
            }
        }
        let service_ranges = service_cidrs
            .iter()
            .flat_map(|it| items(&it["spec"]["cidrs"]));
        host.ranges
            .extend(service_ranges.map(|it| text(it).to_owned()));
        host
    }

    /// How many machines can take a new member. Nodes with one address share a machine.
    pub fn machines(
        &self,
        selector: &BTreeMap<String, String>,
        tolerations: &[Toleration],
    ) -> usize {
        let pod = json!({"spec": {"nodeSelector": selector, "tolerations": tolerations}});
        let is_fit = |node: &&Value| is_ready(node) && Self::check_takes(node, &pod).is_ok();
        let fit = self.nodes.iter().filter(is_fit);
        let machines = fit.map(|node| {
            addresses(node, "InternalIP")
                .next()
                .filter(|it| !it.is_loopback())
        });
        machines.collect::<BTreeSet<_>>().len()
    }

    pub fn node(&self, name: &str) -> Option<&Value> {
        self.nodes.iter().find(|it| name_of(it) == name)
    }

    /// Says why the node would not take the pod, apart from room.
    pub fn check_takes(node: &Value, pod: &Value) -> Result<(), String> {
        let name = name_of(node);
        if node["spec"]["unschedulable"] == true || node["status"]["allocatable"]["pods"] == "0" {
            return Err(format!("its node {name} takes no new pods; uncordon it"));
        }
        let mut selector = pod["spec"]["nodeSelector"]
            .as_object()
            .into_iter()
            .flatten();
        if let Some((key, value)) =
            selector.find(|(key, value)| node["metadata"]["labels"][key] != **value)
        {
            return Err(format!(
                "its disk is on node {name}, which lacks the label {key}={}; add it, or also --replace the member",
                text(value)
            ));
        }
        let spec = PodSpec {
            tolerations: serde_json::from_value(pod["spec"]["tolerations"].clone()).ok(),
            ..PodSpec::default()
        };
        let pod = Pod {
            spec: Some(spec),
            ..Pod::default()
        };
        let mut taints = items(&node["spec"]["taints"])
            .iter()
            .filter_map(|it| serde_json::from_value::<Taint>(it.clone()).ok());
        match taints
            .find(|it| it.effect != "PreferNoSchedule" && tolerations(&pod, it).next().is_none())
        {
            Some(taint) => Err(format!(
                "its node {name} has the taint {}; use --tolerate",
                taint.key
            )),
            None => Ok(()),
        }
    }

    pub fn runs_only_processes(&self) -> bool {
        let is_process = |node: &Value| {
            text(&node["status"]["nodeInfo"]["containerRuntimeVersion"]).starts_with("process")
        };
        !self.nodes.is_empty() && self.nodes.iter().all(is_process)
    }

    /// The ready nodes' addresses of this type.
    pub fn addresses(&self, kind: &'static str) -> impl Iterator<Item = IpAddr> {
        let ready = self.nodes.iter().filter(|node| is_ready(node));
        ready.flat_map(move |node| addresses(node, kind))
    }

    /// A node's address, like the `hostIP` of pods. `None` if pods cannot reach the nodes' addresses, as in `kagero dev`.
    pub fn node_address(&self) -> Option<IpAddr> {
        let first = self
            .nodes
            .iter()
            .find_map(|node| addresses(node, "InternalIP").next());
        first.filter(|it| !it.is_loopback() && !it.is_unspecified())
    }

    /// The range or the address of the host that overlaps `span`.
    pub fn overlap(&self, span: Span) -> Option<String> {
        let machines = self
            .addresses("InternalIP")
            .map(|it| (it.to_string(), Span::from(it)));
        let ranges = self
            .ranges
            .iter()
            .filter_map(|it| Some((it.clone(), it.parse().ok()?)));
        let mut used = ranges.chain(machines);
        used.find(|it| span.intersection(it.1).is_some())
            .map(|it| it.0)
    }
}

fn addresses(node: &Value, kind: &'static str) -> impl Iterator<Item = IpAddr> {
    let all = items(&node["status"]["addresses"]).iter();
    all.filter(move |it| it["type"] == kind)
        .filter_map(|it| text(&it["address"]).parse().ok())
}
