//! [`Host`]: the machines and addresses of the cluster that runs the tenants.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use anyhow::Context;
use kagero_client::client::Client;
use kagero_resource::cache::addresses::{OFFER, Offer, Settings, Span};
use kagero_resource::cache::nodes::CONTACT;
use serde_json::Value;

use crate::{is_ready, items, text};

#[derive(Debug, Default)]
pub struct Host {
    nodes: Vec<Value>,
    /// The CIDRs of its pods and Services.
    pub ranges: BTreeSet<String>,
    /// Its addresses that move.
    pub moving: Settings,
}

impl Host {
    pub async fn read(client: &Client) -> anyhow::Result<Self> {
        let lists = futures::try_join!(
            client.get("/api/v1/nodes"),
            client.get("/apis/networking.k8s.io/v1/servicecidrs")
        );
        let (nodes, service_cidrs) = lists.context("reading the host's nodes and ranges")?;
        Ok(Self::new(
            items(&nodes["items"]),
            items(&service_cidrs["items"]),
        ))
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
    pub fn machines(&self, selector: &BTreeMap<String, String>) -> usize {
        let is_fit = |node: &&Value| {
            is_ready(node)
                && node["spec"]["unschedulable"] != true
                && node["status"]["allocatable"]["pods"] != "0"
                && items(&node["spec"]["taints"])
                    .iter()
                    .all(|it| it["effect"] == "PreferNoSchedule")
                && selector
                    .iter()
                    .all(|(key, value)| node["metadata"]["labels"][key] == *value)
        };
        let fit = self.nodes.iter().filter(is_fit);
        let machines = fit.map(|node| {
            addresses(node, "InternalIP")
                .next()
                .filter(|it| !it.is_loopback())
        });
        machines.collect::<BTreeSet<_>>().len()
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
