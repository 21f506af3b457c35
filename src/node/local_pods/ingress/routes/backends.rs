//! Finds the endpoints and the protocol of a backend or of an authentication server.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::api::core::v1::ServicePort;
use k8s_openapi::api::networking::v1::IngressBackend;
use kagero_ingress::{Protocol, Route, has_only_host_characters, is_remote_address};
use kagero_resource::ObjectKey;

use super::{
    Endpoints, NGINX_CLASS, Origin, PORT_ENDPOINTS_MIN, PortKey, RulesBuilder, TRAEFIK_CLASS,
    service_of_dns_name,
};
use crate::ingress::backend_pods::{pods_at, port_of};

/// The timeout for the external authentication server.
const AUTH_SERVER_TIMEOUT: Duration = Duration::from_secs(30);

impl RulesBuilder<'_> {
    /// The route to the external authentication server at `host` or `host:port`.
    pub(super) fn auth_server_route(&self, scheme: &str, host: &str) -> Result<Route, String> {
        let (protocol, default_port) = match scheme {
            "https" => (Protocol::Https, 443),
            _ => (Protocol::Http, 80),
        };
        let (name, port) = match host.rsplit_once(':') {
            Some((name, port)) => (name, port.parse().map_err(|_| "its port is not a number")?),
            None => (host, default_port),
        };
        let service = service_of_dns_name(name).and_then(|key| self.lookup.service(&key));
        let spec = service.as_ref().and_then(|service| service.spec.as_ref());
        let spec = spec.filter(|spec| spec.type_.as_deref() == Some("ExternalName"));
        let name = spec
            .and_then(|spec| spec.external_name.as_deref())
            .unwrap_or(name);
        let (endpoints, waiting_room) = self.endpoints_by_name(name, port)?;
        Ok(Route {
            name: host.to_owned(),
            endpoints,
            waiting_room,
            protocol,
            read_timeout: AUTH_SERVER_TIMEOUT,
            ..Route::default()
        })
    }

    /// The backend addresses for a DNS name and port. The name may be inside or outside of the cluster.
    fn endpoints_by_name(&self, name: &str, port: i32) -> Result<Endpoints, String> {
        let Some(key) = service_of_dns_name(name) else {
            let is_local_address = name
                .parse::<IpAddr>()
                .is_ok_and(|address| !is_remote_address(address));
            if is_local_address || name.is_empty() || !has_only_host_characters(name) {
                return Err(format!(
                    "it points to {name:?}, which is not the name of another machine"
                ));
            }
            return Ok(([format!("{name}:{port}")].into(), None));
        };
        let service = self.lookup.service(&key);
        let ports = service
            .as_ref()
            .and_then(|service| service.spec.as_ref()?.ports.as_ref());
        let ports =
            ports.ok_or_else(|| format!("it points to Service {key}, which does not exist"))?;
        let port = ports.iter().find(|service_port| service_port.port == port);
        let port = port.ok_or_else(|| format!("Service {key} has no such port"))?;
        Ok(self.endpoints(&key, port))
    }

    fn endpoints(&self, service: &ObjectKey, port: &ServicePort) -> Endpoints {
        let port = port.name.clone().unwrap_or_default();
        let mut cache = self.endpoints.borrow_mut();
        let entry = cache.entry((service.clone(), port));
        let compute = |key: &PortKey| {
            let (service, port) = key;
            let (slices, service) = (self.lookup.slices(service), self.lookup.service(service));
            let spec = service.as_ref().and_then(|it| it.spec.as_ref());
            let budget = self.endpoint_budget.get();
            let found = pods_at(spec, &slices, port, budget.max(PORT_ENDPOINTS_MIN));
            let endpoints = found.endpoints.clone();
            self.endpoint_budget
                .set(budget.saturating_sub(endpoints.len()));
            (endpoints, Some(self.lookup.waiting_room(key, found)))
        };
        entry.or_insert_with_key(compute).clone()
    }

    /// Fills in a route's name, protocol and endpoints from its Service. The error explains why the route has no
    /// backend.
    pub(super) fn fill_in_backend(
        &mut self,
        origin: &Origin,
        backend: &IngressBackend,
        route: &mut Route,
    ) -> Result<(), String> {
        let Some(service_ref) = &backend.service else {
            let reason = "this Ingress leads to a resource that is not a Service";
            return Err(self.refuse(origin, reason.to_owned()));
        };
        let key = ObjectKey::new(&origin.key.namespace, &service_ref.name);
        route.name = format!("Service {key}");
        let service = self.lookup.service(&key);
        let spec = service.as_ref().and_then(|service| service.spec.as_ref());
        let spec = spec.ok_or_else(|| format!("there is no {}", route.name))?;
        let number = service_ref.port.as_ref().and_then(|port| port.number);
        let port = port_of(spec, service_ref);
        let is_external_name = spec.type_.as_deref() == Some("ExternalName");
        // An `ExternalName` Service may have no ports. Then the port number from the Ingress is used.
        let number = port
            .map(|port| port.port)
            .or(number.filter(|_| is_external_name));
        let number = number.ok_or_else(|| format!("{} has no such port", route.name))?;
        let mut protocol = origin.settings.protocol;
        if let Some(service) = service.as_ref().filter(|_| origin.class != NGINX_CLASS) {
            let settings = &service.settings;
            self.problems
                .add_bad_values(&origin.key, &route.name, &settings.bad_values);
            protocol = protocol.or(settings.protocol);
            route.affinity = settings.affinity.clone().map(|mut affinity| {
                if affinity.name.is_empty() {
                    affinity.name = format!("_{}-{number}", key.name).into();
                }
                Arc::new(affinity)
            });
        }
        let is_named_https = port
            .and_then(|port| port.name.as_ref())
            .is_some_and(|name| name.starts_with("https"));
        route.protocol =
            protocol.unwrap_or(match port.and_then(|port| port.app_protocol.as_deref()) {
                Some("https") => Protocol::Https,
                Some("grpc" | "kubernetes.io/h2c") => Protocol::Grpc,
                None if is_external_name && number == 443 => Protocol::Https,
                None if origin.class == TRAEFIK_CLASS && (number == 443 || is_named_https) => {
                    Protocol::Https
                }
                _ => Protocol::Http,
            });
        if let Some(alias) = service.as_deref().filter(|_| is_external_name) {
            let target = spec.external_name.as_deref().unwrap_or_default();
            self.check_alias(&origin.key, alias, target)
                .map_err(|reason| format!("{}: {reason}", route.name))?;
            (route.endpoints, route.waiting_room) = self
                .endpoints_by_name(target, number)
                .map_err(|reason| self.refuse(origin, format!("{}: {reason}", route.name)))?;
        } else if let Some(port) = port {
            (route.endpoints, route.waiting_room) = self.endpoints(&key, port);
        }
        Ok(())
    }

    /// Reports a reason that `status` cannot see in the objects, and returns it.
    fn refuse(&mut self, origin: &Origin, reason: String) -> String {
        let message = format!("{reason}. Its requests get 503");
        self.problems.add(&origin.key, "BadBackend", message);
        reason
    }
}
