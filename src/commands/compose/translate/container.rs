//! What a service runs: its command, variables, health check, hooks, resources and resolver.

use std::net::IpAddr;

use kagero_resource::request::names::{dns_subdomain_error, env_name_error};
use serde_json::{Value, json};

use super::output::{annotate, dns_label, push, quantity};
use super::pod::literal;
use super::workload::Kind;
use super::{Field, Pod, Service, sites};
use crate::json::entries;

// Docker's defaults.
const GRACE_SECONDS: i32 = 10;
const CHECK_SECONDS: i32 = 30;
const START_INTERVAL_SECONDS: i32 = 5;
const RETRIES: u16 = 3;
const CPU_PERIOD_MICROS: f64 = 100_000.0;

/// How long a site's pod serves on after its deletion, until all proxies know of that.
const PARTING_SECONDS: i32 = 1;
/// Between the probes of a port that a startup probe cannot have. The first ones come sooner.
const PORT_PROBE_SECONDS: i32 = 10;

pub fn translate(service: &Field<'_>, pod: &mut Pod<'_>) {
    let container = &mut pod.container;
    command(service, container);
    health_check(&service.get("healthcheck"), container);
    resources(service, &mut container["resources"]);
    for (name, field) in service.get("environment").entries() {
        if let Some(error) = env_name_error(name) {
            field.refuse(format!("{error}; rename the variable"));
        }
        // A variable that has no value on the user's machine stays unset.
        if let Some(value) = field.text() {
            let value = (!value.is_empty()).then(|| literal(value));
            push(&mut container["env"], json!({"name": name, "value": value}));
        }
    }
    for (key, hook) in [("post_start", "postStart"), ("pre_stop", "preStop")] {
        match &service.get(key).items()[..] {
            [] => {}
            [only] => {
                container["lifecycle"][hook]["exec"]["command"] =
                    only.get("command").texts().into();
            }
            _ => service
                .get(key)
                .refuse("a container has one such hook; join the commands with `sh -c`"),
        }
    }
    container["workingDir"] = service.get("working_dir").text().into();
    container["stdin"] = service.get("stdin_open").flag().into();
    container["tty"] = service.get("tty").flag().into();
    // The pod's own first process then reaps orphans.
    if service.get("init").is_true() && !service.get("pid").is_set() {
        pod.spec["shareProcessNamespace"] = true.into();
    }
    allow_grace(service, 0, &mut pod.spec);
    annotate(&mut pod.metadata, &service.get("labels"));
    annotate(&mut pod.metadata, &service.get("annotations"));
    hostname(&service.get("hostname"), &mut pod.spec);
    resolver(service, pod);
}

/// Lets the service take its time to stop, after `wait` seconds.
fn allow_grace(service: &Field<'_>, wait: i32, spec: &mut Value) {
    let grace = service.get("stop_grace_period").seconds();
    let grace = i64::from(grace.unwrap_or(GRACE_SECONDS)) + i64::from(wait);
    let longest = &mut spec["terminationGracePeriodSeconds"];
    *longest = Some(grace).max(longest.as_i64()).into();
}

/// Makes a site get visitors only while it can serve them. It follows [`translate`].
pub fn serve_site(service: &Service<'_>, pod: &mut Pod<'_>) {
    let mut ports = sites::ports(service).into_iter().peekable();
    if ports.peek().is_none() || !matches!(service.kind, Kind::Deployment | Kind::DaemonSet) {
        return;
    }
    if pod.container["lifecycle"]["preStop"].is_null() {
        pod.container["lifecycle"]["preStop"] = json!({"sleep": {"seconds": PARTING_SECONDS}});
        allow_grace(&service.field, PARTING_SECONDS, &mut pod.spec);
    }
    if service.has_health_check {
        return;
    }
    // A startup probe ends at the first answer, so an idle site costs nothing, and its log stays clean. In a shared
    // pod it could hold back the container that listens.
    let probes = [
        ("startupProbe", 1, i32::MAX),
        ("readinessProbe", PORT_PROBE_SECONDS, RETRIES.into()),
    ];
    for ((key, period, failures), port) in probes
        .into_iter()
        .skip(service.shares_pod.into())
        .zip(&mut ports)
    {
        pod.container[key] = json!({"tcpSocket": {"port": port}, "periodSeconds": period, "failureThreshold": failures});
    }
    if let Some(port) = ports.next() {
        service.field.warn(format!(
            "gets visitors before port {port} answers, because only its site's lowest ports can be probed; add a `healthcheck`"
        ));
    }
}

fn command(service: &Field<'_>, container: &mut Value) {
    let (entrypoint, command) = (service.get("entrypoint"), service.get("command"));
    let words = |field: &Field<'_>| field.texts().into_iter().map(literal).collect();
    let clears_entrypoint =
        entrypoint.value.is_array() && matches!(entrypoint.texts()[..], [] | [""]);
    if !clears_entrypoint {
        container["command"] = words(&entrypoint);
        container["args"] = words(&command);
    } else if command.is_set() {
        container["command"] = words(&command);
    } else {
        entrypoint.refuse("is empty, so nothing would run; set `command`");
    }
}

/// The command of a health check that is switched on.
pub fn health_command<'a>(check: &Field<'a>) -> Option<Vec<&'a str>> {
    let (test, is_disabled) = (check.get("test"), check.get("disable").is_true());
    match &test.texts()[..] {
        _ if is_disabled => {}
        ["NONE", ..] => {}
        // A start period also holds for the probe of a site's port.
        [] if entries(check.value).all(|(key, _)| key == "start_period") => {}
        [] => check.warn("has no effect without a `test`, here or in the image"),
        ["CMD", words @ ..] if !words.is_empty() => return Some(words.to_vec()),
        ["CMD-SHELL", words @ ..] if !words.is_empty() => {
            return Some([&["/bin/sh", "-c"], words].concat());
        }
        _ => test.refuse("must be `CMD` or `CMD-SHELL` followed by a command, or `NONE`"),
    }
    None
}

