//! Decides which of a node's volumes can move, which must move together, and where to.

use std::collections::BTreeSet;

use anyhow::{Context, bail};
use k8s_openapi::api::core::v1::{
    Node, PersistentVolume, PersistentVolumeClaim, Pod, PodAffinityTerm,
};
use k8s_openapi::api::storage::v1::StorageClass;
use kagero_client::client::Client;
use kagero_resource::cache::controller_of;
use kagero_resource::cache::nodes::{has_runtime, selects_node, takes_visitors};
use kagero_resource::cache::pods::{is_terminated, node_name};
use kagero_resource::cache::storage::{
    claims_of, class_name, folder_node, is_movable, is_usable_on, volume_name,
};
use kagero_resource::cache::taints::{taints, tolerates};
use kagero_resource::selector;

use super::order::{Move, Stage, is_settled};
use crate::cluster;
use crate::volumes::{describe, key};

/// The objects that decide.
#[derive(Default)]
pub struct Inventory {
    pub nodes: Vec<Node>,
    pub claims: Vec<PersistentVolumeClaim>,
    pub volumes: Vec<PersistentVolume>,
    pub classes: Vec<StorageClass>,
    pub pods: Vec<Pod>,
}

/// The volumes whose only current copy is, or was, on one node.
#[derive(Default)]
pub struct Holdings<'a> {
    pub movable: Vec<(&'a PersistentVolumeClaim, &'a PersistentVolume)>,
    pub moves: Vec<(&'a PersistentVolumeClaim, Move, Stage)>,
    /// Those that end with their pods, or are being deleted.
    pub ending: Vec<String>,
    /// The names of the PersistentVolumes of folders that no claim uses, such as found ones.
    pub unclaimed: Vec<String>,
    /// All others.
    pub fixed: Vec<String>,
}

impl Holdings<'_> {
    /// The volumes that would be lost with the node.
    pub fn at_stake(&self) -> Vec<String> {
        let unfinished = self.moves.iter().filter(|it| it.2 != Stage::Arrived);
        let claims = (self.movable.iter().map(|it| it.0)).chain(unfinished.map(|it| it.0));
        let claims = claims.map(|it| key(it).join("/"));
        let others = self.fixed.iter().chain(&self.unclaimed);
        claims.chain(others.cloned()).collect()
    }
}

/// A node that could take volumes, with the bytes that it has for them.
pub struct Target<'a> {
    pub node: &'a Node,
    pub room: u64,
}

pub fn takes_volumes(node: &Node) -> bool {
    let is_cordoned = node.spec.as_ref().and_then(|it| it.unschedulable) == Some(true);
    has_runtime(node) && takes_visitors(node) && !is_cordoned
}

pub fn mebibytes(bytes: u64) -> String {
    format!("{} MiB", bytes.div_ceil(1 << 20))
}

fn uses(pod: &Pod, claim: &PersistentVolumeClaim) -> bool {
    pod.metadata.namespace == claim.metadata.namespace
        && !is_terminated(pod)
        && claims_of(pod).any(|it| it.claim == key(claim)[1])
}

impl Inventory {
    pub async fn read(client: &Client) -> anyhow::Result<Self> {
        let mut classes = client.get("/apis/storage.k8s.io/v1/storageclasses").await?;
        Ok(Self {
            nodes: cluster::list(client, "nodes").await?,
            // A volume that is deleted between these two lists has its order on the claim by then.
            volumes: cluster::list(client, "persistentvolumes").await?,
            claims: cluster::list(client, "persistentvolumeclaims").await?,
            classes: serde_json::from_value(classes["items"].take())?,
            pods: cluster::list(client, "pods").await?,
        })
    }

