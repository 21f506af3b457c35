//! [`Helper`]: a pod that a command needs for a while.

use std::time::Duration;

use anyhow::{Context, anyhow};
use kagero_client::client::ClientError;
use kagero_client::outcome::Outcome;
use kagero_client::output::print_stderr;
use kagero_client::wait::{self, Unmet, not_yet};
use serde_json::{Value, json};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::Instant;

use crate::json::{name, text};
use crate::namespace::Namespace;
use crate::readiness::{Snapshot, State};

/// The built-in image, which holds this program.
pub const IMAGE: &str = "kagero.dev/self";
/// The id of the command that has made the pod.
pub const COMMAND_LABEL: &str = "compose.kagero.dev/command";
pub const ROLE_LABEL: &str = "compose.kagero.dev/helper";
/// The role of the pods of `run`.
pub const ONE_OFF: &str = "run";
/// For a pod that pulls nothing.
pub const START_TIME_MAX: Duration = Duration::from_secs(120);
/// The Events are read only for a pod that takes longer.
const USUAL_START_TIME: Duration = Duration::from_secs(3);

pub struct Helper<'a> {
    namespace: &'a Namespace,
    pub path: String,
}

/// A container of the built-in image.
pub fn container(arguments: &[&str]) -> Value {
    let command = [&["./kagero"], arguments].concat();
    json!({"name": "helper", "image": IMAGE, "imagePullPolicy": "Never", "command": command})
}

impl<'a> Helper<'a> {
    /// Call it only inside [`cleaning_up`].
    pub async fn create(
        namespace: &'a Namespace,
        role: &str,
        mut pod: Value,
    ) -> Result<Self, ClientError> {
        (pod["apiVersion"], pod["kind"]) = ("v1".into(), "Pod".into());
        let metadata = &mut pod["metadata"];
        metadata["generateName"] = format!("compose-{role}-").into();
        metadata["labels"][ROLE_LABEL] = role.into();
        metadata["labels"][COMMAND_LABEL] = json!(namespace.command_id);
        let spec = &mut pod["spec"];
        spec["restartPolicy"] = "Never".into();
        spec["automountServiceAccountToken"] = false.into();
        spec["terminationGracePeriodSeconds"] = 1.into();
        let pods = namespace.path("api/v1", "pods");
        let created = namespace.client.post(&pods, &pod).await?;
        let path = format!("{pods}/{}", name(&created));
        Ok(Self { namespace, path })
    }

    /// Returns the pod once its first container is in this state: `running` or `terminated`.
    pub async fn await_state(
        &self,
        wanted: &str,
        subject: &str,
        step_limit: Duration,
    ) -> anyhow::Result<Value> {
        let began = Instant::now();
        wait::until(self.namespace.deadline.or_after(step_limit), async || {
            let pod = self.namespace.client.get(&self.path).await;
            let pod = pod.with_context(|| format!("{subject}: reading its pod"))?;
            if pod["status"]["containerStatuses"][0]["state"][wanted].is_object() {
                return Ok(pod);
            }
            let mut snapshot = Snapshot::default();
            if began.elapsed() > USUAL_START_TIME {
                snapshot.warnings = self.namespace.warnings().await?;
            }
            let state = snapshot.of_pod(&pod);
            let has_ended = matches!(text(&pod["status"]["phase"]), "Failed" | "Succeeded");
            if has_ended || matches!(state, State::Stuck(_)) {
                return Err(Unmet::Failed(anyhow!("{subject}: {state}")));
            }
            not_yet(format!("{subject}: {state}"))
        })
        .await
    }
}

/// Deletes the pods that `work` has made, also after Ctrl-C.
pub async fn cleaning_up<T>(
    namespace: &Namespace,
    work: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<T> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    let result = tokio::select! {
        result = Box::pin(work) => result,
        _ = interrupt.recv() => Err(anyhow!("interrupted")),
        _ = terminate.recv() => Err(anyhow!("terminated")),
    };
    let mut outcome = Outcome::default();
    match delete_own(namespace).await {
        // A user who may not list pods has failed before making one.
        Err(error) if result.is_err() && matches!(error.code(), Some(401 | 403)) => {}
        Err(error) => outcome.undone(
            "pods named compose-… may be left",
            error,
            "Delete them with kubectl, or with `down`",
        ),
        Ok(()) => {}
    }
    if result.is_err() && !outcome.is_done() {
        print_stderr(&outcome);
    }
    let value = result?;
    outcome.finish().map(|()| value)
}

pub async fn delete_own(namespace: &Namespace) -> Result<(), ClientError> {
    let selector = format!("{COMMAND_LABEL}%3D{}", namespace.command_id);
    delete(namespace, &selector).await
}

/// Deletes what killed commands have left. A pod of `run` may still be in use.
pub async fn delete_leftovers(namespace: &Namespace) -> Result<(), ClientError> {
    delete(
        namespace,
        &format!("{ROLE_LABEL},{ROLE_LABEL}!%3D{ONE_OFF}"),
    )
    .await
}

pub async fn delete_all(namespace: &Namespace) -> Result<(), ClientError> {
    delete(namespace, ROLE_LABEL).await
}

/// Deletes a helper. One of `run --detach` goes with its Job.
pub async fn delete_one(namespace: &Namespace, pod: &Value) -> Result<(), ClientError> {
    let path = match pod["metadata"]["ownerReferences"][0]["name"].as_str() {
        Some(job) => namespace.path("apis/batch/v1", &format!("jobs/{job}")),
        None => namespace.path("api/v1", &format!("pods/{}", name(pod))),
    };
    match namespace
        .client
        .delete(&format!("{path}?propagationPolicy=Background"))
        .await
    {
        Err(error) if error.code() != Some(404) => Err(error),
        _ => Ok(()),
    }
}

pub fn is_helper(object: &Value) -> bool {
    object["metadata"]["labels"][ROLE_LABEL].is_string()
}

/// The Jobs are those of `run --detach`.
async fn delete(namespace: &Namespace, selector: &str) -> Result<(), ClientError> {
    delete_each(namespace, ("Job", "apis/batch/v1", "jobs"), selector).await?;
    delete_each(namespace, ("Pod", "api/v1", "pods"), selector).await
}

async fn delete_each(
    namespace: &Namespace,
    (kind, api, resource): (&str, &str, &str),
    selector: &str,
) -> Result<(), ClientError> {
    let query = format!("{resource}?labelSelector={selector}");
    for object in namespace.list(kind, api, &query).await? {
        let query = format!("{resource}/{}?propagationPolicy=Background", name(&object));
        let path = namespace.path(api, &query);
        match namespace.client.delete(&path).await {
            Err(error) if error.code() != Some(404) => return Err(error),
            _ => {}
        }
    }
    Ok(())
}
