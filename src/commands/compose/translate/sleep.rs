//! The label `kagero.dev/sleep-after`. On the service that visitors use, it lets the whole project sleep.

use kagero_resource::cache::sleep::{
    HEALTH_PATHS, SLEEP_AFTER, SLEEPS_ALONG, parse_health_paths, parse_idle_time,
};

use serde_json::json;

use super::workload::Kind;
use super::{Pod, SERVICE_LABEL, Service, labels, placement};

/// The project's idle time, as the file has it.
pub fn idle_time<'a>(services: &[Service<'a>]) -> Option<&'a str> {
    let mut first = None;
    for service in services {
        let Some(label) = labels::find(&service.field, SLEEP_AFTER) else {
            continue;
        };
        if !can_sleep(service) {
            label.refuse("a job or a scheduled service never sleeps; move the label to the service that visitors use");
        }
        let text = label.text().unwrap_or_default();
        match (parse_idle_time(text), &first) {
            (Err(cause), _) => label.refuse(cause),
            (Ok(time), None) => first = Some((time, text, label.path.clone())),
            (Ok(time), Some((other, _, path))) if time != *other => label.refuse(format!(
                "differs from {path}. A project sleeps as a whole, so keep only one of them"
            )),
            (Ok(_), Some(_)) => {}
        }
    }
    first.map(|(_, text, _)| text)
}

/// Jobs never sleep, and wake what they connect to. `members` are the services of the pod.
pub fn translate(members: &[Service<'_>], idle_time: Option<&str>, pod: &mut Pod<'_>) {
    let Some(time) = idle_time.filter(|_| can_sleep(&members[0])) else {
        return;
    };
    pod.metadata["annotations"][SLEEP_AFTER] = time.into();
    if members
        .iter()
        .all(|it| labels::find(&it.field, SLEEP_AFTER).is_none())
    {
        pod.metadata["annotations"][SLEEPS_ALONG] = "true".into();
    }
    if !members[0].spreads() {
        placement::prefer_beside(
            pod,
            json!({"matchExpressions": [{"key": SERVICE_LABEL, "operator": "Exists"}]}),
        );
    }
}

fn can_sleep(service: &Service<'_>) -> bool {
    matches!(service.kind, Kind::Deployment | Kind::DaemonSet)
}

/// The value for the Ingresses of a service's site.
pub fn health_paths<'a>(service: &Service<'a>) -> Option<&'a str> {
    let label = labels::find(&service.field, HEALTH_PATHS)?;
    let text = label.text().unwrap_or_default();
    if let Err(cause) = parse_health_paths(text) {
        label.refuse(cause);
    }
    Some(text)
}

#[cfg(test)]
mod tests {
    use super::super::tests::attempt;
    use super::*;

    #[test]
    fn one_label_lets_all_servers_of_the_project_sleep() {
        let web = json!({"labels": {SLEEP_AFTER: "15m", HEALTH_PATHS: "/ping", labels::HOST: "a.example:80"}});
        let dump = json!({"labels": {labels::SCHEDULE: "@daily"}});
        let project = attempt(
            json!({"services": {"web": web, "db": {}, "dump": dump}}),
            &[],
        )
        .unwrap();
        let having = |key: &str| {
            let all = project
                .objects
                .iter()
                .filter(|it| it.to_string().contains(key));
            all.map(|it| it["kind"].as_str().unwrap())
                .collect::<Vec<_>>()
        };
        assert_eq!(having(SLEEP_AFTER), ["Deployment"; 2]);
        assert_eq!(having(SLEEPS_ALONG), ["Deployment"]);
        assert_eq!(having(HEALTH_PATHS), ["Ingress"]);
    }

    #[test]
    fn a_time_without_a_unit_and_two_times_are_refused() {
        for (other, cause) in [("15", "such as 90s"), ("1h", "as a whole")] {
            let at = |time| json!({"labels": {SLEEP_AFTER: time}});
            let refusals =
                attempt(json!({"services": {"a": at("15m"), "b": at(other)}}), &[]).unwrap_err();
            assert!(refusals.to_string().contains(cause), "{refusals}");
        }
    }
}
