//! The pod of `run --detach`, which outlives its command. A Job holds it, since only a Job can remove itself.

use std::time::Duration;

use anyhow::{Context, anyhow};
use kagero_client::client::Patch;
use kagero_client::output::{print, print_stderr};
use kagero_client::wait::{self, Unmet, not_yet};
use serde_json::{Value, json};

use crate::helper::{COMMAND_LABEL, ONE_OFF, ROLE_LABEL};
use crate::instances::Instance;
use crate::json::{is_terminating, name, text};
use crate::namespace::Namespace;
use crate::readiness::{Snapshot, State};

/// The service that `run` makes of this one.
pub fn twin_name(key: &str) -> String {
    format!("{key}-run")
}

/// Returns once the container has started. Until then, the Job goes with this command's other helpers.
pub async fn start(
    namespace: &Namespace,
    mut pod: Value,
    removes_itself: bool,
    step_limit: Duration,
) -> anyhow::Result<()> {
    pod["metadata"]["labels"][ROLE_LABEL] = ONE_OFF.into();
    pod["spec"]["restartPolicy"] = "Never".into();
    let labels = json!({ROLE_LABEL: ONE_OFF, COMMAND_LABEL: namespace.command_id});
    let job = json!({
        "apiVersion": "batch/v1", "kind": "Job", "metadata": {"generateName": "compose-run-", "labels": labels},
        "spec": {"backoffLimit": 0, "template": pod},
    });
    let (client, jobs) = (&namespace.client, namespace.path("apis/batch/v1", "jobs"));
    let job = client.post(&jobs, &job).await.context("creating the Job")?;
    let pod = wait::until(namespace.deadline.or_after(step_limit), async || {
        let mut pods = namespace.pods().await?;
        pods.retain(|pod| pod["metadata"]["ownerReferences"][0]["uid"] == job["metadata"]["uid"]);
        pods.pop()
            .map_or_else(|| not_yet("its Job has no pod"), started)
    });
    let pod = pod.await?;
    let release = json!({
        "metadata": {"labels": {COMMAND_LABEL: null}},
        "spec": {"ttlSecondsAfterFinished": removes_itself.then_some(0)},
    });
    let path = format!("{jobs}/{}", name(&job));
    client.patch(&path, Patch::Merge, &release).await?;
    print(format_args!("{}\n", name(&pod)));
    print_stderr(format_args!(
        "for its output: kubectl -n {} logs {}",
        namespace.name,
        name(&pod)
    ));
    Ok(())
}

fn started(pod: Value) -> Result<Value, Unmet> {
    let state = &pod["status"]["containerStatuses"][0]["state"];
    let (ended, why) = (&state["terminated"], Snapshot::default().of_pod(&pod));
    if state["running"].is_object() || ended.is_object() && ended["reason"] != "StartError" {
        Ok(pod)
    } else if text(&pod["status"]["phase"]) == "Failed" || matches!(why, State::Stuck(_)) {
        Err(Unmet::Failed(anyhow!("the command has not started: {why}")))
    } else {
        not_yet(why)
    }
}

/// A container of `run` for this service.
pub async fn running(namespace: &Namespace, key: &str) -> anyhow::Result<Option<Instance>> {
    let all = Instance::of(&namespace.pods().await?, &[twin_name(key)]);
    Ok(all.into_iter().find(|it| {
        crate::helper::is_helper(&it.pod)
            && it.status["state"]["running"].is_object()
            && !is_terminating(&it.pod)
    }))
}
