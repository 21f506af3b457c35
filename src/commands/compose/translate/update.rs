//! How a service's new version replaces the old one.

use kagero_resource::cache::trial::{TRIAL_TIME, UPDATE_RULES};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::container::{Health, start_period};
use super::order::HEALTHY;
use super::workload::Kind;
use super::{Field, Service, sites};
use crate::json::{claims, containers, entries, items, pod_spec, text};

/// The API's default `progressDeadlineSeconds`, which must exceed `minReadySeconds`.
const PROGRESS_SECONDS: i32 = 600;
/// The default of `monitor`, also for a service with a probe.
const MONITOR_SECONDS: i32 = TRIAL_TIME.as_secs() as i32;
/// A health check makes that time longer by at most this much.
const CHECKING_SECONDS_MAX: i32 = 10;

/// What a command must know, beyond a workload's spec, to judge its new pods.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct UpdateRules {
    /// The time that it asks of a replacement's [trial](kagero_resource::cache::trial). The controllers read it too.
    pub monitor_seconds: i32,
    /// So long, a container may be unready for any reason but an exit.
    pub start_seconds: i32,
    /// Whether another service waits until it is healthy.
    pub is_awaited: bool,
    /// Whether the file says `order: start-first`.
    pub must_start_first: bool,
    /// Whether a failed update is left as it is.
    pub stays: bool,
}

impl Default for UpdateRules {
    fn default() -> Self {
        Self {
            monitor_seconds: MONITOR_SECONDS,
            start_seconds: 0,
            is_awaited: false,
            must_start_first: false,
            stays: false,
        }
    }
}

impl UpdateRules {
    pub fn of(workload: &Value) -> Self {
        serde_json::from_str(text(&workload["metadata"]["annotations"][UPDATE_RULES]))
            .unwrap_or_default()
    }

    fn read(members: &[Service<'_>]) -> Self {
        let (owner, update) = (&members[0], members[0].update_config());
        let checking = |service: &Service<'_>| {
            let health = Health::of(&service.field.get("healthcheck"))?;
            let mut times = [health.seconds_until_unhealthy(), health.interval].into_iter();
            times.find(|seconds| *seconds <= CHECKING_SECONDS_MAX)
        };
        let usual = MONITOR_SECONDS + members.iter().filter_map(checking).max().unwrap_or(0);
        let is_awaited = |service: &Service<'_>| {
            let others = entries(service.field.top_unread("services"));
            let mut uses = others.map(|(_, other)| &other["depends_on"][service.key]);
            uses.any(|it| it["condition"] == HEALTHY && it["required"] != false)
        };
        let action = update.get("failure_action");
        let action = action.one_of(&["rollback", "pause", "continue"]);
        let starts = members.iter().filter_map(|it| start_period(&it.field));
        Self {
            monitor_seconds: update.get("monitor").seconds().unwrap_or(usual),
            start_seconds: starts.max().unwrap_or(0),
            is_awaited: members.iter().any(is_awaited),
            must_start_first: owner.starts_first == Some(true),
            stays: action.is_some_and(|action| action != "rollback"),
        }
    }
}

/// `None` if the service names no `order`.
pub fn starts_first(service: &Field<'_>) -> Option<bool> {
    let order = service.get("deploy").get("update_config").get("order");
    Some(order.one_of(&["stop-first", "start-first"])? == "start-first")
}

impl<'a> Service<'a> {
    fn update_config(&self) -> Field<'a> {
        self.field.get("deploy").get("update_config")
    }

    /// Whether the file lets it have what only one pod at a time can have: a lasting anonymous volume, or a host port.
    pub fn is_single(&self) -> bool {
        self.replicas <= 1 && self.kind != Kind::DaemonSet && self.starts_first != Some(true)
    }

    /// `publishNotReadyAddresses` for a Service that forwards connections. A single pod gets them also while it is
    /// unhealthy, as in Compose.
    pub fn serves_while_unhealthy(&self) -> Option<bool> {
        (self.is_single() && self.may_be_unready).then_some(true)
    }

    /// The same for published ports. Those of a site have visitors, whom a new pod must not get before it is ready.
    pub fn publishes_while_unhealthy(&self) -> Option<bool> {
        self.serves_while_unhealthy()
            .filter(|_| sites::ports(self).is_empty())
    }
}

