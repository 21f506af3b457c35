//! [`Indexed`]: what the cache does for only some kinds when an object changes.

use std::sync::Arc;

use k8s_openapi::api::apps::v1::{Deployment, ReplicaSet};
use k8s_openapi::api::core::v1::{Node, Pod, PodTemplateSpec};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kagero_store::Record;

use super::{
    Cache, Cached, ObjectKey, SERVICE_NAME_LABEL, decode, nodes, pod_decoding, pods, ports,
};

/// Gives access to the parts of an object that the cache indexes. Most kinds have no such parts.
pub(super) trait Indexed: Cached {
    /// Decodes the new version of the object at `key`.
    fn decode_in(_: &Cache, _key: &ObjectKey, record: &Record) -> Result<Self, serde_json::Error> {
        decode(record)
    }

    /// Updates the indexes that only this kind has, from an object's old and new version.
    fn update_indexes(_: &mut Cache, _: &Arc<ObjectKey>, _versions: [Option<&Self>; 2]) {}

    /// The object itself, if it is a pod.
    fn as_pod(&self) -> Option<&Pod> {
        None
    }

    /// The pod template, if the object is a Deployment or a ReplicaSet.
    fn template(&self) -> Option<&PodTemplateSpec> {
        None
    }
}

impl Indexed for ReplicaSet {
    fn update_indexes(cache: &mut Cache, key: &Arc<ObjectKey>, versions: [Option<&Self>; 2]) {
        let values = versions.map(|set| {
            let labels = set?.spec.as_ref()?.selector.match_labels.as_ref();
            // The last label is usually `pod-template-hash`, whose values are rare.
            let label = labels.and_then(|labels| labels.values().next_back());
            Some(label.map_or("", String::as_str))
        });
        cache.replica_sets_by_label.update(key, values);
    }

    fn template(&self) -> Option<&PodTemplateSpec> {
        self.spec.as_ref()?.template.as_ref()
    }
}

impl Indexed for Deployment {
    fn template(&self) -> Option<&PodTemplateSpec> {
        Some(&self.spec.as_ref()?.template)
    }
}

impl Indexed for EndpointSlice {
    fn update_indexes(cache: &mut Cache, key: &Arc<ObjectKey>, versions: [Option<&Self>; 2]) {
        let services = versions.map(|slice| {
            let labels = slice?.metadata.labels.as_ref()?;
            labels.get(SERVICE_NAME_LABEL).map(String::as_str)
        });
        cache.slices_by_service.update(key, services);
    }
}

impl Indexed for Node {
    fn update_indexes(cache: &mut Cache, key: &Arc<ObjectKey>, versions: [Option<&Self>; 2]) {
        match versions[1].map(nodes::announced_termination_of) {
            Some(Some(_)) => drop(cache.noticed_nodes.insert(key.clone())),
            Some(None) => {}
            None => drop(cache.noticed_nodes.remove(key)),
        }
    }
}

impl Indexed for Pod {
    fn decode_in(
        cache: &Cache,
        key: &ObjectKey,
        record: &Record,
    ) -> Result<Self, serde_json::Error> {
        pod_decoding::decode_pod(&cache.pods, key, record)
    }

    fn update_indexes(cache: &mut Cache, key: &Arc<ObjectKey>, versions: [Option<&Self>; 2]) {
        let nodes = versions.map(|pod| pods::node_name(pod?));
        cache.pods_by_node.update(key, nodes);
        let nodes = versions.map(|pod| pods::node_name(pod.filter(|pod| pods::is_unique(pod))?));
        cache.unique_pods_by_node.update(key, nodes);
        let has_host_port = |pod: &&Self| ports::host_ports(pod).next().is_some();
        let nodes = versions.map(|pod| pods::node_name(pod.filter(has_host_port)?));
        cache.host_port_pods_by_node.update(key, nodes);
    }

    fn as_pod(&self) -> Option<&Pod> {
        Some(self)
    }
}
