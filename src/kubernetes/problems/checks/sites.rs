//! Ingresses: whether a visitor gets the site.

use std::collections::BTreeMap;

use jiff::SignedDuration;
use k8s_openapi::api::core::v1::{Node, Service};
use k8s_openapi::api::networking::v1::{
    Ingress, IngressClass, IngressServiceBackend, NetworkPolicy,
};
use kagero_records::cert_manager::CertManager;
use kagero_records::problems::{Backend, Object, Reason, Site};
use kagero_records::site_traffic::{Failure, Origin, SiteTraffic};
use kagero_records::vitals::{IngressEffect, IngressTrouble};
use kagero_resource::ObjectKey;
use kagero_resource::cache::Partial;
use kagero_resource::cache::ingress_hosts::{is_acme_solver, rules_of};
use kagero_resource::cache::ingresses::{
    is_served_by_kagero, serves_ingresses, serves_own_addresses,
};
use kagero_resource::cache::nodes::is_ready;
use kagero_resource::validate::ingress::NGINX_PREFIX;

use super::certificates;
use super::ingress_classes::Controllers;
use super::services::{Endpoints, Outage, check_load_balancers};
use crate::evidence::last_warning;
use crate::facts::Facts;
use crate::finding::{Finding, Findings, minutes, object_of, time_of};
use crate::words::{count, kubectl};

/// A site that has worked is a problem as soon as it is down. A new one has this time to come up.
const NEW_SITE_PATIENCE: SignedDuration = SignedDuration::from_secs(20);
/// The same, while its pods start.
const NEW_PODS_PATIENCE: SignedDuration = minutes(5);
/// A site fails after so many failures without a good answer between them.
const FAILURES_IN_A_ROW_MIN: u64 = 3;
/// It also fails if most requests fail, and at least so many.
const ERRORS_MIN: u64 = 10;
/// Such errors count while they go on.
const ERROR_AGE_MS_MAX: u64 = 60_000;
/// Of an Ingress with more hosts, only so many get a row in the overview.
const ROWS_MAX: usize = 50;

/// What the nodes say about one Ingress.
#[derive(Default)]
pub(super) struct Reports<'a> {
    traffic: Vec<&'a SiteTraffic>,
    troubles: Vec<&'a IngressTrouble>,
}

impl Reports<'_> {
    pub(super) fn trouble(&self, effect: IngressEffect) -> Option<&str> {
        let mut troubles = self.troubles.iter().filter(|it| !it.message.is_empty());
        troubles
            .find(|it| it.effect == effect)
            .map(|it| it.message.as_str())
    }
}

pub(super) fn check(findings: &mut Findings<'_>) -> Vec<Site> {
    let facts = findings.facts;
    let endpoints = Endpoints::of(&facts.cache);
    check_load_balancers(findings, &endpoints);
    let mut reports: BTreeMap<String, Reports<'_>> = BTreeMap::new();
    for (_, vitals) in facts.vitals() {
        for site in &vitals.sites {
            reports
                .entry(site.ingress.clone())
                .or_default()
                .traffic
                .push(site);
        }
        for trouble in &vitals.ingresses {
            reports
                .entry(trouble.ingress.to_string())
                .or_default()
                .troubles
                .push(trouble);
        }
    }
    let is_any_node_serving = facts.cache.list::<Node>().any(|(_, node)| {
        is_ready(node) && (serves_ingresses(&node.metadata) || serves_own_addresses(&node.metadata))
    });
    let controllers = Controllers::of(facts);
    let ingresses = facts.cache.list::<Ingress>().map(|(key, it)| (key, &**it));
    let cert_manager = CertManager::of(&facts.view, ingresses);
    let mut sites = Vec::new();
    for (key, ingress) in facts.cache.list::<Ingress>() {
        let find_class = |name: &str| {
            facts
                .cache
                .get::<IngressClass>(&ObjectKey::new("", name))
                .map(|it| &**it)
        };
        let check = Check {
            findings,
            endpoints: &endpoints,
            ingress,
            object: object_of(&**ingress),
            reports: &reports.remove(&key.to_string()).unwrap_or_default(),
            is_ours: is_served_by_kagero(ingress, find_class),
        };
        let (mut rows, down) = check.hosts(is_any_node_serving, &controllers);
        let certificate = certificates::check(
            facts,
            &cert_manager,
            ingress,
            check.reports,
            check.is_ours,
            &mut rows,
        );
        let failing = check.failing(down.as_ref());
        let traffic = &check.reports.traffic;
        let has_answered = traffic.iter().any(|site| site.success_age_ms.is_some());
        for finding in [
            check.ignored(),
            check.unguarded(),
            failing,
            down,
            certificate,
        ]
        .into_iter()
        .flatten()
        {
            findings.add(Some(&ingress.metadata), finding);
        }
        // The node that saw the failures may be gone. Only a good answer shows that the site is fixed.
        if !has_answered {
            findings.cannot_check(&object_of(&**ingress), Reason::SiteFailing);
        }
        let problems = findings.ids_of(&object_of(&**ingress));
        sites.extend(rows.into_iter().take(ROWS_MAX).map(|row| Site {
            problems: problems.clone(),
            ..row
        }));
    }
    sites
}

