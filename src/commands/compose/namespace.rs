//! [`Namespace`]: where a project runs. Other people's objects may be there too, and the user may have no rights
//! outside it. So only what has the project's label is ever changed.

use std::collections::BTreeSet;

use anyhow::{Context, bail, ensure};
use futures::future::try_join_all;
use kagero_apply::SetId;
use kagero_client::client::{Client, ClientError};
use kagero_client::wait::Deadline;
use kagero_transport::entropy::Entropy;
use serde_json::Value;

use crate::json::{condition, containers, is_terminating, items, key, kind, name, runs_any, text};
use crate::translate::{self, Project, object_name};

/// On each object of a project, and on a namespace that `up` has created.
pub const PROJECT_LABEL: &str = "compose.kagero.dev/project";
pub const CLAIM: &str = "PersistentVolumeClaim";
const INVENTORY: &str = "kagero-compose";

/// The kinds that a project consists of: kind, API and resource.
const KINDS: [(&str, &str, &str); 10] = [
    ("ConfigMap", "api/v1", "configmaps"),
    ("CronJob", "apis/batch/v1", "cronjobs"),
    ("DaemonSet", "apis/apps/v1", "daemonsets"),
    ("Deployment", "apis/apps/v1", "deployments"),
    ("Ingress", "apis/networking.k8s.io/v1", "ingresses"),
    ("Job", "apis/batch/v1", "jobs"),
    (
        "NetworkPolicy",
        "apis/networking.k8s.io/v1",
        "networkpolicies",
    ),
    (CLAIM, "api/v1", "persistentvolumeclaims"),
    ("Secret", "api/v1", "secrets"),
    ("Service", "api/v1", "services"),
];

/// Whether the project's namespace exists, and whose it is.
#[derive(Clone, Copy, PartialEq)]
pub enum Ownership {
    Missing,
    Terminating,
    /// `up` has created it for this project.
    Own,
    /// Somebody else has created it, or the user may not read it.
    Lent,
}

pub struct Namespace {
    pub client: Client,
    pub name: String,
    pub project: String,
    /// Tells this command's pods from those of others.
    pub command_id: String,
    /// When all waits of the command end. Without a limit, each has its own.
    pub deadline: Deadline,
}

impl Namespace {
    pub fn new(client: Client, project: &str, deadline: Deadline) -> anyhow::Result<Self> {
        Ok(Self {
            client,
            name: translate::namespace(project)?,
            project: project.to_owned(),
            command_id: format!("{:x}", u64::from_le_bytes(Entropy::from_system().bytes())),
            deadline,
        })
    }

    pub fn set_id(&self) -> SetId {
        SetId::new(&self.name, INVENTORY)
    }

    pub fn own_path(&self) -> String {
        format!("/api/v1/namespaces/{}", self.name)
    }

    pub fn path(&self, api: &str, resource: &str) -> String {
        format!("/{api}/namespaces/{}/{resource}", self.name)
    }

    /// The path of an object from [`Self::contents`].
    pub fn path_of(&self, object: &Value) -> String {
        let known = KINDS.into_iter().find(|(kind, ..)| object["kind"] == *kind);
        let (_, api, resource) = known.expect("only these kinds are listed");
        self.path(api, &format!("{resource}/{}", name(object)))
    }

    pub fn owns(&self, object: &Value) -> bool {
        project_of(object) == Some(&self.project)
    }

    pub async fn ownership(&self) -> anyhow::Result<Ownership> {
        Ok(match self.client.get(&self.own_path()).await {
            Ok(object) if is_terminating(&object) => Ownership::Terminating,
            Ok(object) if self.owns(&object) => Ownership::Own,
            Ok(_) | Err(ClientError::Refused { code: 403, .. }) => Ownership::Lent,
            Err(ClientError::Refused { code: 404, .. }) => Ownership::Missing,
            Err(error) => {
                return Err(error).context(format!("reading the namespace {}", self.name));
            }
        })
    }

    pub async fn create_if_missing(&self, project: &Project) -> anyhow::Result<()> {
        if self.ownership().await? == Ownership::Missing {
            let created = self
                .client
                .post("/api/v1/namespaces", &project.objects[0])
                .await;
            created.with_context(|| format!("creating the namespace {}", self.name))?;
        }
        Ok(())
    }