    pub fn holdings(&self, node: &str) -> Holdings<'_> {
        let mut holdings = Holdings::default();
        for claim in &self.claims {
            let volume = self.volumes.iter().find(|it| is_volume_of(it, claim));
            let found = Move::of(claim, volume).filter(|(it, _)| it.from_node == node);
            holdings
                .moves
                .extend(found.map(|(order, stage)| (claim, order, stage)));
        }
        for volume in self.volumes.iter().filter(|it| self.is_only_on(it, node)) {
            let mut moves = holdings.moves.iter();
            if moves.any(|(claim, ..)| is_volume_of(volume, claim)) {
                continue;
            }
            let policy = volume.spec.as_ref();
            let policy = policy.and_then(|it| it.persistent_volume_reclaim_policy.as_deref());
            let is_deleted_with_claim = policy == Some("Delete") && folder_node(volume).is_some();
            let name = volume.metadata.name.clone().unwrap_or_default();
            match self.claims.iter().find(|it| is_volume_of(volume, it)) {
                Some(claim) if is_deleted_with_claim && is_ending(claim) => {
                    holdings.ending.push(describe(volume));
                }
                None if is_deleted_with_claim => holdings.ending.push(describe(volume)),
                Some(claim) if self.can_move(claim, volume) => {
                    holdings.movable.push((claim, volume));
                }
                Some(_) => holdings.fixed.push(describe(volume)),
                // The claim that it names may live on, with another volume.
                None if folder_node(volume).is_some() => holdings.unclaimed.push(name),
                None => holdings.fixed.push(name),
            }
        }
        holdings
    }

    fn is_only_on(&self, volume: &PersistentVolume, node: &str) -> bool {
        let usable = self.nodes.iter().filter(|it| is_usable_on(volume, it));
        folder_node(volume) == Some(node)
            || self.nodes.len() > 1 && usable.map(cluster::name).eq([node])
    }

    /// The cluster attaches a folder only to a claim for which it could make one.
    fn can_move(&self, claim: &PersistentVolumeClaim, volume: &PersistentVolume) -> bool {
        let mut classes = self.classes.iter();
        let class = classes.find(|it| it.metadata.name.as_deref() == class_name(claim));
        is_movable(claim, class, volume) && is_settled(claim, volume) && !is_ending(claim)
    }

    pub fn pods_of<'a>(&'a self, claims: &[&PersistentVolumeClaim]) -> Vec<&'a Pod> {
        let is_user = |pod: &&Pod| claims.iter().any(|claim| uses(pod, claim));
        self.pods.iter().filter(is_user).collect()
    }

    /// Splits claims so that all of a pod's are in one group.
    pub fn groups<'a>(
        &self,
        claims: &[&'a PersistentVolumeClaim],
    ) -> Vec<Vec<&'a PersistentVolumeClaim>> {
        let mut groups: Vec<_> = claims.iter().map(|it| vec![*it]).collect();
        for pod in self.pods_of(claims) {
            let used = groups.extract_if(.., |group| group.iter().any(|it| uses(pod, it)));
            let joined = used.flatten().collect();
            groups.push(joined);
        }
        groups
    }

    /// Takes `bytes` from the target that has the most room, and on which the claims' pods may run. Returns its name.
    pub fn place<'a>(
        &self,
        claims: &[&PersistentVolumeClaim],
        bytes: u64,
        targets: Vec<&mut Target<'a>>,
    ) -> anyhow::Result<&'a str> {
        let (pods, mut objections) = (self.pods_of(claims), BTreeSet::new());
        let fitting = targets.into_iter().filter(|target| {
            let name = cluster::name(target.node);
            let objection = match pods.iter().find(|pod| !self.admits(target.node, pod)) {
                Some(pod) => format!(
                    "the pod {} may not run on {name}: change its selector, affinity or tolerations, or stop it first (a \
                     Compose project: `down`, and afterwards `up --home {name}`)",
                    pod.metadata.name.as_deref().unwrap_or_default()
                ),
                None if target.room < bytes => format!(
                    "{name} has room for {} of the {}: make room there",
                    mebibytes(target.room),
                    mebibytes(bytes)
                ),
                None => return true,
            };
            objections.insert(objection);
            false
        });
        let best = fitting.max_by_key(|it| it.room);
        if best.is_none() && !objections.is_empty() {
            bail!("{}", Vec::from_iter(objections).join("; "));
        }
        let best = best.context("no other machine takes pods: see `kubectl get nodes`")?;
        best.room -= bytes;
        Ok(cluster::name(best.node))
    }

    /// Whether the pod's replacement may run there, if the node has the memory and the processors for it.
    fn admits(&self, node: &Node, pod: &Pod) -> bool {
        let Some(spec) = &pod.spec else { return true };
        let rivalry = spec
            .affinity
            .as_ref()
            .and_then(|it| it.pod_anti_affinity.as_ref());
        let terms = rivalry.and_then(|it| {
            it.required_during_scheduling_ignored_during_execution
                .as_ref()
        });
        let mut taints = taints(node).iter();
        selects_node(spec, node)
            && taints.all(|it| it.effect == "PreferNoSchedule" || tolerates(pod, it))
            && !terms
                .into_iter()
                .flatten()
                .any(|it| self.has_rival(node, pod, it))
    }

    /// Looks only at the pod's own namespace, as most terms do.
    fn has_rival(&self, node: &Node, pod: &Pod, term: &PodAffinityTerm) -> bool {
        let place = |node: &Node| {
            node.metadata
                .labels
                .as_ref()?
                .get(&term.topology_key)
                .cloned()
        };
        let is_near = |other: &Pod| {
            let mut nodes = self.nodes.iter();
            let own = nodes.find(|it| node_name(other) == Some(cluster::name(it)));
            place(node).is_some() && own.and_then(place) == place(node)
        };
        self.pods.iter().any(|other| {
            let labels = other.metadata.labels.as_ref();
            other.metadata.namespace == pod.metadata.namespace
                && node_name(other) != node_name(pod)
                && !is_terminated(other)
                && (term.label_selector.as_ref()).is_some_and(|it| selector::selects(it, labels))
                && is_near(other)
        })
    }
}

