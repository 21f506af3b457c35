//! Whether a Service has somewhere to send requests, and why not.

use std::cell::RefCell;
use std::collections::BTreeMap;

use jiff::SignedDuration;
use k8s_openapi::api::apps::v1::{DaemonSet, Deployment, StatefulSet};
use k8s_openapi::api::core::v1::{PodTemplateSpec, Service, ServicePort};
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use k8s_openapi::apimachinery::pkg::util::intstr::IntOrString;
use kagero_records::problems::{Backend, Object, Reason};
use kagero_resource::cache::endings::STOPPED;
use kagero_resource::cache::lasting_address::SERVICE_LABEL;
use kagero_resource::cache::ports::{assignment, is_load_balancer};
use kagero_resource::cache::storage::annotation;
use kagero_resource::cache::{PodSummary, SERVICE_NAME_LABEL};
use kagero_resource::{Cache, ObjectKey};

use super::pods::owner_of;
use crate::finding::{Finding, Findings, minutes, object_of};
use crate::words::kubectl;

/// For so many ports of Services in each namespace, the cause is sought among its pods. So the time stays linear.
const SEARCHES_MAX: usize = 50;

type Labels = BTreeMap<String, String>;
/// What was found in one namespace, by the Service's name and port. Many sites may share a Service.
type Searches = BTreeMap<(String, i32), Outage>;

/// Why a Service answers nobody.
#[derive(Clone)]
pub(super) struct Outage {
    /// A few words.
    pub gist: String,
    pub cause: String,
    pub remedy: String,
    pub because: Option<String>,
}

impl Outage {
    pub(super) fn new(gist: &str, cause: String, remedy: String) -> Self {
        let (gist, because) = (gist.to_owned(), None);
        Self {
            gist,
            cause,
            remedy,
            because,
        }
    }

    /// `what` is down.
    pub(super) fn finding(self, object: Object, reason: Reason, what: &str) -> Finding {
        let summary = match self.because {
            Some(_) => format!("{what} is down"),
            None => format!("{what} is down: {}", self.gist),
        };
        let finding = Finding::new(object, reason, summary).critical();
        finding
            .cause(self.cause)
            .remedy(self.remedy)
            .because(self.because)
    }
}

/// The EndpointSlices of each Service.
pub(super) struct Endpoints<'a> {
    slices: BTreeMap<(&'a str, &'a str), Vec<&'a EndpointSlice>>,
    searches: RefCell<BTreeMap<String, Searches>>,
}

impl<'a> Endpoints<'a> {
    pub(super) fn of(cache: &'a Cache) -> Self {
        let mut slices: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (key, slice) in cache.list::<EndpointSlice>() {
            if let Some(service) = slice
                .metadata
                .labels
                .as_ref()
                .and_then(|it| it.get(SERVICE_NAME_LABEL))
            {
                slices
                    .entry((&*key.namespace, service.as_str()))
                    .or_default()
                    .push(&**slice);
            }
        }
        let searches = RefCell::default();
        Self { slices, searches }
    }

    /// The endpoints that have this port. A pod is listed once for each IP family.
    pub(super) fn count(&self, key: &ObjectKey, port: &ServicePort) -> Backend {
        let port = port.name.as_deref().unwrap_or_default();
        let slices = self
            .slices
            .get(&(&*key.namespace, &*key.name))
            .into_iter()
            .flatten();
        let mut by_family: BTreeMap<&str, (usize, usize)> = BTreeMap::new();
        for slice in slices {
            let mut ports = slice.ports.iter().flatten();
            let has_port =
                ports.any(|it| it.name.as_deref().unwrap_or_default() == port && it.port.is_some());
            let (ready, all) = by_family.entry(&slice.address_type).or_default();
            for endpoint in &slice.endpoints {
                // Without ready ones, those that are ending but still serve get the requests.
                let serves = endpoint
                    .conditions
                    .as_ref()
                    .is_none_or(|it| it.ready != Some(false) || it.serving == Some(true));
                *ready += usize::from(has_port && serves);
                *all += 1;
            }
        }
        let (ready, endpoints) = by_family.into_values().max().unwrap_or_default();
        Backend {
            name: key.name.clone(),
            ready: Some(ready),
            endpoints,
        }
    }

    /// Why this port has no ready endpoint.
    pub(super) fn explain(
        &self,
        findings: &Findings<'_>,
        service: &Service,
        port: &ServicePort,
    ) -> Outage {
        let object = object_of(service);
        let describe = format!("{} shows more", kubectl("describe", &object));
        let plain = Outage::new(
            "no pod is ready",
            format!("{object} has no ready endpoint"),
            describe,
        );
        let selector = service
            .spec
            .as_ref()
            .and_then(|spec| spec.selector.as_ref());
        let mut searches = self.searches.borrow_mut();
        let searches = searches.entry(object.namespace.clone()).or_default();
        let key = (object.name.clone(), port.port);
        let has_room = searches.len() < SEARCHES_MAX || searches.contains_key(&key);
        let Some(selector) = selector.filter(|it| !it.is_empty() && has_room) else {
            return plain;
        };
        let search = || Self::search(findings, &object, (selector, port), plain);
        searches.entry(key).or_insert_with(search).clone()
    }

