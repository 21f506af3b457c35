//! Finds the data that pods keep on a machine outside Kagero's folders. No backup has it. This file does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::{HostPathVolumeSource, Node, PersistentVolume, Pod, PodSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kagero_records::problems::Object;
use kagero_resource::cache::pods::node_name;
use kagero_resource::cache::storage::{
    LOCAL_PATH, claims_of, folder_node, is_usable_on, volume_phase,
};
use kagero_resource::cache::{controller_of, hide_managed_fields};
use kagero_resource::limits::without_middle;
use kagero_store::View;
use memchr::memmem::{self, Finder};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::{CLAIM_KIND, metadata_of};
use crate::moves::read_object;

/// What is at or below these paths is made anew on each machine.
const SYSTEM_PATHS: [&str; 9] = [
    "/dev",
    "/etc/localtime",
    "/etc/timezone",
    "/lib/modules",
    "/proc",
    "/run",
    "/sys",
    "/var/lib/kubelet",
    "/var/run",
];
/// Paths are users' texts. With this bound, the list of risks fits a frame.
const PATH_BYTES_MAX: usize = 200;
/// With this bound, all paths that a node watches fit its annotations.
const EXACT_PATH_BYTES_MAX: usize = 800;

/// A path of a machine, and who keeps data there.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct HostData {
    /// A claim, or else a workload or a pod.
    pub(super) object: Object,
    /// It has no control characters.
    pub(super) path: String,
    /// The path as the pod has it, if that differs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    exact_path: Option<String>,
}

impl HostData {
    fn new(object: Object, exact: &str) -> Self {
        let path = without_middle(exact.replace(char::is_control, " "), PATH_BYTES_MAX);
        let differs = path != exact && exact.len() <= EXACT_PATH_BYTES_MAX;
        Self {
            object,
            path,
            exact_path: differs.then(|| exact.to_owned()),
        }
    }

    /// The path for a node to look at.
    pub(super) fn exact_path(&self) -> &str {
        self.exact_path.as_ref().unwrap_or(&self.path)
    }

    pub(super) fn is_of_claim(&self) -> bool {
        self.object.kind == CLAIM_KIND
    }

    /// Whether each machine has its own, which no pod on another machine misses.
    pub(super) fn is_on_each_machine(&self) -> bool {
        self.object.kind == "DaemonSet"
    }
}

/// Data, each with the nodes that have it as far as one state tells.
pub(super) type Found = BTreeMap<HostData, BTreeSet<String>>;

/// Whether the PersistentVolume with this JSON may be a path that is none of Kagero's folders.
pub(super) fn may_be_on_host(volume: &[u8]) -> bool {
    let has = |text: &str| memmem::find(volume, text.as_bytes()).is_some();
    has("\"hostPath\"") || !has(LOCAL_PATH)
}

/// All such data. Decodes only the objects that may have some.
pub(super) fn find(view: &View) -> Found {
    let [host_path, claim] = ["\"hostPath\"", "\"claimName\""].map(Finder::new);
    let has = |finder: &Finder<'_>, json: &[u8]| finder.find(json).is_some();
    let volumes: BTreeMap<_, _> = decoded(view, "persistentvolumes/", may_be_on_host)
        .filter_map(|volume: PersistentVolume| {
            let data = of_volume(&volume)?;
            Some((data.object.clone(), (data, volume)))
        })
        .collect();
    let mut found = Found::new();
    let may_have = |json: &[u8]| has(&host_path, json) || !volumes.is_empty() && has(&claim, json);
    for pod in decoded::<Pod>(view, "pods/", may_have) {
        let namespace = pod.metadata.namespace.as_deref().unwrap_or_default();
        let in_claims = claims_of(&pod).filter_map(|used| {
            let (data, _) = volumes.get(&Object::new(CLAIM_KIND, namespace, &used.claim))?;
            Some(data.clone())
        });
        let own = written_paths(pod.spec.as_ref())
            .map(|path| HostData::new(owner(view, &pod.metadata), path));
        for data in in_claims.chain(own) {
            let nodes = found.entry(data).or_default();
            nodes.extend(node_name(&pod).map(str::to_owned));
        }
    }
    for (data, volume) in volumes.into_values() {
        let nodes = found.entry(data).or_default();
        let is_tied = volume.spec.iter().any(|spec| spec.node_affinity.is_some());
        if nodes.is_empty() && is_tied {
            let usable = decoded(view, "nodes/", |_| true);
            let usable = usable.filter(|node: &Node| is_usable_on(&volume, node));
            nodes.extend(usable.filter_map(|node| node.metadata.name));
        }
    }
    found
}

