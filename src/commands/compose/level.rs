//! The namespace's Pod Security level: whether it admits a project, and raising it if the user agrees and may.

use anyhow::{Context, bail};
use kagero_client::client::{ClientError, Patch};
use kagero_client::output::print_stderr;
use kagero_resource::admission::POD_SECURITY_LABEL;
use kagero_resource::grounds::Ground;
use serde_json::json;

use crate::json::{is_workload, name, service};
use crate::namespace::Namespace;
use crate::question;
use crate::translate::Project;

#[derive(Clone, Copy, PartialEq)]
pub enum Answer {
    Yes,
    No,
    /// Ask, if there is a terminal.
    Open,
}

/// What the project asks of the machine, a line for each.
pub fn needs(project: &Project) -> String {
    let lines = project.privileged.iter().map(|need| format!("\n  {need}"));
    let lines = lines.collect::<Vec<_>>().concat();
    format!("the Pod Security level `baseline` forbids what these keys ask for:{lines}")
}

/// Returns whether the namespace admits the project now. `answer` becomes that of the user, if one was asked for.
pub async fn raise_if_needed(
    namespace: &Namespace,
    project: &Project,
    answer: &mut Answer,
) -> anyhow::Result<bool> {
    let is_refused = refusal(namespace, project).await?.is_some();
    if !is_refused || project.privileged.is_empty() || *answer == Answer::No {
        return Ok(!is_refused);
    }
    print_stderr(needs(project));
    if *answer == Answer::Open && question::can_ask() {
        let name = &namespace.name;
        let is_yes = question::ask(format!(
            "Raise the namespace {name} to `privileged`, so that whoever may create pods there can take over the nodes"
        ));
        *answer = if is_yes.await? {
            Answer::Yes
        } else {
            Answer::No
        };
    }
    if *answer != Answer::Yes {
        return Ok(false);
    }
    let patch = json!({"metadata": {"labels": {POD_SECURITY_LABEL: "privileged"}}});
    let path = namespace.own_path();
    match namespace.client.patch(&path, Patch::Merge, &patch).await {
        Err(error) if error.code() == Some(403) => {
            print_stderr(format_args!("you may not raise the level: {error}"));
            return Ok(false);
        }
        raised => raised.context("raising the namespace's level")?,
    };
    print_stderr(format_args!(
        "Namespace {} has the level `privileged` now",
        namespace.name
    ));
    Ok(refusal(namespace, project).await?.is_none())
}

/// Fails unless the namespace admits the project.
pub async fn require(namespace: &Namespace, project: &Project) -> anyhow::Result<()> {
    match refusal(namespace, project).await? {
        Some(refusal) if project.privileged.is_empty() => bail!("{refusal}"),
        Some(refusal) => {
            bail!("{refusal}\nIf you may change the namespace, `--yes` raises its level")
        }
        None => Ok(()),
    }
}

/// The API accepts a workload whose pods it forbids, and that could stop the old pods.
async fn refusal(namespace: &Namespace, project: &Project) -> anyhow::Result<Option<String>> {
    let path = namespace.path("api/v1", "pods?dryRun=All");
    for workload in project.objects.iter().filter(|object| is_workload(object)) {
        let spec = crate::json::pod_spec(workload);
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name(workload)}, "spec": spec});
        match namespace.client.ask(&path, Some(&pod)).await {
            Err((ClientError::Refused { message, .. }, Some(Ground::PodSecurity))) => {
                return Ok(Some(format!("services.{}: {message}", service(workload))));
            }
            // Other refusals, such as a full quota's, may concern only this extra pod. The rollout reports the rest.
            Ok(_) | Err((ClientError::Refused { .. }, _)) => {}
            Err((error, _)) => return Err(error.into()),
        }
    }
    Ok(None)
}