fn is_volume_of(volume: &PersistentVolume, claim: &PersistentVolumeClaim) -> bool {
    volume.metadata.name.as_deref() == volume_name(claim)
}

fn is_ending(claim: &PersistentVolumeClaim) -> bool {
    claim.metadata.deletion_timestamp.is_some()
        || controller_of(&claim.metadata).is_some_and(|it| it.kind == "Pod")
}

#[cfg(test)]
mod tests {
    use kagero_resource::cache::storage::{ATTACH, LOCAL_PATH, PROVISIONED_BY, USE_FOLDER};
    use serde_json::{Value, from_value, json};

    use super::*;

    /// The node n1 has the volumes of the claims a, b and c.
    fn inventory() -> Inventory {
        let mut all = Inventory::default();
        let class = json!({"metadata": {"name": "local"}, "provisioner": LOCAL_PATH});
        all.classes.push(from_value(class).unwrap());
        for name in ["n1", "n2", "n3"] {
            let meta = json!({"name": name, "labels": {"host": name}});
            all.nodes
                .push(from_value(json!({"metadata": meta})).unwrap());
        }
        for name in ["a", "b", "c"] {
            let volume = format!("pvc-{name}");
            let claim = json!({
                "metadata": {"namespace": "x", "name": name, "uid": name},
                "spec": {"volumeName": volume, "storageClassName": "local"},
                "status": {"phase": "Bound"},
            });
            let term = json!({"key": "host", "operator": "In", "values": ["n1"]});
            let volume = json!({
                "metadata": {"name": volume, "annotations": {PROVISIONED_BY: LOCAL_PATH}},
                "spec": {
                    "local": {"path": format!("/d/{volume}_x_{name}_900")},
                    "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [term]}]}},
                },
            });
            all.claims.push(from_value(claim).unwrap());
            all.volumes.push(from_value(volume).unwrap());
        }
        all
    }