/// Completes a Deployment or a DaemonSet, which has its template. `members` are the services of its pod.
pub fn translate(members: &[Service<'_>], workload: &mut Value) {
    let (owner, rules) = (&members[0], UpdateRules::read(members));
    let has_site = members.iter().any(|it| !sites::ports(it).is_empty());
    let starts_first = owner
        .starts_first
        .unwrap_or_else(|| has_site && can_run_twice(workload));
    if rules != UpdateRules::default() {
        workload["metadata"]["annotations"][UPDATE_RULES] = json!(rules).to_string().into();
    }
    let (update, spec) = (owner.update_config(), &mut workload["spec"]);
    let step = match update.get("parallelism").number::<u16>() {
        Some(0) => json!("100%"),
        count => json!(count.unwrap_or(1)),
    };
    let (surge, unavailable) = if starts_first {
        (step, json!(0))
    } else {
        (json!(0), step)
    };
    let rolling = json!({"type": "RollingUpdate", "rollingUpdate": {"maxSurge": surge, "maxUnavailable": unavailable}});
    let recreates = owner.is_single() && !starts_first;
    // The old pods stay for this time, whether or not a command watches.
    let monitor = (!recreates).then_some(rules.monitor_seconds);
    let delay = update.get("delay").seconds().max(monitor);
    let delay = delay.filter(|seconds| *seconds > 0);
    spec["minReadySeconds"] = delay.into();
    if owner.kind == Kind::DaemonSet {
        spec["updateStrategy"] = rolling;
        return;
    }
    spec["progressDeadlineSeconds"] = delay
        .map(|delay| delay.saturating_add(PROGRESS_SECONDS))
        .into();
    spec["strategy"] = if recreates {
        json!({"type": "Recreate"})
    } else {
        rolling
    };
}

/// Whether two of its pods would neither write to the same files, nor need the same port or device of a node.
fn can_run_twice(workload: &Value) -> bool {
    let spec = pod_spec(workload);
    let is_exclusive = |volume: &Value| {
        let mut mounts = containers(workload).flat_map(|it| items(&it["volumeMounts"]));
        volume["hostPath"]["path"].as_str().is_some_and(|path| {
            path.starts_with("/dev/")
                || mounts.any(|it| it["name"] == volume["name"] && it["readOnly"] != true)
        })
    };
    let mut ports = containers(workload).flat_map(|it| items(&it["ports"]));
    claims(workload).next().is_none()
        && !items(&spec["volumes"]).any(is_exclusive)
        && spec["hostNetwork"] != true
        && !ports.any(|port| port["hostPort"].is_number())
}

#[cfg(test)]
mod tests {
    use super::super::labels::HOST;
    use super::super::tests::attempt;
    use super::*;
    use crate::json::key;

    /// The Deployment of a site with these keys too.
    fn site(keys: &Value) -> Value {
        let mut web = json!({"restart": "always", "labels": {HOST: "a.example:80"}});
        json_patch::merge(&mut web, keys);
        let project = attempt(json!({"services": {"web": web}}), &[]).unwrap();
        let mut objects = project.objects.into_iter();
        objects.find(|it| key(it) == ("Deployment", "web")).unwrap()
    }

    #[test]
    fn a_job_runs_without_its_update_config() {
        let update = json!({"order": "stop-first", "parallelism": 1});
        let deploy = json!({"mode": "replicated-job", "replicas": 2, "update_config": update});
        let project = attempt(
            json!({"services": {"job": {"image": "a", "deploy": deploy}}}),
            &[],
        );
        let warnings = project.unwrap().warnings;
        let paths = Vec::from_iter(warnings.iter().map(|warning| &*warning.path));
        assert_eq!(paths, ["services.job.deploy.update_config.parallelism"]);
    }

    #[test]
    fn a_site_starts_beside_its_old_version_unless_they_would_share_something() {
        let bind = |read_only: bool| json!({"volumes": [{"type": "bind", "source": "/var/www", "target": "/www", "read_only": read_only}]});
        let volume = json!([{"type": "volume", "target": "/data"}]);
        let order = |order| json!({"update_config": {"order": order}});
        for (keys, is_beside) in [
            (json!({}), true),
            (json!({"deploy": {"replicas": 2}}), true),
            (json!({"tmpfs": ["/tmp"]}), true),
            (
                json!({"ports": [{"target": 80, "published": "8080"}]}),
                true,
            ),
            (bind(true), true),
            (bind(false), false),
            (json!({"volumes": volume}), false),
            (json!({"network_mode": "host"}), false),
            (
                json!({"ports": [{"target": 80, "published": "8080", "host_ip": "10.0.0.1"}]}),
                false,
            ),
            (json!({"labels": null}), false),
            (json!({"deploy": order("stop-first")}), false),
            (
                json!({"deploy": order("start-first"), "volumes": bind(false)["volumes"]}),
                true,
            ),
        ] {
            let spec = &site(&keys)["spec"];
            let keeps_old = spec["strategy"]["rollingUpdate"]["maxUnavailable"] == 0;
            assert_eq!(keeps_old, is_beside, "{keys}");
            assert_eq!(spec["minReadySeconds"] == 5, is_beside, "{keys}");
        }
    }

    #[test]
    fn a_site_without_a_health_check_is_probed_until_it_answers() {
        let probed = site(&json!({"stop_grace_period": "1s"}));
        let (spec, web) = (pod_spec(&probed), &pod_spec(&probed)["containers"][0]);
        assert_eq!(web["startupProbe"]["tcpSocket"]["port"], 80);
        assert!(web["readinessProbe"].is_null());
        assert_eq!(web["lifecycle"]["preStop"]["sleep"]["seconds"], 1);
        assert_eq!(spec["terminationGracePeriodSeconds"], 2);

        let two = site(&json!({"labels": {HOST: "a.example:80,b.example:81"}}));
        let web = &pod_spec(&two)["containers"][0];
        assert_eq!(web["readinessProbe"]["tcpSocket"]["port"], 81);

        let checked = site(&json!({"healthcheck": {"test": ["CMD", "true"]}}));
        assert!(!checked.to_string().contains("tcpSocket"));
        let job = json!({"labels": {HOST: "a.example:80"}, "deploy": {"mode": "replicated-job"}});
        let project = attempt(json!({"services": {"job": job}}), &[]).unwrap();
        assert!(!json!(project.objects).to_string().contains("tcpSocket"));
    }

    #[test]
    fn the_files_times_reach_the_command_without_a_change_of_the_pods() {
        let update = json!({"monitor": "20s", "failure_action": "pause"});
        let keys =
            json!({"healthcheck": {"start_period": "5m"}, "deploy": {"update_config": update}});
        let (plain, patient) = (site(&json!({})), site(&keys));
        let expected = UpdateRules {
            monitor_seconds: 20,
            start_seconds: 300,
            stays: true,
            ..UpdateRules::default()
        };
        assert_eq!(UpdateRules::of(&patient), expected);
        assert_eq!(patient["spec"]["minReadySeconds"], 20);
        for (workload, seconds) in [(&plain, 5), (&patient, 20)] {
            let meta = serde_json::from_value(workload["metadata"].clone()).unwrap();
            let asked = kagero_resource::cache::trial::monitor(&meta);
            assert_eq!(asked.as_secs(), seconds);
        }
        assert_eq!(patient["spec"]["template"], plain["spec"]["template"]);
        for (interval, monitor) in [("2s", 11), ("5s", 10), ("30s", 5)] {
            let check = json!({"healthcheck": {"test": ["CMD", "true"], "interval": interval}});
            assert_eq!(UpdateRules::of(&site(&check)).monitor_seconds, monitor);
        }
    }
}
