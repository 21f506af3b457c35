//! `kagero compose up`: checks, builds, applies in the order of `depends_on`, and waits.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use clap::Args;
use kagero_apply::{Action, Object, Reference, Report, Set};
use kagero_client::client::ClientError;
use kagero_client::cluster_choice::ClusterChoice;
use kagero_client::output::{print, print_stderr};
use kagero_client::yaml;
use kagero_resource::grounds::Ground;
use serde_json::{Value, json};

use crate::dormant::{self, Keys};
use crate::json::{condition, is_workload, items, key, kind, name, service, shown, text};
use crate::namespace::{Namespace, PROJECT_LABEL, Standing};
use crate::program::Compose;
use crate::rollout::Rollout;
use crate::translate::{self, Project};
use crate::{Options, addresses, images, removal};

#[derive(Args, Debug)]
pub struct UpArgs {
    /// Has no effect: `up` always returns once the services are ready
    #[arg(short, long, alias = "wait", overrides_with = "detach")]
    detach: bool,
    /// Has no effect: `up` always builds, with Docker's cache
    #[arg(long)]
    build: bool,
    /// Build nothing; the nodes pull each service's `image`
    #[arg(long, conflicts_with = "build")]
    no_build: bool,
    /// How long to wait for the services; 0 is without a limit
    #[arg(long, value_name = "SECONDS", default_value_t = 600)]
    wait_timeout: u32,
}

pub async fn execute(
    options: &Options,
    arguments: &UpArgs,
    cluster: &ClusterChoice,
) -> anyhow::Result<()> {
    let compose = Compose::find(options)?;
    let file = File::read(&compose)?;
    let mut project = file.translate(&BTreeMap::new())?;
    for warning in &project.warnings {
        print_stderr(format_args!("warning: {warning}"));
    }
    let to_build = if arguments.no_build {
        images::check_named(&file.config)?;
        BTreeMap::new()
    } else {
        images::built(&file.config)
    };
    if options.dry_run {
        for image in to_build.keys() {
            print_stderr(format_args!(
                "warning: --dry-run neither builds nor pushes {image}"
            ));
        }
        for object in &project.objects {
            print(format_args!("---\n{}", yaml::to_text(object)));
        }
        return Ok(());
    }

    let namespace = Namespace::new(cluster.client().await?, text(&file.config["name"]))?;
    let standing = namespace.standing().await?;
    let contents = namespace.contents().await?;
    check(&namespace, standing, &contents, &project).await?;
    translate::check_claims(&file.folder, &file.variables, &contents, &project.objects)?;
    let dormant = dormant::services(&compose, &project, &contents)?;
    if !to_build.is_empty() {
        images::build(&compose, &file.config, &namespace.client).await?;
    }
    if standing == Standing::Missing {
        let created = namespace
            .client
            .post("/api/v1/namespaces", &project.objects[0])
            .await;
        created.with_context(|| format!("creating the namespace {}", namespace.name))?;
    }
    check_pod_security(&namespace, &project).await?;
    if !to_build.is_empty() {
        project = file.translate(&images::push(&file.config, &namespace).await?)?;
    }
    make_way(&namespace, &project, &dormant).await?;
    dormant::unpin_dependencies(&namespace, &project, &dormant, &contents).await?;
    let timeout =
        (arguments.wait_timeout > 0).then(|| Duration::from_secs(arguments.wait_timeout.into()));
    let objects = roll_out(&namespace, &project, &contents, &dormant, timeout).await?;
    print(addresses::summary(&project.workloads, &objects));
    print_stderr(format_args!(
        "{} is up; see `kubectl -n {} get pods`",
        namespace.project, namespace.name
    ));
    Ok(())
}

/// The file as Compose has resolved it.
struct File {
    config: Value,
    folder: PathBuf,
    variables: BTreeMap<String, String>,
}

impl File {
    fn read(compose: &Compose) -> anyhow::Result<Self> {
        let config = compose.config()?;
        let mut variables = compose.variables(&config)?;
        variables.extend(std::env::var("HOME").map(|home| ("HOME".to_owned(), home)));
        Ok(Self {
            config,
            folder: compose.folder()?,
            variables,
        })
    }

    fn translate(&self, images: &BTreeMap<String, String>) -> anyhow::Result<Project> {
        let mut project = translate::translate(&translate::Input {
            config: &self.config,
            folder: &self.folder,
            images,
            helper_image: "kagero.dev/self",
            variables: &self.variables,
            machine: &translate::ThisMachine,
        })?;
        for object in &mut project.objects {
            object["metadata"]["labels"][PROJECT_LABEL] = self.config["name"].clone();
        }
        Ok(project)
    }
}

/// Finds what the cluster would refuse, without a write.
async fn check(
    namespace: &Namespace,
    standing: Standing,
    contents: &[Value],
    project: &Project,
) -> anyhow::Result<()> {
    ensure!(
        standing != Standing::Terminating,
        "the namespace {} is being deleted: try again when it is gone",
        namespace.name
    );
    namespace.check_names(contents, &project.objects)?;
    for translate::External { path, kind, name } in &project.external {
        ensure!(
            contents.iter().any(|object| key(object) == (*kind, name)),
            "{path} is external: first create the {kind} {name} in the namespace {}",
            namespace.name
        );
    }
    let is_included = |object: &Value| kind(object) != "Namespace" || standing == Standing::Missing;
    kagero_apply::check(&namespace.client, &set(namespace, project, is_included)?).await?;
    Ok(())
}