/// Whether a claim or a pod has the data, or a workload's next pod will.
pub(super) fn is_used(view: &View, found: &Found, data: &HostData) -> bool {
    found.contains_key(data)
        || written_paths(template(view, &data.object).as_ref())
            .any(|path| HostData::new(data.object.clone(), path) == *data)
}

/// The spec of a workload's pods.
fn template(view: &View, workload: &Object) -> Option<PodSpec> {
    let (resource, inside) = match &*workload.kind {
        "CronJob" => ("cronjobs.batch", "/spec/jobTemplate"),
        "Deployment" => ("deployments.apps", ""),
        "Job" => ("jobs.batch", ""),
        "ReplicaSet" => ("replicasets.apps", ""),
        "ReplicationController" => ("replicationcontrollers", ""),
        "StatefulSet" => ("statefulsets.apps", ""),
        _ => return None,
    };
    let key = format!("{resource}/{}/{}", workload.namespace, workload.name);
    let object: Value = read_object(view, &key)?;
    PodSpec::deserialize(object.pointer(&format!("{inside}/spec/template/spec"))?).ok()
}

fn decoded<'a, T: DeserializeOwned>(
    view: &'a View,
    prefix: &'a str,
    is_wanted: impl Fn(&[u8]) -> bool + 'a,
) -> impl Iterator<Item = T> + 'a {
    let stored = view.range(prefix).map(|(_, stored)| &stored.value[..]);
    let wanted = stored.filter(move |json| is_wanted(json));
    wanted.filter_map(|json| serde_json::from_slice(&hide_managed_fields(json)).ok())
}

fn of_volume(volume: &PersistentVolume) -> Option<HostData> {
    let is_concerned = volume_phase(volume) == "Bound" && folder_node(volume).is_none();
    let spec = volume.spec.as_ref().filter(|_| is_concerned)?;
    let path = match &spec.host_path {
        Some(source) => data_path(source)?,
        None => &spec.local.as_ref()?.path,
    };
    let claim = spec.claim_ref.as_ref()?;
    let (namespace, name) = (claim.namespace.as_deref()?, claim.name.as_deref()?);
    let claim = Object::new(CLAIM_KIND, namespace, name);
    Some(HostData::new(claim, path))
}

/// `None` for what holds no data.
fn data_path(source: &HostPathVolumeSource) -> Option<&str> {
    let is_inside = |outer: &&str| std::path::Path::new(&source.path).starts_with(outer);
    let is_special = matches!(source.type_.as_deref(), Some("Socket" | "CharDevice"));
    let is_disk = source.type_.as_deref() == Some("BlockDevice");
    (is_disk || !is_special && !SYSTEM_PATHS.iter().any(is_inside)).then_some(&source.path)
}

fn written_paths(pod: Option<&PodSpec>) -> impl Iterator<Item = &str> {
    pod.into_iter().flat_map(|spec| {
        spec.volumes.iter().flatten().filter_map(move |volume| {
            let containers = spec.init_containers.iter().flatten();
            let mut mounts = containers
                .chain(&spec.containers)
                .flat_map(|container| container.volume_mounts.iter().flatten());
            let path = data_path(volume.host_path.as_ref()?)?;
            let is_written = mounts.any(|it| it.name == volume.name && it.read_only != Some(true));
            is_written.then_some(path)
        })
    })
}

/// What outlives the pod: its built-in workload, or else the pod itself.
fn owner(view: &View, pod: &ObjectMeta) -> Object {
    let namespace = pod.namespace.as_deref().unwrap_or_default();
    let object = |kind: &str, name: &str| Object::new(kind, namespace, name);
    let above = |resource: &str, name: &str, kind: &str| {
        let meta = metadata_of(view.get(&format!("{resource}/{namespace}/{name}"))?)?;
        let owner = controller_of(&meta).filter(|owner| owner.kind == kind)?;
        Some(object(kind, &owner.name))
    };
    match controller_of(pod).map(|owner| (&*owner.kind, &*owner.name)) {
        Some((kind @ "ReplicaSet", name)) => {
            above("replicasets.apps", name, "Deployment").unwrap_or_else(|| object(kind, name))
        }
        Some((kind @ "Job", name)) => {
            above("jobs.batch", name, "CronJob").unwrap_or_else(|| object(kind, name))
        }
        Some((kind @ ("StatefulSet" | "DaemonSet" | "ReplicationController"), name)) => {
            object(kind, name)
        }
        _ => object("Pod", pod.name.as_deref().unwrap_or_default()),
    }
}
