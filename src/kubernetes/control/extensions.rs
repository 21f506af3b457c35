//! [`Extensions`] reports in each APIService's status whether the extension API server behind the APIService is ready.
//!
//! Kubernetes' controller sends a test request to that server. This controller checks only the server's Service and
//! EndpointSlices, because `reconcile` does no I/O.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::{Endpoint, EndpointSlice};
use k8s_openapi::kube_aggregator::pkg::apis::apiregistration::v1::{APIService, ServiceReference};
use kagero_resource::cache::{Cached, Change, SERVICE_NAME_LABEL};
use kagero_resource::discovery::extensions::{self, is_built_in};
use kagero_resource::request::time;
use kagero_resource::{Cache, ObjectKey, Writer};
use rand::RngCore;
use serde_json::json;

use super::{Controller, Outcome, ReconcileError};

const WRITER: Writer = Writer {
    user: "system:kagero:apiservice-controller",
};

/// The controller of APIServices.
#[derive(Debug, Default)]
pub struct Extensions;

impl Controller for Extensions {
    fn name(&self) -> &'static str {
        "apiservice-controller"
    }

    fn keys_for(&self, change: &Change, cache: &Cache) -> Vec<ObjectKey> {
        match change.kind_prefix.as_str() {
            APIService::KIND_PREFIX => vec![change.key.clone()],
            Service::KIND_PREFIX | EndpointSlice::KIND_PREFIX => {
                let namespace = &change.key.namespace;
                let is_in_namespace = |api_service: &APIService| {
                    service_reference(api_service)
                        .is_some_and(|server| server.namespace.as_ref() == Some(namespace))
                };
                let affected = cache
                    .list::<APIService>()
                    .filter(|(_, api_service)| is_in_namespace(api_service));
                affected.map(|(key, _)| key.clone()).collect()
            }
            _ => Vec::new(),
        }
    }

    fn kind_prefix(&self) -> &'static str {
        APIService::KIND_PREFIX
    }

    fn reconcile(
        &self,
        cache: &Cache,
        key: &ObjectKey,
        now: Timestamp,
        _entropy: &mut dyn RngCore,
    ) -> Result<Outcome, ReconcileError> {
        let mut outcome = Outcome::default();
        let Some(api_service) = cache.get::<APIService>(key) else {
            return Ok(outcome);
        };
        let result = availability(cache, api_service);
        let (status, reason, message) = match &result {
            Ok((reason, message)) => ("True", reason, message),
            Err((reason, message)) => ("False", reason, message),
        };
        let existing = api_service.status.as_ref();
        let existing = existing.and_then(|status| status.conditions.as_ref());
        let mut existing = existing.into_iter().flatten();
        let existing = existing.find(|condition| condition.type_ == "Available");
        let same_status_condition = existing.filter(|condition| condition.status == status);
        if same_status_condition
            .is_some_and(|condition| condition.message.as_ref() == Some(message))
        {
            return Ok(outcome);
        }
        let last_transition =
            same_status_condition.and_then(|condition| condition.last_transition_time.as_ref());
        let last_transition = last_transition.map_or_else(
            || json!(time::text(now)),
            |last_transition| json!(last_transition),
        );
        let condition = json!({"type": "Available", "status": status, "reason": reason, "message": message,
            "lastTransitionTime": last_transition});
        outcome.write(WRITER.patch_status::<APIService>(key, json!({"conditions": [condition]})));
        Ok(outcome)
    }
}

fn service_reference(api_service: &APIService) -> Option<&ServiceReference> {
    api_service.spec.as_ref()?.service.as_ref()
}