    fn pod(node: &str, claims: &[&str], mut spec: Value) -> Pod {
        let volume = |it| json!({"name": it, "persistentVolumeClaim": {"claimName": it}});
        spec["volumes"] = claims.iter().map(volume).collect();
        (spec["nodeName"], spec["containers"]) = (node.into(), json!([]));
        let meta = json!({"namespace": "x", "name": "db", "labels": {"app": "db"}});
        from_value(json!({"metadata": meta, "spec": spec})).unwrap()
    }

    #[test]
    fn a_volume_is_at_stake_until_its_claim_has_the_copy() {
        let mut all = inventory();
        all.claims.truncate(1);
        assert_eq!(all.holdings("n1").unclaimed, ["pvc-b", "pvc-c"]);
        let mut volume = all.volumes.drain(..).next().unwrap();
        let order = Move::new(&all.claims[0], &volume, "n2", 500).unwrap();
        assert_eq!(order.to_folder, "pvc-a_x_a_901", "the clock is behind");
        let stage = |all: &Inventory| {
            let holdings = all.holdings("n1");
            (
                holdings.moves.first().map(|it| it.2),
                holdings.at_stake().len(),
            )
        };
        let mut annotations = order.annotations(&all.claims[0], &volume);
        annotations
            .as_object_mut()
            .unwrap()
            .retain(|_, it| !it.is_null());
        all.claims[0].metadata.annotations = from_value(annotations).unwrap();
        assert_eq!(stage(&all), (Some(Stage::Ordered), 1));

        let annotations = all.claims[0].metadata.annotations.as_mut().unwrap();
        annotations.insert(USE_FOLDER.to_owned(), order.from_folder.clone());
        assert_eq!(stage(&all), (Some(Stage::Revoked), 1));

        let annotations = all.claims[0].metadata.annotations.as_mut().unwrap();
        annotations.retain(|name, _| ![ATTACH, USE_FOLDER].contains(&name.as_str()));
        all.volumes = vec![volume.clone()];
        assert_eq!(stage(&all), (None, 1), "it has gone back");
        assert_eq!(all.holdings("n1").movable.len(), 1);

        volume.spec.as_mut().unwrap().local.as_mut().unwrap().path = order.to_folder;
        all.volumes = vec![volume];
        assert_eq!(stage(&all), (Some(Stage::Arrived), 0));
    }

    #[test]
    fn the_claims_of_a_pod_move_together() {
        let mut all = inventory();
        all.pods.push(pod("n1", &["a", "c"], json!({})));
        let groups = all.groups(&Vec::from_iter(&all.claims));
        let names = groups
            .iter()
            .map(|it| it.iter().map(|it| key(it)[1]).collect::<Vec<_>>());
        assert_eq!(names.collect::<Vec<_>>(), [vec!["b"], vec!["a", "c"]]);
    }

    #[test]
    fn a_target_has_room_and_admits_the_pods() {
        let term = json!({"topologyKey": "host", "labelSelector": {"matchLabels": {"app": "db"}}});
        let rivalry = json!({"requiredDuringSchedulingIgnoredDuringExecution": [term]});
        for (spec, mebibytes, expected) in [
            (json!({}), 5, "n3"),
            (json!({"affinity": {"podAntiAffinity": rivalry}}), 5, "n2"),
            (json!({}), 30, "n2 has room for 10 MiB of the 30 MiB"),
            (
                json!({"nodeSelector": {"host": "n1"}}),
                5,
                "the pod db may not run on n2",
            ),
        ] {
            let mut all = inventory();
            all.pods = vec![pod("n1", &["a"], spec), pod("n3", &[], json!({}))];
            let mut targets = [(1, 10 << 20), (2, 20 << 20)].map(|(index, room)| Target {
                node: &all.nodes[index],
                room,
            });
            let placed = all.place(
                &[&all.claims[0]],
                mebibytes << 20,
                Vec::from_iter(&mut targets),
            );
            let text = placed.map_or_else(|error| error.to_string(), str::to_owned);
            assert!(text.starts_with(expected), "{text}");
        }
    }
}
