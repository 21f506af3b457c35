//! Applies a plan in the order of `depends_on`, waits for its services, and prunes.

use std::collections::BTreeSet;

use anyhow::Context;
use kagero_apply::{Action, Object, Reference, Report, Set};
use kagero_client::output::print_stderr;
use serde_json::Value;

use crate::dormant::{self, Keys};
use crate::json::{
    claims, condition, has_node_path, is_workload, key, kind, name, service, shown, template,
};
use crate::namespace::Namespace;
use crate::plan::Plan;
use crate::readiness::Snapshot;
use crate::rollout::Rollout;
use crate::translate::{self, Project, REVISION_LABEL};
use crate::{instances, power, removal};

/// Deletes the workloads that cannot wait for the pruning, and awaits the end of their pods.
async fn make_way(namespace: &Namespace, plan: &Plan) -> anyhow::Result<()> {
    for old in namespace
        .list_kinds(|kind| matches!(kind, "Job" | "CronJob" | "DaemonSet" | "Deployment"))
        .await?
    {
        let is_wanted = plan.workloads().any(|object| key(object) == key(&old));
        if namespace.owns(&old)
            && !plan.untouched.contains(service(&old))
            && is_in_the_way(&old, is_wanted)
        {
            delete(namespace, &old).await?;
        }
    }
    Ok(())
}

pub async fn delete(namespace: &Namespace, object: &Value) -> anyhow::Result<()> {
    let path = namespace.path_of(object);
    let deleted = namespace
        .client
        .delete(&format!("{path}?propagationPolicy=Foreground"))
        .await;
    deleted.with_context(|| format!("deleting the {}", shown(object)))?;
    let (kind, name) = key(object);
    print_stderr(format_args!("{kind} {}/{name} deleted", namespace.name));
    removal::await_object(namespace, &path).await
}

/// A failed Job runs again only as a new object. An outdated Job, or a database under its old name, must not write
/// beside its successor.
fn is_in_the_way(workload: &Value, is_wanted: bool) -> bool {
    let may_write =
        kind(workload) == "Job" || claims(workload).next().is_some() || has_node_path(workload);
    condition(workload, "Failed", "True").is_some() || may_write && !is_wanted
}

/// Applies each service once the Jobs that it depends on are complete. Returns the objects when all are ready.
/// The workloads in `renewed` get new pods even if they are unchanged. `before` shows the namespace before the command.
pub async fn roll_out(
    namespace: &Namespace,
    plan: &Plan,
    renewed: &[&Value],
    before: Snapshot,
) -> anyhow::Result<Vec<Value>> {
    let (project, contents, dormant) = (&plan.project, &plan.contents, &plan.untouched);
    make_way(namespace, plan).await?;
    dormant::unpin_dependencies(namespace, project, dormant, contents).await?;
    let mut rollout = Rollout::of_plan(namespace, plan, before);
    let (others, chosen): (Vec<_>, Vec<_>) =
        (project.workloads.iter()).partition(|workload| dormant.contains(&workload.service));
    let mut complete = others
        .iter()
        .map(|workload| &workload.name)
        .collect::<BTreeSet<_>>();
    let awaited: BTreeSet<_> = chosen.iter().flat_map(|workload| &workload.after).collect();
    let mut woken = BTreeSet::new();
    let mut wanted = project.objects.clone();
    wanted.extend(plan.twin.iter().filter(|it| !is_workload(it)).cloned());
    let meanwhile = translate::bridged(&wanted, contents);
    let of_versions =
        crate::versions::kept_files(&namespace.list_kinds(|it| it == "ConfigMap").await?)?;
    let sparing = |set: Set, services: &BTreeSet<String>| {
        let spared = &dormant::objects_of(services, contents) | &of_versions;
        set.sparing(move |object| is_listed(&spared, object))
    };
    loop {
        let (due, held): (Vec<&&translate::Workload>, Vec<_>) = chosen
            .iter()
            .partition(|workload| workload.after.iter().all(|job| complete.contains(job)));
        let mut untouched = dormant.clone();
        untouched.extend(held.iter().map(|workload| workload.service.clone()));
        let is_due =
            |object: &Value| kind(object) != "Namespace" && !untouched.contains(service(object));
        let stage = sparing(set_of(namespace, &meanwhile, is_due)?, &untouched);
        print_changes(&kagero_apply::apply(&namespace.client, &stage).await?);
        for workload in plan
            .workloads()
            .filter(|it| is_due(it) && woken.insert(name(it)))
        {
            wake(namespace, plan, workload, renewed.contains(&workload)).await?;
        }

        let objects: Vec<_> = project
            .objects
            .iter()
            .filter(|object| is_due(object))
            .collect();
        if held.is_empty() {
            let ready = rollout.await_all(&objects).await?;
            let last = sparing(set_of(namespace, &wanted, is_due)?, dormant);
            let report = kagero_apply::apply(&namespace.client, &last).await?;
            print_changes(&report);
            print_remarks(&report);
            return rollout.conclude().map(|()| ready);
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

/// Starts a workload that is stopped or has failed, and renews one whose pods would stay.
async fn wake(
    namespace: &Namespace,
    plan: &Plan,
    workload: &Value,
    renews: bool,
) -> anyhow::Result<()> {
    let Some(live) = plan.live(workload) else {
        return Ok(());
    };
    let keeps_pods = is_same_revision(live, workload);
    if renews && keeps_pods {
        power::renew(namespace, live).await?;
    }
    if power::is_stopped(live) {
        power::resume(namespace, live, workload["spec"]["replicas"].as_u64()).await?;
    } else if keeps_pods && !renews {
        instances::revive(namespace, live).await?;
    }
    Ok(())
}

pub fn is_same_revision(one: &Value, other: &Value) -> bool {
    let revision = |it| &template(it)["metadata"]["labels"][REVISION_LABEL];
    revision(one) == revision(other)
}

pub fn is_listed(keys: &Keys, object: &Reference) -> bool {
    keys.contains(&(object.kind.clone(), object.name.clone()))
}

pub fn set(
    namespace: &Namespace,
    project: &Project,
    is_included: impl Fn(&Value) -> bool,
) -> anyhow::Result<Set> {
    set_of(namespace, &project.objects, is_included)
}

fn set_of(
    namespace: &Namespace,
    objects: &[Value],
    is_included: impl Fn(&Value) -> bool,
) -> anyhow::Result<Set> {
    let objects = objects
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
    for held in &report.held {
        print_stderr(format_args!("not deleted yet: {held}"));
    }
}
