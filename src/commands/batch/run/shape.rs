//! [`Shape`]: how many runners of which size fit the cluster.

use std::collections::BTreeMap;

use anyhow::{Context, ensure};
use kagero_client::client::Client;
use kagero_client::output::print_stderr;
use kagero_resource::schema::quantity::Quantity;
use serde_json::Value;

use super::job::{ARCHITECTURE_LABEL, LABEL};
use super::{items, text};
use crate::plan::{RUNNERS_MAX, Settings};
use crate::prepare::Prepared;

/// A CPU counts as free if applications have requested at most this much of it. Otherwise one small pod would keep
/// runners off a machine with one CPU.
const SHARED_MILLIS: u64 = 300;

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Shape {
    pub runners: usize,
    pub slots: usize,
    /// What each runner requests.
    pub cpu_millis: u64,
}

impl Shape {
    /// `free_millis` has the CPU that is not requested, for each node.
    fn fit(free_millis: &[u64], settings: &Settings, cases: usize) -> Self {
        let cpus = || {
            free_millis
                .iter()
                .map(|free| ((free + SHARED_MILLIS) / 1_000) as usize)
        };
        let divides_all = |slots: &usize| cpus().all(|count| count % slots == 0);
        let common = (1..=cpus().max().unwrap_or(1))
            .rev()
            .find(divides_all)
            .unwrap_or(1);
        let slots = settings
            .slots
            .map_or(common, |slots| slots.get().into())
            .min(cases.max(1));
        let fitting: usize = cpus().map(|count| count / slots).sum();
        let mut fractions: Vec<_> = free_millis
            .iter()
            .copied()
            .filter(|free| *free > 0)
            .collect();
        fractions.sort_unstable_by_key(|free| std::cmp::Reverse(*free));
        // Without a whole CPU on any node, as in `kagero dev`, the nodes with the largest fractions get a runner each.
        let default = match fitting {
            0 => (fractions.iter().sum::<u64>() + SHARED_MILLIS) as usize / 1_000 / slots,
            _ => fitting,
        };
        let runners = settings
            .runners
            .map_or(default.max(1), |runners| runners.get().into());
        let fraction = fractions.get(runners - 1).copied().filter(|_| slots == 1);
        let shares = free_millis
            .iter()
            .zip(cpus())
            .filter_map(|(free, count)| free.checked_div((count / slots) as u64));
        let whole = slots as u64 * 1_000;
        Self {
            runners: runners
                .min(cases.div_ceil(slots))
                .clamp(1, RUNNERS_MAX.into()),
            slots,
            cpu_millis: shares
                .min()
                .or(fraction)
                .unwrap_or(whole - SHARED_MILLIS)
                .min(whole),
        }
    }

    /// Also refuses a run that no node can serve.
    pub async fn for_cluster(client: &Client, prepared: &Prepared) -> anyhow::Result<Self> {
        let settings = &prepared.plan.settings;
        let pods_path = format!(
            "/api/v1/pods?labelSelector=!{LABEL}&fieldSelector=status.phase!%3DSucceeded,status.phase!%3DFailed"
        );
        let free_millis = match tokio::try_join!(
            client.get("/api/v1/nodes"),
            client.get(&pods_path)
        ) {
            Err(error) if error.code() == Some(403) => {
                if settings.runners.is_none() {
                    print_stderr(
                        "you may not list all nodes and pods, so the run gets one runner; --runners and --slots give it more",
                    );
                }
                Vec::new()
            }
            lists => {
                let (nodes, pods) = lists.context("asking for the nodes' free CPUs")?;
                free_millis(
                    &suitable(items(&nodes["items"]), prepared)?,
                    items(&pods["items"]),
                )
            }
        };
        Ok(Self::fit(
            &free_millis,
            settings,
            prepared.cases.count() as usize,
        ))
    }
}

