//! Groups pending pods into classes. Pods of one controller with the same requirements form a class.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::Pod;
use kagero_resource::ObjectKey;
use kagero_resource::schema::quantity::QuantityError;

use super::demand::{Demand, controller_uid};
use super::pods_by_traits::PodTraits;
use super::work::{pod_rule_count, requirement_count};

/// The maximum total number of requirements (tolerations, selectors, ports, …) of the pods in one batch. Reading and
/// comparing that many requirements takes a few milliseconds. A typical pod has ten requirements.
const REQUIREMENTS_MAX: usize = 50_000;

/// A pod is compared with at most this many classes of its controller, starting with the newest class. The limit is
/// enough, because even during a rollout a controller has only two classes.
const CLASSES_COMPARED_MAX: usize = 4;

/// Pods that get the same filter results and scores on every node.
pub(super) struct Class<'a> {
    /// The pods, each with its key. The list is never empty.
    pub(super) pods: Vec<&'a (ObjectKey, Arc<Pod>)>,
    /// The traits of each pod in `pods`: its namespace, labels and pod affinity terms. The rules of other pods are
    /// matched against these traits.
    pub(super) traits: Vec<Arc<PodTraits>>,
    /// What each pod uses on a node, or an error if a resource request cannot be parsed.
    pub(super) demand: Result<Arc<Demand>, QuantityError>,
}

impl Class<'_> {
    /// Whether `pod` belongs to this class. The caller has checked that the pod has the class's controller. Only the
    /// fields that filters and scores read are compared, because the rest of a spec may have hundreds of kilobytes.
    fn accepts(
        &self,
        pod: &Pod,
        demand: &Result<Arc<Demand>, QuantityError>,
        traits: &PodTraits,
        has_single_pod_rules: bool,
    ) -> bool {
        let (Some(first_spec), Some(spec)) = (&self.pods[0].1.spec, &pod.spec) else {
            return false;
        };
        let has_same_traits = || {
            let needs_exact_match = has_single_pod_rules || pod_rule_count(first_spec) > 0;
            if needs_exact_match {
                *self.traits[0] == *traits
            } else {
                self.traits[0].equals_ignoring_per_pod_fields(traits)
            }
        };
        demand.is_ok()
            && *demand == self.demand
            && first_spec.preemption_policy == spec.preemption_policy
            && first_spec.tolerations == spec.tolerations
            && first_spec.node_selector == spec.node_selector
            && first_spec.affinity == spec.affinity
            && first_spec.topology_spread_constraints == spec.topology_spread_constraints
            && has_same_traits()
    }
}

/// Groups pods into classes, in order of priority. Once the pods read so far have more than [`REQUIREMENTS_MAX`]
/// requirements, the remaining pods are added to `postponed`.
///
/// `has_single_pod_rules` is true if a bound pod has an affinity rule that selects one specific pod of a controller,
/// for example by the label `statefulset.kubernetes.io/pod-name`.
pub(super) fn classes<'a>(
    pending: &'a [(ObjectKey, Arc<Pod>)],
    has_single_pod_rules: bool,
    postponed: &mut Vec<ObjectKey>,
) -> Vec<Class<'a>> {
    let mut by_priority: Vec<_> = pending.iter().collect();
    by_priority.sort_by_key(|(_, pod)| Reverse(priority(pod)));
    let mut classes: Vec<Class<'_>> = Vec::new();
    // Maps (namespace, UID of the controller) to the indexes of that controller's classes.
    let mut by_controller = BTreeMap::<(&str, &str), Vec<usize>>::new();
    let mut total_requirements = 0;
    for keyed_pod in by_priority {
        let (key, pod) = keyed_pod;
        // The first pod is never postponed, because `total_requirements` starts at 0.
        if total_requirements > REQUIREMENTS_MAX {
            postponed.push(key.clone());
            continue;
        }
        total_requirements += requirement_count(pod);
        let demand = Demand::of(pod).map(Arc::new);
        let traits = Arc::new(PodTraits::of(key, pod));
        let mut class_indexes =
            controller_uid(pod).map(|uid| by_controller.entry((&key.namespace, uid)).or_default());
        let newest_indexes = class_indexes
            .iter()
            .flat_map(|indexes| indexes.iter().rev());
        let mut newest_indexes = newest_indexes.take(CLASSES_COMPARED_MAX);
        if let Some(&index) = newest_indexes
            .find(|index| classes[**index].accepts(pod, &demand, &traits, has_single_pod_rules))
        {
            classes[index].pods.push(keyed_pod);
            classes[index].traits.push(traits);
            continue;
        }
        if let Some(class_indexes) = &mut class_indexes {
            class_indexes.push(classes.len());
        }
        let (pods, traits) = (vec![keyed_pod], vec![traits]);
        classes.push(Class {
            pods,
            traits,
            demand,
        });
    }
    classes
}

/// The priority of a pod; 0 if it has none.
pub(super) fn priority(pod: &Pod) -> i32 {
    pod.spec
        .as_ref()
        .and_then(|spec| spec.priority)
        .unwrap_or(0)
}