/// A health check that is switched on. Its times are in seconds.
pub struct Health<'a> {
    command: Vec<&'a str>,
    pub interval: i32,
    start_interval: i32,
    timeout: i32,
    retries: i32,
}

impl<'a> Health<'a> {
    pub fn of(check: &Field<'a>) -> Option<Self> {
        let seconds = |key| check.get(key).seconds().filter(|seconds| *seconds > 0);
        let [interval, timeout] =
            ["interval", "timeout"].map(|key| seconds(key).unwrap_or(CHECK_SECONDS));
        let start_interval = seconds("start_interval");
        let retries = check.get("retries").number().filter(|count| *count > 0);
        seconds("start_period");
        Some(Self {
            command: health_command(check)?,
            interval,
            start_interval: start_interval.unwrap_or(interval.min(START_INTERVAL_SECONDS)),
            timeout,
            retries: retries.unwrap_or(RETRIES).into(),
        })
    }

    pub fn seconds_until_unhealthy(&self) -> i32 {
        self.interval.saturating_mul(self.retries)
    }
}

pub fn start_period(service: &Field<'_>) -> Option<i32> {
    service.get("healthcheck").get("start_period").seconds()
}

/// Docker restarts no unhealthy container, so there is no liveness probe, and the startup probe never gives up.
fn health_check(check: &Field<'_>, container: &mut Value) {
    if let Some(health) = Health::of(check) {
        let probe = |period: i32, failures: i32| json!({"exec": {"command": health.command}, "periodSeconds": period, "timeoutSeconds": health.timeout, "failureThreshold": failures});
        container["startupProbe"] = probe(health.start_interval, i32::MAX);
        container["readinessProbe"] = probe(health.interval, health.retries);
    }
}

fn resources(service: &Field<'_>, resources: &mut Value) {
    let positive = |field: &Field<'_>, key| {
        field
            .get(key)
            .number::<f64>()
            .filter(|number| *number > 0.0)
    };
    let deployed = service.get("deploy").get("resources");
    let (limits, reserved) = (deployed.get("limits"), deployed.get("reservations"));
    let mut set =
        |name: &str, limit: Option<f64>, request: Option<f64>, write: fn(f64) -> String| {
            if limit.is_some() && request > limit {
                deployed.refuse(format!(
                    "more {name} is reserved than the limit allows; lower the reservation"
                ));
            }
            resources["limits"][name] = limit.map(write).into();
            // Without a request, the API would reserve the whole limit.
            resources["requests"][name] =
                request.map(write).or(limit.map(|_| "0".to_owned())).into();
        };
    let period = positive(service, "cpu_period").unwrap_or(CPU_PERIOD_MICROS);
    let quota = positive(service, "cpu_quota").map(|quota| quota / period);
    let cpus = positive(&limits, "cpus")
        .or(positive(service, "cpus"))
        .or(quota);
    set("cpu", cpus, positive(&reserved, "cpus"), |cpus| {
        format!("{}m", (cpus * 1e3).round().max(1.0))
    });
    let limit = positive(&limits, "memory").or(positive(service, "mem_limit"));
    let request = positive(&reserved, "memory").or(positive(service, "mem_reservation"));
    set("memory", limit, request, |bytes| quantity(bytes as u64));
}

fn hostname(field: &Field<'_>, spec: &mut Value) {
    let Some(name) = field.text() else { return };
    let label = dns_label(name.split('.').next().unwrap_or(name));
    if name.contains("{{") {
        field.refuse("only Swarm fills in templates; write the name out, or remove the key");
    } else if label != name {
        field.warn(format!(
            "a pod's host name is one DNS label, so it is {label:?}"
        ));
    }
    spec["hostname"] = label.into();
}

fn resolver(service: &Field<'_>, pod: &mut Pod<'_>) {
    let (spec, home) = (&mut pod.spec, pod.input.home);
    let domain = |name: &str| {
        Some(name.to_ascii_lowercase()).filter(|name| dns_subdomain_error(name).is_none())
    };
    for item in service.get("extra_hosts").items() {
        let alias = item.typed(
            "NAME=ADDRESS, with `host-gateway` or an IP address that all nodes reach",
            |value| {
                let (name, address) = value.as_str()?.split_once(['=', ':'])?;
                let address = match address.trim_matches(['[', ']']) {
                    "host-gateway" => None,
                    address => Some(address.parse::<IpAddr>().ok()?),
                };
                Some((domain(name)?, address))
            },
        );
        let Some((name, address)) = alias else {
            continue;
        };
        pod.needs_home |= address.is_none();
        match address.or(home.address) {
            Some(ip) => push(
                &mut spec["hostAliases"],
                json!({"ip": ip, "hostnames": [name]}),
            ),
            None => item.warn("is left out, because the home's address is not known"),
        }
    }
    for item in service.get("dns_search").items() {
        let search = item.typed("a domain", |value| {
            domain(value.as_str()?.trim_end_matches('.'))
        });
        push(&mut spec["dnsConfig"]["searches"], search.into());
    }
    for option in service.get("dns_opt").texts() {
        let mut parts = option.splitn(2, ':');
        push(
            &mut spec["dnsConfig"]["options"],
            json!({"name": parts.next(), "value": parts.next()}),
        );
    }
}