/// What a summary calls a site.
pub(super) fn title(ingress: &Object, host: &str) -> String {
    if host.is_empty() {
        ingress.to_string()
    } else {
        host.to_owned()
    }
}

struct Check<'a> {
    findings: &'a Findings<'a>,
    endpoints: &'a Endpoints<'a>,
    ingress: &'a Ingress,
    object: Object,
    reports: &'a Reports<'a>,
    /// Whether Kagero's own proxy serves it.
    is_ours: bool,
}

impl<'a> Check<'a> {
    fn facts(&self) -> &'a Facts {
        self.findings.facts
    }

    /// The Services of each host, each with the path that leads to it.
    fn routes(&self) -> BTreeMap<String, Vec<(&'a str, &'a IngressServiceBackend)>> {
        let mut routes: BTreeMap<String, Vec<_>> = BTreeMap::new();
        let default = self
            .ingress
            .spec
            .as_ref()
            .and_then(|it| it.default_backend.as_ref()?.service.as_ref());
        for rule in rules_of(self.ingress).filter(|rule| !is_acme_solver(rule)) {
            let host = rule
                .host
                .as_deref()
                .unwrap_or_default()
                .to_ascii_lowercase();
            let paths = rule.http.iter().flat_map(|http| &http.paths);
            let paths = paths.filter_map(|it| {
                Some((
                    it.path.as_deref().unwrap_or("/"),
                    it.backend.service.as_ref()?,
                ))
            });
            let of_host = routes.entry(host).or_default();
            of_host.extend(paths);
            of_host.extend(default.filter(|_| rule.http.is_none()).map(|it| ("/", it)));
        }
        if let Some(default) = default {
            routes
                .entry(String::new())
                .or_default()
                .push(("/", default));
        }
        routes
    }

    /// An Ingress that only redirects must name a Service, which need not exist.
    fn only_redirects(&self) -> bool {
        let mut annotations = self.ingress.metadata.annotations.iter().flatten();
        annotations.any(|(name, value)| match name.strip_prefix(NGINX_PREFIX) {
            Some("permanent-redirect" | "temporal-redirect") => true,
            Some("rewrite-target") => value.contains("://"),
            _ => false,
        })
    }

    /// A row for each host, and the finding about the first that is down.
    fn hosts(
        &self,
        is_any_node_serving: bool,
        controllers: &Controllers<'_>,
    ) -> (Vec<Site>, Option<Finding>) {
        let (mut rows, mut down) = (Vec::new(), None);
        for (host, routes) in self.routes() {
            let mut row = self.row(&host);
            for (path, service) in routes.into_iter().filter(|_| !self.only_redirects()) {
                let (backend, outage) = self.backend(service, down.is_none());
                if let Some(outage) = outage {
                    let path = if path == "/" || host.is_empty() {
                        ""
                    } else {
                        path
                    };
                    down = Some(self.down(outage, &(title(&self.object, &host) + path)));
                }
                if !row.services.iter().any(|known| known.name == backend.name) {
                    row.services.push(backend);
                }
            }
            rows.push(row);
        }
        let what = title(
            &self.object,
            rows.iter()
                .map(|it| &*it.host)
                .find(|it| !it.is_empty())
                .unwrap_or_default(),
        );
        let closed = self.reports.trouble(IngressEffect::Closed).map(|why| {
            let remedy = format!("correct it: {}", kubectl("edit", &self.object));
            self.down(
                Outage::new("its Ingress is closed", why.to_owned(), remedy),
                &what,
            )
        });
        let blocked = self.reports.trouble(IngressEffect::Blocked).map(|why| {
            let remedy = format!(
                "admit each node's address in the pod network with an `ipBlock`: `kubectl -n {} edit networkpolicies`",
                self.object.namespace
            );
            let gist = "a NetworkPolicy blocks the proxies of other machines";
            self.down(Outage::new(gist, why.to_owned(), remedy), &what)
        });
        let blocked = blocked.filter(|_| !self.only_redirects());
        let unserved = match self.is_ours {
            _ if rows.is_empty() => None,
            true if is_any_node_serving => None,
            true => Some(
                self.down(self.unserved(), &what)
                    .patience(NEW_SITE_PATIENCE),
            ),
            false => controllers.check(self.ingress, &what),
        };
        (rows, closed.or(down).or(unserved).or(blocked))
    }

    fn down(&self, outage: Outage, what: &str) -> Finding {
        let patience = if outage.because.is_some() {
            NEW_PODS_PATIENCE
        } else {
            NEW_SITE_PATIENCE
        };
        let created = time_of(self.ingress.metadata.creation_timestamp.as_ref());
        let is_new =
            created.is_some_and(|created| self.facts().now.duration_since(created) < patience);
        let has_worked = self
            .reports
            .traffic
            .iter()
            .any(|site| site.success_age_ms.is_some());
        let finding = outage.finding(self.object.clone(), Reason::SiteDown, what);
        if is_new && !has_worked {
            finding.patience(patience)
        } else {
            finding
        }
    }

    fn unserved(&self) -> Outage {
        let facts = self.facts();
        let mut nodes = facts
            .cache
            .list::<Node>()
            .map(|(_, node)| object_of(&**node));
        let of_node = |node| Some(last_warning(facts, &node, &["IngressPortTaken"])?.message);
        let trouble = self
            .reports
            .trouble(IngressEffect::NoPorts)
            .map(str::to_owned);
        let cause = trouble.or_else(|| nodes.find_map(of_node));
        let stop = self.findings.orderly_stops().next();
        let because = stop.filter(|_| cause.is_none()).map(|it| it.0.clone());
        let outage = Outage::new(
            "no machine serves it",
            cause.unwrap_or("no ready node listens for visitors".to_owned()),
            "free the ports 80 and 443, and check the nodes' setting `ingress`".to_owned(),
        );
        Outage { because, ..outage }
    }

    /// With `explain`, also why it has no ready endpoint.
    fn backend(&self, wanted: &IngressServiceBackend, explain: bool) -> (Backend, Option<Outage>) {
        let mut backend = Backend {
            name: wanted.name.clone(),
            ready: Some(0),
            endpoints: 0,
        };
        let key = ObjectKey::new(&self.object.namespace, &wanted.name);
        let edit = || kubectl("edit", &self.object);
        let service = self.facts().cache.get::<Service>(&key);
        let Some((service, spec)) = service.and_then(|it| Some((it, it.spec.as_ref()?))) else {
            let remedy = format!("create it, or correct its name: {}", edit());
            let outage = Outage::new(
                "its Service does not exist",
                format!("there is no Service {key}"),
                remedy,
            );
            return (backend, explain.then_some(outage));
        };
        if spec.type_.as_deref() == Some("ExternalName") {
            backend.ready = None;
            return (backend, None);
        }
        let (name, number) = wanted
            .port
            .as_ref()
            .map_or((None, None), |it| (it.name.as_ref(), it.number));
        let mut ports = spec.ports.iter().flatten();
        let Some(port) =
            ports.find(|it| name.map_or(Some(it.port) == number, |_| it.name.as_ref() == name))
        else {
            let asked = name
                .cloned()
                .unwrap_or_else(|| number.unwrap_or_default().to_string());
            let offered: Vec<_> = spec
                .ports
                .iter()
                .flatten()
                .map(|it| it.port.to_string())
                .collect();
            let cause = format!(
                "the Ingress asks for port {asked}, and Service {key} has {}",
                offered.join(", ")
            );
            let outage = Outage::new(
                "its Service has no such port",
                cause,
                format!("correct the port: {}", edit()),
            );
            return (backend, explain.then_some(outage));
        };
        let backend = self.endpoints.count(&key, port);
        let is_down = explain && backend.ready == Some(0);
        (
            backend,
            is_down.then(|| self.endpoints.explain(self.findings, service, port)),
        )
    }

    fn traffic(&self, host: &str) -> Vec<&'a SiteTraffic> {
        self.reports
            .traffic
            .iter()
            .copied()
            .filter(|site| site.host == host)
            .collect()
    }

    fn row(&self, host: &str) -> Site {
        let traffic = self.traffic(host);
        let sum = |count: fn(&SiteTraffic) -> u64| total(&traffic, count);
        let requests = sum(|it| it.requests);
        Site {
            namespace: self.object.namespace.clone(),
            ingress: self.object.name.clone(),
            host: host.to_owned(),
            requests: self.is_ours.then_some(requests),
            errors: sum(|it| it.errors),
            latency_ms: (requests > 0)
                .then(|| sum(|it| it.latency_micros) as f64 / requests as f64 / 1e3),
            ..Site::default()
        }
    }

    /// What visitors get although the objects are in order.
    fn failing(&self, down: Option<&Finding>) -> Option<Finding> {
        let mut hosts: Vec<&str> = self
            .reports
            .traffic
            .iter()
            .map(|site| &*site.host)
            .collect();
        hosts.sort_unstable();
        hosts.dedup();
        let failing = hosts
            .iter()
            .find_map(|host| Some((*host, failure_of(&self.traffic(host))?)));
        let (host, (failure, count_text)) = failing.filter(|_| down.is_none())?;
        let mut policies = self
            .facts()
            .cache
            .in_namespace::<Partial<NetworkPolicy>>(&self.object.namespace);
        let (gist, remedy) = match failure.origin {
            Origin::Unreachable if policies.next().is_some() => (
                "its pods take no connection",
                "check that the namespace's NetworkPolicies admit the nodes' addresses in the pod network, such as 10.42.1.1, \
                 with an `ipBlock`. Then compare the Service's targetPort with the port at which the program listens",
            ),
            Origin::Application => ("the application sends errors", "read the log of its pods"),
            Origin::Unreachable => (
                "its pods take no connection",
                "compare the Service's targetPort with the port at which the program listens, and not only on localhost",
            ),
            Origin::Timeout => (
                "its pods do not answer in time",
                "read the log of its pods, and check their load",
            ),
            Origin::BrokenAnswer => (
                "its pods give no HTTP answer",
                "read the log of its pods. If they speak HTTPS or gRPC, give the Service's port that `appProtocol`",
            ),
            Origin::Proxy => (
                "the proxy cannot pass requests on",
                "check its `auth-url` and its paths. The access log names the cause, with `--ingress-access-log-format json`",
            ),
        };
        let summary = format!(
            "{} answers {}: {gist}",
            title(&self.object, host),
            failure.code
        );
        Some(
            Finding::new(self.object.clone(), Reason::SiteFailing, summary)
                .cause(count_text)
                .remedy(remedy)
                .critical(),
        )
    }

    fn unguarded(&self) -> Option<Finding> {
        let summary = format!("{} lacks a guard between namespaces", self.object);
        let finding = Finding::new(self.object.clone(), Reason::Unguarded, summary)
            .cause(self.reports.trouble(IngressEffect::Unguarded)?)
            .remedy("add that annotation with `kubectl annotate`. The site goes on meanwhile");
        Some(finding)
    }

    fn ignored(&self) -> Option<Finding> {
        let summary = format!("{} is not served as it asks", self.object);
        let finding = Finding::new(self.object.clone(), Reason::SiteMisconfigured, summary)
            .cause(self.reports.trouble(IngressEffect::Ignored)?)
            .remedy(format!("correct it: {}", kubectl("edit", &self.object)));
        Some(finding)
    }
}

