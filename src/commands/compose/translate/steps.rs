//! `pre_start`. Each step is an init container with the service's variables and mounts.

use serde_json::{Value, json};

use super::output::push;
use super::pod::literal;
use super::workload::Kind;
use super::{Pod, Service, security};
use crate::json::items;

/// Call it when the service's container is complete.
pub fn translate(service: &Service<'_>, pod: &mut Pod<'_>) {
    let is_several = service.replicas > 1 || service.kind == Kind::DaemonSet;
    for (index, step) in service.field.get("pre_start").items().iter().enumerate() {
        let is_per_replica = step.get("per_replica").is_true();
        if is_several && !is_per_replica {
            step.refuse("would run in each replica; set `per_replica: true`, or make it a service, and depend on it with `service_completed_successfully`");
        } else if service.name != service.pod_name {
            step.refuse(format!(
                "would run before {}, whose network it needs; move it into the service's command",
                service.pod_name
            ));
        }
        let own = &pod.container;
        let words = step.get("command").texts().into_iter().map(literal);
        let mut container = json!({
            "name": format!("pre-start-{index}"), "image": own["image"], "imagePullPolicy": own["imagePullPolicy"],
            "args": words.collect::<Vec<_>>(), "workingDir": step.get("working_dir").text(),
            "volumeMounts": own["volumeMounts"], "resources": own["resources"],
        });
        let image = step.get("image").text();
        if let Some(other) = image.filter(|image| service.field.value["image"] != *image) {
            (container["image"], container["imagePullPolicy"]) =
                (other.into(), "IfNotPresent".into());
        }
        let variables = step.get("environment").entries();
        let is_inherited = |it: &&Value| variables.iter().all(|(name, _)| it["name"] != *name);
        container["env"] = items(&own["env"]).filter(is_inherited).cloned().collect();
        for (name, field) in &variables {
            if let Some(value) = field.text() {
                let value = (!value.is_empty()).then(|| literal(value));
                push(&mut container["env"], json!({"name": name, "value": value}));
            }
        }
        security::user(&step.get("user"), &mut container, &mut pod.metadata);
        pod.steps.push(container);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::tests::attempt;

    #[test]
    fn a_step_has_the_services_variables_and_mounts_once_those_are_filled() {
        let step = json!({"command": ["migrate"], "environment": {"B": "own"}, "user": "7"});
        let app = json!({
            "image": "app:1", "environment": {"A": "1", "B": "2"}, "volumes": [{"type": "volume", "target": "/data"}],
            "pre_start": [step, {"image": "other:1"}],
        });
        let project = attempt(json!({"services": {"app": app}}), &[]).unwrap();
        let pod = &project.objects.last().unwrap()["spec"]["template"]["spec"];
        let expected = json!({
            "name": "pre-start-0", "image": "app:1", "imagePullPolicy": "IfNotPresent", "args": ["migrate"],
            "env": [{"name": "A", "value": "1"}, {"name": "B", "value": "own"}], "securityContext": {"runAsUser": 7},
            "volumeMounts": pod["containers"][0]["volumeMounts"],
        });
        assert_eq!(pod["initContainers"][1], expected);
        assert_eq!(pod["initContainers"][2]["image"], "other:1");
    }

    #[test]
    fn a_step_never_runs_in_each_replica_unasked() {
        let with = |step| {
            attempt(
                json!({"services": {"app": {"scale": 2, "pre_start": [step]}}}),
                &[],
            )
        };
        let refusals = with(json!({"command": ["migrate"]})).unwrap_err();
        assert_eq!(refusals.0[0].path, "services.app.pre_start[0]");
        with(json!({"command": ["migrate"], "per_replica": true})).unwrap();
    }
}