    /// The workloads that run the named services, or else all of the project. Fails if there is none for a name.
    pub async fn workloads(&self, named: &[String]) -> anyhow::Result<Vec<Value>> {
        let listed =
            self.list_kinds(|kind| matches!(kind, "Deployment" | "DaemonSet" | "Job" | "CronJob"));
        let mut workloads = listed.await?;
        workloads.retain(|workload| self.owns(workload));
        let all = workloads
            .iter()
            .flat_map(containers)
            .map(|it| text(&it["name"]));
        let all = all.collect::<Vec<_>>();
        ensure!(
            !all.is_empty(),
            "the cluster has no services of a project {}; run `up`, or name another with -p",
            self.project
        );
        for key in named {
            ensure!(
                all.contains(&&*object_name(key)),
                "the cluster has no service {key} of {}, only {}",
                self.project,
                all.join(", ")
            );
        }
        workloads.retain(|it| runs_any(it, named));
        Ok(workloads)
    }

    /// The names of the project's Jobs among `contents` that have not failed.
    pub fn standing_jobs(&self, contents: &[Value]) -> BTreeSet<String> {
        let jobs = contents.iter().filter(|it| {
            kind(it) == "Job"
                && self.owns(it)
                && !is_terminating(it)
                && condition(it, "Failed", "True").is_none()
        });
        jobs.map(|job| name(job).to_owned()).collect()
    }

    /// The Events of the type Warning.
    pub async fn warnings(&self) -> Result<Vec<Value>, ClientError> {
        let query = "events?fieldSelector=type%3DWarning";
        self.list("Event", "api/v1", query).await
    }

    /// Everybody's objects of the kinds that a project consists of. Fails if another project is here: `a_b` and `a-b`
    /// have the same namespace, and would prune each other.
    pub async fn contents(&self) -> anyhow::Result<Vec<Value>> {
        let contents = self.list_kinds(|_| true).await;
        let contents = contents
            .with_context(|| format!("reading the namespace {}, which -p chooses", self.name))?;
        let is_rival = |other: &&str| {
            *other != self.project
                && translate::namespace(other).is_ok_and(|name| name == self.name)
        };
        if let Some(other) = contents.iter().filter_map(project_of).find(is_rival) {
            bail!(
                "the namespace {} holds the project {other}: use `-p {other}` if you mean it, or else another name",
                self.name
            );
        }
        Ok(contents)
    }

    pub async fn list_kinds(
        &self,
        is_wanted: impl Fn(&str) -> bool,
    ) -> Result<Vec<Value>, ClientError> {
        let kinds = KINDS.into_iter().filter(|(kind, ..)| is_wanted(kind));
        let lists =
            try_join_all(kinds.map(|(kind, api, resource)| self.list(kind, api, resource))).await?;
        Ok(lists.into_iter().flatten().collect())
    }

    pub async fn pods(&self) -> Result<Vec<Value>, ClientError> {
        let query = format!("pods?labelSelector={}", translate::SERVICE_LABEL);
        self.list("Pod", "api/v1", &query).await
    }

    /// Lists objects, and gives them their `kind`, which the items of a list lack.
    pub async fn list(
        &self,
        kind: &str,
        api: &str,
        resource: &str,
    ) -> Result<Vec<Value>, ClientError> {
        let list = self.client.get(&self.path(api, resource)).await?;
        let mut objects: Vec<_> = items(&list["items"]).cloned().collect();
        for object in &mut objects {
            object["kind"] = kind.into();
        }
        Ok(objects)
    }

    /// Fails if the project needs the name of an object that is not its own, or that is about to vanish.
    pub fn check_names(&self, contents: &[Value], wanted: &[Value]) -> anyhow::Result<()> {
        for existing in contents
            .iter()
            .filter(|existing| wanted.iter().any(|object| key(object) == key(existing)))
        {
            let shown = format!("{} {}/{}", key(existing).0, self.name, name(existing));
            ensure!(
                self.owns(existing),
                "{shown} exists, and is not this project's: choose another name with -p, or hand it over with the label {PROJECT_LABEL}={}",
                self.project
            );
            ensure!(
                !is_terminating(existing),
                "{shown} is being deleted: try again when it is gone"
            );
        }
        Ok(())
    }
}

fn project_of(object: &Value) -> Option<&str> {
    object["metadata"]["labels"][PROJECT_LABEL].as_str()
}