/// The `reason` and `message` of the condition `Available`. The reasons are the same as in Kubernetes.
type Explanation = (&'static str, String);

/// Checks whether requests can reach the extension API server: `Ok` if they can, `Err` if they cannot.
fn availability(cache: &Cache, api_service: &APIService) -> Result<Explanation, Explanation> {
    let group = api_service
        .spec
        .as_ref()
        .and_then(|spec| spec.group.as_deref());
    let Some(server) = service_reference(api_service) else {
        return Ok(("Local", "Kagero itself serves this API".to_owned()));
    };
    if let Some(group) = group.filter(|group| is_built_in(group)) {
        let message =
            format!("Kagero serves {group} itself, and sends no requests to this Service");
        return Ok(("Local", message));
    }
    let name = server.name.clone().unwrap_or_default();
    let key = ObjectKey::new(server.namespace.clone().unwrap_or_default(), name);
    let subject = format!("Service {}/{}", key.namespace, key.name);
    let Some(service) = cache.get::<Service>(&key) else {
        return Err(("ServiceNotFound", format!("there is no {subject}")));
    };
    let spec = service.spec.as_ref();
    if spec.is_some_and(|spec| spec.type_.as_deref() == Some("ExternalName")) {
        let message = format!(
            "{subject} is outside of the cluster, and Kagero does not check whether it answers"
        );
        return Ok(("Passed", message));
    }
    let port = server.port.unwrap_or(extensions::DEFAULT_PORT.into());
    let mut ports = spec
        .into_iter()
        .flat_map(|spec| spec.ports.iter().flatten());
    if !ports.any(|declared| declared.port == port) {
        return Err(("ServicePortError", format!("{subject} has no port {port}")));
    }
    let has_ready_endpoint = |slice: &EndpointSlice| {
        let labels = slice.metadata.labels.as_ref();
        let service_name = labels.and_then(|labels| labels.get(SERVICE_NAME_LABEL));
        let is_ready = |endpoint: &Endpoint| {
            let ready = endpoint
                .conditions
                .as_ref()
                .and_then(|conditions| conditions.ready);
            ready != Some(false)
        };
        service_name == Some(&key.name) && slice.endpoints.iter().any(is_ready)
    };
    let mut slices = cache.in_namespace::<EndpointSlice>(&key.namespace);
    if slices.any(|(_, slice)| has_ready_endpoint(slice)) {
        return Ok(("Passed", format!("{subject} has a ready pod")));
    }
    Err(("MissingEndpoints", format!("{subject} has no ready pod")))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use serde_json::Value;

    use super::*;
    use crate::world::{Reconcile, World};

    const METRICS_API: &str = "apiservices.apiregistration.k8s.io//v1beta1.metrics.k8s.io";
    const EXAMPLE_API: &str = "apiservices.apiregistration.k8s.io//v1.example.com";

    fn new_api_service(group: &str, version: &str) -> Value {
        json!({"metadata": {"name": format!("{version}.{group}")}, "spec": {
            "group": group, "version": version, "groupPriorityMinimum": 1, "versionPriority": 1,
            "service": {"namespace": "default", "name": "frogs"}, "insecureSkipTLSVerify": true}})
    }

    #[test]
    fn an_apiservice_is_available_once_its_service_has_a_ready_pod() {
        let mut world = World::new();
        let kind_prefix = "apiservices.apiregistration.k8s.io";
        world.create(kind_prefix, new_api_service("example.com", "v1"));
        // Returns the status, reason and transition time of the condition `Available`.
        let settled_condition = |world: &mut World, key: &str| {
            world.settle(&[&Extensions]);
            let condition = &world.get(key).unwrap()["status"]["conditions"][0];
            let text = |field: &str| condition[field].as_str().unwrap().to_owned();
            (text("status"), text("reason"), text("lastTransitionTime"))
        };
        let at = |second: &str| format!("2026-01-01T00:00:{second}Z");
        let expected =
            |status: &str, reason: &str, second: &str| (status.into(), reason.into(), at(second));
        assert_eq!(
            settled_condition(&mut world, EXAMPLE_API),
            expected("False", "ServiceNotFound", "00")
        );
        world.advance_clock(Duration::from_secs(1));
        let service = |port: u16| json!({"metadata": {"name": "frogs", "namespace": "default"}, "spec": {"ports": [{"port": port}]}});
        world.create("services", service(444));
        assert_eq!(
            settled_condition(&mut world, EXAMPLE_API),
            expected("False", "ServicePortError", "00")
        );
        world.merge("services/default/frogs", service(443));
        assert_eq!(
            settled_condition(&mut world, EXAMPLE_API),
            expected("False", "MissingEndpoints", "00")
        );
        let slice = json!({"metadata": {"name": "frogs-1", "namespace": "default",
            "labels": {"kubernetes.io/service-name": "frogs"}}, "addressType": "IPv4",
            "endpoints": [{"addresses": ["10.0.0.1"]}], "ports": [{"port": 443}]});
        world.create("endpointslices.discovery.k8s.io", slice);
        assert_eq!(
            settled_condition(&mut world, EXAMPLE_API),
            expected("True", "Passed", "01")
        );
        world.create(kind_prefix, new_api_service("metrics.k8s.io", "v1beta1"));
        assert_eq!(
            settled_condition(&mut world, METRICS_API),
            expected("True", "Local", "01")
        );
    }
}