/// A worker may report any number.
fn total(traffic: &[&SiteTraffic], count: fn(&SiteTraffic) -> u64) -> u64 {
    traffic
        .iter()
        .fold(0, |sum, site| sum.saturating_add(count(site)))
}

/// The last failure of a site that fails, and how many there were. `traffic` is what the nodes say about one host.
fn failure_of<'a>(traffic: &[&'a SiteTraffic]) -> Option<(&'a Failure, String)> {
    let failures = traffic.iter().filter_map(|site| site.last_failure.as_ref());
    let last = failures.min_by_key(|failure| failure.age_ms)?;
    let success_age = traffic.iter().filter_map(|site| site.success_age_ms).min();
    let is_unrefuted = |site: &&SiteTraffic| {
        let failure = site.last_failure.as_ref();
        failure.is_some_and(|failure| success_age.is_none_or(|age| failure.age_ms <= age))
    };
    let unrefuted: Vec<_> = traffic.iter().copied().filter(is_unrefuted).collect();
    let in_a_row = total(&unrefuted, |it| it.failures_in_a_row);
    let (requests, errors) = (
        total(traffic, |it| it.requests),
        total(traffic, |it| it.errors),
    );
    // Good answers at other machines do not show that this one reaches the pods.
    let cut_off = traffic.iter().find_map(|site| {
        let failure = site.last_failure.as_ref()?;
        let is_cut_off = failure.origin == Origin::Unreachable
            && site.failures_in_a_row >= ERRORS_MIN
            && failure.age_ms < ERROR_AGE_MS_MAX;
        is_cut_off.then_some((failure, site.failures_in_a_row))
    });
    if in_a_row >= FAILURES_IN_A_ROW_MIN {
        Some((
            last,
            format!("the last {} failed", count(in_a_row as usize, "request")),
        ))
    } else if let Some((failure, in_a_row)) = cut_off {
        let text = format!("the last {in_a_row} requests at one machine failed");
        Some((failure, text))
    } else {
        let is_frequent =
            errors >= ERRORS_MIN && errors > requests / 2 && last.age_ms < ERROR_AGE_MS_MAX;
        is_frequent.then(|| {
            (
                last,
                format!("{errors} of the last {requests} requests failed"),
            )
        })
    }
}