/// The API accepts a workload whose pods it forbids, and that could stop the old pods.
async fn check_pod_security(namespace: &Namespace, project: &Project) -> anyhow::Result<()> {
    let path = namespace.path("api/v1", "pods?dryRun=All");
    for workload in project.objects.iter().filter(|object| is_workload(object)) {
        let spec = &workload["spec"]["template"]["spec"];
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name(workload)}, "spec": spec});
        match namespace.client.ask(&path, Some(&pod)).await {
            Err((ClientError::Refused { message, .. }, Some(Ground::PodSecurity))) => {
                bail!("services.{}: {message}", service(workload));
            }
            // Other refusals, such as a full quota's, may concern only this extra pod. The rollout reports the rest.
            Ok(_) | Err((ClientError::Refused { .. }, _)) => {}
            Err((error, _)) => return Err(error.into()),
        }
    }
    Ok(())
}

/// Deletes the workloads that cannot wait for the pruning, and awaits the end of their pods.
async fn make_way(
    namespace: &Namespace,
    project: &Project,
    dormant: &BTreeSet<String>,
) -> anyhow::Result<()> {
    for old in namespace
        .list_kinds(|kind| matches!(kind, "Job" | "Deployment"))
        .await?
    {
        let is_wanted = project
            .objects
            .iter()
            .any(|object| key(object) == key(&old));
        if namespace.owns(&old)
            && !dormant.contains(service(&old))
            && is_in_the_way(&old, is_wanted)
        {
            let path = namespace.path_of(&old);
            let deleted = namespace
                .client
                .delete(&format!("{path}?propagationPolicy=Foreground"))
                .await;
            deleted.with_context(|| format!("deleting the {}", shown(&old)))?;
            print_stderr(format_args!(
                "{} {}/{} deleted",
                kind(&old),
                namespace.name,
                name(&old)
            ));
            removal::await_object(&namespace.client, &path).await?;
        }
    }
    Ok(())
}

/// A failed Job runs again only as a new object. An outdated Job, or a database under its old name, must not write
/// beside its successor.
fn is_in_the_way(workload: &Value, is_wanted: bool) -> bool {
    let mut volumes = items(&workload["spec"]["template"]["spec"]["volumes"]);
    let may_write = kind(workload) == "Job"
        || volumes.any(|volume| volume["persistentVolumeClaim"].is_object());
    condition(workload, "Failed", "True").is_some() || may_write && !is_wanted
}

/// Applies each service once the Jobs that it depends on are complete. Returns the objects when all are ready.
async fn roll_out(
    namespace: &Namespace,
    project: &Project,
    contents: &[Value],
    dormant: &BTreeSet<String>,
    timeout: Option<Duration>,
) -> anyhow::Result<Vec<Value>> {
    let mut rollout = Rollout::new(namespace, timeout);
    let mut complete = BTreeSet::new();
    let awaited: BTreeSet<_> = project
        .workloads
        .iter()
        .flat_map(|workload| &workload.after)
        .collect();
    loop {
        let (due, held): (Vec<_>, Vec<_>) = project
            .workloads
            .iter()
            .partition(|workload| workload.after.iter().all(|job| complete.contains(job)));
        let mut untouched = dormant.clone();
        untouched.extend(held.iter().map(|workload| workload.service.clone()));
        let is_due =
            |object: &Value| kind(object) != "Namespace" && !untouched.contains(service(object));
        let spared = dormant::objects_of(&untouched, contents);
        // Until the new pods are ready, an old one may have to start again with its old files.
        let stage = set(namespace, project, is_due)?.sparing(move |object| {
            is_among(&spared, object) || matches!(&*object.kind, "ConfigMap" | "Secret")
        });
        print_changes(&kagero_apply::apply(&namespace.client, &stage).await?);

        let objects: Vec<_> = project
            .objects
            .iter()
            .filter(|object| is_due(object))
            .collect();
        if held.is_empty() {
            let ready = rollout.await_all(&objects).await?;
            let spared = dormant::objects_of(dormant, contents);
            let last =
                set(namespace, project, is_due)?.sparing(move |object| is_among(&spared, object));
            let report = kagero_apply::apply(&namespace.client, &last).await?;
            print_changes(&report);
            print_remarks(&report);
            return Ok(ready);
        }
        let jobs: Vec<_> = due
            .iter()
            .map(|workload| &workload.name)
            .filter(|name| awaited.contains(name) && !complete.contains(name))
            .collect();
        assert!(!jobs.is_empty(), "the translation refuses cycles");
        rollout.await_jobs(&objects, &jobs).await?;
        complete.extend(jobs);
    }
}

fn is_among(keys: &Keys, object: &Reference) -> bool {
    keys.contains(&(object.kind.clone(), object.name.clone()))
}

fn set(
    namespace: &Namespace,
    project: &Project,
    is_included: impl Fn(&Value) -> bool,
) -> anyhow::Result<Set> {
    let objects = project
        .objects
        .iter()
        .filter(|object| is_included(object))
        .map(|object| {
            let origin = match service(object) {
                "" => namespace.project.clone(),
                name => format!("services.{name}"),
            };
            Ok(Object::new(origin, object.clone())?)
        });
    Ok(Set::new(
        namespace.set_id(),
        &namespace.name,
        objects.collect::<anyhow::Result<_>>()?,
    )?)
}

pub fn print_changes(report: &Report) {
    let changes = report.changes.iter();
    changes
        .filter(|change| !matches!(change.action, Action::Unchanged | Action::Kept))
        .for_each(print_stderr);
}

/// Prints what each report of the same set repeats.
pub fn print_remarks(report: &Report) {
    for warning in &report.warnings {
        print_stderr(format_args!("warning: {warning}"));
    }
    for change in report
        .changes
        .iter()
        .filter(|change| change.action == Action::Kept)
    {
        print_stderr(format_args!("{} stays, with its data", change.object));
    }
}