    /// Seeks the cause among the pods and workloads. `plain` is the answer if they tell nothing.
    fn search(
        findings: &Findings<'_>,
        object: &Object,
        (selector, port): (&Labels, &ServicePort),
        plain: Outage,
    ) -> Outage {
        let cache = &findings.facts.cache;
        let selects = |labels: Option<&Labels>| {
            labels.is_some_and(|labels| {
                selector
                    .iter()
                    .all(|(name, value)| labels.get(name) == Some(value))
            })
        };
        let pods = cache.pod_summaries_in(&object.namespace);
        let pods: Vec<(&ObjectKey, &PodSummary)> = pods
            .filter(|(_, pod)| pod.is_active() && selects(pod.labels()))
            .collect();
        let workload = match pods.first() {
            Some((key, pod)) => {
                let (namespace, kind, name) = owner_of(cache, key, pod);
                Some((Object::new(kind, namespace, name), Switch::On))
            }
            None => by_template(cache, &object.namespace, &selects),
        };
        let edit = kubectl("edit", object);
        let Some((workload, switch)) = workload else {
            let pairs: Vec<_> = selector
                .iter()
                .map(|(name, value)| format!("{name}={value}"))
                .collect();
            let cause = format!(
                "the selector {} of {object} matches no pod",
                pairs.join(",")
            );
            let pods = format!("`kubectl -n {} get pods --show-labels`", object.namespace);
            return Outage::new(
                "its Service selects no pod",
                cause,
                format!("compare it with {pods}, and correct it: {edit}"),
            );
        };
        match switch {
            Switch::On => {}
            Switch::Stopped(service) => {
                let cause = format!("`kagero compose stop` has stopped {service}");
                let start = format!("`kagero compose -p {} start {service}`", object.namespace);
                return Outage::new("it is stopped", cause, start);
            }
            Switch::ScaledToZero => {
                let scale = kubectl("scale --replicas 1", &workload);
                return Outage::new(
                    "it is scaled to 0",
                    format!("{workload} has 0 replicas"),
                    scale,
                );
            }
        }
        let because = findings.find(&workload, Reason::PodsMissing);
        match &port.target_port {
            Some(IntOrString::String(name))
                if because.is_none() && pods.iter().any(|(_, pod)| pod.is_ready()) =>
            {
                let cause = format!(
                    "{object} has the targetPort {name}, and its pods have no port of that name"
                );
                Outage::new(
                    "its Service names a port that no pod has",
                    cause,
                    format!("correct it: {edit}"),
                )
            }
            _ => Outage { because, ..plain },
        }
    }
}

/// Whether a workload wants pods.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Switch<'a> {
    ScaledToZero,
    /// It is this service of a Compose project.
    Stopped(&'a str),
    On,
}

impl<'a> Switch<'a> {
    /// `replicas` is `None` for a DaemonSet.
    fn of(meta: &'a ObjectMeta, replicas: Option<i32>) -> Self {
        let service = meta.labels.as_ref().and_then(|it| it.get(SERVICE_LABEL));
        match (replicas, annotation(meta, STOPPED).and(service)) {
            (None | Some(0), Some(service)) => Self::Stopped(service),
            (Some(0), None) => Self::ScaledToZero,
            _ => Self::On,
        }
    }
}

/// A workload whose pods would be selected.
fn by_template<'a>(
    cache: &'a Cache,
    namespace: &'a str,
    selects: &dyn Fn(Option<&Labels>) -> bool,
) -> Option<(Object, Switch<'a>)> {
    let fits = |template: &PodTemplateSpec| {
        selects(template.metadata.as_ref().and_then(|it| it.labels.as_ref()))
    };
    let deployments = cache
        .in_namespace::<Deployment>(namespace)
        .filter_map(|(_, it)| {
            let spec = it.spec.as_ref().filter(|spec| fits(&spec.template))?;
            Some((object_of(&**it), Switch::of(&it.metadata, spec.replicas)))
        });
    let sets = cache
        .in_namespace::<StatefulSet>(namespace)
        .filter_map(|(_, it)| {
            let spec = it.spec.as_ref().filter(|spec| fits(&spec.template))?;
            Some((object_of(&**it), Switch::of(&it.metadata, spec.replicas)))
        });
    let daemon_sets = cache
        .in_namespace::<DaemonSet>(namespace)
        .filter_map(|(_, it)| {
            it.spec.as_ref().filter(|spec| fits(&spec.template))?;
            Some((object_of(&**it), Switch::of(&it.metadata, None)))
        });
    deployments
        .chain(sets)
        .chain(daemon_sets)
        .max_by_key(|(_, switch)| *switch)
}

/// A LoadBalancer is a site that speaks something else than HTTP.
pub(super) fn check_load_balancers<'a>(findings: &mut Findings<'a>, endpoints: &Endpoints<'a>) {
    for (key, service) in findings.facts.cache.list::<Service>() {
        let Some(spec) = service.spec.as_ref().filter(|spec| is_load_balancer(spec)) else {
            continue;
        };
        let object = object_of(&**service);
        let refusal = service
            .status
            .as_ref()
            .and_then(assignment)
            .filter(|it| it.status == "False");
        let refusal = refusal.map(|refusal| {
            let remedy = format!(
                "free or change those ports; {} shows more",
                kubectl("describe", &object)
            );
            Outage::new(
                "it lacks its ports",
                format!("{}: {}", refusal.reason, refusal.message),
                remedy,
            )
        });
        let mut ports = spec.ports.iter().flatten();
        let unserved = ports.find(|port| endpoints.count(key, port).ready == Some(0));
        if let Some(outage) =
            refusal.or_else(|| Some(endpoints.explain(findings, service, unserved?)))
        {
            let patience = if outage.because.is_some() {
                minutes(2)
            } else {
                SignedDuration::from_secs(20)
            };
            let finding = outage.finding(object.clone(), Reason::ServiceDown, &object.to_string());
            findings.add(Some(&service.metadata), finding.patience(patience));
        }
    }
}
