//! `restart` and `deploy.restart_policy`. A node decides at each exit, by the pod's annotation.

use kagero_resource::cache::endings::{Policy, Rule};

use super::field::is_blank;
use super::workload::Kind;
use super::{Field, Service, sites};

/// The keys of `deploy` that only Swarm acts on.
const OF_STACKS: [&str; 5] = [
    "endpoint_mode",
    "placement",
    "restart_policy",
    "rollback_config",
    "update_config",
];

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Restart {
    /// The file says nothing, and is no stack.
    Unset,
    Always,
    By(Policy),
}

/// The key that says when the service restarts.
pub fn key<'a>(service: &Field<'a>) -> Field<'a> {
    let short = service.get("restart");
    let long = service.get("deploy").get("restart_policy").get("condition");
    if long.is_set() { long } else { short }
}

pub fn read(service: &Field<'_>) -> Restart {
    let expected = "`\"no\"`, `on-failure`, `on-failure:N`, `always` or `unless-stopped`";
    let given = key(service).typed(expected, |value| match value.as_str()? {
        "" => Some(Restart::Unset),
        "always" | "unless-stopped" | "any" => Some(Restart::Always),
        "none" => Some(Restart::By(Policy::No)),
        other => Policy::parse(other).map(Restart::By),
    });
    match given.unwrap_or(Restart::Unset) {
        Restart::Unset if is_of_stack(service) => Restart::Always,
        Restart::By(Policy::OnFailure(limit)) => {
            let attempts = max_attempts(service).filter(|count| *count > 0);
            Restart::By(Policy::OnFailure(attempts.map(u32::from).or(limit)))
        }
        other => other,
    }
}

pub fn max_attempts(service: &Field<'_>) -> Option<u16> {
    let policy = service.get("deploy").get("restart_policy");
    policy.get("max_attempts").number()
}

/// Swarm restarts a service after any end, unless it says otherwise.
fn is_of_stack(service: &Field<'_>) -> bool {
    let deploy = &service.value["deploy"];
    let mut networks = service
        .top_unread("networks")
        .as_object()
        .into_iter()
        .flatten();
    deploy["mode"] == "global"
        // Compose prints an empty `placement` in each `deploy`.
        || OF_STACKS.iter().any(|key| !is_blank(&deploy[key]))
        || networks.any(|(_, network)| network["driver"] == "overlay")
}

/// `None` if the service always restarts, or if its Job decides.
pub fn rule<'a>(service: &'a Service<'_>) -> Option<Rule<'a>> {
    let policy = match service.restart {
        _ if matches!(service.kind, Kind::Job | Kind::CronJob) => return None,
        Restart::Always => return None,
        Restart::Unset => Policy::No,
        Restart::By(policy) => policy,
    };
    Some(Rule {
        container: &service.name,
        policy,
        serves: !sites::ports(service).is_empty(),
    })
}

/// One warning for all of them.
pub fn warn_of_sites(services: &[Service<'_>]) {
    let is_exposed =
        |it: &&Service<'_>| it.restart == Restart::Unset && rule(it).is_some_and(|it| it.serves);
    let exposed: Vec<_> = services.iter().filter(is_exposed).collect();
    if let Some(first) = exposed.first() {
        let keys = exposed.iter().map(|it| it.key).collect::<Vec<_>>();
        let keys = keys.join(", ");
        key(&first.field).warn(format!(
            "is not set, so a site stays down after a crash, as in Docker; add `restart: unless-stopped` to {keys}"
        ));
    }
}

#[cfg(test)]
mod tests {
    use kagero_resource::cache::endings::RESTART;
    use serde_json::{Value, json};

    use super::super::labels::HOST;
    use super::super::tests::{attempt, attempt_with};
    use crate::file::Given;
    use crate::json::{kind, name, template};

    #[test]
    fn each_way_to_say_it_gives_dockers_rule() {
        let policy = |policy| json!({"deploy": {"restart_policy": policy}});
        for (service, expected) in [
            (json!({}), Some("a=no")),
            (json!({"restart": "no"}), Some("a=no")),
            (
                json!({"deploy": {"replicas": 2, "placement": {}}}),
                Some("a=no"),
            ),
            (json!({"restart": "on-failure:3"}), Some("a=on-failure:3")),
            (
                json!({"labels": {HOST: "a.example:80"}}),
                Some("a=no,serves"),
            ),
            (json!({"restart": "unless-stopped"}), None),
            (json!({"deploy": {"mode": "global"}}), None),
            (policy(json!({"delay": "5s"})), None),
            (policy(json!({"condition": "none"})), Some("a=no")),
            (
                policy(json!({"condition": "on-failure", "max_attempts": 2})),
                Some("a=on-failure:2"),
            ),
        ] {
            let project = attempt(json!({"services": {"a": service}}), &[]).unwrap();
            let pod = template(project.objects.last().unwrap());
            assert_eq!(
                pod["metadata"]["annotations"][RESTART].as_str(),
                expected,
                "{service}"
            );
        }
        let refusals = attempt(json!({"services": {"a": {"restart": "often"}}}), &[]).unwrap_err();
        assert_eq!(refusals.0[0].path, "services.a.restart");
    }

    #[test]
    fn sites_without_restart_get_one_warning() {
        let site = |host: &str, restart: Value| json!({"labels": {HOST: format!("{host}.example:80")}, "restart": restart});
        let services = json!({"a": site("a", Value::Null), "b": site("b", Value::Null), "c": site("c", json!("no")), "d": {}});
        let mut warnings = attempt(json!({"services": services}), &[])
            .unwrap()
            .warnings;
        warnings.retain(|it| it.text.contains("unless-stopped"));
        assert_eq!(warnings.len(), 1);
        assert!(warnings[0].text.ends_with(" to a, b"));
    }

    #[test]
    fn a_one_off_of_c41cf81e_stays_its_job_until_it_changes() {
        let released = "seed-d625139d";
        let given = Given {
            jobs: [released.to_owned()].into(),
            ..Given::default()
        };
        for (word, expected) in [("a", ("Job", released)), ("b", ("Deployment", "seed"))] {
            let seed = json!({"image": "busybox:1.36", "restart": "no", "command": ["echo", word]});
            let project = attempt_with(json!({"services": {"seed": seed}, "networks": {"default": {"name": "my_shop_default"}}}), &[], &given).unwrap();
            let workload = project.objects.last().unwrap();
            assert_eq!((kind(workload), name(workload)), expected);
        }
    }
}