/// A selector that matches no node may mean a pool without machines.
fn suitable<'a>(nodes: &'a [Value], prepared: &Prepared) -> anyhow::Result<Vec<&'a Value>> {
    let selector = prepared
        .plan
        .settings
        .node_selector
        .as_deref()
        .unwrap_or_default();
    let has = |node: &Value, key: &str, value: &str| node["metadata"]["labels"][key] == value;
    let is_selected = |node: &&Value| selector.iter().all(|(key, value)| has(node, key, value));
    let mut nodes: Vec<_> = nodes.iter().filter(is_selected).collect();
    let Some(&first) = nodes.first() else {
        return Ok(nodes);
    };
    if let Some(architecture) = prepared.bundle.architecture {
        nodes.retain(|node| has(node, ARCHITECTURE_LABEL, architecture));
        ensure!(
            !nodes.is_empty(),
            "the program is for {architecture}, but the nodes are {}: build it statically for them. If an empty pool has such machines, add --node-selector {ARCHITECTURE_LABEL}={architecture}",
            text(&first["metadata"]["labels"][ARCHITECTURE_LABEL])
        );
    }
    if prepared.plan.image.is_some() {
        nodes.retain(|node| {
            !text(&node["status"]["nodeInfo"]["containerRuntimeVersion"]).starts_with("process:")
        });
        ensure!(
            !nodes.is_empty(),
            "--image needs containers, but the nodes have --runtime process: start them as root, or with Docker"
        );
    }
    let repels = |taint: &Value| taint["effect"] != "PreferNoSchedule";
    nodes.retain(|node| {
        node["spec"]["unschedulable"] != true
            && node["status"]["allocatable"]["pods"] != "0"
            && !items(&node["spec"]["taints"]).iter().any(repels)
    });
    Ok(nodes)
}

fn free_millis(nodes: &[&Value], pods: &[Value]) -> Vec<u64> {
    let millis =
        |resources: &Value| Quantity::parse(text(&resources["cpu"])).map_or(0, Quantity::millis);
    let mut requested = BTreeMap::<&str, u64>::new();
    for spec in pods.iter().map(|pod| &pod["spec"]) {
        let request = |holder: &Value| millis(&holder["resources"]["requests"]);
        let is_sidecar = |container: &&Value| container["restartPolicy"] == "Always";
        let first = items(&spec["initContainers"]).iter();
        let together = items(&spec["containers"])
            .iter()
            .chain(first.clone().filter(is_sidecar))
            .map(request)
            .sum();
        *requested.entry(text(&spec["nodeName"])).or_default() +=
            first.chain([spec]).map(request).fold(together, u64::max);
    }
    let free = |node: &&Value| {
        let taken = requested.get(text(&node["metadata"]["name"]));
        millis(&node["status"]["allocatable"]).saturating_sub(*taken.unwrap_or(&0))
    };
    nodes.iter().map(free).collect()
}

#[cfg(test)]
mod tests {
    use std::num::NonZeroU16;

    use super::*;

    #[test]
    fn the_defaults_give_each_free_cpu_one_case() {
        let fit = |free: &[u64], runners, slots, cases| {
            let settings = Settings {
                runners: NonZeroU16::new(runners),
                slots: NonZeroU16::new(slots),
                ..Settings::default()
            };
            let shape = Shape::fit(free, &settings, cases);
            (shape.runners, shape.slots, shape.cpu_millis)
        };
        assert_eq!(fit(&[2000, 2000, 4000], 0, 0, 999), (4, 2, 2000));
        assert_eq!(fit(&[900, 1000, 200], 0, 0, 999), (2, 1, 900));
        assert_eq!(fit(&[1500, 3800], 0, 0, 999), (5, 1, 950));
        assert_eq!(fit(&[2000, 2000], 100, 0, 5), (3, 2, 2000));
        assert_eq!(fit(&[2000], 100, 16, 9999), (100, 16, 15_700));
        assert_eq!(fit(&[668, 668, 500], 0, 0, 999), (2, 1, 668));
        assert_eq!(fit(&[400], 0, 0, 999), (1, 1, 400));
        assert_eq!(fit(&[400], 9, 0, 999), (9, 1, 700));
        assert_eq!(fit(&[], 0, 0, 999), (1, 1, 700));
    }
}
