//! [`Gate`] gathers on a member what the gate for planned restarts judges by.

use actix::Recipient;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use kagero_interfaces::worker_threads::WorkerThreads;
use kagero_protocol::departure::{Step, step_of_members};
use kagero_protocol::errors::stopping;
use kagero_protocol::gate::{self, Budget, Facts, Farewell, Process, Stop};
use kagero_protocol::messages::{Consistency, DescribeCluster, GetView};
use kagero_protocol::registration::registered_nodes;
use kagero_resource::Status;
use kagero_resource::cache::Cached;
use kagero_resource::cache::pods::node_name;
use kagero_store::View;
use memchr::memmem;
use serde::de::DeserializeOwned;

/// A member's way to ask the gate.
pub struct Gate {
    /// Gives the leader's account of the members.
    pub cluster: Recipient<DescribeCluster>,
    /// Gives the objects.
    pub get_view: Recipient<GetView>,
    /// Decode the objects, which may be thousands.
    pub workers: WorkerThreads,
}

impl Gate {
    /// Succeeds if the cluster can spare the node `name` now.
    pub async fn ask(&self, name: &str, stop: Stop) -> Result<(), Status> {
        gate::ask(name, async || self.facts(name.to_owned(), stop).await).await
    }

    /// The first step that the members still owe the departure of the node `name`.
    pub async fn step_of_members(&self, name: &str) -> Result<Option<Step>, Status> {
        let facts = self.facts(name.to_owned(), Stop::Process).await?;
        Ok(step_of_members(&facts, name))
    }

    async fn facts(&self, name: String, stop: Stop) -> Result<Facts, Status> {
        let view = GetView(Consistency::Linearizable)
            .to(&self.get_view)
            .await?;
        let status = self.cluster.send(DescribeCluster).await;
        let status = status.map_err(|_| stopping())??;
        let gather = move || -> Result<Facts, Status> {
            let nodes = registered_nodes(&view).filter_map(|(node, ..)| {
                let (name, mut process) = Process::of(&node)?;
                // Only a command can tell release 51897ac5 from `local-snapshots: false`, by asking that node's API.
                process.farewell = process.farewell.max(Farewell::HandsOver);
                Some((name, process))
            });
            Ok(Facts {
                status,
                nodes: nodes.collect(),
                budgets: match stop {
                    Stop::Process => Vec::new(),
                    Stop::Machine => budgets(&view, &name)?,
                },
            })
        };
        self.workers.compute(gather).await?
    }
}

fn budgets(view: &View, node: &str) -> Result<Vec<Budget>, Status> {
    let mut pods: Vec<Pod> = containing(view, &format!("\"{node}\""))?;
    pods.retain(|pod| node_name(pod) == Some(node));
    let all: Vec<PodDisruptionBudget> = containing(view, "")?;
    Ok(all.iter().filter_map(|it| Budget::of(it, &pods)).collect())
}

/// Decodes the objects of a kind whose JSON has this text.
fn containing<T: Cached + DeserializeOwned>(view: &View, text: &str) -> Result<Vec<T>, Status> {
    let (prefix, finder) = (format!("{}/", T::KIND_PREFIX), memmem::Finder::new(text));
    view.range(&prefix)
        .filter(|(_, record)| finder.find(&record.value).is_some())
        .map(|(key, record)| {
            serde_json::from_slice(&record.value)
                .map_err(|error| Status::internal(format!("{key} cannot be read: {error}")))
        })
        .collect()
}
